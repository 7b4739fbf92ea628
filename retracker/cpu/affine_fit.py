"""The kernels of motion layers: ``sample_masks`` and ``fit_affine_flow`` of ``stages/ops.py``."""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit
from retracker.cpu.simd import to_index


def sample_masks(masks: Tensor, xy: Tensor) -> Tensor:
    if min(masks.shape[1:]) < 2:
        raise Unsupported
    expect(xy.shape == (len(xy), 2), "the motion layers")
    return torch.from_numpy(_sample_masks(array(masks), array(xy)))


def fit_affine_flow(
    points: Tensor,
    cells: Tensor,
    flow: Tensor,
    support: Tensor,
    start: Tensor,
    scales: tuple[float, ...],
    ridge: float,
) -> tuple[Tensor, Tensor]:
    num_points, num_cells = support.shape
    expect(points.shape == (num_points, 2) and start.shape == (num_points, 2, 3), "the motion layers")
    expect(cells.shape == flow.shape == (num_cells, 2), "the motion layers and the flow")
    rows = np.ones((5, num_cells), np.float32)
    rows[1:3] = array(cells).T
    rows[3:] = array(flow).T
    affine = array(start).copy()
    residual = _fit_all(
        array(points), rows, array(support), np.array(scales, np.float32), float(ridge), affine
    )
    return torch.from_numpy(affine), torch.from_numpy(residual)


@jit
def _sample_masks(masks: Array, xy: Array) -> Array:
    count, rows, columns = masks.shape
    out = np.empty((count, len(xy)), np.float32)
    for k in range(len(xy)):
        x = min(max(xy[k, 0] - 0.5, 0), columns - 1)
        y = min(max(xy[k, 1] - 0.5, 0), rows - 1)
        j, i = np.uintp(to_index(x, 0, columns - 2)), np.uintp(to_index(y, 0, rows - 2))
        right, below = np.uintp(j + 1), np.uintp(i + 1)
        across, down = np.float32(x - j), np.float32(y - i)
        for n in range(count):
            upper = masks[n, i, j] + across * (masks[n, i, right] - masks[n, i, j])
            lower = masks[n, below, j] + across * (masks[n, below, right] - masks[n, below, j])
            out[n, k] = upper + down * (lower - upper)
    return out


@jit
def _fit_all(
    points: Array, cells: Array, support: Array, scales: Array, ridge: float, affine: Array
) -> Array:
    """Fit ``affine`` in place; returns the residuals. The rows of ``cells`` are 1, x, y and the flow."""
    residual = np.empty_like(support)
    near, robust = np.empty_like(cells[0]), np.empty_like(cells[0])
    one = np.float32(1)
    for n in range(len(points)):
        for k in range(len(near)):
            dx, dy = cells[1, k] - points[n, 0], cells[2, k] - points[n, 1]
            spread = one + dx * dx + dy * dy
            near[k] = support[n, k] / (spread * spread)
        _residuals(affine[n], cells, residual[n])
        for scale in scales:
            for k in range(len(robust)):
                spread = one + residual[n, k] / (scale * scale)
                robust[k] = near[k] / (spread * spread)
            _fit(robust, cells, ridge, affine[n])
            _residuals(affine[n], cells, residual[n])
    return residual


@inline
def _fit(weight: Array, cells: Array, ridge: float, out: Array) -> None:
    """Weighted least squares, into ``out`` (2 3)."""
    ones, x, y = cells[0], cells[1], cells[2]
    total = max(_sum(weight, ones, ones), 1e-20)
    mean_x = _sum(weight, x, ones) / total
    mean_y = _sum(weight, y, ones) / total
    xx = _sum(weight, x, x) / total - mean_x * mean_x + ridge
    yy = _sum(weight, y, y) / total - mean_y * mean_y + ridge
    xy = _sum(weight, x, y) / total - mean_x * mean_y
    for axis in range(2):
        flow = cells[3 + axis]
        mean = _sum(weight, flow, ones) / total
        with_x = _sum(weight, flow, x) / total - mean * mean_x
        with_y = _sum(weight, flow, y) / total - mean * mean_y
        out[axis, 1] = (yy * with_x - xy * with_y) / (xx * yy - xy * xy)
        out[axis, 2] = (xx * with_y - xy * with_x) / (xx * yy - xy * xy)
        out[axis, 0] = mean - out[axis, 1] * mean_x - out[axis, 2] * mean_y


@inline
def _sum(weight: Array, one: Array, other: Array) -> np.float32:
    total = np.float32(0)
    for k in range(len(weight)):
        total += weight[k] * one[k] * other[k]
    return total


@inline
def _residuals(affine: Array, cells: Array, out: Array) -> None:
    for k in range(len(out)):
        dx = affine[0, 0] + affine[0, 1] * cells[1, k] + affine[0, 2] * cells[2, k] - cells[3, k]
        dy = affine[1, 0] + affine[1, 1] * cells[1, k] + affine[1, 2] * cells[2, k] - cells[4, k]
        out[k] = dx * dx + dy * dy
