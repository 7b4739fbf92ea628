"""Labelling several videos: the scheme, suggested frames, answers, and the project that holds them."""

import io
import os
import sys
import tempfile
import zipfile
from contextlib import closing, contextmanager
from pathlib import Path
from queue import Queue
from shutil import copyfile

import pytest
import torch
from open_files import held_open

from retracker import TrackResult
from retracker.__main__ import main
from retracker.demo.folders import open_folder
from retracker.demo.suggestions import shares_of, varied_frames
from retracker.demo.workspace import Workspace
from retracker.detection.labels.reading import UNREAD_WORK, read_labelled_frames
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import LabelledVideo
from retracker.media.video_writer import write_video
from retracker.study.errors import UserError
from retracker.study.project.clips import open_clip
from retracker.study.project.project_file import Project
from retracker.study.project.scheme import Scheme

sys.path.append(str(Path(__file__).parents[1] / "media"))
from label_projects import deeplabcut, film, sleap_project

ONE_LABEL = [{"t": 2, "answers": 1, "suggested": False}]


def set_scheme(client, **fields):
    return client.put("/api/workspace/scheme", json=fields).raise_for_status().json()["scheme"]


def overview(client):
    """The scheme, and each video's name and frames."""
    state = client.get("/api/workspace").json()
    return state["scheme"], {video["name"]: video["frames"] for video in state["videos"]}


def answers(page):
    return {one["name"]: one["anchors"] + one["occluded"] for one in page.ask("GET")["changed"]}


def load_tracks(page, result):
    result.save(path := page.folder / "a.npz")
    page.client.post(f"{page.url}/points/table?name=a.npz", content=path.read_bytes()).raise_for_status()


@pytest.fixture
def start(make_app):
    @contextmanager
    def started(videos):
        with pytest.importorskip("starlette.testclient").TestClient(make_app(None, videos=videos)) as client:
            yield client

    return started


@pytest.fixture
def two_videos(client, open_page, clip):
    pages = open_page(clip), open_page(clip.with_stem("cut"))
    set_scheme(client, parts=["nose", "tail"], edges=[["nose", "tail"]])
    client.post("/api/workspace/suggestions", json={"count": 3})
    pages[0].ask("PUT", "/labels", t=1, answers={"nose": [5, 6], "tail": "hidden"})
    pages[1].ask("PUT", "/labels", t=9, answers={"tail": [7, 8]})
    return pages


def saved(page, *, with_videos):
    reply = page.client.post(f"{page.url}/project", json={"settings": {}, "film": with_videos})
    (page.folder / "all.retracker").write_bytes(reply.raise_for_status().content)
    return page.folder / "all.retracker"


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"parts": ["nose", " nose"]}, "only once: nose"),
        ({"parts": ["b_c", "c"], "animals": ["a", "a_b"]}, "only once: a_b_c"),
        ({"parts": ["nose"], "animals": ["single", "b"]}, "keeps for landmarks"),
        ({"parts": "nose"}, "a list of names"),
        ({"edges": 3}, "pairs of parts"),
    ],
)
def test_a_scheme_that_cannot_be_used_is_refused(fields, words):
    with pytest.raises(UserError, match=words):
        Scheme().updated(fields)


def test_videos_with_the_fewest_frames_give_the_next():
    assert shares_of(6, num_taken=[3, 0, 0], num_free=[9, 9, 1]) == [1, 4, 1]
    assert shares_of(2, num_taken=[0] * 6, num_free=[9] * 6) == [0, 1, 0, 0, 1, 0]
    assert shares_of(9, num_taken=[0], num_free=[2]) == [2]


def test_an_animal_that_mostly_rests_is_suggested_in_each_of_its_places(tmp_path):
    places = [0] * 18 + [20] * 3 + [40] * 3
    video = torch.zeros(len(places), 3, 32, 64, dtype=torch.uint8)
    for frame, x in zip(video, places, strict=True):
        frame[:, 8:24, x : x + 16] = 255
    write_video(tmp_path / "a.mp4", video, 8)
    clip = open_clip(tmp_path / "a.mp4", "a.mp4")
    assert [places[t] for t in varied_frames(clip, range(24), 3, [])] == [0, 20, 40]
    assert [places[t] for t in varied_frames(clip, range(24), 2, [5])] == [20, 40]


def test_each_answer_replaces_the_one_before(page):
    set_scheme(page.client, parts=["nose"])
    for answer, expected in (([5, 6], [[2, 5, 6]]), ("hidden", [2]), ([7, 8], [[2, 7, 8]]), (None, [])):
        page.ask("PUT", "/labels", t=2, answers={"nose": answer})
        assert answers(page) == {"nose": expected}


