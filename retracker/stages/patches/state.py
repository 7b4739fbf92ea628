"""What the patches remember of each point; pixels are of the working size."""

from dataclasses import dataclass

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.stages.patches.alignment import Patches
from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class PatchTracks(TensorStruct):
    """Where the patches lay in the last frame."""

    xy: Float[Tensor, "N 2"]
    velocity: Float[Tensor, "N 2"]
    affine: Float[Tensor, "N 2 2"]  # from the patch as it was taken
    held: Bool[Tensor, " N"]  # whether the patch was found there

    @classmethod
    def resting(cls, xy: Float[Tensor, "N 2"]) -> PatchTracks:
        """Upright patches without motion, not found yet."""
        upright = torch.eye(2, device=xy.device).repeat(len(xy), 1, 1)
        held = torch.zeros(len(xy), dtype=torch.bool, device=xy.device)
        return cls(xy=xy, velocity=torch.zeros_like(xy), affine=upright, held=held)


@dataclass(frozen=True, kw_only=True)
class PatchState(TensorStruct):
    """The grey values around each point, and where they were last found."""

    levels: tuple[Patches, ...]  # one for each of a frame's grey levels
    tracks: PatchTracks
