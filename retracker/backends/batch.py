"""Several videos at once. Each is tracked by its usual code, in a thread of its own that is called a *place*.

A place does not compute on the device. It asks for that, and waits. The thread that runs the batch answers
when all places have asked, with one computation for those that ask the same. So keyframes, journals and
writing know nothing of batches, videos may differ in length, and one that fails ends only its own thread.
"""

import logging
from collections.abc import Callable, Generator, Hashable, Iterable
from concurrent.futures import CancelledError, Future
from contextlib import AbstractContextManager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from itertools import islice
from threading import Condition
from typing import Any

import torch

from retracker.cpu.threads import single_threaded_pool
from retracker.graphs import describe

log = logging.getLogger(__name__)
PATIENCE_S = 0.25  # in which no place has asked: the silent ones are then left out until they do


@dataclass(frozen=True, kw_only=True)
class Request:
    """Work for the device. That of an equal ``key`` is computed together, by the ``compute`` of any."""

    key: Hashable
    order: int  # within a frame: places that are behind are served first, and so catch up
    inputs: Any
    compute: Callable[[list[Any]], list[Any]]


@dataclass(eq=False)
class Place:
    """Where one video of a batch is tracked."""

    batch: Batch
    number: int
    index: int  # of its job
    is_awaited: bool  # not while it opens, fuses or writes, which would hold up the others
    request: Request | None = None
    answer: Future = field(default_factory=Future)
    outcome: Future = field(default_factory=Future)


_place: ContextVar[Place | None] = ContextVar("place", default=None)


def current_place() -> Place | None:
    """The place of this thread, if it works for a batch."""
    return _place.get()


class Batch:
    """So many places, and the loop that answers them."""

    def __init__(self, num_places: int) -> None:
        self.num_places = num_places
        self.most_at_once = num_places  # halved whenever the device's memory runs out
        self.has_run_out_of_memory = False
        self.num_slots = [0] * num_places  # that the points of each place have needed last
        self._places: list[Place] = []
        self._pool = single_threaded_pool(num_places)
        self._changed = Condition()
        self._is_ending = False

    def run[Result](
        self, jobs: Iterable[Callable[[], Result]], surroundings: Callable[[], AbstractContextManager]
    ) -> Generator[tuple[int, Result | Exception]]:
        """Do jobs, and give the place of one that ends to the next. Yields their numbers and outcomes.

        ``surroundings`` gives each thread the settings that torch keeps for one alone.
        """
        waiting = enumerate(jobs)

        def fill(*, is_awaited: bool) -> None:
            for index, job in islice(waiting, self.num_places - len(self._places)):
                number = min(set(range(self.num_places)) - {place.number for place in self._places})
                place = Place(self, number, index, is_awaited)
                self._places.append(place)
                self._pool.submit(copy_context().run, self._work, place, job, surroundings)

        self._is_ending = False
        try:
            fill(is_awaited=True)
            while self._places:
                ended, asking = self._wait()
                self._places = [place for place in self._places if place not in ended]
                for place in ended:
                    error = place.outcome.exception()
                    yield place.index, error if isinstance(error, Exception) else place.outcome.result()
                fill(is_awaited=False)
                self._serve(asking)
        finally:
            self._end()

    def ask(self, place: Place, request: Request) -> Any:
        """In the thread of a place: wait for the result of a request."""
        with self._changed:
            if self._is_ending:
                raise CancelledError
            place.request, place.answer, place.is_awaited = request, Future(), True
            self._changed.notify()
        return place.answer.result()

    def excuse(self, place: Place) -> None:
        """Do not wait for a place until it asks again."""
        with self._changed:
            place.is_awaited = False
            self._changed.notify()

    def _work(self, place: Place, job: Callable, surroundings: Callable[[], AbstractContextManager]) -> None:
        _place.set(place)
        try:
            with surroundings():
                place.outcome.set_result(job())
        except BaseException as error:  # noqa: BLE001 -- the thread of the batch reports it
            place.outcome.set_exception(error)
        self.excuse(place)

    def _wait(self) -> tuple[list[Place], list[Place]]:
        """The places that have ended, and once it is time to answer them, those that have asked."""
        with self._changed:
            while True:
                ended = [place for place in self._places if place.outcome.done()]
                asking = [place for place in self._places if place.request is not None]
                silent = [place for place in self._places if place.is_awaited and place.request is None]
                if ended or (asking and not silent):
                    return ended, [] if silent else asking
                if not self._changed.wait(PATIENCE_S) and asking:
                    for place in silent:
                        place.is_awaited = False

    def _serve(self, asking: list[Place]) -> None:
        requests = {place: place.request for place in asking if place.request is not None}
        first = min((request.order for request in requests.values()), default=0)
        alike: dict[Hashable, dict[Place, Request]] = {}
        for place, request in requests.items():
            if request.order == first:
                alike.setdefault(request.key, {})[place] = request
        for unanswered in alike.values():
            while unanswered:
                self._answer_some(unanswered)

    def _answer_some(self, unanswered: dict[Place, Request]) -> None:
        """Answer as many as can be computed at once, and remove them; or find out that fewer can."""
        chosen = dict(islice(unanswered.items(), self.most_at_once))
        outcomes = self._computed(list(chosen.values()))
        if len(chosen) > 1 and isinstance(error := outcomes[0], Exception):
            if isinstance(error, torch.OutOfMemoryError):
                self.most_at_once = len(chosen) // 2
                return
            outcomes = [self._computed([request])[0] for request in chosen.values()]
            if not any(isinstance(outcome, Exception) for outcome in outcomes):
                self.most_at_once = 1
                log.warning("videos cannot be tracked as a batch, and take turns: %s", describe(error))
        for place, outcome in zip(chosen, outcomes, strict=True):
            del unanswered[place]
            place.request = None
            (place.answer.set_exception if isinstance(outcome, Exception) else place.answer.set_result)(
                outcome
            )

    def _computed(self, requests: list[Request]) -> list[Any]:
        """Their results, or for each the error."""
        try:
            return requests[0].compute([request.inputs for request in requests])
        except Exception as error:  # noqa: BLE001 -- it is raised in the video's thread
            if isinstance(error, torch.OutOfMemoryError):
                self.has_run_out_of_memory = True
                error.with_traceback(None)  # its frames hold the memory
            return [error] * len(requests)

    def _end(self) -> None:
        """After Ctrl-C, or if the caller has left: end each video at its next frame."""
        with self._changed:
            self._is_ending = True
            for place in self._places:
                place.answer.cancel()
        for place in self._places:
            place.outcome.exception()
        self._places = []
