"""``retracker track``: track points through videos, cameras and streams."""

import shlex
from argparse import Namespace
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import pairwise
from typing import Any, NamedTuple

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.commands import (
    checking,
    corrections,
    detecting,
    jobs,
    measure,
    points,
    shell,
    studies,
    tables,
    writing,
)
from retracker.commands.arguments import DEFAULT_GRID, DEFAULT_SPACING
from retracker.commands.corrected_videos import corrected_videos
from retracker.commands.forecast import Forecast, Workload, draw_trial, stages_left, workload_of
from retracker.commands.inputs import Video, is_live, videos_named
from retracker.commands.live_source import LiveSource
from retracker.commands.output_names import HIDDEN, folded, output_names
from retracker.commands.points import Names
from retracker.commands.requests import identified, request_of
from retracker.commands.result_files import (
    Contents,
    Request,
    ResultFiles,
    claim,
    earlier_files,
    stills_hash,
)
from retracker.commands.result_folder import note_failure
from retracker.commands.shell import Stop, say
from retracker.configuration import quoted
from retracker.cpu.accelerate import can_accelerate
from retracker.detection.detector import Detector
from retracker.devices import net_device
from retracker.host import FAILURE, MISTAKE, STOPPED
from retracker.media.camera import source_name
from retracker.media.image import read_mask
from retracker.media.sources import FrameSource, VideoFile, Window, open_frames
from retracker.media.track_formats import TRACK_FORMATS, check_installed
from retracker.media.tracked_images import describe_images
from retracker.results import TrackResult, read_tracks
from retracker.results.review import contradicting_keyframes, doubtful_mask
from retracker.stages.tracker import ReTracker, missing_stages
from retracker.stages.visibility.cuts import CutFinder
from retracker.tracking.checks import check_probability, check_tracker
from retracker.tracking.journal import Journal
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.memory import check_room, free_memory
from retracker.tracking.queries import Dense, Grid, Layout, Mask

PROGRAM = "retracker track"
MAX_PRINTED = 8  # cuts, and contradictions
DOUBT_BYTES = 80  # of a position, while the doubtful ones are looked for
COMPILING = "the first run compiles for a while"


class Outcome(NamedTuple):
    """What became of a video."""

    state: str
    contents: Contents | None = None
    code: int = 0  # to exit with
    cause: str = ""  # of a failure


def run(args: Namespace) -> int:
    """Track each video; one that fails does not stop the others. Returns the exit code."""
    check_arguments(args)
    args = studies.for_study(detecting.without_unused(args))
    window, videos = chosen_window(args), videos_named(args.video)
    number, num_parts = args.part or (1, 1)
    part = slice(number - 1, None, num_parts)
    if not videos[part]:
        say(f"part {number} of {num_parts} has none of the {len(videos)} videos")
        return 0
    if args.scenes:
        scans = {video: partial(print_scenes, video, window, args.fps) for video in videos[part]}
        return exit_code([shell.attempt(PROGRAM, scan, title_of(video)) for video, scan in scans.items()])

    names = output_names([video.where for video in videos], args.out)  # of all parts, so that they agree
    corrected = corrected_videos(args.keyframes, videos)  # also of all parts
    batch = Batch(args, videos[part], names[part], frozenset(map(folded, names)), corrected)
    with shell.interruptible() as stop:
        outcomes = batch.track_all(stop)
        codes = [outcome.code for outcome in outcomes.values()]
        stopped = stop() or next((code for code in codes if code in (shell.INTERRUPTED, STOPPED)), 0)
    if len(batch.videos) > 1:
        print_overview(batch.videos, outcomes)
    contents = {batch.videos[index].where: outcomes[index].contents for index in sorted(outcomes)}
    if unfamiliar := {video: own.unfamiliar for video, own in contents.items() if own and own.unfamiliar}:
        detecting.print_unfamiliar(args, unfamiliar)
    if stopped:
        return STOPPED if stopped == STOPPED else shell.INTERRUPTED
    if 0 in codes:
        print_missing_stages(check_tracker(batch.model), args.ckpt)
    return exit_code(codes)


def exit_code(codes: Sequence[int]) -> int:
    return MISTAKE if len(codes) > 1 and any(codes) else codes[0]


def title_of(video: Video) -> str:
    return f"{source_name(video.where)}: "


