"""The keyframes of a video for a 3-D reconstruction, chosen from its tracks."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from jaxtyping import Float, Int

from retracker.geometry.coords import inside
from retracker.media.resizing import Size
from retracker.media.sparse_tracks import SparseTracks, video_of
from retracker.types import VideoTracks

MIN_MATCHES = 15  # COLMAP ignores a pair of images with fewer
MIN_MOTION = 0.02  # of the longer side: about one degree with an ordinary lens
MIN_SHARED = 0.7  # of the points; a point then lasts for the three keyframes that COLMAP needs of it


class View(NamedTuple):
    """The points that are visible in one frame."""

    t: int  # counts the tracked frames from 0
    points: Int[np.ndarray, " n"]
    xy: Float[np.ndarray, "n 2"]

    def matches(self, other: View) -> Int[np.ndarray, "m 2"]:
        """The index in this view and in the other of each point that both show."""
        _, *indices = np.intersect1d(self.points, other.points, assume_unique=True, return_indices=True)
        return np.stack(indices, axis=1)


def choose_keyframes(result: VideoTracks | SparseTracks, size: Size) -> list[View]:
    """The first and the last frame with enough points, and those between in which the view has changed.

    It has changed if most points have moved since the last keyframe, or if it shares too few with that.
    """
    keyframes: list[View] = []
    previous = None
    for view in _views(result, size):
        if len(view.points) < MIN_MATCHES:
            continue
        # The frame before a loss is the last that can tie what follows to what came before.
        if previous is not None and previous is not keyframes[-1] and _shares_little(keyframes[-1], view):
            keyframes.append(previous)
        if not keyframes or _shares_little(keyframes[-1], view) or _has_moved(keyframes[-1], view, size):
            keyframes.append(view)
        previous = view
    return keyframes if previous is None or previous is keyframes[-1] else [*keyframes, previous]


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


def _has_moved(keyframe: View, view: View, size: Size) -> bool:
    before, after = keyframe.matches(view).T
    distances = np.linalg.norm(view.xy[after] - keyframe.xy[before], axis=1)
    return bool(np.median(distances) >= MIN_MOTION * max(size))
