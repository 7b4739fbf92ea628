"""Whether a camera stays where it is within one video."""

from collections.abc import Sequence
from itertools import pairwise

import numpy as np

from retracker.study.setup.backgrounds import Image
from retracker.study.setup.comparison import MIN_FOUND, MIN_SCENE, Comparison, Proposer
from retracker.study.setup.edges import Scene
from retracker.study.setup.motions import MIN_MOVING
from retracker.study.setup.placements import IDENTITY, Finding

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
    if usual[0] > MIN_FOUND and kept.min() > BUMP_SHARE:
        return frames, False

    is_fixed = 2 * sum(Comparison(*pair).unmoved() is not None for pair in pairs) > len(pairs)
    if not is_fixed:
        return (frames[:1] if _has_moved(*pairs[0], propose) else frames), False
    last = int(kept.argmin())
    if kept[last] > BUMP_SHARE or not _has_moved(*pairs[last], propose):
        return frames, False
    return max(frames[: last + 1], frames[last + 1 :], key=len), True


def _has_moved(first: Scene, second: Scene, propose: Proposer) -> bool:
    """A hand or a lamp also changes a frame, so only a scene that is found elsewhere counts."""
    if first.edges.votes < MIN_SCENE:
        return False
    found, starts = Comparison(first, second).placement(propose), first.edges.start
    is_found = found.finding in (Finding.MOVED, Finding.BOX_MOVED)
    return is_found and bool(np.median(abs(found.box(starts) - starts)) > MIN_BUMP_PX)


def _shares_in_common(first: Scene, second: Scene) -> list[float]:
    """Find the share of all edges that have stayed, and that of the lines, among which are a box's walls."""
    edges = first.edges
    has_stayed = first.lies_at(second, IDENTITY)
    kinds = np.ones_like(has_stayed), edges.is_line
    return [
        (MIN_MOVING + edges[has_stayed & kind].votes) / (MIN_MOVING + edges[kind].votes) for kind in kinds
    ]
