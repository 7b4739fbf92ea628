"""A CPU's stand-in for CUDA graphs: it repeats the operators of one call in their memory, without Python."""

from contextlib import contextmanager
from unittest.mock import patch

import pytest
import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map_only

ASKING = {torch.Tag.data_dependent_output, torch.Tag.dynamic_output_shape}


class Tape(TorchDispatchMode):
    """Notes the operators that compute something, and refuses those whose result the host would wait for."""

    def __init__(self):
        super().__init__()
        self.calls = []

    @classmethod
    def ignore_compile_internals(cls):
        """Else nothing is compiled inside this mode."""
        return True

    def __torch_dispatch__(self, operator, types, args=(), kwargs=None):
        by_numbers = operator is torch.ops.aten.index.Tensor and not any(map(is_mask, args[1]))
        if ASKING.intersection(operator.tags) and not by_numbers:
            raise RuntimeError(f"{operator} waits for the device")
        result = operator(*args, **(kwargs or {}))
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


def is_mask(index):
    return index is not None and index.dtype == torch.bool


def one_hot(indices, num_classes):
    """Only on a CPU does torch's own read the indices, to check them."""
    return (indices[..., None] == torch.arange(num_classes)).long()


class TracedGraphs:
    def __init__(self, _device=None):
        self.num_captures = 0

    def rehearse(self, function, inputs):
        function(inputs)

    def capture(self, function, inputs):
        self.num_captures += 1
        with Tape() as tape, patch("torch.nn.functional.one_hot", one_hot):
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
