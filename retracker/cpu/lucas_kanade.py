"""The kernel of ``tracking.ops.lucas_kanade``.

A row of a window is one vector here, which takes half the time that OpenCV needs for the same method.
"""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit
from retracker.cpu.simd import LANES, load, repeat, store, total
from retracker.stages.ops import FlowSolver

WINDOW = LANES
BORDER = WINDOW + 2


def lucas_kanade(source: list[Tensor], target: list[Tensor], xy: Tensor, solver: FlowSolver) -> Tensor:
    if (solver.window, solver.border) != (WINDOW, BORDER):
        raise Unsupported
    expect(
        [x.shape for x in source] == [x.shape for x in target] and xy.shape[1:] == (2,), "the flow's images"
    )
    settings = solver.rounds, float(solver.shortest_step), float(solver.min_texture)
    points = array(xy)
    motion = np.zeros_like(points)
    for level in reversed(range(len(source))):
        corner = (points - 0.5) / 2**level - (WINDOW - 1) / 2
        motion, found = _refine(array(source[level]), array(target[level]), corner, 2 * motion, *settings)
    return torch.from_numpy(np.where(found[:, None], points + motion, np.nan))


@jit
def _refine(
    source: Array,
    target: Array,
    corner: Array,
    start: Array,
    rounds: int,
    shortest_step: float,
    min_texture: float,
) -> tuple[Array, Array]:
    motion = start.copy()
    found = np.zeros(len(motion), np.bool_)
    around = np.empty((3, WINDOW + 2, LANES), np.float32)
    seen = np.empty((WINDOW, LANES), np.float32)
    gradients = np.empty((2, WINDOW, LANES), np.float32)
    inside = np.empty(LANES, np.float32)
    for n in range(len(motion)):
        x, y = corner[n, 0], corner[n, 1]
        if not _overlaps(source, x, y):
            continue
        for j in range(3):  # the window with a row above and below, and the same one pixel left and right
            _read(source, x, y, j - 1, -1, around[j])
        xx, xy, yy = _differentiate(source, x, y, around, inside, gradients)
        if not xx + yy - np.sqrt((xx - yy) ** 2 + 4 * xy * xy) >= 2 * min_texture * WINDOW**2:
            continue
        last_x = last_y = np.float32(np.inf)
        for _ in range(rounds):
            found[n] = _overlaps(target, x + motion[n, 0], y + motion[n, 1])
            if not found[n]:
                break
            _read(target, x + motion[n, 0], y + motion[n, 1], 0, 0, seen)
            dx, dy = _step(around[1, 1:], seen, gradients, xx, xy, yy)
            swings = max(abs(dx + last_x), abs(dy + last_y)) < shortest_step / 3
            motion[n, 0] += dx / 2 if swings else dx
            motion[n, 1] += dy / 2 if swings else dy
            if swings or dx * dx + dy * dy <= shortest_step**2:
                break
            last_x, last_y = dx, dy
    return motion, found


@inline
def _step(
    window: Array, seen: Array, gradients: Array, xx: float, xy: float, yy: float
) -> tuple[float, float]:
    """The shift that explains the difference of two windows, given the first one's structure tensor."""
    with_x = with_y = repeat(0)
    for at in range(0, WINDOW * LANES, LANES):
        difference = load(window, at) - load(seen, at)
        with_x += difference * load(gradients, at)
        with_y += difference * load(gradients, WINDOW * LANES + at)
    a, b = total(with_x), total(with_y)
    determinant = xx * yy - xy * xy
    return (yy * a - xy * b) / determinant, (xx * b - xy * a) / determinant


@inline
def _overlaps(level: Array, x: float, y: float) -> bool:
    """Whether a window touches the image; at NaN it does not."""
    return -WINDOW <= x < level.shape[1] - 2 * BORDER and -WINDOW <= y < len(level) - 2 * BORDER


@inline
def _read(level: Array, x: float, y: float, right: int, down: int, out: Array) -> None:
    """Bilinearly read rows of ``LANES`` pixels, from a corner that is moved by whole pixels."""
    width = level.shape[1]
    left, top = np.floor(x), np.floor(y)
    across, below = x - left, y - top
    at = (int(top) + BORDER + down) * width + int(left) + BORDER + right
    upper = load(level, at) + across * (load(level, at + 1) - load(level, at))
    for i in range(len(out)):
        at += width
        lower = load(level, at) + across * (load(level, at + 1) - load(level, at))
        store(out, i * LANES, upper + below * (lower - upper))
        upper = lower


@inline
def _differentiate(
    level: Array, x: float, y: float, around: Array, inside: Array, out: Array
) -> tuple[float, float, float]:
    """Scharr's gradients of a window, zero beyond the image, into ``out``; returns its structure tensor."""
    height, width = len(level) - 2 * BORDER, level.shape[1] - 2 * BORDER
    column = (WINDOW + 2) * LANES  # from a pixel of ``around`` to the one on its right
    for j in range(LANES):
        inside[j] = min(max(min(x + j + 1, width - x - j), 0), 1)
    xx = xy = yy = repeat(0)
    for i in range(WINDOW):
        at = i * LANES
        gain = load(inside, 0) * (min(max(min(y + i + 1, height - y - i), 0), 1) / 32)
        falling = load(around, 2 * column + at + 2 * LANES) - load(around, at)
        rising = load(around, 2 * column + at) - load(around, at + 2 * LANES)
        across = load(around, 2 * column + at + LANES) - load(around, at + LANES)
        down = load(around, column + at + 2 * LANES) - load(around, column + at)
        dx = gain * (3 * (falling + rising) + 10 * across)
        dy = gain * (3 * (falling - rising) + 10 * down)
        store(out, at, dx)
        store(out, WINDOW * LANES + at, dy)
        xx += dx * dx
        xy += dx * dy
        yy += dy * dy
    return total(xx), total(xy), total(yy)
