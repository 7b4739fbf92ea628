"""The kernels of patch alignment, for the operators of ``stages/ops.py``."""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit, view
from retracker.cpu.simd import LANES, gather_neighbours, load, store
from retracker.stages.ops import PatchWindow, StepLimits


def luma(image: Tensor, weights: tuple[float, float, float]) -> Tensor:
    if not image.is_cpu:
        raise Unsupported
    expect(len(image) == 3, "an image and its channels")
    pixels = np.ascontiguousarray(image.numpy().transpose(1, 2, 0))
    return torch.from_numpy(_luma(pixels, *map(np.float32, weights)))


def read_patches(image: Tensor, xy: Tensor, affine: Tensor, window: PatchWindow) -> Tensor:
    _check(image, xy, affine, window)
    return torch.from_numpy(_read_patches(array(image), array(xy), array(affine), array(window.steps)))


def align_patches(  # noqa: PLR0913 -- those of the operator
    values: Tensor,
    solver: Tensor,
    image: Tensor,
    xy: Tensor,
    affine: Tensor,
    window: PatchWindow,
    limits: StepLimits,
    rounds: int,
) -> tuple[Tensor, ...]:
    _check(image, xy, affine, window)
    count, area = len(xy), len(window.weights)
    expect(values.shape == (count, area) and solver.shape == (count, 7, area), "the patches and their points")
    patches = array(values), array(solver)
    start = array(xy), array(affine)
    pixels = array(window.steps), array(window.weights)
    aligned = _align(patches, array(image), start, pixels, tuple(map(float, limits)), rounds)
    return tuple(map(torch.from_numpy, aligned))


def determinant(matrix: Tensor) -> Tensor:
    entries = view(matrix)
    return torch.from_numpy(entries[:, 0, 0] * entries[:, 1, 1] - entries[:, 0, 1] * entries[:, 1, 0])


def _check(image: Tensor, xy: Tensor, affine: Tensor, window: PatchWindow) -> None:
    if image.shape[1] < 2 or len(window.weights) < LANES:  # two columns, and a whole vector, are read at once
        raise Unsupported
    expect(xy.shape == (len(xy), 2) and affine.shape == (len(xy), 2, 2), "the patches and their points")


@jit
def _luma(pixels: Array, red: np.float32, green: np.float32, blue: np.float32) -> Array:
    grey = np.empty(pixels.shape[:2], np.float32)
    flat, out = pixels.reshape(-1), grey.reshape(-1)
    for i in range(len(out)):
        out[i] = red * flat[3 * i] + green * flat[3 * i + 1] + blue * flat[3 * i + 2]
    return grey


@jit
def _read_patches(image: Array, xy: Array, affine: Array, steps: Array) -> Array:
    patches = np.empty((len(xy), steps.shape[1]), np.float32)
    for n in range(len(xy)):
        _read_patch(image, xy[n], affine[n], steps, patches[n])
    return patches


@jit
def _align(
    patches: tuple[Array, Array],
    image: Array,
    start: tuple[Array, Array],
    window: tuple[Array, Array],
    limits: tuple[float, float, float],
    rounds: int,
) -> tuple[Array, Array, Array, Array]:
    values, solver = patches
    steps, all_weights = window
    xy, affine = start[0].copy(), start[1].copy()
    before, after = np.empty(len(xy), np.float32), np.empty(len(xy), np.float32)
    seen = np.empty(len(all_weights), np.float32)
    change = np.empty(7, np.float32)
    for n in range(len(xy)):
        weights = _weights_in_use(all_weights, solver[n, 6])  # the gain's row
        _read_patch(image, xy[n], affine[n], steps, seen)
        before[n] = _ncc(seen, values[n], weights)
        for _ in range(rounds):
            for i in range(7):
                change[i] = _dot(solver[n, i], seen)
            _move_back(xy[n], affine[n], change, limits)
            _read_patch(image, xy[n], affine[n], steps, seen)
        after[n] = _ncc(seen, values[n], weights) if rounds else before[n]
    return xy, affine, before, after


@inline
def _weights_in_use(weights: Array, coefficients: Array) -> Array:
    """The weights, shared among the pixels whose ``coefficients`` are not zero."""
    ignored = 0
    for p in range(len(weights)):
        ignored += coefficients[p] == 0
    if ignored == 0:
        return weights
    kept = weights * (coefficients != 0)
    return kept / max(kept.sum(), np.float32(1e-12))


@inline
def _move_back(xy: Array, affine: Array, change: Array, limits: tuple[float, float, float]) -> None:
    """Compose a patch's place with the inverse of a ``change``."""
    longest_shift, largest_turn, min_gain = limits
    for i in range(6):
        most = longest_shift if i < 2 else largest_turn
        change[i] = min(max(change[i] / max(change[6], min_gain), -most), most)
    a, b, c, d = 1 + change[2], change[3], change[4], 1 + change[5]
    for axis in range(2):  # each row of the map, times the inverse of ((a, b), (c, d))
        x = affine[axis, 0] / (a * d - b * c)
        y = affine[axis, 1] / (a * d - b * c)
        affine[axis, 0] = x * d - y * c
        affine[axis, 1] = y * a - x * b
        xy[axis] -= affine[axis, 0] * change[0] + affine[axis, 1] * change[1]


@inline
def _read_patch(image: Array, xy: Array, affine: Array, steps: Array, out: Array) -> None:
    height, width = image.shape
    area = len(out)
    zero = np.float32(0)
    right, bottom = np.float32(width - 1), np.float32(height - 1)
    last_column, last_row = np.float32(width - 2), np.float32(max(0, height - 2))  # with a neighbour
    centre_x, centre_y = np.float32(xy[0] - 0.5), np.float32(xy[1] - 0.5)  # as indices
    a, b, c, d = affine[0, 0], affine[0, 1], affine[1, 0], affine[1, 1]
    index = np.empty(area, np.int32)
    across, down = np.empty(area, np.float32), np.empty(area, np.float32)
    for p in range(area):
        x = centre_x + (a * steps[0, p] + b * steps[1, p])
        y = centre_y + (c * steps[0, p] + d * steps[1, p])
        x, y = min(x if x > 0 else zero, right), min(y if y > 0 else zero, bottom)  # NaN, too, stays inside
        column, row = np.int32(min(x, last_column)), np.int32(min(y, last_row))
        index[p] = row * np.int32(width) + column
        across[p] = x - np.float32(column)
        down[p] = y - np.float32(row)
    for first in range(0, area, LANES):
        p = min(first, area - LANES)
        left, beside = gather_neighbours(image, 0, index, p)
        upper = left + load(across, p) * (beside - left)
        left, beside = gather_neighbours(image, width * (height > 1), index, p)
        lower = left + load(across, p) * (beside - left)
        store(out, p, upper + load(down, p) * (lower - upper))


@inline
def _ncc(seen: Array, centred: Array, weights: Array) -> float:
    mean = _dot(seen, weights)
    product = energy = other_energy = np.float32(0)
    for p in range(len(weights)):
        value = seen[p] - mean
        product += weights[p] * value * centred[p]
        energy += weights[p] * value * value
        other_energy += weights[p] * centred[p] * centred[p]
    return product / np.sqrt(energy * other_energy + 1e-6)


@inline
def _dot(one: Array, other: Array) -> np.float32:
    total = np.float32(0)
    for p in range(len(one)):
        total += one[p] * other[p]
    return total
