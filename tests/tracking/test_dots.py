"""Dots that are too small for the network."""

import cv2
import numpy as np
import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load, track
from retracker.stages.dots import step as dots
from retracker.stages.dots.settings import DotConfig
from retracker.stages.frame import Births
from retracker.tracking.snapshot import with_checksum
from retracker.types import Tracks

SCALE = 2.5  # pixels of the frame in one of the working size
Y, X = torch.meshgrid(torch.arange(160) + 0.5, torch.arange(160) + 0.5, indexing="ij")
SLOPE = 60 + 0.5 * X
WALK = [(60.0 + 2 * t, 80.0) for t in range(8)]


def dot(x, y, contrast=-40.0, deviation=2.0):
    return contrast * (-((X - x) ** 2 + (Y - y) ** 2) / (2 * deviation**2)).exp()


def follow(frames, tracked, **settings):
    """The last position and state of a point that the other stages have at ``tracked``."""
    state = None
    for t, (grey, xy) in enumerate(zip(frames, torch.tensor(tracked)[:, None] / SCALE, strict=True)):
        born = torch.tensor([t == 0])
        births = Births(xy=xy, born=born, any_born=bool(born.any()))
        given = Tracks(tracks=xy, visible=torch.ones(1, dtype=torch.bool), confidence=torch.ones(1))
        levels = ((grey, torch.full((2,), SCALE)),)
        tracks, state = dots.follow(levels, state, given, births, DotConfig(enabled=True, **settings))
    return (tracks.tracks[0] * SCALE).tolist(), state


@pytest.mark.parametrize("contrast", [-40.0, 40.0])
def test_a_point_that_stays_behind_is_put_back_on_its_dot(contrast):
    xy, _ = follow([SLOPE + dot(*place, contrast) for place in WALK], [WALK[0]] * len(WALK))
    assert xy == pytest.approx(WALK[-1], abs=0.3)


def test_a_click_beside_the_centre_keeps_its_offset():
    xy, _ = follow([SLOPE + dot(*place) for place in WALK], [(60.0, 81.0)] * len(WALK))
    assert xy == pytest.approx((74.0, 81.0), abs=0.3)


@pytest.mark.parametrize(
    "thing",
    [
        0 * X,
        40.0 * (X > 60),
        -40 * (-((X - 60) ** 2) / 8).exp(),
        dot(60, 80, -150, 12),
        dot(60, 80) + dot(60, 89),
    ],
    ids=["slope", "edge", "line", "large blob", "twins"],
)
def test_other_things_are_no_dots(thing):
    _, state = follow([SLOPE + thing], WALK[:1])
    assert state.contrast == 0


def test_a_tracker_that_is_on_a_dot_is_believed():
    xy, _ = follow([dot(60, 80), dot(60, 80) + dot(90, 80)], [(60.0, 80.0), (90.5, 80.0)])
    assert xy == pytest.approx((90.5, 80.0))


def test_a_dot_that_has_vanished_is_left_to_the_tracker():
    xy, _ = follow([dot(60, 80), 0 * X, dot(60, 80)], [(60.0, 80.0), (60.0, 80.0), (70.0, 80.0)])
    assert xy == pytest.approx((70.0, 80.0))


def test_a_tracker_that_is_far_away_has_not_slipped():
    xy, _ = follow([dot(60, 80)] * 2, [(60.0, 80.0), (90.0, 80.0)], max_slip=10.0)
    assert xy == pytest.approx((90.0, 80.0))


def test_tiny_follows_faint_beads_over_a_ground_that_moves_otherwise():
    ground = 60 + 0.5 * cv2.GaussianBlur(cv2.resize(data.camera(), (1024, 1024)), (0, 0), 3)
    paths = np.array([[300.5, 500.5], [560.5, 420.5], [700.5, 800.5]]) + np.arange(10)[:, None, None] * [0, 2]
    y, x = np.mgrid[:1024, :1024] + 0.5
    frames = []
    for t, places in enumerate(paths):
        beads = sum(np.exp(-((x - column) ** 2 + (y - row) ** 2) / 6) for column, row in places)
        frames.append(np.dstack([np.roll(ground, 2 * t, axis=1) - 40 * beads] * 3).astype(np.uint8))
    result = track(load("tiny"), frames, np.c_[np.zeros(3), paths[0]])
    np.testing.assert_allclose(result.tracks[-1], paths[-1], atol=2)


def test_a_snapshot_of_version_7_goes_on_without_dots():
    tiny = load("tiny")
    frame = data.astronaut()[:96, :96]
    one, other = OnlineTracker(tiny, config={"dots.enabled": False}), OnlineTracker(tiny)
    one.add_queries([[40.0, 50.0]])
    one.step(frame)
    older = one.snapshot() | {"version": 7}
    del older["config"]["dots"], older["groups"][0]["dots"]
    other.restore(with_checksum(older))
    assert torch.equal(other.step(frame).tracks, one.step(frame).tracks)


def test_a_position_that_is_no_number_loses_the_dot():
    _, state = follow([SLOPE + dot(*place) for place in WALK[:2]], [WALK[0], (np.nan, np.nan)])
    assert not state.held.any()
