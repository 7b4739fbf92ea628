"""Kernels of refinement and memory, which loop over the points of one frame.

Tensor operations gather the cells around all points, then multiply them, then interpolate, and no cache holds
what lies between.
"""

from collections.abc import Callable
from functools import partial
from math import prod

import numpy as np
import torch
from einops import rearrange
from torch import Tensor

from retracker.cpu.gemm import lay_out, matmul
from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit, view
from retracker.cpu.layers import Linear, on_rows
from retracker.cpu.maps import cells_of
from retracker.cpu.simd import BLOCK, LANES, exp, largest, load, prefetch, store, to_index
from retracker.cpu.smoothed import SmoothedMap
from retracker.cpu.sparse import SparseMap
from retracker.types import Estimate, FeatureLevel


def sample_patches(level: FeatureLevel, xy: Tensor, radius: int) -> Tensor:
    return torch.from_numpy(_sample_patches(*_maps_around(level, xy, radius), radius)[None])


def stack_patches(template: Tensor, held: Tensor) -> Tensor:
    """The kernel of ``correlation`` lays them out itself."""
    patches = np.concatenate([view(template)[:, :, None], view(held)], axis=2)
    batch, count, slots, area, channels = patches.shape
    return torch.from_numpy(patches.reshape(batch, count, slots * area, channels))


def correlation(patches: Tensor, level: FeatureLevel, xy: Tensor, radius: int) -> Tensor:
    maps, at = _maps_around(level, xy, radius)
    rows = array(patches)[0]
    expect(
        (len(rows), rows.shape[2]) == (len(at), maps.shape[3]), "the points' patches and the frame's features"
    )
    return torch.from_numpy(_correlate(rows, maps, at, radius)[None])


def volume_embedding(weight: Tensor, template_area: int) -> Callable[[Tensor], Tensor]:
    """It packs the weights, so ``accelerate`` keeps what it returns."""
    matrix = rearrange(array(weight), "m (p s) d -> (s m p) d", p=template_area)
    return partial(on_rows, [Linear(matrix, np.zeros(matrix.shape[1], np.float32))])


def peak_features(scores: Tensor, sharpness: float, epsilon: float, gains: tuple[float, float]) -> Tensor:
    maps = array(scores)
    batch, count, slots, cells = maps.shape
    features = _peak_features(maps.reshape(-1, cells), *map(np.float32, (sharpness, epsilon, *gains)))
    return torch.from_numpy(features.reshape(batch, count, slots * 2 * cells))


def motion_features(
    estimate: Estimate, last: Estimate, velocity: Tensor, stride: float, num_bands: int, reach: float
) -> Tensor:
    speed = view(velocity)
    moved = view(estimate.xy) - view(last.xy)
    steps = np.concatenate([moved, speed, moved - speed], axis=-1) / np.float32(stride)
    waves = _fourier(steps.reshape(-1), num_bands, float(reach)).reshape(*steps.shape[:2], -1)
    logits = np.stack(
        [view(x) for each in (estimate, last) for x in (each.certainty, each.occlusion)], axis=-1
    )
    return torch.from_numpy(
        np.concatenate([waves, _sigmoid(logits.reshape(-1)).reshape(logits.shape)], axis=-1)
    )


def corrected(estimate: Estimate, change: Tensor, stride: float) -> Estimate:
    by = view(change)
    return Estimate(
        xy=torch.from_numpy(view(estimate.xy) + np.float32(stride) * by[..., :2]),
        certainty=torch.from_numpy(view(estimate.certainty) + by[..., 2]),
        occlusion=torch.from_numpy(view(estimate.occlusion) + by[..., 3]),
    )


def probability(logit: Tensor) -> Tensor:
    logits = array(logit)
    return torch.from_numpy(_sigmoid(logits.reshape(-1)).reshape(logits.shape))


def shift(ring: Tensor, new: Tensor, moves: Tensor) -> Tensor:
    if ring.dtype != torch.float32:
        raise Unsupported
    slots, entries = array(ring), array(new)
    batch, count, size, *shape = slots.shape
    expect(
        moves.shape == (batch, count, size) and entries.shape == (batch, count, *shape), "the points' memory"
    )
    shifted = _shift(
        slots.reshape(batch * count, size, prod(shape)),
        entries.reshape(batch * count, prod(shape)),
        np.ascontiguousarray(moves.numpy()).reshape(batch * count, size),
    )
    return torch.from_numpy(shifted.reshape(slots.shape))


def _maps_around(level: FeatureLevel, xy: Tensor, radius: int) -> tuple[Array, Array]:
    """One map for all points, or one for each (1 or N, h, w, C); and where they lie in it, in cells."""
    points = array(xy)
    if len(points) != 1:
        raise Unsupported
    expect(points.shape[2] == 2, "the points' positions")
    at = (points[0] - np.float32(level.offset)) / np.float32(level.stride)
    cells = level.map
    if isinstance(cells, SparseMap) and not cells.filled and cells.min_norm is not None:
        corner = np.floor(at)
        return cells.windows(corner - np.float32(radius), 2 * radius + 2), at - corner + np.float32(radius)
    if isinstance(cells, SmoothedMap) and not cells.filled and cells.min_norm is not None:
        return cells.known_around(at, radius)[None], at
    return cells_of(cells)[None], at


