"""The examples of docs/movement.md run as they are printed, on tracks that ReTracker saved."""

import re
from pathlib import Path

import pytest
import torch

from retracker import TrackResult

PAGE = Path(__file__).parents[1] / "docs/movement.md"
CORNERS = {"corner_a": (10, 10), "corner_b": (50, 10), "corner_c": (50, 40), "corner_d": (10, 40)}


def after_examples(result, count):
    """The variables that the first examples leave."""
    pytest.importorskip("movement", reason="pip install movement")
    result.save("day1_tracks_deeplabcut.h5", min_confidence=0.6)
    examples = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)
    variables = {}
    xarray = pytest.importorskip("xarray")
    with xarray.set_options(use_numbagg=False, use_bottleneck=True):  # numbagg takes long to compile
        exec("\n".join(examples[:count]), variables)
    return variables


def test_the_summary_is_that_of_the_true_paths(tmp_path, monkeypatch):
    # Ann rests, walks 300 pixels in 60 frames, and rests. She is in the zone for 40 frames.
    tracks = torch.full((80, 2, 2), 100.0)  # Bob sits outside it
    tracks[:, 0, 0] = 152 + 5 * (torch.arange(80) - 10).clamp(0, 60)
    tracks[:, 0, 1] = 250
    visible = torch.ones(80, 2, dtype=torch.bool)
    visible[30:33, 0] = False  # a gap to fill
    tracks[30:33, 0] = 0
    tracks[50, 1] = 300  # a jump into the zone, to smooth away
    result = TrackResult(
        tracks=tracks,
        visible=visible,
        confidence=visible.float(),
        names=("ann_nose", "bob_nose"),
        individuals=("ann", "bob"),
    )
    monkeypatch.chdir(tmp_path)
    variables = after_examples(result, 1)

    assert variables["summary"].loc["ann"].tolist() == pytest.approx([30, 15, 40 / 30])
    assert variables["summary"].loc["bob"].tolist() == pytest.approx([0, 0, 0], abs=1e-9)  # rounded times


@pytest.mark.parametrize("animals", [[""], ["ann"], ["ann", "bob"]], ids=["unnamed", "one", "two"])
def test_landmarks_give_the_corners_of_a_zone(tmp_path, monkeypatch, animals):
    noses = [(30, 20), (90, 90)][: len(animals)]  # only the first is within the corners
    names = [f"{animal}_nose" for animal in animals] if len(animals) > 1 else ["nose"]
    tracks = torch.tensor([*noses, *CORNERS.values()]).float().expand(30, -1, -1)
    result = TrackResult(
        tracks=tracks,
        visible=torch.ones(tracks.shape[:2], dtype=torch.bool),
        names=(*names, *CORNERS),
        individuals=(*animals, *["single"] * len(CORNERS)),
    )
    monkeypatch.chdir(tmp_path)
    assert after_examples(result, 2)["time_in_arena_s"].values.tolist() == [1, 0][: len(animals)]
