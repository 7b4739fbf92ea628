"""Detectors on the page: learnt from its points, applied, corrected, and learnt again."""

import json
import os
import sys
import time
import zipfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from shutil import copyfile
from threading import Event
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from packed_points import unpacked

import retracker
from retracker import learning
from retracker.demo.learner import Learner, labels_of
from retracker.detection.earlier import with_points_of
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.settings import settings_of
from retracker.study.project.clips import open_clip
from retracker.study.project.detector import columns_by_animal, named_by_labels, sorted_marks
from retracker.study.project.points import TRACK, Anchor, Point
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session

sys.path.append(str(Path(__file__).parents[1] / "detection"))
from beetles import PARTS, QUICK, render, walk, write_video

WALK = walk(12)[:, :1]
LABELLED = (0, 3, 6, 9)


@pytest.fixture(scope="module")
def video(tmp_path_factory):
    return write_video(tmp_path_factory.mktemp("beetle") / "walk.mp4", [render(frame) for frame in WALK])


def table_of(frames):
    rows = [
        f"{t},{z.real},{z.imag},{part}\n" for t in frames for part, z in zip(PARTS, WALK[t, 0], strict=True)
    ]
    return "t,x,y,name\n" + "".join(rows)


@pytest.fixture(scope="module")
def detector_file(video):
    """It has hardly learnt, and takes anything for an animal: the page must only give what Python gives."""
    video.with_suffix(".csv").write_text(table_of(LABELLED), encoding="utf-8")
    detector = retracker.learn(video.with_suffix(".csv"), video, overrides=[*QUICK, "total_steps=2"])
    settings = settings_of(
        {"following": {"min_centre": 0, "seen": 1e-6, "better": 0, "sure": 1e-6, "same_animal": 0.01}}
    )
    replace(detector, settings=settings).save(video.with_name("beetle.safetensors"))
    return video.with_name("beetle.safetensors")


@pytest.fixture(autouse=True)
def quick_learning(monkeypatch):
    arguments_for = learning.arguments_for
    monkeypatch.setattr(
        learning, "arguments_for", lambda *given: [*arguments_for(*given), *QUICK, "total_steps=2"]
    )


@pytest.fixture(scope="module")
def expected(net, video, detector_file):
    return retracker.track(net, video, retracker.read_detector(detector_file))


@pytest.fixture
def undetected(open_page, video, detector_file):
    return with_detector(open_page(video), detector_file)


@pytest.fixture
def detected(undetected, expected):
    """With the detector's tracks from a file, since a batch takes seconds to start."""
    return with_tracks(undetected, expected)


def with_detector(page, path):
    page.client.put(f"/api/detector?name={path.name}", content=path.read_bytes()).raise_for_status()
    return page


def with_tracks(page, result):
    result.save(path := page.folder / "opened.npz")
    url = f"{page.url}/points/table?name=a.npz"
    page.client.post(url, content=path.read_bytes()).raise_for_status()
    return page


def start_detecting(page, status=200):
    reply = page.client.post("/api/workspace/detect", params={"only": page.url.rpartition("/")[2]})
    assert reply.status_code == status, reply.text
    return reply.json()


def videos_at_rest(client):
    while True:
        videos = client.get("/api/workspace").json()["videos"]
        if all(video["condition"] not in ("waiting", "running") for video in videos):
            return videos
        time.sleep(0.05)


def applied(page):
    start_detecting(page)
    assert {video["condition"] for video in videos_at_rest(page.client)} == {"done"}
    return page


def labelled(page, frames):
    page.client.post(f"{page.url}/points/table?name=a.csv", content=table_of(frames)).raise_for_status()
    return page


def outcome(client):
    while (state := client.get("/api/detector").json())["condition"] in ("learning", "stopping"):
        time.sleep(0.05)
    return state


def saved_project(page):
    reply = page.client.post(f"{page.url}/project", json={"settings": {}, "film": True})
    (page.folder / "walk.retracker").write_bytes(reply.content)
    return page.folder / "walk.retracker"


