"""A finest level that is computed only where points read it: a hundred of them read a tenth of it.

The model does not know. It gets a tensor that is filled when anything but a kernel of ``points.py`` uses it.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.utils._pytree import tree_map_only

from retracker.cpu import maps
from retracker.cpu.gemm import matmul, panels_of
from retracker.cpu.jit import Array, array, expect, inline, jit
from retracker.cpu.layers import bias_of, is_plain_convolution, leaves
from retracker.cpu.maps import normalise_cell
from retracker.cpu.simd import LANES, at_least, load, store, to_index

# The first layer, in pixels; it has a stride of 2, and leads from RGB to LANES channels. The second is 3 x 3.
SIDE = 6
PADDING = 2
FIRST = (3, LANES, (SIDE, SIDE), (2, 2), (PADDING, PADDING))
METADATA = {getattr(Tensor, name).__get__ for name in ("shape", "ndim", "dtype", "device")}


def sparse_layers(module: nn.Module) -> "SparseLayers | None":
    """Two convolutions around a ReLU, if they have the shapes of this kernel."""
    layers = leaves(module)
    if len(layers) != 3 or type(layers[1]) is not nn.ReLU or not all(map(is_plain_convolution, layers[::2])):
        return None
    first, second = ((x.in_channels, x.out_channels, x.kernel_size, x.stride, x.padding) for x in layers[::2])
    return SparseLayers(module) if first == FIRST and second[2:] == ((3, 3), (1, 1), (1, 1)) else None


def normalise(x: Tensor, dim: int, min_norm: float) -> Tensor:
    """The kernel of ``ops.normalise``; a sparse map stays sparse."""
    if isinstance(x, SparseMap) and not x.filled and x.min_norm is None and dim == 1:
        return SparseMap.of(x.layers, x.image, min_norm)
    return maps.normalise(x, dim, min_norm)


class SparseLayers:
    """The layers of a sparse level. They stay in floats."""

    def __init__(self, module: nn.Module) -> None:
        self.module = module
        self.convolutions = leaves(module)[::2]
        self.channels = self.convolutions[1].out_channels

    def __call__(self, images: Tensor) -> Tensor:
        image = maps.cells_of(images)
        expect(image.shape[2] == 3 and min(image.shape[:2]) >= 2, "a convolution and its image")
        return SparseMap.of(self, image, None)

    @cached_property
    def panels(self) -> tuple[Array, ...]:
        return tuple(
            panels_of(array(conv.weight.permute(2, 3, 1, 0).flatten(0, 2)), bias_of(conv.weight, conv.bias))
            for conv in self.convolutions
        )


class SparseMap(Tensor):
    """What ``layers`` make of an ``image`` (H W 3), normalised if there is a ``min_norm``."""

    layers: SparseLayers
    image: Array
    min_norm: float | None
    memory: Tensor  # the same numbers as an ordinary tensor; nothing is written there until they are needed
    filled: bool

    @classmethod
    def of(cls, layers: SparseLayers, image: Array, min_norm: float | None) -> "SparseMap":
        memory = maps.map_of(np.empty((len(image) // 2, image.shape[1] // 2, layers.channels), np.float32))
        sparse = memory.as_subclass(cls)
        vars(sparse).update(layers=layers, image=image, min_norm=min_norm, memory=memory, filled=False)
        return sparse

    def windows(self, corner: Array, side: int) -> Array:
        """Squares of normalised cells (N side side C) from a (column, row) on; the border is repeated."""
        assert self.min_norm is not None
        cells = _windows(self.image, *self.layers.panels, np.float32(self.min_norm), corner, side)
        return np.ascontiguousarray(cells[..., : self.layers.channels])

    def dense(self) -> Tensor:
        """All cells, as an ordinary tensor."""
        if not self.filled:
            with torch.inference_mode(), torch.autocast("cpu", enabled=False):
                cells = self.layers.module(maps.map_of(self.image))
                self.memory.copy_(cells if self.min_norm is None else F.normalize(cells, eps=self.min_norm))
            self.filled = True
        return self.memory

    @classmethod
    def __torch_function__(cls, function: Callable, _: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if function in METADATA:
            return function(args[0].memory)
        if function in (Tensor.float, Tensor.contiguous) and kwargs == layout_of(function):
            return args[0]
        args, kwargs = tree_map_only(SparseMap, SparseMap.dense, (args, kwargs))
        return function(*args, **kwargs)


def layout_of(function: Callable) -> dict[str, Any]:
    """The options with which a conversion leaves a sparse map as it is."""
    return {"memory_format": torch.channels_last} if function is Tensor.contiguous else {}


@jit
def _windows(
    image: Array, first: Array, second: Array, min_norm: np.float32, corner: Array, side: int
) -> Array:
    rows, columns = len(image) // 2, image.shape[1] // 2
    wide = side + 2  # cells of the hidden layer
    crop = np.empty((2 * wide + SIDE - 2, 3 * (2 * wide + SIDE - 2)), np.float32)
    hidden = np.empty((wide * wide, LANES), np.float32)
    cells = np.empty((side * side, len(second) * LANES), np.float32)
    in_crop = _starts(wide, 2 * crop.shape[1], 2 * 3)
    in_hidden = _starts(side, wide * LANES, LANES)
    out = np.empty((len(corner), side, side, cells.shape[1]), np.float32)
    for n in range(len(corner)):
        x, y = to_index(corner[n, 0], -side, columns), to_index(corner[n, 1], -side, rows)
        left, top = min(max(x, 0), columns - 1), min(max(y, 0), rows - 1)
        _crop(image, 2 * (left - 1) - PADDING, 2 * (top - 1) - PADDING, crop)
        matmul(crop, in_crop, SIDE, first, hidden)
        for i in range(wide):
            for j in range(wide):
                inside = 0 <= top + i - 1 < rows and 0 <= left + j - 1 < columns  # else zeros pad the map
                at = (i * wide + j) * LANES
                store(hidden, at, at_least(load(hidden, at), 0) * inside)
        matmul(hidden.reshape(wide, -1), in_hidden, 3, second, cells)
        for i in range(side):
            for j in range(side):
                row, column = min(max(y + i, 0), rows - 1), min(max(x + j, 0), columns - 1)
                normalise_cell(cells[(row - top) * side + column - left], min_norm, out[n, i, j])
    return out


@inline
def _crop(image: Array, left: int, top: int, out: Array) -> None:
    """The pixels from a corner on, into ``out`` (h 3w); zeros beyond the image."""
    height, line, width = len(image), 3 * image.shape[1], out.shape[1]
    first, end = max(0, -3 * left), min(width, line - 3 * left)
    if first > 0 or end < width or top < 0 or top + len(out) > height:
        out[:] = 0
    for i in range(max(0, -top), min(len(out), height - top)):
        if end - first < LANES:  # no vector fits
            for j in range(first, end):
                out[i, j] = image[top + i, left + j // 3, j % 3]
            continue
        for k in range(first, end, LANES):
            j = min(k, end - LANES)
            store(out, i * width + j, load(image, (top + i) * line + 3 * left + j))


@inline
def _starts(side: int, down: int, across: int) -> Array:
    """The flat indices of a square of places, row by row."""
    starts = np.empty(side * side, np.intp)
    for i in range(len(starts)):
        starts[i] = i // side * down + i % side * across
    return starts
