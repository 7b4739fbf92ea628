"""Shapes before a camera: what a pixel shows, and where a point of a shape is seen in each frame.

The kernels find a point's place on its unit form, which stays the same. Its track is the projection of that
place, in float64, and it is visible where the ray through the track meets the same place.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import product

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.data.rays import cpu
from retracker.data.rays.kernels import (
    BEND,
    CELLS,
    CHANGE,
    DOME,
    LEVELS,
    NEAR,
    NEAREST,
    PHASE,
    POSE_SHAPE,
    SHEET,
    Geometry,
    shear,
)
from retracker.types import DenseFlow, TensorStruct

SAME_POINT = 0.01  # of a unit form: a ray that grazes it finds a point less exactly than others do
OUTLINE_REACH = 2.0  # of a sheet's outline from its centre, at most
CORNERS = np.array(list(product((-1.0, 1.0), repeat=3)))


@dataclass(frozen=True, kw_only=True)
class Material(TensorStruct):
    """Material points: each stays at (u, v, w) of a shape's unit form. On a sheet, w is 0."""

    surface: Int[Tensor, "*A"]  # the shape's number
    u: Float[Tensor, "*A"]
    v: Float[Tensor, "*A"]
    w: Float[Tensor, "*A"]


@dataclass(frozen=True, kw_only=True)
class Shot:
    """S shapes in F frames of a camera whose principal point is the image's centre."""

    forms: np.ndarray  # S of ``kernels.FORM``
    to_camera: Float[np.ndarray, "F S 3 4"]  # from each unit form
    bend: Float[np.ndarray, "F S 2"]  # these two as in a pose of ``kernels``
    phase: Float[np.ndarray, "F S 2"]
    focal: Float[np.ndarray, " F"]  # px
    height: int
    width: int
    textures: Sequence[UInt8[Tensor, "3 K K"]] = ()  # all of one size
    exposure: Float[np.ndarray, "2 F S 3 4"] | None = None  # ``to_camera`` when the shutter opens and closes

    def frames(self, chosen: Sequence[int]) -> Shot:
        """Some of the frames, without motion blur."""
        parts = {name: getattr(self, name)[list(chosen)] for name in ("to_camera", "bend", "phase", "focal")}
        return replace(self, **parts, exposure=None)

    @cached_property
    def is_bounded(self) -> Bool[np.ndarray, " S"]:
        """Which shapes can be seen from outside as a whole."""
        kind = self.forms["kind"]
        return np.where(kind == SHEET, self.forms["has_outline"] > 0, kind < DOME)

    @cached_property
    def corners(self) -> Float[np.ndarray, "F S _ 3"]:
        """Points in the camera's frame whose hull holds a bounded shape throughout the exposure."""
        reach = OUTLINE_REACH + np.abs(self.forms["ripple"][:, :, 0])  # S 2
        depth = (np.abs(self.bend) * reach**2).sum(-1, keepdims=True) / 2
        of_sheets = np.concatenate([np.broadcast_to(reach, self.bend.shape), depth], -1)
        extent = np.where((self.forms["kind"] == SHEET)[:, None], of_sheets, 1.0)
        poses = self.to_camera[None] if self.exposure is None else self.exposure
        corners = (CORNERS * extent[:, :, None]) @ poses[..., :3].mT + poses[..., None, :, 3]
        return np.concatenate(list(corners), axis=-2)

    @cached_property
    def geometry(self) -> Geometry:
        """As the kernels take it; with textures only if a shape has holes."""
        depths = self.corners[..., 2]
        nearest = np.where(self.is_bounded, depths.min(-1), 0)
        poses = np.zeros((*nearest.shape, *POSE_SHAPE), np.float32)
        poses[:, :, :3], poses[:, :, NEAREST, 0] = inverse(self.to_camera), nearest
        poses[:, :, BEND, :2], poses[:, :, PHASE, :2] = self.bend, self.phase % 1
        if self.exposure is not None:
            start, end = inverse(self.exposure)
            poses[:, :, CHANGE:BEND] = (end - start) / 2

        size = np.array([self.width, self.height])
        xy = self.corners[..., :2] / np.maximum(depths, NEAR)[..., None] * self.focal[:, None, None, None]
        cells = (xy / size + 0.5) * CELLS
        is_anywhere = (nearest < NEAR)[..., None]
        low, high = np.where(is_anywhere, 0, cells.min(-2)), np.where(is_anywhere, CELLS, cells.max(-2))
        is_ahead = ~self.is_bounded | (depths.max(-1) > NEAR)
        spans, listed = listed_by_cell(low, high, is_ahead, nearest.argsort(-1))
        atlas = atlas_of(self.textures if self.forms["holes"].any() else ())
        return Geometry(self.forms, poses, spans, listed, *atlas)


def raycast(
    shot: Shot, x: Tensor, y: Tensor, frame: Int[Tensor, "*A"] | None = None
) -> tuple[Float[Tensor, "..."], Material]:
    """The depth and the material point of what is seen at pixels (x, y); where nothing is, an infinite depth.

    Without their ``frame``, the pixels broadcast to ``F P Q``.
    """
    frame = torch.arange(len(shot.focal))[:, None, None] if frame is None else frame
    frame, x, y = torch.broadcast_tensors(frame, x, y)
    xy = torch.stack([x, y], -1).float().reshape(-1, 2).numpy()
    found = np.empty((len(xy), 5), np.float32)
    frames, focal = frame.flatten().contiguous().numpy(), shot.focal.astype(np.float32)
    cpu.probe(found, shot.geometry, frames, xy, focal, (shot.height, shot.width))
    surface, depth, u, v, w = torch.from_numpy(found).double().T.reshape(5, *frame.shape)
    points = Material(surface=surface.long().clamp(min=0), u=u, v=v, w=w)
    return depth.where(surface >= 0, torch.inf), points


