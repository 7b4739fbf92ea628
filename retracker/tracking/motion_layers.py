"""Hidden points move with the surface they lie on, so that they are looked for where they reappear.

Each point keeps a soft mask of the parts of the frame that move as it does: its motion layer (Wang & Adelson
1994). An affine fit to the optical flow in that mask predicts the point while it is occluded or outside the
frame. The flow is that of a fixed grid, so no point depends on another. All px are of the working size.
"""

from dataclasses import dataclass

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.cpu.jit import Array, inline, kernel
from retracker.cpu.simd import to_index
from retracker.tracking.flow import SIDE, GridFlow
from retracker.types import TensorStruct

REACH = 64.0  # px from a point at which a cell counts a quarter
RIDGE = 0.01  # holds the linear part of a fit near zero where few cells support it
SCALES = np.array([np.inf, 4, 2, 1], np.float32)  # px, of the residuals in each round of a robust fit
OWN_SCALES = np.array([1, 1], np.float32)  # of one that starts from the point's own motion
UNKNOWN = 0.3  # the mask of a cell about which nothing is known
MASK_RATE = 0.3  # by which one frame changes the mask
TOLERANCE = 1.5  # px a frame by which a point may differ from its layer
VOTE_DECAY = 0.95
SURE = 0.85  # confidence at which the tracker's position replaces the predicted one


@dataclass(frozen=True, kw_only=True)
class MotionLayers(TensorStruct):
    """The layer of each point in the previous frame."""

    xy: Float[Tensor, "N 2"]  # where the point was last confidently found, moved with its layer since
    mask: Float[Tensor, "N K"]
    confidence: Float[Tensor, " N"]  # the tracker's
    votes: Float[Tensor, " N"]  # frames in which the point moved with its layer, less those it did not

    @classmethod
    def unknown(cls, xy: Float[Tensor, "N 2"]) -> "MotionLayers":
        """Of points that have not been seen to move yet."""
        ones = torch.ones_like(xy[:, 0])
        return cls(xy=xy, mask=xy.new_full((len(xy), SIDE**2), UNKNOWN), confidence=ones, votes=0 * ones)

    @property
    def reliable(self) -> Bool[Tensor, " N"]:
        """Which points their layers predict: not those on things that are smaller than a few cells."""
        return self.votes > 0.5


class LayerMotion:
    """How the layers move into a new frame: ``xy`` is where they take their points, by ``motion``."""

    def __init__(self, layers: MotionLayers, flow: GridFlow) -> None:
        self.layers, self.extent = layers, layers.xy.new_tensor(flow.size[::-1])
        self._flow = flow.start, flow.motion, flow.weight, flow.size[::-1]
        self.motion, self._affine, self._mask, self._residual = _predict(layers.xy, layers.mask, *self._flow)
        # Under a steady zoom, points outside the frame would run to infinity.
        self.xy = (layers.xy + self.motion).clamp(-self.extent, 2 * self.extent)

    def agrees(self, motion: Float[Tensor, "N 2"]) -> Bool[Tensor, " N"]:
        return (motion - self.motion).norm(dim=-1) < TOLERANCE

    def update(
        self, xy: Float[Tensor, "N 2"], motion: Float[Tensor, "N 2"], confidence: Float[Tensor, " N"]
    ) -> MotionLayers:
        """The layers in the new frame, where the tracker has moved the points by ``motion`` to ``xy``."""
        layers = self.layers
        least = torch.where(layers.reliable, SURE, 0.5)
        sure = confidence > least
        # The motion of a point that was found in both frames says which of the layers around it is its own.
        own = self._affine + F.pad((motion - self.motion)[..., None], (0, 2))
        found = sure & (layers.confidence > least)
        (mask,) = _update_masks(layers.xy, own, found, self._mask, self._residual, *self._flow)
        vote = torch.where(self.agrees(motion), 1.0, -1.0) - (1 - VOTE_DECAY) * layers.votes
        return MotionLayers(
            xy=torch.where(sure[:, None], xy, self.xy),
            mask=mask,
            confidence=confidence,
            votes=layers.votes + confidence * layers.confidence * vote,
        )


@kernel
def _predict(
    xy: Array, masks: Array, start: Array, motion: Array, weight: Array, extent: tuple[int, int]
) -> tuple[Array, Array, Array, Array]:
    """Of each point: its motion; its layer's affine flow (2 3); the layer's mask, moved with the flow; and
    the squared px between each cell's flow and the layer's."""
    if (masks.shape, xy.shape[1], len(start)) != ((len(xy), SIDE * SIDE), 2, SIDE * SIDE):
        raise ValueError("the motion layers do not have the shapes of this version")
    cells, moved, residual = _cells(start, motion, extent), np.empty_like(masks), np.empty_like(masks)
    for k in range(len(start)):  # bilinearly, where the cell's flow starts
        x = min(max(start[k, 0] * SIDE / extent[0] - 0.5, 0), SIDE - 1)
        y = min(max(start[k, 1] * SIDE / extent[1] - 0.5, 0), SIDE - 1)
        column, row = to_index(x, 0, SIDE - 2), to_index(y, 0, SIDE - 2)
        i, across, down = row * SIDE + column, np.float32(x - column), np.float32(y - row)
        for n in range(len(xy)):
            upper = masks[n, i] + across * (masks[n, i + 1] - masks[n, i])
            lower = masks[n, i + SIDE] + across * (masks[n, i + SIDE + 1] - masks[n, i + SIDE])
            moved[n, k] = upper + down * (lower - upper)
    found, affine, near = np.empty_like(xy), np.zeros((len(xy), 2, 3), np.float32), np.empty_like(weight)
    for n in range(len(xy)):
        x, y = _nearness(xy[n], cells, weight, extent, near)
        for k in range(len(near)):
            near[k] *= moved[n, k] * moved[n, k] * moved[n, k]
        _fit_robustly(near, cells, SCALES, affine[n], residual[n])
        for axis in range(2):
            found[n, axis] = affine[n, axis, 0] + affine[n, axis, 1] * x + affine[n, axis, 2] * y
    return found, affine, moved, residual


