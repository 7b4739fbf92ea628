"""Tracking a live stream: frames that arrive while one is tracked are dropped, all but the latest."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from statistics import median
from typing import Self

import numpy as np
from torch import Tensor

from retracker.tracking.online import OnlineTracker
from retracker.types import FrameTracks

REPORT_WINDOW = 1000  # latest frames, over which latency and speed are reported
PATIENCE_S = 15.0

Frame = Tensor | np.ndarray
Frames = Iterable[Frame | tuple[float, Frame]]
Clock = Callable[[], float]  # s


@dataclass(frozen=True, kw_only=True)
class LiveAnswer:
    """One frame and where the points are in it."""

    frame: Frame
    found: FrameTracks
    latency_s: float  # from the frame's arrival until it was tracked
    dropped: int  # frames since the previous answer


@dataclass(frozen=True, kw_only=True)
class LiveReport:
    """How a live tracker keeps up. Every captured frame was tracked or dropped, or is still waiting."""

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
    """Reads frames, or (time, frame) pairs, in a thread inside ``with``, and keeps only the latest."""

    def __init__(
        self, frames: Frames, patience_s: float | int = PATIENCE_S, clock: Clock = time.monotonic
    ) -> None:
        self.captured = self.dropped = 0
        self._patience_s, self._clock = patience_s, clock
        self._thread = threading.Thread(target=self._read, args=(frames,), name="frames", daemon=True)
        self._changed = threading.Condition()
        self._waiting: tuple[Frame, float] | None = None  # and its arrival time
        self._ended = False
        self._error: BaseException | None = None

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._changed:
            self.dropped += self._waiting is not None
            self._ended, self._waiting = True, None
        self._thread.join(self._patience_s)

    def latest(self) -> Iterator[tuple[Frame, float, int]]:
        """Yield the latest frame, its arrival time (s), and how many have been dropped in all.

        Raises the error that ended reading, and TimeoutError after ``patience_s`` without a frame.
        """
        if self._thread.ident is None:
            raise ValueError(f"expected `with {type(self).__name__}(...) as live`: nothing is read before")
        while True:
            with self._changed:
                if not self._changed.wait_for(lambda: self._waiting or self._ended, self._patience_s):
                    raise TimeoutError(f"no frame for {self._patience_s:g} s")
                waiting, self._waiting, dropped = self._waiting, None, self.dropped
            if waiting is None:
                break
            yield *waiting, dropped
        if self._error is not None:
            raise self._error

    def _read(self, frames: Frames) -> None:
        try:
            for item in frames:
                frame = item[1] if isinstance(item, tuple) else item
                # A source may write each frame into the same memory, also while this one is tracked.
                frame = frame.clone() if isinstance(frame, Tensor) else np.array(frame)
                with self._changed:
                    if self._ended:
                        return
                    self.captured += 1
                    self.dropped += self._waiting is not None
                    self._waiting = frame, self._clock()
                    self._changed.notify_all()
        except BaseException as error:  # noqa: BLE001 -- raised again in the thread that takes the frames
            self._error = error
        with self._changed:
            self._ended = True
            self._changed.notify_all()


class LiveTracker(FrameGrabber):
    """Tracks the latest frame of a stream, as fast as it can: iterate over it inside ``with``.

    ``frames`` yields frames as ``tracker.step`` takes them, or (time, frame) pairs, as a camera does.
    Iterating raises the errors of reading, and TimeoutError after ``patience_s`` without a frame. Between
    answers, ``tracker`` adds and removes points.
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
        self._tracked = self._dropped_before = 0
        self._timings: deque[tuple[float, float]] = deque(maxlen=REPORT_WINDOW)  # arrival and answer, s

    def __iter__(self) -> Iterator[LiveAnswer]:
        for frame, arrival, dropped in self.latest():
            found, now = self.tracker.step(frame), self._clock()
            self._tracked += 1
            self._timings.append((arrival, now))
            skipped, self._dropped_before = dropped - self._dropped_before, dropped
            yield LiveAnswer(frame=frame, found=found, latency_s=now - arrival, dropped=skipped)

    def report(self) -> LiveReport:
        """Latency, speed and dropped frames so far."""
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
