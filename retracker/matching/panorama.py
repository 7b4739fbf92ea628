"""Stitching a panorama: overlapping images are warped onto the middle one and blended."""

from collections.abc import Sequence

import cv2
import numpy as np
from jaxtyping import Float, Float64, UInt8

MAX_PIXELS = 40_000_000  # larger panoramas are scaled down
MAX_STRETCH = 4.0  # panorama length per image, in longest image sides; more means the camera turned too far
TO_RASTER = np.array([[1.0, 0.0, 0.5], [0.0, 1.0, 0.5], [0.0, 0.0, 1.0]])  # from OpenCV's pixel indices

Picture = UInt8[np.ndarray, "_ _ 3"]
Matrix = Float64[np.ndarray, "3 3"]


def stitch(pictures: Sequence[Picture], steps: Sequence[Matrix]) -> Picture:
    """Stitch a sequence of images in which each overlaps the next.

    ``steps`` holds the homography from the pixels of each image to those of the next. Raises ValueError if
    the images do not fit into one plane.
    """
    to_middle = _to_middle(steps, len(pictures))

    # The canvas is the bounding box of all warped images.
    corners = np.concatenate(list(map(outline, pictures, to_middle, strict=True)))
    left, top = corners.min(0)
    extent = np.ptp(corners, axis=0)
    longest_side = max(max(picture.shape) for picture in pictures)
    if not extent.max() < MAX_STRETCH * len(pictures) * longest_side:  # also catches NaN
        raise ValueError("the images do not fit into one plane: the camera turned too far between them")
    scale = min(1.0, (MAX_PIXELS / extent.prod()) ** 0.5)
    width, height = np.ceil(scale * extent).astype(int).tolist()
    to_canvas = np.array([[scale, 0.0, -scale * left], [0.0, scale, -scale * top], [0.0, 0.0, 1.0]])

    # Sum the weighted colours in three channels, and the weights in a fourth.
    canvas = np.zeros((height, width, 4), np.float32)
    for picture, homography in zip(pictures, to_middle, strict=True):
        weight = feather(*picture.shape[:2])
        layer = np.dstack([picture * weight, weight]).astype(np.float32)
        matrix = np.linalg.inv(TO_RASTER) @ to_canvas @ homography @ TO_RASTER
        canvas += cv2.warpPerspective(layer, matrix, (width, height))
    blended = canvas[..., :3] / np.maximum(canvas[..., 3:], 1e-6)
    return blended.round().clip(0, 255).astype(np.uint8)


def outline(picture: Picture, homography: Matrix) -> Float64[np.ndarray, "4 2"]:
    """The corners of an image under a homography; NaN for those behind the camera."""
    height, width = picture.shape[:2]
    corners = np.array([[0, 0, 1], [width, 0, 1], [0, height, 1], [width, height, 1]]) @ homography.T
    return corners[:, :2] / np.where(corners[:, 2:] > 0, corners[:, 2:], np.nan)


def feather(height: int, width: int) -> Float[np.ndarray, "H W 1"]:
    """Blending weights that fall towards the border of an image, which hides the seams."""
    y = np.arange(height) + 0.5
    x = np.arange(width) + 0.5
    vertical = np.minimum(y, height - y) / height
    horizontal = np.minimum(x, width - x) / width
    return np.minimum.outer(vertical, horizontal)[..., None]


def _to_middle(steps: Sequence[Matrix], num_images: int) -> list[Matrix]:
    """Chain the homographies between neighbours into one from each image to the middle image."""
    middle = num_images // 2
    to_middle = [np.eye(3)] * num_images
    for n in range(middle, 0, -1):
        to_middle[n - 1] = to_middle[n] @ steps[n - 1]
    for n in range(middle, len(steps)):
        to_middle[n + 1] = to_middle[n] @ np.linalg.inv(steps[n])
    return to_middle
