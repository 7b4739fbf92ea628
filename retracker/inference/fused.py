"""A network's twin for x86 CPUs: the same weights and method, with its costly parts replaced.

The backbone computes in 8 bits (``int8.py``), its finest level only around points (``sparse.py``), and small
layers run on arrays (``layers.py``). The refiner and the memory loop over points here: tensor operations
gather the cells around all points, then multiply them, then interpolate, and no cache holds what lies
between. ``models/`` defines what they compute; ``tests/inference/test_fused.py`` compares the two.
"""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any, TypeVar

import numpy as np
import torch
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn

from retracker.geometry.coords import windows
from retracker.inference.int8 import int8_available, int8_compiles, quantised
from retracker.inference.kernels import Array, array, inline, jit, to_index
from retracker.inference.layers import LANES, Layers, Linear, matmul
from retracker.inference.sparse import can_be_sparse, encode_coarser, sparse_encoder
from retracker.models.backbones.xfeat import XFeat
from retracker.models.descriptor import Unboosted
from retracker.models.memory import Memory
from retracker.models.refiner import (
    NUM_BANDS,
    PEAK_EPSILON,
    PEAK_GAINS,
    PEAK_SHARPNESS,
    REACH,
    RefinerLevel,
    age_angles,
)
from retracker.models.tracker import LOST, Choice, ReTracker, allow_graphs, visible_probability
from retracker.types import CellGrid, Estimate, FeatureLevel, SparseLevel, TrackState

M = TypeVar("M", bound=nn.Module)
BANDS = (np.pi / 2 ** np.arange(NUM_BANDS)).astype(np.float32)


def has_twin(net: ReTracker) -> bool:
    """Whether the net asks for 8 bits and is on a processor that has them, and nobody asks for bf16."""
    on_cpu = next(net.parameters()).device.type == "cpu"
    return net.int8 and on_cpu and not torch.is_autocast_enabled("cpu") and int8_available()


def cpu_twin(net: ReTracker) -> ReTracker:
    """For one frame at a time, in float32 and without gradients. It holds copies of most weights.

    Of a compiled net, the coarse matcher and what a sparse encoder computes densely are compiled.
    """
    net = getattr(net, "_orig_mod", net)  # out of the wrapper of ``torch.compile(net)``
    parts = {name: _fused(getattr(net, name)) for name in ("coarse", "choice", "refiner", "memory")}
    twin: Any = _with_parts(net, parts | {"backbone": quantised(net.backbone)})
    coarser: Callable = encode_coarser
    if net.compiled is not None:
        del twin.encode, twin.follow  # they are bound to the other net, and slower than the kernels
        coarser = _compiled(net, encode_coarser) if int8_compiles() else encode_coarser
        twin.coarse = copy(net.coarse)
        twin.coarse.forward = partial(_compiled(net, type(net.coarse).forward), net.coarse)
    only_refined = isinstance(net.descriptor, Unboosted) and net.coarse.level < len(net.backbone.channels) - 1
    if only_refined and isinstance(net.backbone, XFeat) and can_be_sparse(net.backbone):  # its finest level
        twin.encode = sparse_encoder(net.backbone, partial(coarser, twin.backbone, twin.coarse))
    return twin


def _compiled(net: ReTracker, function: Callable) -> Callable:
    """Called from C++, a graph runs without the GIL. It is not frozen, or each twin would compile it anew."""
    assert net.compiled is not None
    given = net.compiled.keywords
    options = {key: value for key, value in (given.get("options") or {}).items() if key != "freezing"}
    options = options if given.keys() & {"backend", "mode"} else {"cpp_wrapper": True} | options
    compiled = net.compiled(function, options=options or None)

    def call(*args: Any) -> Any:
        allow_graphs()  # in this thread
        return compiled(*args)

    return call


def _fused(module: nn.Module) -> nn.Module:
    """A module with its parts replaced. Subclasses, and layers of other kinds, stay as they are."""
    if Layers.can_replace(module):
        return Layers(module)
    if type(module) in REPLACEMENTS and all(map(Layers.can_replace, module.children())):
        return REPLACEMENTS[type(module)](module)
    return _with_parts(module, {name: _fused(part) for name, part in module.named_children()})


def _with_parts(module: M, parts: dict[str, nn.Module]) -> M:
    twin = copy(module)
    vars(twin)["_modules"] = {**module._modules, **parts}
    return twin


class LazyChoice(Choice):
    """A copy that searches only for the points that are lost."""

    def __init__(self, choice: Choice) -> None:
        vars(self).update(vars(choice))

    def redetected(
        self, cells: Float[Tensor, "B N classes"], grid: CellGrid, last: Estimate
    ) -> Float[Tensor, "B N 2"]:
        lost = visible_probability(last) < LOST
        if not lost.any():
            return last.xy
        found = super().redetected(cells[lost][None], grid, last.map(lambda x: x[lost][None]))
        return last.xy.index_put((lost,), found[0])


