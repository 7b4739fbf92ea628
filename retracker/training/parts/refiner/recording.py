"""Record what the refiner is given while the pipeline tracks a clip, and run a refiner on that again.

A refiner reads a frame only through the operators ``look`` and ``around``. A recording holds their answers
instead of images, so the refiner's own ``forward`` runs on it without backbone and matcher. Positions are
pixels of the working size.
"""

from dataclasses import dataclass, replace
from inspect import unwrap
from math import isqrt
from operator import itemgetter
from typing import Any

import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.models import semantics
from retracker.models.dispatch import Kernels, also_using, using
from retracker.models.memory import push_context
from retracker.models.refiner import Refiner, look
from retracker.tracking.online import OnlineTracker
from retracker.types import (
    Estimate,
    FeatureLevel,
    FeaturePyramid,
    MatchLevel,
    Queries,
    TemporalMemory,
    TensorStruct,
    TrackState,
)


@dataclass(frozen=True, kw_only=True)
class Recording(TensorStruct):
    """L rows of F frames. A row is one track from its query on, or several tracks one after the other."""

    volumes: tuple[Float[Tensor, "L F volume"], ...]  # of each iteration, in half precision
    similarities: tuple[Float[Tensor, "L F features"], ...]  # DINOv2's, if the refiner goes by them
    estimates: tuple[Estimate, ...]  # that each iteration started from, and the result of the last
    last: Estimate  # of the previous frame, after all stages
    velocity: Float[Tensor, "L F 2"]
    gate: Float[Tensor, "L F M"]  # of the memory's slots
    filled: Bool[Tensor, "L F context"]  # which of the previous frames are attended to
    strides: tuple[float, ...]  # of the levels


def record(tracker: OnlineTracker, video: UInt8[Tensor, "T 3 H W"], queries: Queries) -> list[Recording]:
    """The track of each query, on the CPU.

    The tracker must have no points, room for all in one group, and no ``returns``, which refines twice.
    """
    frames: list[Recording] = []
    births, points = queries.frame.sort(stable=True)  # the order in which they take the slots

    def observe(refiner: Refiner, inputs: tuple, _: tuple) -> None:
        frame = record_frame(refiner, *inputs)
        slots = torch.arange(len(points)).clamp(max=frame.gate.shape[1] - 1)  # free slots may be left out
        frames.append(frame.map(lambda x: x.cpu()[:, slots]))

    with tracker.net.refiner.register_forward_hook(observe):
        for t, image in enumerate(video):
            tracker.add_queries(queries.xy[queries.frame == t])
            tracked = tracker.step(image)
    tracker.remove_queries(tracked.ids)

    whole = frames[0].map(lambda *parts: torch.stack(parts, dim=1), *frames[1:])  # 1 T N
    firsts = (queries.frame - births[0]).tolist()
    places = zip(firsts, points.argsort().tolist(), strict=True)
    return [whole.map(itemgetter((slice(None), slice(first, None), slot))) for first, slot in places]


def record_frame(refiner: Refiner, state: TrackState, features: FeaturePyramid, start: Estimate) -> Recording:
    """One frame, with the points in the place of the frames."""
    volumes = []
    similarities = []

    def noting_look(*arguments: Any) -> tuple[Estimate, Tensor]:
        estimate, volume = unwrap(look)(*arguments)
        volumes.append(volume.half())
        return estimate, volume

    def noting_around(*arguments: Any) -> Tensor:
        similarities.append(unwrap(semantics.around)(*arguments))
        return similarities[-1]

    with also_using({look: noting_look, semantics.around: noting_around}):
        estimates, *_ = refiner.forward(state, features, start)  # not through its hooks, one of which is ours
    return Recording(
        volumes=tuple(volumes),
        similarities=tuple(similarities),
        estimates=(start, *estimates),
        last=state.last,
        velocity=state.velocity,
        gate=state.memory.gate,
        filled=state.memory.filled > 0,
        strides=tuple(level.stride for level in features.levels),
    )


def replay(refiner: Refiner, recording: Recording) -> tuple[Estimate, ...]:
    """The estimate (L F) after each iteration. The rows go through the frames together, as points."""
    state, features = without_images(refiner, recording)
    frames = []
    for t in range(recording.gate.shape[1]):
        frame = recording.map(itemgetter((None, slice(None), t)))  # 1 L
        memory = replace(state.memory, gate=frame.gate, filled=frame.filled.float())
        state = replace(state, last=frame.last, velocity=frame.velocity, memory=memory)
        with using(answers_of(frame)):
            estimates, keys, values, _ = refiner(state, features, frame.estimates[0])
        state = replace(state, memory=push_context(memory, keys, values, state.alive))
        frames.append(estimates)
    return tuple(
        first.map(lambda *parts: torch.stack(parts, dim=2)[0], *later)
        for first, *later in zip(*frames, strict=True)
    )


