"""Tensors whose numbers are only computed when they are needed.

A kernel that knows how such a tensor is made can work from that instead. The model does not know: any other
use fills the tensor first, so that edited code sees the same numbers as in training.
"""

from collections.abc import Callable
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_map_only

from retracker.cpu.jit import Array
from retracker.cpu.maps import map_of

METADATA = {getattr(Tensor, name).__get__ for name in ("shape", "ndim", "dtype", "device")}
# Conversions that change nothing, with these options.
NO_CHANGE = {Tensor.float: {}, Tensor.contiguous: {"memory_format": torch.channels_last}}


class DeferredMap(Tensor):
    """One map (1 C H W) of float32 with its channels last; a subclass says how it is filled."""

    cells: Array  # its memory, as (H W C); nothing is written there until it is needed
    ordinary: Tensor  # the same memory
    filled: bool

    @classmethod
    def of_shape[Map: DeferredMap](
        cls: type[Map], height: int, width: int, channels: int, **recipe: Any
    ) -> Map:
        """An unfilled map with the attributes of its ``recipe``."""
        cells = np.empty((height, width, channels), np.float32)
        ordinary = map_of(cells)
        # Without memory of its own, so that nothing can read it unfilled.
        deferred: Any = Tensor._make_wrapper_subclass(
            cls, ordinary.shape, ordinary.stride(), dtype=ordinary.dtype, device=ordinary.device
        )
        vars(deferred).update(recipe, cells=cells, ordinary=ordinary, filled=False)
        return deferred

    def fill_cells(self) -> None:
        """Compute all numbers into ``cells``."""
        raise TypeError(f"{type(self).__name__} does not say how it is filled")

    def dense(self) -> Tensor:
        """All cells, as an ordinary tensor. From here on it may be written to, so its recipe is void."""
        if not self.filled:
            self.fill_cells()
            self.filled = True
        return self.ordinary

    @classmethod
    def __torch_function__(cls, function: Callable, _: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if function in METADATA:
            return function(args[0].ordinary)
        if len(args) == 1 and NO_CHANGE.get(function) == kwargs:
            return args[0]
        return cls.__torch_dispatch__(function, _, args, kwargs)

    @classmethod
    def __torch_dispatch__(  # type: ignore[override]  # torch's stubs declare an instance method
        cls, function: Any, _: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        """Also reached by what passes Python by, such as TorchScript."""
        args, kwargs = tree_map_only(DeferredMap, DeferredMap.dense, (args, kwargs or {}))
        return function(*args, **kwargs)
