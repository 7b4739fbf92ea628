"""Torch's layers on arrays, most of them in 16-bit integers, for one frame or a hundred rows.

For so little, torch takes long to start each layer, and to lay out its weights anew in each call. Each
function of ``accelerate.LAYERS`` is given a layer, and returns what computes in its place; None if the layer
has options that the kernels lack. Weights are copied at the first call.
"""

import re
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.utils import fuse_conv_bn_weights

from retracker.cpu import maps
from retracker.cpu.gemm import TILE, Pair, convolve, convolve_tiles, linear, pack, pack_tiles
from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit
from retracker.cpu.simd import LANES
from retracker.cpu.threads import in_parts
from retracker.models.backbones.cnn import Smoothing

Forward = Callable[..., Tensor]
CONVOLUTION = "cb?r?"  # see ``_letter``
GELU_PRODUCTS = 40  # the GELU of one number takes as long as so many products of a linear layer
# 1 - erf(x) is a polynomial to the power of -16, to 3e-7 (Abramowitz & Stegun, 7.1.28); the highest first.
ERF = tuple(
    map(np.float32, [4.30638e-5, 2.765672e-4, 1.520143e-4, 9.2705272e-3, 4.22820123e-2, 7.05230784e-2, 1])
)


def row_layers(module: nn.Module) -> Forward | None:
    """A linear layer, a layer norm or a GELU, or a sequence of them."""
    layers = leaves(module)
    return RowLayers(layers) if layers and all(map(_is_row_layer, layers)) else None


def convolutions(module: nn.Module) -> Forward | None:
    """A convolution or a sequence of them, each with the batch norm and the ReLU that may follow it."""
    layers = leaves(module)
    letters = "".join(map(_letter, layers))
    if not re.fullmatch(f"({CONVOLUTION})+", letters):
        return None
    return ConvLayers([layers[part.start() : part.end()] for part in re.finditer(CONVOLUTION, letters)])


def sequence(module: nn.Module) -> Forward | None:
    """An ``nn.Sequential`` of either kind, in one call."""
    return row_layers(module) or convolutions(module)


def average_pool(layer: Any) -> Forward | None:
    """An ``nn.AvgPool2d`` whose tiles do not overlap."""
    side = layer.kernel_size
    if not isinstance(side, int) or (layer.stride, layer.padding, layer.divisor_override) != (side, 0, None):
        return None

    def forward(cells: Tensor) -> Tensor:
        if cells.shape[-2] % side or cells.shape[-1] % side:
            raise Unsupported
        return maps.average_pool(cells, side)

    return forward


def max_pool(layer: Any) -> Forward | None:
    """The ``nn.MaxPool2d`` of a ResNet."""
    geometry = layer.kernel_size, layer.stride, layer.padding, layer.dilation
    return (
        maps.max_pool if geometry == (3, 2, 1, 1) and not (layer.ceil_mode or layer.return_indices) else None
    )


def gru_cell(layer: Any) -> Forward | None:
    """An ``nn.GRUCell``."""
    return GruCell(layer) if layer.bias else None


def leaves(module: nn.Module) -> list[Any]:
    """The layers of nested sequences, in the order in which they run."""
    return [leaf for part in module for leaf in leaves(part)] if type(module) is nn.Sequential else [module]


def is_plain_convolution(layer: Any) -> bool:
    if type(layer) not in (nn.Conv2d, Smoothing) or isinstance(layer.padding, str):
        return False
    return (layer.padding_mode, layer.dilation, layer.groups) == ("zeros", (1, 1), 1)


def bias_of(weight: Tensor, bias: Tensor | None) -> Array:
    return np.zeros(len(weight), np.float32) if bias is None else array(bias)


def _is_row_layer(layer: Any) -> bool:
    if type(layer) is nn.LayerNorm:
        return layer.bias is not None and layer.bias.ndim == 1
    return type(layer) is nn.Linear or (type(layer) is nn.GELU and layer.approximate == "none")