class FusedRefinerLevel(nn.Module):
    """A copy of a level. An estimate is a row of x, y, certainty and occlusion here."""

    def __init__(self, level: RefinerLevel) -> None:
        super().__init__()
        self.iterations, self.heads, self.radius = level.iterations, level.heads, level.target_radius
        embed = rearrange(level.embed, "m (p s) d -> (s m p) d", p=level.template_area)
        unused = embed.new_zeros(2 * len(embed) // level.template_area, embed.shape[1])
        peaks, bias = (unused, unused[0]) if level.peaks is None else (level.peaks.weight.T, level.peaks.bias)
        self.embed = Linear(array(torch.cat([embed, peaks])), array(bias))
        self.motion, self.mix = Layers(level.motion).run, Layers(level.mix).run
        self.project = Layers(level.norm, level.query_key_value).run
        self.attended = Layers(level.attended).run
        self.think, self.head = Layers(level.think).run, Layers(level.norm_out, level.head).run

    def forward(
        self,
        state: TrackState,
        index: int,
        level: FeatureLevel,
        estimate: Estimate,
        above: Float[Tensor, "1 N D"],
        _ring: tuple[Tensor, Tensor],
    ) -> tuple[list[Estimate], Float[Tensor, "1 N D"], Float[Tensor, "1 N D"], Float[Tensor, "1 N D"]]:
        memory, (_, count, dim) = state.memory, above.shape
        patches = array(state.templates[index])[0], array(memory.patches[index])[0]
        past = array(memory.keys)[0], array(memory.values)[0], index, array(memory.filled)[0]
        angles = [
            array(x) for x in age_angles(memory.filled.shape[2], self.heads, dim // self.heads, above.device)
        ]
        now, last, velocity, gate = (
            _rows(estimate),
            _rows(state.last),
            array(state.velocity)[0],
            array(memory.gate)[0],
        )
        estimates, scale = [], np.array([level.stride, level.stride, 1, 1], np.float32)
        for _ in range(self.iterations):
            correlation = _correlate(*patches, *_maps_around(level, now[:, :2], self.radius), self.radius)
            motion = _motion(now, last, velocity, gate, level.stride)
            token = self.mix(self.embed(correlation) + self.motion(motion) + array(above)[0])
            present = self.project(token).reshape(count, 3, dim)
            token += self.attended(_attend(present, *past, *angles))
            token += self.think(token)
            now = now + scale * self.head(token)
            xy, certainty, occlusion = (torch.from_numpy(now[None, :, i].copy()) for i in (slice(2), 2, 3))
            estimates.append(Estimate(xy=xy, certainty=certainty, occlusion=occlusion))
        below, key, value = (torch.from_numpy(x[None]) for x in (token, present[:, 1], present[:, 2]))
        return estimates, below, key, value


class FusedMemory(Memory):
    """A copy of a memory's policy."""

    def __init__(self, memory: Memory) -> None:
        vars(self).update(vars(memory))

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


def _maps_around(level: FeatureLevel, xy: Array, radius: int) -> tuple[Array, Array]:
    """One map for all points, or one for each (1 or N, h, w, C); and where they lie in it, in cells."""
    if isinstance(level, SparseLevel):
        cells, fraction = windows(level, torch.from_numpy(xy[None]), radius)
        return array(cells)[0], array(fraction)[0] + np.float32(radius)
    return array(level.map.permute(0, 2, 3, 1)), (xy - np.float32(level.offset)) / np.float32(level.stride)


def _motion(now: Array, last: Array, velocity: Array, gate: Array, stride: float) -> Array:
    """``RefinerLevel._motion``."""
    moved = now[:, :2] - last[:, :2]
    away = np.stack([moved, velocity, moved - velocity], axis=1) / np.float32(stride)
    angle = away.clip(-REACH, REACH)[..., None] * BANDS
    waves = np.concatenate([np.sin(angle), np.cos(angle)], axis=-1).reshape(len(now), -1)
    beliefs = (1 + np.tanh(np.hstack([now[:, 2:], last[:, 2:]]) / 2)) / 2  # the sigmoid, without overflow
    return np.hstack([waves, beliefs, gate])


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
    for k in range(len(scores)):
        mean += scores[k]
    mean /= np.float32(len(scores))
    for k in range(len(scores)):
        variance += (scores[k] - mean) * (scores[k] - mean)
    gain = np.float32(1 / np.sqrt(variance / len(scores) + PEAK_EPSILON))
    for k in range(len(scores)):
        standard = (scores[k] - mean) * gain  # below the square root of their number: exp cannot overflow
        out[0, k] = np.float32(PEAK_GAINS[0]) * standard
        out[1, k] = np.exp(np.float32(PEAK_SHARPNESS) * standard)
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


REPLACEMENTS: dict[type, Callable[..., nn.Module]] = {
    RefinerLevel: FusedRefinerLevel,
    Memory: FusedMemory,
    Choice: LazyChoice,
}
