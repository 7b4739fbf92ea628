"""Tracking points through a whole video: in chunks of points, forward and backward."""

import math
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from unicodedata import normalize

import numpy as np
import torch
from torch import Tensor, nn
from tqdm import tqdm

from retracker.defaults import usual_defaults
from retracker.media.resizing import format_size
from retracker.media.sources import WHOLE, Frame, FrameSource, Window, open_frames
from retracker.results import TrackResult
from retracker.results.review import given_positions
from retracker.results.tracked_frames import source_of
from retracker.stages.config import Overrides
from retracker.stages.visibility.cuts import CutFinder
from retracker.stages.visibility.settings import CutConfig
from retracker.tracking.clips import ClipTracker, KeyframeTracker, Stretch
from retracker.tracking.journal import Journal
from retracker.tracking.keyframes import (
    Keyframes,
    affected_frames,
    group_by_name,
    individuals_of,
    keyframes_of,
)
from retracker.tracking.memory import check_room
from retracker.tracking.online import OnlineTracker
from retracker.tracking.passes import Passes, plan_passes
from retracker.tracking.queries import Layout, parse_queries
from retracker.tracking.way_back import WayBack, keyframe_mask, with_doubt
from retracker.types import Queries

__all__ = ["Clip", "ClipTracker", "check", "correct", "read_span", "track", "track_passes"]

# To track backward, so many frames are read at a time, or as many as fit in so many bytes.
READ_BACK = 32
READ_BACK_BYTES = 2**27
FOLLOWING = 4  # frames on either side that follow a correction of a detector's result, as they do a keyframe
LONG_S = 600  # a caller that is not told of progress is warned of longer work
Numbered = TypeVar("Numbered")


class Finder(ABC):
    """A kind of queries that finds its points in each frame by itself, as a learnt ``Detector`` does."""

    @abstractmethod
    def find(
        self,
        model: nn.Module,
        source: FrameSource,
        progress: Callable[[], None] | None = None,
        stop: Callable[[], object] | None = None,
        visible_threshold: float | None = None,
        journal: Journal | None = None,
    ) -> TrackResult:
        """What ``track`` returns for these queries. A run goes on from its ``journal``."""


