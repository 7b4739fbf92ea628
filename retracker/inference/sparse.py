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

from retracker.models.backbones.backbone import MIN_NORM, pad_to_multiple
from retracker.models.backbones.xfeat import NORM_EPSILON, STRIDE, XFeat
from retracker.models.tracker import ReTracker
from retracker.types import FeaturePyramid, SparseLevel

MARGIN = 4  # px around a window of cells that the two layers of ``XFeat.fine`` look at
BORDER = 2  # px of zeros around the image, so that whatever is read beyond it is zero


def encode_sparsely(
    net: ReTracker,
    backbone: XFeat,
    images: UInt8[Tensor, "1 3 H W"],
    larger: UInt8[Tensor, "1 3 h w"] | None = None,
    zoom: float = 1.0,
) -> FeaturePyramid:
    """``net.encode`` of one frame on the CPU, up to rounding; ``backbone`` computes the coarser levels."""
    pixels = np.ascontiguousarray(images.numpy()[0].transpose(1, 2, 0))
    grey = cv2.transform(pixels.astype(np.float32), np.full((1, 3), 1 / 3))
    mean, deviation = (x.item() for x in cv2.meanStdDev(grey))
    gain = (deviation**2 + NORM_EPSILON * 255**2) ** -0.5
    padded = pad_to_multiple(torch.from_numpy((grey[None, None] - mean) * gain), STRIDE)
    table, size = (np.arange(256, dtype=np.float32) - mean) * gain, list(padded.shape[-2:])
    pyramid = backbone.pyramid(backbone.maps(_look_up(table, images, size, 0), padded), images)

    if larger is not None:
        images, size = larger, [side + side % 2 for side in larger.shape[-2:]]
    fine = SparseLevel(
        map=_look_up(table, images, size, BORDER),
        stride=backbone.strides[-1] / zoom,
        offset=backbone.offsets[-1] / zoom,
        cells=partial(_fine_cells, net.backbone.fine),
    )
    pyramid = replace(pyramid, levels=(*pyramid.levels, fine))
    return replace(pyramid, matching=net.coarse.encode(pyramid))


def _look_up(
    table: np.ndarray, images: UInt8[Tensor, "1 3 H W"], size: list[int], border: int
) -> Float[Tensor, "1 3 h w"]:
    """The table's entry for each value of an image; zeros fill it up to ``size``, and add a border."""
    height, width = images.shape[-2:]
    found = np.zeros((size[0] + 2 * border, size[1] + 2 * border, 3), np.float32)
    pixels = np.ascontiguousarray(images.numpy()[0].transpose(1, 2, 0))
    cv2.LUT(pixels, table, dst=found[border : border + height, border : border + width])
    return torch.from_numpy(found.transpose(2, 0, 1)[None])


@torch.no_grad()
def _fine_cells(
    layers: Any,
    image: Float[Tensor, "1 3 H W"],
    rows: Int[Tensor, "1 N side"],
    columns: Int[Tensor, "1 N side"],
) -> Float[Tensor, "1 N side side C"]:
    """The cells in consecutive rows and columns of the finest map; beyond it, its border is repeated."""
    (count, side), (first, _, second) = rows.shape[1:], layers
    height, width = image.shape[-2:]
    last_row, last_column = height // 2 - BORDER - 1, width // 2 - BORDER - 1
    row, column = rows[0].clamp(0, last_row), columns[0].clamp(0, last_column)
    top, left = row[:, :1], column[:, :1]
    # Pixels are read two at a time, which halves the time.
    pairs = image[0].permute(1, 2, 0).reshape(-1, 6)
    y = (2 * top + torch.arange(BORDER - MARGIN, 2 * side + BORDER + MARGIN)).clamp(0, height - 1)
    x = (left + torch.arange(side + MARGIN) - (MARGIN - BORDER) // 2).clamp(0, width // 2 - 1)
    crops = pairs.index_select(0, (y[:, :, None] * (width // 2) + x[:, None]).flatten())
    crops = crops.view(count, y.shape[1], -1, 3).permute(0, 3, 1, 2)
    hidden = F.conv2d(crops, first.weight, first.bias, stride=2).relu_()
    # The second layer pads the map with zeros.
    y, x = top + torch.arange(-1, side + 1), left + torch.arange(-1, side + 1)
    inside = ((y >= 0) & (y <= last_row))[:, :, None] & ((x >= 0) & (x <= last_column))[:, None]
    hidden.mul_(inside[:, None].to(hidden.dtype))
    cells = F.conv2d(hidden, second.weight, second.bias).permute(0, 2, 3, 1).float()
    down, across = (row - top).clamp(0, side - 1), (column - left).clamp(0, side - 1)  # also those of NaN
    index = (torch.arange(count)[:, None] * side + down)[..., None] * side + across[:, None]
    cells = cells.flatten(0, 2).index_select(0, index.flatten())
    return F.normalize(cells, dim=-1, eps=MIN_NORM).view(1, count, side, side, -1)
