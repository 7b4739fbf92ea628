"""Results keep the shape of their video's pixels, and are measured with it."""

import csv
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from wide_video import write_wide_video

import retracker


def column(path, name):
    rows = csv.DictReader(Path(path).read_text(encoding="utf-8-sig").splitlines())
    return [float(row[name]) for row in rows]


@pytest.fixture
def wide(run):
    """Tracks of wide.mp4 that move 2 px to the right in each frame, which is 40 pixel heights a second."""
    write_wide_video("wide.mp4")
    assert run("track wide.mp4 --points 0,10,20 --save npz") == 0
    tracks = torch.tensor([[[10.0 + 2 * t, 20]] for t in range(6)])
    sure = torch.ones(6, 1)
    result = retracker.read_tracks("out/wide_tracks.npz")
    result = replace(result, tracks=tracks, visible=sure.bool(), confidence=sure, reason=None)
    result.save("moved/wide_tracks.npz", "moved.csv")
    return result


@pytest.mark.usefixtures("wide")
def test_saved_tracks_are_measured_in_the_pixels_of_their_video(run):
    for options, speed in [
        ("--scale 10px=10cm", 40),
        ("--scale 0,0;10,0=10cm", 20),
        ("--scale 10px=10cm --pixel-aspect 1", 20),
        ("--scale 10px=10cm --pixel-aspect 3", 60),
    ]:
        assert run(f"measure moved/wide_tracks.npz {options}") == 0
        assert column("wide_tracks_measured.csv", "speed_cm_per_s") == pytest.approx([speed] * 6), options


def test_python_measures_in_the_pixels_of_the_result(wide):
    for scale, speed in [
        (None, 40),
        (retracker.Scale(unit_per_px=1, unit="cm"), 40),
        (retracker.Scale.between((0, 0), (10, 0), 10, "cm"), 20),
        (retracker.Scale(unit_per_px=1, unit="cm", pixel_aspect=3), 60),
    ]:
        assert retracker.measure(wide, scale).velocity[:, 0, 0].tolist() == pytest.approx([speed] * 6)


def test_a_study_is_measured_in_wide_pixels_without_its_videos(wide):
    Path("wide.mp4").unlink()
    for study in ("moved", {"wide": wide}):
        [row] = retracker.summarise(study).rows
        assert row["distance_px"] == pytest.approx(20)


def test_a_cover_keeps_the_shape_of_its_pixels(run):
    write_wide_video("wide.mp4")
    assert run("track wide.mp4 --cover 16 --save npz") == 0
    assert retracker.read_tracks("out/wide_tracks.npz").dense().pixel_aspect == 2


@pytest.mark.usefixtures("wide")
def test_tracks_without_the_shape_are_saved_with_that_of_their_video():
    read = retracker.read_tracks("moved.csv")
    assert read.pixel_aspect == 1
    read.save("again.npz", video="wide.mp4")
    assert retracker.read_tracks("again.npz").pixel_aspect == 2


@pytest.mark.parametrize("aspect", [0, -1, np.nan, np.inf, "wide", [1, 2]])
def test_a_damaged_shape_is_refused(tmp_path, aspect):
    np.savez(tmp_path / "a.npz", tracks=np.zeros((1, 1, 2)), visible=np.ones((1, 1)), pixel_aspect=aspect)
    with pytest.raises(ValueError, match=r"a\.npz"):
        retracker.read_tracks(tmp_path / "a.npz")
