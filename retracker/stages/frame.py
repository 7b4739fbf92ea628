"""What every stage is given of a frame; pixels are of the working size."""

from dataclasses import dataclass

from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.media.resizing import Size
from retracker.stages.motion.flow import GridFlow
from retracker.stages.small_objects.windows import Colours
from retracker.types import FeatureLevel, FeaturePyramid, TensorStruct

GreyLevel = tuple[Tensor, Tensor]  # a frame's grey values, and their (x, y) pixels per working pixel


@dataclass(frozen=True, kw_only=True)
class EncodedFrame(TensorStruct):
    """All that is computed of a frame before any point is looked at."""

    size: Size  # of the frame as given
    net_size: Size  # the working size
    features: FeaturePyramid
    grey_levels: tuple[GreyLevel, ...]  # from the working size up; none if patches are switched off
    flow_image: UInt8[Tensor, "h w"] | None  # grey, at the working size, if motion layers need optical flow
    tokens: FeatureLevel | None = None  # DINOv2's own, of unit length, if ``returns`` goes by them
    flow: GridFlow | None = None  # since the previous frame; None in the first, and until it is computed
    colours: Colours | None = None  # the frame at the finest size, if spots are followed
    previous_colours: Colours | None = None  # the same of the previous frame, once this one is tracked


@dataclass(frozen=True, kw_only=True)
class Births(TensorStruct):
    """The points whose queries lie in this frame."""

    xy: Float[Tensor, "N 2"]  # 0 in the other slots
    born: Bool[Tensor, " N"]
    any_born: bool  # False if the host knows that there are none
