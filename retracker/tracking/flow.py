"""The optical flow of a fixed grid, by pyramidal Lucas-Kanade (Bouguet 2000).

A row of a window is one vector here, which takes half the time that OpenCV needs for the same method.
"""

from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.cpu.jit import Array, inline, jit
from retracker.cpu.simd import LANES, load, repeat, store, total
from retracker.media.resizing import Size
from retracker.types import TensorStruct

SIDE = 20  # cells of the grid along each side of the frame
WINDOW, LEVELS, ROUNDS = LANES, 5, 10  # px a side; sizes of the frames, and steps at each, at most
BORDER = WINDOW + 2  # px around a level: a window may begin outside it
SHORTEST_STEP = 0.03  # px
LEAST_TEXTURE = 0.1  # the smaller eigenvalue of a window's mean structure tensor, (grey levels / px) ** 2
MAX_CYCLE_ERROR = 3.0  # px, of the flow backward and forward
LEAST_VALID = 0.05  # share of the cells: so many pass that check by chance, as at a cut
CENTRES = np.float32(0.5) + np.array([(x, y) for y in range(SIDE) for x in range(SIDE)], np.float32)  # cells


@dataclass(frozen=True, kw_only=True)
class GridFlow(TensorStruct):
    """The optical flow that ends in the centres of the grid's cells, row by row."""

    start: Float[Tensor, "K 2"]  # in the previous frame
    motion: Float[Tensor, "K 2"]
    weight: Float[Tensor, " K"]  # in [0, 1]: how consistent it is in both directions
    size: Size


def grid_flow(previous: UInt8[Tensor, "H W"], current: UInt8[Tensor, "H W"]) -> GridFlow:
    """Between two grey frames on the CPU; where it fails, no motion of weight 0."""
    size = current.shape[0], current.shape[1]
    if previous.shape != current.shape:
        raise ValueError(f"expected two frames of equal shapes, got {tuple(previous.shape)} and {size}")
    centres = CENTRES * np.array(size[::-1], np.float32) / SIDE
    before, after = (_pyramid(np.ascontiguousarray(x.numpy())) for x in (previous, current))
    start = _lucas_kanade(after, before, centres)
    squared = np.square(_lucas_kanade(before, after, start) - centres).sum(-1)
    valid = squared < MAX_CYCLE_ERROR**2
    valid &= valid.mean() > LEAST_VALID
    motion = np.where(valid[:, None], centres - start, 0)
    weight = np.where(valid, (1 + squared) ** -2, 0)  # Geman-McClure
    fields = {"start": centres - motion, "motion": motion, "weight": weight}
    return GridFlow(**{name: torch.from_numpy(x) for name, x in fields.items()}, size=size)


def _pyramid(image: Array) -> tuple[Array, ...]:
    levels = [_framed(image)]
    while len(levels) < LEVELS and min(image.shape) > 2 * WINDOW:
        image = _halved(levels[-1])
        levels.append(_framed(image))
    return tuple(levels)


def _framed(image: Array) -> Array:
    framed = cv2.copyMakeBorder(image, BORDER, BORDER, BORDER, BORDER, cv2.BORDER_REFLECT_101)
    return framed.astype(np.float32, copy=False)


