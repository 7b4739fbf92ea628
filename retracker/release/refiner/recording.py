"""Record what the refiner is given while the pipeline tracks a clip, and run a refiner on that again.

A recording holds correlation volumes instead of images, so replaying it needs neither backbone nor matcher,
and all its frames are computed at once. Positions are pixels of the working size.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from math import isqrt
from operator import itemgetter
from typing import cast

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.models import ops
from retracker.models.refiner import Refiner, RefinerLevel, motion_inputs
from retracker.tracking.online import OnlineTracker
from retracker.types import Estimate, FeaturePyramid, Queries, TensorStruct, TrackState


@dataclass(frozen=True, kw_only=True)
class Recording(TensorStruct):
    """F frames of one track from its query on, or of several tracks one after the other."""

    volumes: tuple[Float[Tensor, "1 F volume"], ...]  # of each iteration, in half precision
    estimates: tuple[Estimate, ...]  # that each iteration started from, and the result of the last
    last: Estimate  # of the previous frame, after all stages
    velocity: Float[Tensor, "1 F 2"]
    gate: Float[Tensor, "1 F M"]  # of the memory's slots
    filled: Bool[Tensor, "1 F context"]  # which of the previous frames are attended to
    strides: tuple[float, ...]  # of the levels


def record(tracker: OnlineTracker, video: UInt8[Tensor, "T 3 H W"], queries: Queries) -> list[Recording]:
    """The track of each query, on the CPU. The tracker must have no points, and room for all in one group."""
    frames: list[Recording] = []
    births, points = queries.frame.sort(stable=True)  # the order in which they take the slots

    def observe(refiner: Refiner, inputs: tuple, outputs: tuple) -> None:
        state, features, start = inputs
        frame = record_frame(refiner, state, features, (start, *outputs[0]))
        slots = torch.arange(len(points)).clamp(max=start.xy.shape[1] - 1)  # free slots may be left out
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


def record_frame(
    refiner: Refiner, state: TrackState, features: FeaturePyramid, estimates: tuple[Estimate, ...]
) -> Recording:
    """One frame, with the points in the place of the frames."""
    volumes = []
    for index, start in zip(refiner.level_of_iteration, estimates[:-1], strict=True):
        patches = ops.stack_patches(state.templates[index], state.memory.patches[index].float())
        radius = cast(RefinerLevel, refiner.levels[index]).target_radius
        volumes.append(ops.correlation(patches, features.levels[index], start.xy, radius).half())
    return Recording(
        volumes=tuple(volumes),
        estimates=estimates,
        last=state.last,
        velocity=state.velocity,
        gate=state.memory.gate,
        filled=state.memory.filled > 0,
        strides=tuple(level.stride for level in features.levels),
    )


def replay(refiner: Refiner, recording: Recording) -> tuple[Estimate, ...]:
    """The estimate after each iteration, which starts at the position where its volume was recorded.

    Logits are handed on as they come out here. From the recorded ones, each iteration would learn to correct
    the same bias.
    """
    estimates = [recording.estimates[0]]
    token = recording.velocity.new_zeros(*recording.velocity.shape[:2], refiner.dim)
    for index, level in enumerate(cast(Sequence[RefinerLevel], refiner.levels)):
        above = refiner.hand_down[index - 1](token) if index else token
        stride = recording.strides[index]
        embed = ops.volume_embedding(level.embed, level.template_area)
        iterations = [i for i, of in enumerate(refiner.level_of_iteration) if of == index]
        # Later frames attend to a level's last token, so all tokens must be known before the first update.
        # Within a level, they therefore take the change of the logits from the recording.
        tokens = []
        for i in iterations:
            change = recording.estimates[i].map(torch.sub, recording.estimates[iterations[0]])
            start = replace(estimates[-1].detach().map(torch.add, change), xy=recording.estimates[i].xy)
            motion = motion_inputs(start, recording.last, recording.velocity, recording.gate, stride)
            tokens.append(level.tokenise(embed, recording.volumes[i].float(), motion, above))

        context = recording.filled.shape[-1]
        ring = earlier(tokens[-1].key, context), earlier(tokens[-1].value, context)
        past = level.recall(ring, recording.filled)
        for i, present in zip(iterations, tokens, strict=True):
            start = replace(estimates[-1].detach(), xy=recording.estimates[i].xy)
            estimate, token = level.update(start, present, past, stride)
            estimates.append(estimate)
    return tuple(estimates[1:])


def earlier(values: Float[Tensor, "1 F D"], count: int) -> Float[Tensor, "1 F count D"]:
    """For each frame the values of the ``count`` frames before it, newest first, as the memory holds them."""
    padded = F.pad(values, (0, 0, count, 0))
    return torch.stack([padded[:, count - age : -age] for age in range(1, count + 1)], dim=2)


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
            estimates=tuple(map(self.of_estimate, recording.estimates)),
            last=self.of_estimate(recording.last),
            velocity=self.of_points(recording.velocity),
        )

    def of_estimate(self, estimate: Estimate) -> Estimate:
        return replace(estimate, xy=self.of_points(estimate.xy))

    def of_points(self, xy: Float[Tensor, "*B 2"]) -> Float[Tensor, "*B 2"]:
        mirrored = torch.where(torch.tensor([self.flips_x, self.flips_y]), -xy, xy)
        return mirrored.flip(-1) if self.transposes else mirrored
