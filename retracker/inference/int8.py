"""The backbone's convolutions in 8-bit integers, which x86 processors compute two to four times as fast.

Weights are quantised once for each output channel, activations anew for each frame. So nothing is
calibrated, and no frame is clipped, however dark or bright it is.
"""

from copy import deepcopy
from functools import cache
from itertools import pairwise
from typing import Any, cast

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn.utils import fuse_conv_bn_eval

from retracker.inference.frames import Size

MAX_WEIGHT = 63  # 7 bits: without VNNI, two products of a weight and an activation must fit in 16
MIN_PRODUCTS = 100  # for each output: with fewer, quantising takes longer than it saves
TINY = 1e-12  # range of what is zero everywhere


@cache
def int8_available() -> bool:
    """Whether this CPU and this build of torch have fast 8-bit convolutions."""
    if torch.backends.cpu.get_cpu_capability() not in ("AVX2", "AVX512"):
        return False
    conv = nn.Conv2d(16, 16, 3, bias=False, device="meta")  # there it draws no random numbers
    conv.weight = nn.Parameter(torch.ones(16, 16, 3, 3, device="cpu"))
    try:  # oneDNN's operators are not part of torch's stable interface
        Int8Conv(conv)(torch.ones(1, 16, 4, 4, device="cpu"))
    except (AttributeError, RuntimeError):
        return False
    return True


def int8_compiles() -> bool:
    """Whether this torch is new enough to compile them, with scales that change from frame to frame."""
    return hasattr(torch.ops.onednn, "qconv_pointwise")


def resize_int8(frame: UInt8[Tensor, "3 H W"], sizes: set[Size]) -> dict[Size, Tensor]:
    """A frame at several sizes: ``frames.resize`` to within one grey level, in a fifth of the time."""
    pixels = frame.permute(1, 2, 0)
    if not pixels.is_contiguous():
        pixels = torch.stack(frame.unbind(), dim=-1)  # faster than contiguous()
    image = pixels[None].permute(0, 3, 1, 2)
    return {size: F.interpolate(image, size, mode="bilinear", antialias=True)[0] for size in sizes}


def quantised(backbone: nn.Module) -> nn.Module:
    """A copy for inference."""
    backbone = deepcopy(backbone).eval()
    for module in list(backbone.modules()):
        for (name, conv), (next_name, norm) in pairwise(list(module.named_children())):
            if isinstance(module, nn.Sequential) and (type(conv), type(norm)) == (nn.Conv2d, nn.BatchNorm2d):
                setattr(module, name, fuse_conv_bn_eval(cast(nn.Conv2d, conv), cast(nn.BatchNorm2d, norm)))
                setattr(module, next_name, nn.Identity())
        for name, conv in list(module.named_children()):
            if type(conv) is nn.Conv2d and conv.padding_mode == "zeros" and isinstance(conv.padding, tuple):
                setattr(module, name, _fastest(conv))
    return backbone


def _fastest(conv: nn.Conv2d) -> nn.Module:
    if conv.weight[0].numel() >= MIN_PRODUCTS:
        return Int8Conv(conv)
    tiled = conv.kernel_size == conv.stride and (conv.padding, conv.dilation, conv.groups) == (
        (0, 0),
        (1, 1),
        1,
    )
    return TileProduct(conv) if tiled else conv


class TileProduct(nn.Module):
    """A convolution whose stride is its size, as a matrix product: for few channels that is faster."""

    def __init__(self, conv: nn.Conv2d) -> None:
        super().__init__()
        self.size, self.bias = conv.kernel_size, conv.bias
        self.weight = conv.weight.detach().permute(0, 2, 3, 1).flatten(1)

    def forward(self, x: Float[Tensor, "B C H W"]) -> Float[Tensor, "B D h w"]:
        down, across = self.size
        tiles = x.unfold(2, down, down).unfold(3, across, across).movedim(1, -1).flatten(3)
        return F.linear(tiles, self.weight, self.bias).movedim(-1, 1)


class Int8Conv(nn.Module):
    """A convolution with zero padding, from floats to floats."""

    def __init__(self, conv: nn.Conv2d) -> None:
        super().__init__()
        weight = conv.weight.detach()
        self.scale = weight.abs().amax((1, 2, 3)).clamp(min=TINY) / MAX_WEIGHT
        self.zero = torch.zeros(len(weight), dtype=torch.long, device=weight.device)
        self.bias = None if conv.bias is None else conv.bias.detach()
        self.geometry = list(conv.stride), list(conv.padding), list(conv.dilation), conv.groups
        self.integers = (weight / self.scale[:, None, None, None]).round().to(torch.int8)
        self._pack()

    def _pack(self) -> None:
        """Lay the weights out as oneDNN likes them; the input's shape is only a hint."""
        shape = [1, self.integers.shape[1] * self.geometry[3], 64, 64]
        self.packed = torch.ops.onednn.qconv_prepack(self.integers, self.scale, 1.0, 0, *self.geometry, shape)

    def forward(self, x: Float[Tensor, "B C H W"]) -> Float[Tensor, "B D h w"]:
        weights = self.packed, self.scale, self.zero, self.bias, *self.geometry
        output: tuple = 1.0, 0, torch.float32, "none", [], ""  # scale, zero point, type; no activation
        if torch.compiler.is_compiling():
            return torch.ops.onednn.qconv_pointwise.tensor(*_quantise_in_graph(x), *weights, *output)
        return torch.ops.onednn.qconv2d_pointwise(*_quantise(x), *weights, *output)

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"packed": None}  # oneDNN's tensors can be neither copied nor pickled

    def __setstate__(self, state: dict[str, Any]) -> None:
        super().__setstate__(state)
        self._pack()


def _quantise(x: Float[Tensor, "B C H W"]) -> tuple[UInt8[Tensor, "B C H W"], float, int]:
    """Integers over the whole range of the values and zero; their step, and the one that stands for zero."""
    # NumPy's views: each of torch's lets go of the GIL, and the thread that tracks would keep it a while.
    cells = np.ascontiguousarray(x.numpy().transpose(0, 2, 3, 1))
    flat = cells.reshape(-1, cells[0, 0].size)
    least, most, *_ = cv2.minMaxLoc(flat)
    step = (max(most, TINY) - min(least, 0.0)) / 255
    zero = round(-min(least, 0.0) / step)
    rounded = cv2.convertScaleAbs(flat, alpha=1 / step, beta=zero)  # in one pass, where torch takes four
    return torch.from_numpy(rounded.reshape(cells.shape).transpose(0, 3, 1, 2)), step, zero


def _quantise_in_graph(x: Float[Tensor, "B C H W"]) -> tuple[Tensor, Tensor, Tensor]:
    least = x.amin().clamp(max=0)
    step = (x.amax().clamp(min=TINY) - least) / 255
    zero = (-least / step).round()
    integers = (x * step.reciprocal() + zero).round().clamp(0, 255).byte()
    return integers.contiguous(memory_format=torch.channels_last), step, zero.int()
