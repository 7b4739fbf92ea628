"""Small things that move against their ground, and look-alikes."""

import cv2
import numpy as np
import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load, track
from retracker.stages import ops
from retracker.stages.small_objects import search
from retracker.stages.small_objects import windows as spot_windows

GROUND = (0.6 * cv2.resize(data.coffee(), (480, 320))).astype(np.uint8)
TIME = np.arange(8)[:, None]
THROW = np.array([60.5, 250.5]) + TIME * [40, -45] + TIME**2 * [0, 5]
WHITE = (255, 255, 255)


def with_balls(places, ground=GROUND, radius=4):
    frame = ground.copy()
    for x, y in places:
        cv2.circle(frame, (int(x), int(y)), radius, WHITE, -1, cv2.LINE_AA)
    return frame


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


def follow(net, path, marks=(), **options):
    return track(net, [with_balls([xy, *marks]) for xy in path], [[0, *path[0]]], **options)


def is_right(result, path):
    return result.visible[:, 0] & ((result.tracks[:, 0] - torch.tensor(path)).norm(dim=-1) < 4)


@pytest.mark.parametrize("radius", [3, 6, 12])
def test_a_spot_is_described_by_about_its_radius(radius):
    image = torch.from_numpy(with_balls([(50, 50)], np.zeros((100, 100, 3), np.uint8), radius))
    looks = spot_windows.describe(image, torch.tensor([[50.5, 50.5]]))
    assert radius / 1.7 <= looks.radius <= radius * 1.7


def test_a_point_on_an_edge_is_no_spot():
    image = torch.zeros(100, 100, 3, dtype=torch.uint8)
    image[:, 50:] = 255
    assert spot_windows.describe(image, torch.tensor([[51.0, 50.0]])).isolation <= 0


def test_a_window_is_centred_on_its_place():
    ramp = torch.arange(100, dtype=torch.uint8)[None, :, None].repeat(100, 1, 3)
    cells = ops.crop_cells(ramp, torch.tensor([[40.0, 50.0]]), cell=torch.tensor([3.0]), side=4)
    np.testing.assert_allclose(cells[0, 0, 0], [35, 38, 41, 44], atol=0.5)  # pixel 35 is centred on 35.5


def test_a_thrown_ball_is_followed(tiny):
    assert is_right(follow(tiny, THROW), THROW).all()


def test_the_network_alone_loses_it(tiny):
    assert not is_right(follow(tiny, THROW, config={"spots.enabled": False}), THROW).all()


@pytest.mark.parametrize("shift", [(0, 0), (30, -45), (60, 40), (90, -90)])
def test_it_is_followed_through_repeated_frames(tiny, shift):
    path = THROW[[0, 1, 2, 2, 3, 4, 4, 5]] + shift
    assert is_right(follow(tiny, path), path).all()


def test_it_does_not_stay_on_an_equal_mark_that_it_passes(tiny):
    assert is_right(follow(tiny, THROW, marks=[THROW[3] + [-12, -10]]), THROW).all()


def test_marks_on_the_ground_keep_their_points_under_zoom(tiny):
    marks = np.array([[60.5, 60.5], [400.5, 80.5], [90.5, 270.5], [420.5, 260.5], [300.5, 40.5]])
    image = with_balls(marks, radius=3)
    zooms = [cv2.getRotationMatrix2D((240, 160), 0, 0.95**t) for t in range(24)]
    video = [cv2.warpAffine(image, zoom, (480, 320), borderMode=cv2.BORDER_REFLECT) for zoom in zooms]
    expected = np.concatenate([cv2.transform(marks[None] - 0.5, zoom) + 0.5 for zoom in zooms])
    result = track(tiny, video, [[0, x, y] for x, y in marks])
    np.testing.assert_allclose(result.tracks, expected, atol=1)


def test_a_ball_that_has_vanished_is_hidden(tiny):
    video = [with_balls([xy]) for xy in THROW[:3]] + [GROUND] * 3
    assert not track(tiny, video, [[0, *THROW[0]]]).visible[3:].any()


