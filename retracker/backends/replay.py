"""Pure functions of records of tensors, replayed as CUDA graphs once they have come a few times.

Python takes longer to launch the operators of a frame than a GPU takes to compute them. Inputs are copied
into a graph and its outputs out of it, so a replay is as pure as the function, and any number of trackers
may share it.
"""

import logging
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, cast

import torch
from torch import Tensor
from torch.fx.experimental.proxy_tensor import make_fx

from retracker.backends.stacking import for_each_video, stacked, unstacked
from retracker.geometry.coords import holding_constants
from retracker.graphs import CudaGraphs, NotReplayable, WithoutWaits, describe
from retracker.types import TensorStruct

log = logging.getLogger(__name__)
CAPTURED_AT = 2  # calls with the same shapes: those of a video's first frames may never come again
# A graph is fused, which takes minutes, once it has been replayed so often, and in such a share of all calls.
FUSED_AT, FUSED_SHARE = 16, 0.05
MOST_DELAY = 64  # times as many calls, after memory has run out
# Graphs that are no longer used pile up. Beyond so many, or so many times the bytes of the largest, all are
# dropped: only a pool without graphs gives its memory back.
MOST_GRAPHS, MOST_COPIES = 48, 5
MOST_COUNTED = 1024  # kinds of calls that have no graph yet
KEPT_BYTES = 2**30  # that graphs may hold in any case, also between two videos


class Way(NamedTuple):
    """How a function is replayed, and how far its results may then be from the plain ones."""

    name: str
    tolerance: float  # relative, and absolute for numbers below 1
    share: float  # of each tensor's numbers, that must be within it


REPLAYED = Way("replayed", 1e-3, 0.99)  # the same kernels, unless a library chooses others for another layout
FUSED = Way("fused", 0.03, 0.75)  # it rounds at other places, and some points then take another match


@dataclass
class Graph:
    """A recorded function, and the memory from which it reads."""

    way: Way
    inputs: TensorStruct
    replay: Callable[[], TensorStruct]
    num_bytes: int  # of its outputs
    num_replays: int = 0

    def __call__(self, videos: Sequence[TensorStruct]) -> TensorStruct:
        if len(videos) == 1:
            torch._foreach_copy_(self.inputs.tensors(), videos[0].tensors())
        else:
            for own, *given in zip(self.inputs.tensors(), *(x.tensors() for x in videos), strict=True):
                torch.stack(given, out=own)
        self.num_replays += 1
        return self.replay().map(Tensor.clone)


