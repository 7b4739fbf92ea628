"""Several videos at once: each has the tracks that it has alone, and none suffers from another."""

import threading
from contextlib import nullcontext
from functools import partial

import numpy as np
import pytest
import torch
from test_gpu import POINTS, QUERIES, ROUNDING, SPIN, VIDEO
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.utils._python_dispatch import TorchDispatchMode
from traced_graphs import as_on_cuda

from retracker import (
    BatchTracker,
    CoTrackerOnlinePredictor,
    CoTrackerPredictor,
    Grid,
    OnlineTracker,
    load,
    track,
)
from retracker.backends import batch, gpu, replay
from retracker.backends.batch import Batch, Request, current_place
from retracker.backends.capacities import Capacities
from retracker.backends.stacking import for_each_video, stacked, unstacked
from retracker.geometry.coords import holding_constants
from retracker.media.video_writer import write_video
from retracker.tracking.several import are_videos, queries_of_each
from retracker.types import Queries

FRAME = np.zeros((8, 8, 3), np.uint8)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (["a.mp4", "b.mp4"], True),
        (["frames/", "more/"], True),
        ([[FRAME], [FRAME]], True),
        ([["1.png"], ["2.png"]], True),
        ([FRAME[None], FRAME[None]], True),
        (FRAME[None, None], True),
        (["1.png", "2.png"], False),
        ([FRAME, FRAME], False),
        ([FRAME.tolist()], False),
        ([(0.0, FRAME)], False),
        (FRAME[None], False),
        ("a.mp4", False),
        ([], False),
    ],
)
def test_a_list_of_videos_is_told_from_one_of_frames(given, expected):
    assert are_videos(given) == expected


def test_queries_are_of_each_video_or_for_all():
    table = [[0, 1, 1], [0, 2, 2]]
    for shared in (table, torch.tensor(table), list(torch.tensor(table)), Grid(2)):
        assert all(each is shared for each in queries_of_each(shared, 2))
    assert queries_of_each([table, Grid(2)], 2) == [table, Grid(2)]
    assert [x.tolist() for x in queries_of_each(np.array([table, table]), 2)] == [table, table]
    with pytest.raises(ValueError, match="those of 3 videos, or one for all, got 2"):
        queries_of_each([table, table], 3)


def job(number, num_frames, compute):
    """Asks twice in each frame, as a tracker does."""

    def ask(order):
        place = current_place()
        return place.batch.ask(place, Request(key=order, order=order, inputs=number, compute=compute))

    return [ask(order) for _ in range(num_frames) for order in (0, 1)][-1]


def outcomes(lengths, num_places, compute):
    jobs = [partial(job, number, length, compute) for number, length in enumerate(lengths)]
    return dict(Batch(num_places).run(jobs, nullcontext))


def test_a_place_is_given_to_the_next_video_when_its_own_ends(monkeypatch):
    def compute(numbers):
        computed.append(set(numbers))
        return [-number for number in numbers]

    def until_they_meet(number):
        while {0, 2} not in computed:
            job(number, 1, compute)

    computed = []
    monkeypatch.setattr(batch, "PATIENCE_S", 600)
    jobs = [partial(until_they_meet, 0), partial(job, 1, 2, compute), partial(until_they_meet, 2)]
    assert dict(Batch(2).run(jobs, nullcontext)) == {0: None, 1: -1, 2: None}
    assert computed[:4] == [{0, 1}] * 4 and max(map(len, computed)) == 2


def test_a_video_that_is_busy_elsewhere_does_not_hold_up_the_others(monkeypatch):
    monkeypatch.setattr(batch, "PATIENCE_S", 0.01)
    done = threading.Event()
    ended = Batch(2).run([done.wait, partial(job, 1, 3, list)], nullcontext)
    assert next(ended) == (1, 1)
    done.set()
    assert list(ended) == [(0, True)]


def test_a_batch_is_halved_when_memory_runs_out(monkeypatch):
    def compute(numbers):
        sizes.append(len(numbers))
        if len(numbers) > 2:
            raise torch.OutOfMemoryError
        return numbers

    sizes = []
    monkeypatch.setattr(batch, "PATIENCE_S", 600)
    assert outcomes([1] * 8, 8, compute) == {n: n for n in range(8)}
    assert sizes == [8, 4, *[2] * 8]


