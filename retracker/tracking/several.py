"""Several videos at once: which arguments hold several, and a tracker for several streams."""

import contextlib
import os
import warnings
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from functools import partial
from numbers import Number
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor, nn

from retracker.backends import choice
from retracker.media.folders import is_picture
from retracker.media.resizing import Size
from retracker.media.sources import FrameSource
from retracker.stages.tracker import ReTracker
from retracker.tracking.online import OnlineTracker
from retracker.types import FrameTracks

# A warning names the caller's line: past this package, and past its decorators.
INNER_FILES = str(Path(__file__).parents[1]) + os.sep, str(Path(contextlib.__file__).with_suffix(""))


class BatchTracker:
    """Tracks points through several streams that advance together, such as cameras or simulators.

    Each stream has its own ``OnlineTracker`` in ``trackers``, through which points are added and removed, and
    which can be reset or saved by itself. ``options`` are theirs. NVIDIA's GPUs compute the frames of one
    size as a batch, and other devices take them in turns. Each stream has the tracks that it has alone, up to
    rounding.
    """

    def __init__(self, model: nn.Module, num_videos: int, **options: Any) -> None:
        if num_videos < 1:
            raise ValueError(f"num_videos: expected a positive number, got {num_videos}")
        self.trackers = [OnlineTracker(model, **options) for _ in range(num_videos)]
        self._backend = choice.backend_for(self.trackers[0].model)

    def step(
        self, frames: Tensor | np.ndarray | Sequence[Tensor | np.ndarray | None]
    ) -> list[FrameTracks | Exception | None]:
        """Find the points of each stream in its next frame; one whose frame is None waits, and gets None.

        The error of a frame that cannot be tracked is given in place of its tracks, with a warning, and the
        other streams go on. So does its own, if the frame was only refused, as for its size.
        """
        if len(frames) != len(self.trackers):
            raise ValueError(f"expected a frame for each of {len(self.trackers)} videos, got {len(frames)}")
        jobs = [
            (lambda: None) if frame is None else partial(tracker.step, frame)
            for tracker, frame in zip(self.trackers, frames, strict=True)
        ]
        return in_order(self._backend.together(jobs, len(jobs)))


def by_size[Result](
    model: ReTracker, jobs: Sequence[Callable[[], Result]], sizes: Sequence[Size], num_points: int
) -> Generator[tuple[int, Result | Exception]]:
    """Do jobs that each track at most so many points through a video; those of one size in batches.

    Yields the number of each job when it ends, with its result or with what it has raised.
    """
    backend = choice.backend_for(model)
    for size in dict.fromkeys(sizes):
        indices = [index for index, own in enumerate(sizes) if own == size]
        num_places = min(len(indices), backend.num_places(size, num_points))
        with contextlib.closing(backend.together([jobs[index] for index in indices], num_places)) as outcomes:
            for number, outcome in outcomes:
                yield indices[number], outcome
    backend.rest()


def in_order[Result](outcomes: Iterable[tuple[int, Result | Exception]]) -> list[Result | Exception]:
    """The numbered outcomes of several videos as a list, with a warning for each that is an error."""
    ordered = [outcome for _, outcome in sorted(outcomes, key=lambda pair: pair[0])]
    for index, outcome in enumerate(ordered):
        if isinstance(outcome, Exception):
            warnings.warn(f"video {index}: {outcome}", skip_file_prefixes=INNER_FILES)
    return ordered


def all_or_error[Result](outcomes: Generator[tuple[int, Result | Exception]]) -> list[Result]:
    """The numbered results of several videos as a list. The first error ends the others, and is raised."""
    results = {}
    with contextlib.closing(outcomes):
        for index, outcome in outcomes:
            if isinstance(outcome, Exception):
                raise outcome
            results[index] = outcome
    return [results[index] for index in sorted(results)]


def are_videos(given: object) -> bool:
    """Whether this holds several videos: an array with five axes, or a list of what cannot be frames."""
    if not isinstance(given, list | tuple):
        return len(getattr(given, "shape", ())) == 5
    return bool(given) and _is_video(given[0])


def queries_of_each(queries: Any, num_videos: int) -> list[Any]:
    """The queries of each video, from those of one for all, or from a list or an array of them."""
    if isinstance(queries, list | tuple):
        is_of_each = bool(queries) and not (isinstance(queries[0], Number) or _is_row(queries[0]))
    else:
        is_of_each = len(getattr(queries, "shape", ())) == 3
    return of_each("queries", queries, num_videos, is_listed=is_of_each)


def names_of_each(argument: str, names: Any, num_videos: int) -> list[Any]:
    """Likewise the names of each video's queries."""
    is_listed = isinstance(names, list | tuple) and any(np.ndim(item) for item in names)
    return of_each(argument, names, num_videos, is_listed=is_listed)


def of_each(argument: str, given: Any, num_videos: int, *, is_listed: bool) -> list[Any]:
    """An argument's value for each video. Raises ValueError if it lists another number of them."""
    if is_listed and len(given) != num_videos:
        raise ValueError(
            f"{argument}: expected those of {num_videos} videos, or one for all, got {len(given)}"
        )
    return list(given) if is_listed else [given] * num_videos


def _is_video(item: Any) -> bool:
    if isinstance(item, str | os.PathLike):
        return not is_picture(Path(item))
    if isinstance(item, list):  # of frames or their files, unless it is one frame's rows of pixels
        return bool(item) and not isinstance(item[0], list | Number)
    return isinstance(item, FrameSource | Iterator) or len(getattr(item, "shape", ())) == 4


def _is_row(item: Any) -> bool:
    """Whether this is one query (t, x, y), and not a table of them."""
    if isinstance(item, list | tuple):
        return bool(item) and not isinstance(item[0], list | tuple) and np.ndim(item[0]) == 0
    return getattr(item, "ndim", None) == 1
