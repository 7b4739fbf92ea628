"""Projects: all that was done comes back, with the film inside or beside; other files are refused."""

import io
import json
import zipfile

import pytest
import torch

from retracker.media.track_files import read_tracks
from retracker.media.video import write_video

NUM_FRAMES = 6  # of the clip
RULER = {"start": [0, 0], "end": [0, 999], "length": 1, "unit": "m"}
SETTINGS = {"trail": "33", "hidden": False}


@pytest.fixture
def work(page):
    """Points with names and corrections, some frames, and a scale."""
    page.ask("POST", "/points", {"t": 1, "points": [[40.5, 30.25], [100.0, 60.0]]})
    page.ask("PUT", "/points/1/name", {"name": "left <knee>"})
    page.track()
    page.ask("PUT", "/points/2", {"t": 4, "xy": [90.0, 40.0]})
    page.ask("PUT", "/span", {"first": 1, "last": 4})
    page.ask("PUT", "/ruler", {"ends": [[0, 0], [50, 0]], "length": 2.5, "unit": "cm"})
    return page


def saved(page, *, film):
    reply = page.client.post(f"/api/sessions/{page.key}/project", json={"settings": SETTINGS, "film": film})
    assert reply.headers["retracker-film"] == str(int(film))
    assert 'filename="street.retracker"' in reply.headers["content-disposition"]
    return reply.content


def opened(client, content, name="street.retracker"):
    return client.post(f"/api/sessions?name={name}", content=content)


def same_work(state, other):
    names = ("name", "num_frames", "order", "changed", "span", "ruler")
    return all(state[name] == other[name] for name in names)


@pytest.mark.parametrize("film", [True, False])  # without it, that of the open video serves
def test_a_project_brings_back_all_that_was_done(work, film):
    state = opened(work.client, saved(work, film=film)).json()
    assert same_work(state, work.ask("GET")) and state["settings"] == SETTINGS
    assert state["session"] != work.key and not state["undo"]
    added = work.client.post(f"/api/sessions/{state['session']}/points", json={"t": 0, "points": [[1, 2]]})
    assert added.json()["order"] == [1, 2, 3]


def test_tracks_of_a_project_can_be_read_from_python(work, tmp_path):
    (tmp_path / "street.retracker").write_bytes(saved(work, film=False))
    with zipfile.ZipFile(tmp_path / "street.retracker") as archive:
        archive.extract("tracks.npz", tmp_path)
    tracks = read_tracks(tmp_path / "tracks.npz")
    assert tracks.names == ("left <knee>", "") and tracks.tracks.shape == (NUM_FRAMES, 2, 2)


def test_without_its_film_a_project_names_it_and_takes_no_other(net, work, clip, tmp_path):
    from starlette.testclient import TestClient  # noqa: PLC0415 -- needs the optional packages

    from retracker.demo.server import Settings, build_app  # noqa: PLC0415

    project, state = saved(work, film=False), work.ask("GET")
    write_video(tmp_path / "other.mp4", torch.zeros(3, 3, 64, 64, dtype=torch.uint8), fps=8)
    with TestClient(build_app(Settings(net=net, hosts=None)), base_url="http://elsewhere") as elsewhere:
        reply = opened(elsewhere, project)
        assert reply.status_code == 424 and "without its film. Open street.mp4 (" in reply.json()["error"]
        for film, name, status, words in (
            (tmp_path / "other.mp4", "other.mp4", 409, "belongs to street.mp4 with 128 x 96 px and 6 frames"),
            (clip, "renamed.mp4", 200, ""),
        ):
            key = opened(elsewhere, film.read_bytes(), name).json()["session"]
            reply = elsewhere.put(f"/api/sessions/{key}/project?name=my.retracker", content=project)
            assert reply.status_code == status and words in reply.text
        assert same_work(elsewhere.get(f"/api/sessions/{key}").json() | {"name": "street.mp4"}, state)


def changed(content, **about):
    """The project with other entries in its description."""
    target = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(content)) as old, zipfile.ZipFile(target, "w") as new:
        for name in old.namelist():
            body = old.read(name)
            new.writestr(name, json.dumps(json.loads(body) | about) if name == "project.json" else body)
    return target.getvalue()


def test_what_is_no_project_is_refused_in_one_sentence(work):
    project = saved(work, film=True)
    for content, words in [
        (project[: len(project) // 2], "is no project of ReTracker, or is damaged"),
        (b"PK\x03\x04" + bytes(100), "is no project of ReTracker"),
        (changed(project, version=2), "saved by a newer ReTracker (version 2"),
        (changed(project, points=[{}]), "or is damaged"),
        (changed(project, points=7), "or is damaged"),
        (changed(project, frames=[3, 99]), "or is damaged"),
        (changed(project, ruler=RULER), "outside the frame"),
    ]:
        reply = opened(work.client, content)
        assert reply.status_code == 400 and words in reply.json()["error"], reply.text


def test_points_of_a_table_are_added_by_name(page):
    def load(text, name="points.csv"):
        return page.client.post(f"/api/sessions/{page.key}/points/table?name={name}", content=text.encode())

    load("frame;x;y;name\n0;10,5;20;nose\n2;30;40;tail\n3;12;21;nose\n")
    nose, tail = page.ask("GET")["changed"]
    assert (nose["name"], nose["anchors"]) == ("nose", [[0, 10.5, 20.0], [3, 12.0, 21.0]])
    assert (tail["name"], tail["anchors"]) == ("tail", [[2, 30.0, 40.0]])
    for text, words in (
        ("0,500,1", "outside the frame"),
        ("a,b", "points.csv, line 1"),
        ("0.5,1,1", "no frame"),
    ):
        reply = load(text)
        assert reply.status_code == 400 and words in reply.json()["error"], reply.text
    assert page.ask("POST", "/undo")["order"] == []