def test_a_threshold_of_0_shows_it_all_the_same(tiny):
    video = [with_balls([xy]) for xy in THROW[:2]] + [GROUND]
    assert track(tiny, video, [[0, *THROW[0]]], visible_threshold=0).visible.all()


def test_a_ball_that_grazes_the_border_is_not_seen_beyond_it(tiny):
    path = np.array([60.5, 22.5]) + np.arange(9)[:, None] * [14, -4]
    video = [with_balls([xy], radius=10) for xy in path]
    assert track(tiny, video, [[0, *path[0]]]).visible[:, 0].tolist() == 6 * [True] + 3 * [False]


# With AVX-512, torch's batched product in the lookout rounds one point otherwise than several.
@pytest.mark.parametrize(
    ("config", "tolerance"), [({"spots.max_slip": 0}, 0), (None, 1e-3)], ids=["spotter", "lookout"]
)
def test_a_ball_does_not_depend_on_its_company(tiny, config, tolerance):
    video = [with_balls([xy, xy + [0, 40]]) for xy in THROW[:4]]
    together = track(tiny, video, [[0, *THROW[0] + [0, 40]], [0, 200, 100], [0, *THROW[0]]], config=config)
    alone = track(tiny, video, [[0, *THROW[0]]], config=config)
    torch.testing.assert_close(alone.tracks, together.tracks[:, 2:], atol=tolerance, rtol=0)


def test_a_snapshot_holds_a_ball_in_flight(tiny):
    tracker = OnlineTracker(tiny)
    tracker.add_queries(THROW[:1])
    for xy in THROW[:3]:
        tracker.step(with_balls([xy]))
    restored = OnlineTracker(tiny)
    restored.restore(tracker.snapshot())
    frame = with_balls(THROW[3:4])
    assert torch.equal(restored.step(frame).tracks, tracker.step(frame).tracks)


@pytest.mark.parametrize("fast_cpu", [True, False])
def test_a_caller_may_reuse_its_buffer(tiny, fast_cpu, monkeypatch):
    monkeypatch.setattr(tiny, "fast_cpu", fast_cpu)
    tracker = OnlineTracker(tiny)
    tracker.add_queries(THROW[:1])
    buffer = np.empty_like(GROUND)
    for xy in THROW[:3]:
        buffer[:] = with_balls([xy])
        result = tracker.step(buffer)
    assert torch.equal(result.tracks, follow(tiny, THROW[:3]).tracks[-1])


def test_equal_spots_keep_their_points(tiny):
    start = np.array([[x, y] for x in (40.5, 100.5, 160.5) for y in (40.5, 100.5, 160.5)])
    paths = start + np.random.default_rng(0).integers(-1, 2, (10, 9, 2)).cumsum(0)
    video = [with_balls(places, np.full((200, 200, 3), 40, np.uint8), radius=3) for places in paths]
    result = track(tiny, video, np.pad(paths[0], ((0, 0), (1, 0))))
    assert (result.tracks - torch.tensor(paths)).norm(dim=-1).max() < 3


def test_a_new_spot_has_no_velocity_beside_an_older_one(tiny):
    tracker = OnlineTracker(tiny)
    for t, xy in enumerate(THROW[:2]):
        tracker.add_queries(xy[None] + [3 * t, 0])
        tracker.step(np.roll(with_balls(THROW[:2]), 3 * t, axis=1))
    assert not tracker.snapshot()["groups"][0]["spots"]["velocity"][1].any()


def test_a_ball_is_not_lost_while_the_network_is_still_near_it(tiny):
    path = np.array([200.5, 60.5]) + TIME * [9, 4]  # by about its radius in each frame
    video = [with_balls([xy], radius=8) for xy in path]
    assert is_right(track(tiny, video, [[0, *path[0]]], image_size=128), path)[-1]


def test_a_large_ball_is_followed_in_a_narrow_window(tiny, monkeypatch):
    monkeypatch.setattr(search, "WIDE_SIDE", None)
    path = np.array([60.5, 150.5]) + TIME[:6] * [60, 4]
    result = track(tiny, [with_balls([xy], radius=12) for xy in path], [[0, *path[0]]])
    assert is_right(result, path).all()
