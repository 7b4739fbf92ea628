"""A tracker's training step as a graph: forward pass, loss and backward pass are replayed in one launch.

Python takes longer to launch the operators of a step than a GPU takes to compute them. A replay returns a
loss whose backward pass only hands over the gradients, so DDP, accumulation and the optimiser see no change.
"""

import logging
import random
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import torch
import torch._functorch.config
from jaxtyping import Float, Int
from torch import Tensor, nn

from retracker.devices import same_random_numbers
from retracker.graphs import CudaGraphs, NotReplayable, describe
from retracker.models.network import Network
from retracker.types import TensorStruct, Tracks, VideoSample

log = logging.getLogger(__name__)
MAX_SHAPES = 16  # of batches; each needs a graph of its own
NEGLIGIBLE_SHARE = 0.01  # of the whole loss or gradient: smaller parts may differ as much as one of this size
Scored = tuple[Tracks, Float[Tensor, ""], dict[str, Float[Tensor, ""]]]  # tracks, their loss, and its terms
Objective = Callable[[Network, VideoSample, Int[Tensor, ""]], Scored]  # of a net, a batch and the step


@dataclass(frozen=True, kw_only=True)
class Inputs(TensorStruct):
    """All that differs from one step to the next, apart from the weights."""

    batch: VideoSample
    step: Int[Tensor, ""]


@dataclass(frozen=True, kw_only=True)
class Outputs:
    """What a step computes."""

    tracks: Tracks
    loss: Float[Tensor, ""]
    terms: Mapping[str, Float[Tensor, ""]]
    gradients: Mapping[str, Tensor]  # of the weights that the loss depends on


class Way(NamedTuple):
    """How a step is replayed, and which relative differences from the plain step then pass for rounding."""

    name: str
    loss_tolerance: float  # of each term
    gradient_tolerance: float  # of each part of the net


REPLAYED = Way("replayed", 0.02, 0.2)  # the same kernels, but a GPU sums in any order, and partly in bf16
FUSED = Way("fused", 0.1, 0.5)  # it rounds at other places, and some points then take another match


class Replay:
    """Stands in for the ``objective`` of a net, with a graph for each shape of batches.

    With ``fuse``, Inductor compiles the net first. Each new graph is compared with the plain step. Where
    fusing fails, the step is replayed without it, and where that fails, it runs plainly.
    """

    def __init__(self, objective: Objective, net: Network, graphs: CudaGraphs, *, fuse: bool) -> None:
        self._objective, self._net, self._recorder = objective, net, graphs
        self._ways = [REPLAYED, FUSED] if fuse else [REPLAYED]  # that have not failed, the fastest last
        self._twin: Network | None = None  # for the last of them
        self._shapes: set[Hashable] = set()  # all that were seen
        self._inputs: dict[Hashable, Inputs] = {}  # of the shapes that passed the comparison
        self._graphs: dict[Hashable, Callable[[], Outputs]] = {}

    @property
    def way(self) -> str:
        """How the step runs now."""
        return self._ways[-1].name if self._ways else "plain"

    def __call__(self, batch: VideoSample, step: Int[Tensor, ""]) -> Scored:
        """As the objective, but only the loss has a gradient. The next call overwrites the tracks."""
        inputs = Inputs(batch=batch, step=step)
        shape = tuple((x.shape, x.dtype) for x in inputs.tensors())
        if self._ways and shape not in self._graphs:
            self._prepare(shape, inputs)
        if shape not in self._graphs:
            return self._objective(self._net, batch, step)

        outputs = self._replay(shape, inputs)
        weights = map(self._net.get_parameter, outputs.gradients)
        loss = KnownGradients.apply(outputs.loss, list(outputs.gradients.values()), *weights)
        return outputs.tracks, loss, {name: value.clone() for name, value in outputs.terms.items()}

    def release(self) -> None:
        """Free the memory of all graphs. They are captured again for the next batch."""
        self._graphs.clear()
        self._recorder.release()

    def _replay(self, shape: Hashable, inputs: Inputs) -> Outputs:
        for own, given in zip(self._inputs[shape].tensors(), inputs.tensors(), strict=True):
            own.copy_(given)
        return self._graphs[shape]()

    def _prepare(self, shape: Hashable, inputs: Inputs) -> None:
        """Capture the graphs of all shapes in the fastest way that works, if there is one."""
        self.release()  # a step outside the graphs needs their memory
        self._shapes.add(shape)
        if len(self._shapes) > MAX_SHAPES:
            return self._give_up(len(self._ways), f"its batches come in more than {MAX_SHAPES} shapes")
        expected = None
        if shape not in self._inputs:
            host_random = host_random_state(inputs.step.device)
            with same_random_numbers(inputs.step.device):
                expected = differentiate(self._objective, self._net, inputs)
                if host_random_state(inputs.step.device) != host_random:
                    return self._give_up(len(self._ways), "it draws random numbers on the host")
            if not nn.utils.get_total_norm([expected.loss, *expected.gradients.values()]).isfinite():
                return None  # there is nothing to compare: the next batch will tell
            # A graph would keep the names of one batch, so a step that reads them must fail.
            nameless = replace(inputs.batch, name=None)  # type: ignore[arg-type]
            self._inputs[shape] = replace(inputs, batch=nameless).map(Tensor.clone)

        try:
            with same_random_numbers(inputs.step.device):
                self._capture_all()
            if expected is not None:
                with same_random_numbers(inputs.step.device):
                    check_agreement(self._replay(shape, inputs), expected, self._ways[-1])
            return None
        except Exception as error:  # noqa: BLE001 -- Inductor, CUDA and users' parts raise all kinds
            why = describe(error)
        self._give_up(1, why)
        return self._prepare(shape, inputs) if self._ways else None

    def _capture_all(self) -> None:
        if self._twin is None:
            self._twin = twin_of(self._net)
            if self._ways[-1] is FUSED:
                self._twin.compile(options={"fallback_random": True})  # dropout as in the plain step
        step = partial(differentiate, self._objective, self._twin)
        for inputs in self._inputs.values():
            self._recorder.rehearse(step, inputs)
        # The largest first: the others then fit into its blocks of memory.
        for shape in sorted(self._inputs, key=lambda shape: -self._inputs[shape].batch.video.numel()):
            self._graphs[shape] = self._recorder.capture(step, self._inputs[shape])

    def _give_up(self, num_ways: int, why: str) -> None:
        """Drop the fastest ways, and say so."""
        failed = self._ways[-num_ways].name
        del self._ways[-num_ways:]
        instead = "is replayed without that" if self._ways else "runs plainly"
        log.warning("the training step cannot be %s, and %s: %s", failed, instead, why)
        self._twin = None
        self._inputs.clear()
        self.release()


