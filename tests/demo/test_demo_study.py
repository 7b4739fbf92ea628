"""A folder of videos in the app: the command's batch, results on disk, and work that outlasts the server."""

import io
import json
import os
import random
import re
import subprocess
import sys
import threading
import time
import zipfile
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from shutil import copyfile, copytree, rmtree
from unittest.mock import Mock

import httpx2
import numpy as np
import pytest
from packed_points import unpacked

import retracker
from retracker.__main__ import main
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.settings import settings_of
from retracker.media.extracted_frames import write_labelled_frames, write_portable_configuration
from retracker.study.project.clips import open_clip
from retracker.study.project.store import rename_points
from retracker.study.results.result_files import files_named

sys.path.append(str(Path(__file__).parents[1] / "detection"))
from beetles import PARTS, QUICK, render, walk, write_video

WALK = walk(24)[:, :1]
NAMES = "ann/day 1.mp4", "bö/day 1.mp4"
RULER = {"ends": [[0, 0], [10, 0]], "length": 5, "unit": "cm"}


@pytest.fixture(scope="module")
def untracked(tmp_path_factory):
    """Two namesakes of 12 frames in subfolders."""
    folder = tmp_path_factory.mktemp("study") / "videos"
    for name, frames in zip(NAMES, (WALK[:12], WALK[12:]), strict=True):
        (folder / name).parent.mkdir(parents=True)
        write_video(folder / name, [render(frame) for frame in frames])
    return folder


@pytest.fixture(scope="module")
def detector(untracked):
    """It has hardly learnt, and takes anything for an animal. other.safetensors lies beside it."""
    table = untracked.with_name("labels.csv")
    rows = [
        f"{t},{z.real},{z.imag},{part}"
        for t in (0, 3, 6, 9)
        for part, z in zip(PARTS, WALK[t, 0], strict=True)
    ]
    table.write_text("\n".join(["t,x,y,name", *rows]), encoding="utf-8")
    learnt = retracker.learn(table, untracked / NAMES[0], overrides=[*QUICK, "total_steps=2"])
    following = {"min_centre": 0, "seen": 1e-6, "better": 0, "sure": 1e-6, "same_animal": 0.01}
    learnt.save(untracked.with_name("other.safetensors"))
    path = untracked.with_name("beetle.safetensors")
    replace(learnt, settings=settings_of({"following": following})).save(path)
    return path


def command(folder, detector, *options):
    defaults = {"--out": folder / "tracks", "--save": "npz", "--jobs": 1}
    others = [word for pair in defaults.items() if pair[0] not in options for word in pair]
    assert main(list(map(str, ["track", folder, "--queries", detector, *others, *options]))) == 0


@pytest.fixture(scope="module")
def by_the_command(untracked, detector):
    folder = copytree(untracked, untracked.with_name("tracked"))
    command(folder, detector)
    return folder


@pytest.fixture
def folder(by_the_command, tmp_path):
    return copytree(by_the_command, tmp_path / "my videos")


class App:
    """The requests of the browser, with videos by their places in the list."""

    def __init__(self, client):
        self.client = client

    def videos(self):
        return self.client.get("/api/workspace").raise_for_status().json()["videos"]

    def states(self):
        """Once nothing is being tracked or compared."""
        while True:
            videos = self.videos()
            if all(
                {one["condition"], one["state"]}.isdisjoint({"waiting", "running", "checking"})
                for one in videos
            ):
                return [one["state"] for one in videos]
            time.sleep(0.2)

    def ask(self, n, method="GET", path="", **body):
        url = f"/api/sessions/{self.videos()[n]['session']}{path}"
        return self.client.request(method, url, json=body).raise_for_status()

    def points(self, n):
        return unpacked(self.ask(n).json())["changed"]

    def label(self, n, t, xy):
        self.ask(n, "PUT", "/labels", t=t, answers={PARTS[0]: xy})

    def apply(self):
        return self.client.post("/api/workspace/detect").raise_for_status().json()["num_started"]

    def open_detector(self, path):
        self.client.put(f"/api/detector?name={path.name}", content=path.read_bytes()).raise_for_status()

    def export(self):
        reply = self.ask(0, "GET", "/download/csv?all=1")
        return zipfile.ZipFile(io.BytesIO(reply.content)), json.loads(reply.headers["retracker-remarks"])