@jit
def _sample_patches(maps: Array, at: Array, radius: int) -> Array:
    side, channels = 2 * radius + 1, maps.shape[3]
    cells = maps.reshape(-1)
    starts = np.empty((side + 1) ** 2, np.intp)
    out = np.empty((len(at), side * side, channels), np.float32)
    for n in range(len(at)):
        a, b, c, d = _window(maps, n, at[n], radius, starts)
        for p in range(side * side):
            upper = p + p // side
            lower = upper + side + 1
            e, f, g, h = starts[upper], starts[upper + 1], starts[lower], starts[lower + 1]
            for k in range(channels):
                above = a * cells[np.uintp(e + k)] + b * cells[np.uintp(f + k)]
                out[n, p, k] = above + c * cells[np.uintp(g + k)] + d * cells[np.uintp(h + k)]
    return out


@jit
def _correlate(patches: Array, maps: Array, at: Array, radius: int) -> Array:
    count, area, channels = patches.shape
    side = 2 * radius + 1
    # The last lanes of each cell reach into what is written next, so there are spare rows.
    volumes = np.empty((count + 1 + LANES // (side * side * area), side * side, area), np.float32)
    panels = np.zeros((-(-area // LANES), 1 + channels, LANES), np.float32)
    starts = np.empty((side + 1) ** 2, np.intp)
    products = np.empty((len(starts), len(panels) * LANES), np.float32)
    for n in range(count):
        lay_out(patches[n], np.intp(0), panels)
        weights = _window(maps, n, at[n], radius, starts)
        _multiply_cells(maps.reshape(-1, channels), starts, panels, products)
        _interpolate(products, side, weights, volumes[n])
    return volumes[:count].reshape(count, side * side * area)


@inline
def _multiply_cells(cells: Array, starts: Array, panels: Array, out: Array) -> None:
    """``matmul`` for cells that are scattered over a map: each block is fetched during the one before."""
    for top in range(0, len(starts), BLOCK):
        for start in starts[top + BLOCK : top + 2 * BLOCK]:
            for channel in range(0, cells.shape[1], LANES):
                prefetch(cells, start + channel)
        matmul(cells, starts[top : top + BLOCK], 1, panels, out[top:])


@inline
def _window(maps: Array, point: int, at: Array, radius: int, out: Array) -> tuple[np.float32, ...]:
    """The flat indices of a point's ``coords.windows``, into ``out``; returns its bilinear weights."""
    count, height, width, channels = maps.shape
    side = 2 * radius + 2
    x, y = np.floor(at[0]), np.floor(at[1])
    left, top = to_index(x - radius, -side, width), to_index(y - radius, -side, height)
    for i in range(side):
        row = point % count * height + min(max(top + i, 0), height - 1)
        for j in range(side):
            out[i * side + j] = (row * width + min(max(left + j, 0), width - 1)) * channels
    across, down = at[0] - x, at[1] - y
    one = np.float32(1)
    return (one - across) * (one - down), across * (one - down), (one - across) * down, across * down


@inline
def _interpolate(window: Array, side: int, weights: tuple[np.float32, ...], out: Array) -> None:
    """``coords.interpolate_windows``, from a row for each cell to one for each; it writes whole vectors."""
    a, b, c, d = weights
    width = window.shape[1]
    for i in range(side):
        for j in range(side):
            for k in range(0, out.shape[1], LANES):
                upper = (i * (side + 1) + j) * width + k
                lower = upper + (side + 1) * width
                lanes = a * load(window, upper) + b * load(window, upper + width)
                lanes = lanes + c * load(window, lower) + d * load(window, lower + width)
                store(out, (i * side + j) * out.shape[1] + k, lanes)


@jit
def _peak_features(
    maps: Array, sharpness: np.float32, epsilon: np.float32, standard_gain: np.float32, peak_gain: np.float32
) -> Array:
    size = maps.shape[1]
    out = np.empty((len(maps), 2, size), np.float32)
    for n in range(len(maps)):
        scores = maps[n]
        highest = largest(scores)
        mean = variance = total = np.float32(0)
        for k in range(size):
            mean += scores[k]
        mean /= np.float32(size)
        for k in range(size):
            variance += (scores[k] - mean) * (scores[k] - mean)
        gain = np.float32(1 / np.sqrt(variance / size + epsilon))
        for k in range(size):
            out[n, 0, k] = standard_gain * gain * (scores[k] - mean)
            out[n, 1, k] = exp(sharpness * gain * (scores[k] - highest))
            total += out[n, 1, k]
        for k in range(size):
            out[n, 1, k] *= peak_gain / total
    return out


@jit
def _sigmoid(logits: Array) -> Array:
    out = np.empty_like(logits)
    for k in range(len(logits)):
        out[k] = 1 / (1 + np.exp(-np.float64(logits[k])))
    return out


@jit
def _fourier(displacements: Array, num_bands: int, reach: float) -> Array:
    """From the longest wavelength on, each angle is twice the one before."""
    out = np.empty((len(displacements), 2, num_bands), np.float32)
    for n in range(len(displacements)):
        angle = min(max(displacements[n], -reach), reach) * np.pi / 2 ** (num_bands - 1)
        sin, cos = np.sin(angle), np.cos(angle)
        for band in range(num_bands - 1, -1, -1):
            out[n, 0, band], out[n, 1, band] = sin, cos
            sin, cos = 2 * sin * cos, cos * cos - sin * sin
    return out


@jit
def _shift(ring: Array, new: Array, moves: Array) -> Array:
    out = np.empty_like(ring)
    for n in range(len(ring)):
        for m in range(ring.shape[1]):
            slot = m - 1 if moves[n, m] else m
            source = new[n] if slot < 0 else ring[n, slot]
            for k in range(len(source)):
                out[n, m, k] = source[k]
    return out
