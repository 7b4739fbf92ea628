"""On a GPU the tracks are the CPU's, and the host seldom copies or waits. A stand-in plays the GPU."""

from copy import deepcopy

import cv2
import numpy as np
import pytest
import torch
from skimage import data
from stand_in_gpu import GPU, StandInGpu

from retracker import OnlineTracker, load, match, track
from retracker.backends import capacities, slots
from retracker.backends.base import Backend
from retracker.backends.gpu import GpuBackend, eliminate
from retracker.stages.ops import scharr_gradients
from retracker.stages.selection import RareWork, WithCapacities, select, selecting
from retracker.tracking.queries import grid_points

MOST_OPERATORS = 2500  # in a frame without rare work: a GPU takes some microseconds for the smallest
SIZE = 128
THROW = np.array([[20.5 + 17 * t, 100.5 - 22 * t + 2 * t**2] for t in range(6)])
POINTS = torch.cat([torch.tensor(THROW[:1]).float(), 16 + grid_points(96, 96, 4)])
QUERIES = torch.column_stack([torch.arange(len(POINTS)) % 2, POINTS])
ROUNDING = 0.01  # pixels: products of other sizes round differently, and a few frames amplify that
TOLERANCE = 0.05  # pixels: the spotter's colours and the flow's image may be rounded to other bytes


def frame(t):
    """A ball flies over a photograph that turns and shrinks, behind a bar that crosses it."""
    photo = (0.6 * cv2.resize(data.coffee(), (SIZE, SIZE), interpolation=cv2.INTER_AREA)).astype(np.uint8)
    motion = cv2.getRotationMatrix2D((SIZE / 2, SIZE / 2), 4 * t, 0.92**t)
    image = cv2.warpAffine(photo, motion, (SIZE, SIZE), borderMode=cv2.BORDER_REFLECT)
    image[70:, 112 - 12 * t : 128 - 12 * t] = 70
    return cv2.circle(image, THROW[t].astype(int).tolist(), 3, (255, 255, 255), -1, cv2.LINE_AA)


def turned(degrees):
    motion = cv2.getRotationMatrix2D((SIZE / 2, SIZE / 2), degrees, 1)
    return cv2.warpAffine(VIDEO[0], motion, (SIZE, SIZE), borderMode=cv2.BORDER_REFLECT)


VIDEO = [frame(t) for t in range(len(THROW))]
SPIN = [turned(degrees) for degrees in (0, 15, 30, 45, 150, 150)]
SOON = {"turned_frames": 1, "search_every": 1, "forget_frames": 1, "search_speed": 4, "upright_bonus": 0}


@pytest.fixture(scope="module")
def tiny():
    """In floating point, as on a GPU."""
    net = load("tiny")
    net.fast_cpu = False
    net.image_size = 96
    return net


@pytest.fixture(scope="module")
def on_gpu(tiny):
    net = deepcopy(tiny)
    with StandInGpu():
        return net.to(GPU)


def batch_sizes(tracker):
    return [len(group["ids"]) for group in tracker.snapshot()["groups"]]


def test_late_points_have_the_cpus_tracks(tiny, on_gpu):
    def tracks_with(net):
        tracker = OnlineTracker(net)
        tracker.add_queries(POINTS[:2])
        tracker.step(VIDEO[0])
        tracker.add_late_queries(POINTS[2:6], VIDEO[0])
        return tracker.step(VIDEO[1]).tracks

    with StandInGpu():
        found = tracks_with(on_gpu)
    torch.testing.assert_close(found, tracks_with(tiny), atol=TOLERANCE, rtol=0)


def test_the_host_waits_once_in_a_frame_and_copies_twice(on_gpu, monkeypatch):
    monkeypatch.setattr(capacities.Capacities, "of", lambda *_: (16,) * len(RareWork))
    monkeypatch.setattr(capacities.Capacities, "sufficed", lambda *_: True)
    tracker = OnlineTracker(on_gpu, group_size=24)
    with StandInGpu() as gpu:
        for t, image in enumerate(VIDEO):
            gpu.stalls.clear()
            ids = tracker.add_queries(POINTS[t::3] if t < 4 else POINTS[:0])
            tracker.step(image)
            tracker.remove_queries(ids[1:2])
            if t >= 2:  # constants are copied once, in the first two frames
                assert (len(gpu.waits), len(gpu.stalls)) == (1, 3), gpu.stalls


