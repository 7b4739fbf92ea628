"""``retracker track``: track points through videos, cameras and streams."""

import shlex
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic

import torch
from av.error import FFmpegError
from jaxtyping import Float
from torch import Tensor, nn

from retracker.commands import checking, measure, points, shell, tables
from retracker.commands.arguments import DEFAULT_GRID, DEFAULT_SPACING
from retracker.commands.inputs import Video, is_live, videos_named
from retracker.commands.output_names import note_owner, output_names
from retracker.commands.shell import say
from retracker.configuration import quoted
from retracker.cpu.accelerate import can_accelerate
from retracker.host import MISTAKE
from retracker.media.camera import open_camera, source_name
from retracker.media.image import read_mask
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.sources import (
    FrameSource,
    FrameStream,
    VideoFile,
    Window,
    open_frames,
)
from retracker.media.track_formats import TRACK_FORMATS, WITH_VIDEO, check_installed, only_confident
from retracker.media.video import UNKNOWN_FPS, VideoWriter
from retracker.results import TrackResult
from retracker.results.saving import save_tracks
from retracker.stages.tracker import ReTracker, missing_stages
from retracker.stages.visibility.cuts import CutFinder
from retracker.tracking.checks import check_probability, check_tracker
from retracker.tracking.live import FrameGrabber
from retracker.tracking.memory import check_room
from retracker.tracking.queries import Dense, Grid, Layout, Mask
from retracker.tracking.video import track_passes
from retracker.types import VideoTracks

MAX_PRINTED = 8  # cuts; --scenes lists all
COMPILING = "the first run compiles for a while"
FAILURES = (ValueError, OSError, RuntimeError, MemoryError, FFmpegError)  # that must not cost the tracks

Stop = Callable[[], bool]  # whether Ctrl-C was pressed


def run(args: Namespace) -> int:
    """Track each video; one that fails does not stop the others. Returns the exit code."""
    check_arguments(args)
    videos = videos_named(args.video)
    if args.scenes:
        for video in videos:
            print_scenes(video, chosen_window(args), args.fps)
        return 0
    model = shell.load_model(args.ckpt, args.device)
    if args.compile and args.precision == "fp32" and can_accelerate(check_tracker(model)):
        shell.say("--compile: changes nothing for these weights on this CPU, whose loops are always compiled")
    elif args.compile:
        shell.compile_model(model)
    names = output_names([video.where for video in videos], args.out)
    codes = []
    with shell.interruptible() as stop:
        for video, name in zip(videos, names, strict=True):
            action = partial(track_video, args, model, video, name, stop)
            codes.append(shell.attempt("retracker track", action, f"{source_name(video.where)}: "))
            if stop():
                return shell.INTERRUPTED
    if 0 in codes:
        print_missing_stages(check_tracker(model), args.ckpt)
    return MISTAKE if len(codes) > 1 and any(codes) else codes[0]


def check_arguments(args: Namespace) -> None:
    """Raise ValueError for invalid or conflicting options."""
    formats = shell.parse_formats(args.save, TRACK_FORMATS)
    for kind in formats:
        check_installed(kind)
    measure.check_options(args, formats)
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
            args.min_confidence is not None and "deeplabcut" not in formats,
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


def track_video(args: Namespace, model: nn.Module, given: Video, name: str, stop: Stop) -> None:
    """Track one video or stream, and write ``<name>_tracks`` in the chosen formats."""
    window, video = chosen_window(args), given.where
    formats = shell.parse_formats(args.save, TRACK_FORMATS)
    with ExitStack() as stack:
        source = LiveSource(video, window, stack) if is_live(video) else given.open(window, args.fps)
        video = source_name(video) if is_live(video) else video
        result = run_tracker(args, model, source, name, stop)
        num_frames, num_points = result.visible.shape
        if stop():
            say(f"interrupted after {num_frames} frames of {video}; what was done is kept")
        if not num_frames:
            return
        share = result.visible.float().mean().item()
        say(f"{num_points} points in {num_frames} frames of {video}, visible in {share:.0%}")
        print_rate(args, source, result)
        print_cuts(result, window)
        result, failures = checked_on_request(args, model, source, result, stop)
        if isinstance(source, LiveSource):
            say(source.report())
            source = open_frames(source.recording)

        note_owner(args.out, name, video, formats)
        # Videos last: they are slow, and fail most often.
        for kind in sorted(formats, key=WITH_VIDEO.__contains__):
            path = args.out / f"{name}_tracks{TRACK_FORMATS[kind].ending}"
            try:
                write_format(path, kind, result, video, source, args)
            except FAILURES as error:
                failures.append(f"{path}: cannot be written ({reason_of(error)})")
    if failures:
        raise ValueError("; ".join(failures))


def checked_on_request(
    args: Namespace, model: nn.Module, source: FrameSource, result: TrackResult, stop: Stop
) -> tuple[TrackResult, list[str]]:
    """The result to save, and what went wrong."""
    if not args.check:
        return result, []
    try:
        return checking.run(args, model, source, result, stop), []
    except FAILURES as error:
        return result, [f"--check failed, so the tracks are unchecked ({reason_of(error)})"]


def reason_of(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error) or "out of memory"


