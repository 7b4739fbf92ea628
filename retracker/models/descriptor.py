"""FeatureBooster (CVPR 2023): descriptors improved by their geometry and by the others of their image."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from types import MappingProxyType
from typing import cast

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from retracker.geometry.coords import cell_centres, vector
from retracker.models.attention import zero_init
from retracker.types import CellGrid, FeaturePyramid, LocalFeatures

KEYPOINT_SPAN = 0.7  # released networks see (x - W/2) / (0.7 max(H, W)), likewise y
NORM_EPS = 1e-6  # of every LayerNorm in the released networks
MHA_HEADS = 4  # in the ablation that replaces AFT


class FeatureBooster(nn.Module):
    """Self-boosting (own descriptor and geometry), cross-boosting (all of the image), projection.

    ``kenc`` and ``attn_proj`` may be None: no geometry, no cross-boosting. The parts are named as in the
    released state dicts.
    """

    def __init__(
        self,
        channels: int,
        out_channels: int,
        kenc: KeypointEncoder | None,
        denc: DescriptorEncoder,
        attn_proj: CrossBoosting | None,
        activation: str,
        l2_normalise: bool,
    ) -> None:
        super().__init__()
        if activation not in ("none", "tanh"):
            raise ValueError(f"activation: expected 'none' or 'tanh', got {activation!r}")
        self.kenc, self.denc, self.attn_proj = kenc, denc, attn_proj
        self.layer_norm = nn.Identity() if attn_proj is None else nn.LayerNorm(channels, eps=NORM_EPS)
        self.final_proj = nn.Linear(channels, out_channels)
        self.activation = nn.Tanh() if activation == "tanh" else nn.Identity()
        self.l2_normalise = l2_normalise

    @classmethod
    def from_preset(cls, name: str) -> FeatureBooster:
        """An untrained network of a released shape, e.g. ``SIFT+Boost-F``, with nothing ablated."""
        return build_booster(name, keypoint_encoder=True, cross_boosting=True, attention="aft", dropout=0.0)

    @property
    def binary(self) -> bool:
        """Whether the signs of its outputs are the descriptor, for Hamming distance."""
        return isinstance(self.activation, nn.Tanh)

    def forward(
        self,
        descriptors: Float[Tensor, "B K D"],
        keypoints: Float[Tensor, "B K G"],
        mask: Bool[Tensor, "B K"] | None,
    ) -> Float[Tensor, "B K E"]:
        """Boost the descriptors of images; ``keypoints`` are normalised, ``mask`` is False at padding."""
        if mask is not None:  # NaN in the padding would spread, whatever its weight in a sum
            descriptors = descriptors.masked_fill(~mask[..., None], 0.0)
            keypoints = keypoints.masked_fill(~mask[..., None], 0.0)
        boosted = descriptors + self.denc(descriptors)
        if self.kenc is not None:
            boosted = boosted + self.kenc(keypoints)
        if self.attn_proj is not None:
            boosted = self.attn_proj(self.layer_norm(boosted), mask)
        boosted = self.activation(self.final_proj(boosted))
        return F.normalize(boosted, dim=-1) if self.l2_normalise else boosted


class KeypointEncoder(nn.Module):
    """Geometry of a keypoint as a vector that is added to its descriptor."""

    def __init__(self, keypoint_size: int, hidden: Sequence[int], channels: int, dropout: float) -> None:
        super().__init__()
        self.keypoint_size = keypoint_size
        self.encoder = _mlp([keypoint_size, *hidden, channels])
        self.dropout = nn.Dropout(dropout)

    def forward(self, keypoints: Float[Tensor, "B K G"]) -> Float[Tensor, "B K D"]:
        return self.dropout(self.encoder(keypoints))


class DescriptorEncoder(nn.Module):
    """The residual MLP of self-boosting."""

    def __init__(self, channels: int, hidden: Sequence[int]) -> None:
        super().__init__()
        self.channels = channels
        self.encoder = _mlp([channels, *hidden, channels])

    def forward(self, descriptors: Float[Tensor, "B K D"]) -> Float[Tensor, "B K D"]:
        return self.encoder(descriptors)


class CrossBoosting(nn.Module):
    """Post-norm blocks through which the descriptors of an image see each other."""

    def __init__(self, channels: int, num_layers: int, attention: str, dropout: float) -> None:
        super().__init__()
        if attention not in ("aft", "mha"):
            raise ValueError(f"attention: expected 'aft' or 'mha', got {attention!r}")
        kind = AttentionFree if attention == "aft" else MultiHead
        self.layers = nn.ModuleList(
            nn.ModuleDict({"attn": kind(channels, dropout), "ffn": FeedForward(channels, dropout)})
            for _ in range(num_layers)
        )

    def forward(self, x: Float[Tensor, "B K D"], mask: Bool[Tensor, "B K"] | None) -> Float[Tensor, "B K D"]:
        for layer in cast(Iterable[nn.ModuleDict], self.layers):
            x = layer["ffn"](layer["attn"](x, mask))
        return x


class AttentionFree(nn.Module):
    """AFT-Simple: every descriptor gates one summary of the image, at linear cost."""

    def __init__(self, channels: int, dropout: float) -> None:
        super().__init__()
        self.query, self.key, self.value, self.proj = (nn.Linear(channels, channels) for _ in range(4))
        self.dropout = nn.Dropout(dropout)
        self.layer_norm = nn.LayerNorm(channels, eps=NORM_EPS)

    def forward(self, x: Float[Tensor, "B K D"], mask: Bool[Tensor, "B K"] | None) -> Float[Tensor, "B K D"]:
        key = self.key(x).float()
        if mask is not None:
            # Not -inf: an image without a single keypoint must not become NaN.
            key = key.masked_fill(~mask[..., None], torch.finfo(key.dtype).min)
        summary = (key.softmax(1) * self.value(x)).sum(1, keepdim=True)  # B 1 D
        update = self.proj((self.query(x).sigmoid() * summary).to(x.dtype))
        return self.layer_norm(x + self.dropout(update))


class MultiHead(nn.Module):
    """Self-attention in place of AFT, at quadratic cost."""

    def __init__(self, channels: int, dropout: float) -> None:
        super().__init__()
        self.qkv = nn.Linear(channels, 3 * channels)
        self.proj = nn.Linear(channels, channels)
        self.dropout = nn.Dropout(dropout)
        self.layer_norm = nn.LayerNorm(channels, eps=NORM_EPS)

    def forward(self, x: Float[Tensor, "B K D"], mask: Bool[Tensor, "B K"] | None) -> Float[Tensor, "B K D"]:
        q, k, v = rearrange(self.qkv(x), "b n (d s h) -> s b h n d", s=3, h=MHA_HEADS)
        bias = None
        if mask is not None:
            hidden = torch.finfo(q.dtype).min  # finite for the same reason as in AFT
            bias = torch.zeros_like(mask, dtype=q.dtype).masked_fill(~mask, hidden)[:, None, None]  # B 1 1 K
        mixed = F.scaled_dot_product_attention(q, k, v, attn_mask=bias)
        return self.layer_norm(x + self.dropout(self.proj(rearrange(mixed, "b h n d -> b n (d h)"))))


class FeedForward(nn.Module):
    """The pointwise half of a block."""

    def __init__(self, channels: int, dropout: float) -> None:
        super().__init__()
        self.mlp = _mlp([channels, 2 * channels, channels])
        self.dropout = nn.Dropout(dropout)
        self.layer_norm = nn.LayerNorm(channels, eps=NORM_EPS)

    def forward(self, x: Float[Tensor, "B K D"]) -> Float[Tensor, "B K D"]:
        return self.layer_norm(x + self.dropout(self.mlp(x)))


def _mlp(sizes: Sequence[int]) -> nn.Sequential:
    layers: list[nn.Module] = []
    for a, b in pairwise(sizes):
        layers += [nn.Linear(a, b), nn.ReLU()]
    return nn.Sequential(*layers[:-1])


def build_booster(
    preset: str, keypoint_encoder: bool, cross_boosting: bool, attention: str, dropout: float
) -> FeatureBooster:
    """An untrained network by the name of its shape, e.g. ``SIFT+Boost-F``, and what the paper ablates.

    ``attention`` is ``aft`` as released, or ``mha``. Raises ValueError for unknown names.
    """
    known = {name.lower(): preset for name, preset in PRESETS.items()}
    if preset.lower() not in known:
        raise ValueError(f"{preset!r} is not a FeatureBooster preset; there are {', '.join(PRESETS)}")
    p = known[preset.lower()]
    return FeatureBooster(
        channels=p.channels,
        out_channels=p.out_channels,
        kenc=KeypointEncoder(p.keypoint_size, p.keypoint_hidden, p.channels, dropout)
        if keypoint_encoder
        else None,
        denc=DescriptorEncoder(p.channels, p.descriptor_hidden),
        attn_proj=CrossBoosting(p.channels, p.num_layers, attention, dropout) if cross_boosting else None,
        activation="tanh" if p.binary else "none",
        l2_normalise=not p.binary,
    )


@dataclass(frozen=True)
class Preset:
    """The shape of one network."""

    channels: int
    out_channels: int
    keypoint_size: int  # (x, y, size, angle rad) or (x, y, score)
    keypoint_hidden: tuple[int, ...]
    descriptor_hidden: tuple[int, ...]
    num_layers: int
    binary: bool  # tanh instead of unit norm; a bit is the sign


PRESETS: Mapping[str, Preset] = MappingProxyType(
    {
        "ORB+Boost-B": Preset(256, 256, 4, (32, 64, 128, 256), (512, 256), 4, binary=True),
        "SIFT+Boost-F": Preset(128, 128, 4, (32, 64, 128, 128), (256, 128), 4, binary=False),
        "SIFT+Boost-B": Preset(128, 256, 4, (32, 64, 128, 128), (256, 128), 4, binary=True),
        "SuperPoint+Boost-F": Preset(256, 256, 3, (32, 64, 128, 256), (256, 256), 9, binary=False),
        "SuperPoint+Boost-B": Preset(256, 256, 3, (32, 64, 128, 256), (256, 256), 9, binary=True),
        "ALIKE+Boost-F": Preset(128, 128, 3, (32, 64, 128, 128), (256, 128), 9, binary=False),
        "ALIKE+Boost-B": Preset(128, 256, 3, (32, 64, 128, 128), (256, 128), 9, binary=True),
        # Ours: XFeat came after the paper.
        "XFeat+Boost-F": Preset(64, 64, 3, (32, 64, 64), (128, 64), 4, binary=False),
        "XFeat+Boost-B": Preset(64, 256, 3, (32, 64, 64), (128, 64), 4, binary=True),
    }
)


@torch.no_grad()
def init_identity(booster: FeatureBooster) -> None:
    """Initialise a booster to return its input, normalised over channels: random ones stay worse for long.

    Every residual branch starts at zero, and the final projection, if it is square, as the identity.
    """
    for module in booster.modules():
        if isinstance(module, KeypointEncoder | DescriptorEncoder):
            zero_init(module.encoder[-1])
        elif isinstance(module, AttentionFree | MultiHead):
            zero_init(module.proj)
        elif isinstance(module, FeedForward):
            zero_init(module.mlp[-1])
    if booster.final_proj.in_features == booster.final_proj.out_features:
        nn.init.eye_(booster.final_proj.weight)
        nn.init.zeros_(booster.final_proj.bias)


def boost(booster: FeatureBooster, features: LocalFeatures) -> Float[Tensor, "*B K E"]:
    """The boosted descriptors of images: unit vectors, or of a binary booster numbers whose signs are bits.

    The output at padding is undefined. Raises ValueError for descriptors or geometry
    of another width than the booster's, and for descriptors or keypoints that are not finite.
    """
    widths = [("descriptors", booster.denc.channels, "descriptors of {} numbers")]
    if booster.kenc is not None:
        width = booster.kenc.keypoint_size - 2  # x and y
        widths.append(("geometry", width, "{} numbers of geometry per keypoint"))
    for name, width, expected in widths:
        if (found := getattr(features, name).shape[-1]) != width:
            raise ValueError(f"expected {expected.format(width)}, as this booster reads, got {found}")
    for name in ("descriptors", "geometry", "xy"):
        broken = ~getattr(features, name).isfinite().all(-1) & features.present
        if broken.any():  # a single one would spread to all of its image
            raise ValueError(
                f"{name} of {int(broken.sum())} of {int(features.present.sum())} keypoints are not finite"
            )
    inputs = booster_inputs(features)
    return booster(*inputs) if features.xy.ndim == 3 else booster(*(x[None] for x in inputs))[0]


def booster_inputs(
    features: LocalFeatures,
) -> tuple[Float[Tensor, "*B K D"], Float[Tensor, "*B K G"], Bool[Tensor, "*B K"]]:
    """The arguments of a booster: descriptors, normalised positions with geometry, and the mask."""
    keypoints = torch.cat([normalise_keypoints(features.xy, features.size), features.geometry], dim=-1)
    return features.descriptors, keypoints, features.present


def normalise_keypoints(xy: Float[Tensor, "*B K 2"], size: Int[Tensor, "*B 2"]) -> Float[Tensor, "*B K 2"]:
    """Positions (px) as the booster reads them: relative to the centre and longer side of images (H, W)."""
    size = size[..., None, :].to(xy.dtype)  # *B 1 2
    return (xy - size.flip(-1) / 2) / (KEYPOINT_SPAN * size.amax(-1, keepdim=True))


class Unboosted(nn.Module):
    """The backbone's descriptors as they are: what a tracker without a booster has in its place."""

    def forward(self, pyramid: FeaturePyramid) -> FeaturePyramid:
        return pyramid


