"""Homographies of the image plane: 3 x 3 matrices from raster pixels to raster pixels."""

from dataclasses import dataclass

import torch
from einops import einsum
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.types import TensorStruct

MIN_DEPTH = 1e-6  # homogeneous scale below which a point lies on or behind the horizon
MIN_SQUARED = 1e-24  # squared distance below which the spline's kernel is 0
MAX_STEPS = 10  # of Newton's method: near the end each doubles the number of right digits
TOLERANCE = 1e-5  # of the frame's side: from here, one more step is exact


def transform(
    matrix: Float[Tensor, "*#B 3 3"], xy: Float[Tensor, "*#B N 2"]
) -> tuple[Float[Tensor, "*B N 2"], Bool[Tensor, "*B N"]]:
    """Where points (x, y), raster px of one image, lie in the other (raster px), and whether they do.

    A point behind the horizon lies nowhere, and is put at 0.
    """
    moved = xy.to(matrix.dtype) @ matrix[..., :2].mT + matrix[..., None, :, 2]  # B N 3
    depth = moved[..., 2]
    ahead = depth > MIN_DEPTH
    return moved[..., :2] * torch.where(ahead, 1 / depth, 0.0)[..., None], ahead


def jacobian(matrix: Float[Tensor, "*#B 3 3"], xy: Float[Tensor, "*#B N 2"]) -> Float[Tensor, "*B N 2 2"]:
    """How a small step at each point (x, y), raster px, is changed: row i, column j is d x'_i / d x_j."""
    there, _ = transform(matrix, xy)
    depth = (xy.to(matrix.dtype) @ matrix[..., 2, :2, None])[..., 0] + matrix[..., 2, 2, None]
    # x' = a / w, so dx' = (da - x' dw) / w.
    change = matrix[..., None, :2, :2] - there[..., None] * matrix[..., None, None, 2, :2]
    return change / depth[..., None, None]


def affine(
    linear: Float[Tensor, "*#B 2 2"], source: Float[Tensor, "*#B 2"], target: Float[Tensor, "*#B 2"]
) -> Float[Tensor, "*B 3 3"]:
    """The matrix that takes ``source`` to ``target`` and steps from there by ``linear``."""
    shift = target - einsum(linear, source, "... i j, ... j -> ... i")
    linear = linear.expand(*shift.shape[:-1], 2, 2)
    top = torch.cat([linear, shift[..., None]], dim=-1)  # B 2 3
    bottom = top.new_tensor([0.0, 0.0, 1.0]).expand(*top.shape[:-2], 1, 3)
    return torch.cat([top, bottom], dim=-2)


def turned(angle: Float[Tensor, "*B"], scale: Float[Tensor, "*B 2"]) -> Float[Tensor, "*B 2 2"]:
    """Scale along x and y, then rotate clockwise as seen on the screen (y points down) by radians."""
    cos, sin = angle.cos(), angle.sin()
    rotation = torch.stack([torch.stack([cos, -sin], dim=-1), torch.stack([sin, cos], dim=-1)], dim=-2)
    return rotation * scale[..., None, :]


def for_indices(matrix: Float[Tensor, "*B 3 3"]) -> Float[Tensor, "*B 3 3"]:
    """The same map for pixel indices, as OpenCV counts: there the upper-left pixel's centre is (0, 0)."""
    return _moved_origin(matrix, 0.5)


def from_indices(matrix: Float[Tensor, "*B 3 3"]) -> Float[Tensor, "*B 3 3"]:
    """The inverse of ``for_indices``: a map of pixel indices as one of raster pixels."""
    return _moved_origin(matrix, -0.5)


def _moved_origin(matrix: Float[Tensor, "*B 3 3"], px: float) -> Float[Tensor, "*B 3 3"]:
    there, back = torch.eye(3, dtype=matrix.dtype), torch.eye(3, dtype=matrix.dtype)
    there[:2, 2], back[:2, 2] = -px, px
    return there @ matrix @ back


