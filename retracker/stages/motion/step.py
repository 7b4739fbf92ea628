"""Hidden points move with the surface they lie on, so that they are looked for where they reappear.

Each point keeps a soft mask of the parts of the frame that move as it does: its motion layer (Wang & Adelson
1994). An affine fit to the optical flow in that mask predicts the point while it is occluded or outside the
frame. The flow is that of a fixed grid, so no point depends on another. Pixels are of the working size.
"""

from dataclasses import dataclass, replace
from math import inf

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import vector
from retracker.stages import ops
from retracker.stages.config import TrackingConfig
from retracker.stages.motion.flow import SIDE, GridFlow
from retracker.stages.motion.settings import MotionConfig
from retracker.stages.motion.state import MotionLayers
from retracker.stages.selection import select
from retracker.types import TensorStruct, TrackState, where

# Of the robust fit: the scale of the residuals in each round, in pixels.
SCALES = (inf, 4.0, 2.0, 1.0)
REFIT_SCALES = (1.0, 1.0)  # of a fit that starts from the point's own motion
RIDGE = 0.01  # holds the linear part of a fit near zero where few cells support it
UNKNOWN = 0.3  # the mask of a cell about which nothing is known


@dataclass(frozen=True, kw_only=True)
class MotionPrior(TensorStruct):
    """How the layers move into a new frame."""

    layers: MotionLayers  # in the last frame
    flow: GridFlow
    extent: Float[Tensor, "2"]  # the frame's width and height
    xy: Float[Tensor, "N 2"]  # where the layers take their points
    motion: Float[Tensor, "N 2"]  # by which they do so
    reliable: Bool[Tensor, " N"]  # not for points on things that are smaller than a few cells
    points: Float[Tensor, "N 2"]  # where they were, and
    cells: Float[Tensor, "K 2"]  # where the flow starts, both ``centred``
    affine: Float[Tensor, "N 2 3"]  # each layer's flow, as ``ops.fit_affine_flow`` gives it
    mask: Float[Tensor, "N K"]  # moved with the flow
    residual: Float[Tensor, "N K"]  # squared pixels between each cell's flow and the layer's


@dataclass(frozen=True, kw_only=True)
class Observation(TensorStruct):
    """Where network and patch have found the points in the new frame."""

    xy: Float[Tensor, "N 2"]
    motion: Float[Tensor, "N 2"]
    confidence: Float[Tensor, " N"]
    born: Bool[Tensor, " N"]


def predict(layers: MotionLayers | None, flow: GridFlow | None, config: MotionConfig) -> MotionPrior | None:
    """Fit each layer's motion to the flow; None in a group's first frame, and without flow."""
    if layers is None or flow is None:
        return None
    extent = vector(layers.xy.device, *flow.size[::-1])
    mask = ops.sample_masks(layers.mask.unflatten(1, (SIDE, SIDE)), flow.start * SIDE / extent)
    points = centred(layers.xy, extent, config)
    cells = centred(flow.start, extent, config)
    support = flow.weight * mask**3  # cubed, so that doubtful cells hardly count
    at_rest = points.new_zeros(len(points), 2, 3)
    affine, residual = ops.fit_affine_flow(points, cells, flow.motion, support, at_rest, SCALES, RIDGE)
    motion = affine[..., 0] + affine[..., 1] * points[:, :1] + affine[..., 2] * points[:, 1:]
    return MotionPrior(
        layers=layers,
        flow=flow,
        extent=extent,
        # Under a steady zoom, points outside the frame would run to infinity.
        xy=(layers.xy + motion).clamp(-extent, 2 * extent),
        motion=motion,
        reliable=layers.votes > config.reliable_votes,
        points=points,
        cells=cells,
        affine=affine,
        mask=mask,
        residual=residual,
    )


def move_lost_points(
    network: TrackState | None, prior: MotionPrior | None, config: MotionConfig
) -> TrackState | None:
    """Let the search for lost points start where their layers are in the new frame."""
    if network is None or prior is None:
        return network
    lost = (prior.reliable & (prior.layers.confidence < config.lost_confidence))[:, None]
    last = replace(network.last, xy=torch.where(lost, prior.xy, network.last.xy))
    return replace(network, last=last, velocity=network.velocity * ~lost)