def test_named_points_are_learnt_and_learnt_again_with_another_video(open_page, client, video, tmp_path):
    labelled(open_page(video), LABELLED).learn()
    state = outcome(client)
    assert state["condition"] == "done", state
    assert "Fewer than 5 labels" in state["remarks"][0]
    assert [row[0] for row in state["detector"]["report"]["rows"]] == list(PARTS)
    assert client.get("/api/detector/picture").content.startswith(b"\x89PNG")
    assert state["overview"]["lines"][1].startswith(f"{len(PARTS)} parts: {PARTS[0]} (")
    assert client.get("/api/detector/sheet").content.startswith(b"\x89PNG")

    (tmp_path / "day 2.mp4").write_bytes(video.read_bytes())
    labelled(open_page(tmp_path / "day 2.mp4"), [11]).learn(again=True)
    assert outcome(client)["condition"] == "done"
    (tmp_path / "saved.safetensors").write_bytes(client.get("/api/detector/file").content)
    frames = retracker.read_detector(tmp_path / "saved.safetensors").learnt_frames
    assert frames == (*(f"walk.mp4, frame {t}" for t in LABELLED), "day_2.mp4, frame 11")


def test_single_corrections_and_hidden_points_of_all_videos_are_learnt_again(
    detected, open_page, video, tmp_path
):
    (tmp_path / "day2.mp4").write_bytes(video.read_bytes())
    other = labelled(open_page(tmp_path / "day2.mp4"), LABELLED)
    tail = WALK[5, 0, 1]
    detected.correct(2, 5, [tail.real, tail.imag])
    detected.ask("POST", "/review/hidden", t=7, parts=[[1, 7, 7]])
    other.learn(again=True)
    assert outcome(other.client)["condition"] == "done"
    (tmp_path / "saved.safetensors").write_bytes(other.client.get("/api/detector/file").content)
    frames = retracker.read_detector(tmp_path / "saved.safetensors").learnt_frames
    assert {"walk.mp4, frame 5", "walk.mp4, frame 7", "day2.mp4, frame 0"} <= set(frames)