@usual_defaults()
def track(  # noqa: PLR0913 -- what is tracked (5), how (9), how much of it and who is told (3)
    model: nn.Module,
    video: Tensor | np.ndarray | str | Path | Iterable | FrameSource,
    queries: Tensor | np.ndarray | Sequence | Layout | Finder,
    backward: bool = False,
    image_size: int | None = None,
    progress: Callable[[], None] | bool | None = None,
    max_frames: int | None = None,
    subpixel: bool = True,
    points_per_chunk: int | None = None,
    max_size: int | None = None,
    stop: Callable[[], bool] | None = None,
    visible_threshold: float | int | None = None,
    *,
    config: Overrides = None,
    fps: float | int | None = None,
    names: Sequence[str] | None = None,
    min_distance: float | int | None = None,
    group_size: int | None = None,
    individuals: Sequence[str] | None = None,
) -> TrackResult:
    """Track points through a video.

    ``queries`` has one row (t, x, y) for each point: its frame, and its position there in raster pixels. It
    may also be a ``Grid``, a ``Mask``, a ``Dense`` layout, or a ``Detector``, which finds its own points.
    ``video`` is a file, a folder or a pattern of images, an array, or a list or an iterator of frames: arrays
    (3, H, W) or (H, W, 3), Pillow's images, or paths. ``fps`` is their rate, in place of the stored one.

    Before its query's frame a point rests at its query, hidden, with confidence 0. With ``backward`` it is
    also tracked from its query back to the start; an iterator's frames up to the last query are then kept in
    memory. Behind a hard cut, points are hidden until they are confidently re-detected, unless
    ``visible_threshold`` is given. The result's ``reason`` says why a point is hidden.

    ``names`` has a name for each query. Queries with the same name are *keyframes* of one point: its track
    passes through all of them, and the frames between two are tracked from both ends, as with ``backward``.
    The result lists the points in the order of their first rows. A name that is empty, or occurs twice in one
    frame, joins no queries. With ``min_distance``, no two named points are visible within so many pixels of
    each other, unless both were given there; tracks then depend on the other named points. ``individuals``
    has the animal of each query, as ``Labels`` does; files for DeepLabCut and SLEAP then keep them apart.

    ``image_size``, ``group_size``, ``subpixel``, ``max_size``, ``visible_threshold`` and ``config`` are those
    of ``OnlineTracker``. ``points_per_chunk`` limits the points of one pass through the video, as the free
    memory does anyway; it changes at most rounding. ``progress`` is True for a bar, or called after each
    frame. Once ``stop()`` is True, tracking ends within two frames, and what is left has confidence 0.

    Raises ValueError for a network that tracks no points, an unknown setting, an undecodable video, a query
    that is not finite or not in the video, and tracks too large for memory; OSError for an unreadable file.
    """
    settings = image_size, group_size, subpixel, max_size, visible_threshold
    tracker = OnlineTracker(model, *settings, config=config)
    source = open_frames(video, WHOLE if max_frames is None else Window(end=max_frames), fps)
    if isinstance(queries, Finder):
        with reporting(progress, source.declared()) as report:
            return queries.find(model, source, report, stop, visible_threshold)
    keyframes, point_names = group_by_name(_parsed(queries, source), names)
    animals = individuals_of(keyframes, individuals)
    options: dict[str, Any] = {"backward": backward, "min_distance": min_distance, "names": point_names or ()}
    result = _track_keyframes(tracker, source, keyframes, options, points_per_chunk, progress, stop)
    return replace(result, names=point_names, individuals=animals)


def _track_keyframes(
    tracker: OnlineTracker,
    source: FrameSource,
    keyframes: Keyframes,
    options: dict[str, Any],
    points_per_chunk: int | None,
    progress: Callable[[], None] | bool | None,
    stop: Callable[[], bool] | None,
) -> TrackResult:
    """``options`` are those of ``KeyframeTracker``."""
    backward, apart = options["backward"], options["min_distance"] is not None
    passes = plan_passes(tracker, source, keyframes, points_per_chunk, backward=backward, apart=apart)
    clip_tracker = KeyframeTracker(tracker, keyframes, **options)
    _warn_if_long(passes, progress)
    with reporting(progress, passes.steps) as report:
        return track_passes(clip_tracker, source, passes, report, stop)