@pytest.fixture
def start(make_app):
    @contextmanager
    def started(videos=None, **more):
        serve = pytest.importorskip("starlette.testclient").TestClient
        with serve(make_app(None, videos=videos, **more)) as client:
            yield App(client)

    return started


@pytest.fixture
def app(start, folder, detector):
    with start(folder, detector_file=detector) as app:
        yield app


def test_what_the_command_has_tracked_is_done(app):
    assert [one["name"] for one in app.videos()] == list(NAMES)
    assert (app.states(), app.apply()) == (["done", "done"], 0)


def test_a_video_opens_with_the_tracks_of_its_own_result(app, folder):
    shown = np.load(io.BytesIO(app.ask(1, "GET", "/download/npz").content))
    np.testing.assert_array_equal(shown["tracks"], np.load(folder / "tracks/bö/day 1_tracks.npz")["tracks"])


@pytest.mark.parametrize("batch_from_a_fork_server", [None], ids=["in a new interpreter"])
def test_only_new_videos_are_tracked_by_the_app_and_by_the_command(start, folder, detector, capsys):
    copyfile(folder / NAMES[0], folder / "ann/day 2.mp4")
    with start(folder) as app:
        app.open_detector(detector)
        app.label(2, 5, [50.1, 60.7])
        assert app.states() == ["done", "untracked", "done"]
        assert (app.apply(), app.states()) == (1, ["done"] * 3)
    command(folder, folder / "tracks/detector.safetensors", "--keyframes", folder / "labels.retracker")
    assert capsys.readouterr().out.count("done before") == 3


def test_tracks_stay_when_the_run_of_another_detector_is_cancelled(app, detector):
    before = app.points(0)
    app.open_detector(detector.with_stem("other"))
    app.apply()
    app.client.post("/api/workspace/cancel")
    assert (app.states(), app.points(0)) == (["outdated"] * 2, before)


def test_a_replaced_detector_is_kept(app, folder, detector):
    app.open_detector(detector.with_stem("other"))
    assert (folder / "tracks/detector_earlier1.safetensors").read_bytes() == detector.read_bytes()


def test_outdated_tracks_are_downloaded_with_the_same_remark_alone_and_with_all(app, detector):
    assert app.ask(0, "GET", "/download/csv").headers["retracker-remarks"] == "[]"
    app.open_detector(detector.with_stem("other"))
    [remark] = json.loads(app.ask(0, "GET", "/download/csv").headers["retracker-remarks"])
    assert app.export()[1] == [f"{remark} (2): {', '.join(NAMES)}"]


@pytest.fixture
def searched(folder, detector, monkeypatch):
    """Stops the command halfway through the second video, and counts the frames of all its runs."""

    @contextmanager
    def interruptible():
        yield lambda: 130 * (saves.call_count >= 5)

    (folder / "tracks/bö/day 1_tracks.npz").unlink()
    monkeypatch.setattr("retracker.tracking.journal.Journal.save_if_due", saves := Mock())
    with monkeypatch.context() as patch, pytest.raises(AssertionError, match="130"):
        patch.setattr("retracker.shell.interruptible", interruptible)
        command(folder, detector)
    return saves


@pytest.mark.parametrize("is_of_earlier_release", [False, True])
def test_a_video_goes_on_where_it_was_stopped_although_it_was_corrected_since(
    start, folder, detector, searched, is_of_earlier_release
):
    with start(folder) as app:
        app.open_detector(detector)
        app.label(1, 2, [50, 60])
    if is_of_earlier_release:  # which named a journal after the run with its keyframes
        ahead = copytree(folder, folder.with_name("ahead"))
        command(ahead, detector)
        run = files_named(ahead / "tracks", "bö/day 1").written["npz"].contents.run
        [state] = folder.glob("tracks/.retracker/*/state.zip")
        state.parent.rename(state.parent.with_name(run))
    searched.reset_mock()
    num_done = files_named(folder / "tracks", "bö/day 1").written["npz"].contents.num_frames
    command(folder, detector)
    result = retracker.read_tracks(folder / "tracks/bö/day 1_tracks.npz")
    assert (searched.call_count, result.tracks[2, 0].tolist()) == (12 - num_done, [50, 60])
    assert not list(folder.glob("tracks/.retracker/*/state.zip"))


