"""Kernels by which templates are turned."""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, array, expect, jit
from retracker.cpu.simd import LANES, load, load_one, store


def with_lengths(x: Tensor, like: Tensor, min_norm: float) -> Tensor:
    expect(x.shape == like.shape, "two sets of vectors")
    return torch.from_numpy(_with_lengths(array(x), array(like), np.float32(min_norm)))


def mapped(rows: Tensor, maps: Tensor, choice: Tensor) -> Tensor:
    """It reads each matrix where it lies: torch copies one for every point."""
    if maps.shape[2] % LANES:
        raise Unsupported
    factors = array(rows), array(maps)
    expect(rows.shape[2] == maps.shape[1] and choice.shape == rows.shape[:1], "rows and their matrices")
    return torch.from_numpy(_mapped(*factors, np.arange(len(maps))[choice.numpy()]))


@jit
def _with_lengths(x: Array, like: Array, min_norm: np.float32) -> Array:
    out = np.empty_like(x)
    for n in range(len(x)):
        for p in range(x.shape[1]):
            own = wanted = np.float32(0)
            for k in range(x.shape[2]):
                own += x[n, p, k] * x[n, p, k]
                wanted += like[n, p, k] * like[n, p, k]
            gain = np.sqrt(wanted) / max(np.sqrt(own), min_norm)
            for k in range(x.shape[2]):
                out[n, p, k] = gain * x[n, p, k]
    return out


@jit
def _mapped(rows: Array, maps: Array, choice: Array) -> Array:
    """Three rows at once; beyond a point's last row, that is computed again."""
    count, area, depth = rows.shape
    width = maps.shape[2]
    out = np.empty((count, area, width), np.float32)
    zeros = np.zeros(LANES, np.float32)
    for n in range(count):
        last = (n + 1) * area - 1
        for a in range(n * area, last + 1, 3):
            b, c = min(a + 1, last), min(a + 2, last)
            for column in range(0, width, LANES):
                sum_a = sum_b = sum_c = load(zeros, 0)
                for k in range(depth):
                    lanes = load(maps, (choice[n] * depth + k) * width + column)
                    sum_a += lanes * load_one(rows, a * depth + k)
                    sum_b += lanes * load_one(rows, b * depth + k)
                    sum_c += lanes * load_one(rows, c * depth + k)
                for row, sums in ((a, sum_a), (b, sum_b), (c, sum_c)):
                    store(out, row * width + column, sums)
    return out
