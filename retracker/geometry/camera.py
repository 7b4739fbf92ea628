"""Pinhole cameras: x right, y down, z ahead; poses are world -> camera, intrinsics camera -> raster px."""

from dataclasses import dataclass

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

QUARTER = [[0.0, 1.0, 0.0], [-1.0, 0.0, 0.0], [0.0, 0.0, 1.0]]  # what pointed right points up then


def project(
    points: Float[Tensor, "*B N 3"], intrinsics: Float[Tensor, "*B 3 3"]
) -> tuple[Float[Tensor, "*B N 2"], Float[Tensor, "*B N"]]:
    """Project points of the camera frame: their pixels, and their depth along the optical axis.

    The pixels of a point that is not in front (depth 0 or less) mean nothing, and may not be finite.
    """
    scaled = points @ intrinsics.mT  # *B N 3: (x z, y z, z)
    return scaled[..., :2] / points[..., 2:], points[..., 2]


def unproject(
    xy: Float[Tensor, "*B N 2"], depth: Float[Tensor, "*B N"], intrinsics: Float[Tensor, "*B 3 3"]
) -> Float[Tensor, "*B N 3"]:
    """The points of the camera frame at pixels ``xy`` and a depth along the optical axis."""
    rays = torch.cat([xy, torch.ones_like(xy[..., :1])], dim=-1) @ torch.linalg.inv(intrinsics).mT
    return rays * depth[..., None]


def rigid_transform(
    pose: Float[Tensor, "*B 4 4"], points: Float[Tensor, "*B N 3"]
) -> Float[Tensor, "*B N 3"]:
    """Points moved by a rigid motion."""
    return points @ pose[..., :3, :3].mT + pose[..., None, :3, 3]


def invert(pose: Float[Tensor, "*B 4 4"]) -> Float[Tensor, "*B 4 4"]:
    """The inverse of a rigid motion."""
    rotation = pose[..., :3, :3].mT
    inverse = torch.zeros_like(pose)
    inverse[..., :3, :3], inverse[..., :3, 3:] = rotation, -(rotation @ pose[..., :3, 3:])
    inverse[..., 3, 3] = 1
    return inverse


def relative_pose(pose0: Float[Tensor, "*B 4 4"], pose1: Float[Tensor, "*B 4 4"]) -> Float[Tensor, "*B 4 4"]:
    """From the camera frame of view 0 to that of view 1, given both poses (world -> camera)."""
    return pose1 @ invert(pose0)


def scale_intrinsics(
    intrinsics: Float[Tensor, "*B 3 3"], size: tuple[int, int], new_size: tuple[float | int, float | int]
) -> Float[Tensor, "*B 3 3"]:
    """Those of an image resized from (height, width) ``size`` to ``new_size``: a pure ratio in raster px."""
    (height, width), (new_height, new_width) = size, new_size
    return intrinsics * intrinsics.new_tensor([[new_width / width], [new_height / height], [1]])


def turn_image(image: UInt8[Tensor, "C H W"], turns: int) -> UInt8[Tensor, "C high wide"]:
    """The image rotated by ``turns`` quarters, each counter-clockwise as seen on the screen (numpy.rot90)."""
    return torch.rot90(image, turns, (1, 2)).contiguous()


def turn_intrinsics(
    intrinsics: Float[Tensor, "3 3"], size: tuple[float | int, float | int], turns: int
) -> Float[Tensor, "3 3"]:
    """The intrinsics after ``turn_image``; the image before has the (height, width) ``size``, raster px."""
    if turns % 4 == 0:
        return intrinsics
    height, width = size
    quarter = intrinsics.new_tensor(QUARTER)
    on_raster = quarter.clone()
    on_raster[1, 2] = width  # (x, y) goes to (y, width - x)
    return turn_intrinsics(on_raster @ intrinsics @ quarter.mT, (width, height), turns % 4 - 1)


