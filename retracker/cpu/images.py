"""Kernels for the network's input. An image stays in bytes until something reads it as floats."""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu.deferred import DeferredMap
from retracker.cpu.jit import Array, Unsupported, inline, jit, view
from retracker.cpu.simd import LANES, load_bytes, store

Scaling = tuple[float, float]  # what is subtracted from the bytes, and the gain of what remains


class ScaledImage(DeferredMap):
    """Scaled ``pixels`` (H W 3) in the upper-left corner, and zeros beyond them."""

    pixels: Array
    scaling: Scaling

    def fill_cells(self) -> None:
        _fill(self.pixels, self.scaling, self.cells.reshape(len(self.cells), -1))


def to_unit_range(images: Tensor) -> Tensor:
    if images.shape[:2] != (1, 3) or images.dtype != torch.uint8 or not images.is_cpu:
        raise Unsupported
    pixels = np.ascontiguousarray(images.numpy()[0].transpose(1, 2, 0))
    return ScaledImage.of_shape(*pixels.shape, pixels=pixels, scaling=(0.0, 1 / 255))


def grey_statistics(images: Tensor) -> tuple[Tensor, Tensor]:
    image = unpadded(images)
    offset, gain = image.scaling
    variance, mean = _grey_statistics(image.pixels)
    scaled = np.array([variance * gain**2, (mean - offset) * gain], np.float32).reshape(2, 1, 1, 1, 1)
    return torch.from_numpy(scaled[0]), torch.from_numpy(scaled[1])


def standardise(images: Tensor, mean: Tensor, gain: Tensor, multiple: int) -> Tensor:
    image = unpadded(images)
    if mean.numel() != 1 or gain.numel() != 1:
        raise Unsupported
    old_offset, old_gain = image.scaling
    scaling = old_offset + view(mean).item() / old_gain, old_gain * view(gain).item()
    height, width = (side + -side % multiple for side in image.pixels.shape[:2])
    return ScaledImage.of_shape(height, width, 3, pixels=image.pixels, scaling=scaling)


def unpadded(images: Tensor) -> ScaledImage:
    """The image, if it still is just its scaled bytes."""
    if not isinstance(images, ScaledImage) or images.filled or images.cells.shape != images.pixels.shape:
        raise Unsupported
    return images


@jit
def _grey_statistics(pixels: Array) -> tuple[float, float]:
    flat = pixels.reshape(-1)
    count = len(flat) // 3
    total = squares = 0
    for i in range(count):
        grey = int(flat[3 * i]) + int(flat[3 * i + 1]) + int(flat[3 * i + 2])
        total += grey
        squares += grey * grey
    mean = total / (3 * count)
    return max(squares / (9 * count) - mean**2, 0.0), mean


@jit
def _fill(pixels: Array, scaling: Scaling, out: Array) -> None:
    crop(pixels, scaling, 0, 0, out)


@inline
def crop(pixels: Array, scaling: Scaling, left: int, top: int, out: Array) -> None:
    """The scaled pixels from a corner on, into ``out`` (h 3w); zeros beyond the image."""
    offset, gain = scaling
    height, line, width = len(pixels), 3 * pixels.shape[1], out.shape[1]
    first, end = max(0, -3 * left), min(width, line - 3 * left)
    for i in range(len(out)):
        inside = 0 <= top + i < height and first < end
        for k in range(first if inside else width):
            out[i, k] = 0
        if inside:
            _scale_row(pixels, (top + i) * line + 3 * left, first, end, offset, gain, out[i])


@inline
def _scale_row(pixels: Array, at: int, first: int, end: int, offset: float, gain: float, out: Array) -> None:
    """The bytes from a flat index on, into ``out`` from ``first`` to ``end``; zeros behind them."""
    if end - first < LANES:  # no vector fits
        flat = pixels.reshape(-1)
        for k in range(first, end):
            out[k] = (flat[at + k] - offset) * gain
    else:
        for start in range(first, end, LANES):
            k = min(start, end - LANES)
            store(out, k, (load_bytes(pixels, at + k) - offset) * gain)
    for k in range(end, len(out)):
        out[k] = 0