def correct(
    model: nn.Module,
    video: Tensor | np.ndarray | str | Path | Sequence,
    result: TrackResult,
    point: int | str,
    keyframe: Tensor | np.ndarray | Sequence,
    **options: Any,
) -> TrackResult:
    """Put a point of a result right in one frame, and track it again as far as that matters.

    ``point`` is its name, or its column in ``result.tracks``. ``keyframe`` is (t, x, y), where t is a frame
    number of ``video``; it replaces an earlier keyframe in that frame. Only the frames from the point's
    previous keyframe to its next one, or to the end, are tracked. All else is copied into the new result.
    In a detector's result, only the four frames on either side follow, where the tracker is confident.
    ``options`` are those of ``OnlineTracker``.

    Raises ValueError for an unknown point, a keyframe outside the tracked frames, or another video.
    """
    source = source_of(result, video)
    column = _column_of(result, point)
    new = parse_queries(torch.as_tensor(keyframe, dtype=torch.float64)[None], source.size())
    numbers = range(source.window.start, source.window.number(len(result.tracks)), source.window.stride)
    number = int(new.frame)
    if number not in numbers:
        tracked = f"every {numbers.step} from {numbers.start} to {numbers[-1]}"
        raise ValueError(f"frame {number} is not one of the result's: {tracked}")

    was_detected = is_detected(result)
    before = given_keyframes(result) if was_detected else keyframes_of(result)
    kept = before.map(lambda x: x[(before.point != column) | (before.frame != number)])
    added = Keyframes(**vars(new), point=torch.tensor([column]))
    keyframes = kept.map(lambda *parts: torch.cat(parts), added).in_order()

    own = keyframes.map(lambda x: x[keyframes.point == column])
    rows = (own.frame - numbers.start) // numbers.step
    row = numbers.index(number)
    tracked_backward = was_detected or bool(result.confidence[0, column] > 0)
    frames = affected_frames(rows.tolist(), row, len(numbers), backward=tracked_backward)
    if was_detected:
        frames = range(max(frames.start, row - FOLLOWING), min(frames.stop, row + FOLLOWING + 1))
    alone = Keyframes(xy=own.xy, frame=rows, point=torch.zeros_like(rows))
    stretch = Stretch(OnlineTracker(model, **options), alone, frames)
    for span in stretch.passes:
        for t, frame in read_span(source, span):
            stretch.step(t, frame)

    mended = _with_stretch(result, column, stretch, row if was_detected else None)
    queries = None if was_detected else keyframes.first_queries()
    return replace(mended, queries=queries, keyframes=keyframes.table())


def _with_stretch(result: TrackResult, column: int, stretch: Stretch, around: int | None) -> TrackResult:
    """A copy with a point's new track; ``around`` a row, only where that is near and confident enough."""
    tracks, rows = stretch.tracks(), torch.tensor(stretch.frames)
    wins = torch.ones(len(rows), dtype=torch.bool)
    if around is not None:
        nearness = 1 - (rows - around).abs() / (2 * FOLLOWING + 1)
        wins = (tracks.confidence * tracks.visible)[:, 0] * nearness > 0.5
    mended = result.map(Tensor.clone)
    for name, values in vars(tracks).items():
        if getattr(mended, name) is not None:
            getattr(mended, name)[rows[wins], column] = values[wins, 0]
    return mended


def is_detected(result: TrackResult) -> bool:
    """Whether its tracks do not start from queries, so that tracking cannot make them again."""
    if result.queries is not None:
        return False
    is_tracked = (result.confidence > 0).any(0)
    return result.keyframes is not None or bool((is_tracked & ~given_positions(result).any(0)).any())


def given_keyframes(result: TrackResult) -> Keyframes:
    """Those of a detector's result, which may have none."""
    if result.keyframes is not None:
        return keyframes_of(result)
    row, point = given_positions(result).nonzero().T
    frame = row if result.frames is None else result.frames[row]
    return Keyframes(xy=result.tracks[row, point], frame=frame, point=point)


@usual_defaults()
def check(
    model: nn.Module, video: Tensor | np.ndarray | str | Path | Sequence, result: TrackResult, **options: Any
) -> TrackResult:
    """Track a result back to its queries, and lower its confidence to 0.5 wherever it does not lead there.

    This finds most points that have changed to a look-alike, such as another paw or another fish, which the
    confidence alone does not show. Positions and visibility stay as they are. It costs as much as tracking
    six times as many points. ``options`` are those of ``OnlineTracker``. A result that was read from a table
    has lost all keyframes of a point but the first; an .npz keeps them.

    Raises ValueError for an iterator, and for a video of another size or with too few frames.
    """
    if not result.visible.any():
        return result
    source = source_of(result, video)
    if not source.repeatable:
        raise ValueError("video: an iterator's frames can be read only once; give a file or a list")
    tracker = OnlineTracker(model, **options)
    confirmed = way_back_of(result, source).confirmed(tracker, partial(read_span, source))
    assert confirmed is not None
    return with_doubt(result, confirmed)


