"""Refine every estimate, level by level, from a local 4-D correlation and the point's own past.

PIPs (Harley et al. 2022) iterates over a window of frames; here only the past is seen, through cached keys
and values (as in causal language models), and correlation is 4-D: template patch against target patch, as in
LocoTrack (Cho et al. 2024).
"""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

import torch
from jaxtyping import Bool, Float
from torch import Tensor, nn

from retracker.geometry.coords import constant, patch_offsets
from retracker.models import ops
from retracker.models.attention import full_precision, mlp, rope_angles, zero_init
from retracker.models.dispatch import operator
from retracker.types import Estimate, FeatureLevel, FeaturePyramid, TrackState

NUM_BANDS = 6  # Fourier features of displacements: wavelengths from 2 to 64 cells
PEAK_SHARPNESS = 3.0  # inverse temperature, per standard deviation of a correlation map
PEAK_EPSILON = 1e-4  # added to its variance
PEAK_GAINS = 0.3, 4.0  # bring the standardised map and its soft-max to about the size of cosines
REACH = 16.0  # cells: displacements are clamped here before they are encoded


class Refiner(nn.Module):
    """All levels, coarse to fine, each for its number of iterations."""

    independent_points = True

    def __init__(  # noqa: PLR0913 -- a yaml's keys, one for one
        self,
        iterations: list[int],
        dim: int,
        heads: int,
        template_radius: int,
        target_radius: int,
        memory_size: int,
        dense: bool,
        peaks: bool = False,
        centred: bool = False,
    ) -> None:
        super().__init__()
        if min(iterations, default=0) < 1:
            raise ValueError(f"refiner.iterations: expected 1 or more for each level, got {iterations}")
        if heads < 1:
            raise ValueError(f"refiner.heads: expected 1 or more, got {heads}")
        if dim % (2 * heads):
            raise ValueError(f"refiner.dim: expected a multiple of 2 x {heads} heads, got {dim}")
        self.iterations, self.dim, self.template_radius = iterations, dim, template_radius
        self.memory_size = memory_size
        self.levels = nn.ModuleList(
            RefinerLevel(num, dim, heads, template_radius, target_radius, memory_size, peaks, centred)
            for num in iterations
        )
        self.hand_down = nn.ModuleList(zero_init(nn.Linear(dim, dim)) for _ in iterations[1:])
        self.level_of_iteration = tuple(i for i, num in enumerate(iterations) for _ in range(num))
        area = (2 * template_radius + 1) ** 2
        self.spread = mlp(dim, dim, 2 * area) if dense else None
        self.add_layers()

    def add_layers(self) -> None:
        """Where a subclass that takes the same configuration adds its layers."""

    def forward(
        self, state: TrackState, features: FeaturePyramid, start: Estimate
    ) -> tuple[tuple[Estimate, ...], Float[Tensor, "B N L D"], Float[Tensor, "B N L D"], Tensor]:
        """Estimates after every iteration; keys and values to remember of each level; the last token."""
        return self.refine(state, features, start, start.xy.new_zeros(*start.xy.shape[:2], self.dim))

    def refine(
        self, state: TrackState, features: FeaturePyramid, start: Estimate, above: Float[Tensor, "B N D"]
    ) -> tuple[tuple[Estimate, ...], Float[Tensor, "B N L D"], Float[Tensor, "B N L D"], Tensor]:
        """As ``forward``; the coarsest level is handed ``above``, as each finer one is the last token."""
        token = above
        estimates, keys, values = [start], [], []
        rings = zip(state.memory.keys.unbind(2), state.memory.values.unbind(2), strict=True)
        for i, (refine, level, ring) in enumerate(zip(self.levels, features.levels, rings, strict=True)):
            above = self.hand_down[i - 1](token) if i else above
            found, token, key, value = refine(state, i, level, estimates[-1], above, ring)
            estimates += found
            keys.append(key)
            values.append(value)
        return tuple(estimates[1:]), torch.stack(keys, dim=2), torch.stack(values, dim=2), token

    def dense(self, token: Float[Tensor, "B N D"], level: FeatureLevel) -> dict[str, Tensor]:
        """Semi-dense flow: where the pixels around the query are now, in px from the point itself."""
        if self.spread is None:
            return {}
        offsets = patch_offsets(self.template_radius, token.device, level.stride)
        with full_precision(token):
            change = self.spread(token.float()).unflatten(-1, (-1, 2)) * level.stride
        return {"dense": offsets + change, "dense_offsets": offsets}


