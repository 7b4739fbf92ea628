"""The intervals that a person has answered in a review. They lie over a track, and never change it."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from math import dist
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Shaped
from scipy.ndimage import maximum_filter1d

from retracker.detection.spreading import REACH
from retracker.media.settled import APPROVED, DISMISSED

MOVED_PX = 0.01  # a label that is nearer to a position confirms it

Position = tuple[int, float, float]  # t, x, y


class Interval(NamedTuple):
    """The frames that one answer has settled, and the frame ``t`` in which it was given."""

    first: int
    last: int
    t: int


@dataclass(frozen=True)
class Answered:
    """The intervals in which a point was called hidden, and those in which it was called right."""

    hidden: tuple[Interval, ...] = ()
    right: tuple[Interval, ...] = ()
    # The entries that were called right; None: they are lost with the track.
    seen: Shaped[np.ndarray, " T"] | None = field(default=None, compare=False, repr=False)

    def __bool__(self) -> bool:
        return bool(self.hidden or self.right)

    def over(self, track: Shaped[np.ndarray, " T"], anchors: Sequence[Position]) -> Shaped[np.ndarray, " T"]:
        """Copy a track, with the answers in it.

        A gap that was called right is open to new positions. A label amid an interval overrules it as far as
        the tracker has spread that label.
        """
        if not self:
            return track
        seen = track if self.seen is None else self.seen
        is_hidden, is_right = (covered(own, len(track)) for own in (self.hidden, self.right))
        right = np.flatnonzero(is_right & ~is_hidden)
        is_seen = seen["known"][right] & seen["visible"][right]
        is_kept = np.zeros(len(track), bool)
        is_kept[right[is_seen]] = True
        is_hidden[right] = ~is_seen & ~track["visible"][right]

        holds = is_hidden | is_kept
        amid = [anchor for anchor in anchors if holds[max(0, anchor[0] - 1) : anchor[0] + 2].all()]
        for t, x, y in amid:
            if is_hidden[t] or dist(seen["tracks"][t], (x, y)) > MOVED_PX:
                near = np.s_[max(0, t - REACH) : t + REACH + 1]
                holds[near] &= ~(track["visible"][near] & track["settled"][near])
        holds[[t for t, _, _ in anchors]] = False

        shown = copied(track)
        kept, hidden = np.flatnonzero(is_kept & holds), np.flatnonzero(is_hidden & holds)
        shown["tracks"][kept] = seen["tracks"][kept]
        shown["known"][kept] = shown["visible"][kept] = True
        shown["confidence"][kept] = APPROVED
        shown["visible"][hidden] = False
        shown["confidence"][hidden] = DISMISSED
        shown["settled"][kept] = shown["settled"][hidden] = True
        return shown

    def with_hidden(self, interval: Interval) -> Answered:
        return replace(self, hidden=(*self.hidden, interval))

    def with_right(self, intervals: Sequence[Interval], shown: Shaped[np.ndarray, " T"]) -> Answered:
        """Add intervals, with the positions that the person was shown in them."""
        is_new = covered(intervals, len(shown))
        seen = copied(shown if self.seen is None else self.seen)
        seen[is_new] = shown[is_new]
        return replace(self, right=(*self.right, *intervals), seen=seen)

    def without(self, t: int, *, of_another: bool = False) -> Answered:
        """Take back the answers of a frame, or else what an exchange has brought of another point's."""
        hidden, right = (
            tuple(one for one in own if one.t != t or (one.first <= t <= one.last) == of_another)
            for own in (self.hidden, self.right)
        )
        return Answered(hidden, right, self.seen)

    def ended_at(self, t: int) -> Answered:
        """Shorten the intervals that hold a frame to the side on which they were answered."""

        def ended(one: Interval) -> Interval:
            if not one.first <= t <= one.last:
                return one
            return one._replace(last=t - 1) if one.t < t else one._replace(first=t + 1)

        return Answered(_whole(map(ended, self.hidden)), _whole(map(ended, self.right)), self.seen)

    def within(self, start: int, stop: int) -> Answered:
        """Keep the parts of the intervals that lie in some frames."""
        hidden, right = (
            _whole(Interval(max(first, start), min(last, stop - 1), t) for first, last, t in own)
            for own in (self.hidden, self.right)
        )
        return Answered(hidden, right, self.seen)

    def seen_again(self, track: Shaped[np.ndarray, " T"]) -> Answered:
        """Take what was called right from a track that was made again, but for what has yet to spread."""
        if not self.right:
            return self
        seen = track.copy()
        seen["known"] &= ~maximum_filter1d(track["stale"], 2 * REACH + 1)
        return replace(self, seen=seen)

    def for_other_track(self) -> Answered:
        """Leave out the intervals that were called right, if it is no longer known what they held."""
        return self if self.seen is not None else Answered(self.hidden)

    def with_marks_of(
        self, track: Shaped[np.ndarray, " T"], anchors: Iterable[int], occluded: Iterable[int]
    ) -> Answered:
        """Add the intervals that a reviewed track only marks as settled, as that of a file does."""
        if not track["settled"].any():
            return self
        anchors, occluded = sorted(anchors), sorted(occluded)
        is_settled = track["settled"] & ~covered(self.hidden + self.right, len(track))
        is_dismissed = is_settled & ~track["visible"]
        hidden = [one for run in _runs(is_dismissed) for one in _divided(run, occluded) if one.t in occluded]
        is_settled &= ~covered(hidden, len(track))
        is_answered = is_settled.copy()
        is_answered[anchors] = True
        right = [one for run in _runs(is_answered) for one in _divided(run, anchors)]
        right = [one for one in right if is_settled[one.first : one.last + 1].any()]
        answered = replace(self, hidden=(*self.hidden, *hidden))
        return answered.with_right(right, track) if right else answered


