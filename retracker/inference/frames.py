"""Frames of any size, brought to the size a network works at."""

from collections.abc import Sequence
from fractions import Fraction
from functools import partial
from math import log2
from typing import cast

import cv2
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor, nn

from retracker.models.descriptor import FeatureBooster
from retracker.models.tracker import ReTracker

# Points treated at once, always as many: users ask for hundreds, and empty slots cost as much as taken ones.
GROUP_SIZE = 104
SMALLEST = 200  # px: the square root of the area to which even the smallest films are enlarged
SHORTEST_PX = 32  # even of the oddest shape, so that every feature level has a few cells
Size = tuple[int, int]  # height and width, px


def working_size(height: int, width: int, image_size: float | int) -> Size:
    """The size with the frame's aspect and about ``image_size ** 2`` pixels."""
    if not image_size > 0:
        raise ValueError(f"image_size: expected a number of px above 0, got {image_size}")
    scale = image_size / (height * width) ** 0.5
    return max(SHORTEST_PX, round(scale * height)), max(SHORTEST_PX, round(scale * width))


def tracking_size(net: ReTracker, size: Size, image_size: float | int | None) -> Size:
    """The size at which a net tracks through frames of ``size``: about ``image_size ** 2`` pixels.

    None: the net's own, but small films are enlarged no more than ``net.most_enlarged`` times, or to
    ``SMALLEST`` where that is more (docs/study.md, "Small videos").
    """
    if not image_size:
        image_size = net.image_size
        if net.most_enlarged is not None:
            image_size = min(image_size, max(SMALLEST, net.most_enlarged * (size[0] * size[1]) ** 0.5))
    return working_size(*size, image_size)


def resize(frame: UInt8[Tensor, "3 H W"], size: Size) -> UInt8[Tensor, "3 h w"]:
    """Resample a frame, antialiased; raster coordinates scale by the pure ratio."""
    if frame.shape[-2:] == size:
        return frame
    found = F.interpolate(frame[None].float(), size, mode="bilinear", antialias=True, align_corners=False)
    return found[0].round().clamp(0, 255).to(torch.uint8)


def resize_bytes(frame: UInt8[Tensor, "3 H W"], sizes: set[Size]) -> dict[Size, Tensor]:
    """A frame at several sizes: ``resize`` to within one grey level, in a fifth of the time."""
    planes = frame.numpy()
    # A copy with the channels last: the caller may write the next frame into the same memory.
    pixels = planes.transpose(1, 2, 0).copy() if planes.strides[0] == 1 else cv2.merge(list(planes))
    image = torch.from_numpy(pixels)[None].permute(0, 3, 1, 2)
    resized = partial(F.interpolate, image, mode="bilinear", antialias=True)
    return {size: (image if size == frame.shape[1:] else resized(size))[0] for size in sizes}


def with_square_pixels(frame: UInt8[Tensor, "3 H W"], aspect: Fraction) -> UInt8[Tensor, "3 h w"]:
    """A frame whose pixels are ``aspect`` times as wide as high, stretched to the shape that players show."""
    height, width = frame.shape[-2:]
    return resize(frame, (round(height / min(aspect, Fraction(1))), round(width * max(aspect, Fraction(1)))))


def finest_size(size: Size, max_size: int | None) -> Size:
    """The size at which positions are refined: the frame's own, but no side longer than ``max_size`` px."""
    share = min(1.0, (max_size or max(size)) / max(size))
    return max(1, round(share * size[0])), max(1, round(share * size[1]))


def zoomed_size(small: Size, finest: Size, most: float) -> tuple[Size, float]:
    """The working size enlarged ``most`` times, but not beyond the finest size; and by what factor."""
    factor = (finest[0] * finest[1] / (small[0] * small[1])) ** 0.5
    if factor > most:
        return (round(most * small[0]), round(most * small[1])), most
    # In narrow frames, rounding to whole px leaves no one factor that fits both axes.
    fits = abs(max(finest) / factor - max(small)) < 1
    return (finest, factor) if factor > 1 and fits else (small, 1.0)


def pyramid_sizes(small: Size, finest: Size) -> list[Size]:
    """The working size, then doublings up to the finest, if that is larger."""
    growth = finest[0] / small[0], finest[1] / small[1]
    doublings = max(0, round(log2(max(growth))))
    shares = [step / doublings for step in range(1, doublings + 1)]
    sizes = [(round(small[0] * growth[0] ** share), round(small[1] * growth[1] ** share)) for share in shares]
    return [small, *sizes]


def grid_points(height: int, width: int, count: int) -> Float[Tensor, "N 2"]:
    """The centres of ``count`` x ``count`` equal tiles of an image, row by row, in raster px."""
    if count < 1:
        raise ValueError(f"expected a grid of at least 1 point a side, got {count}")
    return tile_centres((height, width), count, count).reshape(-1, 2)


def tile_centres(size: Size, rows: int, columns: int) -> Float[Tensor, "rows columns 2"]:
    """The centres of rows x columns equal tiles of an image, in raster px."""
    height, width = size
    x = (torch.arange(columns) + 0.5) * width / columns
    y = (torch.arange(rows) + 0.5) * height / rows
    return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1)


def format_size(size: Size) -> str:
    """A (height, width) as people write sizes."""
    return f"{size[1]} x {size[0]} px"


def inside(xy: Float[Tensor, "N 2"], size: Size) -> Bool[Tensor, " N"]:
    """Which points lie in an image of that size, its borders included."""
    return ((xy >= 0) & (xy <= xy.new_tensor([size[1], size[0]]))).all(-1)


def check_inside(points: Float[Tensor, "N 2"], size: Size | None, ids: Sequence[int] | None = None) -> None:
    """Raise ValueError naming the first point that is not finite or, if the size is known, outside."""
    finite = points.isfinite().all(-1)
    wrong = ~(finite if size is None else finite & inside(points, size))
    if wrong.any():
        index = int(wrong.int().argmax())
        x, y = points[index].tolist()
        query = f"query {index if ids is None else ids[index]} at ({x:g}, {y:g})"
        if size is None or not finite[index]:
            raise ValueError(f"{query}: expected finite x and y")
        raise ValueError(f"{query} lies outside the frame of {format_size(size)}")


def check_tracker(net: nn.Module, name: str = "model") -> ReTracker:
    """The net, if it tracks points; else a ValueError that begins with ``name``."""
    if not (hasattr(net, "encode") and hasattr(net, "step")):
        hint = " (see retracker boost)" if isinstance(net, FeatureBooster) else ""
        found = type(net).__name__
        raise ValueError(f"{name}: expected a net that follows points, which a {found} does not{hint}")
    return cast(ReTracker, net)


def check_probability(name: str, value: float | int | None) -> None:
    """Raise ValueError, beginning with ``name``, for a number that is given and not in [0, 1]."""
    if value is not None and not 0 <= value <= 1:
        raise ValueError(f"{name}: expected a number from 0 to 1, got {value:g}")