def way_back_of(result: TrackResult, source: FrameSource, at_once: int | None = None) -> WayBack:
    """The check of a result whose frames are those of ``source``."""
    keyframes = keyframes_of(result)
    if len(keyframes.point.unique()) < result.tracks.shape[1]:  # a detector's points need none
        keyframes = keyframes_of(replace(result, keyframes=None))
    rows = (keyframes.frame - source.window.start) // source.window.stride
    given = keyframe_mask(rows, keyframes.point, result)
    return WayBack(result, given, source.size(), at_once=at_once)


def read_span(source: FrameSource, span: range) -> Iterator[tuple[int, Frame]]:
    """Numbered frames in the order of ``span``, which may run backward; a few are read at a time."""
    height, width = source.size()
    count = max(1, min(READ_BACK, READ_BACK_BYTES // (3 * height * width)))
    for start in range(0, len(span), count):
        batch = span[start : start + count]
        ascending = sorted(batch)
        frames = source.read(ascending)
        yield from ((t, frames[t - ascending[0]]) for t in batch)


@contextmanager
def reporting(progress: Callable[[], None] | bool | None, total: int | None) -> Iterator[Callable | None]:
    """What to call after each frame, for the argument ``progress`` of ``track``."""
    if callable(progress):
        yield progress
    elif progress:
        with tqdm(desc="tracking", total=total, unit=" frames") as bar:  # as text: notebooks need no widgets
            yield bar.update
    else:
        yield None


def _parsed(queries: Tensor | np.ndarray | Sequence | Layout, source: FrameSource) -> Queries:
    if isinstance(queries, Layout):
        check_room(queries.count(source.size()), source.declared())
    return parse_queries(queries, source.size())


def _warn_if_long(passes: Passes, progress: Callable[[], None] | bool | None) -> None:
    if progress is None and passes.seconds is not None and passes.seconds > LONG_S:
        warnings.warn(f"tracking {passes.summary}", stacklevel=5)  # past ``track`` and its decorator


def _column_of(result: TrackResult, point: int | str) -> int:
    num_points = result.tracks.shape[1]
    if not isinstance(point, str):
        if not 0 <= point < num_points:
            raise ValueError(f"expected a point from 0 to {num_points - 1}, got {point}")
        return int(point)
    wanted = normalize("NFC", point)
    columns = [n for n, name in enumerate(result.names or ()) if normalize("NFC", name) == wanted]
    if len(columns) != 1:
        raise ValueError(f"expected the name of one point, but {len(columns)} are called {point!r}")
    return columns[0]


def track_passes(
    clip_tracker: KeyframeTracker,
    source: FrameSource,
    passes: Passes,
    progress: Callable[[], None] | None,
    stop: Callable[[], object] | None,
    journal: Journal | None = None,
) -> TrackResult:
    """The work of ``track``, once it is planned. ``journal`` is the one in which the tracker records."""
    keyframes = clip_tracker.keyframes
    declared = source.declared()
    if declared is not None and bool((keyframes.frame >= declared).any()):  # before a long video is tracked
        _check_end(keyframes, source.declared(exact=True) or declared)

    clip = Clip(source, stop, clip_tracker.config.cuts, journal)
    track_through = partial(clip_tracker.track_through, progress=progress, ahead=source.repeatable)
    for points in passes.chunks:
        forward_runs = clip_tracker.runs_of(points, backward=False)
        backward_runs = clip_tracker.runs_of(points, backward=True)
        back = clip_tracker.backward_frames(backward_runs)
        source.keep(back.start + 1 if back else 0)
        recorded = range(len(clip.times))[: clip_tracker.num_recorded]
        track_through(clip.forward(len(recorded)), forward_runs, recorded=recorded)
        if clip.stopped:
            break
        _check_end(keyframes, clip.num_frames)
        recorded = back[: clip_tracker.num_recorded]
        track_through(clip.backward(back[len(recorded) :]), backward_runs, recorded=recorded)
        if clip.stopped:
            break
    if journal is not None and (clip.stopped or journal.exists):
        journal.save()  # a scheduler may not wait until long tracks are fused

    return TrackResult(
        **vars(clip_tracker.fused_tracks(clip.num_frames, clip.size, clip.cuts)),
        **clip.description(),
        queries=keyframes.first_queries(),
        keyframes=keyframes.table() if len(keyframes.point) > keyframes.num_points else None,
    )


class Clip:
    """The numbered frames of a video, forward and backward, until ``stop`` returns True.

    It notes their times and the cuts between them, also in a ``journal``.
    """

    def __init__(
        self,
        source: FrameSource,
        stop: Callable[[], object] | None,
        cuts: CutConfig,
        journal: Journal | None = None,
    ) -> None:
        self.source = source
        self.size = source.size()
        self.stopped = False
        self.num_frames = 0  # that were handed out, or skipped as done
        self.times: list[float] = []  # of the frames that were read, also by an earlier process; NaN: unknown
        self._has_ended = False
        self._shots = CutFinder(cuts)
        self._stop = stop
        if journal is not None:
            journal.attach("clip", self, growing=["times"])

    @property
    def cuts(self) -> tuple[int, ...]:
        return tuple(cut for cut in self._shots.cuts if cut < self.num_frames)

    def forward(self, start: int = 0) -> Iterator[tuple[int, Frame]]:
        """All frames from ``start`` on. Those before it must have been read, perhaps by another process."""
        self.num_frames = max(self.num_frames, start)
        if self._has_ended and start == len(self.times):
            return
        for t, timed in self._until_stopped(enumerate(self.source.timed_from(start))):
            if timed is None or t < start:
                continue
            time, frame = timed
            if frame.shape[-2:] != self.size:
                got = format_size((frame.shape[-2], frame.shape[-1]))
                expected = f"expected {format_size(self.size)} like the first frame"
                raise ValueError(f"{self.source.name(t)}: {expected}, got {got}")
            if t == len(self.times):  # in the first pass
                self.times.append(math.nan if time is None else time)
                self._shots.see(frame)
            self.num_frames = max(self.num_frames, t + 1)
            yield t, frame
        self._has_ended = self._has_ended or not self.stopped

    def backward(self, back: range) -> Iterator[tuple[int, Frame]]:
        return self._until_stopped(read_span(self.source, back))

    def description(self) -> dict[str, Any]:
        """The fields of a ``TrackResult`` that describe the frames so far."""
        source = self.source
        times = torch.tensor(self.times[: self.num_frames], dtype=torch.float64)
        return {
            "size": self.size,
            "fps": source.fps,
            "playback_fps": None if source.fps in (None, source.playback_fps) else source.playback_fps,
            "times": None if times.isnan().any() else times,
            "cuts": self.cuts,
        }

    def state_dict(self) -> dict[str, Any]:
        shots = {
            name: torch.from_numpy(value) if isinstance(value, np.ndarray) else value
            for name, value in vars(self._shots).items()
            if not isinstance(value, CutConfig)
        }
        return {"times": self.times, "has_ended": self._has_ended, "shots": shots}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        self.times = state["times"].tolist()
        self._has_ended = state["has_ended"]
        for name, value in state["shots"].items():
            setattr(self._shots, name, value.numpy() if isinstance(value, Tensor) else value)

    def _until_stopped(self, frames: Iterable[Numbered]) -> Iterator[Numbered]:
        for frame in frames:
            self.stopped = self.stopped or (self._stop is not None and bool(self._stop()))
            if self.stopped:
                return
            yield frame


def _check_end(queries: Queries, num_frames: int) -> None:
    late = (queries.frame >= num_frames).nonzero()[:, 0].tolist()
    if late:
        raise ValueError(
            f"query {late[0]} is in frame {queries.frame[late[0]]}, after the end: "
            f"the video has {num_frames} frames (0 to {num_frames - 1})"
        )