def test_all_videos_are_detected_and_a_dark_one_is_named(detected, open_page, client, tmp_path):
    dark = open_page(write_video(tmp_path / "dark.mp4", [render(frame) // 5 for frame in WALK]))
    client.post("/api/workspace/detect").raise_for_status()
    videos = videos_at_rest(client)
    assert [len(page.ask("GET")["changed"][0]["t"]) for page in (detected, dark)] == [12, 12]
    assert ["darker" in video["warning"] for video in videos] == [False, True]


@pytest.mark.usefixtures("detected")
def test_more_frames_are_those_that_the_detector_doubts_and_none_comes_twice(client, expected):
    first, second = (
        client.post("/api/workspace/suggestions", json={"count": 5}).json()["videos"][0] for _ in range(2)
    )
    assert {frame["t"] for frame in first["frames"]} >= set(retracker.propose(expected))
    assert len(second["frames"]) == 10


@pytest.fixture
def pair(detected, client):
    """The tracks of two animals, which were named after learning."""
    client.put("/api/workspace/scheme", json={"animals": ["ann", "bob"], "look_alike": True})
    applied(detected)
    tracks = detected.tracks().tracks
    assert (tracks[:, :4] != tracks[:, 4:]).any()
    return tracks


def test_an_exchange_outlasts_a_correction(detected, pair):
    detected.ask("POST", "/exchange", point=1, other=5, t=6)
    detected.correct(1, 9, pair[9, 4].clamp(0, 128).tolist())
    detected.track()
    torch.testing.assert_close(detected.tracks().tracks[6:, 4:], pair[6:, :4])


def test_a_label_that_exchanges_no_animals_keeps_the_review(detected, pair):
    detected.ask("POST", "/review/right", t=0, parts=[[1, 0, 11]])
    settled = detected.tracks().confidence[:, 0]
    detected.correct(6, 9, pair[9, 5].clamp(0, 128).tolist())
    detected.track()
    assert torch.equal(detected.tracks().confidence[:, 0], settled)


def test_the_detector_can_be_applied_while_learning_collects_the_labels(detector_file, tmp_path):
    def sessions():
        other_thread.submit(lambda: learner.detector).result(timeout=60)
        yield from ()

    learner = Learner("cpu", tmp_path)
    learner.open(detector_file, "beetle")
    with ThreadPoolExecutor() as other_thread, pytest.raises(ValueError, match="no labels"):
        learner.start(sessions(), Scheme(), again=True)


def test_an_exchange_outlasts_applying_the_same_detector_again(detected, pair):
    detected.ask("POST", "/exchange", point=1, other=5, t=6)
    applied(detected)
    torch.testing.assert_close(detected.tracks().tracks[6:, 4:], pair[6:, :4])


def test_a_renamed_part_is_renamed_in_the_detector(detected, client):
    parts = ("snout", *PARTS[1:])
    client.put("/api/workspace/scheme", json={"parts": parts})
    assert applied(detected).tracks().names == parts


def test_animals_that_look_alike_may_be_labelled_in_any_order(pair, open_page, video):
    page, inside = open_page(video), pair.clamp(0, 128)
    for t, animals in ((0, ("ann", "bob")), (11, ("bob", "ann"))):
        names = [f"{animal}_{part}" for animal in animals for part in PARTS]
        page.ask("PUT", "/labels", t=t, answers=dict(zip(names, inside[t].tolist(), strict=True)))
    applied(page).client.post(f"{page.url}/track", json={})
    page.wait()
    torch.testing.assert_close(page.tracks().tracks[[0, 11]], inside[[0, 11]])


def test_a_project_holds_its_detector(detected, client, make_app, video):
    project = video.with_suffix(".retracker")
    project.write_bytes(client.post(f"{detected.url}/project", json={"settings": {}}).content)
    with pytest.importorskip("starlette.testclient").TestClient(make_app(None, saved=project)) as other:
        assert other.get("/api/detector").json() == client.get("/api/detector").json()


def test_a_detector_from_the_command_line_does_not_replace_that_of_a_folder(
    make_app, video, detector_file, tmp_path
):
    copyfile(video, tmp_path / video.name)
    serve = pytest.importorskip("starlette.testclient").TestClient
    with serve(make_app(None, videos=tmp_path)) as client:
        client.put("/api/detector?name=better.safetensors", content=detector_file.read_bytes())
    saved = (tmp_path / "labels.retracker").read_bytes()
    with serve(make_app(None, videos=tmp_path, detector_file=detector_file)) as client:
        assert client.get("/api/detector").json()["detector"]["name"] == "better.safetensors"
    assert (tmp_path / "labels.retracker").read_bytes() == saved


def test_parts_are_not_renamed_while_they_are_learnt(open_page, client, video, monkeypatch):
    ended = Event()

    def learn_in(*_):
        ended.wait(60)
        raise InterruptedError

    monkeypatch.setattr(learning, "learn_in", learn_in)
    client.put("/api/workspace/scheme", json={"parts": PARTS})
    page = labelled(open_page(video), LABELLED)
    page.learn()
    reply = client.put("/api/workspace/scheme", json={"parts": ("snout", *PARTS[1:])})
    ended.set()
    assert "is being learnt" in reply.json()["error"]
    assert page.tracks().names == PARTS


def test_the_labels_of_a_closed_video_are_not_learnt_again(
    open_page, client, video, detector_file, tmp_path, monkeypatch
):
    learn_in = Mock(return_value=(retracker.read_detector(detector_file), tmp_path))
    monkeypatch.setattr(learning, "learn_in", learn_in)
    kept, closed = labelled(open_page(video), [3]), labelled(open_page(video), [6])
    kept.learn()
    outcome(client)
    closed.ask("DELETE")
    kept.learn(again=True)
    outcome(client)
    assert [{label.frame for label in call.args[1]} for call in learn_in.call_args_list] == [{3, 6}, {3}]


def test_labels_get_a_video_with_a_relative_path_on_another_disk(video, tmp_path, monkeypatch):
    monkeypatch.chdir(video.parent)
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError("Invalid cross-device link")))
    session = Session(open_clip(Path(video.name), video.name), tmp_path)
    session.add_queries([Anchor(0, 5, 5)], ["head"])
    assert Path(labels_of(session, tmp_path)[0].video.path).read_bytes() == video.read_bytes()


def test_the_individuals_of_a_file_stay_with_its_points(page):
    table = "t,x,y,individual,name\n0,30,20,ann,nose\n0,40,41,bob,nose\n"
    page.client.post(f"{page.url}/points/table?name=a.csv", content=table).raise_for_status()
    assert page.tracks().individuals == ("ann", "bob")
    page.ask("PUT", "/points/2/name", name="ann_tail")
    assert page.tracks().individuals == ("ann", "ann")


def test_learning_can_be_stopped(open_page, client, video):
    page = labelled(open_page(video), LABELLED)
    page.learn()
    client.post("/api/detector/stop")
    state = outcome(client)
    assert (state["condition"], state["detector"]) == ("stopped", None)


def test_what_is_missing_is_said(open_page, client, video):
    page = open_page(video)
    assert "no labels" in page.learn(400)["error"]
    assert "no detector yet" in start_detecting(page, 409)["error"]
    refusal = client.put("/api/detector?name=a.safetensors", content=b"text").json()["error"]
    assert refusal.startswith("a.safetensors: not a whole safetensors file")
    labelled(page, [0]).learn()
    assert outcome(client)["error"].startswith("too few labels")


def test_tracks_are_those_of_python(undetected, expected):
    detected = applied(undetected)
    result = detected.tracks()
    assert (result.names, result.queries, result.keyframes) == (PARTS, None, None)
    torch.testing.assert_close(result.tracks, expected.tracks)
    assert detected.ask("GET", "/review")["count"] > 0


def test_a_correction_wins_without_a_second_search_and_can_be_undone(detected):
    before = detected.tracks()
    assert detected.correct(2, 5, [50, 60])["t"] == list(range(12))
    assert detected.track()["frames_tracked"] == 0
    assert detected.tracks().tracks[5, 1].tolist() == [50, 60]
    detected.ask("POST", "/undo")
    assert torch.equal(detected.tracks().tracks, before.tracks)


def test_what_was_called_right_outlasts_the_next_correction(detected):
    detected.ask("POST", "/review/right", t=0, parts=[[1, 0, 11]])
    detected.correct(2, 5, [50, 60])
    detected.track()
    questions = detected.ask("GET", "/review")["stretches"]
    assert 1 not in {key for question in questions for key, _, _ in question["parts"]}


def test_keyframes_count_in_the_video_when_only_some_frames_are_chosen(detected):
    detected.ask("PUT", "/span", first=4, last=9)
    detected.correct(1, 6, [70, 30])
    assert applied(detected).tracks().tracks[2, 0].tolist() == [70, 30]


def test_the_whole_video_is_detected_when_only_some_frames_are_chosen(undetected):
    undetected.ask("PUT", "/span", first=4, last=9)
    assert applied(undetected).ask("GET")["changed"][0]["t"] == list(range(12))


def test_a_cancelled_detection_goes_on_when_it_is_applied_again(undetected, client, expected):
    start_detecting(undetected)
    client.post("/api/workspace/cancel").raise_for_status()
    assert videos_at_rest(client)[0]["condition"] == "cancelled"
    assert not any(point["t"] for point in undetected.ask("GET")["changed"])
    torch.testing.assert_close(applied(undetected).tracks().tracks, expected.tracks)


def test_clicked_points_are_tracked_beside_those_of_the_detector(undetected):
    undetected.add(0, [40, 40])
    applied(undetected).track()
    assert [len(point["t"]) for point in undetected.ask("GET")["changed"]] == [12] * 5


def test_a_part_that_was_added_after_learning_does_not_fail_tracking(detected, client):
    client.put("/api/workspace/scheme", json={"parts": (*PARTS, "horn")})
    detected.ask("PUT", "/labels", t=3, answers={"horn": [40, 40]})
    assert "nothing to track" in detected.ask("POST", "/track", 409)["error"]
    assert detected.wait()["condition"] == "done"


def test_only_corrections_are_labels_in_a_project_which_needs_no_detector(open_page, video, expected):
    detected = with_tracks(open_page(video), expected)
    detected.correct(2, 5, [50, 60])
    before, project = detected.tracks(), saved_project(detected)
    with zipfile.ZipFile(project) as archive:
        assert "detector" not in json.loads(archive.read("project.json"))
    [frame] = read_labelled_frames([project]).frames
    assert (frame.frame, frame.points.tolist()) == (5, [[[50, 60]]])
    again = open_page(project)
    assert again.track()["condition"] == "done"
    assert torch.equal(again.tracks().tracks, before.tracks)


@pytest.mark.parametrize("has_found", [True, False])
def test_saved_tracks_of_a_detector_get_no_keyframes(detected, open_page, video, has_found):
    path = detected.download("npz")
    result = retracker.read_tracks(path)
    replace(result, visible=torch.full_like(result.visible, has_found), reason=None).save(path)
    page, content = open_page(video), path.read_bytes()
    reply = page.client.post(f"{page.url}/points/table?name=a.npz", content=content).json()
    assert [(point["kind"], point["anchors"]) for point in reply["changed"]] == [("detected", [])] * 4


def test_a_correction_of_opened_tracks_does_not_bring_back_the_earlier_detector(undetected, expected):
    other = replace(expected, tracks=expected.tracks + 1)
    detected = with_tracks(applied(undetected), other)
    detected.correct(2, 5, [50, 60])
    detected.track()
    assert torch.equal(detected.tracks().tracks[:, 0], other.tracks[:, 0])


def test_a_detector_from_the_command_line_is_applied_at_once(make_app, video, detector_file):
    app = make_app(None, open_clip(video, video.name), detector_file=detector_file)
    with pytest.importorskip("starlette.testclient").TestClient(app) as client:
        url = f"/api/sessions/{client.get('/api/hello').json()['session']}"
        videos_at_rest(client)
        assert [len(point["t"]) for point in unpacked(client.get(url).json())["changed"]] == [12] * 4


def test_labels_of_the_page_go_to_the_animals_of_the_earlier_detector(video, detector_file, tmp_path):
    names = tuple(f"{animal}_{part}" for animal in ("male", "female") for part in PARTS)
    earlier = replace(retracker.read_detector(detector_file), names=names)
    session = Session(open_clip(video, video.name), tmp_path)
    session.add_queries([Anchor(0, 5, 6), Anchor(0, 7, 8)], ["female_tail", "male_head"])
    labels = with_points_of(earlier, read_labelled_frames([labels_of(session, tmp_path)]))
    [frame] = labels.frames
    assert frame.points[[1, 0], [1, 0]].tolist() == [[5, 6], [7, 8]]
    assert np.isfinite(frame.points).sum() == 4


@pytest.mark.parametrize(("labelled", "moved"), [([], ((3, 4),)), ([4], ((3, 3),))])
def test_marks_stay_on_an_animal_that_new_tracks_name_otherwise(labelled, moved):
    tracks = np.zeros((2, 6), TRACK)
    tracks["known"], tracks["tracks"][1] = True, 50
    points = {
        1: Point(1, 0.0, (), tracks[0], "ann", wrong=((1, 4),), occluded={5: ()}),
        2: Point(2, 0.0, tuple(Anchor(t, 50.0, 50.0) for t in labelled), tracks[1], "bob"),
    }
    followed = tracks["tracks"].swapaxes(0, 1)[:, :, None].copy()
    followed[3:] = followed[3:, ::-1]
    other = sorted_marks(points, np.array([[1], [2]]), followed, labels_hold=True)[2]
    assert (other.wrong, list(other.occluded)) == (moved, [5])


def test_the_mark_of_a_track_that_had_jumped_onto_another_animal_stays_with_its_own():
    tracks = np.zeros((2, 3), TRACK)
    tracks["known"], tracks["tracks"][1] = True, 50
    followed = tracks["tracks"].swapaxes(0, 1)[:, :, None].copy()
    tracks["tracks"][:, 1] = [[50], [49.5]]
    points = {1: Point(1, 0.0, (), tracks[0], "ann", wrong=((1, 1),)), 2: Point(2, 0.0, (), tracks[1], "bob")}
    assert sorted_marks(points, np.array([[1], [2]]), followed, labels_hold=True)[1].wrong == ((1, 1),)


def test_columns_are_arranged_by_animal_and_part_whatever_their_order():
    ones = torch.ones(1, 4)
    roles = {"names": ("a_ear", "b_tail", "b_ear", "a_tail"), "individuals": tuple("abba")}
    result = retracker.TrackResult(tracks=torch.ones(1, 4, 2), visible=ones > 0, confidence=ones, **roles)
    assert columns_by_animal(result).tolist() == [[0, 3], [2, 1]]


def test_a_swap_far_from_the_labels_does_not_rename_the_animals_of_new_tracks():
    tracks = np.zeros((2, 300), TRACK)
    tracks["known"], tracks["tracks"][1] = True, 50
    right, ones = torch.tensor(tracks["tracks"].swapaxes(0, 1).copy()), torch.ones(300, 2)
    tracks[:, 100:] = tracks[::-1, 100:]
    names = "a_ear", "b_ear"
    points = {n: Point(n, 0.0, (Anchor(0, 50.0 * n, 50.0 * n),), tracks[n], names[n]) for n in (0, 1)}
    result = retracker.TrackResult(
        tracks=right, visible=ones > 0, confidence=ones, names=names, individuals=("a", "b")
    )
    assert named_by_labels(result, names, points).tracks.equal(right)


def test_downloaded_tracks_record_the_size_of_their_video(detected, video):
    with np.load(detected.download("npz")) as stored:
        assert stored["video_bytes"] == video.stat().st_size
