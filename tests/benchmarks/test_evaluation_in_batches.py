"""On NVIDIA's GPUs, ReTracker is evaluated on several videos at once."""

import threading
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest
from benchmarking import Toy, drift
from small_net import small_net
from traced_graphs import noted_batches

from retracker import track
from retracker.benchmarks.baselines import stay
from retracker.benchmarks.batches import Demand, Job, in_batches
from retracker.benchmarks.protocol import NamedMethod
from retracker.benchmarks.runner import Evaluation


@pytest.fixture(scope="module")
def small():
    return small_net()


def evaluation(folder, net, ours, sizes):
    def peer(video, queries):
        assert threading.current_thread() is threading.main_thread()
        return stay(video, queries)

    clips = [drift(n, num_frames=2 + n % 2, name=f"toy/{n}", size=size) for n, size in enumerate(sizes)]
    return Evaluation(
        benchmark=Toy(clips),
        methods=[
            NamedMethod(name="peer", method=peer),
            NamedMethod(name="ours", method=ours, net=lambda: net),
        ],
        directory=folder,
        indices=range(len(clips)),
        points_alone={},
        keep_predictions=False,
        identity={},
    )


def test_a_batch_has_the_scores_of_single_videos_and_is_not_done_again(tmp_path, small):
    def ours(video, queries):
        return track(small, video, queries, image_size=32, group_size=2)

    alone = evaluation(tmp_path / "alone", small, ours, [48] * 3)
    together, steps = replace(alone, directory=tmp_path / "together"), count()
    with noted_batches(most=1):
        alone.run(0, 1, lambda: None)
    with noted_batches(most=2) as sizes:
        together.run(0, 1, steps.__next__)
        together.benchmark.reads.clear()
        together.run(0, 1, steps.__next__)
    assert max(sizes) == 2 and next(steps) == 12 and not together.benchmark.reads
    for method in alone.methods:
        expected = alone.result(method).means["all"]
        assert together.result(method).means["all"] == pytest.approx(expected, nan_ok=True)


def test_times_add_up_to_that_of_the_batch_without_reading(tmp_path, small, monkeypatch):
    def read(index):
        clock.append(100)
        return run.benchmark.clips[index]

    def fill_and_compute(_backend, jobs, _num_places):
        begun = list(jobs)
        clock.append(6)
        yield from enumerate(job() for job in begun)

    clock, run = [], evaluation(tmp_path, small, stay, [48] * 3)
    monkeypatch.setattr(run.benchmark, "read", read)
    monkeypatch.setattr("retracker.benchmarks.runner.time", SimpleNamespace(perf_counter=lambda: sum(clock)))
    monkeypatch.setattr("retracker.backends.gpu.GpuBackend.together", fill_and_compute)
    with noted_batches():
        run.run(0, 1, lambda: None)
    assert run.result(run.methods[1]).per_second == pytest.approx(7 / 6)


def test_videos_that_have_begun_are_finished_before_an_error_is_raised(tmp_path, small):
    def ours(video, queries):
        if len(video) == 3:
            raise ValueError("a bad one")
        return stay(video, queries)

    with noted_batches(), pytest.raises(ValueError, match="a bad one"):
        evaluation(tmp_path, small, ours, [48] * 3).run(0, 1, lambda: None)
    assert sorted(path.stem for path in tmp_path.glob("items/ours/*")) == ["00000", "00002"]


def test_a_video_is_read_when_a_place_is_free_and_an_unlike_one_waits(small):
    def jobs():
        for n, demand in enumerate(demands):
            assert n - len(ended) <= 1
            yield Job(n, lambda: len(ended), demand)
        raise OSError("unreadable")

    ended = {}
    demands = [Demand((8, 8), 1, 0)] * 3 + [Demand((8, 9), 1, 0)] * 2 + [Demand((8, 9), 1, 2**30)] * 2
    with noted_batches(most=2), pytest.raises(OSError, match="unreadable"):
        ended.update(in_batches([small], jobs()))
    assert len(ended) == 7 and ended[3] >= 3 and ended[5] >= 5