class Replayer:
    """Runs the functions of one network. With ``fuse``, Inductor compiles those that come most often.

    The first replay of a graph has other inputs than its capture, and is compared with the plain function.
    Where fusing fails, graphs are replayed without it, and where that fails, functions run plainly.
    """

    def __init__(self, recorder: CudaGraphs | None, *, fuse: bool) -> None:
        self._recorder = recorder
        self._ways = [] if recorder is None else [REPLAYED, FUSED] if fuse else [REPLAYED]  # not yet failed
        self._graphs: dict[Hashable, Graph] = {}
        self._replaced: list[Graph] = []  # some versions of torch free what all graphs use with any of them
        self._inputs: dict[Hashable, list[Tensor]] = {}  # by their shapes; graphs share them
        self._fused: dict[Hashable, Callable] = {}  # they outlast their graphs
        self._num_plain_calls: Counter[Hashable] = Counter()
        self._num_calls = 0
        self._delay = 1  # a factor on ``CAPTURED_AT``

    @property
    def has_graphs(self) -> bool:
        """Whether the device has any, even if they have failed."""
        return self._recorder is not None

    @property
    def way(self) -> str:
        """The fastest way that has not failed."""
        return self._ways[-1].name if self._ways else "plain"

    def run[In: TensorStruct, Out: TensorStruct](
        self, name: Hashable, function: Callable[[In], Out], videos: Sequence[In]
    ) -> list[Out]:
        """The function's result for the inputs of each video, which have the same ``layout``.

        Functions of equal ``name`` compute the same. Gradients and autocast must be off.
        """
        padded = [*videos, *[videos[0]] * (batch_size(len(videos)) - len(videos))]
        if len(padded) > 1:
            function = for_each_video(function)
        if self._recorder is None:
            outputs = function(joined(padded))
        else:
            with self._recorder.turn():
                outputs = cast(Out, self._run((name, layout(videos[0]), len(padded)), function, padded))
        return [outputs] if len(padded) == 1 else unstacked(outputs)[: len(videos)]

    def release(self, *, above_bytes: int = 0) -> bool:
        """Drop all graphs if they hold more memory than this; returns whether any were dropped."""
        if self._recorder is None:
            return False
        with self._recorder.turn():
            of_inputs = sum(x.nbytes for tensors in self._inputs.values() for x in tensors)
            if self._recorder.num_bytes + of_inputs <= above_bytes:
                return False
            for kept in (self._graphs, self._replaced, self._inputs, self._num_plain_calls):
                kept.clear()
            self._recorder.release()
        return True

    def make_room(self) -> bool:
        """Drop all graphs for want of memory; returns whether there were any.

        Each time, later ones wait twice as long for their capture, so that little time is lost if they
        take the memory again.
        """
        self._delay = min(2 * self._delay, MOST_DELAY)
        return self.release()

    def _run(self, key: Hashable, function: Callable, videos: Sequence[TensorStruct]) -> TensorStruct:
        self._num_calls += 1
        graph = self._graphs.get(key)
        if graph is not None and graph.num_replays:
            outputs = graph(videos)
            is_usual = graph.num_replays >= max(FUSED_AT, FUSED_SHARE * self._num_calls)
            if graph.way is not self._ways[-1] and (is_usual or key in self._fused):
                self._attempt(FUSED, lambda: self._capture(key, function, videos, FUSED, outputs))
            return outputs

        expected = function(joined(videos))
        if graph is not None:
            self._attempt(graph.way, lambda: check_agreement(graph(videos), expected, graph.way))
        elif self._ways and self._is_due(key):
            self._attempt(REPLAYED, lambda: self._capture(key, function, videos, REPLAYED, expected))
        return expected

    def _is_due(self, key: Hashable) -> bool:
        """Count a plain call; returns whether it is time for a graph."""
        if len(self._num_plain_calls) >= MOST_COUNTED:
            self._num_plain_calls.clear()
        self._num_plain_calls[key] += 1
        return self._num_plain_calls[key] >= CAPTURED_AT * self._delay

    def _capture(
        self,
        key: Hashable,
        function: Callable,
        videos: Sequence[TensorStruct],
        way: Way,
        outputs: TensorStruct,
    ) -> None:
        """``outputs`` are the function's for these videos."""
        assert self._recorder is not None
        num_bytes = sum(x.nbytes for x in outputs.tensors())
        held = [num_bytes, *(graph.num_bytes for graph in (*self._graphs.values(), *self._replaced))]
        if len(held) > MOST_GRAPHS or sum(held) > max(KEPT_BYTES, MOST_COPIES * max(held)):
            self.release(above_bytes=-1)
        inputs = self._memory_for(joined(videos))
        if way is FUSED:
            if len(self._fused) >= MOST_GRAPHS:
                self.release(above_bytes=-1)
                self._fused.clear()
            function = self._fused[key] = self._fused.get(key) or fused(function, inputs, outputs)
            self._recorder.warm_up(function, inputs)
        else:
            with holding_constants(), WithoutWaits():
                self._recorder.warm_up(function, inputs)
        replay = self._recorder.capture(function, inputs)
        if key in self._graphs:
            self._replaced.append(self._graphs[key])
        self._graphs[key] = Graph(way, inputs, replay, num_bytes)

    def _memory_for[S: TensorStruct](self, inputs: S) -> S:
        """A copy of a graph's inputs, in the memory that all graphs with such inputs read."""
        given = inputs.tensors()
        shapes = tuple((x.shape, x.dtype) for x in given)
        if shapes not in self._inputs:
            self._inputs[shapes] = [torch.empty_like(x) for x in given]
        torch._foreach_copy_(self._inputs[shapes], given)
        return inputs.with_tensors(self._inputs[shapes])

    def _attempt(self, way: Way, action: Callable[[], None]) -> bool:
        """Whether an action succeeds. If not, its way is given up, unless it only lacked memory."""
        try:
            action()
        except torch.OutOfMemoryError:
            why = None
        except Exception as error:  # noqa: BLE001 -- Inductor, CUDA and users' parts raise all kinds
            why = describe(error)
        else:
            return True
        if why is None:
            self.make_room()
        else:
            self.release(above_bytes=-1)
            del self._ways[self._ways.index(way) :]
            instead = "are replayed without that" if self._ways else "run plainly, which is slower"
            log.warning("the frames of tracking cannot be %s, and %s: %s", way.name, instead, why)
        return False


def layout(record: TensorStruct) -> Hashable:
    """All of a record but its numbers."""
    return record.map(lambda x: cast(Any, (x.shape, x.dtype)))


def batch_size(num_videos: int) -> int:
    """The next of 1, 2, 3, 4, 6, 8, 12, 16, 24 ...: each size needs graphs of its own."""
    power = 1 << (num_videos - 1).bit_length()
    return 3 * power // 4 if 3 * power // 4 >= num_videos else power


def joined[S: TensorStruct](videos: Sequence[S]) -> S:
    return videos[0] if len(videos) == 1 else stacked(videos)


def fused[In: TensorStruct, Out: TensorStruct](
    function: Callable[[In], Out], inputs: In, outputs: Out
) -> Callable[[In], Out]:
    """The function for inputs and outputs like these, traced whole and compiled by Inductor."""
    with holding_constants():  # the trace then holds them
        trace = make_fx(lambda *tensors: function(inputs.with_tensors(tensors)).tensors())(*inputs.tensors())
    compiled: Any = torch._inductor.compile(trace, inputs.tensors())  # type: ignore[arg-type]
    strides = [x.stride() for x in inputs.tensors()]
    empty = outputs.map(lambda x: x.new_empty(0))

    def laid_out(x: Tensor, stride: tuple[int, ...]) -> Tensor:
        """Inductor has counted on the layout, which the inputs of a later graph need not have."""
        return x if x.stride() == stride else x.new_empty_strided(x.shape, stride).copy_(x)

    return lambda given: empty.with_tensors(compiled(*map(laid_out, given.tensors(), strides, strict=True)))


def check_agreement(found: TensorStruct, expected: TensorStruct, way: Way) -> None:
    """Raise NotReplayable unless two results are the same up to rounding."""
    shares = [
        torch.isclose(ours, theirs, way.tolerance, way.tolerance, equal_nan=True).float().mean()
        for ours, theirs in zip(found.tensors(), expected.tensors(), strict=True)
        if theirs.is_floating_point() and theirs.numel()
    ]
    if (least := torch.stack(shares).min().item()) < way.share:
        raise NotReplayable(f"{1 - least:.0%} of a result's numbers differ from those of the plain step")
