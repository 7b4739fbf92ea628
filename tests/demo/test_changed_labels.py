"""What is corrected in DeepLabCut or SLEAP after the app has opened a video reaches the app."""

import io
import json
import zipfile
from unittest.mock import Mock

import pytest
from test_demo_labelling import deeplabcut, film, set_scheme, sleap_project, start  # noqa: F401
from test_demo_study import App

from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import LabelledVideo

# ruff: noqa: F811 -- the fixture is an argument, too

FIRST, MOVED, OURS = [18, 12], [20, 14], [16, 10]  # the nose in frame 1


@pytest.fixture
def project(start, tmp_path):
    """DeepLabCut has the nose in the frames 1 and 3, and the app has added the tail in frame 2."""
    deeplabcut(tmp_path, "day1")
    with start(tmp_path) as client:
        answer(client, 2, tail=[5, 6])
    return tmp_path


def answer(client, t, **answers):
    App(client).ask(0, "PUT", "/labels", t=t, answers=answers)


def in_deeplabcut(project, noses):
    """Give frame 1 another nose, or none, and add further frames."""
    rows = ["scorer,me,me,me,me", "bodyparts,nose,nose,tail,tail", "coords,x,y,x,y"]
    for t, xy in ({3: [34, 12]} | noses).items():
        cells = [str(value - 0.5) for value in xy] if xy else ["", ""]
        rows.append(",".join([f"labeled-data/day1/img{t:03d}.png", *cells, "", ""]))
    (project / "labeled-data/day1/CollectedData_me.csv").write_text("\n".join(rows), encoding="utf-8")


def labels(client, t):
    """The answers of a frame, by the names of their points."""
    points = App(client).points(0)
    placed = {one["name"]: xy for one in points for frame, *xy in one["anchors"] if frame == t}
    return placed | {one["name"]: "hidden" for one in points if t in one["occluded"]}


def dispute(client):
    return client.get("/api/workspace").json()["dispute"]


def decide(client, **choice):
    client.post("/api/workspace/dispute", json=dispute(client) | choice).raise_for_status()


@pytest.mark.parametrize(
    ("ours", "theirs", "outcome"),
    [
        (FIRST, MOVED, MOVED),
        (FIRST, None, None),
        (OURS, FIRST, OURS),
        (None, FIRST, None),
        ("hidden", FIRST, "hidden"),
        (MOVED, MOVED, MOVED),
        ("hidden", None, "hidden"),
    ],
)
def test_a_change_of_one_side_holds_without_a_question(start, project, ours, theirs, outcome):
    with start(project) as client:
        answer(client, 1, nose=ours)
    in_deeplabcut(project, {1: theirs, 4: [42, 12]})
    with start(project) as client:
        assert (labels(client, 1).get("nose"), dispute(client)) == (outcome, None)
        assert (labels(client, 2), labels(client, 4)) == ({"tail": [5, 6]}, {"nose": [42, 12]})


@pytest.mark.parametrize(("ours", "theirs"), [(OURS, MOVED), (OURS, None), (None, MOVED), ("hidden", MOVED)])
@pytest.mark.parametrize("takes_theirs", [False, True])
def test_a_label_that_both_have_changed_is_asked_about_until_it_is_decided(
    start, project, ours, theirs, takes_theirs
):
    with start(project) as client:
        answer(client, 1, nose=ours)
    in_deeplabcut(project, {1: theirs})
    with start(project) as client:
        assert (labels(client, 1).get("nose"), dispute(client)["xy"]) == (ours, theirs)
    in_deeplabcut(project, {1: theirs, 4: [42, 12]})
    with start(project) as client:
        decide(client, theirs=takes_theirs)
    with start(project) as client:
        assert (labels(client, 1).get("nose"), dispute(client)) == (theirs if takes_theirs else ours, None)


def test_the_changes_are_saved_for_the_commands_without_an_edit(start, project):
    in_deeplabcut(project, {1: MOVED})
    with start(project):
        pass
    file = read_label_file(project / "labels.retracker", LabelledVideo(None))
    assert [[one.x, one.y] for one in file.labels if one.frame == 1] == [MOVED]


