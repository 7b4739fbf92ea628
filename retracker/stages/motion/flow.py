"""The optical flow of a fixed grid, by pyramidal Lucas-Kanade (Bouguet 2000)."""

from dataclasses import dataclass

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.geometry.coords import constant, tile_centres
from retracker.media.resizing import Size
from retracker.stages import ops
from retracker.stages.motion.settings import FlowConfig
from retracker.types import TensorStruct

SIDE = 20  # cells of the grid along each side of the frame
WINDOW = 16  # pixels a side; the CPU's kernel is for this size, a row of which fills a vector
LEVELS = 5  # sizes of the frames, at most
ROUNDS = 10  # steps at each size, at most
BORDER = WINDOW + 2  # pixels around a level: a window may begin outside it
SHORTEST_STEP = 0.03  # pixels


@dataclass(frozen=True, kw_only=True)
class GridFlow(TensorStruct):
    """The optical flow that ends in the centres of the grid's cells, row by row."""

    start: Float[Tensor, "K 2"]  # in the previous frame
    motion: Float[Tensor, "K 2"]
    weight: Float[Tensor, " K"]  # from 0 to 1: how consistent it is in both directions
    size: Size


def grid_flow(
    previous: UInt8[Tensor, "H W"], current: UInt8[Tensor, "H W"], config: FlowConfig = FlowConfig()
) -> GridFlow:
    """Between two grey frames; where it fails, no motion of weight 0."""
    size = current.shape[0], current.shape[1]
    if previous.shape != current.shape:
        raise ValueError(f"expected two frames of equal shapes, got {tuple(previous.shape)} and {size}")
    solver = ops.FlowSolver(WINDOW, BORDER, ROUNDS, SHORTEST_STEP, config.min_texture)
    before = pyramid(previous)
    after = pyramid(current)
    centres = cell_centres(*size, current.device)
    with torch.autocast(current.device.type, enabled=False):  # half precision cannot tell a tenth of a pixel
        start = ops.lucas_kanade(after, before, centres, solver)
        end = ops.lucas_kanade(before, after, start, solver)
    squared_error = (end - centres).square().sum(-1)

    valid = squared_error < config.max_cycle_error**2
    valid = valid & (valid.float().mean() > config.min_valid_share)
    motion = torch.where(valid[:, None], centres - start, 0.0)
    weight = torch.where(valid, (1 + squared_error) ** -2, 0.0)  # Geman-McClure
    return GridFlow(start=centres - motion, motion=motion, weight=weight, size=size)


@constant
def cell_centres(height: int, width: int, device: torch.device) -> Float[Tensor, "K 2"]:
    return tile_centres((height, width), SIDE, SIDE).flatten(0, 1).to(device)


def pyramid(image: UInt8[Tensor, "H W"]) -> list[Tensor]:
    """An image and its halvings, until a side has room for no more than two windows."""
    shortest = min(image.shape)
    num_halvings = sum(shortest > 2 * WINDOW * 2**level for level in range(LEVELS - 1))
    return list(ops.image_pyramid(image, 1 + num_halvings, BORDER))
