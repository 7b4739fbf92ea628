"""Tracking one video of a batch, as far as no earlier run has, and writing its files."""

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker import shell
from retracker.detection.detector import Detector
from retracker.media.cropping import crop_of
from retracker.media.image import read_mask
from retracker.media.sources import FrameSource, VideoFile, Window, open_frames
from retracker.media.sparse_tracks import video_of, with_video
from retracker.media.track_files import stored_frame_size
from retracker.media.tracked_images import describe_images
from retracker.memory import check_room, free_memory
from retracker.results import SparseResult, TrackResult, read_tracks
from retracker.results.review import contradicting_keyframes, doubtful_mask
from retracker.shell import Stop, say
from retracker.study.batch import (
    checking,
    corrections,
    covering,
    detecting,
    measuring,
    points,
    studies,
    tables,
    writing,
)
from retracker.study.batch.live_source import LiveSource
from retracker.study.batch.options import DEFAULT_GRID, DEFAULT_SPACING, TrackOptions
from retracker.study.batch.own_points import mask_of_frame
from retracker.study.batch.points import Names
from retracker.study.batch.requests import identified, request_of
from retracker.study.results.inputs import Video, is_live
from retracker.study.results.output_names import HIDDEN
from retracker.study.results.result_files import (
    Contents,
    Request,
    ResultFiles,
    claim,
    files_named,
    stills_hash,
)
from retracker.tracking.cover import Cover
from retracker.tracking.journal import Journal
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.queries import Dense, Grid, Layout, Mask
from retracker.types import VideoTracks

MAX_PRINTED = 8  # cuts, and contradictions
DOUBT_BYTES = 80  # of a position, while the doubtful ones are looked for
HIDDEN_AT_CUTS = "points are hidden until they are confidently found again"


Result = TrackResult | SparseResult


class Outcome(NamedTuple):
    """What became of a video."""

    state: str
    contents: Contents | None = None
    code: int = 0  # to exit with
    cause: str = ""  # of a failure


def chosen_window(args: TrackOptions) -> Window:
    end = args.end
    if args.max_frames is not None:
        last = args.start + args.max_frames * args.stride
        end = last if end is None else min(last, end)
    return Window(start=args.start, end=end, stride=args.stride)


def track_video(
    args: TrackOptions,
    model: nn.Module,
    given: Video,
    name: str,
    stop: Stop,
    taken: frozenset[str] = frozenset(),
) -> Outcome:
    """Track one video or stream, as far as no earlier run has, and write ``<name>_tracks`` in its formats."""
    window, video = chosen_window(args), given.where
    with ExitStack() as stack:
        source = (
            LiveSource(video, window, stack)
            if is_live(video)
            else detecting.open_recording(args, given, window)
        )
        source = as_stored(args, source, name)
        queries, names = chosen_points(args, source)
        measuring.check_angles(args, names.points, queries.num_points)
        request = request_of(args, video, source)
        if source.repeatable:
            request = identified(request, name, args, model, source, queries, names)
        files = stack.enter_context(claim(request, name, taken, stop))
        if files is None:
            return Outcome("not begun")
        files.mark_corrected()
        studies.apply_review(args, files)
        if request.uncorrected_run and isinstance(queries, Detector) and not len(queries.keyframes):
            say(f"{video} keeps its earlier corrections; for tracks without them, choose another --out")
        if not files.is_complete():
            return finish_video(args, model, source, queries, names, files, stop)
        kind = next(iter(request.formats))
        contents = files.written[kind].contents
        say(f"skipped {video}, which is done: {files.path(kind)}")
        if failures := writing.begin_result(files, contents):
            raise ValueError("; ".join(failures.values()))
        return Outcome("done before", studies.as_reviewed(contents, files))


def as_stored(args: TrackOptions, source: FrameSource, name: str) -> FrameSource:
    """Leave a video uncropped if the stored work that a run builds on lies in its whole frames."""
    if not (source.files and crop_of(source.files[0])):
        return source
    results = [path for path in (args.queries, args.keyframes) if path is not None]
    if detecting.has_detector(args):
        results.append(files_named(args.out, name).path("npz"))
    study = studies.study_of(args)
    if record := study and study.record(Path(source.where)):
        source = source.with_size((record.video.height, record.video.width))
    for path in results:
        source = source.with_size(stored_frame_size(path))
    return source


