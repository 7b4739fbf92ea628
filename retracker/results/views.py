"""The keyframes of a video for a 3-D reconstruction, chosen from its tracks."""

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple

import numpy as np
from jaxtyping import Float, Int
from scipy import ndimage

from retracker.geometry.coords import inside
from retracker.media.resizing import Size
from retracker.media.sparse_tracks import SparseTracks, video_of
from retracker.types import VideoTracks

MIN_MATCHES = 15  # COLMAP ignores a pair of images with fewer
MIN_KEYFRAMES = 3  # COLMAP's mapper ignores points that only two images show
MIN_MOTION = 0.02  # of the longer side: about one degree with an ordinary lens
MIN_SHARED = 0.7  # of the points; a point then lasts for the three keyframes that COLMAP needs of it
MAX_SHAKE = 0.0025  # of the longer side: how far from its place a point on the camera's mount usually is
MIN_FIXED = 0.25  # of the points; fewer may be the horizon, and COLMAP rejects so many false matches itself
MIN_MOVING = 0.1  # of the points: the least that a gripper leaves to the scene


class View(NamedTuple):
    """The points that are visible in one frame."""

    t: int  # counts the tracked frames from 0
    points: Int[np.ndarray, " n"]
    xy: Float[np.ndarray, "n 2"]

    def matches(self, other: View) -> Int[np.ndarray, "m 2"]:
        """The index in this view and in the other of each point that both show."""
        _, *indices = np.intersect1d(self.points, other.points, assume_unique=True, return_indices=True)
        return np.stack(indices, axis=1)

    def without(self, points: Int[np.ndarray, " k"]) -> View:
        is_kept = ~np.isin(self.points, points)
        return View(self.t, self.points[is_kept], self.xy[is_kept])


def choose_keyframes(result: VideoTracks | SparseTracks, size: Size) -> list[View]:
    """The first and the last frame with enough points, and those between in which the view has changed.

    It has changed if most points have moved since the last keyframe, or if it shares too few with that.
    Where many points travel with the camera, as on a gripper or a bonnet, they are left out with a warning.
    """
    fixed = _fixed_points(_keyframes(_views(result, size), size, _has_partly_moved), size)
    if len(fixed):
        keyframes = _keyframes((view.without(fixed) for view in _views(result, size)), size, _has_moved)
        others_move = any(_has_partly_moved(_motion(one, later, size)) for one, later in pairwise(keyframes))
        if others_move and len(keyframes) >= MIN_KEYFRAMES:
            what = (
                f"{len(fixed)} points that stay in place while the others move, as on a gripper or a bonnet"
            )
            doubt = "if the camera stood still, it reconstructs only what moved"
            warnings.warn(f"COLMAP does not get {what}; {doubt}", stacklevel=1)
            return keyframes
    return _keyframes(_views(result, size), size, _has_moved)


def _keyframes(views: Iterable[View], size: Size, has_moved: Callable[[np.ndarray], bool]) -> list[View]:
    keyframes: list[View] = []
    previous = None
    for view in views:
        if len(view.points) < MIN_MATCHES:
            continue
        # The frame before a loss is the last that can tie what follows to what came before.
        if previous is not None and previous is not keyframes[-1] and _shares_little(keyframes[-1], view):
            keyframes.append(previous)
        if (
            not keyframes
            or _shares_little(keyframes[-1], view)
            or has_moved(_motion(keyframes[-1], view, size))
        ):
            keyframes.append(view)
        previous = view
    return keyframes if previous is None or previous is keyframes[-1] else [*keyframes, previous]


def _fixed_points(views: Sequence[View], size: Size) -> Int[np.ndarray, " n"]:
    """The points that are at one place in most of these views, if they are many; else none.

    Most, not all: a gripper closes. The views are spaced by motion, so a camera's rest does not count.
    """
    if not views:
        return np.empty(0, int)
    seen = np.concatenate([view.points for view in views])
    xy = np.concatenate([view.xy for view in views])
    points, labels, counts = np.unique(seen, return_inverse=True, return_counts=True)
    median_by_point = partial(ndimage.median, labels=labels, index=np.arange(len(points)))
    places = np.column_stack([median_by_point(coordinate) for coordinate in xy.T])
    spread = median_by_point(np.linalg.norm(xy - places[labels], axis=1))
    is_fixed = (spread < MAX_SHAKE * max(size)) & (counts >= MIN_KEYFRAMES)
    return points[is_fixed & (is_fixed[labels].mean() >= MIN_FIXED)]


def _views(result: VideoTracks | SparseTracks, size: Size) -> Iterator[View]:
    for t in range(len(video_of(result).tracks)):
        if isinstance(result, SparseTracks):
            rows = result.rows(t, t + 1)
            points, xy, visible = result.point[rows].numpy(), result.xy[rows], result.visible[rows]
        else:
            points, xy, visible = np.arange(result.tracks.shape[1]), result.tracks[t], result.visible[t]
        is_seen = (visible & inside(xy, size)).numpy()
        yield View(t, points[is_seen], xy.numpy()[is_seen])


def _shares_little(keyframe: View, view: View) -> bool:
    return len(keyframe.matches(view)) < MIN_SHARED * max(len(keyframe.points), len(view.points))


def _motion(keyframe: View, view: View, size: Size) -> Float[np.ndarray, " m"]:
    """How far each shared point has moved, as a share of the longer side."""
    before, after = keyframe.matches(view).T
    return np.linalg.norm(view.xy[after] - keyframe.xy[before], axis=1) / max(size)


def _has_moved(motion: Float[np.ndarray, " m"]) -> bool:
    return bool(np.median(motion) >= MIN_MOTION)


def _has_partly_moved(motion: Float[np.ndarray, " m"]) -> bool:
    return bool((motion >= MIN_MOTION).sum() >= max(MIN_MATCHES, MIN_MOVING * len(motion)))
