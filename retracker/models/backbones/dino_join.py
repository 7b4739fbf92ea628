"""Frozen DINOv2 beside a backbone that is trained already."""

from dataclasses import replace
from typing import Any

import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn

from retracker.models import ops
from retracker.models.attention import zero_init
from retracker.models.backbones.backbone import ImageNetNormalise, WeightTarget, if_known
from retracker.models.backbones.dino import DinoBody
from retracker.models.backbones.dino_layouts import DIGESTS, published_names
from retracker.types import FeatureLevel

VIT = "body.vit."  # the prefix of the transformer's tensors


class DinoJoin(nn.Module):
    """DINOv2's tokens on the finer cells of a map of ``channels``, with a correction that starts at zero.

    The transformer is no part of ``state_dict``: ``build_net`` fills it with its released weights.
    ``digest`` names other weights, if the correction was trained with such.
    """

    def __init__(
        self, body: DinoBody, channels: int, hidden_channels: int, digest: str | None = None
    ) -> None:
        super().__init__()
        self.digest = digest
        self.normalise = ImageNetNormalise()
        self.body = body
        self.from_tokens = nn.Conv2d(body.channels, hidden_channels, 1)
        self.from_map = nn.Conv2d(channels, hidden_channels, 1)
        self.to_map = zero_init(nn.Conv2d(hidden_channels, body.channels, 1))
        self.register_state_dict_post_hook(_leave_out_transformer)

    def forward(
        self, images: Float[Tensor, "B 3 H W"], level: FeatureLevel, tokens: Tensor | None = None
    ) -> FeatureLevel:
        """Cells of unit length where those of ``level`` are, which is of ``images`` (RGB in [0, 1])."""
        tokens = self.body(self.normalise(images), **if_known(tokens))
        ratio = level.stride / self.body.stride
        shift = (level.offset - self.body.offset) / self.body.stride
        detail = self.from_map(level.map * level.map.shape[1] ** 0.5)
        correction = self.to_map(F.gelu(ops.add_resampled(detail, self.from_tokens(tokens), ratio, shift)))
        cells = ops.add_resampled(correction, tokens, ratio, shift)
        return replace(level, map=F.normalize(cells.float(), dim=1))

    def frozen_tokens(self, images: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B C h w"]:
        """What ``forward`` takes as ``tokens``."""
        return self.body.frozen_tokens(self.normalise(images))

    def weight_target(self) -> WeightTarget:
        """The transformer, in exactly the variant that the connection is trained with."""
        name = self.body.model_name
        digest = self.digest or DIGESTS.get(name)
        return replace(self.body.weight_target(), other_names=published_names(name), digest=digest)

    def _load_from_state_dict(self, state: dict[str, Tensor], prefix: str, *others: Any) -> None:
        state.update(self.body.vit.state_dict(prefix=prefix + VIT))  # so that it does not count as missing
        super()._load_from_state_dict(state, prefix, *others)


def _leave_out_transformer(_join: nn.Module, state: dict[str, Tensor], prefix: str, _metadata: dict) -> None:
    for key in [key for key in state if key.startswith(prefix + VIT)]:
        del state[key]
