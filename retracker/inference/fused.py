"""A network's twin for x86 CPUs: the same weights and method, with its costly parts replaced.

Layers run on arrays, in 16-bit integers (``layers.py``), and the backbone's finest level only around points
(``sparse.py``). The refiner and the memory loop over points here: tensor operations gather the cells around
all points, then multiply them, then interpolate, and no cache holds what lies between.
``models/`` defines what they compute; ``tests/inference/test_fused.py`` compares the two.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from copy import copy
from math import log
from typing import Any, TypeVar

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn
from torch.nn.utils.parametrize import is_parametrized

from retracker.geometry.coords import windows
from retracker.inference.kernels import LANES, Array, array, divided_threads, exp, inline, jit, to_index
from retracker.inference.layers import ConvLayers, Layers, Linear, Pool, has_hooks
from retracker.inference.products import matmul
from retracker.inference.sparse import can_be_sparse, sparse_encoder
from retracker.models.backbones.xfeat import XFeat
from retracker.models.coarse import MAX_TEMPERATURE, CoarseMatcher
from retracker.models.descriptor import Unboosted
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
from retracker.models.tracker import LOST, Choice, ReTracker, visible_probability
from retracker.types import (
    CellGrid,
    Estimate,
    FeatureLevel,
    FeaturePyramid,
    MatchLevel,
    SparseLevel,
    TrackState,
)

M = TypeVar("M", bound=nn.Module)
T = TypeVar("T")
R = TypeVar("R")
MOST_WORKERS = 4  # groups tracked at once: each holds the GIL for about a quarter of its time


def has_twin(net: ReTracker) -> bool:
    """Whether the net asks for integers and is on a processor with AVX2, and nobody asks for bf16."""
    on_cpu = next(net.parameters()).device.type == "cpu"
    return net.int8 and on_cpu and not torch.is_autocast_enabled("cpu") and has_avx2()


def has_avx2() -> bool:
    return torch.backends.cpu.get_cpu_capability() in ("AVX2", "AVX512")


def cpu_twin(net: ReTracker, sparse: bool = True) -> ReTracker:
    """For one image at a time, inside ``inference``. It holds copies of most weights.

    ``sparse``: its finest level is computed only where it is read, which pays for up to a few hundred points.
    """
    net = getattr(net, "_orig_mod", net)  # out of the wrapper of ``torch.compile(net)``
    names = "backbone", "coarse", "choice", "refiner", "memory"
    twin: Any = _with_parts(net, {name: _fused(getattr(net, name)) for name in names})
    twin.is_twin = True
    if net.compiled:
        del twin.encode, twin.follow  # they are bound to the other net, and slower than the kernels
    only_refined = isinstance(net.descriptor, Unboosted) and net.coarse.level < len(net.backbone.channels) - 1
    if sparse and only_refined and isinstance(net.backbone, XFeat) and can_be_sparse(net.backbone):
        twin.backbone.fine = net.backbone.fine  # it stays in floats
        twin.encode = sparse_encoder(twin.backbone, twin.coarse)
    return twin


@contextmanager
def inference(net: ReTracker) -> Iterator[None]:
    """Without gradients; for a twin also in float32."""
    precision = torch.autocast("cpu", enabled=False) if hasattr(net, "is_twin") else nullcontext()
    with torch.inference_mode(), precision:
        yield


def map_groups(net: ReTracker, work: Callable[[T], R], groups: Sequence[T]) -> list[R]:
    """Work on groups of points in ``inference``: side by side for a twin, whose kernels use one thread."""

    def run(group: T) -> R:
        with inference(net):
            return work(group)

    workers = min(torch.get_num_threads(), len(groups), MOST_WORKERS)
    if workers <= 1 or not hasattr(net, "is_twin"):
        return [run(group) for group in groups]
    with divided_threads(1, workers, 1) as submit:
        return [found.result() for found in [submit(run, group) for group in groups]]


def _fused(module: nn.Module) -> nn.Module:
    """A module with its parts replaced. Subclasses, and layers of other kinds, stay as they are."""
    for kind in (Layers, ConvLayers, Pool, FusedRefiner):
        if kind.can_replace(module):
            return kind(module)
    if is_parametrized(module):  # it cannot be copied
        return module
    twin = _with_parts(module, {name: _fused(part) for name, part in module.named_children()})
    twin.__class__ = REPLACEMENTS.get(type(module), type(module))
    return twin


def _with_parts(module: M, parts: dict[str, nn.Module]) -> M:
    twin = copy(module)
    vars(twin)["_modules"] = {**module._modules, **parts}
    return twin


class FusedMatcher(CoarseMatcher):
    """It writes the logits once, and reads them point by point."""

    def _score(self, query: Float[Tensor, "1 N C"], target: MatchLevel) -> Float[Tensor, "1 N classes"]:
        directions, temperature = target.directions[0], self.temperature.exp().clamp(max=MAX_TEMPERATURE)
        cells = query.new_empty(query.shape[1], len(directions) + 1)
        direction = F.normalize(query + self.decode_query(query), dim=-1) * temperature
        torch.mm(direction[0], directions.T, out=cells[:, :-1])
        cells[:, -1:] = self.dustbin(query)[0] + self.dustbin_bias + log(len(directions))
        return cells[None]

    def _estimate(
        self, query: Float[Tensor, "1 N C"], cells: Float[Tensor, "1 N classes"], grid: CellGrid
    ) -> Estimate:
        cell, evidence = _best_cells(array(cells)[0], grid.columns, self.window)
        belief = self._belief(query, torch.from_numpy(evidence[None]))
        return _estimate(cell * np.float32(grid.stride) + np.float32(grid.offset), array(belief)[0])


class LazyChoice(Choice):
    """It searches only for the points that are lost."""

    def redetected(
        self, cells: Float[Tensor, "B N classes"], grid: CellGrid, last: Estimate
    ) -> Float[Tensor, "B N 2"]:
        lost = visible_probability(last) < LOST
        if not lost.any():
            return last.xy
        found = super().redetected(cells[lost][None], grid, last.map(lambda x: x[lost][None]))
        return last.xy.index_put((lost,), found[0])


class FusedRefiner(Refiner):
    """A copy. An estimate is a row of x, y, certainty and occlusion here."""

    def __init__(self, refiner: Any) -> None:
        vars(self).update(vars(refiner))
        self.fused = [FusedLevel(level) for level in refiner.levels]
        self.down = [Layers(layer).run for layer in refiner.hand_down]

    @staticmethod
    def can_replace(refiner: nn.Module) -> bool:
        """Whether all its parts are of the usual kinds."""
        if type(refiner) is not Refiner or any(type(level) is not RefinerLevel for level in refiner.levels):
            return False
        parts = [*refiner.hand_down, *(part for level in refiner.levels for part in level.children())]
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
        estimates = tuple(_estimate(x[:, :2], x[:, 2:]) for x in rows[1:])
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


def _estimate(xy: Array, beliefs: Array) -> Estimate:
    place, certainty, occlusion = (torch.from_numpy(x[None].copy()) for x in (xy, *beliefs.T))
    return Estimate(xy=place, certainty=certainty, occlusion=occlusion)


def _maps_around(level: FeatureLevel, xy: Array, radius: int) -> tuple[Array, Array]:
    """One map for all points, or one for each (1 or N, h, w, C); and where they lie in it, in cells."""
    if isinstance(level, SparseLevel):
        cells, fraction = windows(level, torch.from_numpy(xy[None]), radius)
        return array(cells)[0], array(fraction)[0] + np.float32(radius)
    return array(level.map.permute(0, 2, 3, 1)), (xy - np.float32(level.offset)) / np.float32(level.stride)


@jit
def _best_cells(cells: Array, columns: int, window: int) -> tuple[Array, Array]:
    """The (column, row) of each match, and the evidence for it, as in ``CoarseMatcher._estimate``."""
    found, evidence = np.zeros((len(cells), 2), np.float32), np.empty((len(cells), 3), np.float32)
    for n in range(len(cells)):
        scores, dustbin, best = cells[n, :-1], cells[n, -1], 0
        highest, every, near = scores[0], np.float32(0), np.float32(0)
        for k in range(len(scores)):
            if scores[k] > highest:
                best, highest = k, scores[k]
        for k in range(len(scores)):
            every += exp(scores[k] - highest)
        row, column = divmod(best, columns)
        for i in range(max(0, row - window), min(len(scores) // columns, row + window + 1)):
            for j in range(max(0, column - window), min(columns, column + window + 1)):
                weight = exp(scores[i * columns + j] - highest)
                found[n, 0], found[n, 1], near = (
                    found[n, 0] + weight * j,
                    found[n, 1] + weight * i,
                    near + weight,
                )
        found[n, 0], found[n, 1], total = found[n, 0] / near, found[n, 1] / near, highest + np.log(every)
        evidence[n, 0], evidence[n, 1], evidence[n, 2] = highest - total, total - dustbin, highest - dustbin
    return found, evidence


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
    rows = np.empty((count, patches + 2 * (1 + slots), cells), np.float32)
    panels = np.zeros((-(-patches // LANES), 1 + channels, LANES), np.float32)
    starts = np.empty((side + 1) ** 2, np.intp)
    products, centres = np.empty((len(starts), len(panels) * LANES), np.float32), np.empty(cells, np.float32)
    for n in range(count):
        for m in range(1 + slots):
            _lay_out(held[n, m - 1] if m else template[n], m * area, panels)
        a, b, c, d = _window(maps, n, at[n], radius, starts)
        matmul(maps.reshape(-1, channels), starts, 1, panels, products)
        volume = rows[n, :patches].reshape(cells, patches)
        for s in range(cells):
            i, j = np.uintp(s + s // side), np.uintp(s + s // side + side + 1)
            for p in range(patches):
                upper = a * products[i, p] + b * products[i + np.uintp(1), p]
                volume[s, p] = upper + c * products[j, p] + d * products[j + np.uintp(1), p]
        for m in range(1 + slots):
            for s in range(cells):
                centres[s] = volume[s, m * area + area // 2]
            _peaks(centres, rows[n, patches + 2 * m :])
    return rows.reshape(count, -1)


@inline
def _lay_out(patch: Array, first: int, panels: Array) -> None:
    """Write the cells of a patch (P C) into the panels of ``matmul``, as columns from ``first`` on."""
    for p in range(len(patch)):
        panel, lane = np.uintp((first + p) // LANES), np.uintp((first + p) % LANES)
        for k in range(patch.shape[1]):
            panels[panel, k, lane] = patch[p, k]


@inline
def _peaks(scores: Array, out: Array) -> None:
    """``peak_features`` of one correlation map, into the first two rows of ``out``."""
    mean = variance = total = np.float32(0)
    highest = scores[0]
    for k in range(len(scores)):
        mean, highest = mean + scores[k], max(highest, scores[k])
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
    """``RefinerLevel._attend_to_past``, from the ``present`` query, key and value (N 3 D) on."""
    count, levels, (frames, heads, dim) = len(present), keys.shape[1], cos.shape
    shape = count, levels, frames, heads * dim
    if keys.shape != shape or values.shape != shape or filled.shape != (count, frames) or level >= levels:
        raise ValueError("the points' past does not have the shapes of this network")
    found, weight = np.zeros((count, heads * dim), np.float32), np.empty(frames, np.float32)
    for n in range(count):
        for h in range(heads):
            first = np.uintp(h * dim)
            own = most = _dot(present[n, 0, first:], present[n, 1, first:], dim)
            for f in range(frames):
                logit = _rotated_dot(present[n, 0, first:], keys[n, level, f, first:], cos[f, h], sin[f, h])
                weight[f] = logit if filled[n, f] > 0 else -np.inf
                most = max(most, weight[f])
            total = own = np.exp(np.float32(dim**-0.5) * (own - most))
            for f in range(frames):
                share = np.exp(np.float32(dim**-0.5) * (weight[f] - most))
                total += share
                for k in range(first, first + np.uintp(dim)):
                    found[n, k] += share * values[n, level, f, k]
            for k in range(first, first + np.uintp(dim)):
                found[n, k] = (found[n, k] + own * present[n, 2, k]) / total
    return found


@inline
def _dot(one: Array, other: Array, count: int) -> np.float32:
    total = np.float32(0)
    for k in range(count):
        total += one[k] * other[k]
    return total


@inline
def _rotated_dot(query: Array, key: Array, cos: Array, sin: Array) -> np.float32:
    """The product of a query with ``rotate(key, (cos, sin))``."""
    total, half = np.float32(0), len(cos) // 2
    for k in range(half):
        j = np.uintp(k + half)
        total += query[k] * (key[k] * cos[k] + key[j] * sin[k]) + query[j] * (
            key[j] * cos[j] + key[k] * sin[j]
        )
    return total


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
            for p in range(area):
                if source >= 0:
                    for k in range(channels):
                        pushed[n, m, p, k] = ring[n, source, p, k]
                    continue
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


REPLACEMENTS: dict[type, type] = {
    CoarseMatcher: FusedMatcher,
    Memory: FusedMemory,
    Choice: LazyChoice,
}
