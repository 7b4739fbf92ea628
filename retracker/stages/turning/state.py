"""What turning remembers of each point."""

from dataclasses import dataclass

from jaxtyping import Float, Int
from torch import Tensor

from retracker.types import TensorStruct

Looks = tuple[Tensor, ...]  # N P C of each feature level, and last N 1 C of the coarse matcher's


@dataclass(frozen=True, kw_only=True)
class Turns(TensorStruct):
    """How each point looks when it is upright, and how far it has turned."""

    first: Looks  # at its query
    mean: Looks  # since then
    centres: Float[Tensor, "N A C"]  # the centre cell of the first look, at every angle
    belief: Float[Tensor, "N A"]  # probabilities of the steerer's angles
    turned_frames: Int[Tensor, " N"]  # in which it was seen turned
    lost_frames: Int[Tensor, " N"]  # in a row, up to the last one