def _letter(layer: Any) -> str:
    """c for a plain convolution that fills a vector, b for a frozen batch norm, r for a ReLU; else a dash."""
    if is_plain_convolution(layer) and layer.out_channels >= LANES:
        return "c"
    if type(layer) is nn.BatchNorm2d and layer.track_running_stats and not layer.training:
        return "b"
    return "r" if type(layer) is nn.ReLU else "-"


class RowLayers:
    """Layers that act on the last axis, one after another."""

    def __init__(self, layers: Sequence[Any]) -> None:
        self.layers = layers

    def __call__(self, x: Tensor) -> Tensor:
        return on_rows(self.steps, x)

    @cached_property
    def steps(self) -> list[Callable[[Array], Array]]:
        return [self._step(layer) for layer in self.layers]

    @staticmethod
    def _step(layer: Any) -> Callable[[Array], Array]:
        if type(layer) is nn.Linear:
            return Linear(array(layer.weight).T, bias_of(layer.weight, layer.bias))
        if type(layer) is nn.LayerNorm:
            return partial(_layer_norm, array(layer.weight), array(layer.bias), layer.eps)
        return _gelu


def on_rows(steps: Sequence[Callable[[Array], Array]], x: Tensor) -> Tensor:
    """Apply functions of rows (L C) to the last axis of a tensor."""
    values = array(x)
    rows = values.reshape(-1, values.shape[-1])
    for step in steps:
        rows = step(rows)
    return torch.from_numpy(rows.reshape(*values.shape[:-1], rows.shape[1]))


class ConvLayers:
    """Convolutions, one after another; each comes as a list with the layers that are fused with it."""

    def __init__(self, fused: Sequence[Sequence[Any]]) -> None:
        self.fused = fused

    def __call__(self, x: Tensor) -> Tensor:
        image = maps.cells_of(x)
        for step in self.steps:
            image = step(image)
        return maps.map_of(image)

    @cached_property
    def steps(self) -> list[Convolution]:
        return [convolution_of(*layers) for layers in self.fused]


def convolution_of(conv: Any, *following: Any) -> Convolution:
    """A convolution that is fused with the batch norm and the ReLU among the ``following`` layers."""
    weight, bias = conv.weight, conv.bias
    norms: list[Any] = [layer for layer in following if type(layer) is nn.BatchNorm2d]
    for norm in norms:
        weight, bias = fuse_conv_bn_weights(
            weight, bias, norm.running_mean, norm.running_var, norm.eps, norm.weight, norm.bias
        )
    relu = any(type(layer) is nn.ReLU for layer in following)
    kernel = array(weight.permute(2, 3, 1, 0))
    return Convolution(kernel, bias_of(weight, bias), conv.stride, conv.padding, relu)


class GruCell:
    """One step of a gated recurrent unit, as torch defines it."""

    def __init__(self, layer: Any) -> None:
        self.layer = layer

    def __call__(self, x: Tensor, state: Tensor | None = None) -> Tensor:
        if x.ndim != 2:
            raise Unsupported
        hidden = np.zeros((len(x), self.layer.hidden_size), np.float32) if state is None else array(state)
        expect(len(hidden) == len(x), "a recurrent layer's input and state")
        of_input, of_hidden = self.products
        return torch.from_numpy(_gru_gates(of_input(array(x)), of_hidden(hidden), hidden))

    @cached_property
    def products(self) -> tuple[Linear, Linear]:
        layer = self.layer
        of_input = Linear(array(layer.weight_ih).T, array(layer.bias_ih))
        of_hidden = Linear(array(layer.weight_hh).T, array(layer.bias_hh))
        return of_input, of_hidden


