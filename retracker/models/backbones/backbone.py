"""The base class of backbones, and what they share: padding, resampling, released weights."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.models import ops
from retracker.models.attention import zero_init
from retracker.models.ops import pad_to_multiple as pad_to_multiple
from retracker.types import FeatureLevel, FeaturePyramid

IMAGENET_MEAN = (0.485, 0.456, 0.406)
IMAGENET_STD = (0.229, 0.224, 0.225)
MIN_NORM = 1e-4  # of a feature vector: a cell without content must not send back a huge gradient


class Backbone(nn.Module):
    """An image encoder; ``channels``, ``strides`` and ``offsets`` describe its levels, coarse to fine."""

    channels: tuple[int, ...]
    strides: tuple[float, ...]
    offsets: tuple[float, ...]
    fine_zoom = 1.0  # above 1, ``forward`` also takes an image up to so much larger, for the finest level

    @property
    def token_stride(self) -> float | None:
        """The pixels that a side of one of the ``frozen_tokens`` covers; None if there are none."""
        return None

    def frozen_tokens(self, images: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B C h w"] | None:  # noqa: ARG002
        """What a frozen transformer makes of RGB in [0, 1], which ``forward`` then takes as ``tokens``.

        None for a backbone that has none.
        """
        return None

    def weight_targets(self) -> tuple[WeightTarget, ...]:
        """The parts that can start from released weights: none, unless a subclass names them."""
        return ()

    def external_targets(self) -> tuple[WeightTarget, ...]:
        """The frozen parts that checkpoints do not hold: they always get their released weights."""
        return ()

    def train(self, mode: bool = True) -> Backbone:
        """Switch the mode, but never let batch statistics move: a frame must not depend on its batch."""
        super().train(mode)
        freeze_statistics(self)
        return self

    def pyramid(self, maps: Sequence[Float[Tensor, "B _ _ _"]], image: Tensor) -> FeaturePyramid:
        """Normalise the first levels over channels; name where their cells lie in ``image`` (B 3 H W).

        A cell's channels lie side by side in memory: points read whole cells.
        """

        def unit(level: Tensor) -> Tensor:
            level = level.contiguous(memory_format=torch.channels_last)
            return ops.normalise(level, 1, MIN_NORM).float()

        levels = tuple(
            FeatureLevel(map=unit(level), stride=float(stride), offset=float(offset))
            for level, stride, offset in zip(maps, self.strides, self.offsets, strict=False)
        )
        return FeaturePyramid(levels=levels, height=image.shape[-2], width=image.shape[-1])


@dataclass(frozen=True, kw_only=True)
class WeightTarget:
    """A part of a backbone for which weights have been released, and where to find them."""

    name: str  # also the stem of a local file
    module: nn.Module
    convert: Callable[[dict[str, Tensor]], dict[str, Tensor]]  # released key names -> the module's
    package: str | None = None  # an installed package that carries them as weights/<name>.pt
    hub_id: str | None = None  # a repository of the Hugging Face hub with model.safetensors
    url: str | None = None  # a .pth file
    publisher_hub_id: str | None = None  # another such repository, which is tried first
    other_names: tuple[str, ...] = ()  # of files, folders or repositories that may hold them
    digest: str | None = None  # of the weights that the rest of the net was trained with; None: any will do

    @property
    def hub_ids(self) -> tuple[str, ...]:
        return tuple(name for name in (self.publisher_hub_id, self.hub_id) if name)


class ImageNetNormalise(nn.Module):
    """Bring RGB in [0, 1] to the mean and deviation that ImageNet models are trained with."""

    mean: Tensor
    std: Tensor

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("mean", torch.tensor(IMAGENET_MEAN)[:, None, None], persistent=False)
        self.register_buffer("std", torch.tensor(IMAGENET_STD)[:, None, None], persistent=False)

    def forward(self, images: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B 3 H W"]:
        return (images - self.mean) / self.std


def if_known(tokens: Tensor | None) -> dict[str, Tensor]:
    """``tokens`` as a keyword argument, or nothing: the ``forward`` of a subclass need not take it."""
    return {} if tokens is None else {"tokens": tokens}


def freeze[M: nn.Module](module: M) -> M:
    """Take every parameter of a module out of training."""
    return module.requires_grad_(requires_grad=False)


def freeze_statistics(backbone: nn.Module) -> None:
    """Put every layer with running statistics into eval mode, in which it uses them and leaves them alone."""
    for module in backbone.modules():
        if any(name in ("running_mean", "running_var") for name, _ in module.named_buffers(recurse=False)):
            module.eval()


def start_training(backbone: nn.Module) -> None:
    """Call a new backbone's ``train``, which Lightning never does before the first step.

    Layers that its constructor has put into eval mode stay in it.
    """
    in_eval_mode = [module for module in backbone.modules() if not module.training]
    backbone.train()
    for module in in_eval_mode:
        module.training = False
    freeze_statistics(backbone)


def check_interface(backbone: object) -> Backbone:
    """Return a backbone that describes its levels; raises ValueError for anything else."""
    name = type(backbone).__name__
    if not isinstance(backbone, Backbone):
        raise ValueError(f"backbone {name}: make it a subclass of {Backbone.__module__}.Backbone")
    stated = {key: getattr(backbone, key, None) for key in ("channels", "strides", "offsets")}
    lengths = {len(values) if isinstance(values, Sequence) else 0 for values in stated.values()}
    if len(lengths) > 1 or 0 in lengths or list(backbone.strides) != sorted(backbone.strides, reverse=True):
        raise ValueError(
            f"backbone {name}: state channels, strides and offsets as tuples with a number for each level, "
            f"from coarse to fine; got {stated}"
        )
    if any(map(nn.parameter.is_lazy, backbone.parameters())):
        raise ValueError(f"backbone {name}: replace its lazy layers with ones that state their channels")
    return backbone


def zero_residual(channels: int, hidden: int) -> nn.Sequential:
    """A small convolutional correction to a map that starts as nothing."""
    last = zero_init(nn.Conv2d(hidden, channels, 1))
    return nn.Sequential(nn.Conv2d(channels, hidden, 3, padding=1), nn.ReLU(), last)
