"""What the lookout remembers of each point."""

from dataclasses import dataclass

from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class Origins(TensorStruct):
    """The place of each point's query, in pixels of the colour image."""

    rays: UInt8[Tensor, "*N R P 3"]  # the colours around it in the frame of the query
    xy: Float[Tensor, "*N 2"]  # it moves with the camera
    is_watched: Bool[Tensor, "*N"]  # False in slots that have had no query
