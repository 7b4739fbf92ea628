"""A finest level that is computed only where points read it: a hundred of them read a tenth of it."""

from functools import cached_property

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor, nn

from retracker.cpu import maps
from retracker.cpu.deferred import DeferredMap
from retracker.cpu.gemm import matmul, panels_of
from retracker.cpu.images import ScaledImage, Scaling, crop
from retracker.cpu.jit import Array, Unsupported, array, inline, jit
from retracker.cpu.layers import bias_of, is_plain_convolution, leaves
from retracker.cpu.maps import normalise_cell
from retracker.cpu.simd import LANES, at_least, load, store, to_index
from retracker.cpu.smoothed import SmoothedMap

# The first layer, in pixels; it has a stride of 2, and leads from RGB to LANES channels. The second is 3 x 3.
SIDE = 6
PADDING = 2
FIRST = (3, LANES, (SIDE, SIDE), (2, 2), (PADDING, PADDING))
# A map (h w C), and which of its cells are computed (h w). A cell is the same to the bit in any window.
Known = tuple[Array, Array]


def sparse_layers(module: nn.Module) -> SparseLayers | None:
    """Two convolutions around a ReLU, if they have the shapes of this kernel."""
    layers = leaves(module)
    if len(layers) != 3 or type(layers[1]) is not nn.ReLU or not all(map(is_plain_convolution, layers[::2])):
        return None
    first, second = ((x.in_channels, x.out_channels, x.kernel_size, x.stride, x.padding) for x in layers[::2])
    return SparseLayers(module) if first == FIRST and second[2:] == ((3, 3), (1, 1), (1, 1)) else None


def normalise(x: Tensor, dim: int, min_norm: float) -> Tensor:
    """The kernel of ``ops.normalise``; a sparse map stays sparse."""
    if isinstance(x, SparseMap) and not x.filled and x.min_norm is None and dim == 1:
        return x.layers.deferred(x.image, min_norm)
    if isinstance(x, SmoothedMap) and not x.filled and x.min_norm is None and dim == 1:
        return SmoothedMap.of(x.image, x.convolution, min_norm)
    return maps.normalise(x, dim, min_norm)


class SparseLayers:
    """The layers of a sparse level. They stay in floats."""

    def __init__(self, module: nn.Module) -> None:
        self.module = module
        self.convolutions = leaves(module)[::2]
        self.channels = self.convolutions[1].out_channels

    def __call__(self, images: Tensor) -> Tensor:
        if not isinstance(images, ScaledImage) or images.filled or min(images.cells.shape[:2]) < 2:
            raise Unsupported
        # A copy of the recipe: the model may go on to write into the image.
        image = ScaledImage.of_shape(*images.cells.shape, pixels=images.pixels, scaling=images.scaling)
        return self.deferred(image, None)

    def deferred(self, image: ScaledImage, min_norm: float | None) -> SparseMap:
        height, width, _ = image.cells.shape
        size = height // 2, width // 2
        known = np.empty((*size, self.channels), np.float32), np.zeros(size, np.bool_)
        return SparseMap.of_shape(
            *size, self.channels, layers=self, image=image, min_norm=min_norm, known=known
        )

    @cached_property
    def panels(self) -> tuple[Array, ...]:
        return tuple(
            panels_of(array(conv.weight.permute(2, 3, 1, 0).flatten(0, 2)), bias_of(conv.weight, conv.bias))
            for conv in self.convolutions
        )


class SparseMap(DeferredMap):
    """What ``layers`` make of an ``image``, normalised if there is a ``min_norm``."""

    layers: SparseLayers
    image: ScaledImage
    min_norm: float | None
    known: Known  # memory and turning mostly read cells that refinement has read before

    def windows(self, corner: Array, side: int) -> Array:
        """Squares of normalised cells (N side side C) from a (column, row) on; the border is repeated."""
        assert self.min_norm is not None
        image = self.image.pixels, self.image.scaling
        return _windows(image, self.known, self.layers.panels, np.float32(self.min_norm), corner, side)

    def fill_cells(self) -> None:
        with torch.inference_mode(), torch.autocast("cpu", enabled=False):
            cells = self.layers.module(self.image.dense())
            self.ordinary.copy_(cells if self.min_norm is None else F.normalize(cells, eps=self.min_norm))


@jit
def _windows(
    image: tuple[Array, Scaling],
    known: Known,
    panels: tuple[Array, Array],
    min_norm: np.float32,
    corner: Array,
    side: int,
) -> Array:
    pixels, scaling = image
    known_cells, is_known = known
    rows, columns, channels = known_cells.shape
    first, second = panels
    wide = side + 2  # cells of the hidden layer
    patch = np.empty((2 * wide + SIDE - 2, 3 * (2 * wide + SIDE - 2)), np.float32)
    hidden = np.empty((wide * wide, LANES), np.float32)
    cells = np.empty((side * side, len(second) * LANES), np.float32)
    in_patch = _starts(wide, 2 * patch.shape[1], 2 * 3)
    in_hidden = _starts(side, wide * LANES, LANES)
    out = np.empty((len(corner), side, side, channels), np.float32)
    for n in range(len(corner)):
        x, y = to_index(corner[n, 0], -side, columns), to_index(corner[n, 1], -side, rows)
        left, top = min(max(x, 0), columns - 1), min(max(y, 0), rows - 1)
        right, bottom = min(left + side, columns), min(top + side, rows)
        if not _all_true(is_known, top, bottom, left, right):
            crop(pixels, scaling, 2 * (left - 1) - PADDING, 2 * (top - 1) - PADDING, patch)
            matmul(patch, in_patch, SIDE, first, hidden)
            for i in range(wide):
                for j in range(wide):
                    inside = 0 <= top + i - 1 < rows and 0 <= left + j - 1 < columns  # else zeros pad the map
                    at = (i * wide + j) * LANES
                    store(hidden, at, at_least(load(hidden, at), 0) * inside)
            matmul(hidden.reshape(wide, -1), in_hidden, 3, second, cells)
            for row in range(top, bottom):
                for column in range(left, right):
                    cell = cells[(row - top) * side + column - left, :channels]
                    normalise_cell(cell, min_norm, known_cells[row, column])
            is_known[top:bottom, left:right] = True
        _copy_window(known_cells, x, y, out[n])
    return out


@inline
def _all_true(flags: Array, top: int, bottom: int, left: int, right: int) -> bool:
    count = 0
    for row in range(top, bottom):
        for column in range(left, right):
            count += flags[row, column]
    return count == (bottom - top) * (right - left)


@inline
def _copy_window(cells: Array, left: int, top: int, out: Array) -> None:
    """The border is repeated."""
    rows, columns, channels = cells.shape
    for i in range(out.shape[0]):
        for j in range(out.shape[1]):
            row, column = min(max(top + i, 0), rows - 1), min(max(left + j, 0), columns - 1)
            for k in range(channels):
                out[i, j, k] = cells[row, column, k]


@inline
def _starts(side: int, down: int, across: int) -> Array:
    """The flat indices of a square of places, row by row."""
    starts = np.empty(side * side, np.intp)
    for i in range(len(starts)):
        starts[i] = i // side * down + i % side * across
    return starts
