"""Keep the tokens of frozen vision transformers on disk, for training that sees its clips more than once."""

import hashlib
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.data.cache import DiskCache


def cache_tokens(net: nn.Module, cache: DiskCache) -> None:
    """Let every frozen transformer in a net look for its tokens in ``cache`` first. They are float16."""
    from retracker.models.backbones.dino import DinoBody  # noqa: PLC0415 -- it imports timm

    for body in net.modules():
        if isinstance(body, DinoBody):
            vars(body)["tokens"] = CachedTokens(body, cache)


class CachedTokens:
    """Stands in for ``DinoBody.tokens``. A clip is known by its pixels, the transformer by its weights."""

    def __init__(self, body: Any, cache: DiskCache) -> None:
        self.body, self.compute, self.cache = body, body.tokens, cache

    @cached_property
    def name(self) -> str:
        """Not before the first clip: a run that resumes loads its weights late."""
        weights = torch.cat([weight.flatten() for weight in self.body.vit.parameters()])
        return f"{digest(weights)} {self.body.timm_positions}"

    def __call__(self, images: Float[Tensor, "B 3 H W"]) -> Float[Tensor, "B tokens C"]:
        def make(path: Path) -> None:
            np.save(path, self.compute(images).half().cpu().numpy())

        key = f"tokens {self.name} {tuple(images.shape)} {digest(images)}.npy"
        return torch.from_numpy(self.cache.get(key, make, np.load)).to(images.device).float()


def digest(values: Tensor) -> str:
    return hashlib.sha256(values.detach().float().cpu().contiguous().numpy().data).hexdigest()
