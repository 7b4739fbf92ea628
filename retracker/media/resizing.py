"""Frames of any size, brought to the size a network works at."""

from fractions import Fraction
from functools import partial

import cv2
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

SHORTEST_PX = 32  # even of the oddest shape, so that every feature level has a few cells
Size = tuple[int, int]  # height and width, px


def working_size(height: int, width: int, image_size: float | int) -> Size:
    """The size with the frame's aspect and about ``image_size ** 2`` pixels."""
    if not image_size > 0:
        raise ValueError(f"image_size: expected a number of px above 0, got {image_size}")
    scale = image_size / (height * width) ** 0.5
    return max(SHORTEST_PX, round(scale * height)), max(SHORTEST_PX, round(scale * width))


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


def format_size(size: Size) -> str:
    """A (height, width) as people write sizes."""
    return f"{size[1]} x {size[0]} px"


def zoom(size: Size, other: Size) -> Float[Tensor, "2"]:
    """By how much (x, y) grow from one size to another."""
    return torch.tensor([other[1] / size[1], other[0] / size[0]])
