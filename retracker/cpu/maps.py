"""Kernels for whole images and feature maps, one at a time and with the channels last."""

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, expect, inline, jit, view
from retracker.cpu.simd import LANES, load, repeat, store, total


def to_unit_range(images: Tensor) -> Tensor:
    if len(images) != 1 or images.dtype != torch.uint8 or not images.is_cpu:
        raise Unsupported
    return map_of(_to_unit_range(np.ascontiguousarray(images.numpy()[0].transpose(1, 2, 0))))


def grey_statistics(images: Tensor) -> tuple[Tensor, Tensor]:
    if images.shape[1] != 3:
        raise Unsupported
    variance, mean = np.array(_grey_statistics(cells_of(images)), np.float32).reshape(2, 1, 1, 1, 1)
    return torch.from_numpy(variance), torch.from_numpy(mean)


def standardise(images: Tensor, mean: Tensor, gain: Tensor, multiple: int) -> Tensor:
    if mean.numel() != 1 or gain.numel() != 1:
        raise Unsupported
    return map_of(_standardise(cells_of(images), view(mean).flat[0], view(gain).flat[0], multiple))


def normalise(x: Tensor, dim: int, min_norm: float) -> Tensor:
    vectors = np.ascontiguousarray(np.moveaxis(view(x), dim, -1))
    unit = _normalise(vectors.reshape(-1, vectors.shape[-1]), np.float32(min_norm))
    return torch.from_numpy(np.moveaxis(unit.reshape(vectors.shape), -1, dim))


def average_pool(cells: Tensor, side: int) -> Tensor:
    return map_of(_average_pool(cells_of(cells), side))


def add_upsampled(cells: Tensor, coarser: Tensor, factor: int | None) -> Tensor:
    large, small = cells_of(cells), cells_of(coarser)
    expect(large.shape[2] == small.shape[2], "two maps that are added")
    down = len(small) / len(large) if factor is None else 1 / factor
    across = small.shape[1] / large.shape[1] if factor is None else 1 / factor
    return map_of(_add_upsampled(large, small, down, across))


def cells_of(x: Float[Tensor, "B C H W"]) -> Array:
    """The only map of a batch, as (H W C)."""
    maps = view(x)
    if maps.ndim != 4 or len(maps) != 1:
        raise Unsupported
    return np.ascontiguousarray(maps[0].transpose(1, 2, 0))


def map_of(image: Array) -> Float[Tensor, "1 C H W"]:
    """The inverse of ``cells_of``."""
    # With the stride of 0 that [None] gives, torch would not see that channels are last.
    return torch.from_numpy(image.reshape(1, *image.shape).transpose(0, 3, 1, 2))


@jit
def _to_unit_range(pixels: Array) -> Array:
    image = np.empty(pixels.shape, np.float32)
    flat, out = pixels.ravel(), image.ravel()
    for i in range(len(out)):
        out[i] = np.float32(flat[i]) * np.float32(1 / 255)
    return image


@jit
def _grey_statistics(image: Array) -> tuple[float, float]:
    height, width, _ = image.shape
    # Sums of differences from one pixel: a flat image then has no variance, whatever is rounded.
    origin = image[0, 0, 0] + image[0, 0, 1] + image[0, 0, 2]
    differences = squares = 0.0
    for i in range(height):
        line = image[i].ravel()
        line_differences = line_squares = np.float32(0)
        for j in range(width):
            difference = line[3 * j] + line[3 * j + 1] + line[3 * j + 2] - origin
            line_differences += difference
            line_squares += difference * difference
        differences += float(line_differences)
        squares += float(line_squares)
    mean = differences / (height * width)
    return max(squares / (height * width) - mean * mean, 0.0) / 9, (origin + mean) / 3


@jit
def _standardise(image: Array, mean: np.float32, gain: np.float32, multiple: int) -> Array:
    height, width, channels = image.shape
    padded = np.empty((height + -height % multiple, width + -width % multiple, channels), np.float32)
    for i in range(len(padded)):
        line, out = image[min(i, height - 1)].ravel(), padded[i].ravel()
        filled = len(line) if i < height else 0
        for k in range(filled):
            out[k] = (line[k] - mean) * gain
        for k in range(filled, len(out)):
            out[k] = 0
    return padded


@jit
def _normalise(rows: Array, min_norm: np.float32) -> Array:
    out = np.empty_like(rows)
    for n in range(len(rows)):
        normalise_cell(rows[n], min_norm, out[n])
    return out


@inline
def normalise_cell(cell: Array, min_norm: np.float32, out: Array) -> None:
    whole = len(cell) // LANES * LANES  # LLVM's own loops leave short rows to scalars
    lanes = repeat(0)
    for k in range(0, whole, LANES):
        lanes += load(cell, k) * load(cell, k)
    squares = total(lanes)
    for k in range(whole, len(cell)):
        squares += cell[k] * cell[k]
    gain = np.float32(1) / max(np.sqrt(squares), min_norm)
    for k in range(0, whole, LANES):
        store(out, k, gain * load(cell, k))
    for k in range(whole, len(cell)):
        out[k] = cell[k] * gain


@jit
def _average_pool(image: Array, side: int) -> Array:
    height, width, channels = image.shape
    lines = image.reshape(height, -1)
    out = np.zeros((-(-height // side), -(-width // side), channels), np.float32)
    for i in range(len(out)):
        line = np.zeros_like(lines[0])
        rows = min(side, height - i * side)
        for row in range(i * side, i * side + rows):
            for k in range(len(line)):
                line[k] += lines[row, k]
        for j in range(out.shape[1]):
            columns = min(side, width - j * side)
            share = np.float32(1 / (rows * columns))
            for column in range(j * side, j * side + columns):
                for c in range(channels):
                    out[i, j, c] += line[np.uintp(column * channels + c)] * share
    return out


@jit
def _add_upsampled(image: Array, small: Array, down: float, across: float) -> Array:
    """A cell of ``image`` is ``down`` by ``across`` cells of the ``small`` map."""
    height, width, channels = small.shape
    lines = small.reshape(height, -1)
    line = np.empty_like(lines[0])
    out = np.empty_like(image)
    for i in range(len(out)):
        upper, lower, share = _between(i, down, height)
        for k in range(len(line)):
            line[k] = lines[upper, k] + share * (lines[lower, k] - lines[upper, k])
        for j in range(out.shape[1]):
            left, right, share = _between(j, across, width)
            for c in range(channels):
                first = line[np.uintp(left * channels + c)]
                out[i, j, c] = image[i, j, c] + first + share * (line[np.uintp(right * channels + c)] - first)
    return out


@inline
def _between(index: int, step: float, count: int) -> tuple[int, int, np.float32]:
    """The two cells of the small map between which a cell of the large one lies, and how far along."""
    at = min(max((index + 0.5) * step - 0.5, 0), count - 1)
    return int(at), min(int(at) + 1, count - 1), np.float32(at - int(at))
