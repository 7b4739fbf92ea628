"""Convolutional networks from timm (ResNet, VGG, ...) with a top-down pathway, as a pyramid."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn

from retracker.geometry.coords import is_half
from retracker.models import ops
from retracker.models.attention import full_precision
from retracker.models.backbones.backbone import (
    Backbone,
    ImageNetNormalise,
    WeightTarget,
    pad_to_multiple,
)
from retracker.types import FeaturePyramid

# Weight of the coarser level beside a level's own features, both standardised. It is smooth, so it widens the
# peak of local correlation: that helps to match in the whole frame, and costs accuracy in the finest level.
COARSER_GAIN = 0.5
COARSER_GAIN_IN_FINEST = 0.2
VARIANCE_EPSILON = 1e-5  # InstanceNorm2d's
STOCK_CNNS = ("resnet18", "resnet50", "vgg16_bn", "vgg19_bn")  # those of configs/backbone


class CnnFpn(Backbone):
    """A convolutional body and its top-down pathway; ``channels`` are those of the levels, coarse to fine."""

    def __init__(self, body: CnnBody, channels: Sequence[int], standardise: bool = False) -> None:
        super().__init__()
        if len(channels) != len(body.strides):
            raise ValueError(
                f"channels: expected one for each stride of {body.strides}, got {list(channels)}"
            )
        self.channels, self.strides, self.offsets = tuple(channels), body.strides, body.offsets
        self.normalise = ImageNetNormalise()
        self.body = body
        self.top = nn.Conv2d(body.channels[0], channels[0], 1)
        self.top_down = TopDown(body.channels[1:], channels, body.strides, body.offsets, standardise)
        self.train(self.training)

    def forward(self, images: Float[Tensor, "B 3 H W"]) -> FeaturePyramid:
        """Encode RGB in [0, 1] of any size."""
        coarse, *finer = self.body(pad_to_multiple(self.normalise(images), int(self.strides[0])))
        return self.pyramid(self.top_down(self.top(coarse), finer), images)

    def weight_targets(self) -> tuple[WeightTarget, ...]:
        return (self.body.weight_target(),)


class CnnBody(nn.Module):
    """A timm network cut after its coarsest wanted stride; ``strides`` and ``offsets`` are coarse to fine.

    ``offsets`` follow from the network: strided odd kernels (ResNet) keep 0.5 px, pooling (VGG) stride/2.
    """

    network: Any  # timm's FeatureListNet

    def __init__(self, model_name: str, strides: Sequence[int], offsets: Sequence[float]) -> None:
        import timm  # noqa: PLC0415 -- it takes seconds, and most commands build no such network

        super().__init__()
        # timm builds VGG's classifier, 120 M parameters, only to cut it off again: make it narrow.
        head: dict[str, Any] = {"mlp_ratio": 1 / 4096} if model_name.startswith("vgg") else {}
        with torch.random.fork_rng(devices=[]), torch.device("meta" if model_name in STOCK_CNNS else "cpu"):
            whole: Any = timm.create_model(model_name, features_only=True, pretrained=False, **head)
        reductions = whole.feature_info.reduction()
        known = sorted(set(strides) & set(reductions), reverse=True)
        if list(strides) != known or len(offsets) != len(strides):
            raise ValueError(
                f"{model_name}: strides {list(strides)} with offsets {list(offsets)}: "
                f"expected descending strides out of {reductions}, and an offset for each"
            )
        indices = [reductions.index(stride) for stride in reversed(strides)]
        self.network = timm.create_model(
            model_name, features_only=True, pretrained=False, out_indices=indices, **head
        )
        self.model_name = model_name
        self.strides = tuple(map(float, strides))
        self.offsets = tuple(map(float, offsets))
        self.channels = tuple(reversed(self.network.feature_info.channels()))

    def forward(self, image: Float[Tensor, "B 3 H W"]) -> list[Tensor]:
        """Maps, coarse to fine, of a normalised image whose sides are multiples of the largest stride."""
        return self.network(image)[::-1]

    def weight_target(self) -> WeightTarget:
        """The network, which ImageNet classifiers of the same name fit."""
        return timm_target(self.model_name, self.network)


def timm_target(model_name: str, network: nn.Module) -> WeightTarget:
    """Describe the released weights of a network from timm, which may have been cut by ``features_only``."""

    def convert(state: dict[str, Tensor]) -> dict[str, Tensor]:
        # timm flattens `features.0` to `features_0`; later stages and the classifier are cut off.
        released = {key.replace(".", "_"): tensor for key, tensor in state.items()}
        flat_keys = {key: key.replace(".", "_") for key in network.state_dict()}
        return {key: released[flat] for key, flat in flat_keys.items() if flat in released}

    return WeightTarget(name=model_name, module=network, convert=convert, hub_id=find_hub_id(model_name))


def find_hub_id(model_name: str) -> str | None:
    """The repository of the Hugging Face hub where timm's default weights of a model are."""
    import timm  # noqa: PLC0415

    config = timm.get_pretrained_cfg(model_name)
    return None if config is None else config.hf_hub_id


