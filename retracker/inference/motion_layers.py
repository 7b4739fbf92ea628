"""Hidden points move with the surface they lie on, so that they are looked for where they reappear.

Each point keeps a soft mask of the parts of the frame that move as it does: its motion layer (Wang & Adelson
1994). An affine fit to the optical flow in that mask predicts the point while it is occluded or outside the
frame. The flow is that of a fixed grid, so no point depends on another. All px are of the working size.
"""

from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale, sample_image
from retracker.inference.frames import Size, tile_centres
from retracker.inference.kernels import Array, inline, kernel
from retracker.types import TensorStruct

SIDE = 20  # cells of the grid along each side of the frame
LUCAS_KANADE: dict[str, Any] = {
    "winSize": (16, 16),
    "maxLevel": 4,
    "criteria": (cv2.TERM_CRITERIA_COUNT | cv2.TERM_CRITERIA_EPS, 10, 0.03),
}
MAX_CYCLE_ERROR = 3.0  # px, of the flow backward and forward
LEAST_VALID = 0.05  # share of the cells: so many pass that check by chance, as at a cut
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
class GridFlow(TensorStruct):
    """The optical flow that ends in the centres of the grid's cells, row by row."""

    start: Float[Tensor, "K 2"]  # in the previous frame
    motion: Float[Tensor, "K 2"]
    weight: Float[Tensor, " K"]  # in [0, 1]: how consistent it is in both directions
    size: Size


def grid_flow(previous: UInt8[Tensor, "H W"], current: UInt8[Tensor, "H W"]) -> GridFlow:
    """Pyramidal Lucas-Kanade between two grey frames on the CPU; where it fails, no motion of weight 0."""
    size = current.shape[0], current.shape[1]
    centres = tile_centres(size, SIDE, SIDE).flatten(0, 1)
    end, a, b = (centres - 0.5).numpy(), previous.numpy(), current.numpy()  # OpenCV's centres are whole
    start, found, _ = cv2.calcOpticalFlowPyrLK(b, a, end, end.copy(), **LUCAS_KANADE)
    again, returned, _ = cv2.calcOpticalFlowPyrLK(a, b, start, end.copy(), **LUCAS_KANADE)
    error = torch.from_numpy(again - end).norm(dim=-1)
    valid = torch.from_numpy((found > 0) & (returned > 0))[:, 0] & (error < MAX_CYCLE_ERROR)
    valid &= valid.float().mean() > LEAST_VALID
    motion = torch.where(valid[:, None], torch.from_numpy(end - start), 0.0)
    weight = torch.where(valid, _geman_mcclure(error.square()), 0.0)
    return GridFlow(start=centres - motion, motion=motion, weight=weight, size=size)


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
        self.layers, self._flow = layers, flow
        cells = rescale(flow.start, flow.size, (SIDE, SIDE))
        self._mask = sample_image(layers.mask.reshape(1, -1, SIDE, SIDE), cells[None])[0].mT.contiguous()
        self.extent = layers.xy.new_tensor(flow.size[::-1])
        basis, points = (
            F.pad((xy - self.extent / 2) / REACH, (1, 0), value=1.0) for xy in (flow.start, layers.xy)
        )  # 1, x, y
        self._cells = torch.cat([basis.mT, flow.motion.mT])
        dx, dy = (self._cells[i] - points[:, i, None] for i in (1, 2))
        self._near = flow.weight * _geman_mcclure(dx * dx + dy * dy)
        weight = self._near * self._mask**3
        self._affine, self._residual = _fit_layers(
            weight.new_zeros(len(weight), 2, 3), weight, self._cells, SCALES
        )
        self.motion = (self._affine * points[:, None]).sum(-1)
        # Under a steady zoom, points outside the frame would run to infinity.
        self.xy = (layers.xy + self.motion).clamp(-self.extent, 2 * self.extent)

    def agrees(self, motion: Float[Tensor, "N 2"]) -> Bool[Tensor, " N"]:
        return (motion - self.motion).norm(dim=-1) < TOLERANCE

    def update(
        self, xy: Float[Tensor, "N 2"], motion: Float[Tensor, "N 2"], confidence: Float[Tensor, " N"]
    ) -> MotionLayers:
        """The layers in the new frame, where the tracker has moved the points by ``motion`` to ``xy``."""
        layers, flow = self.layers, self._flow
        least = torch.where(layers.reliable, SURE, 0.5)
        sure = confidence > least
        # The motion of a point that was found in both frames says which of the layers around it is its own.
        own = self._affine + F.pad((motion - self.motion)[..., None], (0, 2))
        _, residual = _fit_layers(own, self._near, self._cells, OWN_SCALES)
        residual = torch.where((sure & (layers.confidence > least))[:, None], residual, self._residual)
        mask = flow.weight / (1 + residual) + (1 - flow.weight) * UNKNOWN
        vote = torch.where(self.agrees(motion), 1.0, -1.0) - (1 - VOTE_DECAY) * layers.votes
        return MotionLayers(
            xy=torch.where(sure[:, None], xy, self.xy),
            mask=(1 - MASK_RATE) * self._mask + MASK_RATE * mask,
            confidence=confidence,
            votes=layers.votes + confidence * layers.confidence * vote,
        )


@kernel
def _fit_layers(affine: Array, weight: Array, cells: Array, scales: Array) -> tuple[Array, Array]:
    """Iteratively reweighted least squares: each point's affine flow (N 2 3) after one round for each scale
    (px) of the residuals, and its squared px from each cell's flow (N K).

    ``cells`` (5 K): 1, x, y, and the flow along x and y.
    """
    if weight.shape != (len(affine), cells.shape[1]):
        raise ValueError("expected a weight for each point and cell")
    affine, residual, robust = affine.copy(), np.empty_like(weight), np.empty_like(weight[0])
    one = np.float32(1)
    for n in range(len(affine)):
        _residuals(affine[n], cells, residual[n])
        for scale in scales:
            for k in range(len(robust)):
                grown = one + residual[n, k] / (scale * scale)
                robust[k] = weight[n, k] / (grown * grown)  # Geman-McClure
            _fit(robust, cells, affine[n])
            _residuals(affine[n], cells, residual[n])
    return affine, residual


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


def _geman_mcclure(squared: Tensor) -> Tensor:
    """The weight of a squared residual."""
    return (1 + squared).square().reciprocal()