def test_labels_and_the_skeleton_follow_a_renamed_part_and_a_second_animal(client, two_videos):
    page = two_videos[0]
    page.ask("PUT", "/labels", t=2, answers={"nose": [1, 1]})
    assert set_scheme(client, parts=["snout", "tail"], animals=["ann", "bob"])["edges"] == [["snout", "tail"]]
    page.ask("POST", "/undo")
    assert answers(page) == {"ann_snout": [[1, 5, 6]], "ann_tail": [1]}


def test_a_part_keeps_its_labels_under_the_name_of_one_that_was_removed(client, two_videos):
    set_scheme(client, parts=["tail"])
    set_scheme(client, parts=["nose"])
    assert [answers(page) for page in two_videos] == [
        {"nose_earlier1": [[1, 5, 6]], "nose": [1]},
        {"nose_earlier1": [], "nose": [[9, 7, 8]]},
    ]


def test_a_part_without_labels_takes_over_those_of_its_new_name(client, two_videos):
    set_scheme(client, parts=["tail"])
    set_scheme(client, parts=["tail", "typo"])
    set_scheme(client, parts=["tail", "nose"])
    assert answers(two_videos[0]) == {"nose": [[1, 5, 6]], "tail": [1]}


def test_a_project_brings_all_videos_to_another_server(client, two_videos, connect, open_page):
    other = connect(None)
    first = open_page(saved(two_videos[1], with_videos=True), other)
    assert overview(other) == overview(client)
    assert answers(first) == answers(two_videos[0])


def test_learn_reads_the_labels_of_all_videos_in_a_project(two_videos):
    project = saved(two_videos[0], with_videos=True)
    file = read_label_file(project, LabelledVideo(None))
    assert [label.provenance for label in file.labels] == ["placed", "occluded", "placed"]
    assert file.edges == (("nose", "tail"),)
    assert [frame.name for frame in read_labelled_frames([project]).frames] == [
        "street.mp4, frame 1",
        "cut.mp4, frame 9",
    ]


def test_a_project_without_videos_names_those_that_are_missing(two_videos, connect, open_page, clip):
    content, other = saved(two_videos[0], with_videos=False).read_bytes(), connect(None)
    assert "Open street.mp4, cut.mp4, too" in other.post("/api/sessions", content=content).json()["error"]
    page = open_page(clip.with_stem("cut"), other)
    assert other.post("/api/sessions", content=content).json()["remark"].endswith("not found: street.mp4")
    assert answers(page) == answers(two_videos[1])


@pytest.fixture
def folder(clip, tmp_path):
    (tmp_path / "videos").mkdir()
    for video in (clip, clip.with_stem("cut")):
        copyfile(video, tmp_path / "videos" / video.name)
    return tmp_path / "videos"


def label_video(client, n, part="nose"):
    """Label frame 2 of the n-th video, and return the overview."""
    set_scheme(client, parts=[part])
    key = client.get("/api/workspace").json()["videos"][n]["session"]
    client.put(f"/api/sessions/{key}/labels", json={"t": 2, "answers": {part: [5, 6]}}).raise_for_status()
    return overview(client)


def test_the_work_on_a_folder_goes_on_beside_copied_and_broken_videos(start, folder):
    (folder / "broken.mp4").write_bytes(b"no video")
    copyfile(folder / "cut.mp4", folder / "copy.mp4")
    with start(folder) as client:
        label_video(client, 1)
    with start(folder) as client:
        assert overview(client)[1] == {"copy.mp4": [], "cut.mp4": ONE_LABEL, "street.mp4": []}


def test_a_video_that_was_missing_gets_its_labels_back(start, folder, tmp_path):
    with start(folder) as client:
        label_video(client, 0)
    away = (folder / "cut.mp4").rename(tmp_path / "cut.mp4")
    with start(folder) as client:
        label_video(client, 0, "snout")
    away.rename(folder / "cut.mp4")
    with start(folder) as client:
        assert overview(client)[1] == {"cut.mp4": ONE_LABEL, "street.mp4": ONE_LABEL}


def test_a_video_that_is_moved_away_during_the_work_is_saved_with_the_others(start, folder, tmp_path):
    with start(folder) as client:
        label_video(client, 0)
        before = label_video(client, 1)
        away = (folder / "cut.mp4").rename(tmp_path / "cut.mp4")
    away.rename(folder / "cut.mp4")
    with start(folder) as client:
        assert overview(client) == before


