"""Clips mirrored and transposed, with their labels: the mean over these depends less on chance."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.types import VideoSample

ORIGINAL = "original"


def mirror(clip: VideoSample) -> VideoSample:
    """Left and right exchanged."""
    width = clip.video.shape[-1]

    def move(xy: Float[Tensor, "*points 2"]) -> Float[Tensor, "*points 2"]:
        x, y = xy.unbind(-1)
        return torch.stack([width - x, y], dim=-1)

    queries = replace(clip.queries, xy=move(clip.queries.xy))
    return replace(clip, video=clip.video.flip(-1), queries=queries, tracks=move(clip.tracks))


def transpose(clip: VideoSample) -> VideoSample:
    """Rows and columns exchanged."""
    queries = replace(clip.queries, xy=clip.queries.xy.flip(-1))
    return replace(clip, video=clip.video.mT.contiguous(), queries=queries, tracks=clip.tracks.flip(-1))


ORIENTATIONS: Mapping[str, Callable[[VideoSample], VideoSample]] = MappingProxyType(
    {
        ORIGINAL: lambda clip: clip,
        "mirrored": mirror,
        "transposed": transpose,
        "mirrored_and_transposed": lambda clip: transpose(mirror(clip)),
    }
)
