"""Where a video's key frames are. It is remembered, so that reading a video backward takes linear time."""

from bisect import bisect_right
from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise
from pathlib import Path

import numpy as np

KEPT_VIDEOS = 16
PAUSE = 1.5  # of the usual step between frames
FINE_TICKS = 10  # in the usual step: with more, no camera takes two frames one tick apart


@dataclass(frozen=True)
class SeekTable:
    """A video's first frames, or all of them. It is empty where their numbers are not certain."""

    times: tuple[int, ...] = ()  # the presentation time of each, in the stream's ticks
    keys: tuple[int, ...] = ()  # the numbers of the key frames

    @classmethod
    def of(cls, frames: list[tuple[int | None, bool]]) -> SeekTable:
        """From the time of each frame, and whether it is a key frame."""
        times = tuple(time for time, _ in frames if time is not None)
        keys = tuple(t for t, (_, is_key) in enumerate(frames) if is_key)
        is_ordered = len(times) == len(frames) and all(one < other for one, other in pairwise(times))
        return cls(times, keys) if is_ordered and keys else cls()

    def key_before(self, number: int) -> int | None:
        """The last key frame up to this frame. A video that was trimmed may begin without one."""
        count = bisect_right(self.keys, number)
        return self.keys[count - 1] if count else None


def has_joint(packets: list[tuple[int, bool]]) -> bool:
    """Whether clips were joined in a way that hides from their packets which frames a decoder gives.

    Each packet, in the order of decoding, is its presentation time and whether it is a key frame.
    """
    times = np.array([time for time, _ in packets])
    keys = np.flatnonzero([is_key for _, is_key in packets[1:]]) + 1
    if not len(keys) or (np.diff(times) > 0).all():
        return False
    steps = np.diff(np.sort(times))
    usual = np.median(steps)
    last_before = np.maximum.accumulate(times)[keys - 1]
    first_after = np.minimum.accumulate(times[::-1])[::-1][keys]

    overlaps = first_after < last_before
    # Frames that are shown before their key frame build on earlier ones, which a cut has taken away.
    lacks_references = (first_after < times[keys]) & (first_after - last_before > PAUSE * usual)
    # A muxer hides an overlap by setting packets one tick apart, in the order of decoding.
    is_squeezed = steps.min() == 1 and usual > FINE_TICKS
    return bool(overlaps.any() or lacks_references.any() or is_squeezed)


@dataclass
class KnownVideo:
    """What has been learnt of a file."""

    table: SeekTable | None = None  # None: nothing yet

    def learn(self, table: SeekTable) -> None:
        if self.table is None or len(table.times) > len(self.table.times):
            self.table = table


def known_video(path: Path) -> KnownVideo:
    """The same object for as long as the file stays as it is."""
    status = path.stat()
    return _known(path.resolve(), status.st_ino, status.st_size, status.st_mtime_ns)


@lru_cache(maxsize=KEPT_VIDEOS)
def _known(*_version: object) -> KnownVideo:
    return KnownVideo()
