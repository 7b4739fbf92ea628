"""DINOv2 and DINOv3 vision transformers from timm, frozen: alone, or above a convolutional network."""

from collections.abc import Sequence
from typing import Any

import timm
import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from timm.layers import resample_abs_pos_embed
from torch import Tensor, nn

from retracker.models import ops
from retracker.models.backbones.backbone import (
    Backbone,
    ImageNetNormalise,
    WeightTarget,
    freeze,
    if_known,
    pad_to_multiple,
    zero_residual,
)
from retracker.models.backbones.cnn import CnnBody, TopDown, find_hub_id
from retracker.models.backbones.dino_layouts import (
    HUB_IDS,
    OFFICIAL,
    has_registers,
    published_names,
    to_timm,
    with_registers,
)
from retracker.types import FeaturePyramid

GRID_STRIDE = 16  # the input is resized so that one token covers this many pixels


class Dino(Backbone):
    """A single level: the tokens of a frozen vision transformer."""

    def __init__(self, body: DinoBody) -> None:
        super().__init__()
        self.normalise = ImageNetNormalise()
        self.body = body
        self.channels, self.strides, self.offsets = (body.channels,), (body.stride,), (body.offset,)

    def forward(self, images: Float[Tensor, "B 3 H W"], tokens: Tensor | None = None) -> FeaturePyramid:
        """Encode RGB in [0, 1] of any size."""
        return self.pyramid([self.body(self.normalise(images), **if_known(tokens))], images)

    def frozen_tokens(self, images: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B C h w"]:
        return self.body.frozen_tokens(self.normalise(images))

    @property
    def token_stride(self) -> float:
        return self.body.stride

    def weight_targets(self) -> tuple[WeightTarget, ...]:
        return (self.body.weight_target(),)


class DinoCnn(Backbone):
    """DINO tokens as the coarsest level of a feature pyramid over a convolutional network.

    ``channels`` are those of the finer levels; the coarsest keeps the transformer's own.
    """

    def __init__(
        self, dino: DinoBody, cnn: CnnBody, channels: Sequence[int], standardise: bool = False
    ) -> None:
        super().__init__()
        if len(channels) != len(cnn.strides) or cnn.strides[0] > dino.stride:
            raise ValueError(
                f"channels {list(channels)} with strides {cnn.strides}: expected a channel count for each "
                f"stride, and none coarser than the transformer's {dino.stride:g}"
            )
        self.normalise = ImageNetNormalise()
        self.dino, self.cnn = dino, cnn
        self.channels = (dino.channels, *channels)
        self.strides = (dino.stride, *cnn.strides)
        self.offsets = (dino.offset, *cnn.offsets)
        self.top_down = TopDown(cnn.channels, self.channels, self.strides, self.offsets, standardise)
        self.train(self.training)

    def forward(self, images: Float[Tensor, "B 3 H W"], tokens: Tensor | None = None) -> FeaturePyramid:
        """Encode RGB in [0, 1] of any size."""
        image = pad_to_multiple(self.normalise(images), GRID_STRIDE)
        return self.pyramid(self.top_down(self.dino(image, **if_known(tokens)), self.cnn(image)), images)

    def frozen_tokens(self, images: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B C h w"]:
        return self.dino.frozen_tokens(pad_to_multiple(self.normalise(images), GRID_STRIDE))

    @property
    def token_stride(self) -> float:
        return self.dino.stride

    def weight_targets(self) -> tuple[WeightTarget, ...]:
        return (self.dino.weight_target(), self.cnn.weight_target())


class DinoBody(nn.Module):
    """A frozen vision transformer whose tokens fall on a grid of stride 16, or ``grid_scale`` times finer.

    A scale below 1 makes the grid coarser: at 0.8 a token covers 20 pixels.
    ``residual_channels`` is the width of a trained correction that starts at zero; 0 leaves it out.
    ``timm_positions`` resizes the grid of positions as timm does, also where the released model does not.
    """

    vit: Any  # timm's VisionTransformer

    def __init__(
        self, model_name: str, grid_scale: float | int, residual_channels: int, timm_positions: bool = False
    ) -> None:
        super().__init__()
        if not (grid_scale > 0 and (grid_scale % 1 == 0 or GRID_STRIDE / grid_scale % 1 == 0)):
            raise ValueError(
                f"grid_scale: expected a whole number, or {GRID_STRIDE} divided by one, got {grid_scale}"
            )
        self.vit = freeze(
            timm.create_model(model_name, pretrained=False, num_classes=0, dynamic_img_size=True)
        )
        self.model_name = model_name
        self.grid_scale = grid_scale
        self.timm_positions = timm_positions
        self.channels: int = self.vit.embed_dim
        self.stride = GRID_STRIDE / grid_scale
        self.offset = self.stride / 2  # a token's centre is the middle of its patch
        self.residual = zero_residual(self.channels, residual_channels) if residual_channels else None
        self.train(self.training)

    def forward(
        self, image: Float[Tensor, "B 3 H W"], tokens: Float[Tensor, "B C h w"] | None = None
    ) -> Float[Tensor, "B C h w"]:
        """The corrected tokens of a normalised image; ``tokens`` are its ``frozen_tokens``, if known."""
        grid = self.frozen_tokens(image) if tokens is None else tokens
        return grid if self.residual is None else grid + self.residual(grid)

    def frozen_tokens(self, image: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B C h w"]:
        """The transformer's tokens of a normalised image, which is padded to whole tokens."""
        image = pad_to_multiple(image, GRID_STRIDE if self.grid_scale % 1 == 0 else round(self.stride))
        rows, columns = (round(side / self.stride) for side in image.shape[-2:])
        patch = self.vit.patch_embed.patch_size[0]
        size = (rows * patch, columns * patch)
        with torch.no_grad():
            resized = F.interpolate(image, size, mode="bilinear", align_corners=False, antialias=True)
            tokens = self.tokens(resized)
        return rearrange(tokens, "b (h w) c -> b c h w", h=rows)

    def tokens(self, image: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B tokens C"]:
        """The patches' tokens, row by row, of a normalised image whose sides are multiples of the patch's."""
        vit = self.vit
        if self.timm_positions or self.model_name not in HUB_IDS or has_registers(self.model_name):
            return vit.forward_features(image)[:, vit.num_prefix_tokens :]
        # timm antialiases the grid of positions when it resizes it; DINOv2 without registers does not.
        patches = vit.patch_embed(image)  # B h w C
        position = resample_abs_pos_embed(vit.pos_embed, list(patches.shape[1:3]), antialias=False)
        tokens = torch.cat([vit.cls_token.expand(len(image), -1, -1), patches.flatten(1, 2)], dim=1)
        tokens = tokens + position
        for block in vit.blocks:
            tokens = tokens + block.ls1(self_attention(block.attn, block.norm1(tokens)))
            tokens = tokens + block.ls2(block.mlp(block.norm2(tokens)))
        return vit.norm(tokens)[:, 1:]

    def train(self, mode: bool = True) -> DinoBody:
        """Switch the mode of the correction; the transformer stays as it was released."""
        super().train(mode)
        self.vit.eval()
        return self

    def weight_target(self) -> WeightTarget:
        """The transformer; weights from timm, Hugging Face and the DINOv2 repository all fit."""
        # Files of the other variant are found, too: checkpoint/registers.py lets a configuration follow them.
        other = with_registers(self.model_name, registers=not has_registers(self.model_name))
        return WeightTarget(
            name=self.model_name,
            module=self.vit,
            convert=to_timm,
            hub_id=find_hub_id(self.model_name),
            publisher_hub_id=HUB_IDS.get(self.model_name),
            other_names=published_names(self.model_name) + published_names(other),
            url=OFFICIAL.get(self.model_name),
        )


def self_attention(layer: Any, tokens: Float[Tensor, "B L C"]) -> Float[Tensor, "B L C"]:
    """What timm's attention ``layer`` computes in DINOv2, by the operator that the CPU backend replaces."""
    query, key, value = rearrange(
        layer.qkv(tokens), "b l (part h d) -> part b h l d", part=3, h=layer.num_heads
    )
    return layer.proj(rearrange(ops.attention(query, key, value, None), "b h l d -> b l (h d)"))