def differentiate(objective: Objective, net: Network, inputs: Inputs) -> Outputs:
    """The forward and the backward pass."""
    weights = {name: weight for name, weight in net.named_parameters() if weight.requires_grad}
    # No backward pass runs under autocast, but a compiled one would by default.
    with torch._functorch.config.patch(backward_pass_autocast="off"):
        prediction, loss, terms = objective(net, inputs.batch, inputs.step)
        with torch.autocast(loss.device.type, enabled=False):
            gradients = torch.autograd.grad(loss, list(weights.values()), allow_unused=True)
    tracks = Tracks(tracks=prediction.tracks, visible=prediction.visible, confidence=prediction.confidence)
    return Outputs(
        tracks=tracks.detach(),
        loss=loss.detach(),
        terms={name: value.detach() for name, value in terms.items()},
        gradients={name: x for name, x in zip(weights, gradients, strict=True) if x is not None},
    )


class KnownGradients(torch.autograd.Function):
    """A loss as a function of the weights, whose gradients are computed already."""

    @staticmethod
    def forward(ctx: Any, loss: Tensor, gradients: list[Tensor], *_weights: Tensor) -> Tensor:
        ctx.gradients = gradients
        return loss.clone()

    @staticmethod
    def backward(ctx: Any, factor: Tensor) -> tuple[Tensor | None, ...]:  # type: ignore[override]
        gradients, ctx.gradients = ctx.gradients, None  # Lightning keeps the loss, which must not keep a pool
        return None, None, *torch._foreach_mul(gradients, factor)


def twin_of(net: Network) -> Network:
    """A copy that shares the memory of the weights, but not their place in autograd, where DDP listens."""
    shared: dict[int, Any] = {id(buffer): buffer for buffer in net.buffers()}
    shared |= {id(weight): nn.Parameter(weight.detach(), weight.requires_grad) for weight in net.parameters()}
    return deepcopy(net, shared)


def check_agreement(found: Outputs, expected: Outputs, way: Way) -> None:
    """Raise NotReplayable unless the loss, its terms and each part's gradient are the same up to rounding."""
    if differing := sorted(found.gradients.keys() ^ expected.gradients.keys()):
        raise NotReplayable(f"{differing[0]} gets a gradient in only one of the graph and the plain step")
    for kind, parts, tolerance in (
        ("loss", lambda x: {"in all": x.loss, **x.terms}, way.loss_tolerance),
        ("gradient of", gradients_by_part, way.gradient_tolerance),
    ):
        ours, theirs = parts(found), parts(expected)
        negligible = NEGLIGIBLE_SHARE * nn.utils.get_total_norm(theirs.values())
        for name, value in theirs.items():
            difference, size = (ours[name] - value).norm(), value.norm().maximum(negligible)
            message = f"its {kind} {name} differs from that of the plain step by {difference / size:.1%}"
            log.debug("%s: %s", way.name, message)
            if not difference <= tolerance * size:
                raise NotReplayable(message)


def gradients_by_part(outputs: Outputs) -> dict[str, Float[Tensor, " _"]]:
    """The gradients of each child of the net, as one vector."""
    parts = defaultdict(list)
    for name, gradient in outputs.gradients.items():
        parts[name.partition(".")[0]].append(gradient.flatten())
    return {part: torch.cat(gradients) for part, gradients in parts.items()}


def host_random_state(device: torch.device) -> tuple:
    """What changes when Python, NumPy or torch draws a number anywhere but on the device."""
    _, keys, position, *_ = np.random.get_state()
    of_torch = None if device.type == "cpu" else torch.get_rng_state().numpy().tobytes()
    return random.getstate(), np.asarray(keys).tobytes(), position, of_torch
