"""How many points go through the stages at once: a group, in which each point has a slot."""

from math import ceil

import torch

from retracker.cpu.accelerate import MOST_WORKERS
from retracker.cpu.threads import spare_threads
from retracker.devices import net_device
from retracker.media.resizing import Size
from retracker.memory import check_room_together, free_memory
from retracker.stages.selection import SLOT_STEP
from retracker.stages.tracker import ReTracker
from retracker.types import FeaturePyramid

GROUP_SIZE = 104  # points that go through the pipeline at once: a grid of 10 x 10 fits
LARGEST_GROUP = 256  # with the CPU backend, where each group costs as much again as some 40 points
GROWTH = 1.25  # of a group that grows, at least: a compiled network is compiled anew for each size
MEMORY_SHARE = 0.4  # of a GPU's free memory that a group may take; ``passes.py`` fills half with states
# What a point takes at the peak of a frame, rounded up: copies of its network's state and of its coarse
# logits, and the bytes of all other stages.
STATE_COPIES, LOGIT_COPIES, STAGE_BYTES = 4, 6, 200_000
MOST_VIDEOS, MOST_POINTS = 32, 2**15  # in a batch: with more, a GPU is busy or its host cannot keep up
# What a video of a batch takes at its peak, rounded up: on the GPU, and on the host.
NET_PIXEL_BYTES, PIXEL_BYTES, BATCH_POINT_BYTES = 2000, 100, 2**20
PLACE_BYTES, PLACE_PIXEL_BYTES = 2**28, 200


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


def fitting_videos(net: ReTracker, size: Size, num_points: int) -> int:
    """How many videos of this size fit into a batch on a GPU, each with so many points."""
    pixels, num_slots = size[0] * size[1], max(num_points, GROUP_SIZE)
    needed = NET_PIXEL_BYTES * net.image_size**2 + PIXEL_BYTES * pixels + BATCH_POINT_BYTES * num_slots
    on_gpu = int(MEMORY_SHARE * free_memory(net_device(net)) / needed)
    on_host = free_memory() // (PLACE_BYTES + PLACE_PIXEL_BYTES * pixels)
    return max(1, min(on_gpu, on_host, MOST_VIDEOS, MOST_POINTS // num_slots))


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
    if net.rows_are_independent:
        return SLOT_STEP * ceil(num_used / SLOT_STEP)
    return size if net.independent_points or net.compiled else max(1, num_used)


def point_bytes(net: ReTracker, features: FeaturePyramid) -> int:
    """What one point takes at the peak of a frame."""
    assert features.matching is not None
    cells = features.matching.directions
    state = net.empty_state(features, torch.zeros(1, 1, 2, device=cells.device))
    state_bytes = sum(x.nbytes for x in state.tensors())
    return STATE_COPIES * state_bytes + LOGIT_COPIES * cells[..., 0].nbytes + STAGE_BYTES