class TopDown(nn.Module):
    """A feature pyramid network: each finer map is the network's own, projected, plus the coarser upsampled.

    ``in_channels`` are those of the network's finer maps; ``channels`` those of all levels, the coarse one
    included. The coarse map is projected before it is upsampled, which is cheap.

    With ``standardise`` each channel of both parts is standardised over the image. Without it, as in older
    checkpoints, the channels' means and the coarser level swamp the detail, and local correlation is flat.
    """

    def __init__(
        self,
        in_channels: Sequence[int],
        channels: Sequence[int],
        strides: Sequence[float],
        offsets: Sequence[float],
        standardise: bool = False,
    ) -> None:
        super().__init__()
        self.standardise = standardise
        self.strides, self.offsets = tuple(strides), tuple(offsets)
        out = channels[1:]
        project = partial(nn.Conv2d, kernel_size=1, bias=not standardise)  # which would remove a bias
        self.lateral = nn.ModuleList(project(a, b) for a, b in zip(in_channels, out, strict=True))
        self.handed = nn.ModuleList(project(a, b) for a, b in zip(channels[:-1], out, strict=True))
        smooth = [Smoothing(c) for c in out]
        for convolution in smooth:
            nn.init.dirac_(convolution.weight)  # starts as the plain sum
        self.smooth = nn.ModuleList(smooth)

    def forward(self, coarse: Float[Tensor, "B _ _ _"], finer: Sequence[Tensor]) -> list[Tensor]:
        """All levels, coarse to fine."""
        maps = [coarse]
        for i, own in enumerate(finer):
            ratio = self.strides[i + 1] / self.strides[i]
            shift = (self.offsets[i + 1] - self.offsets[i]) / self.strides[i]
            detail = self.lateral[i](own)
            coarser = self.handed[i](maps[-1])
            if self.standardise:
                gain = COARSER_GAIN_IN_FINEST if i == len(finer) - 1 else COARSER_GAIN
                detail = standardised(detail)
                coarser = gain * standardised(coarser)
            maps.append(self.smooth[i](ops.add_resampled(detail, coarser, ratio, shift)))
        return maps


class Smoothing(nn.Conv2d):
    """A level's last layer. Do not write into its input: the CPU backend reads it when points need a cell."""

    def __init__(self, channels: int) -> None:
        super().__init__(channels, channels, 3, padding=1)


def standardised(level: Float[Tensor, "B C H W"]) -> Float[Tensor, "B C H W"]:
    """Each channel of each image with mean 0 and variance 1. Unlike InstanceNorm2d it takes a single cell."""
    if is_half(level):  # one kernel, which sums in float32 without a copy in it
        with full_precision(level):
            return F.layer_norm(level, level.shape[-2:], eps=VARIANCE_EPSILON)
    centred = level.float() - level.float().mean((-2, -1), keepdim=True)
    variance = centred.square().mean((-2, -1), keepdim=True)
    return centred * (variance + VARIANCE_EPSILON).rsqrt()