@pytest.mark.usefixtures("searched")
def test_a_video_that_was_stopped_has_no_numbers_until_all_are_tracked_again(start, folder, detector):
    def is_measured():
        table = json.loads(app.client.post("/api/workspace/summary", json={}).text.splitlines()[-1])
        assert retracker.summarise(folder).text == table["csv"]
        is_named = f"left empty in {NAMES[1]}: tracking has not finished" in " ".join(table["notes"])
        assert is_named == (table["rows"][1][table["columns"].index("duration_s")] is None)
        return not is_named

    with start(folder) as app:
        assert not is_measured()
        app.ask(1, "PUT", "/points/1/wrong", stretches=[[1, 2]])  # the app writes the result from here on
        assert not is_measured()
        app.open_detector(detector)
        assert (app.apply(), app.states(), is_measured()) == (1, ["done", "done"], True)


@pytest.mark.usefixtures("searched")
def test_a_video_that_was_stopped_is_listed_and_exported_as_incomplete(start, folder):
    with start(folder) as app:
        assert app.states() == ["done", "partly"]
        assert app.export()[0].namelist() == [
            "ann_day_1_tracks.csv",
            "bö_day_1_tracks_incomplete.csv",
            "NOTES.txt",
        ]


def test_removed_points_come_back_from_the_result(start, folder, detector):
    with start(folder, detector_file=detector) as app:
        app.ask(0, "DELETE", "/points")
    with start(folder) as app:
        assert (app.states(), app.apply()) == (["untracked", "done"], 0)
    with start(folder) as app:
        assert len(app.points(0)) == len(PARTS)


def test_a_short_trial_of_the_command_replaces_no_reviewed_tracks(app, folder, detector):
    app.ask(0, "PUT", "/points/2/wrong", stretches=[[4, 6]])
    before = app.points(0)
    command(folder, detector, "--max-frames", 3)
    assert app.points(0) == before


def test_an_interval_marked_as_wrong_and_its_label_outlast_another_detector(app, detector):
    app.ask(0, "PUT", "/points/2", t=5, xy=[50, 60])
    [before] = unpacked(app.ask(0, "PUT", "/points/2/wrong", stretches=[[4, 6]]).json())["changed"]
    app.open_detector(detector.with_stem("other"))
    app.apply()
    assert app.states() == ["done", "done"]
    after = app.points(0)[1]
    assert after["xy"] != before["xy"]
    assert (after["wrong"], after["anchors"]) == ([[4, 6]], [[5, 50, 60]])


def test_reviewed_tracks_stay_when_the_same_detector_tracks_again(app, folder, detector):
    app.ask(0, "POST", "/review/right", t=0, parts=[[1, 0, 11]])
    before = app.points(0)
    command(folder, detector, "--keyframes", folder / "labels.retracker")
    assert app.points(0) == before


@pytest.mark.parametrize("case", ["done", "deleted", "another detector"])
def test_the_command_writes_the_review_into_every_format(start, folder, detector, case):
    command(folder, detector, "--save", "csv")
    with start(folder, detector_file=detector) as app:
        app.label(1, 5, [50, 60])
        app.ask(1, "PUT", "/points/2/wrong", stretches=[[4, 6]])
    if case == "deleted":
        (folder / "tracks/bö/day 1_tracks.npz").unlink()
    command(folder, detector.with_stem("other") if case == "another detector" else detector, "--save", "csv")
    for ending in ("npz", "csv"):
        result = retracker.read_tracks(folder / f"tracks/bö/day 1_tracks.{ending}")
        assert (result.tracks[5, 0].tolist(), result.confidence[4:7, 1].tolist()) == ([50, 60], [0] * 3)


def test_a_failure_is_listed_until_the_video_is_replaced(start, folder, detector):
    (folder / "bö/day 2.mp4").write_bytes(b"no video")
    with pytest.raises(AssertionError):
        command(folder, detector)
    with start(folder) as app:
        assert app.states() == ["done", "done", "failed"]
        assert str(folder) not in app.videos()[2]["warning"] != ""
        copyfile(folder / NAMES[0], folder / "bö/day 2.mp4")
        assert app.states()[2] == "untracked"


