"""Kernels for whole feature maps, one at a time and with the channels last."""

from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, expect, inline, jit, view
from retracker.cpu.simd import LANES, at_least, load, repeat, store, total

# sin(2 pi x) / x within half a turn as a polynomial in x ** 2, the highest first; the sine is right to 1e-5.
SINE = tuple(map(np.float32, [32.768152, -74.470602, 81.365437, -41.331119, 6.283054]))
# For each place along an axis: the cells before and after it, the nearer of them, and the way from that one.
Neighbours = tuple[Array, Array, Array, Array]


def normalise(x: Tensor, dim: int, min_norm: float) -> Tensor:
    vectors = np.ascontiguousarray(np.moveaxis(view(x), dim, -1))
    return torch.from_numpy(np.moveaxis(unit_rows(vectors, min_norm), -1, dim))


def unit_rows(vectors: Array, min_norm: float) -> Array:
    """Normalise a contiguous array along its last axis."""
    return _normalise(vectors.reshape(-1, vectors.shape[-1]), np.float32(min_norm)).reshape(vectors.shape)


def average_pool(cells: Tensor, side: int) -> Tensor:
    return map_of(_average_pool(cells_of(cells), side))


def add_upsampled(cells: Tensor, coarser: Tensor, factor: int | None) -> Tensor:
    large, small = cells_of(cells), cells_of(coarser)
    expect(large.shape[2] == small.shape[2], "two maps that are added")
    down = len(small) / len(large) if factor is None else 1 / factor
    across = small.shape[1] / large.shape[1] if factor is None else 1 / factor
    return map_of(_add_upsampled(large, small, down, across))


def add_resampled(cells: Tensor, other: Tensor, ratio: float, shift: float) -> Tensor:
    """It rounds as torch's ``lerp`` does, with which released weights have tracked."""
    if cells.shape[1] % LANES:
        raise Unsupported
    large, small = cells_of(cells), cells_of(other)
    expect(large.shape[2] == small.shape[2], "two maps that are added")
    rows, columns = (_neighbours(large.shape[axis], small.shape[axis], ratio, shift) for axis in (0, 1))
    return map_of(_add_resampled(large, small, rows, columns))


def max_pool(cells: Tensor) -> Tensor:
    """Over 3 x 3 cells, with a stride of 2 and a padding of 1."""
    if cells.shape[1] % LANES:
        raise Unsupported
    return map_of(_max_pool(cells_of(cells)))


def relu_of_sum_with_sine(first: Tensor, angles: Tensor, last: Tensor) -> Tensor:
    maps = cells_of(first), cells_of(angles), cells_of(last)
    if not maps[0].shape == maps[1].shape == maps[2].shape:
        raise Unsupported
    return map_of(_relu_of_sum_with_sine(*(x.ravel() for x in maps)).reshape(maps[0].shape))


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
def _relu_of_sum_with_sine(first: Array, radians: Array, last: Array) -> Array:
    out = np.empty(len(first), np.float32)
    for k in range(len(out)):
        turns = radians[k] * np.float32(0.5 / np.pi)
        x = turns - np.rint(turns)
        sine = np.float32(0)
        for coefficient in SINE:
            sine = sine * x * x + coefficient
        out[k] = max(first[k] + x * sine + last[k], np.float32(0))
    return out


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


def _neighbours(count: int, size: int, ratio: float, shift: float) -> Neighbours:
    """For ``count`` places along an axis of ``size`` cells."""
    at = (np.arange(count, dtype=np.float32) * np.float32(ratio) + np.float32(shift)).clip(0, size - 1)
    low = at.astype(np.intp)
    high = np.minimum(low + 1, size - 1)
    share = at - low.astype(np.float32)
    is_low = share < 0.5
    return low, high, np.where(is_low, low, high), np.where(is_low, share, share - np.float32(1))


@jit
def _add_resampled(image: Array, small: Array, rows: Neighbours, columns: Neighbours) -> Array:
    height, width, channels = image.shape
    line = np.empty(small.shape[1] * channels, np.float32)
    out = np.empty_like(image)
    for i in range(height):
        for k in range(0, len(line), LANES):
            store(line, k, _interpolated(small, rows, i, len(line), k))
        for j in range(width):
            for k in range(0, channels, LANES):
                at = (i * width + j) * channels + k
                store(out, at, load(image, at) + _interpolated(line, columns, j, channels, k))
    return out


@inline
def _interpolated(values: Array, neighbours: Neighbours, place: int, step: int, first: int) -> Any:
    """The lanes from the ``first`` on, at a place along an axis whose cells lie a ``step`` apart."""
    low, high, nearer, share = neighbours
    difference = load(values, high[place] * step + first) - load(values, low[place] * step + first)
    return load(values, nearer[place] * step + first) + share[place] * difference


@jit
def _max_pool(image: Array) -> Array:
    height, width, channels = image.shape
    rows, columns = (height + 1) // 2, (width + 1) // 2
    out = np.empty((rows, columns, channels), np.float32)
    for i in range(rows):
        for j in range(columns):
            for k in range(0, channels, LANES):
                most = load(image, (2 * i * width + 2 * j) * channels + k)
                for row in range(max(2 * i - 1, 0), min(2 * i + 2, height)):
                    for column in range(max(2 * j - 1, 0), min(2 * j + 2, width)):
                        most = at_least(most, load(image, (row * width + column) * channels + k))
                store(out, (i * columns + j) * channels + k, most)
    return out


@inline
def _between(index: int, step: float, count: int) -> tuple[int, int, np.float32]:
    """The two cells of the small map between which a cell of the large one lies, and how far along."""
    at = min(max((index + 0.5) * step - 0.5, 0), count - 1)
    return int(at), min(int(at) + 1, count - 1), np.float32(at - int(at))