def test_a_video_that_is_trimmed_during_the_work_costs_no_labels(start, folder, clip):
    with start(folder) as client:
        label_video(client, 0)
        before = label_video(client, 1)
        copyfile(clip, folder / "cut.mp4")
    with start(folder) as client:
        assert overview(client)[1] == {"cut.mp4": [], "street.mp4": ONE_LABEL}
    copyfile(clip.with_stem("cut"), folder / "cut.mp4")
    with start(folder) as client:
        assert overview(client) == before


def test_a_second_app_on_a_folder_is_refused(start, make_app, folder):
    with start(folder), pytest.raises(ValueError, match="is open in another retracker demo"):
        make_app(None, videos=folder)


def test_a_project_that_someone_else_wrote_meanwhile_is_kept(start, folder):
    with start(folder) as client:
        (folder / "labels.retracker").write_bytes(b"a colleague's")
        label_video(client, 0)
    assert [copy.read_bytes() for copy in folder.glob("labels-*")] == [b"a colleague's"]


def test_a_damaged_project_is_named_and_left_alone(make_app, folder):
    (folder / "labels.retracker").write_bytes(b"PK")
    with pytest.raises(ValueError, match="labels.retracker: .* damaged; to start without it, move it"):
        make_app(None, videos=folder)
    assert (folder / "labels.retracker").read_bytes() == b"PK"