@dataclass
class Batch:
    """The videos of a command, and the names that are planned for their results."""

    args: Namespace
    videos: list[Video]
    names: list[str]
    taken: frozenset[str]  # those names, folded, with the ones of other parts
    corrected: frozenset[Video] = frozenset()  # those that --keyframes is of
    forecast: Forecast | None = None  # of several recordings, once they are being tracked

    @cached_property
    def model(self) -> nn.Module:
        args = self.args
        model = shell.load_model(args.ckpt, args.device, args.dino_every)
        if args.compile and args.precision == "fp32" and can_accelerate(check_tracker(model)):
            say("--compile: changes nothing for these weights on this CPU, whose loops are always compiled")
        elif args.compile:
            shell.compile_model(model)
        return model

    def args_for(self, video: Video) -> Namespace:
        """The arguments for one video. Keyframes of others leave it as it is, with its own corrections."""
        keyframes = self.args.keyframes if video in self.corrected else None
        return Namespace(**vars(self.args) | {"keyframes": keyframes})

    def track_all(self, stop: Stop) -> dict[int, Outcome]:
        """The outcomes of the videos that were begun, by their numbers."""
        device = self.common_device()
        num_jobs = self.args.jobs or jobs.default_num_jobs(self.videos, chosen_window(self.args), device)
        num_jobs = min(num_jobs, len(self.videos))
        if num_jobs > 1:
            say(f"{len(self.videos)} videos, {num_jobs} at a time")
        if len(self.videos) > 1 and not any(is_live(video.where) for video in self.videos):
            indices = shell.with_progress(range(len(self.videos)), "looking at the videos", unit="videos")
            self.forecast = Forecast([Workload() if stop() else self.workload(n) for n in indices], num_jobs)
        outcomes = {}
        for index, outcome in jobs.in_jobs(
            self.track, self.names, num_jobs, stop, on_cpu=device.type == "cpu"
        ):
            if isinstance(outcome, ChildProcessError):
                shell.complain(PROGRAM, f"{title_of(self.videos[index])}{outcome}")
                outcome = Outcome("failed", code=FAILURE, cause=str(outcome))
            outcomes[index] = outcome
            self.finish(index, outcome)
        return outcomes

    def finish(self, index: int, outcome: Outcome) -> None:
        if detecting.has_detector(self.args) and self.args.out.is_dir() and outcome.state != "not begun":
            note_failure(self.args.out, self.videos[index].where, outcome.cause)
        if self.forecast is not None:
            self.forecast.finish(index)

    def workload(self, index: int) -> Workload:
        """Find out what earlier runs have left to do for a video."""
        video, name = self.videos[index], self.names[index]
        args = self.args_for(video)
        with shell.quietly():
            source = detecting.open_recording(args, video, chosen_window(args))
            request = request_of(args, video.where, source)
            if earlier_files(request, name):  # else the queries need not be read
                request = identified(request, name, args, self.model, source, *chosen_points(args, source))
            return workload_of(source, stages_left(request, name, is_checked=bool(args.check)))
        return Workload()

    def common_device(self) -> torch.device:
        """The model's device. It leaves the GPU if all videos have few points, to track them in jobs."""
        args = self.args
        is_open = args.device == "auto" and args.jobs is None and net_device(self.model).type != "cpu"
        stays = detecting.has_detector(args) or any(is_live(video.where) for video in self.videos)
        if is_open and len(self.videos) > 1 and not stays:
            shell.move_to_faster_device(self.model, args, max(map(self.num_points, self.videos)))
            if net_device(self.model).type == "cpu":  # a job of one thread would choose the GPU again
                self.args = Namespace(**vars(args) | {"device": "cpu"})
        return net_device(self.model)

    def num_points(self, video: Video) -> int:
        """Remarks on its queries, and mistakes in them, are printed when its turn comes."""
        with shell.quietly():
            return chosen_points(self.args, video.open(chosen_window(self.args), None))[0].num_points
        return 0

    def track(self, index: int, stop: Stop) -> Outcome:
        video, outcome = self.videos[index], Outcome("failed")

        def action() -> None:
            nonlocal outcome
            try:
                outcome = track_video(
                    self.args_for(video), self.model, video, self.names[index], stop, self.taken
                )
            except shell.FAILURES as error:
                outcome = Outcome("failed", cause=writing.reason_of(error).removeprefix(title_of(video)))
                raise

        with ExitStack() as stack:
            if self.forecast is not None:
                self.try_drawing(index, self.forecast)
                stack.enter_context(self.forecast.working_on(index))
            code = shell.attempt(PROGRAM, action, title_of(video))
        return outcome._replace(code=stop() or code)

    def try_drawing(self, index: int, forecast: Forecast) -> None:
        """Measure how fast a video is drawn, if the forecast needs that."""
        if num_frames := forecast.trial_frames(index):
            with shell.quietly():
                args = self.args_for(self.videos[index])
                source = detecting.open_recording(args, self.videos[index], chosen_window(args))
                num_points = chosen_points(args, source)[0].num_points
                forecast.record(index, draw_trial(source, num_frames, num_points, self.args.max_size))

    def __getstate__(self) -> dict[str, Any]:
        """A process that is not forked loads the model itself."""
        return {name: value for name, value in vars(self).items() if name != "model"}