def write_format(
    path: Path, kind: str, result: VideoTracks, video: str, source: FrameSource, args: Namespace
) -> None:
    """Write one file, with the options that concern its format."""
    motion = measure.motion_for(kind, args, result, float(source.pixel_aspect))
    remark = ""
    if kind == "deeplabcut":
        threshold = MIN_CONFIDENCE if args.min_confidence is None else args.min_confidence
        result = only_confident(result, threshold)
        share = result.tracks.isfinite().float().mean().item()
        remark = f", with the {share:.0%} of positions that pass --min-confidence {threshold:g}"
    save_tracks(path, kind, result, video, source, args.max_size, motion, shell.with_progress)
    say(f"wrote {path}{remark}")


def run_tracker(args: Namespace, model: nn.Module, source: FrameSource, name: str, stop: Stop) -> TrackResult:
    """Track the source's window; frames and queries of the result are numbered as in the whole video."""
    queries, names = chosen_queries(args, source)
    keyframes, names = points.join(args, queries, names, source)
    measure.check_angles(args, names, keyframes.num_points)
    with points.precision(args, model):
        tracker, passes = points.prepare(args, model, source, keyframes, names)
        with shell.progress_bar(f"tracking {name}", passes.steps, "frames", COMPILING) as progress:
            result = track_passes(tracker, source, passes, progress, stop)
    result = replace(result, names=names)
    window = source.window
    if window.start == 0 and window.stride == 1:
        return result
    renumbered = replace(keyframes, frame=window.start + keyframes.frame * window.stride)
    return replace(
        result,
        frames=window.start + torch.arange(len(result.tracks)) * window.stride,
        queries=renumbered.first_queries(),
        keyframes=None if result.keyframes is None else renumbered.table(),
        fps=result.fps and result.fps / window.stride,
        playback_fps=result.playback_fps and result.playback_fps / window.stride,
    )


def chosen_queries(
    args: Namespace, source: FrameSource
) -> tuple[Float[Tensor, "N 3"], tuple[str, ...] | None]:
    """The queries (t, x, y), t counted in the source's window, and the names that their file gives them.

    Raises ValueError if the window skips one.
    """
    window, names = source.window, None
    if args.queries is not None:
        queries, names = tables.read_for_video(args.queries, source)
        if (earlier := points.earlier_keyframes(args.queries)) is not None:
            queries = earlier[:, 1:]
    elif args.points is not None:
        queries = tables.parse_points(args.points)
    else:
        layout = _layout(args, window)
        check_room(layout.count(source.size()), source.declared())
        queries = layout.queries(source.size())
    if window.start == 0 and window.stride == 1:  # ``track`` checks the queries
        return queries, names
    t = queries[:, 0]
    index = (t - window.start) / window.stride
    skipped = (index < 0) | (index % 1 != 0) | (t >= (window.end or torch.inf))
    if skipped.any():
        n, end = int(skipped.int().argmax()), f" before {window.end}" if window.end else ""
        tracked = f"every {window.stride} from {window.start} on{end}"
        raise ValueError(f"query {n} is in frame {t[n]:g}, which is not tracked: {tracked}")
    return torch.cat([index[:, None], queries[:, 1:]], dim=-1), names


def _layout(args: Namespace, window: Window) -> Layout:
    """The points of one frame that ``--mask``, ``--dense`` or ``--grid`` asks for."""
    frame = window.start if args.grid_frame is None else args.grid_frame
    if args.mask is not None:
        return Mask(read_mask(args.mask), DEFAULT_SPACING if args.spacing is None else args.spacing, frame)
    if args.dense is not None:
        return Dense(args.dense, frame)
    return Grid(DEFAULT_GRID if args.grid is None else args.grid, frame)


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


class LiveSource(FrameStream):
    """Always the latest frame of a camera or stream, open until ``stack`` closes.

    The frames that are passed on are recorded in a temporary file, to draw the tracks on.
    """

    def __init__(self, video: str, window: Window, stack: ExitStack) -> None:
        self.recording = Path(stack.enter_context(TemporaryDirectory()), "recording.mp4")
        camera = stack.enter_context(open_camera(video))
        self._grabber, self.fps = stack.enter_context(FrameGrabber(camera)), camera.fps
        self._latencies: list[float] = []
        super().__init__(self._latest(), window, source_name(video))

    @property
    def playback_fps(self) -> float:
        return self.fps or float(UNKNOWN_FPS)

    def _latest(self) -> Iterator:
        start = None
        for frame, arrival, _ in self._grabber.latest():
            start = arrival if start is None else start
            yield arrival - start, frame
            self._latencies.append(monotonic() - arrival)

    def timed(self) -> Iterator[tuple[float | None, Tensor]]:
        # The recording is kept if the reader stops early.
        with VideoWriter(self.recording, self.playback_fps) as writer, suppress(GeneratorExit):
            for time_s, frame in super().timed():
                writer.write(frame, time_s)
                yield time_s, frame

    def report(self) -> str:
        """Dropped frames and latency, in one line."""
        latency = f", median latency {1000 * median(self._latencies):.0f} ms" if self._latencies else ""
        return f"{self._grabber.captured} frames captured, {self._grabber.dropped} dropped{latency}"
