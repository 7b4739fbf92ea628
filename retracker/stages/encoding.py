"""What is computed of a frame before any point is looked at, and at which sizes."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from math import log2

import torch
import torch.nn.functional as F
from jaxtyping import UInt8
from torch import Tensor

from retracker.geometry.coords import scale_factors
from retracker.media.resizing import Size, resize, working_size
from retracker.models import ops
from retracker.models.network import takes_tokens
from retracker.stages.config import TrackingConfig
from retracker.stages.frame import EncodedFrame, GreyLevel
from retracker.stages.patches.alignment import grey
from retracker.stages.tracker import ReTracker
from retracker.types import FeatureLevel

SMALLEST = 200  # pixels: the square root of the area to which even the smallest videos are enlarged
Images = Mapping[Size, UInt8[Tensor, "3 _ _"]]  # a frame at several sizes


@dataclass(frozen=True, kw_only=True)
class FrameSizes:
    """The sizes at which a frame is looked at."""

    given: Size
    net: Size  # the working size
    grey: tuple[Size, ...]  # of the patches' levels, from the working size up; none without patches
    larger: Size  # of which the backbone computes its finest level
    zoom: float  # from the working size to that

    @staticmethod
    def of(net: ReTracker, given: Size, net_size: Size, finest: Size, config: TrackingConfig) -> FrameSizes:
        """``finest`` is the size up to which patches are aligned."""
        levels = tuple(pyramid_sizes(net_size, finest)) if config.patches.enabled else ()
        larger, zoom = zoomed_size(net_size, finest if levels else net_size, net.backbone.fine_zoom)
        return FrameSizes(given=given, net=net_size, grey=levels, larger=larger, zoom=zoom)

    @property
    def needed(self) -> set[Size]:
        return {self.net, self.larger, *self.grey}


def resized(frame: UInt8[Tensor, "3 H W"], sizes: set[Size]) -> Images:
    """A frame at several sizes. All are copies: the colours are kept when the caller reuses its memory."""
    planes = frame.clone(memory_format=torch.contiguous_format)
    return {size: resize(planes, size) for size in sizes}


def encode_images(
    net: ReTracker, images: Images, sizes: FrameSizes, config: TrackingConfig, tokens: Tensor | None
) -> EncodedFrame:
    """A frame's encoding, still without its ``grey_levels`` and its flow.

    ``tokens`` stand for those of the backbone's frozen transformer, which then does not run.
    """
    searches_tokens = net.gate is not None and config.is_on("returns") and can_carry(net)
    if tokens is None and searches_tokens:
        tokens = frozen_tokens(net, images[sizes.net])
    encode = net.encode if tokens is None else partial(net.encode, tokens=tokens)
    for_finest_level = () if sizes.larger == sizes.net else (images[sizes.larger][None], sizes.zoom)
    follows_spots = net.spotter is not None and config.is_on("spots")
    return EncodedFrame(
        size=sizes.given,
        net_size=sizes.net,
        features=encode(images[sizes.net][None], *for_finest_level),
        grey_levels=(),
        flow_image=None,
        tokens=token_level(net, tokens) if searches_tokens else None,
        colours=images[sizes.grey[-1]].permute(1, 2, 0).contiguous() if follows_spots else None,
    )


def grey_levels(images: Images, sizes: FrameSizes) -> tuple[GreyLevel, ...]:
    """The grey values with which patches are aligned."""
    device = images[sizes.net].device
    return tuple((grey(images[size]), scale_factors(sizes.net, size, device)) for size in sizes.grey)


def frozen_tokens(net: ReTracker, image: UInt8[Tensor, "3 h w"]) -> Tensor:
    """The tokens of a network that ``can_carry`` them."""
    tokens = net.backbone.frozen_tokens(ops.to_unit_range(image[None]))
    assert tokens is not None
    return tokens


def can_carry(net: ReTracker) -> bool:
    """Whether the network has a frozen transformer, and takes its tokens from elsewhere."""
    return net.backbone.token_stride is not None and takes_tokens(net)


def token_level(net: ReTracker, tokens: Tensor | None) -> FeatureLevel:
    """The frozen transformer's tokens as a map of directions."""
    stride = net.backbone.token_stride
    assert tokens is not None and stride is not None
    directions = F.normalize(tokens.float(), dim=1).contiguous(memory_format=torch.channels_last)
    return FeatureLevel(map=directions, stride=stride, offset=stride / 2)


def tracking_size(net: ReTracker, size: Size, image_size: float | int | None) -> Size:
    """The size at which a network tracks through frames of ``size``: about ``image_size ** 2`` pixels.

    None is the network's own. Enlarging harms where there is little texture, so small videos are enlarged no
    more than ``net.most_enlarged`` times, or to ``SMALLEST`` where that is more.
    """
    if not image_size:
        image_size = net.image_size
        if net.most_enlarged is not None:
            image_size = min(image_size, max(SMALLEST, net.most_enlarged * (size[0] * size[1]) ** 0.5))
    return working_size(*size, image_size)


def zoomed_size(small: Size, finest: Size, most: float) -> tuple[Size, float]:
    """The working size enlarged ``most`` times, but not beyond the finest size; and by what factor."""
    factor = (finest[0] * finest[1] / (small[0] * small[1])) ** 0.5
    if factor > most:
        return (round(most * small[0]), round(most * small[1])), most
    # In narrow frames, rounding to whole pixels leaves no one factor that fits both axes.
    fits = abs(max(finest) / factor - max(small)) < 1
    return (finest, factor) if factor > 1 and fits else (small, 1.0)


def pyramid_sizes(small: Size, finest: Size) -> list[Size]:
    """The working size, then doublings up to the finest, if that is larger."""
    growth = finest[0] / small[0], finest[1] / small[1]
    doublings = max(0, round(log2(max(growth))))
    shares = [step / doublings for step in range(1, doublings + 1)]
    sizes = [(round(small[0] * growth[0] ** share), round(small[1] * growth[1] ** share)) for share in shares]
    return [small, *sizes]