class Convolution:
    """That of an image (H W C) with a ``weight`` (h w C D >= LANES)."""

    def __init__(self, weight: Array, bias: Array, stride: Pair, padding: Pair, relu: bool) -> None:
        height, width, self.channels, self.columns = weight.shape
        self.depth = height * width * self.channels
        self.geometry = (height, width), stride, padding
        self.least = 0.0 if relu else -np.inf
        self.tiled = self.geometry == ((3, 3), (1, 1), (1, 1)) and self.channels >= LANES
        if self.tiled:
            self.weights = pack_tiles(weight, bias)
        else:
            rows = weight.reshape(height, -1, self.columns)
            even_rows = np.pad(rows, ((0, 0), (0, rows.shape[1] % 2), (0, 0)))
            self.weights = pack(even_rows.reshape(1, -1, self.columns), bias[None])

    def __call__(self, image: Array) -> Array:
        axes = zip(image.shape, *self.geometry, strict=False)
        rows, columns = ((side + 2 * padding - size) // stride + 1 for side, size, stride, padding in axes)
        expect(image.shape[2] == self.channels and min(rows, columns) >= 1, "a convolution and its image")
        out = np.empty((rows, columns, self.columns), np.float32)

        def compute(part: slice) -> None:
            if self.tiled:
                across = -(-columns // TILE)
                first, end = (-(-row // TILE) * across for row in (part.start, part.stop))
                convolve_tiles(image, self.weights, self.least, out, np.arange(first, end))
            else:
                convolve(image, self.weights, self.geometry, self.least, out, (part.start, part.stop))

        in_parts(compute, rows, products=out.size * self.depth)
        return out


class Linear:
    """The function ``rows @ matrix + bias``."""

    def __init__(self, matrix: Array, bias: Array) -> None:
        self.depth, self.columns = matrix.shape
        self.spare = max(0, LANES - self.depth)  # zeros that fill a vector
        self.weights = pack(
            (np.pad(matrix, ((0, self.spare), (0, 0))) if self.spare else matrix)[None], bias[None]
        )

    def __call__(self, rows: Array) -> Array:
        expect(rows.shape[1] == self.depth, "a linear layer and its input")
        if self.spare:
            rows = np.pad(rows, ((0, 0), (0, self.spare)))
        out = np.empty((len(rows), max(self.columns, LANES)), np.float32)
        in_parts(lambda part: linear(rows[part], self.weights, out[part]), len(rows), out.size * self.depth)
        return out if self.columns >= LANES else out[:, : self.columns].copy()


@jit
def _layer_norm(weight: Array, bias: Array, epsilon: float, rows: Array) -> Array:
    count = rows.shape[1]
    if len(weight) != count:
        raise ValueError("the shapes of a layer norm and its input do not fit together")
    out = np.empty_like(rows)
    for n in range(len(rows)):
        mean = variance = np.float32(0)
        for k in range(count):
            mean += rows[n, k]
        mean /= np.float32(count)
        for k in range(count):
            variance += (rows[n, k] - mean) * (rows[n, k] - mean)
        gain = np.float32(1 / np.sqrt(variance / count + epsilon))
        for k in range(count):
            out[n, k] = (rows[n, k] - mean) * gain * weight[k] + bias[k]
    return out


def _gelu(rows: Array) -> Array:
    out = np.empty_like(rows)
    in_parts(lambda part: _gelu_into(rows[part], out[part]), len(rows), GELU_PRODUCTS * rows.size)
    return out


@jit
def _gelu_into(rows: Array, out: Array) -> None:
    for n in range(len(rows)):  # row by row, so that each is rounded alike
        for k in range(rows.shape[1]):
            x = rows[n, k]
            power = np.float32(0)
            for coefficient in ERF:
                power = power * (abs(x) * np.float32(0.5**0.5)) + coefficient
            for _ in range(4):
                power *= power
            out[n, k] = np.float32(0.5) * (x + abs(x) - abs(x) / power)


@jit
def _gru_gates(of_input: Array, of_hidden: Array, hidden: Array) -> Array:
    """The next state, from both products with the reset gate, the update gate and the candidate."""
    out = np.empty_like(hidden)
    size = hidden.shape[1]
    for n in range(len(hidden)):
        for k in range(size):
            reset = _sigmoid(of_input[n, k] + of_hidden[n, k])
            update = _sigmoid(of_input[n, size + k] + of_hidden[n, size + k])
            candidate = np.tanh(of_input[n, 2 * size + k] + reset * of_hidden[n, 2 * size + k])
            out[n, k] = candidate + update * (hidden[n, k] - candidate)
    return out


@inline
def _sigmoid(x: np.float32) -> np.float32:
    return np.float32(1) / (np.float32(1) + np.exp(-x))
