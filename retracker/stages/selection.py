"""How a stage works on some of the points: a CPU picks them out, and a GPU computes all and masks the rest.

To pick points out, the host must know how many there are. On a GPU it would have to wait for that number,
and the GPU would then wait for its next work.
"""

from dataclasses import dataclass

import torch
from jaxtyping import Bool, Int
from torch import Tensor

from retracker.geometry.coords import can_read

SLOT_STEP = 8  # the CPU backend computes a multiple of so many slots, which fills torch's vectors alike


@dataclass(frozen=True)
class Selection:
    """The points of ``mask``. ``take`` may hand out others with them, whose results ``put`` drops."""

    mask: Bool[Tensor, " N"]
    slots: Int[Tensor, " n"] | None  # None: all points are computed

    @property
    def is_empty(self) -> bool:
        """Whether it is known that there is nothing to compute."""
        return self.slots is not None and not self.slots.numel()

    @property
    def computed(self) -> Int[Tensor, " n"]:
        """The slots of the points that ``take`` hands out."""
        return torch.arange(len(self.mask), device=self.mask.device) if self.slots is None else self.slots

    def take(self, values: Tensor, dim: int = 0) -> Tensor:
        """The values of the points to compute; ``dim`` is the axis of points."""
        return values if self.slots is None else values.index_select(dim, self.slots)

    def put(self, old: Tensor, new: Tensor, dim: int = 0) -> Tensor:
        """``old`` with the ``new`` values of the selected points, which are laid out as by ``take``."""
        new = new.to(old.dtype)
        if self.slots is not None:
            return old.index_copy(dim, self.slots, new)
        return torch.where(self.mask.view(-1, *[1] * (old.ndim - dim - 1)), new, old)


def select(mask: Bool[Tensor, " N"]) -> Selection:
    """Select points without waiting for a GPU."""
    return Selection(mask, mask.nonzero()[:, 0] if can_read(mask) else None)


def wait_for_slots(*masks: Bool[Tensor, " N"]) -> list[Int[Tensor, " n"]]:
    """The slots of each mask, for work that costs too much to be done for all points. It waits once."""
    if masks[0].is_cpu:
        return [mask.nonzero()[:, 0] for mask in masks]
    flags = torch.stack(masks).int()
    order = flags.argsort(dim=1, descending=True, stable=True)
    return [slots[:count] for slots, count in zip(order, flags.sum(1).tolist(), strict=True)]


def batches(slots: Int[Tensor, " n"], size: int) -> tuple[Tensor, ...]:
    """Parts of at most ``size`` slots; none is empty."""
    return slots.split(size) if len(slots) else ()