def turn_pose(pose: Float[Tensor, "4 4"], turns: int) -> Float[Tensor, "4 4"]:
    """The pose (world -> camera) after ``turn_image``."""
    turned = torch.eye(4, dtype=pose.dtype)
    turned[:3, :3] = torch.linalg.matrix_power(pose.new_tensor(QUARTER), turns % 4)
    return turned @ pose


@dataclass(frozen=True, kw_only=True)
class DepthReading:
    """A depth map read at some points; where it is not ``known`` the numbers mean nothing.

    Of the pixels around a point only those with a weight count: up to four, and one at its very centre.
    """

    depth: Float[Tensor, "*S"]
    smallest: Float[Tensor, "*S"]  # of the pixels around
    largest: Float[Tensor, "*S"]
    known: Bool[Tensor, "*S"]  # all of them are

    def smooth(self, tolerance: float) -> Bool[Tensor, "*S"]:
        """Whether the pixels around differ by no more than this share: they belong to one surface."""
        return self.known & (self.largest <= self.smallest * (1 + tolerance))


def sample_depth(depth: Float[Tensor, "H W"], xy: Float[Tensor, "N 2"]) -> DepthReading:
    """Read a depth map (0: unknown) at raster pixels ``xy`` inside it.

    Inverse depth is interpolated, linearly in x and y: on a plane it is linear in the image, so that planes
    come out exact, also within half a pixel of the border, where it is continued outwards.
    """
    height, width = depth.shape
    left, right, x = _neighbours(xy[:, 0], width)
    above, below, y = _neighbours(xy[:, 1], height)
    pixels = depth.flatten()
    around = [pixels[row * width + column].to(xy.dtype) for row in (above, below) for column in (left, right)]
    return _reading(around, x, y)


def resize_depth(
    depth: Float[Tensor, "h w"], height: int, width: int, tolerance: float
) -> Float[Tensor, "H W"]:
    """A depth map (0: unknown) at the pixel centres of an image of another size that shows the same.

    Unknown where the pixels around a centre differ by more than the tolerance (a share): at depth edges
    there is nothing between near and far.
    """
    columns, rows = (torch.arange(side, dtype=torch.float64) + 0.5 for side in (width, height))
    left, right, x = _neighbours(columns * depth.shape[1] / width, depth.shape[1])
    above, below, y = _neighbours(rows * depth.shape[0] / height, depth.shape[0])
    around = [
        depth.index_select(0, row).index_select(1, column)
        for row in (above, below)
        for column in (left, right)
    ]
    reading = _reading(around, x.to(depth.dtype), y[:, None].to(depth.dtype))
    return torch.where(reading.smooth(tolerance), reading.depth, 0.0)


def _neighbours(
    place: Float[Tensor, " N"], size: int
) -> tuple[Int[Tensor, " N"], Int[Tensor, " N"], Float[Tensor, " N"]]:
    """The pixels before and after each position on an axis, and its fraction of the way between them.

    At a pixel's centre both are that pixel. The outermost two also serve the half pixel beyond them.
    """
    first = (place - 0.5).floor().clamp(0, max(0, size - 2))
    share = place - 0.5 - first
    before = (first + (share == 1)).long().clamp(max=size - 1)
    after = (first + (share != 0)).long().clamp(max=size - 1)
    return before, after, share


def _reading(
    around: list[Float[Tensor, "*S"]], x: Float[Tensor, "..."], y: Float[Tensor, "..."]
) -> DepthReading:
    """Interpolate between the depths above left, above right, below left and below right of each point."""
    smallest = torch.minimum(torch.minimum(around[0], around[1]), torch.minimum(around[2], around[3]))
    largest = torch.maximum(torch.maximum(around[0], around[1]), torch.maximum(around[2], around[3]))
    above, above_right, below, below_right = (depth.reciprocal() for depth in around)
    above = above + x * (above_right - above)  # inf or nan where a pixel is unknown
    below = below + x * (below_right - below)
    inverse = above + y * (below - above)
    known = (smallest > 0) & (inverse > 0)  # continued beyond the border it may reach infinity
    return DepthReading(depth=inverse.reciprocal(), smallest=smallest, largest=largest, known=known)
