"""Stitching: overlapping pictures are warped onto the middle one and blended."""

from collections.abc import Sequence

import cv2
import numpy as np
from jaxtyping import Float, Float64, UInt8

MAX_PIXELS = 40_000_000  # larger panoramas are scaled down
MAX_STRETCH = 4.0  # longest picture sides per picture: a wider panorama means that the camera turned too far
TO_RASTER = np.array([[1.0, 0.0, 0.5], [0.0, 1.0, 0.5], [0.0, 0.0, 1.0]])  # from OpenCV's pixel indices

Picture = UInt8[np.ndarray, "_ _ 3"]
Matrix = Float64[np.ndarray, "3 3"]


def stitch(pictures: Sequence[Picture], steps: Sequence[Matrix]) -> Picture:
    """The panorama of pictures that overlap their neighbours. ``steps`` take raster px of each to the next.

    Raises ValueError if they do not fit into one plane.
    """
    middle, to_middle = len(pictures) // 2, [np.eye(3)] * len(pictures)
    for n in range(middle, 0, -1):
        to_middle[n - 1] = to_middle[n] @ steps[n - 1]
    for n in range(middle, len(steps)):
        to_middle[n + 1] = to_middle[n] @ np.linalg.inv(steps[n])
    corners = np.concatenate(list(map(outline, pictures, to_middle)))
    low, size = corners.min(0), np.ptp(corners, axis=0)
    longest = max(max(picture.shape) for picture in pictures)
    if not size.max() < MAX_STRETCH * len(pictures) * longest:  # so is NaN
        raise ValueError("the pictures do not fit into one plane: the camera turned too far between them")
    scale = min(1.0, (MAX_PIXELS / size.prod()) ** 0.5)
    width, height = np.ceil(scale * size).astype(int).tolist()
    shift = np.array([[scale, 0.0, -scale * low[0]], [0.0, scale, -scale * low[1]], [0.0, 0.0, 1.0]])
    total = np.zeros((height, width, 4), np.float32)
    for picture, homography in zip(pictures, to_middle, strict=True):
        weight = feather(*picture.shape[:2])
        layer = np.dstack([picture * weight, weight]).astype(np.float32)
        matrix = np.linalg.inv(TO_RASTER) @ shift @ homography @ TO_RASTER
        total += cv2.warpPerspective(layer, matrix, (width, height))
    return (total[..., :3] / np.maximum(total[..., 3:], 1e-6)).round().clip(0, 255).astype(np.uint8)


def outline(picture: Picture, homography: Matrix) -> Float64[np.ndarray, "4 2"]:
    """Where a picture's corners lie; NaN if one is behind the camera."""
    height, width = picture.shape[:2]
    corners = np.array([[0, 0, 1], [width, 0, 1], [0, height, 1], [width, height, 1]]) @ homography.T
    return corners[:, :2] / np.where(corners[:, 2:] > 0, corners[:, 2:], np.nan)


def feather(height: int, width: int) -> Float[np.ndarray, "H W 1"]:
    """Weights that fall towards the border, which hides the seams."""
    y, x = np.arange(height) + 0.5, np.arange(width) + 0.5
    return np.minimum.outer(np.minimum(y, height - y) / height, np.minimum(x, width - x) / width)[..., None]
