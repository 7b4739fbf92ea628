"""Groups of points: which point has which slot of the pipeline's tensors."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from math import ceil

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.cpu.accelerate import MOST_WORKERS, rows_are_independent
from retracker.cpu.threads import spare_threads
from retracker.stages import pipeline
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.motion.flow import GridFlow
from retracker.stages.positions import FrameStages, Stages
from retracker.stages.selection import SLOT_STEP
from retracker.stages.state import GroupState
from retracker.stages.tracker import ReTracker
from retracker.tracking.memory import check_room_together, free_memory
from retracker.types import FeaturePyramid, FrameTracks, Tracks

GROUP_SIZE = 104  # points that go through the pipeline at once: a grid of 10 x 10 fits
LARGEST_GROUP = 256  # with the CPU backend, where each group costs as much again as some 40 points
GROWTH = 1.25  # of a group that grows, at least: a compiled network is compiled anew for each size
MEMORY_SHARE = 0.4  # of a GPU's free memory that a group may take; ``passes.py`` fills half with states
# What a point takes at the peak of a frame, rounded up: copies of its network's state and of its coarse
# logits, and the bytes of all other stages.
STATE_COPIES, LOGIT_COPIES, STAGE_BYTES = 4, 6, 200_000


def balanced_group_size(num_points: int, num_spare: int = 0) -> int:
    """The size of groups that keep the CPU backend's workers equally busy with so many new points.

    Spare slots enlarge these groups, but never add one.
    """
    workers = min(spare_threads(), MOST_WORKERS)
    num_groups = 1 if num_points <= GROUP_SIZE else workers * ceil(num_points / (workers * LARGEST_GROUP))
    size = SLOT_STEP * ceil((num_points + num_spare) / (num_groups * SLOT_STEP))
    return max(size, GROUP_SIZE) if num_groups == 1 else size


def gpu_group_size(net: ReTracker, features: FeaturePyramid, num_points: int) -> int:
    """The size of a group that holds so many points, or as many as fit into a GPU's free memory."""
    free = free_memory(features.levels[0].map.device)
    fitting = int(MEMORY_SHARE * free / point_bytes(net, features))
    return GROUP_SIZE * max(1, min(ceil(num_points / GROUP_SIZE), fitting // GROUP_SIZE))


def common_group_size(net: ReTracker, features: FeaturePyramid, num_points: int, least: int = 0) -> int:
    """The size of the one group of points that depend on each other. Raises ValueError if they do not fit."""
    free = free_memory(features.levels[0].map.device)
    check_room_together(num_points, point_bytes(net, features), free)
    return GROUP_SIZE * max(1, ceil(max(num_points, least) / GROUP_SIZE))


def slots_to_compute(net: ReTracker, num_used: int, size: int) -> int:
    """How many of a group's slots go through the network, if none is taken after the first ``num_used``.

    An independent track must not depend on its company, but torch's matrix products round differently for
    different sizes. So all slots are computed, taken or not. The kernels of the CPU backend compute each
    point by itself: there the free slots at the end are left out, and few points cost less.
    Points that see each other get no free slots to look at, unless each number of them would be compiled.
    """
    if rows_are_independent(net):
        return SLOT_STEP * ceil(num_used / SLOT_STEP)
    return size if net.independent_points or net.compiled else max(1, num_used)


def point_bytes(net: ReTracker, features: FeaturePyramid) -> int:
    """What one point takes at the peak of a frame."""
    assert features.matching is not None
    cells = features.matching.directions
    state = net.empty_state(features, torch.zeros(1, 1, 2, device=cells.device))
    state_bytes = sum(x.nbytes for x in state.tensors())
    return STATE_COPIES * state_bytes + LOGIT_COPIES * cells[..., 0].nbytes + STAGE_BYTES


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

    def step(
        self, net: ReTracker, frame: EncodedFrame, on_stages: Callable[[FrameStages], object] | None = None
    ) -> FrameTracks:
        """Advance by one frame; returns the points of the slots that are taken, slot by slot, on the CPU."""
        taken = [slot for slot, key in enumerate(self.ids) if key is not None]
        num_slots = slots_to_compute(net, taken[-1] + 1, len(self.ids))
        queries, flow = to_device(self._queries, frame.flow, frame.features.levels[0].map.device)
        births = births_of(queries, num_slots)
        frame = replace(frame, flow=flow)
        seen: list[Stages] = []
        step = pipeline.step if on_stages is None else partial(pipeline.step, on_stages=seen.append)
        tracks, self.state = step(net, frame, self.state.resized(num_slots), births, net.tracking)
        self._queries = self._queries[:0]

        slots = torch.tensor(taken)
        ids = torch.tensor([self.ids[slot] for slot in taken])
        if on_stages is not None:
            on_stages(FrameStages(**vars(seen[0].map(lambda x: x.float().cpu()[slots])), ids=ids))
        return FrameTracks(**vars(to_host(tracks).map(lambda x: x[slots])), ids=ids)


def births_of(queries: Float[Tensor, "n 3"], num_slots: int) -> Births:
    """Those of rows (slot, x, y)."""
    slots = queries[:, 0].long()
    xy = queries.new_zeros(num_slots, 2).index_copy(0, slots, queries[:, 1:])
    born = queries.new_zeros(num_slots, dtype=torch.bool).index_fill(0, slots, value=True)
    return Births(xy=xy, born=born, slots=slots)


def to_device(
    queries: Float[Tensor, "n 3"], flow: GridFlow | None, device: torch.device
) -> tuple[Float[Tensor, "n 3"], GridFlow | None]:
    """New queries and the flow on the device; a GPU gets them in one copy."""
    if device.type == "cpu":
        return queries, flow
    parts = [queries] if flow is None else [queries, *flow.tensors()]
    numbers = torch.cat([x.flatten() for x in parts]).to(device)
    copies = iter(numbers.split([x.numel() for x in parts]))
    queries = next(copies).view(queries.shape)
    return queries, None if flow is None else flow.map(lambda x: next(copies).view(x.shape))


def to_host(tracks: Tracks) -> Tracks:
    """The tracks (N) on the CPU; from a GPU they come in one copy."""
    if tracks.tracks.is_cpu:
        return tracks
    assert tracks.reason is not None
    table = torch.column_stack([x.float() for x in tracks.tensors()]).cpu()
    visible, confidence, reason = table[:, 2:].unbind(1)
    return Tracks(tracks=table[:, :2], visible=visible.bool(), confidence=confidence, reason=reason.byte())
