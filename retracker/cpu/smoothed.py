"""A pyramid's level that is smoothed only where points read it, which in the finest is a small part."""

from functools import cached_property
from typing import Any

import numpy as np
from torch import Tensor, nn

from retracker.cpu import maps
from retracker.cpu.deferred import DeferredMap
from retracker.cpu.gemm import TILE, convolve_tiles
from retracker.cpu.jit import Array, expect
from retracker.cpu.layers import Convolution, convolution_of
from retracker.cpu.simd import LANES
from retracker.models.backbones.cnn import Smoothing


def deferred_smoothing(module: nn.Module) -> DeferredSmoothing | None:
    """A ``Smoothing`` whose channels fill a vector."""
    return DeferredSmoothing(module) if type(module) is Smoothing and module.out_channels >= LANES else None


class DeferredSmoothing:
    """What runs in place of that layer: it only notes its input."""

    def __init__(self, layer: Any) -> None:
        self.layer = layer

    def __call__(self, x: Tensor) -> Tensor:
        image = maps.cells_of(x)
        expect(image.shape[2] == self.convolution.channels, "a convolution and its image")
        return SmoothedMap.of(image, self.convolution, None)

    @cached_property
    def convolution(self) -> Convolution:
        return convolution_of(self.layer)


class SmoothedMap(DeferredMap):
    """An ``image`` after a ``convolution`` of 3 x 3, normalised if there is a ``min_norm``.

    A cell is the same to the bit whichever others are computed.
    """

    image: Array
    convolution: Convolution
    min_norm: float | None
    smoothed: Array  # the cells before they are normalised
    is_known: Array  # of each tile

    @classmethod
    def of(cls, image: Array, convolution: Convolution, min_norm: float | None) -> SmoothedMap:
        height, width, _ = image.shape
        return cls.of_shape(
            *image.shape,
            image=image,
            convolution=convolution,
            min_norm=min_norm,
            smoothed=np.empty_like(image),
            is_known=np.zeros((-(-height // TILE), -(-width // TILE)), np.bool_),
        )

    def known_around(self, at: Array, radius: int) -> Array:
        """The normalised cells (H W C), of which those are computed that patches ``at`` some cells read."""
        assert self.min_norm is not None
        height, width, _ = self.cells.shape
        windows = np.floor(np.nan_to_num(at))[..., None] + np.arange(-radius, radius + 2)  # N 2 side
        columns = windows[:, 0].clip(0, width - 1).astype(np.intp) // TILE
        rows = windows[:, 1].clip(0, height - 1).astype(np.intp) // TILE
        is_read = np.zeros_like(self.is_known)
        is_read[rows[:, :, None], columns[:, None]] = True
        tiles = np.flatnonzero(is_read & ~self.is_known)
        if len(tiles):
            convolve_tiles(self.image, self.convolution.weights, self.convolution.least, self.smoothed, tiles)
            places = cells_in(tiles, height, width)
            self.cells[places] = maps.unit_rows(self.smoothed[places], self.min_norm)
            self.is_known.flat[tiles] = True  # last, since another thread may be asking
        return self.cells

    def fill_cells(self) -> None:
        smoothed = self.convolution(self.image)
        self.cells[:] = smoothed if self.min_norm is None else maps.unit_rows(smoothed, self.min_norm)


def cells_in(tiles: Array, height: int, width: int) -> tuple[Array, Array]:
    """The rows and columns of the cells in some tiles, which are counted row by row."""
    top, left = np.divmod(tiles[:, None, None], -(-width // TILE))
    steps = np.arange(TILE)
    return np.minimum(TILE * top + steps[:, None], height - 1), np.minimum(TILE * left + steps, width - 1)
