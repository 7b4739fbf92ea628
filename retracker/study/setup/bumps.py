"""Whether a camera stays where it is within one video."""

from collections.abc import Sequence
from itertools import pairwise

import numpy as np

from retracker.study.setup.backgrounds import Image
from retracker.study.setup.comparison import MIN_SCENE, Proposer, is_spread
from retracker.study.setup.edges import Scene
from retracker.study.setup.motions import MIN_MOVING
from retracker.study.setup.placements import IDENTITY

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
        return (frames[:1] if _has_moved(*pairs[0], propose) else frames), False
    last = int(kept.argmin())
    if kept[last] > BUMP_SHARE or not _has_moved(*pairs[last], propose):
        return frames, False
    return max(frames[: last + 1], frames[last + 1 :], key=len), True


def _has_moved(first: Scene, second: Scene, propose: Proposer) -> bool:
    """A hand or a lamp also changes a frame, so only edges that are found elsewhere count."""
    edges = first.edges
    if edges.votes < MIN_SCENE:
        return False
    has_stayed = first.lies_at(second, IDENTITY)
    for motion in propose(first, second):
        is_far = abs(motion(edges.start) - edges.start) > MIN_BUMP_PX
        moved = edges[first.aligned(second, motion).is_found & is_far & ~has_stayed]
        shares = (
            moved.votes / edges.votes,
            moved[moved.is_line].votes / (MIN_MOVING + edges[edges.is_line].votes),
        )
        if max(shares) > 1 - BUMP_SHARE and is_spread(moved.start):
            return True
    return False


def _shares_in_common(first: Scene, second: Scene) -> list[float]:
    """Find the share of all edges that have stayed, and that of the lines, among which are a box's walls."""
    edges = first.edges
    has_stayed = first.lies_at(second, IDENTITY)
    kinds = np.ones_like(has_stayed), edges.is_line
    return [
        (MIN_MOVING + edges[has_stayed & kind].votes) / (MIN_MOVING + edges[kind].votes) for kind in kinds
    ]