def test_no_track_depends_on_a_capacity(tiny, monkeypatch):
    """The clip needs all rare work but dots. Frames are repeated while capacities grow from 0."""

    def tracked():
        with StandInGpu():
            net = deepcopy(tiny).to(GPU)
            options = {"group_size": 24, "config": {"turning": SOON}}
            return track(net, VIDEO + SPIN[3:], QUERIES, **options), GpuBackend(net)

    monkeypatch.setattr(capacities, "LEAST", 1)
    monkeypatch.setattr(capacities, "GROWTH", 2)
    actual, backend = tracked()
    assert all(0 < capacity < 24 for capacity in backend._kept.capacities.of(24)[:5])
    monkeypatch.setattr(GpuBackend, "step", Backend.step)  # which picks the points out exactly
    torch.testing.assert_close(actual.tensors(), tracked()[0].tensors(), atol=ROUNDING, rtol=0)


def test_capacities_grow_in_few_steps_and_shrink_when_they_are_no_longer_needed():
    sizes = capacities.Capacities(all_or_none=False, fused=False)
    assert not sizes.sufficed(104, sizes.of(104), [1, 17, 0, 65, 0, 0])
    assert sizes.of(104) == (16, 64, 0, 104, 0, 0)
    for _ in range(2 * capacities.REVIEW_FRAMES):
        assert sizes.sufficed(104, sizes.of(104), [0, 3, 0, 0, 0, 0])
    assert sizes.of(104) == (0, 16, 0, 0, 0, 0)


def test_elimination_solves_as_torch_does():
    columns, right = torch.randn(2, 5, 7, 30, generator=torch.Generator().manual_seed(0))
    matrix = 1000 * columns @ columns.mT
    torch.testing.assert_close(1000 * eliminate(matrix, right), 1000 * torch.linalg.solve(matrix, right))


def test_a_hook_is_called_once_in_each_frame(tiny):
    calls = []
    with StandInGpu():
        net = deepcopy(tiny).to(GPU)
        net.verifier.register_forward_hook(lambda *_: calls.append(None))
        track(net, VIDEO[:4], QUERIES, group_size=24)
    assert len(calls) == 3  # it has nothing to judge in the first


def test_a_frame_has_few_operators(on_gpu):
    tracker = OnlineTracker(on_gpu, group_size=8)
    tracker.add_queries(POINTS[1:9])
    with StandInGpu() as gpu:
        for image in VIDEO[:3]:
            gpu.num_operators = 0
            tracker.step(image)
    assert 0 < gpu.num_operators <= MOST_OPERATORS


def test_the_gradients_of_optical_flow_are_scharrs_without_a_convolution(monkeypatch):
    """cuDNN may compute one in TF32, whatever autocast says."""
    monkeypatch.delattr(torch.nn.functional, "conv2d")
    window = torch.rand(7, 7, generator=torch.Generator().manual_seed(0))
    expected = [cv2.Scharr(window.numpy(), -1, *axis)[1:-1, 1:-1] / 32 for axis in ((1, 0), (0, 1))]
    torch.testing.assert_close(scharr_gradients(window[None])[0], torch.from_numpy(np.stack(expected)))


def test_frames_may_be_on_the_gpu_already(on_gpu):
    with StandInGpu():
        frames = [torch.from_numpy(image).to(GPU) for image in VIDEO[:2]]
        actual, expected = (track(on_gpu, video, QUERIES[:2], group_size=8) for video in (frames, VIDEO[:2]))
    assert torch.equal(actual.tracks, expected.tracks)


@pytest.mark.parametrize(
    "stall",
    [
        lambda x: x.sum().item(),
        lambda x: bool(x.any()),
        lambda x: x.tolist(),
        lambda x: x.nonzero(),
        lambda x: x[x > 0],
        lambda x: x[torch.arange(2)],
        lambda x: x.cpu(),
        lambda x: x.new_tensor([1.0]),
        lambda x: torch.ones(2).to(x),
    ],
)
def test_the_stand_in_counts_each_kind_of_stall(stall):
    with StandInGpu() as gpu:
        stall(torch.ones(2, device=GPU))
    assert len(gpu.stalls) == 1


