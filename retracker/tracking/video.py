"""``track``, ``correct`` and ``check``: the driver for Python, and through ``track`` for evaluation."""

import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, overload
from unicodedata import normalize

import numpy as np
import torch
from torch import Tensor, nn

from retracker.backends.slots import MOST_POINTS
from retracker.defaults import usual_defaults
from retracker.media.labels.queries import Labels
from retracker.media.resizing import Size
from retracker.media.sources import WHOLE, FrameSource, Window, open_frames
from retracker.memory import check_room
from retracker.progress import progress_bar, with_progress
from retracker.results import SparseResult, TrackResult
from retracker.results.review import given_positions
from retracker.results.tracked_frames import source_of
from retracker.stages.config import Overrides
from retracker.stages.dino.step import between_dino_references
from retracker.stages.tracker import ReTracker
from retracker.tracking.clips import ClipTracker, StageHook
from retracker.tracking.cover import Cover
from retracker.tracking.driver import Driver
from retracker.tracking.journal import Journal
from retracker.tracking.keyframes import Keyframes, keyframes_of, plan_correction
from retracker.tracking.names import Names
from retracker.tracking.online import OnlineTracker
from retracker.tracking.passes import plan_passes
from retracker.tracking.queries import Layout, parse_queries
from retracker.tracking.reading import Clip, Excerpt
from retracker.tracking.several import are_videos, by_size, in_order, names_of_each, of_each, queries_of_each
from retracker.tracking.way_back import with_doubt
from retracker.types import Tracks, VideoTracks

__all__ = ["Clip", "ClipTracker", "check", "correct", "track"]

FOLLOWING = 4  # frames on either side that follow a correction of a detector's result, as they do a keyframe
LONG_S = 600  # a caller that is not told of progress is warned of longer work
CALLER = 5  # of a warning: past ``_track_one``, ``track`` and its decorator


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

    def unfamiliar(self, result: VideoTracks, video: Any) -> str:  # noqa: ARG002 -- only what has learnt can tell
        """A sentence if the video is unlike those that it was made for."""
        return ""


@overload
def track(model: nn.Module, video: Any, queries: Cover, *options: Any, **named: Any) -> SparseResult: ...
@overload
def track(model: nn.Module, video: Any, queries: Any, *options: Any, **named: Any) -> TrackResult: ...
@usual_defaults()
def track(  # noqa: PLR0913 -- what is tracked (5), how (9), how much of it and who is told (4)
    model: nn.Module,
    video: Tensor | np.ndarray | str | Path | Iterable | FrameSource,
    queries: Tensor | np.ndarray | Sequence | Layout | Labels | Finder | Cover,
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
    on_stages: StageHook | None = None,
) -> TrackResult | SparseResult | list[Any]:
    """Track points through a video, or through several.

    Before its query's frame a point rests at its query, hidden, with confidence 0. Behind a hard cut, points
    are hidden until they are confidently found again. The result's ``reason`` says why a point is hidden.

    Args:
        model: The network, as ``load`` returns it.
        video: A file, a folder or a pattern of images, an array, or a list or an iterator of frames: arrays
            (3, H, W) or (H, W, 3), Pillow's images, or paths. A list of videos, or an array with five axes,
            gives a list of results. One that fails has its error there, and is warned of.
        queries: One row (t, x, y) for each point: its frame, and its position there in raster pixels. It may
            also be a ``Grid``, a ``Mask``, a ``Dense`` layout, or a ``Detector``, which finds its own points.
            ``Labels`` bring their names, animals and skeleton, and say which of them are predictions.
            With a ``Cover``, points come and go, and the result is a ``SparseResult``. Several videos take a
            list with the queries of each, or the same for all; and likewise ``fps``, ``names`` and
            ``individuals``.
        backward: Whether points are also tracked from their queries back to the start. An iterator's frames
            up to the last query are then kept in memory.
        image_size: The network works on about ``image_size ** 2`` pixels of each frame. None is the model's
            own size, or less for small videos.
        progress: True for a bar, or a function that is called after each frame. The bar of several videos
            counts those.
        max_frames: Track at most so many frames, from the start of the video.
        subpixel: Whether the patch around each query is aligned with the frames, which refines its position.
        points_per_chunk: Limits the points of one pass through the video, as the free memory does anyway. It
            changes at most rounding, unless the model's points depend on each other: then only those of one
            pass see each other, and points that do not fit into the memory are refused.
        max_size: Limits the longer side, in pixels, of the frames with which patches are aligned.
        stop: Once it returns True, tracking ends within two frames, and what is left has confidence 0.
        visible_threshold: From 0 to 1, in place of the model's. With it, hard cuts hide no points.
        config: Overrides of the model's ``TrackingConfig``, such as ``{"verifier.enabled": False}``.
        fps: The frame rate, in place of the stored one.
        names: A name for each query. Queries with the same name are *keyframes* of one point: its track
            passes through all of them, and the frames between two are tracked from both ends, as with
            ``backward``. The result lists the points in the order of their first rows. A name that is empty,
            or occurs twice in one frame, joins no queries.
        min_distance: No two named points are visible within so many pixels of each other, unless both were
            given there. Tracks then depend on the other named points.
        group_size: How many points go through the network at once, as in ``OnlineTracker``. Points that
            depend on each other form one group without it.
        individuals: The animal of each query. Queries of different animals are never one point.
        on_stages: A function ``(t, stages)`` that is called for each frame of each pass. Its ``FrameStages``
            say where each stage has put the points. A point has one row for each keyframe that it is
            tracked from. It changes no track.

    Raises:
        ValueError: For a network that tracks no points, an unknown setting, an undecodable video, a query
            that is not finite or not in the video, and tracks too large for memory.
        OSError: For an unreadable file.
    """
    new_tracker = partial(OnlineTracker, model, image_size, group_size, subpixel, max_size, visible_threshold)
    tracker = new_tracker(config=config)  # mistakes in the settings are not those of one video
    window = WHOLE if max_frames is None else Window(end=max_frames)
    options = _Options(backward, points_per_chunk, names, min_distance, individuals, on_stages)
    if not are_videos(video):
        return _track_one(Driver(tracker, open_frames(video, window, fps), stop), queries, options, progress)

    videos = list(video)  # type: ignore[arg-type]
    rates = of_each("fps", fps, len(videos), is_listed=isinstance(fps, list | tuple))

    def driver_of(index: int) -> Driver:
        return Driver(new_tracker(config=config), open_frames(videos[index], window, rates[index]), stop)

    per_frame = False if progress is True else progress
    outcomes = _track_each(
        tracker.model, driver_of, queries_of_each(queries, len(videos)), options, per_frame
    )
    if progress is True:
        outcomes = with_progress(outcomes, "tracking", len(videos), "videos", always=True)
    return in_order(outcomes)


