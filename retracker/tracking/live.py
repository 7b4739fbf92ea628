"""Tracking a live stream in real time: the tracker always takes the latest frame, and drops the others."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Self

import numpy as np
from jaxtyping import Int
from torch import Tensor

from retracker.tracking.online import OnlineTracker
from retracker.types import FrameTracks

REPORT_WINDOW = 1000  # latency and speed are reported over this many recent frames
PATIENCE_S = 15.0  # how long to wait for a frame by default

Frame = Tensor | np.ndarray
Frames = Iterable[Frame | tuple[float, Frame]]
Clock = Callable[[], float]  # returns the time in seconds


@dataclass(frozen=True, kw_only=True)
class LiveAnswer:
    """A tracked frame and the positions of the points in it."""

    frame: Frame
    found: FrameTracks
    latency_s: float  # from the frame's arrival until it was tracked
    dropped: int  # frames dropped since the previous answer


@dataclass(frozen=True, kw_only=True)
class LiveReport:
    """How well a live tracker keeps up. Every captured frame was tracked or dropped, or is still waiting."""

    captured: int
    tracked: int
    dropped: int
    latency_s: float | None  # median; None before the first frame
    latency_late_s: float | None  # 95th percentile
    fps: float | None  # tracked frames per second; None before the second frame

    def __str__(self) -> str:
        counts = f"tracked {self.tracked} of {self.captured} frames ({self.dropped} dropped)"
        if self.fps is None or self.latency_s is None or self.latency_late_s is None:
            return counts
        latency = f"{1000 * self.latency_s:.0f} ms (95th percentile {1000 * self.latency_late_s:.0f} ms)"
        return f"{counts}, {self.fps:.1f} frames/s, latency {latency}"


class FrameGrabber:
    """A context manager that reads frames, or (time, frame) pairs, in a thread and keeps only the latest."""

    def __init__(
        self, frames: Frames, patience_s: float | int = PATIENCE_S, clock: Clock = time.monotonic
    ) -> None:
        self.captured = 0
        self.dropped = 0
        self._patience_s = patience_s
        self._clock = clock
        self._thread = threading.Thread(target=self._read, args=(frames,), name="frames", daemon=True)
        self._changed = threading.Condition()
        self._waiting: tuple[Frame, float] | None = None  # the latest frame and its arrival time
        self._ended = False
        self._error: BaseException | None = None

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._changed:
            if self._waiting is not None:
                self.dropped += 1
            self._waiting = None
            self._ended = True
        self._thread.join(self._patience_s)

    def latest(self) -> Iterator[tuple[Frame, float, int]]:
        """Yield the latest frame, its arrival time in seconds, and the total number of dropped frames.

        Raises any error that occurred while reading, and TimeoutError after ``patience_s`` without a frame.
        """
        if self._thread.ident is None:
            raise ValueError(f"expected `with {type(self).__name__}(...) as live`: nothing is read before")
        while True:
            with self._changed:
                if not self._changed.wait_for(lambda: self._waiting or self._ended, self._patience_s):
                    raise TimeoutError(f"no frame for {self._patience_s:g} s")
                waiting = self._waiting
                self._waiting = None
                dropped = self.dropped
            if waiting is None:
                break
            frame, arrival = waiting
            yield frame, arrival, dropped
        if self._error is not None:
            raise self._error

    def _read(self, frames: Frames) -> None:
        try:
            for item in frames:
                # The source may reuse its buffer while this frame is being tracked.
                frame = copy_of(item[1] if isinstance(item, tuple) else item)
                with self._changed:
                    if self._ended:
                        return
                    self.captured += 1
                    if self._waiting is not None:
                        self.dropped += 1
                    self._waiting = frame, self._clock()
                    self._changed.notify_all()
        except BaseException as error:  # noqa: BLE001 -- raised again in the thread that takes the frames
            self._error = error
        with self._changed:
            self._ended = True
            self._changed.notify_all()


class LiveTracker(FrameGrabber):
    """Tracks the latest frame of a stream as fast as it can. Iterate over it inside a ``with`` block.

    ``frames`` yields frames as ``tracker.step`` takes them, or (time, frame) pairs as a camera does.
    Iterating raises any error that occurred while reading, and TimeoutError after ``patience_s`` seconds
    without a frame. Between answers, ``add_queries`` begins points in the frame that was just answered, and
    ``tracker`` removes points, or begins them in the next frame, which may be much later.
    """

    def __init__(
        self,
        tracker: OnlineTracker,
        frames: Frames,
        patience_s: float | int = PATIENCE_S,
        clock: Clock = time.monotonic,
    ) -> None:
        super().__init__(frames, patience_s, clock)
        self.tracker = tracker
        self._answered: Frame | None = None  # a copy, since callers draw on the frames of their answers
        self._tracked = 0
        self._dropped_before = 0  # the total at the previous answer
        self._timings: deque[tuple[float, float]] = deque(maxlen=REPORT_WINDOW)  # (arrived, answered)

    def __iter__(self) -> Iterator[LiveAnswer]:
        for frame, arrival, dropped in self.latest():
            tracks = self.tracker.step(frame)
            now = self._clock()
            self._tracked += 1
            self._timings.append((arrival, now))
            newly_dropped = dropped - self._dropped_before
            self._dropped_before = dropped
            self._answered = copy_of(frame)
            yield LiveAnswer(frame=frame, found=tracks, latency_s=now - arrival, dropped=newly_dropped)

    def add_queries(self, points_xy: Tensor | np.ndarray | Sequence) -> Int[Tensor, " N"]:
        """Track points (N, 2) of the frame that was just answered, or of the first; returns their ids."""
        if self._answered is None:
            return self.tracker.add_queries(points_xy)
        return self.tracker.add_late_queries(points_xy, self._answered)

    def report(self) -> LiveReport:
        """Summarise the latency, speed and dropped frames so far."""
        latencies = [answered - arrival for arrival, answered in self._timings]
        duration = self._timings[-1][1] - self._timings[0][1] if latencies else 0.0
        with self._changed:
            return LiveReport(
                captured=self.captured,
                tracked=self._tracked,
                dropped=self.dropped,
                latency_s=median(latencies) if latencies else None,
                latency_late_s=float(np.quantile(latencies, 0.95)) if latencies else None,
                fps=(len(latencies) - 1) / duration if duration > 0 else None,
            )


def copy_of(frame: Frame) -> Frame:
    return frame.clone() if isinstance(frame, Tensor) else np.array(frame)
