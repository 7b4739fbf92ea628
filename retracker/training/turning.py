"""Turn and renew templates between the frames of training clips, so that the network learns with the
templates that it gets in tracking."""

from dataclasses import dataclass
from typing import Any

import torch
from jaxtyping import Bool
from torch import Tensor

from retracker.models.network import Kept
from retracker.stages.frame import Births
from retracker.stages.selection import select
from retracker.stages.turning import step as turning
from retracker.types import FeaturePyramid, TrackState, chunk


@dataclass(frozen=True)
class TurnTemplates:
    """The stage of ``stages/turning`` as the ``between_frames`` of ``Network.forward``."""

    net: Any  # a ReTracker, or what ``torch.compile`` makes of one

    def __post_init__(self) -> None:
        if getattr(self.net, "steerer", None) is None or not self.net.tracking.turning.enabled:
            raise ValueError(
                "module.supervision.turn_templates: the network has no steerer, or its turning is switched "
                "off; start from weights that turn, such as ckpt=tiny"
            )

    def __call__(
        self, features: FeaturePyramid, state: TrackState, born: Bool[Tensor, "B N"], kept: Kept
    ) -> tuple[TrackState, Kept]:
        """The stage takes one clip at a time, and keeps its ``Turns`` for each."""
        count = len(born)
        clips = zip(chunk(features, count), chunk(state, count), born, kept or [None] * count, strict=True)
        turns, states = zip(*(self.turn(*clip) for clip in clips), strict=True)
        return states[0].map(lambda *parts: torch.cat(parts), *states[1:]), turns

    def turn(
        self, features: FeaturePyramid, state: TrackState, born: Bool[Tensor, " N"], turns: Any
    ) -> tuple[Any, TrackState]:
        births = Births(xy=state.last.xy[0] * born[:, None], born=born, any_born=not select(born).is_empty)
        return turning.turn(self.net.steerer, features, turns, state, births, self.net.tracking.turning)