class Present(NamedTuple):
    """Each point's token of one iteration. It has age 0, so its key is not rotated."""

    token: Float[Tensor, "B N D"]
    query: Float[Tensor, "B N D"]
    key: Float[Tensor, "B N D"]
    value: Float[Tensor, "B N D"]


class Past(NamedTuple):
    """What each point remembers of its last F frames on one level."""

    keys: Float[Tensor, "B N F h d"]
    values: Float[Tensor, "B N F h d"]
    filled: Bool[Tensor, "B N F"]


class RefinerLevel(nn.Module):
    """One feature level: each iteration correlates, attends to the point's past, corrects the estimate."""

    def __init__(  # noqa: PLR0913 -- those of the refiner
        self,
        iterations: int,
        dim: int,
        heads: int,
        template_radius: int,
        target_radius: int,
        memory_size: int,
        peaks: bool,
        centred: bool = False,
    ) -> None:
        super().__init__()
        self.centred = centred
        self.iterations, self.heads, self.target_radius = iterations, heads, target_radius
        self.template_area = (2 * template_radius + 1) ** 2
        volume = self.template_area * (2 * target_radius + 1) ** 2
        # The template and each memory slot have layers of their own: a sum of them is one layer on them all.
        self.embed = nn.Parameter(torch.empty(1 + memory_size, volume, dim))
        nn.init.trunc_normal_(self.embed, std=volume**-0.5)
        # Two displacements and the velocity in Fourier features; 4 logits; gates of the memory slots.
        self.motion = nn.Linear(3 * 2 * 2 * NUM_BANDS + 4 + memory_size, dim)
        self.mix = nn.Sequential(nn.GELU(), nn.Linear(dim, 2 * dim), nn.GELU(), nn.Linear(2 * dim, dim))
        self.norm = nn.LayerNorm(dim)
        self.query_key_value = nn.Linear(dim, 3 * dim)
        self.attended = zero_init(nn.Linear(dim, dim))
        self.think = mlp(dim, 2 * dim, dim)
        self.norm_out = nn.LayerNorm(dim)
        self.head = zero_init(nn.Linear(dim, 4))
        entries = 2 * (1 + memory_size) * (2 * target_radius + 1) ** 2
        self.peaks = zero_init(nn.Linear(entries, dim)) if peaks else None

    def forward(
        self,
        state: TrackState,
        index: int,
        level: FeatureLevel,
        estimate: Estimate,
        above: Float[Tensor, "B N D"],
        ring: tuple[Float[Tensor, "B N F D"], Float[Tensor, "B N F D"]],
    ) -> tuple[list[Estimate], Float[Tensor, "B N D"], Float[Tensor, "B N D"], Float[Tensor, "B N D"]]:
        """The estimate after every iteration; the last token, and its key and value to remember.

        ``above`` comes from the coarser level; ``ring``: this level's keys and values of the past.
        """
        # Cast once for all iterations; autocast would do it in each.
        dtype = ops.product_dtype(above)
        patches = ops.stack_patches(state.templates[index].to(dtype), state.memory.patches[index].to(dtype))
        if dtype != torch.float32 and not level.map.requires_grad:  # a map's gradients are summed in float32
            level = replace(level, map=level.map.to(dtype))
        embed = ops.volume_embedding(self.embed, self.template_area)
        past = self.recall(ring, state.memory.filled > 0)
        estimates = []
        for _ in range(self.iterations):
            # Detach: an iteration must not move the estimate it starts from (RAFT, Teed & Deng 2020).
            estimate, volume = look(patches, level, estimate.detach(), self.target_radius)
            present = self.tokenise(embed, volume, self._motion(state, level, estimate), above)
            estimate, token = self.update(estimate, present, past, level.stride)
            estimates.append(estimate)
        return estimates, token, present.key, present.value

    def recall(
        self, ring: tuple[Float[Tensor, "B N F D"], Float[Tensor, "B N F D"]], filled: Bool[Tensor, "B N F"]
    ) -> Past:
        """Keys and values of the last frames, split into heads; the keys are rotated by their age."""
        keys, values = (x.to(ops.product_dtype(x)).unflatten(-1, (self.heads, -1)) for x in ring)
        keys = ops.rotate(keys, age_angles(keys.shape[2], self.heads, keys.shape[-1], keys.device))
        return Past(keys, values, filled)

    def tokenise(
        self,
        embed: Callable[[Tensor], Tensor],
        volume: Float[Tensor, "B N volume"],
        motion: Float[Tensor, "B N features"],
        above: Float[Tensor, "B N D"],
    ) -> Present:
        """One token for all that an iteration sees of this frame."""
        correlated = embed(self._centre(volume) if self.centred else volume)
        if self.peaks is not None:
            correlated = correlated + self.peaks(self._peak_features(volume))
        token = self.mix(correlated + self.motion(motion) + above)
        return Present(token, *self.query_key_value(self.norm(token)).chunk(3, dim=-1))

    def update(
        self, estimate: Estimate, present: Present, past: Past, stride: float
    ) -> tuple[Estimate, Float[Tensor, "B N D"]]:
        """Attend to the past and correct the estimate; also returns the resulting token."""
        token, query, key, value = present
        token = token + self.attended(ops.attend_to_past(query, key, value, *past))
        token = token + self.think(token)
        with full_precision(token):  # 201.3 px in bf16 is 201
            change = self.head(self.norm_out(token.float()))
        return ops.corrected(estimate, change, stride), token

    def _motion(
        self, state: TrackState, level: FeatureLevel, estimate: Estimate
    ) -> Float[Tensor, "B N features"]:
        return motion_inputs(estimate, state.last, state.velocity, state.memory.gate, level.stride)

    def _centre(self, volume: Float[Tensor, "B N volume"]) -> Float[Tensor, "B N volume"]:
        """Each correlation map less its mean.

        The mean says nothing of the position. It is common to thousands of inputs, though, so that each step
        of Adam on it moves the layer's output by more than any peak does.
        """
        maps = volume.unflatten(-1, ((2 * self.target_radius + 1) ** 2, -1))
        return (maps - maps.mean(-2, keepdim=True)).flatten(-2)

    def _peak_features(self, volume: Float[Tensor, "B N volume"]) -> Float[Tensor, "B N features"]:
        """Where the centre of each patch correlates best."""
        by_patch = volume.unflatten(-1, (-1, len(self.embed), self.template_area))  # B N S M P
        of_centres = by_patch[..., self.template_area // 2].mT
        return ops.peak_features(of_centres, PEAK_SHARPNESS, PEAK_EPSILON, PEAK_GAINS)


@operator
def look(
    patches: Float[Tensor, "B N Q C"], level: FeatureLevel, estimate: Estimate, radius: int
) -> tuple[Estimate, Float[Tensor, "B N volume"]]:
    """From where an iteration looks at the frame, and what it sees. Replay answers from a recording."""
    return estimate, ops.correlation(patches, level, estimate.xy, radius)


def motion_inputs(
    estimate: Estimate,
    last: Estimate,
    velocity: Float[Tensor, "B N 2"],
    gate: Float[Tensor, "B N M"],
    stride: float,
) -> Float[Tensor, "B N features"]:
    """How far the point has moved, how fast it was, and how sure the tracker is."""
    features = ops.motion_features(estimate, last, velocity, stride, NUM_BANDS, REACH)
    return torch.cat([features, gate], dim=-1)


@constant
def age_angles(frames: int, heads: int, dim: int, device: torch.device) -> tuple[Tensor, Tensor]:
    """The rotations (F h d) of the keys of the last frames, by their age."""
    age = torch.arange(1, frames + 1, device=device, dtype=torch.float32)
    return rope_angles(age[:, None, None].expand(-1, heads, 1), dim, longest=4.0 * frames)


def fourier(x: Float[Tensor, "*B A"]) -> Float[Tensor, "*B features"]:
    """Sines and cosines of displacements in cells; wavelengths 2, 4, 8 ... cells."""
    return ops.fourier(x, NUM_BANDS, REACH)