def finish_video(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    queries: Keyframes | Detector | Cover,
    names: Names,
    files: ResultFiles,
    stop: Stop,
) -> Outcome:
    """Do what is left of a run, and write its missing files. Raises ValueError if any of that fails."""
    video = files.request.video
    journal = journal_of(files.request)
    failures: list[str] = []
    if files.has_tracks():
        result, contents = saved_result(files, names, source), files.written["npz"].contents
    else:
        result = run_tracker(args, model, source, queries, names, stop, journal)
        result = with_video(result, predicted=names.predicted)
        print_result(args, source, result, stop)
        if args.check and isinstance(result, TrackResult) and journal is not None and not stop():
            result, failures = checked(args, model, source, result, stop, journal)
        is_stopped = bool(stop())
        # A check that failed may have left its tracker in the middle of a frame.
        is_saved = journal is not None and not failures and (is_stopped or journal.exists) and journal.save()
        contents = contents_of(
            args, result, source, queries, files.request, is_finished=not (is_stopped or failures)
        )
        if is_stopped and is_saved:
            kept = [files.path(kind).name for kind in files.worth_keeping(contents)]
            remark = f"; until it is done, the earlier {kept[0]} stays" if kept else ""
            say(f"the same command goes on with {video} where it stopped{remark}")
            if kept:
                return Outcome("stopped", contents)
        if not contents.num_frames:
            return Outcome("stopped")

    frames = open_frames(source.recording) if isinstance(source, LiveSource) else source
    failures += writing.write_result(args, files, result, contents, frames, stop)
    files.name_stale()
    if failures:
        raise ValueError("; ".join(failures))
    if journal is not None and not files.missing():
        journal.remove()
    return Outcome("tracked" if contents.is_finished else "stopped", studies.as_reviewed(contents, files))


def journal_of(request: Request) -> Journal | None:
    """A detector's search does not depend on its keyframes, so it goes on although they have changed."""
    if not request.run:
        return None
    own = request.out / HIDDEN / request.run  # earlier releases kept a journal for each set of keyframes
    return Journal(own if own.exists() else own.with_name(request.uncorrected_run or request.run))


def saved_result(files: ResultFiles, names: Names, source: FrameSource) -> Result:
    """Read the tracks from which further formats are made."""
    if files.review():
        return studies.reviewed_tracks(files)
    result = read_tracks(files.path("npz"))
    if isinstance(result, TrackResult):
        result = names.given_to(result)  # an older file lacks some
    return with_video(result, **describe_images(source, len(video_of(result).tracks)))  # perhaps renamed


def checked(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    result: TrackResult,
    stop: Stop,
    journal: Journal,
) -> tuple[TrackResult, list[str]]:
    """The result to save, and what went wrong."""
    try:
        return checking.run(args, model, source, result, stop, journal), []
    except shell.FAILURES as error:
        return result, [f"--check failed, so the tracks are unchecked ({writing.reason_of(error)})"]


def contents_of(
    args: TrackOptions,
    result: Result,
    source: FrameSource,
    queries: Keyframes | Detector | Cover,
    request: Request,
    *,
    is_finished: bool,
) -> Contents:
    num_frames, num_points = shape_of(result)
    num_positions = max(1, result.visible.numel())
    doubtful, unfamiliar = None, ""
    if isinstance(result, TrackResult):
        if num_positions * DOUBT_BYTES < free_memory():  # the tracks are not written yet
            doubtful = int(doubtful_mask(result).count_nonzero()) / num_positions
        if is_finished and isinstance(queries, Detector):
            unfamiliar = queries.unfamiliar(result, source)
    return Contents(
        run=request.run,
        is_finished=is_finished,
        is_checked=bool(args.check) and is_finished,
        start=args.start,
        stride=args.stride,
        num_frames=num_frames,
        num_points=num_points,
        visible=int(result.visible.count_nonzero()) / num_positions,
        doubtful=doubtful,
        unfamiliar=unfamiliar,
        stills=stills_hash(request.stills[:num_frames]),
        uncorrected_run=request.uncorrected_run,
    )


def shape_of(result: Result) -> tuple[int, int]:
    """The numbers of frames and of points."""
    num_points = result.num_points if isinstance(result, SparseResult) else result.visible.shape[1]
    return len(video_of(result).tracks), num_points


def run_tracker(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    queries: Keyframes | Detector | Cover,
    names: Names,
    stop: Stop,
    journal: Journal | None,
) -> Result:
    """Track the source's window; frames and queries of the result are numbered as in the whole video."""
    if isinstance(queries, Detector):
        result = detecting.run(args, model, source, queries, stop, journal)
        if result.keyframes is not None:
            result.keyframes[:, 1] = source.window.start + result.keyframes[:, 1] * source.window.stride
        return in_whole_video(result, source.window)
    if isinstance(queries, Cover):
        covered = covering.run(args, model, source, queries, stop, journal)
        return replace(covered, video=in_whole_video(covered.video, source.window))
    with points.precision(args, model):
        steps = points.prepare(args, model, source, queries, names, stop, journal)
        with points.tracking_bar(source, steps.total, steps.earlier, points.COMPILING) as progress:
            result = steps.finish(progress)
    window = source.window
    renumbered = replace(queries, frame=window.start + queries.frame * window.stride)
    given = None if result.keyframes is None else renumbered.table()
    result = names.given_to(result)
    return in_whole_video(replace(result, queries=renumbered.first_queries(), keyframes=given), window)


def in_whole_video[Tracked: VideoTracks](result: Tracked, window: Window) -> Tracked:
    """The result of a window with the numbers and the rate of its frames."""
    if window.start == 0 and window.stride == 1:
        return result
    return replace(
        result,
        frames=window.start + torch.arange(len(result.tracks)) * window.stride,
        fps=result.fps and result.fps / window.stride,
        playback_fps=result.playback_fps and result.playback_fps / window.stride,
    )