def test_labels_that_have_not_changed_are_not_read_again(start, project, monkeypatch):
    monkeypatch.setattr("retracker.demo.importing.read_labels", read := Mock())
    with start(project):
        read.assert_not_called()


def test_work_of_an_earlier_release_is_asked_about_wherever_it_differs(start, project):
    with zipfile.ZipFile(project / "labels.retracker") as archive:
        about = json.loads(archive.read("project.json"))
    del about["imported"]
    with zipfile.ZipFile(project / "labels.retracker", "w") as archive:
        archive.writestr("project.json", json.dumps(about))
    in_deeplabcut(project, {1: MOVED, 4: [42, 12]})
    with start(project) as client:
        assert (dispute(client)["count"], labels(client, 1), labels(client, 4)) == (2, {"nose": FIRST}, {})
        decide(client, theirs=True, all=True)
        assert [labels(client, t) for t in (1, 2, 4)] == [
            {"nose": MOVED},
            {"tail": [5, 6]},
            {"nose": [42, 12]},
        ]


def test_a_change_follows_parts_that_have_exchanged_their_names_in_the_app(start, project):
    with start(project) as client:
        for parts in (["x", "tail"], ["x", "nose"], ["tail", "nose"]):
            set_scheme(client, parts=parts)
    in_deeplabcut(project, {1: MOVED})
    with start(project) as client:
        assert (labels(client, 1), dispute(client)) == ({"tail": MOVED}, None)


def test_a_part_that_deeplabcut_has_renamed_keeps_its_labels(start, project):
    in_deeplabcut(project, {1: MOVED})
    table = project / "labeled-data/day1/CollectedData_me.csv"
    table.write_text(table.read_text(encoding="utf-8").replace("nose", "snout"), encoding="utf-8")
    with start(project) as client:
        assert [labels(client, t) for t in (1, 3)] == [{"nose": MOVED}, {"nose": [34, 12]}]


def test_a_video_that_gets_a_labelled_ones_name_does_not_get_its_labels(start, project):
    (project / "videos/day1.mp4").rename(project / "videos/day2.mp4")
    film(project / "videos/day1.mp4", row=30)
    for _ in range(2):
        with start(project) as client:
            counts = {one["name"]: one["num_labelled"] for one in App(client).videos()}
            assert (counts, dispute(client)) == ({"day1.mp4": 0, "day2.mp4": 3}, None)


@pytest.mark.parametrize("tracks", [("ann", "bob"), (None, None)])
def test_a_correction_in_sleap_reaches_its_animal_whatever_the_app_calls_it(start, tmp_path, tracks):
    video = film(tmp_path / "walk.mp4")
    left, right = (tracks[0], (5, 5), (9, 9)), (tracks[1], (25, 5), (29, 9))
    with start(sleap_project(tmp_path / "a.slp", [(video, 2, [left, right])])) as client:
        names, places = zip(*labels(client, 2).items(), strict=True)
        answer(client, 2, **dict(zip(names, places[2:] + places[:2], strict=True)))
        before = labels(client, 2)
    with start(
        sleap_project(tmp_path / "a.slp", [(video, 2, [right, (tracks[0], (6, 7), (9, 9))])])
    ) as client:
        assert labels(client, 2) == {name: [6, 7] if xy == [5, 5] else xy for name, xy in before.items()}
        assert dispute(client) is None


def test_frames_that_came_with_empty_cells_are_exported_and_those_of_single_answers_are_not(start, project):
    with start(project) as client:
        reply = client.get("/api/workspace/deeplabcut").raise_for_status()
    images = [name[-8:] for name in zipfile.ZipFile(io.BytesIO(reply.content)).namelist() if ".png" in name]
    assert images == ["img1.png", "img3.png"]
    assert "day1.mp4 (frame 2)" in reply.headers["retracker-remarks"]
