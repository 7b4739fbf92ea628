"""Resizing frames, and choosing the sizes at which they are processed."""

from fractions import Fraction
from functools import partial

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.media.layout import interleaved

SHORTEST_PX = 32  # shortest side of a working size, so that every feature level has a few cells
Size = tuple[int, int]  # height and width in pixels


def working_size(height: int, width: int, image_size: float | int) -> Size:
    """The size at which the network sees a frame: the same aspect ratio, about ``image_size ** 2`` pixels."""
    if not image_size > 0:
        raise ValueError(f"image_size: expected a number of px above 0, got {image_size}")
    scale = image_size / (height * width) ** 0.5
    return max(SHORTEST_PX, round(scale * height)), max(SHORTEST_PX, round(scale * width))


def resize(frame: UInt8[Tensor, "3 H W"], size: Size) -> UInt8[Tensor, "3 h w"]:
    """Resize a frame with antialiasing. Coordinates scale by the ratio of the sizes, without an offset."""
    if frame.shape[-2:] == size:
        return frame
    resized = F.interpolate(frame[None].float(), size, mode="bilinear", antialias=True, align_corners=False)
    return resized[0].round().clamp(0, 255).to(torch.uint8)


def resize_bytes(frame: UInt8[Tensor, "3 H W"], sizes: set[Size]) -> dict[Size, Tensor]:
    """Resize a frame to several sizes in uint8: much faster than ``resize``, and within one grey level."""
    # Always copy, with the channels last: the caller may reuse its buffer for the next frame.
    pixels = interleaved(frame, copy=True)
    image = torch.from_numpy(pixels)[None].permute(0, 3, 1, 2)
    resize_to = partial(F.interpolate, image, mode="bilinear", antialias=True)
    return {size: (image if size == frame.shape[1:] else resize_to(size))[0] for size in sizes}


def resize_to_show(frame: UInt8[Tensor, "3 H W"], size: Size) -> UInt8[Tensor, "3 h w"]:
    """Resize a frame that is only looked at, where speed matters more than one grey level."""
    return frame if frame.shape[-2:] == size else resize_bytes(frame, {size})[size]


def with_square_pixels(frame: UInt8[Tensor, "3 H W"], aspect: Fraction) -> UInt8[Tensor, "3 h w"]:
    """Stretch a frame whose pixels are ``aspect`` times as wide as high to the shape that players show."""
    height, width = frame.shape[-2:]
    if aspect < 1:
        return resize_to_show(frame, (round(height / aspect), width))
    return resize_to_show(frame, (height, round(width * aspect)))


def finest_size(size: Size, max_size: int | None) -> Size:
    """The size at which positions are refined: the frame's own, with no side longer than ``max_size``."""
    height, width = size
    scale = min(1.0, (max_size or max(size)) / max(size))
    return max(1, round(scale * height)), max(1, round(scale * width))


def format_size(size: Size) -> str:
    """Format a size for a message, with the width first."""
    height, width = size
    return f"{width} x {height} px"


def zoom(size: Size, other: Size) -> Float[Tensor, "2"]:
    """The factors by which x and y grow from ``size`` to ``other``."""
    return torch.tensor([other[1] / size[1], other[0] / size[0]])
