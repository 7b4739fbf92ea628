"""The rate at which frames were taken, which for slow motion and time-lapse is not that of playback."""

import re
import warnings
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import pairwise
from math import inf
from pathlib import Path

ANDROID_TAG = "com.android.capture.fps"
# Ordinary recordings have that tag too, and fall short of its rate in dim light, but they have sound.
MIN_SLOW_FPS = 90.0  # from this rate on, a recording with sound may be slow motion
SAME_RATE = 1.1  # rates within this factor of each other are taken for the same
TAIL_BYTES = 2**16  # at the end of a file, in which Sony's and Samsung's cameras describe the recording
SAMSUNG_SLOW = frozenset({0x0890, 0x0B00})  # the types of the records SlowMotion_Data, Super_SlowMotion_Data
UNKNOWN_FPS = 25.0  # at which frames without a rate are played; nothing is measured by it
WATCHABLE_FPS = (5.0, 60.0)  # image sequences are played in real time if their rate is in this range


class Clock:
    """Gives a video's frames times that increase strictly, from the timestamps that its file may have."""

    def __init__(self, step_s: float, longest_gap_s: float) -> None:
        self._step_s = step_s
        self._longest_gap_s = longest_gap_s
        self._time: float | None = None
        self._last_stamp = 0.0
        self._shift = 0.0

    def advance(self, stamp: float | None) -> float:
        """The time of the next frame, in s."""
        if self._time is None:
            self._time = stamp or 0.0
        elif stamp is None:
            self._time += self._step_s
        else:
            if not 0 <= stamp - self._last_stamp <= self._longest_gap_s:  # another recording begins
                self._shift = self._time + self._step_s - stamp
            # A tenth of a step later is soon enough for the next frame to be on time.
            self._time = max(stamp + self._shift, self._time + self._step_s / 10)
        self._last_stamp = self._last_stamp if stamp is None else stamp
        return self._time


def check_fps(fps: float | int, name: str = "fps") -> float:
    """Return a rate that a user stated; raises a ValueError that starts with ``name`` if it is none."""
    if not 0 < fps < inf:
        raise ValueError(f"{name}: expected a positive number of frames per second, got {fps:g}")
    return float(fps)


def stored_slowdown(path: Path, tags: Mapping[str, str], playback_fps: float, *, has_sound: bool) -> float:
    """How many times slower than real time a video plays, as its camera noted; 1 if it noted nothing.

    Warns of slow motion whose rate is not noted.
    """
    slowdown = _sony_slowdown(path)
    with suppress(KeyError, ValueError):
        capture_fps = check_fps(float(tags[ANDROID_TAG]))
        if capture_fps >= MIN_SLOW_FPS or not has_sound:
            slowdown = capture_fps / playback_fps
    if not is_same_rate(slowdown, 1.0):
        return slowdown
    if lacks_capture_rate(path, playback_fps):
        problem = "is slow motion, but does not store the rate at which it was filmed"
        remedy = "times and speeds are right only with --fps (fps= in Python), and only in the slow part"
        warnings.warn(f"{path}: {problem}; {remedy}", stacklevel=1)
    return 1.0


def lacks_capture_rate(path: Path, fps: float) -> bool:
    """Whether a Samsung phone marked a video as slow motion, although ``fps`` is an ordinary rate."""
    tail = _tail(path) if fps < MIN_SLOW_FPS else b""
    if not tail.endswith(b"SEFT"):
        return False
    # The trailer's index: a version and a count, then 12 bytes for each record, then its own length.
    entries = tail.rpartition(b"SEFH")[2][8:-8]
    types = {int.from_bytes(entries[at : at + 2], "little") for at in range(2, len(entries), 12)}
    return not types.isdisjoint(SAMSUNG_SLOW)


def usual_rate(times: Iterable[float], nominal_fps: float) -> float:
    """The rate of frames that are shown at these times, where none is dropped or held."""
    steps = sorted(after - before for before, after in pairwise(sorted(set(times))))
    if not steps:
        return nominal_fps
    fps = 1 / steps[len(steps) // 4]  # not the median: every other step may span a dropped frame
    return nominal_fps if is_same_rate(nominal_fps, fps) else fps  # timestamps are rounded, and jitter


def is_same_rate(fps: float, other: float) -> bool:
    return 1 / SAME_RATE < fps / other < SAME_RATE


def is_watchable(fps: float) -> bool:
    slowest, fastest = WATCHABLE_FPS
    return slowest <= fps <= fastest


def _sony_slowdown(path: Path) -> float:
    """The factor of "slow and quick" recordings, from the XML at the end of the file or beside it."""
    for file in (path, path.with_name(f"{path.stem}M01.XML")):
        with suppress(LookupError, ValueError):
            [attributes] = re.findall(rb"<VideoFrame ([^>]*)>", _tail(file))
            rates = dict(re.findall(rb'(capture|format)Fps="([\d.]+)', attributes))
            return check_fps(float(rates[b"capture"])) / check_fps(float(rates[b"format"]))
    return 1.0


def _tail(path: Path) -> bytes:
    """The end of a file; empty if it cannot be read."""
    with suppress(OSError), path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - TAIL_BYTES))
        return file.read()
    return b""
