"""The CPU's backend: kernels where the processor has them, and threads for groups and for the flow."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, cached_property

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.backends.base import Backend
from retracker.backends.flow import FrameWithFlow, as_flow_image, flow_between
from retracker.backends.slots import GROUP_SIZE, balanced_group_size, common_group_size
from retracker.cpu.accelerate import (
    accelerate,
    can_accelerate,
    has_large_layers,
    inference,
    is_accelerated,
    map_groups,
    threads_to_encode,
    tracking_kernels,
)
from retracker.cpu.threads import meanwhile
from retracker.defaults import usual_defaults
from retracker.media.resizing import resize_bytes
from retracker.media.sources import Frame
from retracker.stages.config import TrackingConfig
from retracker.stages.encoding import FrameSizes, encode_images, frozen_tokens, grey_levels, resized
from retracker.stages.frame import EncodedFrame, GreyLevel
from retracker.stages.motion.flow import GridFlow
from retracker.stages.tracker import ReTracker
from retracker.types import FeaturePyramid

LARGE_BLOCK = 31 * 2**20  # bytes; glibc ignores those of 32 MiB and more


class CpuBackend(Backend):
    """A track is the same to the bit, whichever points are tracked with it."""

    @cached_property
    @usual_defaults()
    def net(self) -> ReTracker:
        """With kernels for its layers, if these are available. Packing their weights takes a moment."""
        keep_freed_memory()
        return accelerate(self.model) if can_accelerate(self.model) else self.model

    def encode(
        self,
        frame: Frame | FrameWithFlow,
        sizes: FrameSizes,
        config: TrackingConfig,
        previous: UInt8[Tensor, "h w"] | None = None,
        tokens: Tensor | None = None,
    ) -> EncodedFrame:
        net = self.net
        pixels = frame.pixels if isinstance(frame, FrameWithFlow) else frame

        def greys_and_flow() -> tuple[tuple[GreyLevel, ...], Tensor | None, GridFlow | None]:
            with torch.inference_mode(), tracking_kernels():
                levels = grey_levels(images, sizes)
                flow_image = as_flow_image(levels[0][0]) if config.needs_flow else None
                return levels, flow_image, flow_between(previous, flow_image, config.flow)

        with inference(net):
            images = (resize_bytes if is_accelerated(net) else resized)(pixels.cpu(), sizes.needed)
            with meanwhile(greys_and_flow, in_thread=is_accelerated(net) and previous is not None) as result:
                with threads_to_encode(net):
                    encoded = encode_images(net, images, sizes, config, tokens)
                levels, flow_image, flow = result()
        return replace(encoded, grey_levels=levels, flow_image=flow_image, flow=flow)

    def frozen_tokens(self, image: UInt8[Tensor, "3 h w"]) -> Tensor:
        with inference(self.net), threads_to_encode(self.net):
            return frozen_tokens(self.net, image)

    @property
    def grows_groups(self) -> bool:
        return not self.net.independent_points

    def group_size(self, features: FeaturePyramid, num_points: int, num_spare: int) -> int:
        if not self.net.independent_points:
            return common_group_size(self.net, features, num_points, num_points + num_spare)
        return balanced_group_size(num_points, num_spare) if self.net.rows_are_independent else GROUP_SIZE

    def map_groups[Group, Result](
        self, work: Callable[[Group], Result], groups: Sequence[Group]
    ) -> list[Result]:
        return map_groups(self.net, work, groups)

    def gains_from_encoding_ahead(self) -> bool:
        return (
            torch.get_num_threads() > 1
            and (not self.net.compiled or is_accelerated(self.net))  # whole graphs gain more from all threads
            and not has_large_layers(self.net)  # such layers share out all threads themselves
            and not torch.is_autocast_enabled("cpu")  # it holds in one thread only
        )


@cache
def keep_freed_memory() -> None:
    """Once a large block has been freed, glibc keeps smaller ones. Else it may hand the feature maps back to
    the system after each frame, and their page faults take a third of the time to encode one."""
    torch.empty(LARGE_BLOCK, dtype=torch.uint8, device="cpu")
