"""How many slots a GPU gives to each kind of rare work. Each choice needs a graph, so there are few."""

from collections.abc import Sequence
from dataclasses import dataclass

from retracker.stages.selection import RareWork

LEAST = 16  # slots of work that is wanted at all; fewer would cost a GPU as much
LEAST_FUSED = 32  # where each choice takes minutes to compile, all work has so many from the start
GROWTH = 4  # from one capacity to the next
REVIEW_FRAMES = 256  # after which a capacity shrinks to what they have needed


@dataclass
class Record:
    """The capacities for groups of one size, and the most that was wanted since their last review."""

    capacities: tuple[int, ...]
    peaks: tuple[int, ...] = (0,) * len(RareWork)
    num_frames: int = 0


class Capacities:
    """``all_or_none``: points see each other, so all of them get a second start if one does."""

    def __init__(self, *, all_or_none: bool, fused: bool) -> None:
        self._all_or_none = all_or_none
        self._fused = fused
        self._records: dict[int, Record] = {}

    def of(self, num_slots: int) -> tuple[int, ...]:
        """The capacity of each ``RareWork`` in a group of so many slots."""
        if num_slots not in self._records:
            self._records[num_slots] = Record(self._enough_for([0] * len(RareWork), num_slots))
        return self._records[num_slots].capacities

    def sufficed(self, num_slots: int, used: Sequence[int], demand: Sequence[int]) -> bool:
        """Whether a frame had room for all that wanted each work. If not, the next attempt has more."""
        record = self._records[num_slots]
        record.peaks = tuple(map(max, record.peaks, demand, strict=True))
        record.num_frames += 1
        enough = self._enough_for(record.peaks, num_slots)
        if any(wanted > capacity for wanted, capacity in zip(demand, used, strict=True)):
            record.capacities = tuple(map(max, record.capacities, enough, strict=True))
            return False
        if record.num_frames >= REVIEW_FRAMES and not self._fused:
            self._records[num_slots] = Record(enough)
        return True

    def _enough_for(self, demand: Sequence[int], num_slots: int) -> tuple[int, ...]:
        def enough(work: RareWork, wanted: int) -> int:
            if not (wanted or self._fused):
                return 0
            if self._all_or_none and work is RareWork.SECOND_START:
                return num_slots
            capacity = LEAST_FUSED if self._fused else LEAST
            while capacity < wanted:
                capacity *= GROWTH
            return min(capacity, num_slots)

        return tuple(map(enough, RareWork, demand, strict=True))
