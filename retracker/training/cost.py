"""What training a tracker costs a GPU: counted on tensors without data, and turned into bytes and seconds.

The counts follow autocast's rules for CPUs, which keep a few more layers in half precision than those for
GPUs. The rates of a GPU are assumptions, so that seconds are a range; a pilot measures them.
"""

import weakref
from collections.abc import Iterable
from dataclasses import dataclass
from math import ceil
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch._subclasses import FakeTensorMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from torch.utils.flop_counter import flop_registry

from retracker.models import ops
from retracker.models.network import Network, takes_tokens
from retracker.types import FeaturePyramid, FramePrediction, Noise

NUM_ENCODED = 8  # frames that are counted together, so that reading the weights weighs as little as in a clip
NUM_COMPUTED = 2  # the same, where they are really computed
COPIES_OF_TRAINED = 4  # beside a trained weight: its gradient, its average, and Adam's two moments
COPIES_TO_REPLAY = (
    4  # and on a GPU: the gradient as it is handed over, and the weight and moments to go back to
)
POOL_FACTOR = 1.1  # a graph's pool cannot give back the blocks that are too small to be used again


class Rates(NamedTuple):
    """How fast a GPU and its host work."""

    flops: float  # per second
    traffic: float  # bytes per second, to and from the GPU's memory
    operators: float  # that the host launches per second
    replayed_operators: float  # per second that a graph starts, beside their work


# An A100 peaks at 312 TFLOP/s in bf16, and at 1.6 (40 GB) or 2.0 TB/s (80 GB).
FAST = Rates(flops=0.5 * 312e12, traffic=0.8 * 2.0e12, operators=1 / 10e-6, replayed_operators=1 / 1.5e-6)
SLOW = Rates(flops=0.2 * 312e12, traffic=0.5 * 1.6e12, operators=1 / 20e-6, replayed_operators=1 / 3e-6)


class Launch(NamedTuple):
    """How clips go through a GPU: ``data.batch_size``, ``recompute.encode`` and ``recompute.follow``."""

    batch_size: int
    encode: int
    follow: int


@dataclass(frozen=True)
class Work:
    """What some calls ask of a GPU and its host."""

    flops: float
    traffic: float  # bytes that are read or written
    operators: float

    def repeated(self, num_frames: float, num_calls: float) -> Work:
        """The work of one frame, done for so many frames in so many calls."""
        return Work(self.flops * num_frames, self.traffic * num_frames, self.operators * num_calls)

    def seconds(self, rates: Rates, *, replayed: bool) -> float:
        """As long as the GPU works, or without a graph as the host needs to launch that, if it is longer."""
        working = self.flops / rates.flops + self.traffic / rates.traffic
        if replayed:
            return working + self.operators / rates.replayed_operators
        return max(working, self.operators / rates.operators)


class Stage(NamedTuple):
    """What encoding one frame costs, or following the points into it."""

    forward: Work
    backward: Work
    activation_bytes: float  # which activation checkpointing does not keep
    result_bytes: float  # kept in any case, with their gradients


@dataclass(frozen=True)
class FrameCost:
    """What one frame of one clip costs in training."""

    frozen: Work
    encode: Stage
    follow: Stage
    state_bytes: int
    weight_bytes: int
    trained_bytes: int  # of the weights that learn

    def passes(self, num_frames: int, launch: Launch) -> list[Work]:
        """The work of one batch. Its parts hardly overlap: a GPU's queue is short beside them."""
        frames = launch.batch_size * num_frames
        num_segments = ceil(num_frames / (launch.encode or num_frames))
        encode = [self.frozen, self.encode.forward, self.encode.backward]
        encode += [self.encode.forward] if launch.encode else []
        follow = [self.follow.forward, self.follow.backward]
        follow += [self.follow.forward] if launch.follow else []
        encoding = [work.repeated(frames, num_segments) for work in encode]
        return encoding + [work.repeated(frames, num_frames) for work in follow]

    def seconds(self, num_frames: int, launch: Launch, rates: Rates, *, replayed: bool) -> float:
        """For each clip."""
        passes = self.passes(num_frames, launch)
        return sum(work.seconds(rates, replayed=replayed) for work in passes) / launch.batch_size

    def peak_bytes(self, num_frames: int, launch: Launch) -> float:
        """Rather too many: not all of these are held at the same time."""
        clip = num_frames * (self.encode.result_bytes + self.follow.result_bytes)
        clip += min(num_frames, launch.encode or num_frames) * self.encode.activation_bytes
        clip += min(num_frames, launch.follow or num_frames) * self.follow.activation_bytes
        clip += self.follow.activation_bytes  # the gradients of the frame at hand
        clip += ceil(num_frames / (launch.follow or num_frames)) * self.state_bytes
        return self.weight_bytes + launch.batch_size * clip

    def replayed_bytes(self, num_frames: int, launch: Launch, num_graphs: int) -> float:
        """The same with graphs. They share one pool for their activations, but each has its own gradients."""
        activations = self.peak_bytes(num_frames, launch) - self.weight_bytes
        copies = (COPIES_TO_REPLAY + num_graphs) * self.trained_bytes
        return self.weight_bytes + copies + POOL_FACTOR * activations