@jit
def _halved(level: Array) -> Array:
    """Every second pixel of a level without its border, after a binomial filter."""
    out = np.empty(((len(level) + 1) // 2 - BORDER, (level.shape[1] + 1) // 2 - BORDER), np.float32)
    line, four, six = np.empty(level.shape[1], np.float32), np.float32(4), np.float32(6)
    for i in range(len(out)):
        rows = level[2 * i + BORDER - 2 :]
        for j in range(len(line)):
            line[j] = rows[0, j] + rows[4, j] + four * (rows[1, j] + rows[3, j]) + six * rows[2, j]
        x = line[BORDER - 2 :]
        for j in range(out.shape[1]):
            out[i, j] = (
                x[2 * j] + x[2 * j + 4] + four * (x[2 * j + 1] + x[2 * j + 3]) + six * x[2 * j + 2]
            ) * np.float32(1 / 256)
    return out


def _lucas_kanade(source: tuple[Array, ...], target: tuple[Array, ...], xy: Array) -> Array:
    """Where points (N 2) px of one pyramid lie in another; NaN where they are not found."""
    motion = np.zeros_like(xy)
    for level in reversed(range(len(source))):
        corner = (xy - 0.5) / 2**level - (WINDOW - 1) / 2
        motion, found = _refine(source[level], target[level], corner, 2 * motion)
    return np.where(found[:, None], xy + motion, np.nan)


@jit
def _refine(source: Array, target: Array, corner: Array, motion: Array) -> tuple[Array, Array]:
    """Gauss-Newton steps for windows whose first pixels have the indices ``corner``; and which succeeded."""
    motion, found = motion.copy(), np.zeros(len(motion), np.bool_)
    around, seen = np.empty((3, WINDOW + 2, LANES), np.float32), np.empty((WINDOW, LANES), np.float32)
    gradients, inside = np.empty((2, WINDOW, LANES), np.float32), np.empty(LANES, np.float32)
    for n in range(len(motion)):
        x, y = corner[n, 0], corner[n, 1]
        if not _overlaps(source, x, y):
            continue
        for j in range(3):  # the window with a row above and below, and the same one px left and right
            _read(source, x, y, j - 1, -1, around[j])
        xx, xy, yy = _differentiate(source, x, y, around, inside, gradients)
        if not xx + yy - np.sqrt((xx - yy) ** 2 + 4 * xy * xy) >= 2 * LEAST_TEXTURE * WINDOW**2:
            continue
        last_x = last_y = np.float32(np.inf)
        for _ in range(ROUNDS):
            found[n] = _overlaps(target, x + motion[n, 0], y + motion[n, 1])
            if not found[n]:
                break
            _read(target, x + motion[n, 0], y + motion[n, 1], 0, 0, seen)
            (a, b), determinant = _mismatch(around[1, 1:], seen, gradients), xx * yy - xy * xy
            dx, dy = (yy * a - xy * b) / determinant, (xx * b - xy * a) / determinant
            swings = max(abs(dx + last_x), abs(dy + last_y)) < SHORTEST_STEP / 3
            motion[n, 0] += dx / 2 if swings else dx
            motion[n, 1] += dy / 2 if swings else dy
            if swings or dx * dx + dy * dy <= SHORTEST_STEP**2:
                break
            last_x, last_y = dx, dy
    return motion, found


@inline
def _mismatch(window: Array, seen: Array, gradients: Array) -> tuple[float, float]:
    """The products of the difference of two windows with both gradients."""
    with_x = with_y = repeat(0)
    for at in range(0, WINDOW * LANES, LANES):
        difference = load(window, at) - load(seen, at)
        with_x += difference * load(gradients, at)
        with_y += difference * load(gradients, WINDOW * LANES + at)
    return total(with_x), total(with_y)


@inline
def _overlaps(level: Array, x: float, y: float) -> bool:
    """Whether a window touches the image; at NaN it does not."""
    return -WINDOW <= x < level.shape[1] - 2 * BORDER and -WINDOW <= y < len(level) - 2 * BORDER


@inline
def _read(level: Array, x: float, y: float, right: int, down: int, out: Array) -> None:
    """Bilinearly read rows of ``LANES`` px, from indices that are moved by whole px on."""
    left, top, width = np.floor(x), np.floor(y), level.shape[1]
    at, across, below = (int(top) + BORDER + down) * width + int(left) + BORDER + right, x - left, y - top
    upper = load(level, at) + across * (load(level, at + 1) - load(level, at))
    for i in range(len(out)):
        at += width
        lower = load(level, at) + across * (load(level, at + 1) - load(level, at))
        store(out, i * LANES, upper + below * (lower - upper))
        upper = lower


@inline
def _differentiate(
    level: Array, x: float, y: float, around: Array, inside: Array, out: Array
) -> tuple[Any, ...]:
    """Scharr's gradients of a window, zero beyond the image, into ``out``; returns its structure tensor."""
    height, width, column = len(level) - 2 * BORDER, level.shape[1] - 2 * BORDER, (WINDOW + 2) * LANES
    for j in range(LANES):
        inside[j] = min(max(min(x + j + 1, width - x - j), 0), 1)
    xx = xy = yy = repeat(0)
    for i in range(WINDOW):
        at, gain = i * LANES, load(inside, 0) * (min(max(min(y + i + 1, height - y - i), 0), 1) / 32)
        falling = load(around, 2 * column + at + 2 * LANES) - load(around, at)
        rising = load(around, 2 * column + at) - load(around, at + 2 * LANES)
        dx = gain * (
            3 * (falling + rising) + 10 * (load(around, 2 * column + at + LANES) - load(around, at + LANES))
        )
        dy = gain * (
            3 * (falling - rising) + 10 * (load(around, column + at + 2 * LANES) - load(around, column + at))
        )
        store(out, at, dx)
        store(out, WINDOW * LANES + at, dy)
        xx, xy, yy = xx + dx * dx, xy + dx * dy, yy + dy * dy
    return total(xx), total(xy), total(yy)
