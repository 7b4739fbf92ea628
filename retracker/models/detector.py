"""A net that finds named parts in a crop around an animal, and the centres of animals in a wide view."""

from collections.abc import Sequence
from copy import deepcopy
from typing import NamedTuple

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn.utils import fuse_conv_bn_eval

from retracker.models.backbones.backbone import Backbone, ImageNetNormalise, WeightTarget, freeze
from retracker.models.backbones.cnn import CnnBody
from retracker.types import FeatureLevel, FeaturePyramid

GAIN = 3.0  # of the logits: a sharp peak among thousands of cells needs large ones, soon
PRIOR = -6.0  # the logit of a cell at the start
GROUPS = 8  # of channels that are normalised together


class Heatmaps(NamedTuple):
    """Logits of the cells of crops, whose centres lie at ``stride * index + offset`` px."""

    parts: Float[Tensor, "B P h w"]  # a softmax over the cells and a dustbin of logit 0: the part is not seen
    centres: Float[Tensor, "B h w"]  # a sigmoid: an animal's centre lies here, if this is a wide view
    stride: float
    offset: float


class DetectorNet(nn.Module):
    """A backbone, attention over its coarsest level, and a top-down pathway to heatmaps.

    A crop is aligned with the body, so a cell's position in it is evidence, as is what the other cells show:
    a left foot looks like a right one.
    """

    def __init__(self, backbone: Backbone, num_parts: int, channels: Sequence[int], depth: int) -> None:
        super().__init__()
        if len(channels) != len(backbone.channels):
            raise ValueError(f"channels: expected one for each of the {len(backbone.channels)} levels")
        self.backbone = backbone
        self.lateral = nn.ModuleList(map(projection, backbone.channels, channels, strict=True))
        self.position = nn.Conv2d(2, channels[0], 1)
        self.context = nn.Sequential(*(attention(channels[0]) for _ in range(depth)))
        self.handed = nn.ModuleList(nn.Conv2d(a, b, 1) for a, b in zip(channels, channels[1:], strict=False))
        self.mix = nn.ModuleList(map(mixing, channels))
        self.head = nn.Conv2d(channels[-1], num_parts + 1, 1)

    def forward(self, crops: UInt8[Tensor, "B 3 H W"]) -> Heatmaps:
        images = (crops / 255).contiguous(memory_format=torch.channels_last)
        levels = self.backbone(images).levels
        coarse, *finer = (project(level.map) for project, level in zip(self.lateral, levels, strict=True))

        x = self.mix[0](coarse + self.position(coordinates(coarse)))
        tokens = self.context(rearrange(x, "b c h w -> b (h w) c"))
        x = rearrange(tokens, "b (h w) c -> b c h w", h=x.shape[2])
        for own, hand, mix in zip(finer, self.handed, self.mix[1:], strict=True):
            x = mix(own + F.interpolate(hand(x), own.shape[2:], mode="bilinear"))

        logits = GAIN * self.head(x).float() + PRIOR
        return Heatmaps(logits[:, :-1], logits[:, -1], levels[-1].stride, levels[-1].offset)


class CnnLevels(Backbone):
    """The maps of a convolutional body as they are. Its first ``num_frozen`` children do not learn."""

    def __init__(self, body: CnnBody, num_frozen: int) -> None:
        super().__init__()
        self.channels, self.strides, self.offsets = body.channels, body.strides, body.offsets
        self.normalise = ImageNetNormalise()
        self.body = body
        for child in list(body.network.children())[:num_frozen]:
            freeze(child)
        self.train(self.training)

    def forward(self, images: Float[Tensor, "B 3 H W"]) -> FeaturePyramid:
        maps = zip(self.body(self.normalise(images)), self.strides, self.offsets, strict=True)
        levels = tuple(
            FeatureLevel(map=level, stride=stride, offset=offset) for level, stride, offset in maps
        )
        return FeaturePyramid(levels=levels, height=images.shape[-2], width=images.shape[-1])

    def weight_targets(self) -> tuple[WeightTarget, ...]:
        return (self.body.weight_target(),)


def with_fused_norms(net: nn.Module) -> nn.Module:
    """A copy for inference, in which each batch norm ``bnN`` of a ResNet is a part of its ``convN``."""
    net = deepcopy(net).eval()
    for block in list(net.modules()):
        layers = dict(block.named_children())
        for name, norm in layers.items():
            partner = name.replace("bn", "conv")
            if type(norm) is nn.BatchNorm2d and type(convolution := layers.get(partner)) is nn.Conv2d:
                setattr(block, partner, fuse_conv_bn_eval(convolution, norm))
                setattr(block, name, nn.Identity())
    return net


def projection(channels: int, out: int) -> nn.Module:
    return nn.Sequential(nn.Conv2d(channels, out, 1), nn.GroupNorm(GROUPS, out))


def mixing(channels: int) -> nn.Module:
    return nn.Sequential(
        nn.Conv2d(channels, channels, 3, padding=1), nn.GroupNorm(GROUPS, channels), nn.GELU()
    )


def attention(channels: int) -> nn.Module:
    return nn.TransformerEncoderLayer(
        channels, 4, 2 * channels, 0.0, "gelu", batch_first=True, norm_first=True
    )


def coordinates(level: Float[Tensor, "B C h w"]) -> Float[Tensor, "1 2 h w"]:
    """The position of each cell, from -1 to 1."""
    y, x = (torch.linspace(-1, 1, side, device=level.device) for side in level.shape[2:])
    return torch.stack(torch.meshgrid(x, y, indexing="xy"))[None]
