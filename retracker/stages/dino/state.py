"""What a stream remembers of DINOv2's last reference; pixels are of the working size."""

from dataclasses import dataclass

from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class DinoReference(TensorStruct):
    """The frame whose tokens are in use, and the way back to it. It lies on the host, as the flow does."""

    image: UInt8[Tensor, "3 h w"]
    blurred: Float[Tensor, "h w"]  # its grey values
    # From each cell of the flow's grid in the latest frame to where it was in that one; None: they are one.
    displacement: Float[Tensor, "K 2"] | None = None
    latest: UInt8[Tensor, "h w"]  # the latest frame, grey
    num_frames: int  # of the stream so far