def answers_of(frame: Recording) -> Kernels:
    """Operators that give what was recorded in one frame, in the order in which it was asked for.

    Each iteration starts where its volume was recorded, but with the logits that come out here. From the
    recorded ones, each would learn to correct the same bias.
    """
    looks = zip(frame.estimates, frame.volumes, strict=False)
    similarities = iter(frame.similarities)

    def recorded_look(_patches: Tensor, _level: FeatureLevel, estimate: Estimate, _radius: int) -> tuple:
        start, volume = next(looks)
        return replace(estimate, xy=start.xy), volume.float()

    return {look: recorded_look, semantics.around: lambda *_: next(similarities)}


def without_images(refiner: Refiner, recording: Recording) -> tuple[TrackState, FeaturePyramid]:
    """The state of points without a past, and a frame, whose features have no channels."""
    first = recording.map(itemgetter((None, slice(None), 0)))
    _, num_rows, num_slots = first.gate.shape
    num_levels = len(recording.strides)
    zeros = first.velocity.new_zeros
    ring = zeros(1, num_rows, num_levels, first.filled.shape[-1], refiner.dim)
    memory = TemporalMemory(
        patches=(zeros(1, num_rows, num_slots, 1, 0),) * num_levels,
        tokens=zeros(1, num_rows, num_slots, 0),
        gate=first.gate,
        written=zeros(1, num_rows).long(),
        keys=ring,
        values=ring,
        filled=first.filled.float(),
    )
    state = TrackState(
        alive=zeros(1, num_rows) == 0,
        token=zeros(1, num_rows, 0),
        templates=(zeros(1, num_rows, 1, 0),) * num_levels,
        last=first.last,
        velocity=first.velocity,
        memory=memory,
    )
    cell = zeros(1, 0, 1, 1)
    levels = tuple(FeatureLevel(map=cell, stride=stride, offset=0.0) for stride in recording.strides)
    matching = MatchLevel(map=cell, stride=1.0, offset=0.0, directions=zeros(1, 1, 0), contexts=())
    return state, FeaturePyramid(levels=levels, height=1, width=1, matching=matching)


@dataclass(frozen=True)
class Symmetry:
    """One of the eight ways to mirror and transpose a track. The refiner sees no absolute positions."""

    flips_x: bool
    flips_y: bool
    transposes: bool

    def of_recording(self, recording: Recording, template_radius: int) -> Recording:
        num_patches = 1 + recording.gate.shape[-1]
        size = recording.volumes[0].shape[-1]
        template = 2 * template_radius + 1
        target = isqrt(size // num_patches) // template
        order = torch.arange(size).view(target, target, num_patches, template, template)
        order = order.flip((1, 4) * self.flips_x + (0, 3) * self.flips_y)
        order = order.permute(1, 0, 2, 4, 3) if self.transposes else order
        return replace(
            recording,
            volumes=tuple(x.gather(-1, order.flatten().expand_as(x)) for x in recording.volumes),
            similarities=tuple(map(self.of_similarities, recording.similarities)),
            estimates=tuple(map(self.of_estimate, recording.estimates)),
            last=self.of_estimate(recording.last),
            velocity=self.of_points(recording.velocity),
        )

    def of_similarities(self, features: Float[Tensor, "L F features"]) -> Float[Tensor, "L F features"]:
        """Of each look, ``semantics.around`` gives one number, a window, and two more."""
        side = 2 * semantics.RADIUS + 1
        centre, window, others = features.unflatten(-1, (semantics.NUM_LOOKS, -1)).split([1, side**2, 2], -1)
        window = window.unflatten(-1, (side, side)).flip((-1,) * self.flips_x + (-2,) * self.flips_y)
        window = window.mT if self.transposes else window
        return torch.cat([centre, window.flatten(-2), others], dim=-1).flatten(-2)

    def of_estimate(self, estimate: Estimate) -> Estimate:
        return replace(estimate, xy=self.of_points(estimate.xy))

    def of_points(self, xy: Float[Tensor, "*B 2"]) -> Float[Tensor, "*B 2"]:
        mirrored = torch.where(torch.tensor([self.flips_x, self.flips_y]), -xy, xy)
        return mirrored.flip(-1) if self.transposes else mirrored
