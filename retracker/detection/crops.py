"""What the net sees of a frame: a crop around one animal, or a wide view in which animals are found."""

from math import ceil, hypot

import cv2
import numpy as np
from jaxtyping import Complex, UInt8
from torch import Tensor

from retracker.detection.body import Body, Pose, Size, as_xy
from retracker.media.layout import interleaved

Image = UInt8[np.ndarray, "H W 3"]


def image_of(frame: UInt8[Tensor, "3 H W"]) -> Image:
    return interleaved(frame, copy=True)  # the caller may reuse its buffer for the next frame


def cut(image: Image, pose: Pose, size: Size, sources: Complex[np.ndarray, "h w"] | None = None) -> Image:
    """The crop at a pose; beyond the frame its border is repeated. ``sources``: what each pixel shows."""
    height, width = size
    radius = hypot(height, width) / 2 if sources is None else float(abs(sources).max())
    part, place = surroundings(image, pose, radius)
    centre = place.to_crop(pose.centre) - (0.5 + 0.5j)  # OpenCV counts from the centre of the first pixel
    turn = pose.turn / place.turn
    if sources is not None:
        xy = as_xy(centre + turn * sources).astype(np.float32)
        return cv2.remap(part, xy[..., 0], xy[..., 1], cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    first = centre + turn * complex(1 - width, 1 - height) / 2
    matrix = np.array([[turn.real, -turn.imag, first.real], [turn.imag, turn.real, first.imag]])
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    return cv2.warpAffine(part, matrix, (width, height), flags=flags, borderMode=cv2.BORDER_REPLICATE)


def surroundings(image: Image, pose: Pose, radius: float) -> tuple[Image, Pose]:
    """The pixels within a radius (of the crop) around a pose, averaged down to about the crop's resolution.

    Also returns where they lie in the frame, counted from their upper-left corner.
    """
    limit = np.array(image.shape[1::-1])
    cell = int(np.clip(round(abs(pose.turn)), 1, limit.min()))
    centre, reach = as_xy(np.array(pose.centre)), (radius + 2) * abs(pose.turn)
    low = np.clip(centre - reach, 0, limit - cell).astype(int)
    counts = np.maximum(1, (np.minimum(centre + reach, limit) - low) // cell).astype(int)
    (left, top), (right, bottom) = low, low + counts * cell
    part = image[top:bottom, left:right]
    if cell > 1:
        part = cv2.resize(part, tuple(counts.tolist()), interpolation=cv2.INTER_AREA)
    return part, Pose(complex(left, top), complex(cell))


def wide_scale(body: Body, frame: Size) -> float:
    """Pixels of a frame for one of its wide views: all of it is in one view, unless a body gets too small."""
    whole = max(frame[0] / body.size[0], frame[1] / body.size[1])
    unit = abs(body.turn)
    return float(np.clip(whole, 2 * unit, max(2.0, body.length / body.settings.wide_length) * unit))


def wide_views(body: Body, frame: Size) -> list[Pose]:
    """Wide views that cover a frame, and overlap by half a body."""
    scale = wide_scale(body, frame)
    overlap = body.length * abs(body.turn) / 2
    centres = []
    for side, view in zip(frame, np.multiply(body.size, scale), strict=True):
        count = max(1, ceil((side - overlap - 1) / max(view - overlap, view / 2)))
        centres.append(np.linspace(view / 2, side - view / 2, count) if count > 1 else [side / 2])
    return [Pose(complex(x, y), complex(scale)) for y in centres[0] for x in centres[1]]
