"""What the pipeline is given, and what it carries from frame to frame; pixels are of the working size."""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.media.resizing import Size
from retracker.tracking.alignment import Patches
from retracker.tracking.flow import GridFlow
from retracker.tracking.spot_windows import Colours, SpotLooks
from retracker.types import FeaturePyramid, TensorStruct, TrackState

GreyLevel = tuple[Tensor, Tensor]  # a frame's grey values, and their (x, y) pixels per working pixel
Looks = tuple[Tensor, ...]  # N P C of each feature level, and last N 1 C of the coarse matcher's


@dataclass(frozen=True, kw_only=True)
class EncodedFrame:
    """All that is computed of a frame before any point is looked at."""

    size: Size  # of the frame as given
    net_size: Size  # the working size
    features: FeaturePyramid
    grey_levels: tuple[GreyLevel, ...]  # from the working size up; none if patches are switched off
    flow_image: UInt8[Tensor, "h w"] | None  # grey, at the working size, if motion layers need optical flow
    flow: GridFlow | None = None  # since the previous frame; None in the first, and until it is computed
    colours: Colours | None = None  # the frame at the finest size, if spots are followed
    previous_colours: Colours | None = None  # the same of the previous frame, once this one is tracked


@dataclass(frozen=True, kw_only=True)
class Births(TensorStruct):
    """The points whose queries lie in this frame."""

    xy: Float[Tensor, "N 2"]  # 0 in the other slots
    born: Bool[Tensor, " N"]
    slots: Int[Tensor, " n"]  # where ``born`` is True: its length is known without waiting for a GPU


@dataclass(frozen=True, kw_only=True)
class PatchTracks(TensorStruct):
    """Where the patches lay in the last frame."""

    xy: Float[Tensor, "N 2"]
    velocity: Float[Tensor, "N 2"]
    affine: Float[Tensor, "N 2 2"]  # from the patch as it was taken
    held: Bool[Tensor, " N"]  # whether the patch was found there

    @classmethod
    def resting(cls, xy: Float[Tensor, "N 2"]) -> "PatchTracks":
        """Upright patches without motion, not found yet."""
        upright = torch.eye(2, device=xy.device).repeat(len(xy), 1, 1)
        held = torch.zeros(len(xy), dtype=torch.bool, device=xy.device)
        return cls(xy=xy, velocity=torch.zeros_like(xy), affine=upright, held=held)


@dataclass(frozen=True, kw_only=True)
class PatchState(TensorStruct):
    """The grey values around each point, and where they were last found."""

    levels: tuple[Patches, ...]  # one for each of a frame's grey levels
    tracks: PatchTracks


@dataclass(frozen=True, kw_only=True)
class MotionLayers(TensorStruct):
    """The layer of each point in the last frame: the cells of the flow's grid that move as it does."""

    xy: Float[Tensor, "N 2"]  # where the point was last confidently found, moved with its layer since
    mask: Float[Tensor, "N K"]
    confidence: Float[Tensor, " N"]  # the tracker's
    votes: Float[Tensor, " N"]  # frames in which the point moved with its layer, less those it did not


@dataclass(frozen=True, kw_only=True)
class Turns(TensorStruct):
    """How each point looks when it is upright, and how far it has turned."""

    first: Looks  # at its query
    mean: Looks  # since then
    centres: Float[
        Tensor, "N A C"
    ]  # the centre cell of the first look, on the coarsest level, at every angle
    belief: Float[Tensor, "N A"]  # probabilities of the steerer's angles
    turned_frames: Int[Tensor, " N"]  # in which it was seen turned
    lost_frames: Int[Tensor, " N"]  # in a row, up to the last one


@dataclass(frozen=True, kw_only=True)
class Origins(TensorStruct):
    """The place of each point's query, in pixels of the colour image."""

    rays: UInt8[Tensor, "*N R P 3"]  # the colours around it in the frame of the query
    xy: Float[Tensor, "*N 2"]  # it moves with the camera
    is_watched: Bool[Tensor, "*N"]  # False in slots that have had no query


@dataclass(frozen=True, kw_only=True)
class Spots(TensorStruct):
    """Each point as a small thing on its course, in pixels of the colour image."""

    looks: SpotLooks
    xy: Float[Tensor, "*N 2"]  # its centre
    tracked_xy: Float[Tensor, "*N 2"]  # where the network has that
    velocity: Float[Tensor, "*N 2"]  # against the ground
    probability: Float[Tensor, "*N"]  # with which the spotter last found it; 0 if it did not
    is_moving: Bool[Tensor, "*N"]  # it did so in the last frame, and the spot was not slow
    leads: Bool[Tensor, "*N"]  # the network had lost it in the last frame
    missing: Int[Tensor, "*N"]  # frames in a row in which the spotter, too, had
    origin: Origins | None = None  # only with a lookout

    def only(self, kept: Bool[Tensor, "*N"]) -> "Spots":
        """These spots, of which no others than the ``kept`` ones are looked for."""
        looks = replace(self.looks, isolation=self.looks.isolation * kept)
        if self.origin is None:
            return replace(self, looks=looks)
        origin = replace(self.origin, is_watched=self.origin.is_watched & kept)
        return replace(self, looks=looks, origin=origin)


@dataclass(frozen=True, kw_only=True)
class Dots(TensorStruct):
    """Each point as a dot, in pixels of the finest grey level."""

    contrast: Float[Tensor, " N"]  # at its query, in grey levels: negative if it is dark, 0 if it is no dot
    offset: Float[Tensor, "N 2"]  # from its centre to the point
    xy: Float[Tensor, "N 2"]  # its centre
    velocity: Float[Tensor, "N 2"]
    held: Bool[Tensor, " N"]  # whether it was found there


@dataclass(frozen=True, kw_only=True)
class GroupState(TensorStruct):
    """What each stage remembers of the points; None before the first frame, and if the stage is off."""

    network: TrackState | None = None  # with a batch axis of 1
    patches: PatchState | None = None
    layers: MotionLayers | None = None
    verifier: Float[Tensor, "N D"] | None = None
    turns: Turns | None = None
    spots: Spots | None = None
    dots: Dots | None = None

    def resized(self, num_slots: int) -> "GroupState":
        """The state with slots cut off or added at the end. Added ones copy the last, so they are valid."""
        if self.network is None or self.network.alive.shape[1] == num_slots:
            return self
        alive = self.network.alive
        numbers = torch.arange(num_slots, device=alive.device)
        slots = numbers.clamp(max=alive.shape[1] - 1)
        others = replace(self, network=None).map(lambda x: x[slots])
        if others.spots is not None:  # else the spotter would look for each copy of a spot
            others = replace(others, spots=others.spots.only(slots == numbers))
        return replace(others, network=self.network.map(lambda x: x[:, slots]))
