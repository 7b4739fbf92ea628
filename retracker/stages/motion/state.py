"""What motion layers remember of each point; pixels are of the working size."""

from dataclasses import dataclass

from jaxtyping import Float
from torch import Tensor

from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class MotionLayers(TensorStruct):
    """The layer of each point in the last frame: the cells of the flow's grid that move as it does."""

    xy: Float[Tensor, "N 2"]  # where the point was last confidently found, moved with its layer since
    mask: Float[Tensor, "N K"]
    confidence: Float[Tensor, " N"]  # the tracker's
    votes: Float[Tensor, " N"]  # frames in which the point moved with its layer, less those it did not
