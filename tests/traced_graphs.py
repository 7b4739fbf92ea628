"""A CPU's stand-in for CUDA graphs: it repeats the operators of one call in their memory, without Python."""

from contextlib import contextmanager
from threading import RLock
from unittest.mock import patch
from weakref import WeakKeyDictionary

import pytest
import torch
from torch.utils._pytree import tree_leaves, tree_map_only

from retracker.backends.gpu import GpuBackend
from retracker.backends.replay import Replayer
from retracker.geometry.coords import holding_constants
from retracker.graphs import WithoutWaits


class Tape(WithoutWaits):
    """Notes the operators that compute something, and refuses those whose result the host would wait for."""

    def __init__(self):
        super().__init__()
        self.calls = []

    @classmethod
    def ignore_compile_internals(cls):
        """Else nothing is compiled inside this mode."""
        return True

    def __torch_dispatch__(self, operator, types, args=(), kwargs=None):
        result = super().__torch_dispatch__(operator, types, args, kwargs)
        if not (operator.is_view or torch.Tag.inplace_view in operator.tags):
            aliases = tree_map_only(torch.Tensor, torch.Tensor.detach, (args, kwargs or {}, result))
            self.calls.append((operator, *aliases))
        return result

    @torch.no_grad()
    @torch.autocast("cpu", enabled=False)
    def replay(self):
        for operator, args, kwargs, result in self.calls:
            for old, new in zip(tree_leaves(result), tree_leaves(operator(*args, **kwargs)), strict=True):
                if isinstance(old, torch.Tensor) and old.data_ptr() != new.data_ptr():
                    old.untyped_storage().copy_(new.untyped_storage())


def one_hot(indices, num_classes):
    """Only on a CPU does torch's own read the indices, to check them."""
    return (indices[..., None] == torch.arange(num_classes)).long()


class TracedGraphs:
    def __init__(self, _device=None):
        self.num_captures = 0
        self.num_bytes = 0
        self.turn = lambda lock=RLock(): lock  # noqa: B008

    def warm_up(self, function, inputs):
        function(inputs)

    rehearse = warm_up

    def capture(self, function, inputs):
        self.num_captures += 1
        with holding_constants(), Tape() as tape, patch("torch.nn.functional.one_hot", one_hot):
            outputs = function(inputs)
        return lambda: tape.replay() or outputs

    def release(self):
        pass


@contextmanager
def as_on_a_gpu():
    """Runs replay their step, and read a step late whether it was finite."""
    with pytest.MonkeyPatch.context() as changes:
        changes.setattr("retracker.train.uses_gpu", lambda _: True)
        changes.setattr("retracker.training.replaying.CudaGraphs", TracedGraphs)
        changes.setattr("retracker.training.module.can_read", lambda _: False)
        yield


@contextmanager
def as_on_cuda(recorder=TracedGraphs):
    """Tracking has the backend of NVIDIA's GPUs, with graphs and batches, but on the CPU's tensors."""
    with pytest.MonkeyPatch.context() as changes:
        changes.setattr("retracker.backends.choice.backend_for", GpuBackend)
        changes.setattr("retracker.devices.takes_batches", lambda _: True)
        changes.setattr("retracker.backends.gpu.recorder_for", recorder)
        changes.setattr("retracker.backends.gpu._kept", WeakKeyDictionary())
        changes.setattr("retracker.backends.batch.PATIENCE_S", 600)  # the same batches on a busy machine
        changes.setattr("torch.nn.functional.one_hot", one_hot)
        yield


@contextmanager
def noted_batches(most=32):
    """``as_on_cuda`` without graphs, and with plenty of memory; yields the size of each batch."""

    def run(replayer, name, function, videos):
        sizes.append(len(videos))
        return usual(replayer, name, function, videos)

    sizes, usual = [], Replayer.run
    with as_on_cuda(), pytest.MonkeyPatch.context() as changes:
        changes.setattr("retracker.backends.replay.CAPTURED_AT", 10**6)
        changes.setattr("retracker.backends.gpu.fitting_videos", lambda *_: most)
        changes.setattr("retracker.benchmarks.batches.free_memory", lambda: 2**40)
        changes.setattr(Replayer, "run", run)
        yield sizes