class _Options(NamedTuple):
    """The arguments of ``track`` that are for given queries."""

    backward: bool
    points_per_chunk: int | None
    names: Sequence[str] | None
    min_distance: float | int | None
    individuals: Sequence[str] | None
    on_stages: StageHook | None


def _track_each(
    model: ReTracker,
    driver_of: Callable[[int], Driver],
    queries: list[Any],
    options: _Options,
    progress: Callable[[], None] | bool | None,
) -> Iterator[tuple[int, Any]]:
    """The number of each video, with its result or its error."""
    if options.on_stages is not None:
        raise ValueError("on_stages: is for one video, since it is not told which a frame belongs to")
    names = names_of_each("names", options.names, len(queries))
    individuals = names_of_each("individuals", options.individuals, len(queries))
    indices, jobs, sizes, num_points = [], [], [], 0
    for index, own_queries in enumerate(queries):
        try:
            driver = driver_of(index)
            size = driver.source.size()
            num_points = max(num_points, _num_points(own_queries, size))
        except Exception as error:  # noqa: BLE001 -- one video must not end the others
            yield index, error
            continue
        own_options = options._replace(names=names[index], individuals=individuals[index])
        indices.append(index)
        jobs.append(usual_defaults()(partial(_track_one, driver, own_queries, own_options, progress)))
        sizes.append(size)
    for number, outcome in by_size(model, jobs, sizes, num_points):
        yield indices[number], outcome


def _num_points(queries: Any, size: Size) -> int:
    """How many are tracked at once, at most. A detector has a network of its own, and fills a batch alone."""
    if isinstance(queries, Finder):
        return MOST_POINTS
    if isinstance(queries, Layout):
        return queries.count(size)
    if isinstance(queries, Cover):
        return queries.num_points
    return len(queries.queries if isinstance(queries, Labels) else queries)


def _track_one(
    driver: Driver, queries: Any, options: _Options, progress: Callable[[], None] | bool | None
) -> TrackResult | SparseResult:
    tracker, source = driver.tracker, driver.source
    if isinstance(queries, Finder):
        if options.on_stages is not None:
            raise ValueError("on_stages: a detector finds its points without the tracker's stages")
        with _reporting(progress, source.declared()) as report:
            result = queries.find(tracker.model, source, report, driver.stop, tracker.visible_threshold)
        return _with_warning(queries, result, source)
    if isinstance(queries, Cover):
        _refuse_for_cover(**options._asdict() | {"backward": options.backward or None})
        steps = driver.cover(queries)
        with _reporting(progress, steps.total) as report:
            return steps.finish(report)
    keyframes, about = _points_of(queries, source, options.names, options.individuals)
    return about.given_to(_track_keyframes(driver, keyframes, options._replace(names=about.points), progress))


def _refuse_for_cover(**options: object) -> None:
    if given := [name for name, value in options.items() if value is not None]:
        raise ValueError(f"{given[0]}: is for queries that are given, but a Cover chooses its own as it goes")


def _with_warning(finder: Finder, result: TrackResult, source: FrameSource) -> TrackResult:
    if sentence := finder.unfamiliar(result, source):
        advice = "Label the frames that retracker.propose chooses, and learn again."
        warnings.warn(f"{source.where}: {sentence} {advice}", stacklevel=CALLER)
    return result