@dataclass(frozen=True, kw_only=True)
class PlaneWarp(TensorStruct):
    """A plane bent by a thin-plate spline and seen through a homography: exact in both directions.

    A point of the frame is moved by ``spline`` (coefficients of ``centres``, then of 1, x and y), then goes
    through ``homography`` to its source. That is one to one where the spline's gradient stays below 1.
    """

    centres: Float[Tensor, "K 2"]
    spline: Float[Tensor, "*B coefficients 2"]
    homography: Float[Tensor, "*B 3 3"]

    def source(self, xy: Float[Tensor, "*#B N 2"]) -> tuple[Float[Tensor, "*B N 2"], Bool[Tensor, "*B N"]]:
        """The source of points of the frame, and whether they have one: not behind the horizon."""
        if self.spline.any():  # it takes most of the time
            xy = xy + thin_plate(xy, self.centres) @ self.spline
        return transform(self.homography, xy)

    def find(self, source: Float[Tensor, "*#B N 2"]) -> tuple[Float[Tensor, "*B N 2"], Bool[Tensor, "*B N"]]:
        """Where points of the source lie in the frame, and whether they were found (Newton's method)."""
        unbent, ahead = transform(torch.linalg.inv(self.homography), source)
        xy = unbent
        for _ in range(MAX_STEPS):
            offset, slope = thin_plate_moves(xy, self.centres, self.spline)
            miss = xy + offset - unbent
            # Cramer's rule: for many small systems far quicker than torch.linalg.solve.
            (a, b), (c, d) = (row.unbind(-1) for row in (slope + torch.eye(2, dtype=slope.dtype)).unbind(-2))
            x, y = miss.unbind(-1)
            xy = xy - torch.stack([d * x - b * y, a * y - c * x], dim=-1) / (a * d - b * c)[..., None]
            if (miss.abs() < TOLERANCE).all():  # and then squared by the step just taken
                break
        found = ahead & (miss.abs() < TOLERANCE).all(-1)
        return torch.where(found[..., None], xy, 0.0), found


def thin_plate(
    xy: Float[Tensor, "*B N 2"], centres: Float[Tensor, "K 2"]
) -> Float[Tensor, "*B N coefficients"]:
    """The functions that a thin-plate spline is made of: r^2 log r about each centre, then 1, x and y."""
    _, _, squared, log = spline_distances(xy, centres)
    return torch.cat([0.5 * squared * log, torch.ones_like(xy[..., :1]), xy], dim=-1)


def thin_plate_moves(
    xy: Float[Tensor, "*#B N 2"], centres: Float[Tensor, "K 2"], spline: Float[Tensor, "*#B coefficients 2"]
) -> tuple[Float[Tensor, "*B N 2"], Float[Tensor, "*B N 2 2"]]:
    """A spline's values and gradients: row i, column j is the change of its i-th component along axis j."""
    right, down, squared, log = spline_distances(xy, centres)
    bent, constant, along_x, along_y = spline.split([len(centres), 1, 1, 1], dim=-2)
    value = (0.5 * squared * log) @ bent + constant + xy[..., :1] * along_x + xy[..., 1:] * along_y
    rise = log + 1  # d (r^2 log r) / d x = (2 log r + 1) x
    return value, torch.stack([(rise * right) @ bent + along_x, (rise * down) @ bent + along_y], dim=-1)


def thin_plate_spline(
    centres: Float[Tensor, "K 2"], values: Float[Tensor, "*B K 2"]
) -> Float[Tensor, "*B coefficients 2"]:
    """The coefficients of the spline that takes given values at its centres and bends least between them."""
    num = len(centres)
    functions = thin_plate(centres, centres)  # K, K + 3
    below = torch.cat([functions[:, num:].mT, torch.zeros(3, 3, dtype=centres.dtype)], dim=-1)
    system = torch.cat([functions, below])
    return torch.linalg.solve(system, torch.cat([values, values.new_zeros(*values.shape[:-2], 3, 2)], dim=-2))


def spline_distances(
    xy: Float[Tensor, "*B N 2"], centres: Float[Tensor, "K 2"]
) -> tuple[Float[Tensor, "*B N K"], ...]:
    """From each centre to each place: along x, along y, squared, and the logarithm of that."""
    right, down = xy[..., 0, None] - centres[:, 0], xy[..., 1, None] - centres[:, 1]
    squared = right * right + down * down
    return right, down, squared, squared.clamp(min=MIN_SQUARED).log()
