"""What the search for returns remembers of each point."""

from dataclasses import dataclass

from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class Descriptors(TensorStruct):
    """How D places of each point look, in vectors of unit length."""

    cells: Float[Tensor, "N D P C"]  # of the backbone's coarsest level, at the place and around it
    token: Float[Tensor, "N D E"] | None = None  # DINOv2's, if the weights have it


@dataclass(frozen=True, kw_only=True)
class Returns(TensorStruct):
    """Each point's query with its look-alikes, and how long the point has been lost."""

    descriptors: Descriptors  # first the query, then the other places of its frame that are most like it
    likeness: Float[Tensor, "N R"]  # the scores of those look-alikes, and last the best of a turned one
    lost_frames: Int[Tensor, " N"]  # in a row in which it was hidden, or was visible only by the gate
    has_query: Bool[Tensor, " N"]  # False for a point whose query this stage has not seen
