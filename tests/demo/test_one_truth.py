"""A video's result file holds what the app shows.

Release 0.6.0 has written study_of_0.6.0.zip, from rendered beetles. Its video ``edited`` has a label that
has spread, an approved, a hidden and a wrong interval, an exchange and a scale. ``opened`` has tracks from
a file, and ``shown`` holds what that release exported.
"""

import io
import os
import zipfile
from pathlib import Path
from shutil import copyfile, copytree, rmtree

import numpy as np
import pytest
from test_demo_study import PARTS, start  # noqa: F401 -- a fixture

import retracker
from retracker.__main__ import main
from retracker.media.files import fingerprint
from retracker.study.results.result_folder import video_fingerprint
from retracker.study.table.study_videos import study_videos

# ruff: noqa: F811 -- the fixture is an argument, too

NAMES = EDITED, OPENED, UNTOUCHED = "edited", "opened", "untouched"
EDITS = {
    "label": ("PUT", "/points/1", {"t": 5, "xy": [50, 60]}),
    "right": ("POST", "/review/right", {"t": 2, "parts": [[2, 0, 20]]}),
    "hidden": ("POST", "/review/hidden", {"t": 3, "parts": [[3, 1, 4]]}),
    "wrong": ("PUT", "/points/4/wrong", {"stretches": [[7, 9]]}),
    "exchange": ("POST", "/exchange", {"point": 1, "other": 5, "t": 16}),
}


@pytest.fixture
def study(tmp_path):
    with zipfile.ZipFile(Path(__file__).with_name("study_of_0.6.0.zip")) as archive:
        archive.extractall(tmp_path)
    return tmp_path / "study"


def arrays(file, names=("tracks", "visible", "confidence", "names")):
    if isinstance(file, Path) and file.parent.name == "shown":  # its marks are still among its confidences
        retracker.read_tracks(file).save(file)
    with np.load(file) as stored:
        return {name: stored[name].tolist() for name in names}


def result(study, name=UNTOUCHED):
    return study / f"tracks/{name}_tracks.npz"


def shown(app, name=UNTOUCHED):
    return arrays(io.BytesIO(app.ask(NAMES.index(name), "GET", "/download/npz").content))


def edit(app, *kinds):
    for method, path, body in map(EDITS.get, kinds):
        app.ask(NAMES.index(UNTOUCHED), method, path, **body)


@pytest.mark.parametrize("program", ["app", "command"])
def test_the_results_of_0_6_0_become_what_that_release_showed(start, study, program):
    if program == "app":
        with start(study) as app:
            assert app.states() == ["done"] * 3
    else:
        assert [video.result for video in study_videos(study)] == [result(study, name) for name in NAMES]
    for name in NAMES:
        assert arrays(result(study, name)) == arrays(study.parent / f"shown/{name}.npz")


@pytest.mark.parametrize("kind", EDITS)
def test_an_edit_is_in_a_small_result_when_it_is_answered(start, study, kind):
    before = arrays(result(study))
    with start(study) as app:
        edit(app, kind)
        assert arrays(result(study)) == shown(app) != before


def test_undoing_reaches_the_file_with_its_reasons_and_times(start, study):
    names = "tracks", "visible", "confidence", "reason", "times", "fps", "source", "parts"
    before = arrays(result(study), names)
    with start(study) as app:
        app.ask(2, "PUT", "/measuring", fps=240)
        app.ask(2, "PUT", "/span", first=2, last=20)
        edit(app, "exchange")
        app.ask(2, "POST", "/undo")
    assert arrays(result(study), names) == before


def test_the_detectors_own_file_is_kept(start, study):
    before = result(study).read_bytes()
    with start(study) as app:
        edit(app, *EDITS)
    assert (study / "tracks/unreviewed/untouched_tracks.npz").read_bytes() == before


def test_looking_at_a_video_leaves_its_file(start, study):
    before = result(study).read_bytes()
    with start(study) as app:
        shown(app)
    assert result(study).read_bytes() == before


