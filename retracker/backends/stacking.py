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


def cast_first(function: Callable, dtype: torch.dtype | None = None) -> Callable:
    """Let a function cast its arguments as autocast does, which only sees the parts that vmap makes of it.

    None is the precision of autocast.
    """

    def cast(x: Any) -> Any:
        is_cast = isinstance(x, Tensor) and x.is_floating_point() and torch.is_autocast_enabled(x.device.type)
        return x.to(dtype or torch.get_autocast_dtype(x.device.type)) if is_cast else x

    return lambda *args, **kwargs: function(*map(cast, args), **{name: cast(x) for name, x in kwargs.items()})


SPELLINGS: dict[Callable, Callable] = {
    Tensor.contiguous: contiguous,
    torch.gru_cell: gru_cell,
    **{x: cast_first(x) for x in (F.linear, F.conv2d, F.scaled_dot_product_attention)},
    **{x: cast_first(x, torch.float32) for x in (Tensor.softmax, Tensor.log_softmax, F.layer_norm)},
}


class Respelled(TorchFunctionMode):
    """Says in other words what ``torch.vmap`` refuses, or would compute slowly or in another precision."""

    def __torch_function__(self, function: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return SPELLINGS.get(function, function)(*args, **(kwargs or {}))
