"""Groups of points: which point has which slot of the pipeline's tensors."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.backends.base import Backend
from retracker.stages.config import TrackingConfig
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.positions import FrameStages
from retracker.stages.state import GroupState
from retracker.types import FrameTracks


class PointGroup:
    """A number of slots for points, and what is remembered of each point."""

    def __init__(self, size: int) -> None:
        self.ids: list[int | None] = [None] * size
        self.state = GroupState()
        self._queries = torch.zeros(0, 3)  # rows (slot, x, y) of the points that start in the next frame

    def add(self, keys: Sequence[int], xy: Float[Tensor, "n 2"]) -> int:
        """Let points start at ``xy`` (pixels of the working size) in the next frame; returns how many fit."""
        slots = [slot for slot, key in enumerate(self.ids) if key is None][: len(keys)]
        for slot, key in zip(slots, keys, strict=False):
            self.ids[slot] = key
        queries = torch.column_stack([torch.tensor(slots), xy[: len(slots)]])
        self._queries = torch.cat([self._queries, queries])
        return len(slots)

    def remove(self, slot: int) -> None:
        """Free a slot. It is still computed with the others, but its point is no longer searched for."""
        self.ids[slot] = None
        if (returns := self.state.returns) is not None:
            is_kept = torch.arange(len(returns.has_query), device=returns.has_query.device) != slot
            self.state = replace(self.state, returns=replace(returns, has_query=returns.has_query & is_kept))

    def drop_removed(self) -> None:
        """Move the points to the first slots, and forget the removed ones, so that no other can see them."""
        assert self.state.network is not None
        taken = [slot for slot, key in enumerate(self.ids) if key is not None]
        self.state = self.state.of_slots(torch.tensor(taken, device=self.state.network.alive.device))
        self.ids = [self.ids[slot] for slot in taken] + [None] * (len(self.ids) - len(taken))

    def enlarge(self, size: int) -> None:
        """Append free slots until there are so many."""
        self.ids += [None] * (size - len(self.ids))

    def halves(self) -> list[PointGroup]:
        """Two groups, each with half of the points and no free slot. This one is left as it is."""
        taken = torch.tensor([slot for slot, key in enumerate(self.ids) if key is not None])
        state = self.state.resized(len(self.ids))
        halves = []
        for slots in taken.chunk(2):
            half = PointGroup(0)
            half.ids = [self.ids[slot] for slot in slots.tolist()]
            half.state = (
                state if state.network is None else state.of_slots(slots.to(state.network.alive.device))
            )
            queries = self._queries[torch.isin(self._queries[:, 0].long(), slots)]
            new_slots = torch.searchsorted(slots, queries[:, 0].long())
            half._queries = torch.column_stack([new_slots, queries[:, 1:]])
            halves.append(half)
        return halves

    def begin(self, backend: Backend, frame: EncodedFrame, config: TrackingConfig) -> None:
        """Let the added points start in the frame that the others have just been tracked through."""
        if len(self._queries):
            last = max(slot for slot, key in enumerate(self.ids) if key is not None)
            births = births_of(self._queries, backend.num_slots(last + 1, len(self.ids)))
            begun = backend.step(frame, GroupState(), births, config, with_stages=False).state
            self.state = self.state.resized(len(births.born)).with_born(begun, births.born)
            self._queries = self._queries[:0]

    def step(
        self,
        backend: Backend,
        frame: EncodedFrame,
        config: TrackingConfig,
        on_stages: Callable[[FrameStages], object] | None = None,
    ) -> FrameTracks:
        """Advance by one frame; returns the points of the slots that are taken, slot by slot, on the CPU.

        If it raises, the group is as it was.
        """
        taken = [slot for slot, key in enumerate(self.ids) if key is not None]
        num_slots = backend.num_slots(taken[-1] + 1, len(self.ids))
        births = births_of(self._queries, num_slots)
        state = self.state.resized(num_slots)
        answer = backend.step(frame, state, births, config, with_stages=on_stages is not None)
        self.state = answer.state
        self._queries = self._queries[:0]

        slots = torch.tensor(taken)
        ids = torch.tensor([self.ids[slot] for slot in taken])
        if on_stages is not None and answer.stages is not None:
            on_stages(FrameStages(**vars(answer.stages.map(lambda x: x.float()[slots])), ids=ids))
        return FrameTracks(**vars(answer.tracks.map(lambda x: x[slots])), ids=ids)


def births_of(queries: Float[Tensor, "n 3"], num_slots: int) -> Births:
    """Those of rows (slot, x, y)."""
    slots = queries[:, 0].long()
    xy = queries.new_zeros(num_slots, 2).index_copy(0, slots, queries[:, 1:])
    born = queries.new_zeros(num_slots, dtype=torch.bool).index_fill(0, slots, value=True)
    return Births(xy=xy, born=born, any_born=len(slots) > 0)
