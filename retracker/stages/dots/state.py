"""What the stage for dots remembers of each point."""

from dataclasses import dataclass

from jaxtyping import Bool, Float
from torch import Tensor

from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class Dots(TensorStruct):
    """Each point as a dot, in pixels of the finest grey level."""

    contrast: Float[Tensor, " N"]  # at its query, in grey levels: negative if it is dark, 0 if it is no dot
    offset: Float[Tensor, "N 2"]  # from its centre to the point
    xy: Float[Tensor, "N 2"]  # its centre
    velocity: Float[Tensor, "N 2"]
    held: Bool[Tensor, " N"]  # whether it was found there