def check_arguments(args: Namespace) -> None:
    """Raise ValueError for invalid or conflicting options."""
    formats = shell.parse_formats(args.save, TRACK_FORMATS)
    for kind in formats:
        check_installed(kind)
    measure.check_options(args, formats)
    detecting.check_options(args)
    shell.check_numbers(args, "max_frames", "max_size", "points_per_chunk", "group_size", "stride")
    check_probability("--visible-threshold", args.visible_threshold)
    check_probability("--min-confidence", args.min_confidence)
    with_frames = args.grid_frame is not None and (args.queries or args.points is not None)
    is_camera = any(map(is_live, args.video))
    shell.refuse(
        (args.fps and is_camera, "--fps: is for recordings; a camera's frames are timed as they arrive"),
        (args.check and is_camera, "--check: is for recordings, which can be read again"),
        (args.spacing is not None and args.mask is None, "--spacing: is for --mask"),
        (
            args.min_confidence is not None
            and not any(TRACK_FORMATS[kind].only_confident for kind in formats),
            "--min-confidence: is for --save deeplabcut",
        ),
        (not (args.min_distance is None or args.min_distance > 0), "--min-distance: expected more than 0 px"),
        (with_frames, "--grid-frame: is for --grid, --dense and --mask; queries name their frames"),
    )
    shell.check_folder("--out", args.out)


def chosen_window(args: Namespace) -> Window:
    end = args.end
    if args.max_frames is not None:
        last = args.start + args.max_frames * args.stride
        end = last if end is None else min(last, end)
    return Window(start=args.start, end=end, stride=args.stride)


