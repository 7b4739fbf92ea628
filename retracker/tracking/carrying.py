"""DINOv2's tokens for each frame of a stream, although it runs only on its references."""

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.backends.base import Backend
from retracker.backends.flow import flow_between, shrunk
from retracker.media.resizing import Size
from retracker.media.sources import Frame
from retracker.stages.config import TrackingConfig
from retracker.stages.dino import step as dino
from retracker.stages.dino.state import DinoReference
from retracker.stages.motion.flow import GridFlow


class TokenCarrier:
    """Sees every frame, also while no point is tracked, and runs DINOv2 only when tokens are asked for."""

    def __init__(self, reference: DinoReference | None = None) -> None:
        self.reference = reference
        self._tokens: Tensor | None = None  # of the reference, on the network's device

    def see(self, frame: Frame, net_size: Size, config: TrackingConfig) -> GridFlow | None:
        """Take the next frame; returns its optical flow, which the motion stage needs, too."""
        image, flow_image = shrunk(frame, net_size)
        with torch.inference_mode():
            previous = None if self.reference is None else self.reference.latest
            flow = flow_between(previous, flow_image, config.flow)
            self.reference = dino.advance(self.reference, image, flow_image, flow, config.dino)
        if self.reference.displacement is None:
            self._tokens = None
        return flow

    def tokens(self, backend: Backend) -> Float[Tensor, "1 C h w"]:
        """What ``Network.encode`` takes for the frame that was seen last."""
        reference, stride = self.reference, backend.net.backbone.token_stride
        assert reference is not None and stride is not None
        if self._tokens is None:
            self._tokens = backend.frozen_tokens(reference.image)
        with backend.inference():
            return dino.carry(reference, self._tokens, stride)
