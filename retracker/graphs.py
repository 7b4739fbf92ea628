"""CUDA graphs: record the operators of a function once, and let a GPU replay them without Python."""

import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import torch

from retracker.types import TensorStruct


class CudaGraphs:
    """Records graphs that share one pool of memory, so a replay spoils the results of all earlier ones."""

    def __init__(self, device: torch.device) -> None:
        self._stream = torch.cuda.Stream(device)
        self._pool = torch.cuda.graph_pool_handle()

    def rehearse[In: TensorStruct](self, function: Callable[[In], object], inputs: In) -> None:
        """Run a function as it will be captured. Raises RuntimeError if it makes the host wait for the GPU.

        A wait would end the capture, too, but with an error that does not say where.
        """
        before = torch.cuda.get_sync_debug_mode()
        with self._on_own_stream(), warnings.catch_warnings():
            warnings.filterwarnings("ignore", "Synchronization debug mode is a prototype")
            function(inputs)  # this time it may wait: it copies its constants, and Inductor times its kernels
            torch.cuda.set_sync_debug_mode("error")
            try:
                function(inputs)
            finally:
                torch.cuda.set_sync_debug_mode(before)

    def capture[In: TensorStruct, Out](self, function: Callable[[In], Out], inputs: In) -> Callable[[], Out]:
        """Record a function that was rehearsed. The result replays it on whatever ``inputs`` hold by then."""
        graph = torch.cuda.CUDAGraph()
        # Other threads go on using CUDA meanwhile: they pin batches, and watch NCCL.
        recording = torch.cuda.graph(graph, self._pool, self._stream, capture_error_mode="thread_local")
        with self._on_own_stream(), recording:
            outputs = function(inputs)

        def replay() -> Out:
            graph.replay()
            return outputs

        return replay

    def release(self) -> None:
        """Give back the memory of the graphs, which the caller has dropped."""
        self._pool = torch.cuda.graph_pool_handle()
        torch.cuda.empty_cache()

    @contextmanager
    def _on_own_stream(self) -> Iterator[None]:
        """CUDA cannot capture its default stream. ``torch.cuda.graph`` stays off it after a failure."""
        usual = torch.cuda.current_stream(self._stream.device)
        self._stream.wait_stream(usual)
        with torch.cuda.stream(self._stream):
            yield
        usual.wait_stream(self._stream)
