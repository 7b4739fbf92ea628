"""Patches that are carried from frame to frame hold points under zoom and rotation."""

import numpy as np
import pytest
import torch

from retracker import load
from retracker.benchmarks import zoom_and_roll
from retracker.benchmarks.zoom_and_roll import ZoomAndRoll
from retracker.tracking.online import OnlineTracker
from retracker.tracking.video import track

FRAMES = 24


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


@pytest.fixture
def clips(monkeypatch):
    """A quarter of a turn, and zoom by 2.2 in each direction."""
    motions = {
        "roll": lambda t: (1.0, t * np.pi / 2),
        "in": lambda t: (2.2**t, 0.0),
        "out": lambda t: (2.2**-t, 0.0),
    }
    for name, value in {"NUM_FRAMES": FRAMES, "NUM_POINTS": 24, "SIZE": (192, 256), "PHOTO": 320}.items():
        monkeypatch.setattr(zoom_and_roll, name, value)
    monkeypatch.setattr(zoom_and_roll, "MOTIONS", motions)
    return ZoomAndRoll("zoom_and_roll", 1, quick=True)


def test_points_survive_zoom_and_rotation(clips, tiny):
    for index in range(3):
        clip = clips.read(index)
        queries = torch.nn.functional.pad(clip.queries.xy, (1, 0))
        found = track(tiny, clip.video, queries)
        error = (found.tracks[-1] - clip.tracks[-1]).norm(dim=-1)
        assert (error < 2).float().mean() > 0.75 and found.visible[-1].float().mean() > 0.75, clip.name


def test_a_shrunk_patch_is_taken_anew_whoever_else_is_tracked(clips, tiny):
    clip = clips.read(2)
    everyone = track(tiny, clip.video, torch.nn.functional.pad(clip.queries.xy, (1, 0)))
    alone = track(tiny, clip.video, torch.nn.functional.pad(clip.queries.xy[5:6], (1, 0)))
    assert torch.equal(alone.tracks[:, 0], everyone.tracks[:, 5])


@pytest.mark.parametrize(("version", "lacking"), [(3, ["patch_tracks", "layers"]), (4, ["layers"])])
def test_older_snapshots_open(clips, tiny, version, lacking):
    clip = clips.read(0)
    tracker = OnlineTracker(tiny)
    tracker.add_queries(clip.queries.xy)
    for frame in clip.video[:3]:
        tracker.step(frame)
    kept = tracker.snapshot()
    older = kept | {"version": version, "groups": [dict(group) for group in kept["groups"]]}
    del older["previous"]
    for key in (*lacking, "verifier_state"):
        del older["groups"][0][key]
    other = OnlineTracker(tiny)
    other.restore(older)
    for frame in clip.video[3:5]:
        new, old = tracker.step(frame), other.step(frame)
    assert torch.equal(new.ids, old.ids) and (new.tracks - old.tracks).norm(dim=-1).median() < 0.2


def test_a_patch_that_fits_already_holds_its_point_against_the_network(model, sample):
    tracker, xy = OnlineTracker(model), torch.tensor([[20.5, 30.5], [40.0, 22.0], [33.0, 41.0]])
    tracker.add_queries(xy)
    tracks = torch.stack([tracker.step(sample.video[0]).tracks for _ in range(6)])  # random weights drift
    assert (tracks - xy).abs().max() < 0.01