def test_labels_of_animals_that_look_alike_go_to_those_of_the_result(start, untracked, detector, tmp_path):
    folder = copytree(untracked, tmp_path / "videos")
    pair = retracker.read_detector(detector).with_animals(2)
    pair.save(file := tmp_path / "pair.safetensors")
    command(folder, file)
    found = np.load(folder / "tracks/ann/day 1_tracks.npz")["tracks"][11].clip(0, 128)
    away = (folder / "tracks/ann/day 1_tracks.npz").rename(tmp_path / "away.npz")
    with start(folder) as app:
        app.open_detector(file)
        app.client.put("/api/workspace/scheme", json={"look_alike": True})
        exchanged = np.roll(found, len(PARTS), axis=0).tolist()
        app.ask(0, "PUT", "/labels", t=11, answers=dict(zip(pair.names, exchanged, strict=True)))
        away.rename(folder / "tracks/ann/day 1_tracks.npz")
        assert [point["anchors"][0][1:] for point in app.points(0)] == found.tolist() != exchanged


@pytest.mark.parametrize("query", ["?spread=1", "?spread=1&all=1"])
def test_an_export_spreads_the_corrections_that_wait(app, query):
    app.label(1, 5, [50, 60])
    assert app.points(1)[0]["stale"] == [5]
    app.ask(1, "GET", f"/download/csv{query}")
    assert app.points(1)[0]["stale"] == []


def test_a_corrected_video_that_has_gone_is_exported(app, folder):
    app.label(1, 5, [50.25, 60])
    (folder / NAMES[1]).unlink()
    assert "50.25" in app.ask(1, "GET", "/download/csv?spread=1").text


def test_starting_with_another_detector_replaces_no_finished_tracks(start, folder, detector):
    with start(folder, detector_file=detector.with_stem("other")) as app:
        assert app.states() == ["outdated"] * 2


