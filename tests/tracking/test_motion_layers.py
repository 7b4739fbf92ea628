"""Hidden points move with the surface they lie on."""

from dataclasses import replace

import cv2
import pytest
import torch
from skimage import data

from retracker import OnlineTracker, load
from retracker.stages.config import TrackingConfig
from retracker.stages.motion.flow import SIDE, GridFlow, grid_flow
from retracker.stages.motion.step import Observation, forget_occluders, predict, unknown_layers, update
from retracker.tracking.queries import tile_centres
from retracker.tracking.snapshot import with_checksum

SIZE = (200, 300)
CENTRES = tile_centres(SIZE, SIDE, SIDE).flatten(0, 1)
POINT = torch.tensor([[130.0, 100.0]])
DOWN = torch.tensor([0.0, 3.0])
CONFIG = TrackingConfig().override({"motion.enabled": True})


def updated(layers, flow, xy, motion, confidence):
    observed = Observation(xy=xy, motion=motion, confidence=confidence, born=torch.tensor([False]))
    return update(predict(layers, flow, CONFIG.motion), observed, CONFIG)


def flow(motion):
    return GridFlow(start=CENTRES - motion, motion=motion, weight=torch.ones(len(motion)), size=SIZE)


def test_the_flow_of_a_shifted_photograph_is_the_shift():
    photo = torch.from_numpy(data.gravel())
    found = grid_flow(photo[3:203, :300].contiguous(), photo[:200, 5:305].contiguous())
    assert found.motion.median(0).values.tolist() == pytest.approx([-5, 3], abs=0.02)
    assert found.weight.mean() > 0.8


@pytest.mark.parametrize("size", [(250, 371), (33, 90)])
def test_the_flow_between_two_views_is_opencvs(size):
    views = (
        cv2.resize(x[..., 1], size[::-1], interpolation=cv2.INTER_AREA) for x in data.stereo_motorcycle()[:2]
    )
    before, after = views
    found = grid_flow(torch.from_numpy(before), torch.from_numpy(after))
    end = (found.start + found.motion - 0.5).numpy()  # OpenCV's centres are whole
    start, *_ = cv2.calcOpticalFlowPyrLK(
        after, before, end, None, winSize=(16, 16), maxLevel=4, criteria=(3, 10, 0.03)
    )
    same = (found.start - 0.5 - torch.from_numpy(start)).norm(dim=-1) < 0.1
    assert found.weight.mean() > 0.5 and same[found.weight > 0.5].float().mean() > 0.95


def test_nothing_moves_between_blank_frames():
    blank = torch.zeros(SIZE, dtype=torch.uint8)
    assert torch.equal(predict(unknown_layers(POINT), grid_flow(blank, blank), CONFIG.motion).xy, POINT)


def test_chance_matches_at_a_cut_are_no_flow():
    one, other = (torch.from_numpy(x[:300, :300, 1].copy()) for x in (data.coffee(), data.astronaut()))
    assert not grid_flow(one, other).weight.any() and not grid_flow(other, one).weight.any()


def test_a_covered_point_moves_with_its_surface_and_not_with_the_occluder():
    layers = unknown_layers(POINT)
    for t in range(1, 17):
        edge = 190 - 6 * t  # of what comes from the right, and covers the point from frame 10 on
        covered = flow(torch.where(CENTRES[:, :1] > edge, torch.tensor([-6.0, 0]), DOWN))
        seen = torch.tensor([float(t < 10)])
        layers = updated(layers, covered, seen * (POINT + t * DOWN), seen * DOWN[None], seen)
    assert (
        predict(layers, flow(0 * CENTRES), CONFIG.motion).reliable.all()
        and (layers.xy - POINT - 16 * DOWN).norm() < 0.5
    )


def test_a_point_that_moves_unlike_all_around_it_has_no_layer():
    layers = unknown_layers(POINT)
    for t in range(1, 5):
        layers = updated(layers, flow(0 * CENTRES), POINT + t * DOWN, DOWN[None], torch.ones(1))
    assert not predict(layers, flow(0 * CENTRES), CONFIG.motion).reliable.any()


def test_an_endless_zoom_leaves_a_point_within_one_frame_of_the_frame():
    layers, zoom = unknown_layers(POINT), flow(0.1 * CENTRES)
    for _ in range(50):
        layers = replace(layers, xy=predict(layers, zoom, CONFIG.motion).xy)
    assert layers.xy.tolist() == [[600, 400]]


def test_points_are_followed_behind_a_wall_each_by_itself_and_across_a_snapshot():
    photo, tiny = torch.from_numpy(data.coffee()).permute(2, 0, 1), load("tiny")
    video = torch.stack([photo[:, 100:292, 6 * t : 6 * t + 256] for t in range(14)])
    video[..., 60:130] = 128
    xy = torch.cartesian_prod(torch.linspace(160, 176, 4), torch.linspace(20, 170, 8))
    together, alone = (OnlineTracker(tiny, image_size=200, group_size=32) for _ in range(2))
    together.add_queries(xy)
    alone.add_queries(xy[-1:])
    for frame in video:
        found, single = together.step(frame), alone.step(frame)
        alone.restore(alone.snapshot())
    assert torch.equal(found.tracks[-1:], single.tracks)
    error = (found.tracks - xy + torch.tensor([6 * 13, 0])).norm(dim=-1)
    assert ((error < 12) & ~found.visible).float().mean() >= 2 / 3  # some stick to the wall's edge


@pytest.mark.parametrize(("weights", "entries"), [("tiny", 1), ("tiny-v4", 0)])
def test_the_weights_decide_whether_a_point_that_sets_off_remembers_its_look(weights, entries):
    net = load(weights)
    before = net.empty_state(net.encode(torch.zeros(1, 3, 64, 64, dtype=torch.uint8)), POINT[None])
    after = replace(before, memory=replace(before.memory, written=before.memory.written + 1))
    at_rest = replace(unknown_layers(POINT), votes=torch.tensor([10.0]))
    prior = predict(at_rest, flow(0 * CENTRES), CONFIG.motion)
    observed = Observation(
        xy=POINT + DOWN, motion=DOWN[None], confidence=torch.tensor([0.7]), born=torch.tensor([False])
    )
    assert forget_occluders(after, before, prior, observed, net.tracking.motion).memory.written == entries


def test_a_snapshot_of_version_9_goes_on_forgetting_occluders():
    tracker = OnlineTracker(load("tiny-v4"))
    older = tracker.snapshot() | {"version": 9}
    del older["config"]["motion"]["forget_occluders"]
    tracker.restore(with_checksum(older))
    assert tracker.config.motion.forget_occluders
