"""A replayed frame gives the tracks of the plain one, or leads back to it. A tape plays the CUDA graphs."""

import gc
import weakref
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from dataclasses import dataclass, replace
from itertools import count

import pytest
import torch
from small_net import small_dino_net
from test_gpu import POINTS, QUERIES, VIDEO
from torch._subclasses.fake_tensor import FakeTensorMode
from traced_graphs import TracedGraphs, as_on_cuda

from retracker import Cover, OnlineTracker, load, track
from retracker.backends import gpu, replay
from retracker.backends.capacities import Capacities
from retracker.backends.replay import Replayer, batch_size
from retracker.geometry.coords import holding_constants, vector
from retracker.types import TensorStruct


@dataclass(frozen=True)
class Numbers(TensorStruct):
    values: torch.Tensor


def doubled(given):
    return Numbers(2 * given.values)


def results(replayer, function, num_calls=5, size=3):
    """Of the numbers of the calls; they are read only after the last."""
    outputs = [
        replayer.run("f", function, [Numbers(torch.full((size,), float(n)))]) for n in range(num_calls)
    ]
    return [output.values[0].item() for [output] in outputs]


def test_a_function_that_comes_again_is_replayed_and_its_results_are_kept(caplog):
    calls = count()
    replayer = Replayer(TracedGraphs(), fuse=False)
    assert results(replayer, lambda x: (next(calls), doubled(x))[1], 9) == list(range(0, 18, 2))
    assert next(calls) == 5  # twice plainly, to warm up, to capture, and to compare
    assert replayer.way == "replayed" and not caplog.text


@pytest.mark.parametrize(
    ("function", "why"),
    [
        (lambda x: Numbers(x.values + x.values[0].item()), "waits for the device"),
        (lambda x: Numbers(x.values + x.values.tolist()[0]), "differ from those of the plain step"),
    ],
)
def test_what_no_graph_can_hold_runs_plainly_after_one_line(function, why, caplog):
    replayer = Replayer(TracedGraphs(), fuse=False)
    assert results(replayer, function) == [0, 2, 4, 6, 8]
    [line] = caplog.messages
    assert replayer.way == "plain" and "run plainly" in line and why in line


@pytest.mark.parametrize(
    "compiled", [lambda *_: 1 / 0, lambda *_: lambda x: [3 * x]], ids=["fails", "is wrong"]
)
def test_a_graph_that_cannot_be_fused_is_replayed_without_that(compiled, monkeypatch, caplog):
    monkeypatch.setattr(replay, "FUSED_AT", 2)
    monkeypatch.setattr("torch._inductor.compile", compiled)
    replayer = Replayer(TracedGraphs(), fuse=True)
    assert results(replayer, doubled, 10) == list(range(0, 20, 2))
    [line] = caplog.messages
    assert replayer.way == "replayed" and "cannot be fused" in line


def test_a_graph_that_does_not_fit_into_memory_costs_no_line_and_no_other_graph_for_good(caplog):
    def capture(function, inputs):
        if len(inputs.values) > 3:
            raise torch.OutOfMemoryError
        return TracedGraphs().capture(function, inputs)

    recorder = TracedGraphs()
    recorder.capture = capture
    replayer = Replayer(recorder, fuse=False)
    assert all(results(replayer, doubled, 9, size) == list(range(0, 18, 2)) for size in (3, 4, 3))
    assert len(replayer._graphs) == 1 and not caplog.text


def test_memory_does_not_grow_with_the_sizes_that_were_seen(monkeypatch):
    monkeypatch.setattr(replay, "MOST_GRAPHS", 4)
    monkeypatch.setattr(replay, "MOST_COUNTED", 6)
    replayer = Replayer(TracedGraphs(), fuse=False)
    for size in range(1, 40):
        results(replayer, doubled, num_calls=3 if size < 20 else 1, size=size)
        assert len(replayer._graphs) <= 4 and len(replayer._num_plain_calls) <= 6


def test_graphs_that_are_no_longer_used_do_not_pile_up(monkeypatch):
    monkeypatch.setattr(replay, "KEPT_BYTES", 0)
    replayer = Replayer(TracedGraphs(), fuse=False)
    for name in range(20):
        for _ in range(2):
            replayer.run(name, doubled, [Numbers(torch.ones(3))])
        assert 0 < len(replayer._graphs) <= replay.MOST_COPIES and len(replayer._inputs) == 1


def test_what_was_fused_is_not_compiled_again_after_its_graph_was_dropped(monkeypatch):
    traces = []
    monkeypatch.setattr(replay, "FUSED_AT", 2)
    monkeypatch.setattr("torch._inductor.compile", lambda trace, _: traces.append(trace) or trace)
    replayer = Replayer(TracedGraphs(), fuse=True)
    for _ in range(2):
        assert results(replayer, doubled, 7) == list(range(0, 14, 2))
        assert [graph.way for graph in replayer._graphs.values()] == [replay.FUSED] and replayer.release()
    assert len(traces) == 1


def test_threads_that_meet_a_failure_together_all_go_on(caplog):
    replayer = Replayer(TracedGraphs(), fuse=False)
    with ThreadPoolExecutor(4) as pool:
        found = pool.map(results, [replayer] * 4, [lambda x: Numbers(x.values + x.values[0].item())] * 4)
    assert list(found) == [[0, 2, 4, 6, 8]] * 4 and len(caplog.messages) == 1