def track_video(
    args: Namespace,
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
        queries, names = chosen_points(args, source)
        measure.check_angles(args, names.points, queries.num_points)
        if not isinstance(queries, Detector) and not is_live(video):  # the CPU gains by reading ahead
            shell.move_to_faster_device(model, args, queries.num_points)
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


def finish_video(
    args: Namespace,
    model: nn.Module,
    source: FrameSource,
    queries: Keyframes | Detector,
    names: Names,
    files: ResultFiles,
    stop: Stop,
) -> Outcome:
    """Do what is left of a run, and write its missing files. Raises ValueError if any of that fails."""
    video, run = files.request.video, files.request.run
    journal = Journal(args.out / HIDDEN / run) if run else None
    failures: list[str] = []
    if files.has_tracks():
        result, contents = saved_result(files, names, source), files.written["npz"].contents
    else:
        result = run_tracker(args, model, source, queries, names, stop, journal)
        result = replace(result, predicted=names.predicted)
        print_result(args, source, result, stop)
        if args.check and journal is not None and not stop():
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


def saved_result(files: ResultFiles, names: Names, source: FrameSource) -> TrackResult:
    """Read the tracks from which further formats are made."""
    if files.review():
        return studies.reviewed_tracks(files)
    result = names.given_to(read_tracks(files.path("npz")))  # an older file lacks some
    return replace(result, **describe_images(source, len(result.tracks)))  # they may have new names


def checked(
    args: Namespace, model: nn.Module, source: FrameSource, result: TrackResult, stop: Stop, journal: Journal
) -> tuple[TrackResult, list[str]]:
    """The result to save, and what went wrong."""
    try:
        return checking.run(args, model, source, result, stop, journal), []
    except shell.FAILURES as error:
        return result, [f"--check failed, so the tracks are unchecked ({writing.reason_of(error)})"]


def contents_of(
    args: Namespace,
    result: TrackResult,
    source: FrameSource,
    queries: Keyframes | Detector,
    request: Request,
    *,
    is_finished: bool,
) -> Contents:
    num_frames, num_points = result.visible.shape
    num_positions = max(1, num_frames * num_points)
    has_room = num_positions * DOUBT_BYTES < free_memory()  # the tracks are not written yet
    unfamiliar = queries.unfamiliar(result, source) if is_finished and isinstance(queries, Detector) else ""
    return Contents(
        run=request.run,
        is_finished=is_finished,
        is_checked=bool(args.check) and is_finished,
        start=args.start,
        stride=args.stride,
        num_frames=num_frames,
        num_points=num_points,
        visible=int(result.visible.count_nonzero()) / num_positions,
        doubtful=int(doubtful_mask(result).count_nonzero()) / num_positions if has_room else None,
        unfamiliar=unfamiliar,
        stills=stills_hash(request.stills[:num_frames]),
        uncorrected_run=request.uncorrected_run,
    )


def run_tracker(
    args: Namespace,
    model: nn.Module,
    source: FrameSource,
    queries: Keyframes | Detector,
    names: Names,
    stop: Stop,
    journal: Journal | None,
) -> TrackResult:
    """Track the source's window; frames and queries of the result are numbered as in the whole video."""
    if isinstance(queries, Detector):
        result = detecting.run(args, model, source, queries, stop, journal)
        if result.keyframes is not None:
            result.keyframes[:, 1] = source.window.start + result.keyframes[:, 1] * source.window.stride
        return in_whole_video(result, source.window)
    with points.precision(args, model):
        steps = points.prepare(args, model, source, queries, names, stop, journal)
        with points.tracking_bar(source, steps.total, steps.earlier, COMPILING) as progress:
            result = steps.finish(progress)
    window = source.window
    renumbered = replace(queries, frame=window.start + queries.frame * window.stride)
    given = None if result.keyframes is None else renumbered.table()
    result = names.given_to(result)
    return in_whole_video(replace(result, queries=renumbered.first_queries(), keyframes=given), window)


def in_whole_video(result: TrackResult, window: Window) -> TrackResult:
    """The result of a window with the numbers and the rate of its frames."""
    if window.start == 0 and window.stride == 1:
        return result
    return replace(
        result,
        frames=window.start + torch.arange(len(result.tracks)) * window.stride,
        fps=result.fps and result.fps / window.stride,
        playback_fps=result.playback_fps and result.playback_fps / window.stride,
    )


def chosen_points(args: Namespace, source: FrameSource) -> tuple[Keyframes | Detector, Names]:
    """What is to be tracked, and the names of its points."""
    if not detecting.has_detector(args):
        return points.join(args, *chosen_queries(args, source), source)
    detector = detecting.chosen_detector(args)
    parts = tuple(part for _, part in detector.points)
    names = Names(detector.names, detector.individual_of_points, parts=parts, edges=detector.edges)
    if args.keyframes is not None:
        detector, predicted = corrections.corrected(detector, args.keyframes, source)
        names = names._replace(predicted=predicted)
    elif "given_keyframes" in args:  # by the browser app
        detector = replace(detector, keyframes=args.given_keyframes)
    else:
        detector = studies.with_labels(detector, args, source)
    return detector, names


def chosen_queries(args: Namespace, source: FrameSource) -> tuple[Float[Tensor, "N 3"], Names]:
    """The queries (t, x, y), t counted in the source's window, and the names that their file gives them."""
    window, names = source.window, Names()
    if args.queries is not None:
        labels = tables.read_for_video(args.queries, source)
        queries, names = labels.queries, Names.of(labels)
        if (earlier := points.earlier_keyframes(args.queries)) is not None:
            queries = earlier[:, 1:]
    elif args.points is not None:
        queries = tables.parse_points(args.points)
    else:
        layout = _layout(args, window)
        check_room(layout.count(source.size()), source.declared())
        queries = layout.queries(source.size())
    return tables.in_window(queries, window), names


def _layout(args: Namespace, window: Window) -> Layout:
    """The points of one frame that ``--mask``, ``--dense`` or ``--grid`` asks for."""
    frame = window.start if args.grid_frame is None else args.grid_frame
    if args.mask is not None:
        return Mask(read_mask(args.mask), DEFAULT_SPACING if args.spacing is None else args.spacing, frame)
    if args.dense is not None:
        return Dense(args.dense, frame)
    return Grid(DEFAULT_GRID if args.grid is None else args.grid, frame)


def print_overview(videos: Sequence[Video], outcomes: Mapping[int, Outcome]) -> None:
    """A table with a line for each video. Its name comes last, so that no name disturbs the columns."""
    line = "{:<11}  {:>9}  {:>7}  {:>7}  {:>8}  {}".format
    say(line("", "frames", "points", "visible", "doubtful", "video"))
    for index, video in enumerate(videos):
        state, contents, *_ = outcomes.get(index, Outcome("not begun"))
        cells: list[object] = ["-"] * 4
        if contents is not None:
            shares = [
                "-" if share is None else f"{share:.1%}" for share in (contents.visible, contents.doubtful)
            ]
            cells = [contents.num_frames, contents.num_points, *shares]
        say(line(state, *cells, source_name(video.where)))


def print_result(args: Namespace, source: FrameSource, result: TrackResult, stop: Stop) -> None:
    num_frames, num_points = result.visible.shape
    if stop():
        say(f"interrupted after {num_frames} frames of {source.where}; what was done is kept")
    if num_frames:
        share = result.visible.float().mean().item()
        say(f"{num_points} points in {num_frames} frames of {source.where}, visible in {share:.0%}")
        print_rate(args, source, result)
        if not source.is_stills:
            print_cuts(result, source.window)
            detecting.print_leaps(result)
    if isinstance(source, LiveSource):
        say(source.report())
    contradictions = [] if stop() or result.keyframes is None else contradicting_keyframes(result)
    for contradiction in contradictions[:MAX_PRINTED]:
        say(str(contradiction))
    if len(contradictions) > MAX_PRINTED:
        say(f"so do {len(contradictions) - MAX_PRINTED} more pairs of keyframes")


def print_missing_stages(model: ReTracker, ckpt: str) -> None:
    """A checkpoint of a training, and older weights, track worse than they could."""
    if model.tracking.patches.enabled and (missing := missing_stages(model)):  # else it is meant to be alone
        remedy = shlex.join(["retracker", "train", "+experiment=parts", f"ckpt={quoted(ckpt)}"])
        say(f"these weights tracked without the stages {', '.join(missing)}; to add them: {remedy}")


def print_rate(args: Namespace, source: FrameSource, result: TrackResult) -> None:
    """Say where times and speeds come from, unless it is from the playback of a video or from --fps."""
    if args.fps is not None or isinstance(source, LiveSource):
        return
    if result.times is None and measure.given_options(args):
        say(f"{source.where} stores no frame rate, so the table has no times or speeds; --fps adds them")
    elif source.fps and (result.playback_fps or not isinstance(source, VideoFile)):
        rate = f"at {source.fps:.5g} fps" if source.fps >= 1 else f"{1 / source.fps:.5g} s apart"
        say(f"the file says that its frames were taken {rate}; times and speeds follow that, or --fps")


def print_cuts(result: TrackResult, window: Window) -> None:
    """Print the frames at which new shots start."""
    if not result.cuts:
        return
    cuts, times = result.cuts[:MAX_PRINTED], result.times
    labels = [f"{window.number(t)}" + ("" if times is None else f" ({times[t]:.2f} s)") for t in cuts]
    more = f" and {len(result.cuts) - MAX_PRINTED} more" if len(result.cuts) > MAX_PRINTED else ""
    where = f"{'cut before frame' if len(cuts) == 1 else 'cuts before frames'} {', '.join(labels)}{more}"
    say(f"{where}; after a cut, points are hidden until they are confidently re-detected")


def print_scenes(given: Video, window: Window, fps: float | None) -> None:
    """Print a line for each scene of a video."""
    video = given.where
    if is_live(video):
        raise ValueError(f"--scenes: expected a recorded video, got {source_name(video)}")
    source, finder, times = given.open(window, fps), CutFinder(), []
    for time_s, frame in shell.with_progress(source.timed(), f"scanning {video}", source.declared()):
        finder.see(frame)
        times.append(time_s)
    say(f"{video}: {len(finder.cuts) + 1} scene{'s' if finder.cuts else ''}")
    for n, (start, end) in enumerate(pairwise([0, *finder.cuts, len(times)]), 1):
        since = "" if times[start] is None else f", from {times[start]:.2f} s on"
        say(f"  {n}: frames {window.number(start)} to {window.number(end - 1)}{since}")