def chosen_points(args: TrackOptions, source: FrameSource) -> tuple[Keyframes | Detector | Cover, Names]:
    """What is to be tracked, and the names of its points."""
    if args.cover is not None:
        return covering.chosen_cover(args, args.cover, source), Names()
    if not detecting.has_detector(args):
        return points.join(args, *chosen_queries(args, source), source)
    detector = detecting.chosen_detector(args)
    parts = tuple(part for _, part in detector.points)
    names = Names(detector.names, detector.individual_of_points, parts=parts, edges=detector.edges)
    if args.keyframes is not None:
        detector, predicted = corrections.corrected(detector, args.keyframes, source)
        names = names._replace(predicted=predicted)
    elif args.given_keyframes is not None:
        detector = replace(detector, keyframes=args.given_keyframes)
    else:
        detector = studies.with_labels(detector, args, source)
    return detector, names


def chosen_queries(args: TrackOptions, source: FrameSource) -> tuple[Float[Tensor, "N 3"], Names]:
    """The queries (t, x, y), t counted in the source's window, and the names that their file gives them."""
    window, names = source.window, Names()
    if args.queries is not None:
        labels = tables.read_for_video(args.queries, source, args.rows_of)
        queries, names = labels.queries, Names.of(labels)
        if (earlier := points.earlier_keyframes(args.queries)) is not None:
            queries = earlier[:, 1:]
    elif args.points is not None:
        queries = tables.parse_points(args.points)
    else:
        frames = np.atleast_1d(window.start if args.grid_frame is None else args.grid_frame).tolist()
        layouts = [_layout(args, frame, source) for frame in frames]
        check_room(sum(layout.count(source.size()) for layout in layouts), source.declared())
        queries = torch.cat([layout.queries(source.size()) for layout in layouts])
    return tables.in_window(queries, window), names


def _layout(args: TrackOptions, frame: int, source: FrameSource) -> Layout:
    """The points of one frame that ``--mask``, ``--dense`` or ``--grid`` asks for."""
    if args.mask is not None:
        mask = read_mask(mask_of_frame(args.mask, frame, source))
        return Mask(mask, DEFAULT_SPACING if args.spacing is None else args.spacing, frame, args.mask_points)
    if args.dense is not None:
        return Dense(args.dense, frame)
    return Grid(DEFAULT_GRID if args.grid is None else args.grid, frame)


def print_result(args: TrackOptions, source: FrameSource, tracked: Result, stop: Stop) -> None:
    num_frames, num_points = shape_of(tracked)
    result = video_of(tracked)
    if stop():
        say(f"interrupted after {num_frames} frames of {source.where}; what was done is kept")
    if num_frames:
        num_visible = int(tracked.visible.count_nonzero())
        seen = f"visible in {num_visible / max(1, tracked.visible.numel()):.0%}"
        seen = f"{num_visible / num_frames:.0f} visible at a time" if args.cover else seen
        say(f"{num_points} points in {num_frames} frames of {source.where}, {seen}")
        print_rate(args, source, result)
        if not source.is_stills:
            print_cuts(result, source.window, "new points begin" if args.cover else HIDDEN_AT_CUTS)
            detecting.print_jumps(result)
    if isinstance(source, LiveSource):
        say(source.report())
    contradictions = [] if stop() or result.keyframes is None else contradicting_keyframes(result)
    for contradiction in contradictions[:MAX_PRINTED]:
        say(str(contradiction))
    if len(contradictions) > MAX_PRINTED:
        say(f"so do {len(contradictions) - MAX_PRINTED} more pairs of keyframes")


def print_rate(args: TrackOptions, source: FrameSource, result: VideoTracks) -> None:
    """Say where times and speeds come from, unless it is from the playback of a video or from --fps."""
    if args.fps is not None or isinstance(source, LiveSource):
        return
    if result.times is None and measuring.given_options(args):
        say(f"{source.where} stores no frame rate, so the table has no times or speeds; --fps adds them")
    elif source.fps and (result.playback_fps or not isinstance(source, VideoFile)):
        rate = f"at {source.fps:.5g} fps" if source.fps >= 1 else f"{1 / source.fps:.5g} s apart"
        say(f"the file says that its frames were taken {rate}; times and speeds follow that, or --fps")


def print_cuts(result: VideoTracks, window: Window, consequence: str) -> None:
    """Print the frames at which new shots start."""
    if not result.cuts:
        return
    cuts, times = result.cuts[:MAX_PRINTED], result.times
    labels = [f"{window.number(t)}" + ("" if times is None else f" ({times[t]:.2f} s)") for t in cuts]
    more = f" and {len(result.cuts) - MAX_PRINTED} more" if len(result.cuts) > MAX_PRINTED else ""
    where = f"{'cut before frame' if len(cuts) == 1 else 'cuts before frames'} {', '.join(labels)}{more}"
    say(f"{where}; after a cut, {consequence}")
