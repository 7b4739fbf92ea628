"""How a stage works on some of the points. It calls ``select``, and the backend decides what is computed.

A CPU picks the points out exactly. For that the host must know how many there are, and on a GPU it would have
to wait for that number. So a GPU does cheap work for all points, and masks the results. Rare and costly work
gets a *capacity*: so many slots, with the wanted points first. A frame in which more points want it is
computed again with a larger capacity, so no track depends on one.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import cached_property

import torch
from jaxtyping import Bool, Int
from torch import Tensor

from retracker.geometry.coords import can_read

SLOT_STEP = 8  # the CPU backend computes a multiple of so many slots, which fills torch's vectors alike


class RareWork(Enum):
    """What costs much, and is seldom wanted by many points."""

    SECOND_START = auto()  # of a lost point, at its best match
    NEAR_WINDOW = auto()  # of the spotter
    WIDE_WINDOW = auto()
    TURNED_SEARCH = auto()  # for a lost point, at every angle
    NEW_PATCH = auto()  # in place of one that has shrunk
    DOT = auto()


@dataclass(frozen=True)
class Selection:
    """The points of ``mask``. ``take`` may hand out others with them, whose results ``put`` drops."""

    mask: Bool[Tensor, " N"]
    slots: Int[Tensor, " n"] | None  # None: all points are computed
    has_others: bool = False  # whether ``slots`` may hold points outside the mask

    @property
    def is_empty(self) -> bool:
        """Whether it is known that there is nothing to compute."""
        return self.slots is not None and not self.slots.numel()

    @cached_property
    def computed(self) -> Int[Tensor, " n"]:
        """The slots of the points that ``take`` hands out."""
        return torch.arange(len(self.mask), device=self.mask.device) if self.slots is None else self.slots

    @cached_property
    def is_wanted(self) -> Bool[Tensor, " n"]:
        """Which of those are in the mask."""
        return self.take(self.mask)

    def take(self, values: Tensor, dim: int = 0) -> Tensor:
        """The values of the points to compute; ``dim`` is the axis of points."""
        return values if self.slots is None else values.index_select(dim, self.slots)

    def put(self, old: Tensor, new: Tensor, dim: int = 0) -> Tensor:
        """``old`` with the ``new`` values of the selected points, which are laid out as by ``take``."""
        new = new.to(old.dtype)
        if self.slots is None or self.has_others:
            new = torch.where(self.is_wanted.view(-1, *[1] * (old.ndim - dim - 1)), new, self.take(old, dim))
        return new if self.slots is None else old.index_copy(dim, self.slots, new)

    def parts(self, size: int) -> list[Selection]:
        """Selections that each compute at most so many of these points; none is empty."""
        if len(self.mask if self.slots is None else self.slots) <= size:
            return [] if self.is_empty else [self]
        has_others = self.has_others or self.slots is None
        return [replace(self, slots=part, has_others=has_others) for part in self.computed.split(size)]


@dataclass(frozen=True)
class Exactly:
    """Picks the points out, for which a GPU is waited for."""

    rows_are_independent: bool = False  # whether matrix products round a row alike in any company

    def select(self, mask: Bool[Tensor, " N"], _work: RareWork | None, *, steady: bool) -> Selection:
        slots = mask.nonzero()[:, 0]
        if not (steady and len(slots)):
            return Selection(mask, slots)
        if not self.rows_are_independent:
            return Selection(mask, None)
        return Selection(mask, torch.cat([slots, slots[-1:].expand(-len(slots) % SLOT_STEP)]))


@dataclass(frozen=True)
class WithCapacities:
    """Never asks the device. Work without a capacity is done for all points."""

    capacities: Mapping[RareWork, int] = field(default_factory=dict)
    demand: dict[RareWork, Int[Tensor, ""]] = field(default_factory=dict)  # how many points have wanted it

    def select(self, mask: Bool[Tensor, " N"], work: RareWork | None, *, steady: bool) -> Selection:  # noqa: ARG002
        if work is None or work not in self.capacities:
            return Selection(mask, None)
        assert work not in self.demand, f"{work} is selected twice in a frame"
        self.demand[work] = mask.sum()
        capacity = self.capacities[work]
        if capacity >= len(mask):
            return Selection(mask, None)
        if not capacity:
            return Selection(mask, torch.empty(0, dtype=torch.long, device=mask.device))
        return Selection(mask, mask.int().argsort(descending=True, stable=True)[:capacity], has_others=True)


type Selector = Exactly | WithCapacities
_active: ContextVar[Selector | None] = ContextVar("selector", default=None)


@contextmanager
def selecting(selector: Selector) -> Iterator[None]:
    """Let the stages in this thread select their points so."""
    token = _active.set(selector)
    try:
        yield
    finally:
        _active.reset(token)


def select(mask: Bool[Tensor, " N"], work: RareWork | None = None, *, steady: bool = False) -> Selection:
    """Select points, for cheap work unless it is named.

    ``steady``: the work has matrix products, whose rounding on a CPU must not depend on the other points.
    Some points may then come twice.
    """
    return _selector_for(mask).select(mask, work, steady=steady)


def rows_at_once(like: Tensor, *, steady: int, most: int) -> int:
    """The rows of one call: on a CPU a ``steady`` number, since others round differently, else the most."""
    return steady if isinstance(_selector_for(like), Exactly) else most


def _selector_for(values: Tensor) -> Selector:
    """Outside a backend, as in training, nothing waits either."""
    return _active.get() or (Exactly() if can_read(values) else WithCapacities())
