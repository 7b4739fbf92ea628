"""Where new points begin: on the corners that are farthest from all points."""

from collections.abc import Iterator
from math import sqrt
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, UInt8
from scipy.spatial import KDTree
from torch import Tensor

SEARCH_PX, SEARCH_SPACING_PX = 640, 16  # corners are found with this longer side, or this room for a point
BORDER_PX = 8  # there; a point needs its surroundings
# Shi and Tomasi's measure of a corner of eight grey levels. Noise with a deviation of two stays below it.
WEAKEST_CORNER = 2.5e-4
NEAREST = 1 / 3  # of the even spacing: so close together are points packed where few places have corners
CROWDED = 3.0  # a point gives way to a new one in a hole so many times as wide as its own room

Points = Float[np.ndarray, "n 2"]


class Seeds(NamedTuple):
    """New points, and the present ones that give way to some of them."""

    xy: Points
    crowded: Int[np.ndarray, " k"]


def choose_seeds(
    frame: UInt8[Tensor, "3 H W"], present: Points, count: int, mask: Bool[np.ndarray, "H W"] | None
) -> Seeds:
    """Bring the ``present`` points (px, the oldest first) up to ``count``, and even them out."""
    area = frame[0].numel() if mask is None else np.count_nonzero(mask)
    spacing = sqrt(area / count)
    holes = widest_holes(find_corners(frame, spacing, mask), present, NEAREST * spacing)
    crowded, rooms = crowded_points(present)
    lacking = max(0, count - len(present))
    seeds: list[np.ndarray] = []
    for xy, width in holes:
        replaced = len(seeds) - lacking
        if replaced >= 0 and (replaced == len(crowded) or width <= CROWDED * rooms[replaced]):
            break
        seeds.append(xy)
    return Seeds(np.array(seeds, np.float32).reshape(-1, 2), crowded[: max(0, len(seeds) - lacking)])


def find_corners(
    frame: UInt8[Tensor, "3 H W"], spacing: float, mask: Bool[np.ndarray, "H W"] | None
) -> Points:
    """Shi and Tomasi's corners (px), the strongest first, of which each is the best in its neighbourhood."""
    height, width = frame.shape[-2:]
    zoom = min(1.0, max(SEARCH_PX / max(height, width), SEARCH_SPACING_PX / spacing))
    size = max(1, round(zoom * width)), max(1, round(zoom * height))
    planes = (cv2.resize(plane, size, interpolation=cv2.INTER_AREA) for plane in frame.cpu().numpy())
    grey = cv2.cvtColor(cv2.merge(list(planes)), cv2.COLOR_RGB2GRAY)

    allowed = np.zeros_like(grey)
    border = min(BORDER_PX, min(size) // 4)
    inner = slice(border, size[1] - border), slice(border, size[0] - border)
    allowed[inner] = 1 if mask is None else cv2.resize(mask.view(np.uint8), size)[inner]
    corners, strength = cv2.goodFeaturesToTrackWithQuality(grey, 0, 1e-4, NEAREST * zoom * spacing, allowed)
    if corners is None:
        return np.zeros((0, 2))
    centres = corners.reshape(-1, 2)[strength.ravel() >= WEAKEST_CORNER] + 0.5
    xy = centres * (width / size[0], height / size[1])
    return xy if mask is None else xy[in_mask(xy, mask)]


def widest_holes(corners: Points, present: Points, least: float) -> Iterator[tuple[np.ndarray, float]]:
    """Farthest point sampling: corners, each with its distance from all points before it."""
    distance = KDTree(present).query(corners)[0]
    while distance.max(initial=0) >= least:
        best = distance.argmax()
        yield corners[best], distance[best]
        distance = np.minimum(distance, np.hypot(*(corners - corners[best]).T))


def crowded_points(present: Points) -> tuple[Int[np.ndarray, " k"], Float[np.ndarray, " k"]]:
    """The points that are younger than their nearest neighbour, with its distance; the closest first."""
    distances, nearest = KDTree(present).query(present, k=2)
    own = np.arange(len(present))
    younger = np.flatnonzero((nearest < own[:, None]).any(1))  # of two in one place, either may come first
    order = distances[younger, 1].argsort(kind="stable")
    return younger[order], distances[younger[order], 1]


def in_mask(xy: Points, mask: Bool[np.ndarray, "H W"]) -> Bool[np.ndarray, " n"]:
    """Which points (px) lie on the mask; beyond the frame, its border counts."""
    column, row = xy.clip(0, np.array(mask.shape[::-1]) - 1).astype(int).T
    return mask[row, column]
