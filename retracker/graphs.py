"""CUDA graphs: record the operators of a function once, and let a GPU replay them without Python."""

import gc
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import RLock
from typing import Any

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode

from retracker.geometry.coords import holding_constants
from retracker.types import TensorStruct

aten = torch.ops.aten
ASKING = frozenset({torch.Tag.data_dependent_output, torch.Tag.dynamic_output_shape})
_TURN = RLock()  # global, like what it guards: a process can record only one graph at a time


class NotReplayable(Exception):
    """A graph would not compute what the plain step does."""


@dataclass(frozen=True)
class Captured[Out]:
    """A graph. Calling it replays it on whatever its inputs hold by then, and overwrites its outputs."""

    graph: torch.cuda.CUDAGraph
    outputs: Out
    constants: list[Any]  # whose memory it reads

    def __call__(self) -> Out:
        self.graph.replay()
        return self.outputs


class CudaGraphs:
    """Records graphs that share one pool of memory, so a replay spoils the results of all earlier ones."""

    def __init__(self, device: torch.device) -> None:
        self.num_bytes = 0  # of the pool
        self._stream = torch.cuda.Stream(device)
        self._last_stream = torch.cuda.current_stream(device)
        self._pool = torch.cuda.graph_pool_handle()

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Let one thread at a time use the graphs, after all that others have launched on their streams."""
        with _TURN, torch.cuda.device(self._stream.device):
            current = torch.cuda.current_stream()
            if current != self._last_stream:
                current.wait_stream(self._last_stream)
                self._last_stream = current
            yield

    def warm_up[In: TensorStruct](self, function: Callable[[In], object], inputs: In) -> None:
        """Run a function where it will be captured: libraries set themselves up for each stream."""
        with self._on_own_stream():
            function(inputs)

    def rehearse[In: TensorStruct](self, function: Callable[[In], object], inputs: In) -> None:
        """``warm_up``, and raise RuntimeError if the function makes the host wait for the GPU.

        A wait would end the capture, too, but with an error that does not say where. This check holds for
        all threads, as a backward pass needs; ``WithoutWaits`` is for one.
        """
        self.warm_up(function, inputs)  # it may wait: it copies its constants, and Inductor times its kernels
        before = torch.cuda.get_sync_debug_mode()
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "Synchronization debug mode is a prototype")
            torch.cuda.set_sync_debug_mode("error")
            try:
                self.warm_up(function, inputs)
            finally:
                torch.cuda.set_sync_debug_mode(before)

    def capture[In: TensorStruct, Out](self, function: Callable[[In], Out], inputs: In) -> Callable[[], Out]:
        """Record a function that has warmed up."""
        graph = torch.cuda.CUDAGraph()
        # Other threads go on using CUDA meanwhile: they pin batches, and watch NCCL.
        recording = torch.cuda.graph(graph, self._pool, self._stream, capture_error_mode="thread_local")
        with _TURN, _no_collection(), holding_constants() as constants, self._on_own_stream(), recording:
            before = torch.cuda.memory_reserved()
            outputs = function(inputs)
            self.num_bytes += torch.cuda.memory_reserved() - before
        return Captured(graph, outputs, constants)

    def release(self) -> None:
        """Give back the memory of the graphs, which the caller has dropped."""
        self.num_bytes = 0
        self._pool = torch.cuda.graph_pool_handle()
        with _TURN:
            torch.cuda.empty_cache()

    @contextmanager
    def _on_own_stream(self) -> Iterator[None]:
        """CUDA cannot capture its default stream. ``torch.cuda.graph`` stays off it after a failure."""
        usual = torch.cuda.current_stream(self._stream.device)
        self._stream.wait_stream(usual)
        try:
            with torch.cuda.stream(self._stream):
                yield
        finally:
            usual.wait_stream(self._stream)


class WithoutWaits(TorchDispatchMode):
    """Raises RuntimeError at an operator that a graph cannot hold: it asks the device, or copies to it."""

    def __torch_dispatch__(self, operator: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:  # type: ignore[override]
        by_numbers = operator is aten.index.Tensor and not any(map(_is_mask, args[1]))
        if ASKING.intersection(operator.tags) and not by_numbers:
            raise RuntimeError(f"{operator} waits for the device")
        result = operator(*args, **(kwargs or {}))
        is_from_python = operator is aten.lift_fresh.default and not result.is_cpu
        is_copy = operator in (aten._to_copy.default, aten.copy_.default)
        source = args[operator is aten.copy_.default] if is_copy else None
        if is_from_python or (isinstance(source, Tensor) and source.device != result.device):
            raise RuntimeError(f"{operator} copies between the host and the device")
        return result


def describe(error: Exception) -> str:
    """An error in one line, with the last place outside torch and this file through which it came."""
    if isinstance(error, NotReplayable):
        return str(error)
    skipped = Path(torch.__file__).parent, Path(__file__)
    frames = traceback.extract_tb(error.__traceback__)
    *_, place = (frame for frame in frames if not any(map(Path(frame.filename).is_relative_to, skipped)))
    first_line = str(error).strip().partition("\n")[0]
    return f"{type(error).__name__} in {place.filename}, line {place.lineno}: {first_line}"


@contextmanager
def _no_collection() -> Iterator[None]:
    """A graph that the garbage collector destroys would end the capture of another."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _is_mask(index: Tensor | None) -> bool:
    return index is not None and index.dtype == torch.bool