class GridBooster(nn.Module):
    """A booster inside the tracker: it boosts the cells of one level of a frame, so points stay independent.

    The correction starts at zero, so training starts from the backbone's own map. ``booster`` takes (x, y) as
    keypoints, keeps the number of channels and must not normalise.
    """

    def __init__(self, booster: FeatureBooster, level: int) -> None:
        super().__init__()
        self.booster = booster
        self.level = level
        zero_init(booster.final_proj)

    def forward(self, pyramid: FeaturePyramid) -> FeaturePyramid:
        """The pyramid with one level boosted; cells beyond the frame are masked."""
        level = pyramid.levels[self.level]
        batch, _, rows, columns = level.map.shape
        grid = CellGrid(rows=rows, columns=columns, stride=level.stride, offset=level.offset)
        centres = cell_centres(grid, level.map.device)
        inside = (centres < vector(centres.device, pyramid.width, pyramid.height)).all(-1)
        size = vector(centres.device, pyramid.height, pyramid.width).long()
        update = self.booster(
            rearrange(level.map, "b c h w -> b (h w) c"),
            normalise_keypoints(centres, size).expand(batch, -1, -1),
            inside.expand(batch, -1),
        )
        update = rearrange(update, "b (h w) c -> b c h w", h=rows)
        levels = list(pyramid.levels)
        levels[self.level] = replace(level, map=F.normalize(level.map + update.float(), dim=1))
        return replace(pyramid, levels=tuple(levels))
