"""Live tracking takes the latest frame, counts the others, and passes on the errors of reading."""

import runpy
import sys
import threading
import weakref
from itertools import cycle
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from retracker.media.video_writer import write_video
from retracker.tracking.live import LiveTracker
from retracker.tracking.online import OnlineTracker

EXAMPLE = Path(__file__).parents[2] / "examples" / "camera.py"
SOON = 60.0  # s: only a test that fails waits so long


class Bursts:
    """Frames that come in bursts: ``go`` returns when the next one is there."""

    def __init__(self, video, sizes):
        self._video, self._sizes = video, sizes
        self._go, self._came = threading.Semaphore(0), threading.Semaphore(0)

    def __iter__(self):
        frames = iter(self._video)
        for size in self._sizes:
            assert self._go.acquire(timeout=SOON)
            for _ in range(size):
                yield next(frames)
            self._came.release()

    def go(self):
        self._go.release()
        assert self._came.acquire(timeout=SOON)


@pytest.fixture
def tracker(model):
    tracker = OnlineTracker(model)
    tracker.add_queries([[20.0, 30.0]])
    return tracker


def test_the_latest_frame_of_each_burst_is_tracked_and_the_others_are_counted(model, tracker, sample):
    source, other, ids = Bursts(sample.video, [1, 3, 2]), OnlineTracker(model), []
    other.add_queries([[20.0, 30.0]])
    with LiveTracker(tracker, source) as live:
        answers = iter(live)
        for t, dropped in ((0, 0), (3, 2), (5, 1)):
            source.go()
            answer = next(answers)
            assert torch.equal(answer.frame, sample.video[t]) and answer.dropped == dropped
            assert torch.equal(answer.found.tracks[:1], other.step(sample.video[t]).tracks)
            ids.append(answer.found.ids.tolist())
            live.tracker.add_queries([[9.0, 9.0]])  # points come and go between frames
        assert next(answers, None) is None
    assert ids == [[0], [0, 1], [0, 1, 2]]
    report = live.report()
    assert (report.captured, report.tracked, report.dropped) == (6, 3, 3)
    assert str(report).startswith("tracked 3 of 6 frames (3 dropped)")


def test_latency_runs_from_when_a_frame_came_to_its_answer(tracker, sample):
    source, clock = Bursts(sample.video, [1] * 5), Mock()
    with LiveTracker(tracker, source, clock=clock) as live:
        answers = iter(live)
        assert live.report().latency_s is None
        for t, wait in enumerate((0.1, 0.2, 0.3, 0.4, 1.4)):
            clock.return_value = 10.0 * t
            source.go()
            clock.return_value += wait
            assert next(answers).latency_s == pytest.approx(wait)
    report = live.report()
    assert report.latency_s == pytest.approx(0.3)
    assert report.latency_late_s == pytest.approx(1.2)  # 95 % of the way through five values, interpolated
    assert report.fps == pytest.approx(4 / 41.3)
    assert "latency 300 ms (95th percentile 1200 ms)" in str(report)


def test_one_frame_is_held_however_many_come(tracker, sample):
    alive, most = [], []

    def frames():
        for t in range(60):
            frame = sample.video[t % 6].clone()
            alive.append(weakref.ref(frame))
            yield frame
            del frame
            most.append(sum(one() is not None for one in alive))

    with LiveTracker(tracker, frames()) as live:
        assert len(list(live)) == live.report().tracked
    assert max(most) <= 3  # one waits, one is tracked, one is in the hands of this test
    assert live.report().captured == 60 == live.report().tracked + live.report().dropped


def test_an_error_on_either_side_ends_both(tracker, sample):
    def broken():
        yield from sample.video[:2]
        raise OSError("the cable is out")

    with LiveTracker(tracker, broken()) as live, pytest.raises(OSError, match="the cable is out"):
        list(live)
    assert live.report().captured == 2 == live.report().tracked + live.report().dropped
    live = LiveTracker(tracker, cycle([torch.zeros(3, 64, 64)]))  # of a type that trackers refuse
    with pytest.raises(ValueError, match="uint8"), live:
        next(iter(live))
    assert not live._thread.is_alive()


def test_silence_is_an_error_and_so_is_not_entering(tracker, sample):
    source = Bursts(sample.video, [1])
    with LiveTracker(tracker, source, patience_s=0.05) as live:
        with pytest.raises(TimeoutError, match=r"no frame for 0\.05 s"):
            next(iter(live))
        source.go()
    with pytest.raises(ValueError, match="expected `with"):
        next(iter(LiveTracker(tracker, source)))


def test_the_example_runs_on_a_file_and_names_one_that_is_missing(sample, tmp_path, monkeypatch, capsys):
    write_video(tmp_path / "clip.mp4", sample.video.repeat(4, 1, 1, 1), fps=25)
    monkeypatch.setattr(sys, "argv", ["camera.py", str(tmp_path / "clip.mp4")])
    runpy.run_path(str(EXAMPLE))
    *frames, last = capsys.readouterr().out.splitlines()
    assert frames and all("points seen" in line for line in frames)
    assert last.startswith(f"tracked {len(frames)} of 24 frames")
    monkeypatch.setattr(sys, "argv", ["camera.py", str(tmp_path / "nowhere.mp4")])
    with pytest.raises(SystemExit, match=r"camera.py: .*nowhere\.mp4"):
        runpy.run_path(str(EXAMPLE))