@kernel
def _update_masks(  # noqa: PLR0913 -- kernels take no records: the points' arrays (5), and the flow's
    xy: Array,
    own: Array,
    found: Array,
    masks: Array,
    residual: Array,
    start: Array,
    motion: Array,
    weight: Array,
    extent: tuple[int, int],
) -> tuple[Array]:
    """Masks that come closer to the cells that moved with each layer. That of a point that was ``found`` is
    fitted anew, from its ``own`` affine flow on."""
    if own.shape != (len(xy), 2, 3) or len(found) != len(xy):
        raise ValueError("the motion layers do not have the shapes of these points")
    cells, out = _cells(start, motion, extent), np.empty_like(masks)
    near, refitted, one = np.empty_like(weight), np.empty_like(weight), np.float32(1)
    for n in range(len(xy)):
        if found[n]:
            _nearness(xy[n], cells, weight, extent, near)
            _fit_robustly(near, cells, OWN_SCALES, own[n].copy(), refitted)
        squared = refitted if found[n] else residual[n]
        for k in range(len(weight)):
            mask = weight[k] / (one + squared[k]) + (one - weight[k]) * np.float32(UNKNOWN)
            out[n, k] = masks[n, k] + np.float32(MASK_RATE) * (mask - masks[n, k])
    return (out,)


@inline
def _cells(start: Array, motion: Array, extent: tuple[int, int]) -> Array:
    """Rows of 1, of x and y in ``REACH`` from the centre, and of the flow along x and y."""
    cells = np.ones((5, len(start)), np.float32)
    for k in range(len(start)):
        for axis in range(2):
            cells[1 + axis, k], cells[3 + axis, k] = (
                (start[k, axis] - extent[axis] / 2) / REACH,
                motion[k, axis],
            )
    return cells


@inline
def _nearness(xy: Array, cells: Array, weight: Array, extent: tuple[int, int], out: Array) -> tuple:
    """The cells' weights for one point, into ``out``; returns its place as ``_cells`` counts."""
    x, y = np.float32((xy[0] - extent[0] / 2) / REACH), np.float32((xy[1] - extent[1] / 2) / REACH)
    for k in range(len(out)):
        grown = np.float32(1) + (cells[1, k] - x) * (cells[1, k] - x) + (cells[2, k] - y) * (cells[2, k] - y)
        out[k] = weight[k] / (grown * grown)
    return x, y


@inline
def _fit_robustly(weight: Array, cells: Array, scales: Array, affine: Array, residual: Array) -> None:
    """Iteratively reweighted least squares, a round for each scale (px) of the residuals, from ``affine`` on
    and into it; its squared px from each cell's flow into ``residual``."""
    robust = np.empty_like(weight)
    _residuals(affine, cells, residual)
    for scale in scales:
        for k in range(len(robust)):
            grown = np.float32(1) + residual[k] / (scale * scale)
            robust[k] = weight[k] / (grown * grown)  # Geman-McClure
        _fit(robust, cells, affine)
        _residuals(affine, cells, residual)


@inline
def _fit(weight: Array, cells: Array, out: Array) -> None:
    """The affine flow by weighted least squares, into ``out`` (2 3); zero without any weight."""
    ones, x, y = cells[0], cells[1], cells[2]
    total = max(_sum(weight, ones, ones), 1e-20)
    mean_x, mean_y = _sum(weight, x, ones) / total, _sum(weight, y, ones) / total
    xx = _sum(weight, x, x) / total - mean_x * mean_x + RIDGE
    yy = _sum(weight, y, y) / total - mean_y * mean_y + RIDGE
    xy = _sum(weight, x, y) / total - mean_x * mean_y
    for axis in range(2):
        flow = cells[3 + axis]
        mean = _sum(weight, flow, ones) / total
        with_x = _sum(weight, flow, x) / total - mean * mean_x
        with_y = _sum(weight, flow, y) / total - mean * mean_y
        out[axis, 1] = (yy * with_x - xy * with_y) / (xx * yy - xy * xy)
        out[axis, 2] = (xx * with_y - xy * with_x) / (xx * yy - xy * xy)
        out[axis, 0] = mean - out[axis, 1] * mean_x - out[axis, 2] * mean_y


@inline
def _sum(weight: Array, one: Array, other: Array) -> np.float32:
    total = np.float32(0)
    for k in range(len(weight)):
        total += weight[k] * one[k] * other[k]
    return total


@inline
def _residuals(affine: Array, cells: Array, out: Array) -> None:
    """Squared px between each cell's flow and an affine one, into ``out``."""
    for k in range(len(out)):
        dx = affine[0, 0] + affine[0, 1] * cells[1, k] + affine[0, 2] * cells[2, k] - cells[3, k]
        dy = affine[1, 0] + affine[1, 1] * cells[1, k] + affine[1, 2] * cells[2, k] - cells[4, k]
        out[k] = dx * dx + dy * dy
