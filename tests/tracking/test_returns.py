"""A point that returns anywhere in the frame is found again, and a look-alike makes the gate doubt."""

from copy import deepcopy

import cv2
import numpy as np
import pytest
import torch
from stand_in_gpu import GPU, StandInGpu

from retracker import OnlineTracker, Reason, load, track
from retracker.training.weight_files import with_part

OFF = {"returns.enabled": False}
SIDE = 56
OFFSETS = np.array([(x, y) for x in (18.5, 28.5, 38.5) for y in (18.5, 28.5, 38.5)])
START, END = (12, 14), (150, 100)
GAP = 3


def texture(seed, height, width):
    noise = np.random.default_rng(seed).uniform(0, 255, (height // 6, width // 6, 3))
    return cv2.resize(noise, (width, height), interpolation=cv2.INTER_CUBIC).clip(0, 255).astype(np.uint8)


GROUND, THING = texture(0, 176, 224) // 4 + 90, texture(1, SIDE, SIDE)


def frame(*things):
    image = GROUND.copy()
    for (x, y), pixels in things:
        image[y : y + SIDE, x : x + SIDE] = pixels
    return image


RETURN = [frame((START, THING))] * 2 + [frame()] * GAP + [frame((END, THING))] * 4
QUERIES = np.c_[np.zeros(len(OFFSETS)), OFFSETS + START]


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


def share_found(result, corner=END):
    errors = np.linalg.norm(result.tracks[-1].numpy() - OFFSETS - corner, axis=-1)
    return ((errors < 1) & result.visible[-1].numpy()).mean()


def test_an_object_that_returns_elsewhere_is_found_by_this_stage(tiny):
    assert share_found(track(tiny, RETURN, QUERIES)) > 2 / 3
    assert share_found(track(tiny, RETURN, QUERIES, config=OFF)) < 1 / 3


def test_other_objects_are_seldom_taken_for_it(tiny):
    def num_visible(config):
        videos = (RETURN[: 2 + GAP] + [frame((END, texture(seed, SIDE, SIDE)))] * 2 for seed in range(2, 8))
        return sum(track(tiny, video, QUERIES, config=config).visible[-1].sum() for video in videos)

    assert num_visible(None) - num_visible(OFF) <= 0.1 * 6 * len(QUERIES)


@pytest.mark.parametrize("quarter_turns", [0, 1, 2])
def test_a_twin_in_the_frame_of_the_query_makes_the_gate_doubt(tiny, quarter_turns):
    def mean_probability(first):
        result = track(tiny, [first] * 2 + RETURN[2:], QUERIES, config={"returns.accept_probability": 0.0})
        return result.confidence[2 + GAP].mean()

    with_twin = frame((START, THING), ((150, 14), np.rot90(THING, quarter_turns)))
    assert mean_probability(with_twin) < mean_probability(RETURN[0]) - 0.1


def test_without_lost_points_nothing_changes(tiny):
    video = [frame(((12 + 3 * t, 14 + t), THING)) for t in range(4)]
    assert torch.equal(track(tiny, video, QUERIES).tracks, track(tiny, video, QUERIES, config=OFF).tracks)


@pytest.mark.parametrize("fast_cpu", [True, False])
def test_a_point_that_returns_does_not_depend_on_the_others(tiny, fast_cpu):
    net = deepcopy(tiny)
    net.fast_cpu = fast_cpu
    others = np.c_[np.zeros(20), np.random.default_rng(0).uniform(15, 70, (20, 2))]
    together = track(net, RETURN, np.r_[others, QUERIES], group_size=32)
    alone = track(net, RETURN, QUERIES[4:5], group_size=32)
    assert alone.visible[-1, 0] and torch.equal(alone.tracks[:, 0], together.tracks[:, 24])
    assert torch.equal(alone.confidence[:, 0], together.confidence[:, 24])


@pytest.mark.parametrize("threshold", [0, 1])
def test_a_callers_threshold_moves_no_point(tiny, threshold):
    result = track(tiny, RETURN, QUERIES, visible_threshold=threshold)
    assert torch.equal(result.tracks, track(tiny, RETURN, QUERIES).tracks)
    assert (result.visible[1:] == (threshold == 0)).all()


@pytest.fixture
def dino(from_hub):
    from_hub("facebook/dinov2-small")
    return load("dino")


def test_with_dinov2_a_hidden_point_is_reported_at_its_best_match_and_stays_hidden(dino):
    result = track(dino, RETURN, QUERIES, config={"returns.accept_probability": 1.0})
    assert torch.equal(result.visible, track(dino, RETURN, QUERIES, config=OFF).visible)
    errors = np.linalg.norm(result.tracks[-1].numpy() - OFFSETS - END, axis=-1)
    assert np.median(errors) < 20  # a token covers so many pixels


def test_a_point_that_has_left_the_frame_is_reported_outside(dino):
    wide = texture(3, 176, 420)
    pan = [wide[:, 14 * t : 224 + 14 * t] for t in range(10)]
    result = track(dino, pan, [[0, 30.0, 60.0], [0, 45.0, 110.0]], config={"returns.report_gain": 0.0})
    has_left = result.reason == Reason.OUTSIDE
    assert has_left[-1].any() and (result.tracks[has_left][:, 0] < 0).all()


def test_points_return_although_dinov2_skips_frames(dino):
    assert share_found(track(dino, RETURN, QUERIES, config={"dino.every": 4})) > 1 / 2


def test_points_return_backward_in_time(tiny):
    queries = np.c_[np.full(len(OFFSETS), len(RETURN) - 1), OFFSETS + START]
    result = track(tiny, RETURN[::-1], queries, backward=True)
    errors = np.linalg.norm(result.tracks[0].numpy() - OFFSETS - END, axis=-1)
    assert ((errors < 1) & result.visible[0].numpy()).mean() > 2 / 3


def test_points_return_after_a_cut_to_another_shot(tiny):
    other_shot = np.zeros_like(GROUND) + np.uint8([200, 30, 30])
    video = RETURN[:2] + [other_shot] * 6 + RETURN[-4:]
    result = track(tiny, video, QUERIES)
    assert list(result.cuts) == [2, 8] and not result.visible[2:8].any() and share_found(result) > 2 / 3


def test_a_removed_point_is_not_looked_for(tiny):
    tracker = in_the_gap(tiny)
    tracker.add_queries([[100.0, 160.0]])
    tracker.step(RETURN[4])
    tracker.remove_queries(range(len(QUERIES)))
    attempts = []
    with tiny.gate.register_forward_pre_hook(lambda *_: attempts.append(1)):
        continued(tracker)
    assert not attempts


def in_the_gap(net):
    tracker = OnlineTracker(net)
    tracker.add_queries(QUERIES[:, 1:])
    for image in RETURN[:4]:
        tracker.step(image)
    return tracker


def continued(tracker):
    return torch.stack([tracker.step(image).tracks for image in RETURN[4:]])


def test_a_snapshot_that_is_taken_in_the_gap_finds_the_points_again(tiny):
    tracker, restored = in_the_gap(tiny), OnlineTracker(tiny)
    restored.restore(tracker.snapshot())
    assert torch.equal(continued(restored), continued(tracker))


def test_a_snapshot_of_the_same_weights_without_a_gate_goes_on_as_it_did(tiny):
    earlier, restored = in_the_gap(with_part(tiny, "gate", None)), OnlineTracker(tiny)
    snapshot = earlier.snapshot() | {"version": 12}
    del snapshot["config"]["returns"]
    restored.restore(snapshot)
    restored.add_queries([[100.0, 100.0]])  # a later point has the stage
    assert torch.equal(continued(restored)[:, :-1], continued(earlier))


def test_a_gpu_finds_the_same_points(tiny):
    net = deepcopy(tiny)
    net.fast_cpu = False
    expected = track(net, RETURN, QUERIES, group_size=16)
    with StandInGpu():
        result = track(net.to(GPU), RETURN, QUERIES, group_size=16)
    assert share_found(result) > 2 / 3 and torch.equal(result.visible, expected.visible)
