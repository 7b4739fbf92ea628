"""What a spot looks like, and the windows in which ``models/spotter.py`` looks for it.

A spot is a query that differs from its surroundings on nearly all sides. Pixels are those of the colour image
at the finest size; images stay in bytes on the CPU, and only small parts of them are read.
"""

from dataclasses import dataclass
from math import tau
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.geometry.coords import constant
from retracker.tracking.flow import GridFlow
from retracker.types import TensorStruct

Colours = UInt8[Tensor, "H W 3"]

RADII = tuple(1.5 * 2 ** (step / 2) for step in range(9))  # pixels: 1.5 to 24
CORE, RIM, OUTSKIRTS = 0.55, 1.7, 3.5  # radii of circles: inside a spot, just outside, and well clear of it
NUM_DIRECTIONS = 12
TOUCHING = 2  # directions in which something of its own colour may touch a spot: a hand, a line, a tail
OFF_CENTRE = 0.6  # radii by which a click may miss the centre
CELLS_PER_RADIUS = 1.5
MIN_CELL = 1.75  # pixels: with finer cells the smallest spots would outrun their windows
COLOUR_GAIN, CHANGE_GAIN = 1.5, 4.0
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


def describe(image: Colours, xy: Float[Tensor, "N 2"]) -> SpotLooks:
    """Of the discs that hold each point, the one that stands out most."""
    shifts = torch.cat([torch.zeros(1, 2), OFF_CENTRE * directions()[::2]])
    radius = torch.tensor(RADII).repeat_interleave(len(shifts))  # D discs
    offset = radius[:, None] * shifts.repeat(len(RADII), 1)
    centres = xy[:, None] - offset  # N D 2
    core = circle(image, centres, CORE * radius, step=2)
    rim = circle(image, centres, RIM * radius)
    colour = core.mean(-2)
    contrast = colour - rim.mean(-2)
    isolation = stands_out(core, rim, contrast)

    best = isolation.argmax(1)
    points = torch.arange(len(xy))
    return SpotLooks(
        colour=colour[points, best],
        contrast=contrast[points, best],
        radius=radius[best],
        offset=offset[best],
        isolation=isolation[points, best],
    )


def stands_out(
    core: Float[Tensor, "*N I 3"], rim: Float[Tensor, "*N O 3"], contrast: Float[Tensor, "*N 3"]
) -> Float[Tensor, "*N"]:
    """By how much the colours of a core exceed nearly all of those around it, along ``contrast``."""
    axis = (contrast / contrast.norm(dim=-1, keepdim=True).clamp(min=1))[..., None, :]
    inside = (core * axis).sum(-1)
    outside = (rim * axis).sum(-1).topk(1 + TOUCHING).values[..., -1]
    return (inside.mean(-1) + inside.amin(-1)) / 2 - outside


def presence(image: Colours, centres: Float[Tensor, "N 2"], looks: SpotLooks) -> Float[Tensor, " N"]:
    """How much of each spot is at ``centres``: 1 as at its query, 0 or less on even ground."""
    core = circle(image, centres, CORE * looks.radius, step=2)
    rim = circle(image, centres, RIM * looks.radius)
    return stands_out(core, rim, looks.contrast) / looks.isolation.clamp(min=1)


def change(
    frames: FramePair, centres: Float[Tensor, "N 2"], looks: SpotLooks
) -> tuple[Float[Tensor, " N"], Float[Tensor, " N"]]:
    """How much a spot's place in the first frame has changed in the second, and how much the ground around.

    Both are shares of the spot's contrast.
    """
    before, after, camera = frames
    scale = looks.contrast.norm(dim=-1).clamp(min=MIN_CONTRAST)

    def on_circle(radius: Tensor) -> Tensor:
        return (circle(after, centres + camera, radius) - circle(before, centres, radius)).norm(dim=-1)

    own = on_circle(CORE * looks.radius).mean(-1)
    around = on_circle(OUTSKIRTS * looks.radius).median(-1).values
    return own / scale, around / scale


def cut_planes(
    frames: FramePair, centre: Float[Tensor, "2"], look: SpotLooks, side: int
) -> Float[Tensor, "C S S"]:
    """The window around one spot in two frames, in units of its contrast and relative to its colour."""
    cell = float(look.cell)
    before = crop(frames.before, (centre - frames.camera).numpy(), cell, side)
    after = crop(frames.after, centre.numpy(), cell, side)
    colour = look.colour.numpy()
    contrast = look.contrast.numpy()
    length = max(float(np.linalg.norm(contrast)), 1.0)

    # Turn the colours so that the first axis lies along the contrast.
    axes = np.linalg.qr(contrast[:, None], mode="complete")[0].T
    axes = axes * np.copysign(1, axes[0] @ contrast) / max(length, MIN_CONTRAST)
    matrix = np.column_stack([axes, -axes @ colour])
    after, before = (cv2.transform(cells, matrix) for cells in (after, before))
    # A blurred spot changes a pixel but little.
    parts = [
        cv2.split(x) for x in (COLOUR_GAIN * after, COLOUR_GAIN * before, CHANGE_GAIN * (after - before))
    ]
    along = [first for first, _, _ in parts]
    across = [cv2.magnitude(second, third) for _, second, third in parts]
    planes = torch.from_numpy(np.stack(along + across))
    return (
        planes + (planes * planes + 1).sqrt()
    ).log()  # asinh, of which torch's own is several times slower


def camera_motion(flow: GridFlow | None) -> Float[Tensor, "2"]:
    """The median of the flow where it is consistent, in pixels of the working size."""
    if flow is None:
        return torch.zeros(2)
    motion = flow.motion[flow.weight > 0].cpu()
    return motion.median(0).values if len(motion) else torch.zeros(2)


def crop(
    image: Colours, centre: Float[np.ndarray, "2"], cell: float, side: int
) -> Float[np.ndarray, "S S 3"]:
    """Square cells around ``centre``, each the mean of four samples; the border repeats."""
    x, y = centre - cell * side / 2 + cell / 4 - 0.5  # OpenCV counts from the first pixel's centre
    to_image = np.array([[cell / 2, 0, x], [0, cell / 2, y]])
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    samples = cv2.warpAffine(image.numpy(), to_image, (2 * side, 2 * side), None, flags, cv2.BORDER_REPLICATE)
    return cv2.resize(samples, (side, side), interpolation=cv2.INTER_AREA).astype(np.float32)


def circle(
    image: Colours, centres: Float[Tensor, "*N 2"], radius: Float[Tensor, "..."], step: int = 1
) -> Float[Tensor, "*N P 3"]:
    """The pixels in every ``step``-th direction on a circle around each centre; the border repeats."""
    places = (centres[..., None, :] + radius[..., None, None] * directions()[::step]).numpy()
    height, width = image.shape[:2]
    columns = places[..., 0].clip(0, width - 1).astype(np.intp)
    rows = places[..., 1].clip(0, height - 1).astype(np.intp)
    pixels = image.numpy().reshape(-1, 3).take(rows * width + columns, axis=0)
    return torch.from_numpy(pixels.astype(np.float32))


@constant
def directions() -> Float[Tensor, "P 2"]:
    angles = torch.arange(NUM_DIRECTIONS, dtype=torch.float32) * (tau / NUM_DIRECTIONS)
    return torch.stack([angles.cos(), angles.sin()], dim=-1)