def test_batches_come_in_few_sizes():
    assert [batch_size(n) for n in range(1, 14)] == [1, 2, 3, 4, 6, 6, 8, 8, 12, 12, 12, 12, 16]


def test_a_graph_holds_the_constants_that_it_reads():
    with holding_constants() as held:
        kept = weakref.ref(vector(torch.device("cpu"), -1.5))
    for number in range(300):
        vector(torch.device("cpu"), number, 0.5)
    assert [kept()] == held


@pytest.fixture(scope="module")
def tiny():
    net = load("tiny")
    net.image_size = 64
    return net


@pytest.fixture(autouse=True)
def on_cuda(monkeypatch):
    """With one choice of capacities, so that few frames reach a replay."""
    monkeypatch.setattr(Capacities, "of", lambda *_: (4, 2, 2, 2, 2, 2))
    monkeypatch.setattr(Capacities, "sufficed", lambda *_: True)
    with as_on_cuda():
        yield


def plainly(work):
    with as_on_cuda(recorder=lambda _: None):
        return work()


def num_replays(net):
    """Of the stages, after the first of each graph, whose result is not used."""
    graphs = gpu._kept[net].replayer._graphs
    return sum(max(0, x.num_replays - 1) for (((work, *_), _), *_), x in graphs.items() if work == gpu.STAGES)


def streamed(net, first=0):
    """A point comes in each frame, another goes, and the tracker is replaced by its snapshot."""
    tracker, tracks = OnlineTracker(net, group_size=8), []
    tracker.add_queries(POINTS[first : first + 4])
    for t, image in enumerate(VIDEO):
        tracker.add_queries(POINTS[None, 8 + t])
        tracks.append(tracker.step(image))
        tracker.remove_queries([t + 1])
        if t == 3:
            snapshot, tracker = tracker.snapshot(), OnlineTracker(net)
            tracker.restore(snapshot)
    return [x.tensors() for x in tracks]


def test_two_threads_share_the_graphs_while_points_come_and_go(tiny, caplog):
    with ThreadPoolExecutor(2) as pool:
        actual = list(pool.map(streamed, [tiny] * 2, [0, 4]))
    assert num_replays(tiny) >= 5 and not caplog.text
    torch.testing.assert_close(actual, plainly(lambda: [streamed(tiny, 0), streamed(tiny, 4)]))


def test_a_cover_is_replayed_while_dino_skips_frames(caplog):
    def covered():
        still = [VIDEO[0]] * 6
        return track(net, still, Cover(4), image_size=32, group_size=8, config={"dino.every": 2}, fps=1).xy

    net = small_dino_net()
    actual = covered()
    assert num_replays(net) and not caplog.text
    torch.testing.assert_close(actual, plainly(covered))


def test_a_trace_of_the_whole_step_gives_the_tracks_of_later_frames(tiny, monkeypatch, caplog):
    """The trace stands for what Inductor makes of it. Keyframes make a pass in each direction."""
    traces = []
    monkeypatch.setattr(replay, "FUSED_AT", 2)
    monkeypatch.setattr("torch._inductor.compile", lambda trace, _: traces.append(trace) or trace)
    net = deepcopy(tiny)
    net.is_frozen = True

    def tracked():
        queries = torch.cat([QUERIES[:8:2], torch.tensor([[5.0, 100, 40]])])
        return track(net, VIDEO, queries, names=["a", "b", "c", "d", "a"], group_size=8).tensors()

    actual = tracked()
    graphs = gpu._kept[net].replayer._graphs.values()
    assert len(traces) == 2 and sum(x.way is replay.FUSED and x.num_replays > 1 for x in graphs) == 2
    assert not caplog.text
    torch.testing.assert_close(actual, plainly(tracked))


def test_the_step_runs_whole_on_fake_tensors(tiny, monkeypatch):
    given, usual = [], gpu.with_report
    monkeypatch.setattr(gpu, "with_report", lambda *x, **named: given.append(x) or usual(*x, **named))
    plainly(lambda: track(tiny, VIDEO[:3], QUERIES[:8], group_size=8))
    net, config, capacities, inputs = given[-1]
    inputs = replace(inputs, births=replace(inputs.births, any_born=True))

    def step(*tensors):
        return usual(net, config, capacities, inputs.with_tensors(tensors), with_stages=True).report

    with torch.no_grad(), FakeTensorMode(allow_non_fake_inputs=True) as fake:
        report = step(*map(fake.from_tensor, inputs.map(torch.clone).tensors()))
    assert report.shape == (6 + 8 * (5 + 12),)


def test_large_graphs_are_dropped_when_the_last_tracker_rests(tiny, monkeypatch):
    monkeypatch.setattr(gpu, "KEPT_BYTES", 0)
    first, second = OnlineTracker(tiny), OnlineTracker(tiny)
    for tracker in (first, second):
        tracker.encode(VIDEO[0])
    graphs = gpu._kept[tiny].replayer._graphs
    first.reset()
    assert graphs
    second.reset()
    assert not graphs


def test_graphs_are_shared_until_the_model_changes_and_end_with_it(tiny):
    net = deepcopy(tiny)
    kept = OnlineTracker(net).backend._kept
    assert OnlineTracker(net).backend._kept is kept
    for change in (lambda x: setattr(x.choice, "sure", 0.1), lambda x: x.verifier.double()):
        change(net)
        kept, before = OnlineTracker(net).backend._kept, kept
        assert kept is not before
    del net
    gc.collect()
    assert not gpu._kept
