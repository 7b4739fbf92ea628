"""DINOv2's tokens for each frame of a stream, although it runs only on its keyframes."""

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.cpu.accelerate import inference, threads_to_encode, tracking_kernels
from retracker.media.resizing import Size, resize_bytes
from retracker.media.sources import Frame
from retracker.models import ops
from retracker.stages.config import TrackingConfig
from retracker.stages.dino import step as dino
from retracker.stages.dino.state import DinoKeyframe
from retracker.stages.motion.flow import GridFlow
from retracker.stages.patches.alignment import grey
from retracker.stages.tracker import ReTracker
from retracker.tracking.encoding import flow_between, flow_image_of


class TokenCarrier:
    """Sees every frame, also while no point is tracked, and runs DINOv2 only when tokens are asked for."""

    def __init__(self, keyframe: DinoKeyframe | None = None) -> None:
        self.keyframe = keyframe
        self._tokens: Tensor | None = None  # of the keyframe, on the network's device

    def see(self, frame: Frame, net_size: Size, config: TrackingConfig) -> GridFlow | None:
        """Take the next frame; returns its optical flow, which the motion stage needs, too."""
        with torch.inference_mode(), tracking_kernels():
            image = resize_bytes(frame.cpu(), {net_size})[net_size]
            flow_image = flow_image_of(frame, grey(image))
            previous = None if self.keyframe is None else self.keyframe.latest
            flow = flow_between(previous, flow_image, config.flow)
            self.keyframe = dino.advance(self.keyframe, image, flow_image, flow, config.dino)
        if self.keyframe.displacement is None:
            self._tokens = None
        return flow

    def tokens(self, net: ReTracker) -> Float[Tensor, "1 C h w"]:
        """What ``Network.encode`` takes for the frame that was seen last."""
        keyframe, stride = self.keyframe, net.backbone.token_stride
        assert keyframe is not None and stride is not None
        with inference(net), threads_to_encode(net):
            if self._tokens is None:
                image = keyframe.image.to(next(net.parameters()).device)
                self._tokens = net.backbone.frozen_tokens(ops.to_unit_range(image[None]))
            assert self._tokens is not None
            return dino.carry(keyframe, self._tokens, stride)
