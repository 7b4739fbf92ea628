"""Linear layers, convolutions, layer norms and activations on arrays, for one frame or a hundred rows.

For so little, torch takes long to start each layer, and to lay out its weights anew in each call.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn.utils import fuse_conv_bn_weights

from retracker.cpu.gemm import Pair, convolve, convolve_tiles, linear, pack, pack_tiles
from retracker.cpu.jit import Array, array, inline, jit
from retracker.cpu.simd import LANES, load, repeat, store, total
from retracker.models.backbones.backbone import MIN_NORM

CONVOLUTION = "cb?r?"  # see _letters
# 1 - erf(x) is a polynomial to the power of -16, to 3e-7 (Abramowitz & Stegun, 7.1.28); the highest first.
ERF = tuple(
    map(np.float32, [4.30638e-5, 2.765672e-4, 1.520143e-4, 9.2705272e-3, 4.22820123e-2, 7.05230784e-2, 1])
)


class Layers(nn.Module):
    """A copy of linear layers, layer norms and GELUs, one after another."""

    def __init__(self, *layers: nn.Module) -> None:
        super().__init__()
        self.steps = [REPLACEMENTS[type(leaf)](leaf) for layer in layers for leaf in _leaves(layer)]

    @staticmethod
    def can_replace(module: nn.Module) -> bool:
        """Whether it is such a layer, or a sequence of them, without options."""
        return not has_hooks(module) and all(
            type(x) in REPLACEMENTS
            and getattr(x, "approximate", "none") == "none"
            and (not isinstance(x, nn.LayerNorm) or (x.bias is not None and x.bias.ndim == 1))
            for x in _leaves(module)
        )

    def forward(self, x: Float[Tensor, "*B C"]) -> Float[Tensor, "*B D"]:
        rows = self.run(array(x).reshape(-1, x.shape[-1]))
        return torch.from_numpy(rows.reshape(*x.shape[:-1], rows.shape[1]))

    def run(self, rows: Array) -> Array:
        for step in self.steps:
            rows = step(rows)
        return rows


class ConvLayers(nn.Module):
    """A copy of convolutions, one after another, each with the batch norm and ReLU that may follow it."""

    def __init__(self, module: nn.Module) -> None:
        super().__init__()
        self.original: tuple[Any] = (module,)  # in a tuple, so that it is no child
        self.parts: dict[str, nn.Module] = {}
        self.steps = []
        conv: Any
        norm: Any
        for found in re.finditer(CONVOLUTION, _letters(module)):
            conv, *others = _leaves(module)[found.start() : found.end()]
            weight, bias = conv.weight, conv.bias
            if "b" in found[0]:
                norm = others[0]
                weight, bias = fuse_conv_bn_weights(
                    weight, bias, norm.running_mean, norm.running_var, norm.eps, norm.weight, norm.bias
                )
            kernel, relu = array(weight.permute(2, 3, 1, 0)), "r" in found[0]
            self.steps.append(Convolution(kernel, _bias(weight, bias), conv.stride, conv.padding, relu))

    @staticmethod
    def can_replace(module: nn.Module) -> bool:
        """Whether it is such a convolution, or a sequence of them."""
        return not has_hooks(module) and bool(re.fullmatch(f"({CONVOLUTION})+", _letters(module)))

    def forward(self, x: Float[Tensor, "1 C H W"]) -> Float[Tensor, "1 D h w"]:
        return map_of(self.run(cells_of(x)))

    def run(self, image: Array) -> Array:
        for step in self.steps:
            image = step(image)
        return image

    def __getitem__(self, index: int | slice) -> nn.Module:
        """As of the module that it replaces: XFeat reads some maps before their ReLU."""
        if str(index) not in self.parts:
            part = self.original[0][index]
            self.parts[str(index)] = ConvLayers(part) if ConvLayers.can_replace(part) else part
        return self.parts[str(index)]


def _letters(module: nn.Module) -> str:
    """One for each layer: c for a convolution that has no options and fills the lanes, b, r, or a dash."""

    def letter(x: Any) -> str:
        if type(x) is nn.Conv2d:
            plain = (x.padding_mode, x.dilation, x.groups, type(x.padding)) == ("zeros", (1, 1), 1, tuple)
            return "c" if plain and x.out_channels >= LANES else "-"
        if type(x) is nn.BatchNorm2d and x.track_running_stats:
            return "b"
        return "r" if type(x) is nn.ReLU else "-"

    return "".join(map(letter, _leaves(module)))


@jit
def pooled(image: Array, side: int) -> Array:
    """The means of an image's (H W C) tiles, also of those that its border cuts."""
    (height, width, channels), lines = image.shape, image.reshape(len(image), -1)
    out = np.zeros((-(-height // side), -(-width // side), channels), np.float32)
    for i in range(len(out)):
        line, rows = np.zeros_like(lines[0]), min(side, height - i * side)
        for row in range(i * side, i * side + rows):
            for k in range(len(line)):
                line[k] += lines[row, k]
        for j in range(out.shape[1]):
            columns = min(side, width - j * side)
            share = np.float32(1 / (rows * columns))
            for column in range(j * side, j * side + columns):
                for c in range(channels):
                    out[i, j, c] += line[np.uintp(column * channels + c)] * share
    return out


@jit
def plus_enlarged(image: Array, small: Array, down: float, across: float) -> Array:
    """A map (H W C) plus ``F.interpolate``'s bilinear image of another; a cell is so many of that one's."""
    if image.shape[2] != small.shape[2]:
        raise ValueError("the maps do not have the shapes of this layer")
    (height, width, channels), lines = small.shape, small.reshape(len(small), -1)
    out, line = np.empty_like(image), np.empty_like(lines[0])
    for i in range(len(out)):
        upper, lower, share = _between(i, down, height)
        for k in range(len(line)):
            line[k] = lines[upper, k] + share * (lines[lower, k] - lines[upper, k])
        for j in range(out.shape[1]):
            left, right, share = _between(j, across, width)
            for c in range(channels):
                first = line[np.uintp(left * channels + c)]
                out[i, j, c] = image[i, j, c] + first + share * (line[np.uintp(right * channels + c)] - first)
    return out


@inline
def _between(index: int, step: float, count: int) -> tuple[int, int, np.float32]:
    at = min(max((index + 0.5) * step - 0.5, 0), count - 1)
    return int(at), min(int(at) + 1, count - 1), np.float32(at - int(at))


@jit
def unit(cells: Array, length: float) -> Array:
    """Cells (... C), scaled to a length."""
    out = np.empty_like(cells)
    rows, scaled = cells.reshape(-1, cells.shape[-1]), out.reshape(-1, cells.shape[-1])
    for n in range(len(rows)):
        normalise(rows[n], np.float32(length), scaled[n])
    return out


@inline
def normalise(cell: Array, length: np.float32, out: Array) -> None:
    whole, lanes = len(cell) // LANES * LANES, repeat(0)  # LLVM's own loops leave short rows to scalars
    for k in range(0, whole, LANES):
        lanes += load(cell, k) * load(cell, k)
    squares = total(lanes)
    for k in range(whole, len(cell)):
        squares += cell[k] * cell[k]
    gain = length / max(np.sqrt(squares), np.float32(MIN_NORM))
    for k in range(0, whole, LANES):
        store(out, k, gain * load(cell, k))
    for k in range(whole, len(cell)):
        out[k] = cell[k] * gain


def cells_of(x: Float[Tensor, "1 C H W"]) -> Array:
    # NumPy's views: each of torch's lets go of the GIL, and the thread that tracks would keep it a while.
    (image,) = np.ascontiguousarray(x.numpy().transpose(0, 2, 3, 1), np.float32)
    return image


def map_of(image: Array) -> Float[Tensor, "1 C H W"]:
    # With the stride of 0 that [None] gives, torch would not see that channels are last.
    return torch.from_numpy(image.reshape(1, *image.shape).transpose(0, 3, 1, 2))


def has_hooks(module: nn.Module) -> bool:
    """Whether it or a part has hooks, as of pruning: a copy of the weights would leave them out."""
    return any(x._forward_hooks or x._forward_pre_hooks for x in module.modules())


def _leaves(module: nn.Module) -> list[nn.Module]:
    return [leaf for x in module for leaf in _leaves(x)] if type(module) is nn.Sequential else [module]


def _bias(weight: Tensor, bias: Tensor | None) -> Array:
    return np.zeros(len(weight), np.float32) if bias is None else array(bias)


class Convolution:
    """That of an image (H W C) with a ``weight`` (h w C D >= LANES)."""

    def __init__(self, weight: Array, bias: Array, stride: Pair, padding: Pair, relu: bool) -> None:
        height, width, self.channels, self.columns = weight.shape
        self.geometry, self.least = ((height, width), stride, padding), 0.0 if relu else -np.inf
        self.tiled = self.geometry == ((3, 3), (1, 1), (1, 1)) and self.channels >= LANES
        if self.tiled:
            self.weights = pack_tiles(weight, bias)
        else:
            runs = np.pad(
                weight.reshape(height, -1, self.columns), ((0, 0), (0, width * self.channels % 2), (0, 0))
            )
            self.weights = pack(runs.reshape(1, -1, self.columns), bias[None])

    def __call__(self, image: Array) -> Array:
        axes = zip(image.shape, *self.geometry, strict=False)
        rows, columns = ((side + 2 * padding - size) // stride + 1 for side, size, stride, padding in axes)
        if image.shape[2] != self.channels or min(rows, columns) < 1:
            raise ValueError("the image does not have the shapes of this layer")
        out = np.empty((rows, columns, self.columns), np.float32)
        if self.tiled:
            convolve_tiles(image, self.weights, self.least, out)
        else:
            convolve(image, self.weights, self.geometry, self.least, out)
        return out


class Linear:
    """The function ``rows @ matrix + bias``."""

    def __init__(self, matrix: Array, bias: Array) -> None:
        self.depth, self.columns = matrix.shape
        self.spare = max(0, LANES - self.depth)  # zeros that fill a vector
        self.weights = pack(np.pad(matrix, ((0, self.spare), (0, 0)))[None], bias[None])

    def __call__(self, rows: Array) -> Array:
        if rows.shape[1] != self.depth:
            raise ValueError("the rows do not have the shapes of this layer")
        out = np.empty((len(rows), max(self.columns, LANES)), np.float32)
        rows = np.pad(rows, ((0, 0), (0, self.spare))) if self.spare else rows
        linear(np.ascontiguousarray(rows, np.float32), self.weights, out)
        return out if self.columns >= LANES else out[:, : self.columns].copy()


@jit
def _layer_norm(weight: Array, bias: Array, epsilon: float, rows: Array) -> Array:
    out, count = np.empty_like(rows), rows.shape[1]
    if len(weight) != count:
        raise ValueError("the rows do not have the shapes of this layer")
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


@jit
def _gelu(rows: Array) -> Array:
    out, half = np.empty_like(rows), np.float32(0.5)
    for n in range(len(rows)):  # row by row, so that each is rounded alike
        for k in range(rows.shape[1]):
            x, power = rows[n, k], np.float32(0)
            for coefficient in ERF:
                power = power * (abs(x) * np.float32(0.5**0.5)) + coefficient
            for _ in range(4):
                power *= power
            out[n, k] = half * (x + abs(x) - abs(x) / power)
    return out


REPLACEMENTS: dict[type, Callable[[Any], Callable[[Array], Array]]] = {
    nn.Linear: lambda layer: Linear(array(layer.weight).T, _bias(layer.weight, layer.bias)),
    nn.LayerNorm: lambda layer: partial(_layer_norm, array(layer.weight), array(layer.bias), layer.eps),
    nn.GELU: lambda _: _gelu,
}