def joined(pieces: Sequence[Answered]) -> Answered:
    """Put together answers that lie in different frames."""
    seen = None
    for piece in pieces:
        if piece.right and piece.seen is not None:
            is_own = covered(piece.right, len(piece.seen))
            seen = piece.seen if seen is None else np.where(is_own, piece.seen, seen)
    hidden = tuple(one for piece in pieces for one in piece.hidden)
    return Answered(hidden, tuple(one for piece in pieces for one in piece.right), seen)


def as_bytes(track: Shaped[np.ndarray, " T"]) -> Shaped[np.ndarray, " T"]:
    """View each entry as one string, which NumPy copies and compares many times faster than its fields."""
    return track.view(f"S{track.itemsize}")


def copied(track: Shaped[np.ndarray, " T"]) -> Shaped[np.ndarray, " T"]:
    return as_bytes(track).copy().view(track.dtype)


def covered(intervals: Iterable[Sequence[int]], num_frames: int) -> Bool[np.ndarray, " T"]:
    """Mark the frames of some intervals, each of which begins with its first and its last one."""
    is_covered = np.zeros(num_frames, bool)
    for first, last, *_ in intervals:
        is_covered[first : last + 1] = True
    return is_covered


def _whole(intervals: Iterable[Interval]) -> tuple[Interval, ...]:
    return tuple(one for one in intervals if one.first <= one.last)


def _runs(is_marked: Bool[np.ndarray, " T"]) -> list[range]:
    bounds = np.flatnonzero(np.diff(is_marked, prepend=False, append=False))
    return [range(start, stop) for start, stop in bounds.reshape(-1, 2).tolist()]


def _divided(run: range, answered: Sequence[int]) -> list[Interval]:
    """Give each frame of a run to the nearest of the sorted frames in it that have an answer."""
    own = answered[bisect_left(answered, run.start) : bisect_left(answered, run.stop)] or [run.start]
    starts = [run.start, *((earlier + later) // 2 + 1 for earlier, later in pairwise(own)), run.stop]
    return [Interval(start, stop - 1, t) for (start, stop), t in zip(pairwise(starts), own, strict=True)]
