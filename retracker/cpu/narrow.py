"""Convolutions to a few channels, as the spotter's: in floats, as rounding would cost more than it saves."""

from functools import cached_property
from typing import Any

import numpy as np
from torch import Tensor, nn

from retracker.cpu import maps
from retracker.cpu.gemm import Pair, multiples, panels_of
from retracker.cpu.jit import Array, array, expect, jit
from retracker.cpu.layers import bias_of, leaves
from retracker.cpu.simd import BLOCK, LANES, add_multiples, at_least, block_of, for_each_row, load, store


def narrow_layers(module: nn.Module) -> NarrowLayers | None:
    """Convolutions to at most ``LANES`` channels that keep the image's size, with a ReLU between each two.

    A last ReLU may follow.
    """
    layers = leaves(module)
    fits = all(map(_is_narrow, layers[::2])) and all(type(layer) is nn.ReLU for layer in layers[1::2])
    return NarrowLayers(layers) if layers and fits else None


def _is_narrow(layer: Any) -> bool:
    if type(layer) is not nn.Conv2d or layer.out_channels > LANES:
        return False
    reach = tuple(
        apart * (size - 1) / 2 for apart, size in zip(layer.dilation, layer.kernel_size, strict=True)
    )
    return (layer.padding_mode, layer.groups, layer.stride, layer.padding) == ("zeros", 1, (1, 1), reach)


class NarrowLayers:
    """The layers that ``narrow_layers`` accepts."""

    def __init__(self, layers: list[Any]) -> None:
        self.layers = layers

    def __call__(self, x: Tensor) -> Tensor:
        image = maps.cells_of(x)
        for index, (conv, panel) in enumerate(zip(self.layers[::2], self.panels, strict=True)):
            expect(image.shape[2] == conv.in_channels, "a convolution and its image")
            least = 0.0 if 2 * index + 1 < len(self.layers) else -np.inf
            padded = _pad(image, conv.padding) if any(conv.padding) else image
            out = np.empty((*image.shape[:2], LANES), np.float32)
            _convolve(padded, panel, conv.kernel_size, conv.dilation, least, out)
            image = np.ascontiguousarray(out[..., : conv.out_channels])
        return maps.map_of(image)

    @cached_property
    def panels(self) -> list[Array]:
        return [
            panels_of(array(conv.weight.permute(2, 3, 1, 0).flatten(0, 2)), bias_of(conv.weight, conv.bias))[
                0
            ]
            for conv in self.layers[::2]
        ]


def _pad(image: Array, padding: Pair) -> Array:
    """With zeros; ``np.pad`` takes several times as long."""
    height, width, channels = image.shape
    down, across = padding
    padded = np.zeros((height + 2 * down, width + 2 * across, channels), np.float32)
    padded[down : down + height, across : across + width] = image
    return padded


@jit
def _convolve(padded: Array, panel: Array, size: Pair, dilation: Pair, least: float, out: Array) -> None:
    """A block of cells at once; beyond the end of a row its last one is computed again."""
    _, width, channels = padded.shape
    rows, columns, _ = out.shape
    starts = multiples(columns, channels)
    for row in range(rows):
        for left in range(0, columns, BLOCK):
            block = block_of(starts, left, 1, columns - 1)
            sums = for_each_row(load(panel, (len(panel) - 1) * LANES))
            for i in range(size[0]):
                for j in range(size[1]):
                    start = ((row + i * dilation[0]) * width + j * dilation[1]) * channels
                    for k in range(channels):
                        lanes = load(panel, ((i * size[1] + j) * channels + k) * LANES)
                        sums = add_multiples(sums, lanes, padded, block, start + k)
            for n in range(BLOCK):
                store(out, (row * columns + min(left + n, columns - 1)) * LANES, at_least(sums[n], least))
