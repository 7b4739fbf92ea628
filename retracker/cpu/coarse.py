"""The twin's coarse matcher: its blocks of attention, on arrays."""

from math import log
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor, nn

from retracker.cpu.gemm import dot_products
from retracker.cpu.jit import Array, array, inline, jit
from retracker.cpu.layers import (
    Layers,
    Linear,
    cells_of,
    has_hooks,
    map_of,
    plus_enlarged,
    pooled,
    unit,
)
from retracker.cpu.refiner import estimate_of
from retracker.cpu.simd import exp, largest
from retracker.geometry.coords import cell_centres, grid_of
from retracker.models.attention import Attention, Block, position_angles
from retracker.models.coarse import EVIDENCE_GAIN, LONGEST, MAX_TEMPERATURE, CoarseMatcher
from retracker.models.tracker import Choice, visible_probability
from retracker.types import CellGrid, Estimate, FeaturePyramid, MatchLevel

Rotation = tuple[Array, Array]  # cosines and sines (N d/2)


class FusedMatcher(CoarseMatcher):
    """A copy."""

    def __init__(self, matcher: Any) -> None:
        vars(self).update(vars(matcher))
        self.in_map = [FusedBlock(block) for block in matcher.map_blocks]
        self.to_map = [FusedBlock(block) for block in matcher.query_blocks]
        self.to_memory = FusedBlock(matcher.memory_block)
        self.query_direction, self.map_direction = (
            Linear(array(x.weight).T + np.eye(self.channels, dtype=np.float32), array(x.bias))
            for x in (matcher.decode_query, matcher.decode_map)
        )
        self.content = Layers(nn.LayerNorm(self.channels, device="cpu")).run
        self.dustbin_logit, self.beliefs = Layers(matcher.dustbin).run, Layers(matcher.belief).run
        self.gain = matcher.temperature.exp().clamp(max=MAX_TEMPERATURE).item()
        self.shift = matcher.dustbin_bias.item()
        step = torch.full((1,), 1 / self.pool, device="cpu")
        self.frequencies = array(position_angles(step, self.channels // self.heads // 2, LONGEST))

    @staticmethod
    def can_replace(matcher: Any) -> bool:
        """Whether all its parts are of the usual kinds."""
        if type(matcher) is not CoarseMatcher or matcher.position != "rope" or has_hooks(matcher):
            return False
        blocks = *matcher.map_blocks, matcher.memory_block, *matcher.query_blocks
        return (
            all(map(FusedBlock.can_replace, blocks))
            and all(
                type(x) is nn.Linear and x.bias is not None
                for x in (matcher.decode_query, matcher.decode_map)
            )
            and all(map(Layers.can_replace, (matcher.dustbin, matcher.belief)))
        )

    def forward(
        self,
        token: Float[Tensor, "1 N C"],
        remembered: Float[Tensor, "1 N M C"],
        usable: Bool[Tensor, "1 N M"],
        xy: Float[Tensor, "1 N 2"],
        target: MatchLevel,
    ) -> tuple[Float[Tensor, "1 N classes"], CellGrid, Estimate]:
        rows, columns = target.map.shape[-2:]
        grid = CellGrid(rows=rows, columns=columns, stride=target.stride, offset=target.offset)
        query = self.to_memory.attend_to_own(array(token)[0], array(remembered)[0], usable.numpy()[0])
        rotation = self._rotation((array(xy)[0] - target.offset) / target.stride)
        for block, (keys, values) in zip(self.to_map, target.contexts, strict=True):
            query = block.attend(query, array(keys)[0], array(values)[0], rotation)
        direction = unit(self.query_direction(query), self.gain)
        dustbin = self.dustbin_logit(query)[:, 0] + (self.shift + log(rows * columns))
        cells, best, evidence = _classify(
            direction, array(target.directions)[0], dustbin, columns, self.window
        )
        beliefs = self.beliefs(np.hstack([self.content(query), EVIDENCE_GAIN * evidence]))
        logits = torch.from_numpy(cells[None, :, : rows * columns + 1])
        return logits, grid, estimate_of(best * grid.stride + grid.offset, beliefs)

    def encode(self, pyramid: FeaturePyramid) -> MatchLevel:
        level = pyramid.levels[self.level]
        grid = grid_of(level, pyramid.height, pyramid.width)
        cells = cells_of(level.map)[: grid.rows, : grid.columns].copy()
        before = pooled(cells, self.pool)
        tokens, rotation = self._tokens(before, self.pool)
        for block in self.in_map:
            tokens = block.attend(tokens, *block.project_kv(tokens, rotation), rotation)
        cells = plus_enlarged(cells, tokens.reshape(before.shape) - before, 1 / self.pool, 1 / self.pool)
        if not self.pooled_context:
            tokens, rotation = self._tokens(cells, 1)
        contexts = (block.project_kv(tokens, rotation) for block in self.to_map)
        return MatchLevel(
            map=map_of(cells),
            stride=level.stride,
            offset=level.offset,
            directions=torch.from_numpy(
                unit(self.map_direction(cells.reshape(-1, self.channels)), 1.0)[None]
            ),
            contexts=tuple((torch.from_numpy(k[None]), torch.from_numpy(v[None])) for k, v in contexts),
        )

    def _tokens(self, image: Array, side: int) -> tuple[Array, Rotation]:
        """A map (h w C) whose cells are ``side`` of the matched level's wide, as rows and their positions."""
        grid = CellGrid(rows=len(image), columns=image.shape[1], stride=float(side), offset=(side - 1) / 2)
        return image.reshape(-1, self.channels), self._rotation(
            array(cell_centres(grid, torch.device("cpu")))
        )

    def _rotation(self, cells: Array) -> Rotation:
        angles = (cells[:, :, None] * self.frequencies).reshape(len(cells), -1)
        return np.cos(angles), np.sin(angles)


class FusedBlock:
    """A copy of a ``Block``, for rows (L C). Keys and values are (h S d)."""

    def __init__(self, block: Block) -> None:
        attention = block.attention
        self.heads, self.query = attention.heads, Layers(block.norm, attention.query).run
        self.key_value = Layers(block.norm_context, attention.key_value).run
        self.out, self.mlp = Layers(attention.out).run, Layers(block.mlp).run

    @staticmethod
    def can_replace(block: Any) -> bool:
        usual = (
            type(block) is Block
            and type(block.attention) is Attention
            and block.attention.backend != "linear"
        )
        return usual and all(
            map(Layers.can_replace, (block.norm, block.norm_context, block.mlp, *block.attention.children()))
        )

    def project_kv(self, context: Array, rotation: Rotation) -> tuple[Array, Array]:
        both = _split_heads(self.key_value(context), self.heads, *rotation)
        return both[: self.heads], both[self.heads :]

    def attend(self, x: Array, keys: Array, values: Array, rotation: Rotation) -> Array:
        return self._add(x, _attention(_split_heads(self.query(x), self.heads, *rotation), keys, values))

    def attend_to_own(self, x: Array, others: Array, usable: Array) -> Array:
        """Each row attends to itself, and to those of its ``others`` (L M C) that are ``usable``."""
        context = np.concatenate([x[:, None], others], axis=1)
        both = self.key_value(context.reshape(-1, x.shape[1])).reshape(*context.shape[:2], 2, self.heads, -1)
        query = self.query(x).reshape(len(x), self.heads, -1)
        logits = np.einsum("lhd,lmhd->mlh", query, both[:, :, 0], order="C") * query.shape[2] ** -0.5
        logits[1:][~usable.T] = -np.inf
        weights = np.exp(logits - logits.max(0))
        return self._add(
            x, np.einsum("mlh,lmhd->lhd", weights / weights.sum(0), both[:, :, 1]).reshape(x.shape)
        )

    def _add(self, x: Array, found: Array) -> Array:
        x = x + self.out(found)
        return x + self.mlp(x)


class LazyChoice(Choice):
    """It searches only for the points that are lost."""

    def redetected(
        self, cells: Float[Tensor, "B N classes"], grid: CellGrid, last: Estimate
    ) -> Float[Tensor, "B N 2"]:
        lost = visible_probability(last) < self.redetection.lost_probability
        if not lost.any():
            return last.xy
        found = super().redetected(cells[lost][None], grid, last.map(lambda x: x[lost][None]))
        return last.xy.index_put((lost,), found[0])


@jit
def _split_heads(rows: Array, rotated: int, cos: Array, sin: Array) -> Array:
    """Rows (L h*d) as (h L d); the first heads are ``rotated``."""
    count, half = cos.shape
    if len(rows) != count:
        raise ValueError("the points' state does not have the shapes of this network")
    out = np.empty((rows.shape[1] // (2 * half), count, 2 * half), np.float32)
    for h in range(len(out)):
        for n in range(count):
            for k in range(half):
                x, y = rows[n, np.uintp(2 * h * half + k)], rows[n, np.uintp((2 * h + 1) * half + k)]
                if h < rotated:
                    x, y = x * cos[n, k] - y * sin[n, k], y * cos[n, k] + x * sin[n, k]
                out[h, n, k], out[h, n, np.uintp(half + k)] = x, y
    return out


@jit
def _attention(queries: Array, keys: Array, values: Array) -> Array:
    """Soft-max attention of queries (h L d), as rows (L h*d)."""
    (heads, count, dim), size = queries.shape, keys.shape[1]
    if keys.shape != (heads, size, dim) or values.shape != keys.shape:
        raise ValueError("the frame's features do not have the shapes of this network")
    out, sums, gain = (
        np.empty((count, heads * dim), np.float32),
        np.empty(count, np.float32),
        np.float32(dim**-0.5),
    )
    for h in range(heads):
        weights = dot_products(queries[h], keys[h])
        for n in range(count):
            highest, total = largest(weights[n, :size]), np.float32(0)
            for k in range(size):
                weights[n, k] = exp(gain * (weights[n, k] - highest))
                total += weights[n, k]
            sums[n] = total
        found = dot_products(weights, values[h].T)
        for n in range(count):
            for k in range(dim):
                out[n, np.uintp(h * dim + k)] = found[n, k] / sums[n]
    return out


@jit
def _classify(
    queries: Array, directions: Array, dustbin: Array, columns: int, window: int
) -> tuple[Array, Array, Array]:
    """The logits, with spare columns behind the dustbin's; the (column, row) of each match, and the evidence
    for it, as in ``CoarseMatcher._estimate``."""
    if directions.shape[1] != queries.shape[1]:
        raise ValueError("the frame's features do not have the shapes of this network")
    cells = dot_products(queries, directions, 1)
    found, evidence = np.empty((len(cells), 2), np.float32), np.empty((len(cells), 3), np.float32)
    for n in range(len(cells)):
        scores, every, best = cells[n, : len(directions)], np.float32(0), 0
        cells[n, len(scores)], highest = dustbin[n], largest(scores)
        for k in range(len(scores)):
            every += exp(scores[k] - highest)
        while best < len(scores) - 1 and scores[best] < highest:
            best += 1
        found[n, 0], found[n, 1] = _expected_cell(scores, best, columns, window)
        total = highest + np.log(every)
        evidence[n, 0], evidence[n, 1], evidence[n, 2] = (
            highest - total,
            total - dustbin[n],
            highest - dustbin[n],
        )
    return cells, found, evidence


@inline
def _expected_cell(scores: Array, best: int, columns: int, window: int) -> tuple[float, float]:
    """The (column, row) under the soft-max of the cells around the best."""
    row, column = divmod(best, columns)
    x = y = total = 0.0
    for i in range(max(0, row - window), min(len(scores) // columns, row + window + 1)):
        for j in range(max(0, column - window), min(columns, column + window + 1)):
            weight = exp(scores[i * columns + j] - scores[best])
            x, y, total = x + weight * j, y + weight * i, total + weight
    return x / total, y / total
