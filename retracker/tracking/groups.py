"""Groups of points: which point has which slot of the pipeline's tensors."""

from math import ceil

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.cpu.accelerate import MOST_WORKERS, rows_are_independent
from retracker.cpu.threads import spare_threads
from retracker.models.tracker import ReTracker
from retracker.tracking import pipeline
from retracker.tracking.state import Births, EncodedFrame, GroupState
from retracker.types import FrameTracks

GROUP_SIZE = 104  # points that go through the pipeline at once: a grid of 10 x 10 fits
LARGEST_GROUP = 256  # with the CPU backend, where each group costs as much again as some 40 points
SLOT_STEP = 8  # the CPU backend computes a multiple of so many slots, which fills torch's vectors alike


def balanced_group_size(num_points: int) -> int:
    """The size of groups that keep the CPU backend's workers equally busy with so many new points."""
    if num_points <= GROUP_SIZE:
        return GROUP_SIZE
    workers = min(spare_threads(), MOST_WORKERS)
    num_groups = workers * ceil(num_points / (workers * LARGEST_GROUP))
    return SLOT_STEP * ceil(num_points / (num_groups * SLOT_STEP))


class PointGroup:
    """A fixed number of slots for points, and what is remembered of each point.

    A track must not depend on its company, but torch's matrix products round differently for different
    sizes. So all slots are computed, taken or not. The kernels of the CPU backend compute each point by
    itself: there the free slots at the end are left out, and few points cost less.
    """

    def __init__(self, size: int) -> None:
        self.ids: list[int | None] = [None] * size
        self.state = GroupState()
        self._queries: dict[int, Tensor] = {}  # slot -> where its point starts in the next frame

    def add(self, key: int, xy: Float[Tensor, "2"]) -> None:
        """Let a point start at ``xy`` (pixels of the working size) in the next frame, in a free slot."""
        slot = self.ids.index(None)
        self.ids[slot] = key
        self._queries[slot] = xy

    def step(self, net: ReTracker, frame: EncodedFrame) -> FrameTracks:
        """Advance by one frame; returns the points of the slots that are taken, slot by slot, on the CPU."""
        taken = [slot for slot, key in enumerate(self.ids) if key is not None]
        num_slots = (taken[-1] // SLOT_STEP + 1) * SLOT_STEP if rows_are_independent(net) else len(self.ids)
        births = self._births(num_slots).to(frame.features.levels[0].map.device)
        tracks, self.state = pipeline.step(net, frame, self.state.resized(num_slots), births, net.tracking)
        self._queries = {}

        slots = torch.tensor(taken)
        tracks = tracks.map(lambda x: x.cpu()[slots])
        return FrameTracks(**vars(tracks), ids=torch.tensor([self.ids[slot] for slot in taken]))

    def _births(self, num_slots: int) -> Births:
        xy = torch.zeros(num_slots, 2)
        born = torch.zeros(num_slots, dtype=torch.bool)
        for slot, query in self._queries.items():
            xy[slot] = query
            born[slot] = True
        return Births(xy=xy, born=born, slots=torch.tensor(list(self._queries), dtype=torch.long))