def test_work_that_cannot_be_saved_in_its_folder_is_saved_elsewhere(
    start, folder, tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with start(folder) as client:
        (folder / "labels.retracker").mkdir()  # permissions would not stop root
        label_video(client, 0)
    [spare] = tmp_path.glob("retracker-*/labels.retracker")
    assert str(spare) in caplog.text
    assert [label.frame for label in read_label_file(spare, LabelledVideo(None)).labels] == [2]


def test_a_project_that_is_held_open_gets_one_spare_with_the_latest_labels(start, folder):
    with start(folder) as client:
        label_video(client, 0)
        with held_open(folder / "labels.retracker"):
            label_video(client, 0, "snout")
            label_video(client, 1, "snout")
            [spare] = folder.glob("new_*")
            assert [one.video_name for one in Project(spare, "").videos()] == ["cut.mp4", "street.mp4"]


def test_the_spare_goes_once_the_project_can_be_written(start, folder):
    with start(folder) as client:
        label_video(client, 0)
        with held_open(folder / "labels.retracker"):
            label_video(client, 1)
    assert list(folder.glob("new_*")) == []


@pytest.mark.usefixtures("make_app")
def test_a_spare_that_an_earlier_app_has_left_is_named(folder, monkeypatch, capsys):
    (folder / "new_labels.retracker").touch()
    monkeypatch.setattr("retracker.demo.server.Demo.serve", lambda *_: None)
    assert main(["demo", str(folder), "--port=0", "--no-browser"]) == 0
    assert "new_labels.retracker has work" in capsys.readouterr().out


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have no such names")
def test_a_video_whose_name_is_not_utf8_is_saved(start, folder):
    (folder / "cut.mp4").rename(folder / os.fsdecode(b"m\xe4use.mp4"))
    with start(folder) as client:
        before = label_video(client, 0)
    with start(folder) as client:
        assert overview(client) == before
    assert len(before[1]) == 2


def test_videos_without_work_are_not_hashed_for_saving(start, folder):
    with start(folder) as client:
        label_video(client, 1)
    assert [one.video_name for one in Project(folder / "labels.retracker", "").videos()] == ["street.mp4"]


def test_opening_a_detectors_tracks_keeps_the_labels(two_videos):
    page, confidence = two_videos[0], torch.full((6, 2), 0.9)
    result = TrackResult(
        tracks=torch.full((6, 2, 2), 40.0),
        visible=confidence > 0,
        confidence=confidence,
        names=("nose", "tail"),
    )
    load_tracks(page, result)
    assert answers(page) == {"nose": [[1, 5, 6]], "tail": [1]}


def test_deeplabcuts_labels_are_read_for_a_video_that_comes_later(start, tmp_path):
    deeplabcut(tmp_path, "day1", frames=(1, 3))
    with start(tmp_path) as client:
        label_video(client, 0)
    deeplabcut(tmp_path, "day2", frames=(2,), row=30)
    with start(tmp_path) as client:
        assert [[frame["t"] for frame in frames] for frames in overview(client)[1].values()] == [
            [1, 2, 3],
            [2],
        ]


def test_videos_that_were_put_into_a_project_of_deeplabcut_open_too(start, tmp_path):
    deeplabcut(tmp_path, "day1")
    for name in ("day2", "june/day1", "day1DLC_resnet50_walkshuffle1_500_labeled"):
        film(tmp_path / f"videos/{name}.mp4", 30)
    with start(tmp_path) as client:
        counts = {name: len(frames) for name, frames in overview(client)[1].items()}
    assert counts == {"day1.mp4": 2, "day2.mp4": 0, "june/day1.mp4": 0}


def test_imported_points_have_the_order_of_the_names_whichever_is_labelled_first(start, tmp_path):
    deeplabcut(tmp_path, "day1")
    table = tmp_path / "labeled-data/day1/CollectedData_me.csv"
    table.write_text(table.read_text().replace("17.5,11.5,,", ",,17.5,11.5"))
    with start(tmp_path) as client:
        key = client.get("/api/hello").json()["session"]
        points = client.get(f"/api/sessions/{key}").json()["changed"]
    assert [(one["name"], one["anchors"][0][0]) for one in points] == [("nose", 3), ("tail", 1)]


@pytest.mark.parametrize("frames", [[], ONE_LABEL])
def test_a_video_that_was_uploaded_to_a_project_of_deeplabcut_comes_back(start, tmp_path, clip, frames):
    deeplabcut(tmp_path, "day1")
    with start(tmp_path) as client:
        client.post("/api/sessions?name=street.mp4", content=clip.read_bytes())
        if frames:
            label_video(client, 1)
    with start(tmp_path) as client:
        _, uploaded = client.get("/api/workspace").json()["videos"]
    assert (uploaded["name"], uploaded["frames"]) == ("street.mp4", frames)


def remarks_on(source):
    workspace = Workspace(source.parent / "temporary", "cpu")
    with closing(workspace.results):
        return open_folder(workspace, source)[1]


def test_a_video_that_differs_from_its_labelled_images_is_named_when_it_opens(tmp_path):
    film(deeplabcut(tmp_path / "project", "day1"), row=30)
    [remark] = remarks_on(tmp_path / "project")
    assert remark.startswith("day1.mp4: labels of DeepLabCut, made on images that may differ")


def test_labels_are_not_opened_on_a_video_that_was_resized(tmp_path):
    project = sleap_project(tmp_path / "a.slp", [(film(tmp_path / "a.mp4"), 2, [(None, (5, 5), (9, 9))])])
    assert remarks_on(project) == []
    write_video(tmp_path / "a.mp4", torch.zeros(6, 3, 96, 128, dtype=torch.uint8), fps=8)
    assert "so its labels are left out" in remarks_on(project)[0]


def test_a_project_is_not_called_written_before_the_first_edit(start, tmp_path):
    deeplabcut(tmp_path, "day1")
    with start(tmp_path) as client:
        assert not client.get("/api/workspace").json()["autosave"]["is_written"]
        label_video(client, 0)
        assert client.get("/api/workspace").json()["autosave"]["is_written"]


def test_a_part_that_was_taken_from_the_names_is_not_learnt_from_the_project(client, two_videos):
    set_scheme(client, parts=["nose"])
    labels = read_labelled_frames([saved(two_videos[0], with_videos=True)])
    assert labels.parts == ("nose",)
    assert "as in the app (tail)" in " ".join(labels.remarks)


def test_a_part_of_the_names_that_has_no_label_is_named(client, two_videos):
    set_scheme(client, parts=["nose", "tail", "neck"])
    labels = read_labelled_frames([saved(two_videos[0], with_videos=True)])
    assert "labelled in no frame (neck)" in " ".join(labels.remarks)


@pytest.mark.parametrize("names", [["."], ["config.yaml"], [".", "labels.retracker"]])
def test_learning_a_project_names_the_apps_work_on_it_unless_that_is_given(start, tmp_path, names):
    deeplabcut(tmp_path, "day1")
    with start(tmp_path) as client:
        label_video(client, 0)
    labels = read_labelled_frames([tmp_path / name for name in names])
    assert (UNREAD_WORK in [doubt.kind for doubt in labels.doubts]) == (len(names) == 1)


def test_learning_the_apps_folder_is_refused_with_its_project(start, folder):
    with start(folder) as client:
        label_video(client, 0)
    with pytest.raises(ValueError, match=r"name .*labels\.retracker"):
        read_labelled_frames([folder])


def test_undo_cannot_remove_the_labels_that_a_project_was_opened_with(start, tmp_path):
    deeplabcut(tmp_path, "day1", frames=(1, 3))
    with start(tmp_path) as client:
        key = client.get("/api/hello").json()["session"]
        assert client.post(f"/api/sessions/{key}/undo").status_code == 409


def test_a_project_of_deeplabcut_opens_with_its_videos_labels_and_skeleton(start, tmp_path):
    deeplabcut(tmp_path, "day1", frames=(1, 3))
    deeplabcut(tmp_path, "day2", frames=(2,), row=30)
    with (tmp_path / "config.yaml").open("a", encoding="utf-8") as file:
        file.write("bodyparts: [nose, tail]\nskeleton: [[nose, tail]]\n")
    with start(tmp_path) as client:
        scheme, videos = overview(client)
    assert (scheme["parts"], scheme["edges"]) == (["nose", "tail"], [["nose", "tail"]])
    assert [[frame["t"] for frame in frames] for frames in videos.values()] == [[1, 3], [2]]


@pytest.mark.parametrize("tracks", [("ann", "bob"), (None, None)])
def test_a_project_of_sleap_opens_with_its_animals(start, tmp_path, tracks):
    instances = [(tracks[0], (5, 5), (9, 9)), (tracks[1], (25, 5), (29, 9))]
    with start(sleap_project(tmp_path / "a.slp", [(film(tmp_path / "walk.mp4"), 2, instances)])) as client:
        scheme, videos = overview(client)
    assert (len(scheme["animals"]), scheme["look_alike"]) == (2, tracks[0] is None)
    assert videos == {"walk.mp4": [{"t": 2, "answers": 4, "suggested": False}]}


@pytest.fixture
def learnt_frames(monkeypatch):
    """Presses Learn, and returns the frames that training would begin with."""
    given = Queue()

    def learn_in(_folder, labels, *_):
        given.put(labels)
        raise InterruptedError

    def press_learn(client):
        client.post("/api/detector/learn", json={}).raise_for_status()
        return read_labelled_frames([given.get(timeout=60)])

    monkeypatch.setattr("retracker.learning.learn_in", learn_in)
    return press_learn


@pytest.fixture
def partly_archived(tmp_path):
    """A project with three labelled images, of which two have lost their video."""
    deeplabcut(tmp_path, "day1", frames=(1, 3))
    deeplabcut(tmp_path, "day2", frames=(2,), row=30)
    (tmp_path / "videos/day1.mp4").unlink()
    return tmp_path


def test_labelled_images_are_learnt_without_their_video(start, partly_archived, learnt_frames):
    with start(partly_archived) as client:
        assert client.get("/api/detector").json()["num_images"] == 2
        assert len(learnt_frames(client).frames) == 3


def test_labelled_images_follow_a_renamed_part_after_a_restart(start, partly_archived, learnt_frames):
    with start(partly_archived) as client:
        set_scheme(client, parts=["snout", "tail"])
    with start(partly_archived) as client:
        labels = learnt_frames(client)
    assert (labels.parts, len(labels.frames)) == (("snout",), 3)


def test_the_images_in_a_package_of_sleap_are_learnt(start, tmp_path, learnt_frames):
    instances = [(None, (5, 5), (9, 9)), (None, (25, 5), (29, 9))]
    package = sleap_project(tmp_path / "a.pkg.slp", [(film(tmp_path / "walk.mp4"), 2, instances)], embed=True)
    (tmp_path / "walk.mp4").rename(tmp_path / "other.mp4")
    with start(package) as client:
        [frame] = learnt_frames(client).frames
    assert sorted(frame.points[:, 0, 0]) == [5, 25]


def test_really_hidden_settles_a_gap_until_it_is_undone(page):
    confidence = torch.tensor([[1, 0.9, 0.2, 0.2, 0.2, 0.9]]).T
    load_tracks(
        page, TrackResult(tracks=torch.full((6, 1, 2), 40.0), visible=confidence > 0.5, confidence=confidence)
    )
    page.ask("POST", "/review/hidden", t=3, parts=[[1, 3, 3]])
    assert page.ask("GET", "/review")["count"] == 0
    page.ask("POST", "/undo")
    assert page.ask("GET", "/review")["count"] == 1


def test_the_tracks_of_namesakes_are_downloaded_together(client, open_page, clip):
    pages = [open_page(clip) for _ in range(3)]
    for page in pages[:2]:
        page.ask("POST", "/points/fixed", t=0, xy=[5, 6])
    archive = zipfile.ZipFile(io.BytesIO(client.get(f"{pages[2].url}/download/csv?all=1").content))
    assert archive.namelist() == ["street_tracks.csv", "street_2_tracks.csv"]


def test_a_project_of_videos_that_have_work_says_that_it_lists_them_twice(client, two_videos):
    content = saved(two_videos[0], with_videos=True).read_bytes()
    assert "listed twice" in client.post("/api/sessions", content=content).json()["remark"]
