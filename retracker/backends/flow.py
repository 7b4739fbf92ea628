"""The optical flow of the motion stage. The host computes it, since a GPU would need 5,000 operators."""

from dataclasses import dataclass, replace

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.cpu.accelerate import tracking_kernels
from retracker.media.resizing import Size, resize_bytes
from retracker.media.sources import Frame
from retracker.stages.frame import EncodedFrame
from retracker.stages.motion.flow import GridFlow, grid_flow
from retracker.stages.motion.settings import FlowConfig
from retracker.stages.patches.alignment import grey


@dataclass(frozen=True, kw_only=True)
class FrameWithFlow:
    """A frame whose flow was computed ahead of time."""

    pixels: Frame
    flow_image: UInt8[Tensor, "h w"]
    flow: GridFlow | None  # since the previous frame


def with_flow(frame: EncodedFrame, previous: UInt8[Tensor, "h w"] | None, config: FlowConfig) -> EncodedFrame:
    """The frame with the optical flow since the ``previous`` one, unless it has that already."""
    if previous is not None and frame.flow is not None:
        return frame
    return replace(frame, flow=flow_between(previous, frame.flow_image, config))


def flow_between(
    previous: UInt8[Tensor, "h w"] | None, current: UInt8[Tensor, "h w"] | None, config: FlowConfig
) -> GridFlow | None:
    """None in the first frame, and without motion layers."""
    if previous is None or current is None:
        return None
    with tracking_kernels():
        return grid_flow(previous, current, config)


def shrunk(frame: Frame, net_size: Size) -> tuple[UInt8[Tensor, "3 h w"], UInt8[Tensor, "h w"]]:
    """A frame at the working size, on the host: in colour, and as the image of the flow."""
    with torch.inference_mode(), tracking_kernels():
        image = resize_bytes(frame.cpu(), {net_size})[net_size]
        return image, as_flow_image(grey(image))


def as_flow_image(values: Float[Tensor, "h w"]) -> UInt8[Tensor, "h w"]:
    """Grey values as bytes. NumPy rounds them: torch would start threads for that."""
    return torch.from_numpy(np.rint(values.numpy()).astype(np.uint8))
