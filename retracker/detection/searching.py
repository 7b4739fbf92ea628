"""The pass through a video, or through stills, that collects a detector's candidates."""

from collections import deque
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

import numpy as np
import torch

from retracker.detection.crops import Image
from retracker.detection.decoding import Candidates
from retracker.detection.following import Follower
from retracker.detection.hindsight import Hindsight
from retracker.detection.looking import Observer
from retracker.detection.schedule import EVERY_FRAME, Schedule
from retracker.media.layout import interleaved
from retracker.media.stills import Stills
from retracker.tracking.journal import Journal
from retracker.tracking.reading import Clip


class Search:
    """Collects the candidates of a detector's animals, also in a journal, from which it goes on."""

    def __init__(
        self,
        observer: Observer,
        num_animals: int,
        journal: Journal | None = None,
        name: str = "",
        schedule: Schedule = EVERY_FRAME,
    ) -> None:
        self.journal, self.name = journal, name
        self.new_follower = partial(Follower, observer, num_animals, schedule)
        self.follower = self.new_follower()
        self.frames = Growing(self.new_follower().noted([None] * num_animals))
        if journal is not None:
            journal.attach(name, self)
            for rows in journal.appended(name):
                columns = {key: values.numpy() for key, values in rows.items()}
                # The rows of version 1 are in order, and all are looks.
                shape = columns["centre"].shape
                numbers = columns.pop("frame", self.frames.length + np.arange(shape[0]))
                columns.setdefault("looked", np.ones(shape, bool))
                for row, t in enumerate(numbers.tolist()):
                    self.frames.put(t, Candidates(**columns)[row : row + 1])
        self.first_unsaved = self.frames.length

    @property
    def first_needed(self) -> int:
        """The first frame to read: a continued search may look back at frames that are done."""
        return max(0, self.frames.length - self.follower.schedule.max_skipped)

    def through(self, numbered: Iterator[tuple[int, Image]], clip: Clip) -> Generator[None]:
        """Search the frames from ``first_needed`` on; yields after each new one."""
        source = clip.source
        recent = dict(islice(numbered, self.frames.length - self.first_needed))
        self.follower.previous = recent.get(self.frames.length - 1)

        def images() -> Iterator[Image]:
            for t, image in numbered:
                recent[t] = image
                yield image

        frames: Iterator[Candidates]
        if isinstance(source, Stills):
            frames = (self.alone(image[: source.sizes[t][0], : source.sizes[t][1]]) for t, image in numbered)
        else:
            frames = self.follower.follow(images(), lambda: clip.stopped)
        for found in frames:
            self.frames.append(found)
            first_changed = Hindsight(self.follower, self.frames.so_far(), recent).look_back()
            self.first_unsaved = min(self.first_unsaved, first_changed)
            recent.pop(self.first_needed - 1, None)
            yield

    def state_dict(self) -> dict[str, Any]:
        """Hand the journal the new and the changed frames, and return the follower's state.

        They wait for a save, as small tensors for each frame would fragment the heap between the images.
        """
        assert self.journal is not None
        unsaved = self.frames.so_far()[self.first_unsaved :]
        columns = {key: torch.tensor(values) for key, values in vars(unsaved).items()}
        numbers = torch.arange(self.first_unsaved, self.frames.length)
        self.journal.append(self.name, columns | {"frame": numbers})
        self.first_unsaved = self.frames.length
        return self.follower.state_dict()

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        self.follower.load_state_dict(state)

    def alone(self, image: Image) -> Candidates:
        [found] = self.new_follower().follow([image])
        return found


def search_together(
    searches: Sequence[Search], clip: Clip, progress: Callable[[], None] | None
) -> list[Candidates]:
    """The candidates of each search. The video is read once, as a camera must be."""
    clip.num_frames = searches[0].frames.length  # also if it stops among those that are read again
    may_be_reused = not clip.source.files  # a program may write each frame into the same buffer
    numbered = clip.forward(searches[0].first_needed)
    frames = ((t, interleaved(frame, copy=may_be_reused)) for t, frame in numbered)
    steps = [
        search.through(own, clip) for search, own in zip(searches, copies(frames, len(searches)), strict=True)
    ]
    try:
        for _ in zip(*steps, strict=True):
            if progress is not None:
                progress()
    finally:
        for step in steps:
            step.close()  # a follower holds threads
    return [search.frames.so_far() for search in searches]


def copies(frames: Iterator, count: int) -> list[Iterator]:
    """As ``itertools.tee``, which would keep dozens of frames that all have passed."""
    queues: list[deque] = [deque() for _ in range(count)]

    def copy(own: deque) -> Iterator:
        while True:
            if not own:
                frame = next(frames, None)
                for queue in queues:
                    queue.append(frame)
            if (frame := own.popleft()) is None:
                return
            yield frame

    return list(map(copy, queues))


class Growing:
    """The candidates of more and more frames, in arrays that double their room."""

    def __init__(self, like: Candidates) -> None:
        self.arrays = dict(vars(like))
        self.length = 0

    def append(self, frame: Candidates) -> None:
        self.put(self.length, frame)

    def put(self, t: int, frame: Candidates) -> None:
        """Replace a frame, or add the next one."""
        for name, values in vars(frame).items():
            if t == len(self.arrays[name]):
                self.arrays[name] = np.concatenate([self.arrays[name], np.empty_like(self.arrays[name])])
            self.arrays[name][t] = values[0]
        self.length = max(self.length, t + 1)

    def so_far(self) -> Candidates:
        return Candidates(**self.arrays)[: self.length]