def frame_cost(
    net: Network, size: tuple[int, int], num_points: int, *, mixed: bool, needs_data: bool = False
) -> FrameCost:
    """Count a net whose weights are on the CPU; ``mixed``: with bf16.

    They are never read, unless the encoder ``needs_data``. It then really runs, in float32, because many CPUs
    would take minutes in bf16. Its memory is overestimated.
    """
    weights = list(net.parameters())
    trained_bytes = sum(x.nbytes for x in weights if x.requires_grad)
    weight_bytes = sum(x.nbytes for x in weights) + COPIES_OF_TRAINED * trained_bytes
    autocast = torch.autocast("cpu", torch.bfloat16, enabled=mixed, cache_enabled=False)
    without_data = FakeTensorMode(allow_non_fake_inputs=True)
    if needs_data:
        in_float32 = torch.autocast("cpu", enabled=False)
        frozen, encode, features = count_encoding(net, size, in_float32, NUM_COMPUTED)
        features = features.map(without_data.from_tensor)
        net.zero_grad()
    else:
        with without_data:
            frozen, encode, features = count_encoding(net, size, autocast)
    with without_data:
        follow, state_bytes = count_following(net, features, num_points, autocast)
    net.zero_grad()
    return FrameCost(frozen, encode, follow, state_bytes, weight_bytes, trained_bytes)


def count_encoding(
    net: Network, size: tuple[int, int], autocast: torch.autocast, num_frames: int = NUM_ENCODED
) -> tuple[Work, Stage, FeaturePyramid]:
    """The frozen transformer, the rest of the encoder, and the features of one frame."""
    images = torch.zeros(num_frames, 3, *size, dtype=torch.uint8)
    with WorkCounter() as counter:
        with autocast:
            tokens = net.backbone.frozen_tokens(ops.to_unit_range(images)) if takes_tokens(net) else None
            frozen = counter.take()
            features = net.encode(images) if tokens is None else net.encode(images, tokens=tokens)
        forward = counter.take()
        propagate(features.tensors())
        backward = counter.take()
    result_bytes = 2 * bytes_of(features.tensors()) + bytes_of([images, tokens])
    activation_bytes = max(0, counter.peak_bytes - result_bytes)
    frozen, forward, backward = (work.repeated(1 / num_frames, 1) for work in (frozen, forward, backward))
    stage = Stage(forward, backward, activation_bytes / num_frames, result_bytes / num_frames)
    return frozen, stage, features.map(lambda x: x[:1].detach().clone().requires_grad_(x.requires_grad))


def count_following(
    net: Network, features: FeaturePyramid, num_points: int, autocast: torch.autocast
) -> tuple[Stage, int]:
    """The mean of two frames, and the bytes of the state. On a GPU, any frame is ready for births."""
    xy = torch.zeros(1, num_points, 2)
    born = torch.zeros(1, num_points, dtype=torch.bool)
    noise = Noise(choice=xy[..., 0], jitter=xy, drop=xy[..., 0])
    with WorkCounter() as counter:
        with autocast:
            first, state = net.step(features, None, xy, born, noise, births=True)
            bytes_before = counter.live_bytes
            second, state = net.step(features, state, xy, born, noise, births=True)
        forward = counter.take()
        activation_bytes = counter.live_bytes - bytes_before
        propagate([*supervised_outputs(first), *supervised_outputs(second), *state.tensors()])
        backward = counter.take()
    result_bytes = 3 * bytes_of(second.tensors())  # the loss keeps as much, and so do its gradients
    stage = Stage(forward.repeated(0.5, 0.5), backward.repeated(0.5, 0.5), activation_bytes, result_bytes)
    return stage, bytes_of(state.tensors())


def supervised_outputs(frame: FramePrediction) -> list[Tensor]:
    return [frame.cells, *(x for estimate in (frame.coarse, *frame.refined) for x in estimate.tensors())]


def propagate(outputs: Iterable[Tensor]) -> None:
    """The backward pass from those outputs that have one."""
    if trained := [x for x in outputs if x.requires_grad]:
        torch.autograd.backward(trained, [torch.ones_like(x) for x in trained])


def bytes_of(tensors: Iterable[Tensor | None]) -> int:
    """Views of one tensor count once."""
    return sum(storage.nbytes() for storage in {x.untyped_storage() for x in tensors if x is not None})


class WorkCounter(TorchDispatchMode):
    """Counts the operators that would launch a kernel, their work, and the memory of their results."""

    def __init__(self) -> None:
        super().__init__()
        self.flops = self.traffic = self.operators = 0
        self.live_bytes = self.peak_bytes = 0

    def take(self) -> Work:
        """The work since the last call."""
        work = Work(self.flops, self.traffic, self.operators)
        self.flops = self.traffic = self.operators = 0
        return work

    def __torch_dispatch__(self, operator: Any, _: Any, args: tuple = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        result = operator(*args, **kwargs)
        if (
            operator.namespace != "aten"
            or operator.is_view
            or operator is torch.ops.aten._unsafe_view.default
        ):
            return result
        inputs = [x for x in tree_leaves((args, kwargs)) if isinstance(x, Tensor)]
        outputs = [x for x in tree_leaves(result) if isinstance(x, Tensor)]
        self.operators += 1
        self.traffic += sum(min(x.nbytes, x.untyped_storage().nbytes()) for x in inputs + outputs)
        if formula := flop_registry.get(operator.overloadpacket):
            self.flops += formula(*args, **kwargs, out_val=result)
        for storage in {x.untyped_storage() for x in outputs} - {x.untyped_storage() for x in inputs}:
            self._allocate(storage.nbytes())
            weakref.finalize(storage, self._allocate, -storage.nbytes())
        return result

    def _allocate(self, num_bytes: int) -> None:
        self.live_bytes += num_bytes
        self.peak_bytes = max(self.peak_bytes, self.live_bytes)
