"""Global matching: each point is classified into one cell of the frame, or into the dustbin."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from math import log
from typing import cast

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn

from retracker.geometry.coords import cell_centres, constant, grid_of
from retracker.models import ops
from retracker.models.attention import (
    Block,
    Position,
    full_precision,
    mlp,
    rope_angles,
    sine_encoding,
    zero_init,
)
from retracker.types import CellGrid, Estimate, FeaturePyramid, MatchLevel

LONGEST = 128.0  # cells: the slowest channel of a position turns once over this distance
POSITIONS: dict[str, Callable[..., Position]] = {"rope": rope_angles, "sine": sine_encoding}
MAX_TEMPERATURE = 100.0  # as in CLIP: beyond it the soft-max is a hard one
EVIDENCE_GAIN = 0.2  # brings differences of logits to about the size of a normalised token's numbers


class CoarseMatcher(nn.Module):
    """Compare each query with every cell of the frame.

    Points never see each other: a query attends to its own memory and to the frame, nothing else. All blocks
    start as identities, so that an untrained matcher is nearest neighbour in the backbone's features.

    Those have unit length, but what the blocks add to them grows with ``channels`` and ``blocks``: in a large
    matcher a few steps of Adam drown them. A ``feature_scale`` of sqrt(channels) gives each channel the size
    that a transformer's tokens have.
    """

    independent_points = True

    def __init__(  # noqa: PLR0913 -- a yaml's keys, one for one
        self,
        channels: int,
        level: int,
        heads: int,
        blocks: int,
        pool: int,
        window: int,
        backend: str,
        position: str = "rope",  # what older checkpoints, which lack the key, have
        pooled_context: bool = False,  # points attend to the pooled map instead of all cells
        # With XFeat, cosines of unrelated cells lie near 0.5 and of true matches near 0.93, which makes
        # logsumexp - log(K) about 13.5 for points that are there. The dustbin's logit starts below that.
        dustbin_start: float = 12.0,
        feature_scale: float | int = 1.0,
    ) -> None:
        super().__init__()
        if position not in POSITIONS:
            raise ValueError(f"coarse.position: expected one of {', '.join(POSITIONS)}, got {position!r}")
        self.position, self.pooled_context = position, pooled_context
        self.channels, self.level = channels, level
        self.feature_scale = feature_scale
        self.pool, self.window, self.heads = pool, window, heads
        self.map_blocks = nn.ModuleList(Block(channels, heads, 2, backend) for _ in range(blocks))
        self.memory_block = Block(channels, heads, 2, "full")
        self.query_blocks = nn.ModuleList(Block(channels, heads, 2, backend) for _ in range(blocks))
        self.decode_query = zero_init(nn.Linear(channels, channels))
        self.decode_map = zero_init(nn.Linear(channels, channels))
        self.temperature = nn.Parameter(torch.tensor(log(20.0)))
        self.dustbin = mlp(channels, channels, 1)
        self.dustbin_bias = nn.Parameter(torch.tensor(float(dustbin_start)))
        self.belief = nn.Sequential(
            nn.Linear(channels + 3, channels), nn.GELU(), zero_init(nn.Linear(channels, 2))
        )
        self.add_layers()

    def add_layers(self) -> None:
        """Where a subclass that takes the same configuration adds its layers."""

    def forward(
        self,
        token: Float[Tensor, "B N C"],
        remembered: Float[Tensor, "B N M C"],
        usable: Bool[Tensor, "B N M"],
        xy: Float[Tensor, "B N 2"],
        target: MatchLevel,
    ) -> tuple[Float[Tensor, "B N classes"], CellGrid, Estimate]:
        """Logits over the cells of ``target`` with the dustbin last, the grid, and the best match.

        ``token`` and ``remembered`` describe the points, ``usable`` marks memories that count; ``xy`` (px),
        the previous position, only tells attention how far away a cell is.
        """
        grid = target.grid
        query = self._attend(token, remembered, usable, xy, target)
        cells = self._score(query, target)
        with full_precision(query):
            estimate = self._estimate(query, cells, grid)
        return cells, grid, estimate

    def classify(
        self, token: Float[Tensor, "B N C"], xy: Float[Tensor, "B N 2"], target: MatchLevel
    ) -> Float[Tensor, "B N classes"]:
        """Only the logits, for points without memory."""
        nothing = token[:, :, None][:, :, :0]  # B N 0 C
        usable = torch.zeros(nothing.shape[:3], dtype=torch.bool, device=token.device)
        return self._score(self._attend(token, nothing, usable, xy, target), target)

    def encode(self, pyramid: FeaturePyramid) -> MatchLevel:
        """The cells of a frame (padding cut off) after self-attention on a pooled map, ready for ``forward``.

        Once per frame, however many points there are.
        """
        level = pyramid.levels[self.level]
        grid = grid_of(level, pyramid.height, pyramid.width)
        cells = level.map[..., : grid.rows, : grid.columns]
        if self.feature_scale != 1:  # the default spares a pass over the map
            cells = cells * self.feature_scale

        pooled = ops.average_pool(cells, self.pool)
        before = rearrange(pooled, "b c h w -> b (h w) c")
        rows, columns = pooled.shape[-2:]
        corners = CellGrid(rows=rows, columns=columns, stride=float(self.pool), offset=0.0)
        position = grid_positions(self.position, corners, self.pool, self._position_dim, cells.device)
        tokens = before
        for block in self.map_blocks:
            tokens = block(tokens, tokens, position=position)
        change = rearrange(tokens - before, "b (h w) c -> b c h w", h=rows)
        encoded = ops.add_upsampled(cells, change, self.pool)

        flat = rearrange(encoded, "b c h w -> b (h w) c")
        with full_precision(flat):  # in bf16 neighbouring cells would tie
            directions = ops.normalise(flat.float() + self.decode_map(flat.float()), -1, ops.TINY_NORM)
        if self.pooled_context:
            centres = replace(corners, offset=(self.pool - 1) / 2)
            position = grid_positions(self.position, centres, self.pool, self._position_dim, flat.device)
        else:
            tokens = flat
            position = self._encode_position((cell_centres(grid, flat.device) - grid.offset) / grid.stride)
        blocks = cast(Iterable[Block], self.query_blocks)
        return MatchLevel(
            map=encoded,
            stride=level.stride,
            offset=level.offset,
            directions=directions,
            contexts=tuple(block.project_kv(tokens, position) for block in blocks),
        )

    def _attend(
        self,
        token: Float[Tensor, "B N C"],
        remembered: Float[Tensor, "B N M C"],
        usable: Bool[Tensor, "B N M"],
        xy: Float[Tensor, "B N 2"],
        target: MatchLevel,
    ) -> Float[Tensor, "B N C"]:
        """What each point looks for, after it has attended to its own past and to the frame."""
        own = torch.cat([token[:, :, None], remembered.to(token.dtype)], dim=2)  # B N 1+M C
        mask = F.pad(usable, (1, 0), value=True)
        query = self.memory_block(token.flatten(0, 1)[:, None], own.flatten(0, 1), mask.flatten(0, 1))
        query = query[:, 0].unflatten(0, token.shape[:2])
        position = self._encode_position((xy - target.offset) / target.stride)
        for block, context in zip(cast(Iterable[Block], self.query_blocks), target.contexts, strict=True):
            query = block.attend(query, context, position=position)
        return query.float()

    def _encode_position(self, cell: Float[Tensor, "*B 2"]) -> Position:
        """Positions as attention takes them; ``cell`` counts cells of the matched level."""
        return POSITIONS[self.position](cell / self.pool, self._position_dim, LONGEST)

    @property
    def _position_dim(self) -> int:
        return self.channels // self.heads if self.position == "rope" else self.channels

    def _score(self, query: Float[Tensor, "B N C"], target: MatchLevel) -> Float[Tensor, "B N classes"]:
        """The logits of all cells, and of the dustbin."""
        with full_precision(query):  # in bf16 neighbouring cells would tie
            cosine = ops.dot_products(
                ops.normalise(query + self.decode_query(query), -1, ops.TINY_NORM), target.directions
            )
            scores = cosine * self.temperature.exp().clamp(max=MAX_TEMPERATURE)
            # The dustbin competes with the mean cell, not with the sum: log(K) undoes the K of logsumexp.
            dustbin = self.dustbin(query) + self.dustbin_bias + log(target.directions.shape[1])
            return torch.cat([scores, dustbin], dim=-1)

    def _estimate(
        self, query: Float[Tensor, "B N C"], cells: Float[Tensor, "B N classes"], grid: CellGrid
    ) -> Estimate:
        """The best cell, its position refined by expectation over the cells around it (sub-cell)."""
        scores, dustbin = cells[..., :-1], cells[..., -1]
        xy, best, total = ops.best_cell(scores, grid, self.window)
        evidence = torch.stack([best - total, total - dustbin, best - dustbin], dim=-1)
        belief = self._belief(query, evidence)
        return Estimate(xy=xy, certainty=belief[..., 0], occlusion=belief[..., 1])

    def _belief(
        self, query: Float[Tensor, "B N C"], evidence: Float[Tensor, "B N 3"]
    ) -> Float[Tensor, "B N 2"]:
        """The logits of certainty and occlusion."""
        content = F.layer_norm(query, query.shape[-1:])
        return self.belief(torch.cat([content, EVIDENCE_GAIN * evidence.detach()], dim=-1))


@constant
def grid_positions(kind: str, grid: CellGrid, pool: int, dim: int, device: torch.device) -> Position:
    """The encoded positions of a pooled map, whose ``grid`` counts cells of the matched level."""
    return POSITIONS[kind](cell_centres(grid, device) / pool, dim, LONGEST)