def test_the_tracks_are_those_of_the_cpu(tiny, on_gpu):
    expected = track(tiny, VIDEO, QUERIES)
    with StandInGpu():
        actual = track(on_gpu, VIDEO, QUERIES)
    torch.testing.assert_close(actual.tensors(), expected.tensors(), atol=TOLERANCE, rtol=0)


def test_lost_points_that_turn_are_searched_as_on_the_cpu(tiny, on_gpu):
    config = {"turning": SOON, "patches.enabled": False}
    expected = track(tiny, SPIN, QUERIES, config=config)
    with StandInGpu():
        actual = track(on_gpu, SPIN, QUERIES, config=config)
    torch.testing.assert_close(actual.tracks, expected.tracks, atol=TOLERANCE, rtol=0)


def test_the_matches_are_those_of_the_cpu(tiny, on_gpu):
    expected = match(tiny, *VIDEO[:2], grid=4, rectify=False)
    with StandInGpu():
        actual = match(on_gpu, *VIDEO[:2], grid=4, rectify=False)
    torch.testing.assert_close(actual.points_b, expected.points_b, atol=TOLERANCE, rtol=0)


def test_a_snapshot_of_the_cpu_goes_on_there(tiny, on_gpu):
    tracker = OnlineTracker(tiny, group_size=24)
    tracker.add_queries(POINTS)
    for image in VIDEO[:2]:
        tracker.step(image)
    with StandInGpu():
        restored = OnlineTracker(on_gpu)
        restored.restore(tracker.snapshot())
        actual = restored.step(VIDEO[2])
    torch.testing.assert_close(actual.tracks, tracker.step(VIDEO[2]).tracks, atol=TOLERANCE, rtol=0)


@pytest.mark.parametrize(
    ("free_bytes", "group_size", "expected"),
    [(2**40, None, [208]), (2**20, None, [104, 104]), (2**40, 64, [64, 64])],
)
def test_all_points_share_a_batch_as_far_as_memory_and_caller_allow(
    on_gpu, free_bytes, group_size, expected, monkeypatch
):
    monkeypatch.setattr(slots, "free_memory", lambda _: free_bytes)
    tracker = OnlineTracker(on_gpu, image_size=32, group_size=group_size, subpixel=False)
    with StandInGpu():
        for image in VIDEO[:2]:
            tracker.add_queries(grid_points(SIZE, SIZE, 8))
            tracker.step(image)
        assert batch_sizes(tracker) == expected


def test_a_selection_changes_the_same_points_as_on_the_cpu():
    def doubled(values):
        large = select(values[0] > 1)
        return large.put(values, 2 * large.take(values, dim=1), dim=1).tolist()

    values = torch.tensor([[2.0, 1.0, 3.0]])
    with StandInGpu():
        assert doubled(values.to(GPU)) == doubled(values) == [[4, 1, 6]]


@pytest.mark.parametrize(("capacity", "computed"), [(0, []), (1, [1]), (3, [1, 3, 0]), (5, [0, 1, 2, 3, 4])])
def test_rare_work_is_done_for_the_wanted_points_first(capacity, computed):
    values, selector = torch.arange(5), WithCapacities({RareWork.WIDE_WINDOW: capacity})
    with selecting(selector):
        odd = select(values % 2 == 1, RareWork.WIDE_WINDOW)
    assert (odd.take(values).tolist(), selector.demand) == (computed, {RareWork.WIDE_WINDOW: 2})
    for part in odd.parts(2):
        values = part.put(values, part.take(values) + 10)
    assert values.tolist() == [n + 10 * (n % 2 and n in computed) for n in range(5)]


def test_a_restored_tracker_keeps_to_the_batch_size_that_was_set(on_gpu):
    limited, restored = OnlineTracker(on_gpu, group_size=8), OnlineTracker(on_gpu)
    with StandInGpu():
        restored.restore(limited.snapshot())
        restored.add_queries(POINTS[:12])
        restored.step(VIDEO[0])
        assert batch_sizes(restored) == [8, 8]
