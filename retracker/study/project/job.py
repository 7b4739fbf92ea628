"""A run of the tracker as a page sees it: its status, its speed, and the frames that are done."""

from concurrent.futures import Future
from threading import Event
from time import monotonic
from typing import Any

from retracker.study.errors import UserError
from retracker.study.project.points import track_json

POLL_TIMEOUT_S = 5.0  # a page polls more often; in a hidden tab once a second
MAX_SENT_FRAMES = 200  # in one response
RATE_FRAMES = 20  # over which the frame rate is measured
COMPILING_FRAMES = 3  # after so many frames, all kernels have been compiled


class Job:
    """One run of the tracker in ``total`` steps: the worker appends to it, and requests read it.

    A step is a frame in one pass, and there may be several passes. ``compiling`` is set while the tracker is.
    """

    def __init__(self, total: int, compiling: Event | None = None) -> None:
        self.future: Future[None] = Future()  # completed by the worker
        self.stopped = False
        self.cuts: frozenset[int] = frozenset()  # the first frames after hard cuts
        self._total, self._polled = total, monotonic()
        self._frames: list[tuple[float, dict[str, Any]]] = []  # when each was done (s), and its tracks
        self._numbers: set[int] = set()  # of the frames that were tracked
        self._pass = "tracking", 0, total  # what it does, its first step, and its length
        self._compiling = compiling or Event()

    @property
    def active(self) -> bool:
        return not self.future.done()

    @property
    def watched(self) -> bool:
        """Whether a page has polled it recently."""
        return monotonic() - self._polled < POLL_TIMEOUT_S

    @property
    def outcome(self) -> tuple[str, str | None]:
        """Its condition, and why it has failed."""
        if self.active:
            return "running" if self.future.running() else "waiting", None
        if self.future.cancelled() or (error := self.future.exception()) is None:
            return "cancelled" if self.stopped else "done", None
        if isinstance(error, UserError):
            return "failed", str(error)
        return "failed", f"tracking failed ({type(error).__name__})"

    @property
    def share(self) -> float:
        return len(self._frames) / max(1, self._total)

    def cancel(self) -> None:
        """End before the next frame; what was tracked stays."""
        self.stopped = True
        self.future.cancel()

    def expect(self, num_frames: int) -> None:
        """Set how many frames are still to come."""
        self._total = len(self._frames) + num_frames

    def begin_pass(self, activity: str, num_frames: int, done: int = 0) -> None:
        """Begin a pass, of which an earlier job may have ``done`` some frames."""
        self._pass = activity, len(self._frames) - done, num_frames

    def advance(self, found: dict[str, Any]) -> None:
        """Record the ``entries`` of ``TRACK`` that the points of some ``ids`` have in frame ``t``."""
        self._frames.append((monotonic(), found))
        self._numbers.add(found["t"])
        if len(self._frames) >= COMPILING_FRAMES:
            self._compiling.clear()

    def poll(self, since: int) -> dict[str, Any]:
        """Status, speed, and the tracks from the ``since``-th finished frame on."""
        self._polled = monotonic()
        condition, message = self.outcome  # before the frames: once it says done, all of them are there
        found = [
            {"t": one["t"], "ids": one["ids"], **track_json(one["entries"])}
            for _, one in self._frames[since : since + MAX_SENT_FRAMES]
        ]
        activity, first_step, length = self._pass
        done, times = len(self._frames), [time for time, _ in self._frames[-RATE_FRAMES:]]
        rate = (len(times) - 1) / max(times[-1] - times[0], 1e-6) if len(times) > 1 else None
        return {
            "condition": condition,
            "error": message,
            "found": found,
            "next": since + len(found),
            "cuts": sorted(self.cuts),
            "done": done,
            "total": self._total,
            "activity": "compiling" if self._compiling.is_set() else activity,
            "is_cancelling": self.stopped and condition == "running",
            "pass": [min(done - first_step, length), length],
            "frames_tracked": len(self._numbers),
            "per_second": rate,
            "seconds_left": rate and (self._total - done) / rate,
        }
