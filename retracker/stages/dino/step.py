"""On which frames DINOv2 runs, its references, and where its tokens move in the others.

All of it depends on the frames alone, so points stay independent. An extra reference does not put off the
next regular one: whoever starts at a regular reference gets the tokens of one who started earlier.
"""

from dataclasses import replace

import cv2
import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.geometry.coords import read_image, rescale, sample_image, tile_centres
from retracker.media.resizing import Size
from retracker.models import ops
from retracker.stages.dino.settings import DinoConfig
from retracker.stages.dino.state import DinoReference
from retracker.stages.motion.flow import SIDE, GridFlow, cell_centres
from retracker.types import FeatureLevel

WINDOW = 9  # pixels a side, over which noise and small errors of the flow average out


def advance(
    reference: DinoReference | None,
    image: UInt8[Tensor, "3 h w"],
    grey: UInt8[Tensor, "h w"],
    flow: GridFlow | None,
    config: DinoConfig,
) -> DinoReference:
    """The reference that serves a new frame: the last one while the ``flow`` explains it, else itself."""
    t = 0 if reference is None else reference.num_frames
    blurred = torch.from_numpy(cv2.blur(grey.numpy(), (WINDOW, WINDOW))).float()
    if reference is not None and t % config.every and flow is not None and flow.weight.any():
        displacement = extended(reference.displacement, flow)
        if changed_share(reference.blurred, blurred, displacement, config) <= config.max_changed_share:
            return replace(reference, displacement=displacement, latest=grey, num_frames=t + 1)
    return DinoReference(image=image, blurred=blurred, latest=grey, num_frames=t + 1)


def carry(
    reference: DinoReference, tokens: Float[Tensor, "1 C h w"], stride: float
) -> Float[Tensor, "1 C h w"]:
    """Move the reference's tokens, each of ``stride`` pixels a side, into the latest frame."""
    if reference.displacement is None:
        return tokens
    size = reference.latest.shape[0], reference.latest.shape[1]
    rows, columns = tokens.shape[-2:]
    padded_size = round(rows * stride), round(columns * stride)
    centres = tile_centres(padded_size, rows, columns).flatten(0, 1)
    origins = centres + between_cells(reference.displacement, size, centres)
    level = FeatureLevel(map=tokens.float(), stride=stride, offset=stride / 2)
    moved = ops.sample_patches(level, origins.to(tokens.device)[None], 0)
    return rearrange(moved, "b (h w) 1 c -> b c h w", h=rows)


def between_dino_references(frames: range, num_frames: int, every: int) -> range:
    """Some of a video's frames, with those from DINOv2's regular reference before them to that after them.

    Forward, the references are counted from the video's first frame, and backward from its last. Tracking
    these frames in either direction gives the tokens of the whole video.
    """
    return range(frames.start - frames.start % every, frames.stop + (num_frames - frames.stop) % every)


def blank_dino_reference(size: Size) -> DinoReference:
    """A black reference that has been carried: what the state looks like."""
    black = torch.zeros(3, *size, dtype=torch.uint8)
    reference = advance(None, black, black[0], None, DinoConfig())
    return replace(reference, displacement=torch.zeros(SIDE**2, 2))


def extended(displacement: Float[Tensor, "K 2"] | None, flow: GridFlow) -> Float[Tensor, "K 2"]:
    """The way back to the reference, from one frame later."""
    if displacement is None:
        return -flow.motion
    return between_cells(displacement, flow.size, flow.start) - flow.motion


def changed_share(
    then: Float[Tensor, "h w"],
    now: Float[Tensor, "h w"],
    displacement: Float[Tensor, "K 2"],
    config: DinoConfig,
) -> float:
    """The share of the flow's cells that differ from what it has brought there since the reference."""
    height, width = now.shape
    centres = cell_centres(height, width, now.device)
    difference = read_image(now, centres) - read_image(then, centres + displacement)
    return float((difference.abs() > config.changed_grey).float().mean())


def between_cells(values: Float[Tensor, "K 2"], size: Size, xy: Float[Tensor, "N 2"]) -> Float[Tensor, "N 2"]:
    """Interpolate the values of the flow's cells at some pixels of a frame of this size."""
    grid = rearrange(values, "(h w) c -> 1 c h w", h=SIDE)
    return sample_image(grid, rescale(xy, size, (SIDE, SIDE))[None])[0]
