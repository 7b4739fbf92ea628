"""The backbone's convolutions in 8-bit integers, which x86 processors compute two to four times as fast.

Weights are quantised once for each output channel, activations anew for each frame. So nothing is
calibrated, and no frame is clipped, however dark or bright it is.
"""

from collections.abc import Callable
from copy import copy, deepcopy
from functools import cache, partial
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
from retracker.inference.sparse import encode_sparsely
from retracker.models.backbones.xfeat import XFeat
from retracker.models.descriptor import Unboosted
from retracker.models.tracker import ReTracker
from retracker.types import FeaturePyramid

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


def resize_int8(frame: UInt8[Tensor, "3 H W"], sizes: set[Size]) -> dict[Size, Tensor]:
    """A frame at several sizes: ``frames.resize`` to within one grey level, in a fifth of the time."""
    pixels = frame.permute(1, 2, 0)
    if not pixels.is_contiguous():
        pixels = torch.stack(frame.unbind(), dim=-1)  # faster than contiguous()
    image = pixels[None].permute(0, 3, 1, 2)
    return {size: F.interpolate(image, size, mode="bilinear", antialias=True)[0] for size in sizes}


def int8_encoder(net: ReTracker) -> Callable[..., FeaturePyramid]:
    """``net.encode`` for one frame, with a quantised copy of the backbone."""
    backbone = _quantised(net.backbone)
    only_refined = isinstance(net.descriptor, Unboosted) and net.coarse.level < len(net.backbone.channels) - 1
    if only_refined and isinstance(backbone, XFeat) and backbone.separate_fine:  # its finest level
        return partial(encode_sparsely, net, backbone)
    twin = copy(net)
    twin._modules = {**net._modules, "backbone": backbone}
    return partial(ReTracker.encode, twin)  # a compiled ``encode`` is bound to the other net


def _quantised(backbone: nn.Module) -> nn.Module:
    backbone = deepcopy(backbone).eval()
    for module in list(backbone.modules()):
        for (name, conv), (next_name, norm) in pairwise(list(module.named_children())):
            if isinstance(module, nn.Sequential) and (type(conv), type(norm)) == (nn.Conv2d, nn.BatchNorm2d):
                setattr(module, name, fuse_conv_bn_eval(cast(nn.Conv2d, conv), cast(nn.BatchNorm2d, norm)))
                setattr(module, next_name, nn.Identity())
        for name, conv in list(module.named_children()):
            plain = (
                type(conv) is nn.Conv2d
                and conv.padding_mode == "zeros"
                and conv.padding not in ("same", "valid")
            )
            if plain and isinstance(conv, nn.Conv2d) and conv.weight[0].numel() >= MIN_PRODUCTS:
                setattr(module, name, Int8Conv(conv))
    return backbone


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
        self.packed: dict[tuple, Tensor] = {}  # in the layout that oneDNN likes for each kind of input

    def forward(self, x: Float[Tensor, "B C H W"]) -> Float[Tensor, "B D h w"]:
        # NumPy's views: each of torch's lets go of the GIL, and the thread that tracks would keep it a while.
        cells = np.ascontiguousarray(
            (x if x.dtype == torch.float32 else x.float()).numpy().transpose(0, 2, 3, 1)
        )
        flat = cells.reshape(-1, cells[0, 0].size)
        least, most, *_ = cv2.minMaxLoc(flat)
        step = (max(most, TINY) - min(least, 0.0)) / 255
        zero = round(-min(least, 0.0) / step)
        # OpenCV scales, rounds and saturates in one pass, torch in four.
        rounded = cv2.convertScaleAbs(flat, alpha=1 / step, beta=zero)
        integers = torch.from_numpy(rounded.reshape(cells.shape).transpose(0, 3, 1, 2))
        kind = x.shape, zero > 0
        if kind not in self.packed:
            pack = torch.ops.onednn.qconv_prepack
            self.packed[kind] = pack(self.integers, self.scale, step, zero, *self.geometry, list(x.shape))
        weights = self.packed[kind], self.scale, self.zero, self.bias
        output: tuple = 1.0, 0, torch.float32, "none", [], ""  # scale, zero point, type; no activation
        return torch.ops.onednn.qconv2d_pointwise(integers, step, zero, *weights, *self.geometry, *output)

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"packed": {}}  # oneDNN's tensors can be neither copied nor pickled
