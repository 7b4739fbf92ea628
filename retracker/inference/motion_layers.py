"""Hidden points move with the surface they lie on, so that they are looked for where they reappear.

Each point keeps a soft mask of the parts of the frame that move as it does: its motion layer (Wang & Adelson
1994). An affine fit to the optical flow in that mask predicts the point while it is occluded or outside the
frame. The flow is that of a fixed grid, so no point depends on another. All px are of the working size.
"""

from dataclasses import dataclass
from typing import Any

import cv2
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale, sample_image
from retracker.inference.frames import Size, tile_centres
from retracker.inference.subpixel import in_full_precision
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
        # All fits share one origin, the frame's centre, so that one product sums the moments of them all.
        self._basis, self._points = (
            F.pad((xy - self.extent / 2) / REACH, (1, 0), value=1.0) for xy in (flow.start, layers.xy)
        )  # 1, x, y
        columns = torch.cat([self._basis, flow.motion], dim=-1)
        self._moments = (self._basis[:, :, None] * columns[:, None]).flatten(1)  # K 3*5
        dx, dy = (self._basis[:, i].contiguous() - self._points[:, i, None] for i in (1, 2))
        self._near = flow.weight * _geman_mcclure(dx * dx + dy * dy)
        weight = self._near * self._mask**3
        self._affine = self._robust_fit(weight, self._fit(weight), scales=(4.0, 2.0, 1.0))
        self.motion = (self._affine * self._points[:, None]).sum(-1)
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
        own = self._robust_fit(self._near, own, scales=(1.0, 1.0))
        affine = torch.where((sure & (layers.confidence > least))[:, None, None], own, self._affine)
        mask = flow.weight / (1 + self._residual(affine)) + (1 - flow.weight) * UNKNOWN
        vote = torch.where(self.agrees(motion), 1.0, -1.0) - (1 - VOTE_DECAY) * layers.votes
        return MotionLayers(
            xy=torch.where(sure[:, None], xy, self.xy),
            mask=(1 - MASK_RATE) * self._mask + MASK_RATE * mask,
            confidence=confidence,
            votes=layers.votes + confidence * layers.confidence * vote,
        )

    def _robust_fit(
        self, weight: Float[Tensor, "N K"], affine: Float[Tensor, "N 2 3"], scales: tuple[float, ...]
    ) -> Float[Tensor, "N 2 3"]:
        """Iteratively reweighted least squares, one round for each scale (px) of the residuals."""
        for scale in scales:
            affine = self._fit(weight * _geman_mcclure(self._residual(affine) / scale**2))
        return affine

    @in_full_precision
    def _fit(self, weight: Float[Tensor, "N K"]) -> Float[Tensor, "N 2 3"]:
        """The affine flow for each point by weighted least squares; zero without any weight."""
        sums = (weight @ self._moments).unflatten(-1, (3, 5))
        means = sums / sums[:, :1, :1].clamp(min=1e-20)
        normal = means[..., :3] + weight.new_tensor([1e-8, RIDGE, RIDGE]).diag()
        return torch.linalg.solve_ex(normal, means[..., 3:]).result.mT.nan_to_num(0, 0, 0)

    @in_full_precision
    def _residual(self, affine: Float[Tensor, "N 2 3"]) -> Float[Tensor, "N K"]:
        """Squared px between each cell's flow and each point's affine flow."""
        dx, dy = (torch.addmm(-self._flow.motion[:, i], affine[:, i], self._basis.mT) for i in range(2))
        return dx * dx + dy * dy


def _geman_mcclure(squared: Tensor) -> Tensor:
    """The weight of a squared residual."""
    return (1 + squared).square().reciprocal()
