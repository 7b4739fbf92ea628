"""XFeat's finest level, computed only where points read it: a hundred points read a tenth of its cells."""

from dataclasses import replace
from functools import partial
from typing import Any

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float, Int, UInt8
from torch import Tensor

from retracker.inference.kernels import Array, kernel
from retracker.models.backbones.backbone import MIN_NORM, pad_to_multiple
from retracker.models.backbones.xfeat import NORM_EPSILON, STRIDE, XFeat
from retracker.models.tracker import ReTracker
from retracker.types import FeaturePyramid, SparseLevel

MARGIN = 4  # px around a window of cells that the two layers of ``XFeat.fine`` look at


def encode_sparsely(
    net: ReTracker,
    backbone: XFeat,
    images: UInt8[Tensor, "1 3 H W"],
    larger: UInt8[Tensor, "1 3 h w"] | None = None,
    zoom: float = 1.0,
) -> FeaturePyramid:
    """``net.encode`` of one frame on the CPU, up to rounding; ``backbone`` computes the coarser levels."""
    pixels = images[0].permute(1, 2, 0).contiguous()
    grey = cv2.transform(pixels.float().numpy(), np.full((1, 3), 1 / 3))
    mean, deviation = (x.item() for x in cv2.meanStdDev(grey))
    gain = (deviation**2 + NORM_EPSILON * 255**2) ** -0.5
    padded = pad_to_multiple((torch.from_numpy(grey)[None, None] - mean) * gain, STRIDE)
    origin, size = torch.zeros(1, dtype=torch.long), padded.shape[-2:]
    (image,) = _crops(pixels, origin, origin, *size, mean, gain)
    pyramid = backbone.pyramid(backbone.maps(image.permute(0, 3, 1, 2), padded), images)

    if larger is not None:
        pixels, size = larger[0].permute(1, 2, 0).contiguous(), larger.shape[-2:]
    cells = partial(_fine_cells, net.backbone.fine, pixels, [(side + 1) // 2 for side in size], mean, gain)
    stride, offset = backbone.strides[-1] / zoom, backbone.offsets[-1] / zoom
    fine = SparseLevel(map=pixels.permute(2, 0, 1)[None], stride=stride, offset=offset, cells=cells)
    pyramid = replace(pyramid, levels=(*pyramid.levels, fine))
    return replace(pyramid, matching=net.coarse.encode(pyramid))


@torch.no_grad()
def _fine_cells(
    layers: Any,
    pixels: UInt8[Tensor, "H W 3"],
    size: list[int],
    mean: float,
    gain: float,
    rows: Int[Tensor, "1 N side"],
    columns: Int[Tensor, "1 N side"],
) -> Float[Tensor, "1 N side side C"]:
    """The cells in consecutive rows and columns of a map of ``size``; beyond it, its border is repeated."""
    side, (first, _, second) = rows.shape[-1], layers
    row, column = (x[0].clamp(0, count - 1) for x, count in zip((rows, columns), size, strict=True))
    top, left, crop = row[:, :1], column[:, :1], 2 * (side + MARGIN)
    (crops,) = _crops(pixels, 2 * top[:, 0] - MARGIN, 2 * left[:, 0] - MARGIN, crop, crop, mean, gain)
    hidden = F.conv2d(crops.permute(0, 3, 1, 2), first.weight, first.bias, stride=2).relu_()
    # The second layer pads the map with zeros.
    down, across = (x + torch.arange(-1, side + 1) for x in (top, left))
    down, across = ((x >= 0) & (x < count) for x, count in zip((down, across), size, strict=True))
    hidden.mul_((down[:, :, None] & across[:, None])[:, None].to(hidden.dtype))
    cells = F.conv2d(hidden, second.weight, second.bias).permute(0, 2, 3, 1).float()
    index = (torch.arange(len(row))[:, None] * side + row - top)[..., None] * side + (column - left)[:, None]
    cells = cells.flatten(0, 2).index_select(0, index.flatten())
    return F.normalize(cells, dim=-1, eps=MIN_NORM).view(1, len(row), side, side, -1)


@kernel
def _crops(
    pixels: Array, top: Array, left: Array, height: int, width: int, mean: float, gain: float
) -> tuple[Array]:
    """Standardised crops (N height width 3) of an image (H W 3); zero outside of it."""
    crops = np.zeros((len(top), height, width, 3), np.float32)
    offset, factor = np.float32(mean), np.float32(gain)
    for n in range(len(top)):
        start, end = max(0, left[n]), min(pixels.shape[1], left[n] + width)
        for y in range(max(0, top[n]), min(len(pixels), top[n] + height)):
            line, out = pixels[y, start:end].ravel(), crops[n, y - top[n]].ravel()[3 * (start - left[n]) :]
            for i in range(len(line)):
                out[i] = (np.float32(line[i]) - offset) * factor
    return (crops,)
