"""``retracker data``: what it says and writes, and its exit codes."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch
from layouts.truth import rendered
from pair_layouts import megadepth, still, true_flow

from retracker.configuration import config_dir
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.inspection import MAX_VALUES, LabelStatistics, parts_of, stratified_indices
from retracker.data.recordings import labelled_clip
from retracker.media.image import read_image
from retracker.media.video import probe

CLIPS = Path("clips")  # two recordings with tracks, as the data set tracks_folder has them


@pytest.fixture
def check(run, folder, monkeypatch):
    """Check a data set without drawing its sheet, which is slow; returns the exit code and the report."""
    monkeypatch.setattr("retracker.commands.data.contact_sheet", lambda clips, _: clips[0].video[0])
    report = folder / "found/report.json"
    return lambda line: (run(f"data check {line} --json", report), json.loads(report.read_text()))


def rows(capsys):
    """The rest of each line, by its first word."""
    lines = capsys.readouterr().out.splitlines()
    assert "\x1b" not in "".join(lines)
    return {line.split()[0]: " ".join(line.split()[1:]) for line in lines}


def test_every_data_set_is_listed_with_what_it_is(run, capsys):
    assert run("data list") == 0
    found = rows(capsys)
    assert {file.stem for file in (config_dir() / "dataset").glob("*.yaml")} <= set(found)
    assert found["tracks_folder"].startswith("Your own videos")


@pytest.mark.parametrize("name", ["scenes", "scenes_pairs", "scenes_val"])
def test_scenes_are_shown_without_any_file(name, run):
    assert run(f"data sample {name} size=48 num_points=8 --out clip.png") == 0
    assert read_image("clip.png").float().std() > 10


def test_a_sound_data_set_is_summarised_and_shown(run, capsys, monkeypatch):
    monkeypatch.setenv("RETRACKER_DATA", ".")  # without a root it is looked for where a training would
    CLIPS.rename("tracks_folder")
    assert run("data check tracks_folder --frames 4") == 0
    found = rows(capsys)
    assert found["contents"] == "2 recordings in 1 scene, 16 frames"
    assert found["read"] == "2 recordings, 8 frames of 64 x 64"
    assert found["missing"] == found["broken"] == "nothing"
    assert read_image("check_tracks_folder.png").shape[-1] > 1000


def test_missing_broken_and_unusable_files_are_told_apart_and_the_exit_code_is_1(check, capsys):
    labels = dict(np.load(CLIPS / "clip0.npz"))
    labels["visible"][:3] = False
    np.savez(CLIPS / "clip0.npz", **labels)
    (CLIPS / "clip0" / "006.png").write_bytes(b"nonsense")
    (CLIPS / "clip2.npz").touch()
    (CLIPS / "clip2.mp4").symlink_to("nowhere")
    code, report = check("tracks_folder clips --all --whole --frames 3 --out sheets/sheet.png")
    output = " ".join(capsys.readouterr().out.split())
    assert "2 recordings of those looked at cannot be read" in output and "006.png: cannot be read" in output
    assert [(fault["index"], fault["missing"]) for fault in report["faults"]] == [(2, True), (0, False)]
    assert code == 1 and [fault["index"] for fault in report["unusable"]] == [0]
    assert (report["items"], report["items_read"], report["frames"]) == (3, 2, 16)
    assert (report["labels"]["clips"], report["labels"]["frames"]) == (1 + 3, 3 + 8)  # up to the fault
    assert Path("sheets/sheet.png").is_file()


def test_a_recording_without_frames_is_missing_and_a_window_is_anywhere_in_one(folder, monkeypatch):
    recordings = TracksFolder(str(folder / CLIPS))
    for num_frames, expected in ((3, {range(t, t + 3) for t in range(6)}), (99, {range(8)})):
        drawn = [parts_of(recordings, 0, num_frames, np.random.default_rng(n)) for n in range(40)]
        assert {part.frames for (part,) in drawn} == expected
    monkeypatch.setattr(recordings, "num_frames", lambda _: 0)
    with pytest.raises(FileNotFoundError, match="no frames"):
        next(parts_of(recordings, 0, 3, np.random.default_rng(0)))


def test_pairs_and_generated_clips_are_checked_and_the_seed_chooses_what_is_read(folder, check, capsys):
    megadepth.write(folder / "pairs", [still(13), still(17)])
    code, report = check("megadepth pairs size=96")
    assert (code, report["kind"], report["scenes"], report["frames"]) == (0, "pair", 2, None)
    assert rows(capsys)["overlap"].endswith("%") and report["labels"]["points"] == 2 * 512
    found = report["labels"]["last_visible_share"]
    overlap = [true_flow(still(n)).valid.numpy().mean() for n in (13, 17)]
    assert [found["least"], found["most"]] == pytest.approx(sorted(overlap), abs=0.1)  # none at a depth edge
    reports = [check(f"synthetic_pairs size=32 num_points=9 --max 1 --seed {n}")[1] for n in (0, 0, 1)]
    assert (reports[0]["kind"], reports[0]["scenes"], reports[0]["items_read"]) == ("clip", None, 1)
    assert reports[0]["labels"] == reports[1]["labels"] != reports[2]["labels"]


def test_many_faults_are_counted_and_long_paths_not_broken_in_two(folder, run, capsys):
    far = folder / "/".join(["folder" * 5] * 5) / "clips"
    far.mkdir(parents=True)
    for index in range(30):
        (far / f"bad{index}.npz").write_bytes(b"nonsense")
        (far / f"bad{index}").symlink_to(folder / CLIPS / "clip0")
    assert run("data check tracks_folder", far) == 1
    output = capsys.readouterr().out
    assert "... and 18 more" in output and f"{far}/bad" in output and output.count("/bad") < 40
    assert "sheet" not in output


def test_a_clip_or_a_pair_is_written_with_its_labels_drawn(run, capsys):
    assert run("data sample tracks_folder clips --index 1 --start 5 --frames 5") == 0
    video = probe("tracks_folder_1.mp4")
    assert video.num_frames == 3 and video.height >= 480
    assert "tracks_folder/clip1: 3 frames" in capsys.readouterr().out
    assert run("data sample tracks_folder clips --frames 1 --out some/clip.png") == 0
    assert run("data sample synthetic_pairs size=32 num_points=9") == 0
    assert Path("some/clip.png").is_file() and Path("synthetic_pairs_0.png").is_file()


@pytest.mark.parametrize(("count", "most"), [(7, 50), (50, 50), (1000, 50), (51, 50)])
def test_a_stratified_selection_reaches_from_the_beginning_to_the_end(count, most):
    chosen = stratified_indices(count, most, np.random.default_rng(0))
    assert chosen == sorted(set(chosen)) and len(chosen) == min(count, most)
    assert chosen[0] < max(1, count / most) and count - 1 - chosen[-1] <= count / most


def statistics(tracks, visible, video=None):
    video = torch.zeros(len(tracks), 3, 20, 40, dtype=torch.uint8) if video is None else video
    tracks, visible = torch.as_tensor(tracks).float(), torch.as_tensor(visible).bool()
    labels = LabelStatistics()
    labels.add(labelled_clip(video, tracks, visible, name="a"))
    return labels


def test_statistics_are_those_counted_by_hand():
    # One point moves by 3, 4, 3 px and is always visible; one is hidden for two frames; one is visible once.
    tracks = [[xy, [5, 5 + t], [9, 9]] for t, xy in enumerate([[1, 1], [4, 1], [4, 5], [7, 5]])]
    found = statistics(tracks, [[1, 1, 0], [1, 0, 0], [1, 0, 1], [1, 1, 0]]).summary()
    assert (found["points"], found["labelled_share"], found["located_share"]) == (3, 1, 1)
    assert (found["visible_share"], found["hidden_runs_per_point"]) == pytest.approx((7 / 12, 1 / 3))
    medians = {"last_visible_share": 2 / 3, "motion_px": 3, "motion_per_width": 3 / 40, "hidden_frames": 2}
    assert {name: found[name]["median"] for name in medians} == pytest.approx(medians)
    assert found["seen_frames"] == pytest.approx({"median": 2, "p95": 3.8})  # of 4, 2, 1
    single = statistics([[[1, 1]]], [[1]]).summary()
    for name in ("motion_px", "hidden_frames", "colour_change"):
        assert single[name] == {"median": None, "p95": None}
    assert len(statistics(torch.ones(2, 5000, 2), torch.ones(2, 5000)).values["motion_px"][0]) == MAX_VALUES


def test_colours_reveal_wrong_labels():
    clip = rendered(11)
    right = statistics(clip.tracks, clip.visible, clip.video).summary()
    wrong = statistics(clip.tracks.flip(-1), clip.visible, clip.video).summary()
    assert right["colour_change"]["median"] < 0.2 * right["chance_colour_change"]["median"]
    assert wrong["colour_change"]["median"] > 2 * right["colour_change"]["median"]
