"""What the pipeline carries from frame to frame: the states of all stages."""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.legacy.state import Dots
from retracker.stages.motion.state import MotionLayers
from retracker.stages.patches.state import PatchState
from retracker.stages.redetection.state import Returns
from retracker.stages.small_objects.state import Spots
from retracker.stages.turning.state import Turns
from retracker.types import TensorStruct, TrackState


@dataclass(frozen=True, kw_only=True)
class GroupState(TensorStruct):
    """What each stage remembers of the points; None before the first frame, and if the stage is off."""

    network: TrackState | None = None  # with a batch axis of 1
    patches: PatchState | None = None
    layers: MotionLayers | None = None
    verifier: Float[Tensor, "N D"] | None = None
    turns: Turns | None = None
    spots: Spots | None = None
    dots: Dots | None = None
    returns: Returns | None = None

    def resized(self, num_slots: int) -> GroupState:
        """The state with slots cut off or added at the end. Added ones copy the last, so they are valid."""
        if self.network is None or self.network.alive.shape[1] == num_slots:
            return self
        alive = self.network.alive
        numbers = torch.arange(num_slots, device=alive.device)
        slots = numbers.clamp(max=alive.shape[1] - 1)
        others = replace(self, network=None).map(lambda x: x[slots])
        if others.spots is not None:  # else the spotter would look for each copy of a spot
            others = replace(others, spots=others.spots.only(slots == numbers))
        if others.returns is not None:  # likewise
            has_query = others.returns.has_query & (slots == numbers)
            others = replace(others, returns=replace(others.returns, has_query=has_query))
        return replace(others, network=self.network.map(lambda x: x[:, slots]))