def project(shot: Shot, points: Material) -> tuple[Float[Tensor, "F P Q 2"], Float[Tensor, "F P Q"]]:
    """The position in px and the depth of material points, which broadcast to ``F P Q``."""
    surface, u, v, w = (values.numpy() for values in points.tensors())
    where = np.arange(len(shot.focal))[:, None, None], surface
    if (is_sheet := shot.forms["kind"][surface] == SHEET).any():
        ripple, phase, bend = shot.forms["ripple"][surface], shot.phase[where], shot.bend[where]
        u = u + shear(ripple[..., 0, 0], ripple[..., 0, 1], phase[..., 0], v)
        v = v + shear(ripple[..., 1, 0], ripple[..., 1, 1], phase[..., 1], u)
        w = np.where(is_sheet, (bend[..., 0] * u**2 + bend[..., 1] * v**2) / 2, w)
    rows = np.moveaxis(shot.to_camera[where], (-2, -1), (0, 1))
    x, y, depth = (row[0] * u + row[1] * v + row[2] * w + row[3] for row in rows)
    scale = shot.focal[:, None, None] / np.maximum(depth, NEAR)
    xy = np.stack([x * scale + shot.width / 2, y * scale + shot.height / 2], -1)
    return torch.from_numpy(xy), torch.from_numpy(depth)


def follow(
    shot: Shot, points: Material
) -> tuple[Float[Tensor, "F P Q 2"], Bool[Tensor, "F P Q"], Bool[Tensor, "F P Q"]]:
    """The tracks of material points in px, whether each is visible, and whether it is in the frame."""
    xy, depth = project(shot, points)
    stored = xy.float()  # tracks are float32, which may round a position onto the border
    size = torch.tensor([shot.width, shot.height])
    inside = ((stored >= 0) & (stored < size)).all(-1) & (depth > float(NEAR))
    nearest, seen = raycast(shot, *xy.unbind(-1))
    distance = (seen.u - points.u).hypot(seen.v - points.v).hypot(seen.w - points.w)
    tolerance = SAME_POINT * points.u.hypot(points.v).clamp(min=1)  # a ground has no end
    is_same = (seen.surface == points.surface) & (distance < tolerance)
    return xy, inside & nearest.isfinite() & is_same, inside


def dense_flow(shot: Shot, source: int, targets: Sequence[int]) -> DenseFlow:
    """The flow of every pixel of frame ``source`` to each of the frames ``targets``."""
    x, y = (torch.arange(size, dtype=torch.float64) + 0.5 for size in (shot.width, shot.height))
    depth, points = raycast(shot.frames([source]), x, y[:, None])
    traced = [follow(shot.frames([t]), points) for t in targets]  # one by one, to bound memory
    xy, visible, _ = map(torch.cat, zip(*traced, strict=True))
    valid, absent = depth.isfinite() & visible, depth.isfinite() & ~visible
    displacement = xy - torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1)
    return DenseFlow(displacement=torch.where(valid[..., None], displacement, 0), valid=valid, absent=absent)


def inverse(maps: Float[np.ndarray, "*A 3 4"]) -> Float[np.ndarray, "*A 3 4"]:
    """Of affine maps."""
    linear = np.linalg.inv(maps[..., :3])
    return np.concatenate([linear, -linear @ maps[..., 3:]], -1)


def listed_by_cell(
    low: Float[np.ndarray, "F S 2"],
    high: Float[np.ndarray, "F S 2"],
    is_listed: Bool[np.ndarray, "..."],
    order: Int[np.ndarray, "F S"],
) -> tuple[Int[np.ndarray, "F rows columns 2"], Int[np.ndarray, " _"]]:
    """For each cell of a grid, the shapes whose boxes (x, y) touch it, in ``order``: spans of one list."""
    cells = np.arange(CELLS)[:, None, None]
    touches = (low[:, None] < cells + 1) & (high[:, None] >= cells)  # F CELLS S 2
    touches &= np.broadcast_to(is_listed, order.shape)[:, None, :, None]
    in_column, in_row = np.moveaxis(np.take_along_axis(touches, order[:, None, :, None], 2), -1, 0).copy()
    found = np.flatnonzero(in_row[:, :, None] & in_column[:, None])
    cell, rank = np.divmod(found, order.shape[1])
    ends = np.searchsorted(cell, np.arange(len(order) * CELLS**2 + 1))
    spans = np.stack([ends[:-1], ends[1:]], -1).reshape(-1, CELLS, CELLS, 2)
    listed = np.append(order[cell // CELLS**2, rank], 0)  # a GPU takes no empty array
    return spans.astype(np.int32), listed.astype(np.int32)


def atlas_of(
    textures: Sequence[UInt8[Tensor, "3 K K"]],
) -> tuple[Int[np.ndarray, "_ _"], Int[np.ndarray, "levels 2"]]:
    """The fields ``atlas`` and ``levels`` of a ``Geometry``."""
    side = textures[0].shape[-1] if textures else 1
    sides = np.maximum(2, side >> np.arange(LEVELS))
    ends = np.cumsum(sides**2)
    atlas = np.empty((len(textures), ends[-1], 4), np.uint8)
    for texels, texture in zip(atlas, textures, strict=True):
        level = cv2.merge([*texture.contiguous().numpy(), np.zeros((side, side), np.uint8)])
        for length, end in zip(sides.tolist(), ends, strict=True):
            level = cv2.resize(level, (length, length), interpolation=cv2.INTER_AREA)
            texels[end - length**2 : end] = level.reshape(-1, 4)
    return atlas.view(np.int32)[..., 0], np.stack([ends - sides**2, sides], -1).astype(np.int32)