def test_an_error_reaches_only_the_video_that_causes_it(monkeypatch, caplog):
    monkeypatch.setattr(batch, "PATIENCE_S", 600)
    ended = outcomes([2] * 3, 3, lambda numbers: [6 // (number - 1) for number in numbers])
    assert (ended[0], type(ended[1]), ended[2]) == (-6, ZeroDivisionError, 6)
    assert not caplog.text  # the batch itself is not to blame


def test_what_cannot_be_batched_takes_turns_after_one_line(monkeypatch, caplog):
    monkeypatch.setattr(batch, "PATIENCE_S", 600)
    assert outcomes([2] * 3, 3, lambda numbers: [int(*numbers)]) == {0: 0, 1: 1, 2: 2}
    [line] = caplog.messages
    assert "take turns" in line


def test_ctrl_c_ends_all_videos_at_their_next_frame():
    def interrupted(_):
        raise KeyboardInterrupt

    def endless():
        try:
            job(0, 10**9, interrupted)
        finally:
            ended.append(None)

    ended = []
    with pytest.raises(KeyboardInterrupt):
        list(Batch(3).run([endless] * 5, nullcontext))
    assert len(ended) == 3


@pytest.fixture(scope="module")
def tiny():
    net = load("tiny")
    net.image_size = 64
    return net


@pytest.fixture
def batches(monkeypatch):
    """As on CUDA, but without graphs. It lists for how many videos the stages have run."""
    sizes = []

    def run_stages(backend, videos, *more, run=gpu.GpuBackend._run_stages, **named):
        sizes.append(len(videos))
        return run(backend, videos, *more, **named)

    monkeypatch.setattr(gpu.GpuBackend, "_run_stages", run_stages)
    monkeypatch.setattr(replay, "CAPTURED_AT", 100)
    with as_on_cuda(), sdpa_kernel(SDPBackend.MATH):  # only a CPU's fused attention has no rule for batches
        yield sizes


def assert_same(actual, expected):
    torch.testing.assert_close(
        [x.tensors() for x in actual], [x.tensors() for x in expected], atol=ROUNDING, rtol=0
    )


@pytest.mark.filterwarnings("error:There is a performance drop")
def test_each_video_has_the_tracks_that_it_has_alone(tiny, batches, monkeypatch, caplog):
    """The fuller video has twice the slots. The graph of the last frame is replayed for both."""
    for owner in ("slots", "gpu"):
        monkeypatch.setattr(f"retracker.backends.{owner}.GROUP_SIZE", 8)
    monkeypatch.setattr(Capacities, "of", lambda *_: (4, 2, 2, 2, 2, 2))
    monkeypatch.setattr(Capacities, "sufficed", lambda *_: True)
    videos, queries = [VIDEO, SPIN[:2], SPIN], [QUERIES[:12], QUERIES[4:9], QUERIES[::3]]
    expected = list(map(partial(track, tiny), videos, queries, strict=True))
    batches.clear()
    monkeypatch.setattr(replay, "CAPTURED_AT", 2)
    assert_same(track(tiny, videos, queries), expected)
    assert batches[-4:] == [2] * 4 and not caplog.text
    assert any(
        key[-1] == 2 and graph.num_replays > 1 for key, graph in gpu._kept[tiny].replayer._graphs.items()
    )


def test_streams_with_unequal_numbers_of_points_stay_one_batch(tiny, batches, monkeypatch):
    for owner in ("slots", "gpu"):
        monkeypatch.setattr(f"retracker.backends.{owner}.GROUP_SIZE", 4)
    streams = BatchTracker(tiny, 3, image_size=32, subpixel=False)
    for tracker, num_points in zip(streams.trackers, (2, 2, 7), strict=True):
        tracker.add_queries(POINTS[:num_points])
    for image in VIDEO[:4]:
        streams.step([image] * 3)
    assert batches[-3:] == [3, 3, 3]
    streams.trackers[0].restore(streams.trackers[0].snapshot())


def test_a_batch_computes_in_the_precision_of_autocast():
    def layers(given):
        with torch.autocast("cpu", torch.bfloat16):
            rows = torch.nn.functional.linear(given.xy, torch.ones(2, 2), torch.ones(2))[None]
            return Queries(
                xy=rows, frame=torch.nn.functional.scaled_dot_product_attention(given.xy[None], rows, rows)
            )

    one = Queries(xy=torch.ones(3, 2), frame=torch.zeros(3))
    with sdpa_kernel(SDPBackend.MATH):
        first, _ = unstacked(for_each_video(layers)(stacked([one, one])))
        torch.testing.assert_close(first.tensors(), layers(one).tensors())


class Counting(TorchDispatchMode):
    count = 0

    def __torch_dispatch__(self, operator, _types, args=(), kwargs=None):
        self.count += not operator.is_view and operator is not torch.ops.aten._unsafe_view.default
        return operator(*args, **(kwargs or {}))


@pytest.mark.usefixtures("batches")
def test_eight_videos_take_hardly_more_operators_than_one(tiny, monkeypatch):
    def counted(backend, *arguments, run=gpu.GpuBackend._run, **named):
        with holding_constants(), counting:
            return run(backend, *arguments, **named)

    def count(num_videos):
        streams = BatchTracker(tiny, num_videos, image_size=32, group_size=2)
        for tracker in streams.trackers:
            tracker.add_queries(POINTS[1:3])
        for _ in range(2):
            streams.step([VIDEO[0]] * num_videos)
        with monkeypatch.context() as changes:
            counting.count = 0
            changes.setattr(gpu.GpuBackend, "_run", counted)
            streams.step([VIDEO[0]] * num_videos)
        return counting.count

    counting = Counting()
    assert 1000 < count(8) <= 1.2 * count(1)


@pytest.mark.parametrize("on_gpu", [False, True])
def test_streams_pause_and_fail_by_themselves(tiny, on_gpu, request):
    sizes = request.getfixturevalue("batches") if on_gpu else None
    streams, alone = BatchTracker(tiny, 3, group_size=8), OnlineTracker(tiny, group_size=8)
    for tracker in (*streams.trackers, alone):
        tracker.add_queries(POINTS[:4])
    streams.step(np.stack([VIDEO[0]] * 3))
    with pytest.warns(UserWarning, match="video 2: expected a frame of 128 x 128 px"):
        ahead, paused, failed = streams.step([VIDEO[1], None, FRAME])
    assert paused is None and isinstance(failed, ValueError)
    _, *later = streams.step([None, VIDEO[1], VIDEO[1]])
    assert sizes in (None, [3, 1, 2])
    alone.step(VIDEO[0])
    assert_same([ahead, *later], [alone.step(VIDEO[1])] * 3)


def test_one_bad_video_does_not_end_the_others(tiny, tmp_path):
    write_video(tmp_path / "good.mp4", [torch.from_numpy(x).permute(2, 0, 1) for x in VIDEO[:2]], 10)
    videos = [tmp_path / "missing.mp4", tmp_path / "good.mp4", VIDEO[:1]]
    with pytest.warns(UserWarning, match=r"video [02]: ") as warned:
        missing, good, short = track(tiny, videos, QUERIES[:2])
    assert isinstance(missing, OSError) and "after the end" in str(short) and len(warned) == 2
    assert warned[0].filename == __file__
    assert torch.equal(good.tracks, track(tiny, videos[1], QUERIES[:2]).tracks)


def test_each_video_may_have_its_own_names_and_rate(tiny):
    videos, queries = [VIDEO[:1]] * 2, [QUERIES[:3:2], QUERIES[:1]]
    first, second = track(tiny, videos, queries, names=[["nose", "tail"], ["ear"]], fps=[30, 60])
    assert (tuple(first.names), first.fps, tuple(second.names), second.fps) == (
        ("nose", "tail"),
        30,
        ("ear",),
        60,
    )
    assert [tuple(x.names) for x in track(tiny, videos, QUERIES[:3:2], names=["a", "b"])] == [("a", "b")] * 2


def test_the_predictors_batch_their_videos(tiny, batches, monkeypatch):
    for owner in ("slots", "gpu"):
        monkeypatch.setattr(f"retracker.backends.{owner}.GROUP_SIZE", 8)
    videos = torch.from_numpy(np.stack([VIDEO[:2], SPIN[:2]])).permute(0, 1, 4, 2, 3)
    offline, _ = CoTrackerPredictor(tiny)(videos, grid_size=2)
    predictor = CoTrackerOnlinePredictor(tiny)
    predictor(videos, is_first_step=True, grid_size=2)
    online, _ = predictor(videos)
    assert batches == [2] * 4 and not torch.equal(offline[0], offline[1])
    torch.testing.assert_close(online, offline, atol=ROUNDING, rtol=0)


@pytest.mark.parametrize("from_frame", [0, 1])
@pytest.mark.usefixtures("batches")
def test_a_group_is_halved_when_memory_runs_out_and_no_point_is_lost(tiny, from_frame, monkeypatch):
    def limited(net, config, capacities, inputs, run=gpu.with_report, **named):
        if len(inputs.births.born) > 4 and (inputs.state.network is not None or not from_frame):
            raise torch.OutOfMemoryError
        return run(net, config, capacities, inputs, **named)

    expected = track(tiny, VIDEO[:2], QUERIES[:7], group_size=8)
    monkeypatch.setattr(gpu, "with_report", limited)
    assert_same([track(tiny, VIDEO[:2], QUERIES[:7], group_size=8)], [expected])
