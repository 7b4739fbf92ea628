"""What a spot looks like, and the windows in which the spotter looks for it.

A spot is a query that differs from its surroundings on nearly all sides. Pixels are those of the colour image
at the finest size; images stay in bytes, and only small parts of them are read.
"""

from dataclasses import dataclass
from math import tau
from typing import NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.geometry.coords import constant, vector
from retracker.stages import ops
from retracker.stages.motion.flow import GridFlow
from retracker.types import TensorStruct

Colours = UInt8[Tensor, "H W 3"]

RADII = tuple(1.5 * 2 ** (step / 2) for step in range(9))  # pixels: 1.5 to 24
CORE, RIM, OUTSKIRTS = 0.55, 1.7, 3.5  # radii of circles: inside a spot, just outside, and well clear of it
NUM_DIRECTIONS = 12
TOUCHING = 2  # directions in which something of its own colour may touch a spot: a hand, a line, a tail
OFF_CENTRE = 0.6  # radii by which a click may miss the centre
CELLS_PER_RADIUS = 1.5
MIN_CELL = 1.75  # pixels: with finer cells the smallest spots would outrun their windows
COLOUR_GAIN, CHANGE_GAIN = 1.5, 4.0  # a blurred spot changes a pixel but little
MIN_CONTRAST = 20.0  # length in RGB by which windows are divided, at least: noise must stay small


class FramePair(NamedTuple):
    """Two successive frames."""

    before: Colours
    after: Colours
    camera: Float[Tensor, "2"]  # how far the ground has moved between them


@dataclass(frozen=True, kw_only=True)
class SpotLooks(TensorStruct):
    """Each point as a disc of one colour on a ground of another."""

    colour: Float[Tensor, "*N 3"]
    contrast: Float[Tensor, "*N 3"]  # the colour less the ground's
    radius: Float[Tensor, "*N"]
    offset: Float[Tensor, "*N 2"]  # from the disc's centre to the point
    isolation: Float[Tensor, "*N"]  # by how much it stands out on nearly all sides, as a length in RGB

    @property
    def cell(self) -> Float[Tensor, "*N"]:
        """The side of a window's cells in pixels."""
        return (self.radius / CELLS_PER_RADIUS).clamp(min=MIN_CELL)


@dataclass(frozen=True, kw_only=True)
class Change(TensorStruct):
    """How much a place has changed from one frame to the next, as a share of its spot's contrast."""

    own: Float[Tensor, " N"]  # within the spot's radius
    around: Float[Tensor, " N"]  # the ground well clear of it


def describe(image: Colours, xy: Float[Tensor, "N 2"]) -> SpotLooks:
    """Of the discs that hold each point, the one that stands out most."""
    radius, offset = discs(xy.device)
    centres = xy[:, None] - offset  # N D 2
    core, rim = core_and_rim(image, centres, radius)
    colour = core.mean(-2)
    contrast = colour - rim.mean(-2)
    isolation = ops.stands_out(core, rim, contrast, TOUCHING)

    best = isolation.argmax(1)
    points = torch.arange(len(xy), device=xy.device)
    return SpotLooks(
        colour=colour[points, best],
        contrast=contrast[points, best],
        radius=radius[best],
        offset=offset[best],
        isolation=isolation[points, best],
    )


def presence(image: Colours, centres: Float[Tensor, "N 2"], looks: SpotLooks) -> Float[Tensor, " N"]:
    """How much of each spot is at ``centres``: 1 as at its query, 0 or less on even ground."""
    core, rim = core_and_rim(image, centres, looks.radius)
    return ops.stands_out(core, rim, looks.contrast, TOUCHING) / looks.isolation.clamp(min=1)


def change(frames: FramePair, centres: Float[Tensor, "N 2"], looks: SpotLooks) -> Change:
    """How the places ``centres`` of the first frame have changed in the second."""
    before, after, camera = frames
    scale = looks.contrast.norm(dim=-1).clamp(min=MIN_CONTRAST)
    radii = vector(centres.device, CORE, OUTSKIRTS)[:, None] * looks.radius
    own, around = ops.circle_changes(before, after, centres, camera, radii, directions(centres.device))
    return Change(own=own.mean(-1) / scale, around=around.median(-1).values / scale)


def cut_planes(
    frames: FramePair, centres: Float[Tensor, "N 2"], looks: SpotLooks, side: int
) -> Float[Tensor, "N C S S"]:
    """The window around each spot in two frames, in units of its contrast and relative to its colour."""
    cell = looks.cell
    after = ops.crop_cells(frames.after, centres, cell, side)
    before = ops.crop_cells(frames.before, centres - frames.camera, cell, side)
    length = looks.contrast.norm(dim=1, keepdim=True)
    gains = vector(centres.device, COLOUR_GAIN, COLOUR_GAIN, CHANGE_GAIN) / length.clamp(min=MIN_CONTRAST)
    return ops.colour_planes(after, before, looks.colour, looks.contrast / length.clamp(min=1e-6), gains)


def camera_motion(flow: GridFlow) -> Float[Tensor, "2"]:
    """The median of the flow where it is consistent, in pixels of the working size; 0 if it is nowhere."""
    motion = torch.where(flow.weight[:, None] > 0, flow.motion, torch.nan)
    return motion.nanmedian(0).values.nan_to_num()


def core_and_rim(
    image: Colours, centres: Float[Tensor, "*N 2"], radius: Float[Tensor, "..."]
) -> tuple[Float[Tensor, "*N I 3"], Float[Tensor, "*N O 3"]]:
    """The pixels inside discs, in every other direction, and those just outside them."""
    radii = radius[..., None] * vector(centres.device, CORE, RIM)
    twice = centres[..., None, :].expand(*centres.shape[:-1], 2, 2)
    core, rim = circle(image, twice, radii).unbind(-3)
    return core[..., ::2, :], rim


def circle(
    image: Colours, centres: Float[Tensor, "*N 2"], radius: Float[Tensor, "..."]
) -> Float[Tensor, "*N P 3"]:
    """The pixels in every direction on a circle around each centre; the border repeats."""
    return ops.read_circles(image, centres, radius, directions(centres.device))


@constant
def discs(device: torch.device) -> tuple[Float[Tensor, " D"], Float[Tensor, "D 2"]]:
    """The radii of the discs that a point may lie in, and the offsets from their centres to the point."""
    shifts = F.pad(OFF_CENTRE * directions(device)[::2], (0, 0, 1, 0))
    radius = vector(device, *RADII).repeat_interleave(len(shifts))
    return radius, radius[:, None] * shifts.repeat(len(RADII), 1)


@constant
def directions(device: torch.device) -> Float[Tensor, "P 2"]:
    """Computed by the CPU for all devices: their last bits decide which pixels are read."""
    angles = torch.arange(NUM_DIRECTIONS, dtype=torch.float32) * (tau / NUM_DIRECTIONS)
    return torch.stack([angles.cos(), angles.sin()], dim=-1).to(device)