def _points_of(
    queries: Tensor | np.ndarray | Sequence | Layout | Labels,
    source: FrameSource,
    names: Sequence[str] | None,
    individuals: Sequence[str] | None,
) -> tuple[Keyframes, Names]:
    """The keyframes of the points, and what they are called."""
    about = Names()
    if isinstance(queries, Labels):
        about = Names.of(queries)
        queries = queries.queries
    if isinstance(queries, Layout):
        check_room(queries.count(source.size()), source.declared())
    parsed = parse_queries(queries, source.size())
    names = about.points if names is None else names
    individuals = about.individuals if individuals is None else individuals
    return about.renamed(len(parsed.frame), names, individuals).grouped(parsed)


def _track_keyframes(
    driver: Driver, keyframes: Keyframes, options: _Options, progress: Callable[[], None] | bool | None
) -> TrackResult:
    backward, apart = options.backward, options.min_distance is not None
    passes = plan_passes(
        driver.tracker, driver.source, keyframes, options.points_per_chunk, backward=backward, apart=apart
    )
    steps = driver.track(
        keyframes,
        passes,
        backward=backward,
        min_distance=options.min_distance,
        names=options.names or (),
        on_stages=options.on_stages,
    )
    if progress is None and passes.seconds is not None and passes.seconds > LONG_S:
        warnings.warn(f"tracking {passes.summary}", stacklevel=CALLER)
    with _reporting(progress, steps.total) as report:
        return steps.finish(report)


@usual_defaults()
def correct(
    model: nn.Module,
    video: Tensor | np.ndarray | str | Path | Sequence,
    result: TrackResult,
    point: int | str,
    keyframe: Tensor | np.ndarray | Sequence,
    **options: Any,
) -> TrackResult:
    """Correct a point of a result in one frame, and track it again in the frames that this affects.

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
    reach = range(0 if tracked_backward else int(rows.min()), len(numbers))
    [frames] = plan_correction(rows.tolist(), [row], reach)
    if was_detected:
        frames = range(max(frames.start, row - FOLLOWING), min(frames.stop, row + FOLLOWING + 1))
    alone = Keyframes(xy=own.xy, frame=rows, point=torch.zeros_like(rows))
    tracks = _track_within(OnlineTracker(model, **options), source, alone, frames, len(numbers))

    mended = _with_track(result, column, tracks, frames, row if was_detected else None)
    if result.queries is None and result.keyframes is None:  # a table does not say who placed what
        mended = replace(mended, predicted=kept.table()[:, 1:] if len(kept.point) else None)
    queries = None if was_detected else keyframes.first_queries()
    return replace(mended, queries=queries, keyframes=keyframes.table())


def _track_within(
    tracker: OnlineTracker, source: FrameSource, keyframes: Keyframes, frames: range, num_frames: int
) -> Tracks:
    """The tracks in some frames, from the keyframes among them and DINOv2's references in the video."""
    wider = between_dino_references(frames, num_frames, tracker.dino_every)
    offset = frames.start - wider.start
    inside = keyframes.within(frames)
    inside = replace(inside, frame=inside.frame + offset)
    result = Driver(tracker, Excerpt(source, wider)).track(inside, backward=True).finish()
    tracks = Tracks(**{field.name: getattr(result, field.name) for field in fields(Tracks)})
    return tracks.map(lambda x: x[offset : offset + len(frames)])


def _with_track(
    result: TrackResult, column: int, tracks: Tracks, frames: range, around: int | None
) -> TrackResult:
    """A copy with a point's new track; ``around`` a row, only where that is near and confident enough."""
    rows = torch.tensor(frames)
    wins = torch.ones(len(rows), dtype=torch.bool)
    if around is not None:
        nearness = 1 - (rows - around).abs() / (2 * FOLLOWING + 1)
        wins = (tracks.confidence * tracks.visible)[:, 0] * nearness > 0.5
    mended = result.map(Tensor.clone)
    for field in fields(Tracks):
        if (values := getattr(mended, field.name)) is not None:
            values[rows[wins], column] = getattr(tracks, field.name)[wins, 0]
    if mended.settled is not None:
        mended.settled[rows[wins], column] = False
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
    driver = Driver(OnlineTracker(model, **options), source)
    confirmed = driver.check(result, keyframes_to_check(result, source.window)).finish()
    assert confirmed is not None
    return with_doubt(result, confirmed)


def keyframes_to_check(result: TrackResult, window: Window) -> Keyframes:
    """Where the tracks of a result must lead back to, in frames of the window in which it was tracked."""
    keyframes = keyframes_of(result)
    if len(keyframes.point.unique()) < result.tracks.shape[1]:  # a detector's points need none
        keyframes = keyframes_of(replace(result, keyframes=None))
    return replace(keyframes, frame=(keyframes.frame - window.start) // window.stride)


def _reporting(
    progress: Callable[[], None] | bool | None, total: int | None
) -> AbstractContextManager[Callable[[], None] | None]:
    """What to call after each frame, for the argument ``progress`` of ``track``."""
    if callable(progress):
        return nullcontext(progress)
    return progress_bar("tracking", total, "frames", always=True) if progress else nullcontext()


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
