"""Batches of videos for a GPU, if they are too many to be held in memory, or to be known beforehand."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from math import prod
from typing import NamedTuple

from retracker import devices
from retracker.backends import choice
from retracker.backends.slots import GROUP_SIZE, PLACE_BYTES, PLACE_PIXEL_BYTES
from retracker.media.resizing import Size
from retracker.memory import POSITION_BYTES, free_memory
from retracker.stages.tracker import ReTracker

HOST_SHARE = 0.4  # of the free main memory, for the videos of all batches
SLACK = 2  # a video joins a batch if it demands at most so many times as much as the first did
VIDEO_COPIES = 3  # of frames that are held in memory: they are also reversed, or turned


class Demand(NamedTuple):
    """What a video needs of a batch."""

    size: Size
    num_points: int
    num_bytes: int  # of main memory, for what grows with its length

    def admits(self, other: Demand) -> bool:
        """Whether another video may join a batch that was made for this one."""
        return (
            other.size == self.size
            and other.num_points <= SLACK * max(self.num_points, GROUP_SIZE)
            and other.host_bytes <= SLACK * self.host_bytes
        )

    @property
    def host_bytes(self) -> int:
        return PLACE_BYTES + PLACE_PIXEL_BYTES * prod(self.size) + self.num_bytes


def demand_of(shape: Sequence[int], num_points: int, *, is_held: bool = True) -> Demand:
    """That of a video (T 3 H W), whose frames are held in memory or else decoded when they are needed."""
    num_bytes = is_held * VIDEO_COPIES * prod(shape) + shape[0] * num_points * POSITION_BYTES
    return Demand((shape[-2], shape[-1]), num_points, num_bytes)


def fitting_places(net: ReTracker, demand: Demand, num_jobs: int = 1, jobs_on_device: int = 1) -> int:
    """How many such videos a job tracks at once, if so many share the main memory and its device."""
    if not devices.takes_batches(net):
        return 1
    on_device = choice.backend_for(net).num_places(demand.size, demand.num_points) // jobs_on_device
    return max(1, min(on_device, int(HOST_SHARE * free_memory() / num_jobs / demand.host_bytes)))


@dataclass(frozen=True)
class Job[Key, Result]:
    """Work that tracks one video."""

    key: Key
    work: Callable[[], Result]
    demand: Demand


def in_batches[Key, Result](
    nets: Sequence[ReTracker], jobs: Iterable[Job[Key, Result]]
) -> Generator[tuple[Key, Result | Exception]]:
    """Do jobs that track with these nets; yields the key of each that ends, with its result or its error.

    Successive jobs of like demands form a batch. The next is taken, in this thread, when a place is free.
    If that raises an error, those that have begun are finished first.
    """
    feed = _Feed(iter(jobs))
    while (first := feed.peek()) is not None:
        demand, num_places = first.demand, min((fitting_places(net, first.demand) for net in nets), default=1)
        del first  # it holds a video
        if num_places == 1:
            yield _done(feed.pop())
            continue
        backend = choice.backend_for(nets[0])
        with closing(backend.together(feed.admitted_by(demand), num_places)) as outcomes:
            for number, outcome in outcomes:
                yield feed.keys.pop(number), outcome
        for net in nets:
            choice.backend_for(net).rest()
    if feed.error is not None:
        raise feed.error


def _done[Key, Result](job: Job[Key, Result]) -> tuple[Key, Result | Exception]:
    try:
        return job.key, job.work()
    except Exception as error:  # noqa: BLE001 -- as in a batch
        return job.key, error


class _Feed[Key, Result]:
    """Jobs, of which the next can be looked at before it is taken."""

    def __init__(self, jobs: Iterator[Job[Key, Result]]) -> None:
        self.keys: dict[int, Key] = {}  # of those in the batch, by their numbers there
        self.error: Exception | None = None  # that has ended them
        self._jobs = jobs
        self._next: Job[Key, Result] | None = None

    def peek(self) -> Job[Key, Result] | None:
        if self._next is None and self.error is None:
            try:
                self._next = next(self._jobs, None)
            except Exception as error:  # noqa: BLE001 -- it is raised later
                self.error = error
        return self._next

    def pop(self) -> Job[Key, Result]:
        job, self._next = self._next, None
        assert job is not None
        return job

    def admitted_by(self, demand: Demand) -> Iterator[Callable[[], Result]]:
        number = 0
        while (job := self.peek()) is not None and demand.admits(job.demand):
            self.keys[number] = job.key
            yield self.pop().work
            number += 1
