"""What the pipeline carries from frame to frame: the states of all stages."""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.stages.dots.state import Dots
from retracker.stages.motion.state import MotionLayers
from retracker.stages.patches.state import PatchState
from retracker.stages.returns.state import Returns
from retracker.stages.small_objects.state import Spots
from retracker.stages.turning.state import Turns
from retracker.types import TensorStruct, TrackState, where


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

    def of_slots(self, slots: Int[Tensor, " n"]) -> GroupState:
        """The state of some slots, in their order."""
        network = None if self.network is None else self.network.map(lambda x: x[:, slots])
        return replace(replace(self, network=None).map(lambda x: x[slots]), network=network)

    def with_born(self, begun: GroupState, born: Bool[Tensor, " N"]) -> GroupState:
        """The state with some slots from that of a group of this size which has had only its first frame."""
        if self.network is None or begun.network is None:
            return begun
        born = born.to(self.network.alive.device)
        verifier = None if self.verifier is None else torch.zeros_like(self.verifier)  # it has judged nothing
        stages = where(born, replace(begun, network=None, verifier=verifier), self)
        return replace(stages, network=where(born[None], begun.network, self.network))

    def resized(self, num_slots: int) -> GroupState:
        """The state with slots cut off or added at the end. Added ones are dead copies of the last."""
        if self.network is None or self.network.alive.shape[1] == num_slots:
            return self
        alive = self.network.alive
        numbers = torch.arange(num_slots, device=alive.device)
        is_old = numbers < alive.shape[1]
        state = self.of_slots(numbers.clamp(max=alive.shape[1] - 1))
        if state.spots is not None:  # else the spotter would look for each copy of a spot
            state = replace(state, spots=state.spots.only(is_old))
        if state.returns is not None:  # likewise
            state = replace(state, returns=replace(state.returns, has_query=state.returns.has_query & is_old))
        assert state.network is not None
        return replace(state, network=replace(state.network, alive=state.network.alive & is_old))
