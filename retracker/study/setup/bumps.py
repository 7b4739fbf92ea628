"""Whether a camera stays where it is within one video."""

from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

import numpy as np

from retracker.study.setup.backgrounds import Image, Part, end_frames, frames_of, sampled_numbers, span_of
from retracker.study.setup.comparison import MIN_SCENE, Proposer, is_spread
from retracker.study.setup.edges import Scene
from retracker.study.setup.motions import MIN_MOVING
from retracker.study.setup.placements import IDENTITY, EndBump, Similarity

FIXED_SHARES = 0.5, 0.75  # of all edges, or of the lines, stay at least; the rest is noise, water and animals
BUMP_SHARE = 0.75  # of the edges that a video's frames usually have in common; fewer are looked into
MIN_BUMP_PX = 4.0  # of a background; less is a tremor


def steady_frames(frames: Sequence[Image], propose: Proposer) -> tuple[Sequence[Image], bool]:
    """Select the frames on the longer side of a bump of the camera or the box, and tell whether there is one.

    A camera that is carried moves in most frames, which is no bump. Its first frame stands for it, since a
    median would be a smear.
    """
    if not (pairs := list(pairwise(map(Scene, frames)))):
        return frames, False
    shares = np.array([_shares_in_common(*pair) for pair in pairs])
    usual = np.median(shares, axis=0)
    kept = (shares / usual).min(1)
    if not (usual > FIXED_SHARES).any():
        return (frames[:1] if _motion(*pairs[0], propose) else frames), False
    last = int(kept.argmin())
    if kept[last] > BUMP_SHARE or not _motion(*pairs[last], propose):
        return frames, False
    return max(frames[: last + 1], frames[last + 1 :], key=len), True


def end_bumps(
    video: Path, part: Part, frames: Sequence[Image], height: int, propose: Proposer
) -> tuple[tuple[EndBump, ...], bool]:
    """Look for bumps before and after the sampled ``frames``, which have none, in a video of this height.

    Also tell whether one lies in its middle after all, since a key frame may come long before its moment.
    """
    if len(frames) < 2:
        return (), False
    size = frames[0].shape[0], frames[0].shape[1]
    first, last = end_frames(video, part, size)
    early = _motion_beyond(frames[1], frames[0], first, propose)
    late = _motion_beyond(frames[-2], frames[-1], last, propose)
    if not (early or late):
        return (), False

    span = span_of(video, part)
    numbers = sampled_numbers(span)
    if late and _motion_beyond(frames[-2], frames[-1], frames_of(video, numbers[-1:], size)[0], propose):
        return (), True
    to_background = Similarity(size[0] / height)
    ends = (span[0], numbers[0], early), (numbers[-1], span[-1], late)
    return tuple(
        EndBump(start, end, to_background.inverse().after(motion).after(to_background))
        for start, end, motion in ends
        if motion
    ), False


def _motion_beyond(inner: Image, outer: Image, end: Image, propose: Proposer) -> Similarity | None:
    """Find how the ``end`` has moved against the nearest two samples, if the camera stands still in these."""
    scene, beyond = Scene(outer), Scene(end)
    usual = np.array(_shares_in_common(scene, Scene(inner)))
    if not (usual > FIXED_SHARES).any() or (_shares_in_common(scene, beyond) / usual).min() > BUMP_SHARE:
        return None
    return _motion(scene, beyond, propose)


def _motion(first: Scene, second: Scene, propose: Proposer) -> Similarity | None:
    """A hand or a lamp also changes a frame, so only edges that are found elsewhere count."""
    edges = first.edges
    if edges.votes < MIN_SCENE:
        return None
    has_stayed = first.lies_at(second, IDENTITY)
    for motion in propose(first, second):
        is_far = abs(motion(edges.start) - edges.start) > MIN_BUMP_PX
        moved = edges[first.aligned(second, motion).is_found & is_far & ~has_stayed]
        shares = (
            moved.votes / edges.votes,
            moved[moved.is_line].votes / (MIN_MOVING + edges[edges.is_line].votes),
        )
        if max(shares) > 1 - BUMP_SHARE and is_spread(moved.start):
            return motion
    return None


def _shares_in_common(first: Scene, second: Scene) -> list[float]:
    """Find the share of all edges that have stayed, and that of the lines, among which are a box's walls."""
    edges = first.edges
    has_stayed = first.lies_at(second, IDENTITY)
    kinds = np.ones_like(has_stayed), edges.is_line
    return [
        (MIN_MOVING + edges[has_stayed & kind].votes) / (MIN_MOVING + edges[kind].votes) for kind in kinds
    ]