def test_measuring_writes_a_large_result_that_a_kill_has_left_behind(start, study, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.demo.publishing.MAX_PROMPT", 0)
    monkeypatch.setattr("retracker.demo.publishing.PAUSE_S", None)
    with start(study) as app:
        edit(app, *EDITS)
        killed = copytree(study, tmp_path / "killed")
        assert arrays(result(killed)) != shown(app)
        assert main(["measure", str(result(killed)), "--out", str(tmp_path)]) == 0
        assert arrays(result(killed)) == shown(app)


def test_the_project_and_the_detectors_tracks_give_the_reviewed_ones(start, study):
    with start(study) as app:
        edit(app, *EDITS)
        before = shown(app)
    rmtree(study / "tracks/.retracker/edited")
    with start(study) as app:
        assert shown(app) == before


@pytest.mark.parametrize("name", [EDITED, OPENED])
def test_a_result_keeps_its_review_without_the_project(start, study, name):
    study_videos(study)
    before = arrays(result(study, name))
    (study / "labels.retracker").unlink()
    with start(study) as app:
        app.ask(NAMES.index(name), "PUT", "/measuring", smoothing=5)
        assert shown(app, name) == before
    assert arrays(result(study, name)) == before


def test_only_earlier_labels_that_the_detector_has_missed_are_spread(start, study, tmp_path):
    detected = np.array(arrays(result(study))["tracks"])[:, 0]
    away = result(study).rename(tmp_path / "away.npz")
    with start(study) as app:
        for t, error in ((3, 0.2), (9, 10)):
            app.ask(2, "PUT", "/labels", t=t, answers={"ann_head": (detected[t] + error).tolist()})
        away.rename(result(study))
        assert app.points(2)[0]["stale"] == [9]
    assert study_videos(study)[2].record.points[0]["replaced"] == [[9, *detected[9]]]


def test_a_new_name_reaches_all_results(start, study):
    with start(study) as app:
        app.client.put("/api/workspace/scheme", json={"parts": ["snout", *PARTS[1:]]})
    assert [retracker.read_tracks(result(study, name)).parts[0] for name in NAMES] == ["snout"] * 3


def test_a_result_that_the_user_has_changed_is_kept(start, study):
    with start(study) as app:
        shown(app)
        np.savez(result(study), **arrays(result(study)), mine=1)
        edit(app, "wrong")
    assert arrays(result(study, "untouched_earlier1"), ["mine"]) == {"mine": 1}


@pytest.mark.parametrize("name", [EDITED, OPENED])
def test_a_video_whose_points_were_removed_has_no_result(start, study, name):
    study_videos(study)
    with start(study) as app:
        app.ask(NAMES.index(name), "DELETE", "/points")
    assert [video.path.stem for video in study_videos(study) if video.result is None] == [name]


def test_a_renamed_video_is_listed_once_with_its_review(study):
    (study / "edited.mp4").rename(study / "a.mp4")
    first, *others = study_videos(study)
    assert (arrays(first.result), len(others)) == (arrays(study.parent / "shown/edited.npz"), 2)


def test_results_are_listed_without_their_videos(study):
    before = study_videos(study)
    for video in before:
        video.path.unlink()
    assert study_videos(study / "tracks") == before


def test_a_result_that_cannot_get_its_edits_is_not_offered(study):
    (study / "tracks/unreviewed").touch()
    video = study_videos(study)[0]
    assert video.result is None and "lacks the latest edits" in video.failure


def test_a_closed_video_comes_back_with_its_work(start, study):
    with start(study) as app:
        before = app.points(0)
        app.ask(0, "DELETE")
    with start(study) as app:
        assert app.points(0) == before


def test_another_site_starts_no_export(client):
    replies = [
        client.get(url, headers={"sec-fetch-site": "cross-site"})
        for url in ("/", "/api/workspace/deeplabcut")
    ]
    assert [reply.status_code for reply in replies] == [200, 403]


def test_a_large_video_is_known_again_in_a_copy_of_its_study(study, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.media.files.HASHED_BYTES", 0)
    monkeypatch.setattr("retracker.study.results.result_folder.HASHED_BYTES", 0)
    first = video_fingerprint(study / "tracks", "../edited.mp4", [study / "edited.mp4"])
    assert first == fingerprint([study / "edited.mp4"])  # which the records of 0.6.0 hold
    copy = copytree(study, tmp_path / "copy")
    os.utime(copy / "edited.mp4", (1e9, 1e9))
    assert video_fingerprint(copy / "tracks", "../edited.mp4", [copy / "edited.mp4"]) == first
    copyfile(copy / "opened.mp4", copy / "edited.mp4")
    assert video_fingerprint(copy / "tracks", "../edited.mp4", [copy / "edited.mp4"]) != first


def test_a_review_of_0_6_0_outlives_the_cache(start, study):
    study_videos(study)
    names = "tracks", "visible", "names"  # a frame of H gets the confidence that marks it as answered
    before = arrays(result(study, EDITED), names)
    rmtree(study / "tracks/.retracker/edited")
    with start(study) as app:
        app.ask(NAMES.index(EDITED), "PUT", "/measuring", smoothing=3)
    assert arrays(result(study, EDITED), names) == before


def test_commands_get_the_setup_of_a_video_that_has_come_back(start, study):
    with start(study) as app:
        app.ask(0, "PUT", "/measuring", fps=100)
        app.ask(0, "POST", "/camera", apply=True)
        app.ask(2, "DELETE")
    with start(study):
        pass
    assert study_videos(study)[2].setup.fps == 100


def test_a_file_that_cannot_get_its_edits_is_measured_with_a_warning(study, tmp_path, capsys):
    (study / "edited.mp4").unlink()
    assert main(["measure", str(result(study, EDITED)), "--out", str(tmp_path)]) == 0
    assert "lacks the latest edits" in capsys.readouterr().out


def test_the_table_names_tracks_that_are_not_those_of_the_present_detector(start, study, monkeypatch):
    monkeypatch.setattr(
        "retracker.study.batch.states.ResultStates.run_of", lambda *_: "another detector's run"
    )
    with start(study) as app:
        assert "untouched.mp4 are outdated" in app.client.post("/api/workspace/summary", json={}).text
