"""Kernels of coarse matching: the scores of all cells of a frame, and the best of them for each point."""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu import gemm
from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit, spaced_rows, view
from retracker.cpu.simd import exp, largest, to_index
from retracker.cpu.threads import in_parts
from retracker.types import CellGrid

Shape = tuple[int, int, int]


def dot_products(queries: Tensor, cells: Tensor) -> Tensor:
    rows, columns = array(queries), array(cells)
    if len(rows) != 1 or len(columns) != 1:
        raise Unsupported
    expect(rows.shape[2] == columns.shape[2], "the points' tokens and the frame's features")

    def with_cells(part: slice) -> Array:
        return _dot_products(rows[0], columns[0, part])[:, : part.stop - part.start]

    parts = in_parts(with_cells, columns.shape[1], rows.size * columns.shape[1])
    return torch.from_numpy((parts[0] if len(parts) == 1 else np.concatenate(parts, axis=1))[None])


def best_cell(scores: Tensor, grid: CellGrid, window: int) -> tuple[Tensor, ...]:
    cell, best, total = _best_cells(*_scores_of(scores, grid), window)
    xy = cell * np.float32(grid.stride) + np.float32(grid.offset)
    return tuple(torch.from_numpy(x[None]) for x in (xy, best, total))


def best_cell_near(scores: Tensor, grid: CellGrid, xy: Tensor, scale: float) -> Tensor:
    rows = _scores_of(scores, grid)
    expect(xy.shape == (1, scores.shape[1], 2), "the points' positions")
    at = (array(xy)[0] - np.float32(grid.offset)) / np.float32(grid.stride)
    return torch.from_numpy(_best_cells_near(*rows, at, np.float32(scale / grid.stride))[None])


def best_cells_in_rings(
    scores: Tensor, grid: CellGrid, xy: Tensor, inner: int, outer: int
) -> tuple[Tensor, Tensor]:
    rows = _scores_of(scores, grid)
    expect(xy.shape == (1, scores.shape[1], 2), "the points' positions")
    at = np.rint((array(xy)[0] - np.float32(grid.offset)) / np.float32(grid.stride))
    at[np.isnan(at)] = 0
    best, index = _best_cells_in_rings(*rows, at, inner, outer)
    return torch.from_numpy(best[None]), torch.from_numpy(index[None])


def _scores_of(scores: Tensor, grid: CellGrid) -> tuple[Array, int, Shape]:
    """The scores as ``spaced_rows``, and the numbers of points, rows and columns."""
    if len(scores) != 1:
        raise Unsupported
    expect(scores.shape[2] == grid.rows * grid.columns, "the scores and their grid")
    return *spaced_rows(view(scores)[0]), (scores.shape[1], grid.rows, grid.columns)


@jit
def _dot_products(rows: Array, columns: Array) -> Array:
    return gemm.dot_products(rows, columns)


@jit
def _best_cells(scores: Array, step: int, shape: Shape, window: int) -> tuple[Array, Array, Array]:
    count, rows, columns = shape
    size = rows * columns
    cell = np.empty((count, 2), np.float32)
    highest, total = np.empty(count, np.float32), np.empty(count, np.float32)
    for n in range(count):
        row = scores[n * step : n * step + size]
        top = largest(row)
        row_sum = np.float32(0)
        for k in range(size):
            row_sum += exp(row[k] - top)
        cell[n, 0], cell[n, 1] = _expected_cell(row, _first_at_least(row, top), columns, window)
        highest[n] = top
        total[n] = top + np.log(row_sum)
    return cell, highest, total


@inline
def _expected_cell(scores: Array, best: int, columns: int, window: int) -> tuple[float, float]:
    """The (column, row) under the soft-max of the cells around the best."""
    row, column = divmod(best, columns)
    x = y = total = 0.0
    for i in range(max(0, row - window), min(len(scores) // columns, row + window + 1)):
        for j in range(max(0, column - window), min(columns, column + window + 1)):
            weight = exp(scores[i * columns + j] - scores[best])
            x += weight * j
            y += weight * i
            total += weight
    return x / total, y / total


@jit
def _best_cells_near(scores: Array, step: int, shape: Shape, at: Array, scale: np.float32) -> Array:
    """The prior only lowers scores. So from the nearest cell on, most rows and cells can be passed over."""
    count, rows, columns = shape
    best = np.empty(count, np.int64)
    for n in range(count):
        cells = scores[n * step :]
        x, y = at[n, 0], at[n, 1]
        row, column = to_index(np.rint(y), 0, rows - 1), to_index(np.rint(x), 0, columns - 1)
        best[n] = row * columns + column
        highest = cells[best[n]] - _penalty(column - x, row - y, scale)
        for i in range(rows):
            line = cells[i * columns : (i + 1) * columns]
            needed = highest + _penalty(0.0, i - y, scale)
            if largest(line) <= needed:
                continue
            for j in range(columns):
                if line[j] > needed and line[j] - _penalty(j - x, i - y, scale) > highest:
                    highest = line[j] - _penalty(j - x, i - y, scale)
                    best[n] = i * columns + j
    return best


@jit
def _best_cells_in_rings(
    scores: Array, step: int, shape: Shape, at: Array, inner: int, outer: int
) -> tuple[Array, Array]:
    count, rows, columns = shape
    best = np.empty((count, 3), np.float32)
    index = np.empty(count, np.int64)
    beyond = np.empty(rows * columns, np.float32)
    for n in range(count):
        for k in range(len(beyond)):
            beyond[k] = scores[np.uintp(n * step + k)]
        row, column = to_index(at[n, 1], 0, rows - 1), to_index(at[n, 0], 0, columns - 1)
        best[n, 0], best[n, 1] = -np.inf, 0
        top, bottom = to_index(at[n, 1] - outer, 0, rows - 1), to_index(at[n, 1] + outer, 0, rows - 1)
        left, right = to_index(at[n, 0] - outer, 0, columns - 1), to_index(at[n, 0] + outer, 0, columns - 1)
        for i in range(top, bottom + 1):
            for j in range(left, right + 1):
                ring = int(max(abs(i - row), abs(j - column)) > inner)
                best[n, ring] = max(best[n, ring], beyond[i * columns + j])
                beyond[i * columns + j] = 0
        best[n, 2] = largest(beyond)
        index[n] = _first_at_least(beyond, best[n, 2])
    return best, index


@inline
def _first_at_least(scores: Array, least: np.float32) -> int:
    """The index of the first such score, or else of the last one."""
    index = 0
    while index < len(scores) - 1 and scores[index] < least:
        index += 1
    return index


@inline
def _penalty(dx: float, dy: float, scale: np.float32) -> np.float32:
    return np.float32(2) * np.log(np.float32(1 + (dx * dx + dy * dy) / (scale * scale)))
