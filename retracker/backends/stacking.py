"""A function of one video's tensors, for several videos at once: ``torch.vmap`` over records."""

from collections.abc import Callable, Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor
from torch.overrides import TorchFunctionMode

from retracker.types import TensorStruct


def stacked[S: TensorStruct](records: Sequence[S]) -> S:
    """Records that differ only in their numbers as one, whose tensors have a first axis of videos."""
    return records[0].map(lambda *parts: torch.stack(parts), *records[1:])


def unstacked[S: TensorStruct](record: S) -> list[S]:
    """The inverse of ``stacked``, without a copy."""
    return [record.with_tensors(row) for row in zip(*(x.unbind() for x in record.tensors()), strict=True)]


def for_each_video[In: TensorStruct, Out: TensorStruct](function: Callable[[In], Out]) -> Callable[[In], Out]:
    """The function for stacked records. Each of its operators serves all videos."""

    def mapped(inputs: In) -> Out:
        layouts = []

        def of_one(*tensors: Tensor) -> list[Tensor]:
            layouts.append(function(inputs.with_tensors(tensors)))
            return layouts[0].tensors()

        with Respelled():
            outputs = torch.vmap(of_one)(*inputs.tensors())
        return layouts[0].with_tensors(outputs)

    return mapped


def contiguous(x: Tensor, memory_format: torch.memory_format = torch.contiguous_format) -> Tensor:
    if memory_format != torch.channels_last:
        return x.contiguous(memory_format=memory_format)
    return x.permute(0, 2, 3, 1).contiguous().permute(0, 3, 1, 2)


def gru_cell(x: Tensor, state: Tensor, *weights: Tensor) -> Tensor:
    """Torch's, whose weights are those for the input and for the state, and then their biases."""
    reset_x, update_x, new_x = F.linear(x, *weights[0::2]).chunk(3, -1)
    reset, update, new = F.linear(state, *weights[1::2]).chunk(3, -1)
    return new_x.addcmul((reset_x + reset).sigmoid(), new).tanh().lerp(state, (update_x + update).sigmoid())


SPELLINGS: dict[Callable, Callable] = {Tensor.contiguous: contiguous, torch.gru_cell: gru_cell}


class Respelled(TorchFunctionMode):
    """Says in other words what ``torch.vmap`` refuses, or would compute for one video after another."""

    def __torch_function__(self, function: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return SPELLINGS.get(function, function)(*args, **(kwargs or {}))
