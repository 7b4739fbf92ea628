"""Small things that leave their points behind on the ground."""

import cv2
import numpy as np
import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load, track
from retracker.stages.lookout import step as departures
from retracker.stages.lookout.net import RADII
from retracker.stages.small_objects.settings import SpotConfig
from retracker.tracking.snapshot import with_checksum
from retracker.training.weight_files import with_part

COURT = (0.25 * cv2.resize(data.coffee(), (480, 320)) + [30, 110, 60]).astype(np.uint8)
for row in (100, 140, 230):
    cv2.line(COURT, (0, row), (480, row + 8), (225, 230, 225), 3, cv2.LINE_AA)
for column in (140, 196, 330):
    cv2.line(COURT, (column, 0), (column + 20, 320), (225, 230, 225), 3, cv2.LINE_AA)
TIME = np.arange(7)[:, None]
FROM_LINES = np.array([202.5, 99.5]) + TIME * [17, 21]  # both start where two lines cross
CREEPING = np.array([208.5, 138.5]) + TIME * [3, -2]


def with_shuttle(xy, ground=COURT):
    frame = ground.copy()
    cv2.circle(frame, (int(xy[0]), int(xy[1])), 4, (235, 235, 235), -1, cv2.LINE_AA)
    return frame


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


def last_error(net, path):
    result = track(net, [with_shuttle(xy) for xy in path], [[0, *path[0]]])
    return np.linalg.norm(result.tracks[-1, 0].numpy() - path[-1])


@pytest.mark.parametrize("path", [FROM_LINES, CREEPING], ids=["fast", "slow"])
def test_a_shuttle_that_was_clicked_on_a_line_is_followed(tiny, path):
    assert last_error(tiny, path) < 4


@pytest.mark.parametrize("path", [FROM_LINES, CREEPING], ids=["fast", "slow"])
def test_it_is_the_lookout_that_takes_its_point_off_the_line(path):
    net = load("tiny")
    net.refiner = load("tiny-v4").refiner  # that of tiny follows the slow one unaided
    assert last_error(net, path) < 4
    assert last_error(with_part(net, "lookout", None), path) > 16


def test_a_shuttle_that_creeps_by_less_than_a_pixel_a_frame_is_followed(tiny):
    path = FROM_LINES[0] + [0, 3] + np.arange(40)[:, None] * [0.28, -0.28]
    video = [COURT.copy() for _ in path]
    for frame, sixteenths in zip(video, (16 * (path - 0.5)).astype(int).tolist(), strict=True):
        cv2.circle(frame, sixteenths, 4 * 16, (235, 235, 235), -1, cv2.LINE_AA, shift=4)
    end = track(tiny, video, [[0, *path[0]]]).tracks[-1, 0]
    assert np.linalg.norm(end.numpy() - path[-1]) < 4


def test_it_is_followed_from_a_line_that_the_camera_has_moved(tiny):
    path = FROM_LINES[[0, 0, 0, 0, 1, 2, 3]]
    video = [np.roll(with_shuttle(xy), 5 * t, axis=1) for t, xy in enumerate(path)]
    end = track(tiny, video, [[0, *path[0]]]).tracks[-1, 0]
    assert np.linalg.norm(end.numpy() - path[-1] - [30, 0]) < 4


def test_a_leading_shuttle_stays_visible_when_the_lookout_fires_on_a_repeated_frame(tiny, monkeypatch):
    tracker = OnlineTracker(tiny)
    tracker.add_queries(FROM_LINES[:1])
    for xy in FROM_LINES[:2]:
        tracker.step(with_shuttle(xy))
    assert tracker.snapshot()["groups"][0]["spots"]["leads"][0]
    monkeypatch.setattr(departures, "watch", lambda _net, _image, spots, *_: (spots, spots.leads))
    assert tracker.step(with_shuttle(FROM_LINES[1])).visible[0]


def test_a_point_whose_shuttle_has_vanished_is_hidden(tiny):
    video = [with_shuttle(FROM_LINES[0]), COURT, COURT, COURT]
    assert not track(tiny, video, [[0, *FROM_LINES[0]]]).visible[1:].any()


def test_a_point_on_the_ground_does_not_leave_with_a_shuttle_that_passes(tiny):
    result = track(tiny, [with_shuttle(xy) for xy in FROM_LINES], [[0, *FROM_LINES[2]]])
    assert np.linalg.norm(result.tracks[-1, 0].numpy() - FROM_LINES[2]) < 1


def test_the_shuttle_does_not_depend_on_its_company(tiny):
    other = FROM_LINES + [-60, -40]
    video = [with_shuttle(xy, with_shuttle(beside)) for xy, beside in zip(FROM_LINES, other, strict=True)]
    together = track(tiny, video, [[0, *other[0]], [0, 400, 50], [0, *FROM_LINES[0]]])
    assert torch.equal(track(tiny, video, [[0, *FROM_LINES[0]]]).tracks, together.tracks[:, 2:])


def test_a_snapshot_holds_what_the_query_looked_like(tiny):
    tracker = OnlineTracker(tiny)
    tracker.add_queries(FROM_LINES[:1])
    tracker.step(with_shuttle(FROM_LINES[0]))
    restored = OnlineTracker(tiny)
    restored.restore(tracker.snapshot())
    frame = with_shuttle(FROM_LINES[1])
    assert torch.equal(restored.step(frame).tracks, tracker.step(frame).tracks)


def test_a_snapshot_of_version_8_goes_on_with_its_weights(tiny):
    older = with_part(tiny, "lookout", None)
    tracker = OnlineTracker(older)
    tracker.add_queries(FROM_LINES[:1])
    tracker.step(with_shuttle(FROM_LINES[0]))
    snapshot = tracker.snapshot() | {"version": 8}
    del snapshot["groups"][0]["spots"]["origin"]
    restored = OnlineTracker(older)
    restored.restore(with_checksum(snapshot))
    frame = with_shuttle(FROM_LINES[1])
    assert torch.equal(restored.step(frame).tracks, tracker.step(frame).tracks)


def disc_of(num_circles):
    """Rays that are white up to so many circles, and black beyond; and the mask of the white."""
    thing = (torch.arange(len(RADII)) < num_circles).float()[None, :, None].expand(1, -1, 12)
    return 255 * thing[..., None].expand(-1, -1, -1, 3), thing


def test_a_thing_reaches_halfway_to_the_first_circle_that_it_does_not_cover():
    first, thing = disc_of(5)  # the last of them has a radius of 4, and the next of 4 * 2 ** 0.5
    looks = departures.describe(first, torch.zeros_like(first), thing, SpotConfig())
    assert looks.radius.item() == pytest.approx(4 * 2**0.25)


def test_its_contrast_is_against_the_ground_that_it_has_uncovered():
    first, thing = disc_of(5)
    looks = departures.describe(first, torch.full_like(first, 200), thing, SpotConfig())
    assert looks.contrast[0].tolist() == pytest.approx([55, 55, 55])


@pytest.mark.parametrize(("num_circles", "expected"), [(0, False), (5, True), (len(RADII), False)])
def test_only_a_change_that_ends_within_the_rays_is_suspect(num_circles, expected):
    first, _ = disc_of(num_circles)
    assert departures.is_suspect(first, torch.zeros_like(first), SpotConfig()).item() is expected