def observe(
    before: TrackState | None,
    xy: Float[Tensor, "N 2"],
    confidence: Float[Tensor, " N"],
    born: Bool[Tensor, " N"],
) -> Observation:
    """The points at ``xy``, with their motion since the network's state ``before`` this frame."""
    previous = xy if before is None else before.last.xy[0]
    return Observation(xy=xy, motion=xy - previous, confidence=confidence, born=born)


def update(prior: MotionPrior | None, observed: Observation, config: TrackingConfig) -> MotionLayers | None:
    """The layers in the new frame."""
    if not config.needs_flow:
        return None
    unknown = unknown_layers(observed.xy)
    if prior is None:
        return unknown

    rules = config.motion
    last = prior.layers
    needed = torch.where(prior.reliable, rules.trust_confidence, rules.trust_confidence_without_layer)
    trusted = observed.confidence > needed
    vote = torch.where(agrees(prior, observed, rules), 1.0, -1.0) - (1 - rules.vote_decay) * last.votes
    layers = MotionLayers(
        xy=torch.where(trusted[:, None], observed.xy, prior.xy),
        mask=updated_masks(prior, observed, trusted & (last.confidence > needed), rules),
        confidence=observed.confidence,
        votes=last.votes + observed.confidence * last.confidence * vote,
    )
    return where(observed.born, unknown, layers)


def forget_occluders(
    network: TrackState,
    before: TrackState | None,
    prior: MotionPrior | None,
    observed: Observation,
    config: MotionConfig,
) -> TrackState:
    """Undo this frame's entry in the memory of uncertain points that left their layer.

    Most often they are dragged along by what covers them.
    """
    if before is None or prior is None or not config.forget_occluders:
        return network
    uncertain = observed.confidence < config.trust_confidence
    dragged = select(prior.reliable & uncertain & ~agrees(prior, observed, config))
    if dragged.is_empty:
        return network

    def undo(written: Tensor, unwritten: Tensor) -> Tensor:
        if written is unwritten:
            return written
        return dragged.put(written, dragged.take(unwritten, dim=1), dim=1)

    memory = network.memory
    unwritten = replace(before.memory, keys=memory.keys, values=memory.values, filled=memory.filled)
    return replace(network, memory=memory.map(undo, unwritten))


def move_layers(layers: MotionLayers | None, before: TrackState, after: TrackState) -> MotionLayers | None:
    """Let the layers go along with the points that a search has put elsewhere."""
    if layers is None or after is before:
        return layers
    moved = (after.last.xy != before.last.xy)[0].any(-1, keepdim=True)
    return replace(layers, xy=torch.where(moved, after.last.xy[0], layers.xy))


def unknown_layers(xy: Float[Tensor, "N 2"]) -> MotionLayers:
    """Those of points that have not been seen to move yet."""
    ones = torch.ones_like(xy[:, 0])
    return MotionLayers(xy=xy, mask=xy.new_full((len(xy), SIDE**2), UNKNOWN), confidence=ones, votes=0 * ones)


def agrees(prior: MotionPrior, observed: Observation, config: MotionConfig) -> Bool[Tensor, " N"]:
    """Which points have moved with their layer."""
    return (observed.motion - prior.motion).norm(dim=-1) < config.tolerance


def updated_masks(
    prior: MotionPrior, observed: Observation, found_twice: Bool[Tensor, " N"], config: MotionConfig
) -> Float[Tensor, "N K"]:
    """Masks that come closer to the cells that moved with each layer.

    The motion of a point that was found in both frames says which of the layers around it is its own, so its
    layer is fitted again, starting from that motion.
    """
    flow = prior.flow
    start = prior.affine + F.pad((observed.motion - prior.motion)[..., None], (0, 2))
    support = flow.weight.expand_as(prior.mask)
    _, refitted = ops.fit_affine_flow(
        prior.points, prior.cells, flow.motion, support, start, REFIT_SCALES, RIDGE
    )
    residual = torch.where(found_twice[:, None], refitted, prior.residual)
    target = flow.weight / (1 + residual) + (1 - flow.weight) * UNKNOWN
    return prior.mask + config.mask_rate * (target - prior.mask)


def centred(
    xy: Float[Tensor, "n 2"], extent: Float[Tensor, "2"], config: MotionConfig
) -> Float[Tensor, "n 2"]:
    """Positions as the fit takes them: from the frame's centre, in units of ``config.reach``."""
    return (xy - extent / 2) / config.reach
