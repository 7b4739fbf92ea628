"""The twin's refiner and memory, which loop over points.

Tensor operations gather the cells around all points, then multiply them, then interpolate, and no cache holds
what lies between.
"""

from typing import Any

import numpy as np
import torch
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.cpu.gemm import lay_out, matmul
from retracker.cpu.jit import Array, array, inline, jit
from retracker.cpu.layers import Layers, Linear, cells_of, has_hooks
from retracker.cpu.simd import LANES, exp, largest, load, repeat, store, to_index, total
from retracker.geometry.coords import windows
from retracker.models.memory import Memory
from retracker.models.refiner import (
    NUM_BANDS,
    PEAK_EPSILON,
    PEAK_GAINS,
    PEAK_SHARPNESS,
    REACH,
    Refiner,
    RefinerLevel,
    age_angles,
)
from retracker.types import Estimate, FeatureLevel, FeaturePyramid, SparseLevel, TrackState


class FusedRefiner(Refiner):
    """A copy. An estimate is a row of x, y, certainty and occlusion here."""

    def __init__(self, refiner: Any) -> None:
        vars(self).update(vars(refiner))
        self.fused = [FusedLevel(level) for level in refiner.levels]
        self.down = [Layers(layer).run for layer in refiner.hand_down]

    @staticmethod
    def can_replace(refiner: Any) -> bool:
        """Whether all its parts are of the usual kinds."""
        if type(refiner) is not Refiner or any(type(level) is not RefinerLevel for level in refiner.levels):
            return False
        levels: Any = refiner.levels
        if any(refiner.dim % (2 * LANES * level.heads) for level in levels):  # see _attend
            return False
        parts = [*refiner.hand_down, *(part for level in levels for part in level.children())]
        return not has_hooks(refiner) and all(map(Layers.can_replace, parts))

    def forward(
        self, state: TrackState, features: FeaturePyramid, start: Estimate
    ) -> tuple[tuple[Estimate, ...], Float[Tensor, "1 N L D"], Float[Tensor, "1 N L D"], Tensor]:
        memory, rows, last = state.memory, [_rows(start)], _rows(state.last)
        keys, values, filled, gate, velocity = (
            array(x)[0] for x in (memory.keys, memory.values, memory.filled, memory.gate, state.velocity)
        )
        token = np.zeros((len(last), self.dim), np.float32)
        remembered = np.empty((2, 1, len(last), len(self.fused), self.dim), np.float32)
        for i, (layers, level) in enumerate(zip(self.fused, features.levels, strict=True)):
            above = self.down[i - 1](token) if i else token
            patches = array(state.templates[i])[0], array(memory.patches[i])[0]
            angles = age_angles(filled.shape[1], layers.heads, self.dim // layers.heads, start.xy.device)
            scale = np.array([level.stride, level.stride, 1, 1], np.float32)
            for _ in range(self.iterations[i]):
                around = _maps_around(level, rows[-1][:, :2], layers.radius)
                correlation = _correlate(*patches, *around, layers.radius)
                motion = _motion(rows[-1], last, velocity, gate, float(level.stride))
                token = layers.mix(layers.embed(correlation) + layers.motion(motion) + above)
                present = layers.project(token).reshape(len(token), 3, self.dim)
                token += layers.attended(_attend(present, keys, values, i, filled, *map(array, angles)))
                token += layers.think(token)
                rows.append(rows[-1] + scale * layers.head(token))
            remembered[:, 0, :, i] = present[:, 1], present[:, 2]
        estimates = tuple(estimate_of(x[:, :2], x[:, 2:]) for x in rows[1:])
        key, value = torch.from_numpy(remembered)
        return estimates, key, value, torch.from_numpy(token[None])


class FusedLevel:
    """Copies of a level's layers, as functions of arrays."""

    def __init__(self, level: RefinerLevel) -> None:
        self.heads, self.radius = level.heads, level.target_radius
        embed = rearrange(level.embed, "m (p s) d -> (s m p) d", p=level.template_area)
        unused = embed.new_zeros(2 * len(embed) // level.template_area, embed.shape[1])
        peaks, bias = (unused, unused[0]) if level.peaks is None else (level.peaks.weight.T, level.peaks.bias)
        self.embed = Linear(array(torch.cat([embed, peaks])), array(bias))
        self.motion, self.mix = Layers(level.motion).run, Layers(level.mix).run
        self.project = Layers(level.norm, level.query_key_value).run
        self.attended = Layers(level.attended).run
        self.think, self.head = Layers(level.think).run, Layers(level.norm_out, level.head).run


class FusedMemory(Memory):
    """It samples and shifts patches in one pass."""

    def push(
        self,
        ring: Float[Tensor, "1 N M P C"],
        level: FeatureLevel,
        xy: Float[Tensor, "1 N 2"],
        radius: int,
        moves: Bool[Tensor, "1 N M"],
    ) -> Float[Tensor, "1 N M P C"]:
        maps, at = _maps_around(level, array(xy)[0], radius)
        return torch.from_numpy(_push(array(ring)[0], maps, at, radius, moves.contiguous().numpy()[0])[None])


def _rows(estimate: Estimate) -> Array:
    return np.column_stack([array(x)[0] for x in (estimate.xy, estimate.certainty, estimate.occlusion)])


def estimate_of(xy: Array, beliefs: Array) -> Estimate:
    place, certainty, occlusion = (torch.from_numpy(x[None].copy()) for x in (xy, *beliefs.T))
    return Estimate(xy=place, certainty=certainty, occlusion=occlusion)


def _maps_around(level: FeatureLevel, xy: Array, radius: int) -> tuple[Array, Array]:
    """One map for all points, or one for each (1 or N, h, w, C); and where they lie in it, in cells."""
    if isinstance(level, SparseLevel):
        cells, fraction = windows(level, torch.from_numpy(xy[None]), radius)
        return array(cells)[0], array(fraction)[0] + np.float32(radius)
    return cells_of(level.map)[None], (xy - np.float32(level.offset)) / np.float32(level.stride)


@jit
def _motion(now: Array, last: Array, velocity: Array, gate: Array, stride: float) -> Array:
    """``RefinerLevel._motion``."""
    if (now.shape, last.shape, velocity.shape) != ((len(gate), 4), (len(gate), 4), (len(gate), 2)):
        raise ValueError("the points' state does not have the shapes of this network")
    out = np.empty((len(now), 12 * NUM_BANDS + 4 + gate.shape[1]), np.float32)
    for n in range(len(now)):
        for axis in range(2):
            moved = now[n, axis] - last[n, axis]
            for i, away in enumerate((moved, velocity[n, axis], moved - velocity[n, axis])):
                angle = min(max(away / stride, -REACH), REACH) * np.pi / 2 ** (NUM_BANDS - 1)
                sin, cos, at = np.sin(angle), np.cos(angle), (2 * i + axis) * 2 * NUM_BANDS
                for band in range(NUM_BANDS - 1, -1, -1):
                    out[n, at + band], out[n, at + NUM_BANDS + band] = sin, cos
                    sin, cos = 2 * sin * cos, cos * cos - sin * sin
        for i, logit in enumerate((now[n, 2], now[n, 3], last[n, 2], last[n, 3])):
            out[n, 12 * NUM_BANDS + i] = 1 / (1 + np.exp(-logit))
        for m in range(gate.shape[1]):
            out[n, 12 * NUM_BANDS + 4 + m] = gate[n, m]
    return out


@jit
def _correlate(template: Array, held: Array, maps: Array, at: Array, radius: int) -> Array:
    """A row for each point: its ``correlation``, then the ``peak_features`` of its patches' centres."""
    (count, slots, area, channels), side = held.shape, 2 * radius + 1
    if template.shape != (count, area, channels) or (count, channels) != (len(at), maps.shape[3]):
        raise ValueError("the points' patches do not have the shapes of this network")
    patches, cells = (1 + slots) * area, side * side
    # The last lanes of each cell reach into what is written next.
    rows = np.empty((count + 1 + LANES // cells, patches + 2 * (1 + slots), cells), np.float32)
    panels = np.zeros((-(-patches // LANES), 1 + channels, LANES), np.float32)
    starts = np.empty((side + 1) ** 2, np.intp)
    products, centres = np.empty((len(starts), len(panels) * LANES), np.float32), np.empty(cells, np.float32)
    for n in range(count):
        for m in range(1 + slots):
            lay_out(held[n, m - 1] if m else template[n], m * area, panels)
        weights = _window(maps, n, at[n], radius, starts)
        matmul(maps.reshape(-1, channels), starts, 1, panels, products)
        volume = rows[n, :patches].reshape(cells, patches)
        _interpolate(products, side, weights, volume)
        for m in range(1 + slots):
            for s in range(cells):
                centres[s] = volume[s, m * area + area // 2]
            _peaks(centres, rows[n, patches + 2 * m :])
    return rows[:count].reshape(count, -1)


@inline
def _interpolate(window: Array, side: int, weights: tuple[np.float32, ...], out: Array) -> None:
    """``interpolate_windows``, from a row for each cell to one for each; it writes whole vectors."""
    (a, b, c, d), width = weights, window.shape[1]
    for i in range(side):
        for j in range(side):
            for k in range(0, out.shape[1], LANES):
                upper, lower = (i * (side + 1) + j) * width + k, ((i + 1) * (side + 1) + j) * width + k
                lanes = a * load(window, upper) + b * load(window, upper + width)
                lanes = lanes + c * load(window, lower) + d * load(window, lower + width)
                store(out, (i * side + j) * out.shape[1] + k, lanes)


@inline
def _peaks(scores: Array, out: Array) -> None:
    """``peak_features`` of one correlation map, into the first two rows of ``out``."""
    mean = variance = total = np.float32(0)
    highest = largest(scores)
    for k in range(len(scores)):
        mean += scores[k]
    mean /= np.float32(len(scores))
    for k in range(len(scores)):
        variance += (scores[k] - mean) * (scores[k] - mean)
    gain = np.float32(1 / np.sqrt(variance / len(scores) + PEAK_EPSILON))
    for k in range(len(scores)):
        out[0, k] = np.float32(PEAK_GAINS[0]) * gain * (scores[k] - mean)
        out[1, k] = exp(np.float32(PEAK_SHARPNESS) * gain * (scores[k] - highest))
        total += out[1, k]
    for k in range(len(scores)):
        out[1, k] *= np.float32(PEAK_GAINS[1]) / total


@jit
def _attend(
    present: Array, keys: Array, values: Array, level: int, filled: Array, cos: Array, sin: Array
) -> Array:
    """``RefinerLevel._attend_to_past``, from the ``present`` query, key and value (N 3 D) on.

    Each half of a head fills whole vectors.
    """
    count, levels, (frames, heads, dim) = len(present), keys.shape[1], cos.shape
    shape = count, levels, frames, heads * dim
    if keys.shape != shape or values.shape != shape or filled.shape != (count, frames) or level >= levels:
        raise ValueError("the points' past does not have the shapes of this network")
    width, gain = heads * dim, np.float32(dim**-0.5)
    found, weight = np.empty((count, width), np.float32), np.empty(frames + 1, np.float32)
    for n in range(count):
        for h in range(heads):
            query, past = present[n, 0, h * dim :], (n * levels + level) * frames * width + h * dim
            weight[frames] = most = _dot(query, present[n, 1, h * dim :], dim)
            for f in range(frames):
                logit = _rotated_dot(query, keys, past + f * width, cos[f, h], sin[f, h])
                weight[f] = logit if filled[n, f] > 0 else -np.inf
                most = max(most, weight[f])
            for f in range(frames + 1):
                weight[f] = exp(gain * (weight[f] - most)) if weight[f] != -np.inf else 0
            for k in range(0, dim, LANES):
                lanes, every = weight[frames] * load(query, 2 * width + k), weight[frames]
                for f in range(frames):
                    lanes, every = lanes + weight[f] * load(values, past + f * width + k), every + weight[f]
                store(found, n * width + h * dim + k, lanes * (1 / every))
    return found


@inline
def _dot(one: Array, other: Array, count: int) -> np.float32:
    products = repeat(0)
    for k in range(0, count, LANES):
        products += load(one, k) * load(other, k)
    return total(products)


@inline
def _rotated_dot(query: Array, keys: Array, first: int, cos: Array, sin: Array) -> np.float32:
    """The product of a query with ``rotate(key, (cos, sin))``; the key begins at a flat index."""
    products, half = repeat(0), len(cos) // 2
    for k in range(0, half, LANES):
        x, y, c, s = load(keys, first + k), load(keys, first + half + k), load(cos, k), load(sin, half + k)
        products += load(query, k) * (x * c - y * s) + load(query, half + k) * (y * c + x * s)
    return total(products)


@jit
def _push(ring: Array, maps: Array, at: Array, radius: int, moves: Array) -> Array:
    (count, slots, area, channels), side = ring.shape, 2 * radius + 1
    if moves.shape != (count, slots) or (count, area, channels) != (len(at), side * side, maps.shape[3]):
        raise ValueError("the points' memory does not have the shapes of this network")
    pushed, starts, cells = np.empty_like(ring), np.empty((side + 1) ** 2, np.intp), maps.reshape(-1)
    for n in range(count):
        a, b, c, d = _window(maps, n, at[n], radius, starts)
        for m in range(slots):
            source = m - 1 if moves[n, m] else m
            if source >= 0:
                old, new = ring[n, source].ravel(), pushed[n, m].ravel()
                for k in range(len(new)):
                    new[k] = old[k]
                continue
            for p in range(area):
                i, j = p + p // side, p + p // side + side + 1
                e, f, g, h = starts[i], starts[i + 1], starts[j], starts[j + 1]
                for k in range(channels):
                    upper = a * cells[np.uintp(e + k)] + b * cells[np.uintp(f + k)]
                    pushed[n, m, p, k] = upper + c * cells[np.uintp(g + k)] + d * cells[np.uintp(h + k)]
    return pushed


@inline
def _window(maps: Array, point: int, at: Array, radius: int, out: Array) -> tuple[np.float32, ...]:
    """The flat indices of a point's ``coords.windows``, into ``out``; returns its bilinear weights."""
    (count, height, width, channels), side = maps.shape, 2 * radius + 2
    x, y = np.floor(at[0]), np.floor(at[1])
    left, top = to_index(x - radius, -side, width), to_index(y - radius, -side, height)
    for i in range(side):
        row = point % count * height + min(max(top + i, 0), height - 1)
        for j in range(side):
            out[i * side + j] = (row * width + min(max(left + j, 0), width - 1)) * channels
    across, down, one = at[0] - x, at[1] - y, np.float32(1)
    return (one - across) * (one - down), across * (one - down), (one - across) * down, across * down
