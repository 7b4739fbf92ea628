"""The twin's XFeat. Its finest level is computed only where points read it: a hundred read a tenth of it."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np
import torch
from jaxtyping import Float, Shaped, UInt8
from torch import Tensor, nn

from retracker.cpu.gemm import Pair, matmul, panels_of
from retracker.cpu.jit import Array, array, inline, jit
from retracker.cpu.layers import (
    ConvLayers,
    cells_of,
    has_hooks,
    map_of,
    normalise,
    plus_enlarged,
    pooled,
    unit,
)
from retracker.cpu.simd import LANES, at_least, load, load_bytes, store, to_index
from retracker.models.backbones.xfeat import (
    CHROMA_GAIN,
    COARSE_NORM,
    NORM_EPSILON,
    STRIDE,
    Lateral,
    Trunk,
    XFeat,
)
from retracker.models.coarse import CoarseMatcher
from retracker.types import FeatureLevel, FeaturePyramid, SparseLevel

# The first layer of ``XFeat.fine``, px. It has LANES channels, and the second is 3 x 3.
SIDE, PADDING = 6, 2
Scaling = tuple[float, float]  # the mean of an image, and the gain that standardises it
# sin(2 pi x) / x within half a turn as a polynomial in x ** 2, the highest first; the sine is right to 1e-5.
SINE = tuple(map(np.float32, [32.768152, -74.470602, 81.365437, -41.331119, 6.283054]))


class FusedTrunk(Trunk):
    """It enlarges and adds its maps in one pass."""

    def deep(self, x4: Float[Tensor, "1 C H W"]) -> Float[Tensor, "1 D h w"]:
        x8 = self.block3(x4)
        x16 = self.block4(x8)
        total = cells_of(x8)
        for x in map(cells_of, (x16, self.block5(x16))):
            total = plus_enlarged(total, x, len(x) / len(total), x.shape[1] / total.shape[1])
        return self.block_fusion(map_of(total))


class FusedLateral(nn.Module):
    """A copy of a ``Lateral``."""

    def __init__(self, lateral: Any) -> None:
        super().__init__()
        self.side = lateral.pool.kernel_size
        # The chroma's gain is linear, so it goes into the weights.
        colour = deepcopy(lateral.colour)
        colour.weight.data += CHROMA_GAIN * (colour.weight.data - colour.weight.data.mean(1, keepdim=True))
        layers = colour, lateral.detail, lateral.context, lateral.to_coarse, lateral.to_middle
        self.colour, self.detail, self.context, self.to_coarse, self.to_middle = (
            ConvLayers(x).run for x in layers
        )

    @staticmethod
    def can_replace(lateral: nn.Module) -> bool:
        """Whether all its parts are of the usual kinds."""
        if type(lateral) is not Lateral or has_hooks(lateral) or type(lateral.colour) is not nn.Conv2d:
            return False
        pool, *layers = lateral.children()
        options = "kernel_size", "stride", "padding", "divisor_override"
        usual = type(pool) is nn.AvgPool2d and [getattr(pool, x) for x in options] == [4, 4, 0, None]
        return usual and all(map(ConvLayers.can_replace, layers))

    def forward(self, image: Tensor, map8: Tensor, map4: Tensor) -> tuple[Tensor, Tensor]:
        coarse, middle = unit(cells_of(map8), COARSE_NORM), cells_of(map4)
        hidden = self.detail(middle)
        _activate(hidden, self.colour(pooled(cells_of(image), self.side)), self.context(coarse))
        middle = plus_enlarged(middle, self.to_middle(hidden), 0.5, 0.5)
        coarse += self.to_coarse(hidden)
        return map_of(coarse), map_of(middle)


@jit
def _activate(detail: Array, colour: Array, context: Array) -> None:
    """``relu(detail + sin(colour) + context)``, into ``detail``."""
    if not detail.shape == colour.shape == context.shape:
        raise ValueError("the maps do not have the shapes of this layer")
    out, angles, others = detail.ravel(), colour.ravel(), context.ravel()
    for k in range(len(out)):
        turns = angles[k] * np.float32(0.5 / np.pi)
        x, sine = turns - np.rint(turns), np.float32(0)
        for coefficient in SINE:
            sine = sine * x * x + coefficient
        out[k] = max(out[k] + x * sine + others[k], np.float32(0))


def can_be_sparse(backbone: XFeat) -> bool:
    """Whether the finest level has the two layers of its own that ``_windows`` computes."""
    shapes = [tuple(x.shape) for x in backbone.fine.parameters()] if backbone.separate_fine else []
    out = backbone.channels[-1]
    expected = [(LANES, 3, SIDE, SIDE), (LANES,), (out, LANES, 3, 3), (out,)]
    return shapes == expected and [type(x) for x in backbone.fine] == [nn.Conv2d, nn.ReLU, nn.Conv2d]


def sparse_encoder(backbone: XFeat, coarse: CoarseMatcher) -> Callable[..., FeaturePyramid]:
    """``ReTracker.encode`` of one frame on the CPU, up to rounding."""
    convolutions: Any = backbone.fine[::2]
    first, second = (
        panels_of(array(x.weight.permute(2, 3, 1, 0).flatten(0, 2)), array(x.bias)) for x in convolutions
    )
    return partial(_encode, backbone, coarse, first, second)


def _encode(
    backbone: XFeat,
    coarse: CoarseMatcher,
    first: Array,
    second: Array,
    images: UInt8[Tensor, "1 3 H W"],
    larger: UInt8[Tensor, "1 3 h w"] | None = None,
    zoom: float = 1.0,
) -> FeaturePyramid:
    image, scaling = _standardised(_pixels(images))
    maps = backbone.maps(torch.from_numpy(image.transpose(0, 3, 1, 2)))
    coarser = [
        FeatureLevel(map=map_of(unit(cells_of(x), 1.0)), stride=stride, offset=offset)
        for x, stride, offset in zip(maps, backbone.strides, backbone.offsets, strict=False)
    ]
    fine = SparseLevel(
        map=torch.from_numpy(_pixels(images if larger is None else larger).transpose(2, 0, 1)[None]),
        stride=backbone.strides[-1] / zoom,
        offset=backbone.offsets[-1] / zoom,
        cells=partial(
            _fine_cells, scaling, (first, second), backbone.channels[-1], STRIDE if larger is None else 2
        ),
    )
    pyramid = FeaturePyramid(levels=(*coarser, fine), height=images.shape[-2], width=images.shape[-1])
    return replace(pyramid, matching=coarse.encode(pyramid))


def _pixels(images: Shaped[Tensor, "1 C H W"]) -> Array:
    return np.ascontiguousarray(images.numpy()[0].transpose(1, 2, 0))


def _fine_cells(
    scaling: Scaling,
    layers: tuple[Array, Array],
    channels: int,
    multiple: int,
    images: UInt8[Tensor, "1 3 H W"],
    corner: Float[Tensor, "1 N 2"],
    side: int,
) -> Float[Tensor, "1 N side side C"]:
    """``SparseLevel.cells`` of an image that is padded to a ``multiple`` of px."""
    size = tuple((length + -length % multiple) // 2 for length in images.shape[-2:])
    cells = _windows(_pixels(images), scaling, *layers, size, array(corner)[0], side)
    return torch.from_numpy(np.ascontiguousarray(cells[None, ..., :channels]))


@jit
def _standardised(pixels: Array) -> tuple[Array, Scaling]:
    """Pixels (H W 3), standardised and padded as by ``XFeat.forward`` (1 h w 3); and how."""
    (height, width, _), flat, total, squares = pixels.shape, pixels.ravel(), 0, 0
    for i in range(height * width):
        grey = int(flat[3 * i]) + int(flat[3 * i + 1]) + int(flat[3 * i + 2])
        total, squares = total + grey, squares + grey * grey
    mean = total / (3 * height * width)
    gain = (squares / (9 * height * width) - mean**2 + NORM_EPSILON * 255**2) ** -0.5
    image = np.empty((1, height + -height % STRIDE, width + -width % STRIDE, 3), np.float32)
    scaling = float(mean), float(gain)
    _crop(pixels, scaling, 0, 0, image.reshape(image.shape[1], -1))
    return image, scaling


@jit
def _windows(
    pixels: Array, scaling: Scaling, first: Array, second: Array, size: Pair, corner: Array, side: int
) -> Array:
    """Squares of unit cells from a (column, row) on; beyond the map of ``size`` its border is repeated.

    ``scaling`` standardises the ``pixels`` (H W 3).
    """
    (rows, columns), wide = size, side + 2
    crop = np.empty((2 * wide + SIDE - 2, 3 * (2 * wide + SIDE - 2)), np.float32)
    hidden = np.empty((wide * wide, LANES), np.float32)
    in_crop, in_hidden = (
        _starts(wide, 2 * crop.shape[1], 2 * 3),
        _starts(side, wide * LANES, LANES),
    )
    cells = np.empty((side * side, len(second) * LANES), np.float32)
    found = np.empty((len(corner), side, side, cells.shape[1]), np.float32)
    for n in range(len(corner)):
        x, y = to_index(corner[n, 0], -side, columns), to_index(corner[n, 1], -side, rows)
        left, top = min(max(x, 0), columns - 1), min(max(y, 0), rows - 1)
        _crop(pixels, scaling, 2 * (left - 1) - PADDING, 2 * (top - 1) - PADDING, crop)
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
                normalise(cells[(row - top) * side + column - left], np.float32(1), found[n, i, j])
    return found


@inline
def _crop(pixels: Array, scaling: Scaling, left: int, top: int, out: Array) -> None:
    """The standardised pixels from a corner on, into ``out`` (h 3w); zeros beyond the image."""
    (mean, gain), height, line, width = scaling, len(pixels), 3 * pixels.shape[1], out.shape[1]
    first, end = max(0, -3 * left), min(width, line - 3 * left)
    if first > 0 or end < width or top < 0 or top + len(out) > height:
        out[:] = 0
    for i in range(max(0, -top), min(len(out), height - top)):
        at = (top + i) * line + 3 * left
        for k in range(first, end, LANES):
            if end - first >= LANES:
                j = min(k, end - LANES)
                store(out, i * width + j, (load_bytes(pixels, at + j) - mean) * gain)
                continue
            for j in range(first, end):
                out[i, j] = (pixels[top + i, left + j // 3, j % 3] - mean) * gain


@inline
def _starts(side: int, down: int, across: int) -> Array:
    """The flat indices of a square of places, row by row."""
    starts = np.empty(side * side, np.intp)
    for i in range(len(starts)):
        starts[i] = i // side * down + i % side * across
    return starts
