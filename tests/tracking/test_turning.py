"""Templates turn with their points."""

import cv2
import numpy as np
import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load, track
from retracker.stages.turning.settings import TurningConfig
from retracker.stages.turning.state import Turns
from retracker.stages.turning.steerer import Steerer
from retracker.stages.turning.step import best_places, fit_of_angles, forget
from retracker.types import FeatureLevel, FeaturePyramid

SIZE, NUM_FRAMES = 160, 25
ANGLES = np.linspace(0, 180, NUM_FRAMES)  # degrees, clockwise
POINTS = np.array([[80.0 + x, 80.0 + y] for x in (-24, 0, 24) for y in (-24, 0, 24)])
NETWORK_ALONE = {"patches.enabled": False}  # patches follow a rigid rotation by themselves


def motion(degrees):
    return cv2.getRotationMatrix2D((SIZE / 2 - 0.5, SIZE / 2 - 0.5), -degrees, 1)


FACE = cv2.resize(data.astronaut()[:320, 70:390], (SIZE, SIZE), interpolation=cv2.INTER_AREA)
VIDEO = np.stack([cv2.warpAffine(FACE, motion(angle), (SIZE, SIZE)) for angle in ANGLES])
LAST = torch.tensor((POINTS - 0.5) @ motion(180)[:, :2].T + motion(180)[:, 2] + 0.5)
QUERIES = np.pad(POINTS, ((0, 0), (1, 0)))


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


def share_right(result):
    return float((result.visible[-1] & ((result.tracks[-1] - LAST).norm(dim=-1) < 4)).float().mean())


def test_a_quarter_turn_moves_the_cells_of_a_patch_clockwise():
    patch = torch.arange(1.0, 10.0).view(1, 9, 1)
    turned = Steerer([1], num_angles=4)(patch, 0, torch.tensor([1]))
    torch.testing.assert_close(turned.flatten(), torch.tensor([7.0, 4, 1, 8, 5, 2, 9, 6, 3]))


@pytest.mark.parametrize("angle", range(4))
def test_a_turned_patch_is_most_similar_at_its_angle(angle):
    steerer = Steerer([8], num_angles=4)
    patch = torch.randn(1, 9, 8, generator=torch.Generator().manual_seed(0))
    turned = steerer(patch, 0, torch.tensor([angle]))
    assert steerer.similarities(patch, turned, 0).argmax() == angle


def test_a_mean_that_has_turned_does_not_mislead_the_angle():
    steerer = Steerer([8], num_angles=4)
    first = torch.randn(1, 9, 8, generator=torch.Generator().manual_seed(0))
    mean = 3 * steerer(first, 0, torch.tensor([1]))
    never, unknown = torch.zeros(1, dtype=torch.long), torch.zeros(1, 4)
    turns = Turns(
        first=(first,),
        mean=(mean,),
        centres=steerer.centres(first, 0),
        belief=unknown,
        turned_frames=never,
        lost_frames=never,
    )
    look = steerer(first, 0, torch.tensor([2]))
    assert fit_of_angles(steerer, turns, look, unknown, in_doubt=torch.tensor([True])).argmax() == 2


def test_points_are_still_found_upside_down(tiny):
    assert share_right(track(tiny, VIDEO, QUERIES, config=NETWORK_ALONE)) > 0.75


def test_points_that_only_change_are_not_tried_at_all_angles(tiny, monkeypatch):
    monkeypatch.delattr(Steerer, "similarities")
    all_have_changed = {"turning.min_likeness": 1.0}
    assert track(tiny, [FACE, FACE // 2, FACE // 2], QUERIES, config=all_have_changed).visible.all()


def test_without_turning_most_are_not(tiny):
    assert share_right(track(tiny, VIDEO, QUERIES, config=NETWORK_ALONE | {"turning.enabled": False})) < 0.5


def test_points_that_look_as_they_did_keep_their_templates(tiny):
    video = np.stack([FACE] * 4)
    upright = track(tiny, video, QUERIES, config=NETWORK_ALONE | {"turning.enabled": False})
    assert torch.equal(track(tiny, video, QUERIES, config=NETWORK_ALONE).tracks, upright.tracks)


def test_a_turning_point_does_not_depend_on_its_company(tiny):
    together = track(tiny, VIDEO[:12], QUERIES)
    assert torch.equal(track(tiny, VIDEO[:12], QUERIES[2:3]).tracks, together.tracks[:, 2:3])


def test_a_snapshot_holds_the_angles(tiny):
    tracker = OnlineTracker(tiny)
    tracker.add_queries(POINTS)
    for frame in VIDEO[:9]:
        tracker.step(frame)
    restored = OnlineTracker(tiny)
    restored.restore(tracker.snapshot())
    for frame in VIDEO[9:11]:
        assert torch.equal(restored.step(frame).tracks, tracker.step(frame).tracks)


def test_only_a_point_that_turns_and_stays_lost_forgets(tiny):
    features = tiny.encode(torch.from_numpy(FACE).permute(2, 0, 1)[None])
    xy, born = torch.tensor(POINTS[None, :3]).float(), torch.ones(1, 3, dtype=torch.bool)
    with torch.no_grad():
        _, network = tiny.step(features, None, xy, born)
    first = (torch.ones(3, 1, 1),)
    turns = Turns(
        first=first,
        mean=(torch.zeros(3, 1, 1),),
        centres=torch.zeros(3, 16, 1),
        belief=torch.zeros(3, 16),
        turned_frames=torch.tensor([9, 9, 0]),
        lost_frames=torch.tensor([3, 2, 3]),
    )
    turns, network = forget(turns, network, TurningConfig(forget_frames=3, forget_rate=0.25))
    assert turns.mean[0].flatten().tolist() == [0.25, 0, 0]
    assert network.memory.gate[0].any(-1).tolist() == [False, True, True]


@pytest.mark.parametrize(("reach", "column"), [(3.0, 2), (30.0, 12)])
def test_a_better_look_alike_wins_the_search_only_within_reach(reach, column):
    cells = torch.zeros(1, 2, 1, 16)
    cells[0, :, 0, 2] = torch.tensor([0.6, 0.8])
    cells[0, :, 0, 12] = torch.tensor([1.0, 0.0])
    level = FeatureLevel(map=cells, stride=8.0, offset=4.0)
    features = FeaturePyramid(levels=(level,), height=8, width=128)
    look, xy = torch.tensor([[[1.0, 0.0]]]), torch.tensor([[4.0, 4.0]])
    found, _ = best_places(Steerer([2], 4), features, (look,), xy, torch.tensor([reach]), TurningConfig())
    assert found.tolist() == [[4 + 8 * column, 4]]