def test_labels_are_saved_although_the_tracks_cannot_be(start, folder, detector, tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    (folder / "tracks/.retracker/edited").touch()
    with start(folder, detector_file=detector) as app:
        app.label(1, 5, [50, 60])
        assert app.client.get("/api/workspace").json()["autosave"]["error"].startswith("tracks cannot")
    with start(folder) as app:
        assert app.points(1)[0]["anchors"] == [[5, 50, 60]]


def test_a_packed_project_finds_its_videos_in_subfolders(app, start, folder):
    (folder / "all.retracker").write_bytes(app.ask(0, "POST", "/project", settings={}).content)
    with start(saved=folder / "all.retracker") as other:
        assert [one["name"] for one in other.videos()] == list(NAMES)


def test_a_new_name_leaves_the_videos_done(start, folder, detector):
    with start(folder, detector_file=detector) as app:
        app.client.put("/api/workspace/scheme", json={"parts": ["snout", *PARTS[1:]]})
    with start(folder) as app:
        assert (app.apply(), app.client.get("/api/detector").json()["detector"]["points"][0]) == (0, "snout")


def test_a_study_is_listed_without_building_its_detectors_net(start, folder, detector, monkeypatch):
    monkeypatch.delattr("retracker.detection.files.build_net")
    for options in ({"detector_file": detector}, {}):
        with start(folder, **options) as app:
            app.label(1, 5, [50, 60])
            assert app.states() == ["done", "done"]


def test_a_studys_detector_is_downloaded_with_its_net_and_its_new_names(app, detector, tmp_path):
    app.client.put("/api/workspace/scheme", json={"parts": ["snout", *PARTS[1:]]})
    (tmp_path / "renamed").write_bytes(app.client.get("/api/detector/file").content)
    renamed, original = map(retracker.read_detector, (tmp_path / "renamed", detector))
    assert renamed.names[0] == "snout" and renamed.net.head.weight.equal(original.net.head.weight)


def test_a_reviewed_video_is_listed_without_doubt_also_after_another_run(start, folder, detector):
    with start(folder, detector_file=detector) as app:
        before = app.videos()[1]["doubtful"]
        app.ask(1, "POST", "/review/right", t=0, parts=[[one["id"], 0, 11] for one in app.points(1)])
        after = app.videos()[1]["doubtful"]
    command(folder, detector, "--keyframes", folder / "labels.retracker")
    with start(folder) as app:
        assert before > after == app.videos()[1]["doubtful"] == 0


def test_a_damaged_result_is_named_and_left_out(app, folder):
    (folder / "tracks/bö/day 1_tracks.npz").write_bytes(b"PK")
    assert app.export()[1] == [f"Left out, as they cannot be read (1): {NAMES[1]}"]


def test_an_export_names_a_video_of_which_only_some_frames_were_chosen(app):
    app.ask(0, "PUT", "/span", first=2, last=8)
    assert app.export()[1] == [f"Cut to the frames that you chose with I and O (1): {NAMES[0]}"]


def test_an_export_in_two_units_says_so(app):
    app.ask(0, "PUT", "/ruler", **RULER)
    assert app.export()[1] == [
        f"The units differ; measured in {unit} (1): {name}"
        for unit, name in zip(("cm", "px"), NAMES, strict=True)
    ]


def test_a_scale_reaches_the_videos_of_the_same_size(start, folder, clip):
    copyfile(clip, folder / "bö/street.mp4")
    with start(folder) as app:
        ruler = app.ask(0, "PUT", "/ruler", **RULER).json()["measuring"]["scale"]
        app.ask(0, "POST", "/camera", apply=True)
    with start(folder) as app:
        assert [app.ask(n).json()["measuring"]["scale"] for n in range(3)] == [ruler, ruler, None]


def test_a_video_without_a_scale_or_axes_has_nothing_for_the_others(app):
    reply = app.client.post(f"/api/sessions/{app.videos()[0]['session']}/camera", json={"apply": True})
    assert "neither a scale nor axes" in reply.json()["error"]


def test_a_video_has_the_detectors_order_of_points_whichever_was_clicked_first(start, folder, detector):
    away = (folder / "tracks").rename(folder.with_name("away"))
    with start(folder) as app:
        app.ask(0, "POST", "/points", t=0, points=[[50, 60]])
        app.ask(0, "PUT", "/points/1/name", name=PARTS[-1])
    away.rename(folder / "tracks")
    with start(folder, detector_file=detector) as app:
        assert [point["name"] for point in app.points(0)] == list(PARTS)


def test_the_list_opens_only_the_first_video(start, folder, detector, monkeypatch):
    with start(folder, detector_file=detector) as app:
        app.label(1, 5, [50, 60])
    monkeypatch.setattr("retracker.study.project.session.open_clip", opened := Mock(wraps=open_clip))
    with start(folder) as app:
        assert ([one["num_labelled"] for one in app.videos()], opened.call_count) == ([0, 1], 1)


def test_a_video_that_has_left_the_memory_comes_back_as_it_was(start, folder, detector, monkeypatch):
    monkeypatch.setattr("retracker.demo.sessions.MAX_LOADED", 1)
    monkeypatch.setattr("retracker.demo.sessions.MAX_PASSING", 1)
    with start(folder, detector_file=detector) as app:
        app.ask(0, "POST", "/review/hidden", t=3, parts=[[1, 3, 3]])
        app.ask(0, "PUT", "/points/2/wrong", stretches=[[4, 6]])
        before = app.points(0)
        app.ask(1)
        state = unpacked(app.ask(0).json())
    assert (state["changed"], state["undo"]) == (before, False)


def test_an_edit_writes_only_the_track_that_it_changes(app, folder):
    for t in (3, 4, 5):
        app.ask(0, "POST", "/review/hidden", t=t, parts=[[1, t, t]])
    files = (folder / "tracks/.retracker/edited").iterdir()
    assert sorted(len(np.load(file)) for file in files) == [1, len(PARTS)]


def test_a_renamed_part_is_renamed_in_videos_that_are_not_loaded(start, folder, detector):
    parts = ["snout", *PARTS[1:]]
    with start(folder, detector_file=detector) as app:
        app.label(1, 5, [50, 60])
    with start(folder) as app:
        app.client.put("/api/workspace/scheme", json={"parts": parts})
    with start(folder) as app:
        assert [[point["name"] for point in app.points(n)] for n in (0, 1)] == [parts, parts]


HEAD, TAIL, *FEET = PARTS
RENAMINGS = {  # the parts after each step, and the names of the detector's points in the end
    "of a removed part": ([[TAIL, *FEET], [HEAD, *FEET]], [f"{HEAD}_earlier1", HEAD, *FEET]),
    "of a renamed part": ([["snout", TAIL, *FEET], ["snout", HEAD, *FEET]], ["snout", HEAD, *FEET]),
    "of each other": ([["x", TAIL, *FEET], ["x", HEAD, *FEET], [TAIL, HEAD, *FEET]], [TAIL, HEAD, *FEET]),
}


@pytest.mark.parametrize("case", RENAMINGS)
def test_tracks_follow_a_part_that_gets_the_name(start, folder, detector, case, monkeypatch):
    def among_many_videos(session, *schemes):
        session.unload()
        rename_points(session, *schemes)

    monkeypatch.setattr("retracker.demo.workspace.rename_points", among_many_videos)
    steps, names = RENAMINGS[case]
    with start(folder, detector_file=detector) as app:
        tracks = [[point["xy"] for point in app.points(n)] for n in (0, 1)]
    with start(folder, detector_file=detector) as app:
        for parts in steps:
            app.client.put("/api/workspace/scheme", json={"parts": parts}).raise_for_status()
    with start(folder) as app:
        assert app.client.get("/api/detector").json()["detector"]["points"] == names
        for n in (0, 1):
            assert [(one["name"], one["xy"]) for one in app.points(n)] == list(
                zip(names, tracks[n], strict=True)
            )
    assert retracker.read_tracks(folder / "tracks/bö/day 1_tracks.npz").names == tuple(names)


def test_labels_outlast_the_folder_of_results(start, folder, detector):
    with start(folder, detector_file=detector) as app:
        app.label(1, 5, [50, 60])
    rmtree(folder / "tracks")
    with start(folder) as app:
        assert app.points(1)[0]["anchors"] == [[5, 50, 60]]
        assert app.states() == ["untracked"] * 2


def test_learn_finds_the_labelled_one_of_two_namesakes(app, folder):
    answers = {part: [z.real, z.imag] for part, z in zip(PARTS, WALK[17, 0], strict=True)}
    app.ask(1, "PUT", "/labels", t=5, answers=answers)
    (folder / NAMES[0]).write_bytes(b"no video")
    assert len(read_labelled_frames([folder / "labels.retracker"]).frames) == 1


def test_a_project_with_its_tracks_and_detector_inside_becomes_a_study(app, start, untracked, tmp_path):
    app.ask(1, "POST", "/review/hidden", t=3, parts=[[1, 3, 3]])
    packed = app.ask(0, "POST", "/project", settings={}).content
    old = copytree(untracked, tmp_path / "old")
    (old / "labels.retracker").write_bytes(packed)
    with start(old) as migrated:
        migrated.label(0, 5, [50, 60])
    with start(saved=old / "labels.retracker") as migrated:
        assert migrated.points(1) == app.points(1)
        assert migrated.client.get("/api/detector").json()["detector"]["name"] == "beetle.safetensors"
    assert [copy.read_bytes() for copy in old.glob("labels-*")] == [packed]


@pytest.mark.parametrize("is_uploaded", [False, True])
def test_work_without_a_folder_gets_one(start, clip, tmp_path, is_uploaded):
    with start(clip=None if is_uploaded else open_clip(clip, clip.name), save_in=tmp_path) as app:
        if is_uploaded:
            app.client.post("/api/sessions?name=street.mp4", content=clip.read_bytes())
        before = unpacked(app.ask(0, "POST", "/points", t=2, points=[[5, 6]]).json())["changed"]
    [home] = tmp_path.iterdir()
    with start(home) as app:
        assert app.points(0) == before


def test_too_many_videos_are_refused_unread(make_app, tmp_path):
    for n in range(2001):
        (tmp_path / f"{n}.mp4").touch()
    with pytest.raises(ValueError, match="more than the 2000 videos"):
        make_app(None, videos=tmp_path)


@pytest.mark.slow
def test_a_killed_server_loses_no_label_that_it_has_answered(start, untracked, detector, tmp_path):
    folder, rng = copytree(untracked, tmp_path / "videos"), random.Random(0)
    line = [
        sys.executable,
        "-u",
        "-m",
        "retracker",
        "demo",
        folder,
        "--detector",
        detector,
        "--port=0",
        "--no-browser",
    ]
    possible = {}  # by video and frame: the last label that was answered, and one that was on its way

    def label(app):
        place, xy = (rng.randrange(2), rng.randrange(3)), [rng.uniform(9, 99), rng.uniform(9, 99)]
        possible.setdefault(place, [None]).append(xy)
        app.label(*place, xy)
        possible[place] = [xy]

    for waits_for_tracking in (False, True, True):
        environment = os.environ | {"TMPDIR": str(tmp_path)}
        with subprocess.Popen(line, stdout=subprocess.PIPE, env=environment) as server:
            try:
                address = re.search(rb"http://127\S+", server.stdout.readline())[0].decode()
                app = App(httpx2.Client(base_url=address, timeout=None, trust_env=False))
                while waits_for_tracking and app.videos()[0]["condition"] == "waiting":
                    time.sleep(0.1)
                label(app)
                threading.Timer(rng.random(), server.kill).start()
                with closing(app.client), suppress(httpx2.TransportError):
                    while True:
                        label(app)
            finally:
                server.kill()
            server.stdout.read()  # until the batch has ended, too
        with start(folder) as app:
            found = {(n, t): xy for n in (0, 1) for one in app.points(n) for t, *xy in one["anchors"]}
        assert [place for place, allowed in possible.items() if found.get(place) not in allowed] == []


@pytest.mark.parametrize(("name", "is_said"), [("day 1_fixed.csv", False), ("day 2_fixed.csv", True)])
def test_a_table_that_is_named_after_another_open_video_is_said_to_be(start, folder, name, is_said):
    copyfile(folder / NAMES[1], folder / "ann/day 2.mp4")
    with start(folder) as app:
        url = f"/api/sessions/{app.videos()[0]['session']}/points/table"
        reply = app.client.post(url, params={"name": name}, content="t,x,y\n1,5,5\n").json()
    assert (f"but was added to {NAMES[0]}" in reply["remark"]) == is_said


@pytest.mark.parametrize("owner", ["ann", "bö"])
def test_the_result_of_a_namesake_is_said_to_be(app, folder, owner):
    url = f"/api/sessions/{app.videos()[0]['session']}/points/table?name=result.npz"
    reply = app.client.post(url, content=(folder / f"tracks/{owner}/day 1_tracks.npz").read_bytes()).json()
    assert ("seems to be of bö/day 1.mp4" in reply["remark"]) == (owner == "bö")


def test_a_point_that_is_not_under_names_is_named_when_it_is_opened_and_exported(app):
    url = f"/api/sessions/{app.videos()[0]['session']}/points/table?name=a.csv"
    opened = app.client.post(url, content=f"t,x,y,name\n1,5,5,horn\n1,9,9,{PARTS[0]}\n").json()["remark"]
    app.ask(0, "PUT", "/labels", t=1, answers=dict.fromkeys(PARTS[1:], "hidden"))
    exported = app.client.get("/api/workspace/deeplabcut").headers["retracker-remarks"]
    assert "not learnt (horn)" in opened and 'under Names: horn"' in exported


def test_a_projects_labels_name_the_animals_that_the_command_has_tracked(
    start, untracked, detector, tmp_path
):
    (tmp_path / "videos").mkdir()
    video = copyfile(untracked / NAMES[0], tmp_path / "videos/walk.mp4")
    command(video.parent, detector, "--animals", 2, "--out", tmp_path / "tracks")
    result = retracker.read_tracks(tmp_path / "tracks/walk_tracks.npz")
    exchanged = result.tracks.roll(len(PARTS), 1)
    roles = list(zip(result.individuals, result.parts, strict=True))
    placed = exchanged[0].clamp(1, 127).tolist()
    labels = [retracker.Label(part, 0, *xy, animal) for (animal, part), xy in zip(roles, placed, strict=True)]
    write_labelled_frames(tmp_path / "labeled-data/walk", video, 12, labels, roles)
    write_portable_configuration(tmp_path, [retracker.StoredVideo.at(str(video), result.size)], roles, ())
    with start(tmp_path) as app:
        shown = np.load(io.BytesIO(app.ask(0, "GET", "/download/npz").content))["tracks"]
    assert shown[-1].tolist() == exchanged[-1].tolist() != result.tracks[-1].tolist()
