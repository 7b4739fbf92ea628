"""``retracker track``: track points through videos, cameras and streams."""

import argparse
import re
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.commands.arguments import DEFAULT_GRID, DEFAULT_SPACING, TRACK_FORMATS
from retracker.commands.shell import (
    INTERRUPTED,
    check_folder,
    check_image_size,
    check_positive,
    compile_model,
    complain,
    interruptible,
    load_model,
    naming_memory_errors,
    parse_formats,
    progress_bar,
    say,
    with_progress,
)
from retracker.commands.tables import (
    parse_names,
    parse_points,
    parse_scale,
    read_names,
    read_queries,
    read_video_size,
)
from retracker.commands.track_save import save_all, save_tracks
from retracker.configuration import RunFailed
from retracker.host import MISTAKE
from retracker.inference.frames import check_probability, format_size
from retracker.inference.live import Latest
from retracker.inference.tracking import Dense, Grid, Layout, Mask, track
from retracker.media.camera import CameraStream, open_camera, source_name
from retracker.media.cuts import CutFinder
from retracker.media.image import read_mask
from retracker.media.sources import (
    FrameSource,
    FrameStream,
    VideoFile,
    Window,
    open_frames,
    pictures_in,
    videos_in,
)
from retracker.media.track_formats import check_installed
from retracker.media.video import UNKNOWN_FPS, VideoWriter
from retracker.types import TrackResult

PROGRAM = "retracker track"
TIMEOUT_S = 15.0  # without a frame
MAX_PRINTED = 8  # cuts; --scenes lists all


def run(arguments: argparse.Namespace) -> int:
    """Track each video; failures are reported and do not stop the others. Returns the exit code."""
    formats = parse_formats(arguments.save, TRACK_FORMATS)
    check_arguments(arguments, formats)
    videos = name_videos([video for given in arguments.video for video in videos_of(given)])
    if arguments.scenes:
        return list_scenes(arguments, [video for video, _ in videos])
    model = load_model(arguments.ckpt, arguments.device)
    if arguments.compile:
        compile_model(model)
    failed = 0
    with interruptible() as stop:
        for video, name in videos:
            try:
                with naming_memory_errors(f"{source_name(video)}: "):
                    track_video(arguments, formats, model, video, name, stop)
            except (ValueError, OSError, RunFailed) as error:
                if len(videos) == 1:
                    raise
                complain(PROGRAM, error)
                failed += 1
            if stop():
                return INTERRUPTED
    return MISTAKE if failed else 0


def list_scenes(arguments: argparse.Namespace, videos: list[str]) -> int:
    for video in videos:
        if is_live(video):
            raise ValueError(f"--scenes: expected a film, got {source_name(video)}")
        print_scenes(video, chosen_window(arguments))
    return 0


def check_arguments(arguments: argparse.Namespace, formats: tuple[str, ...]) -> None:
    """Raise ValueError for invalid or conflicting options."""
    for kind in formats:
        check_installed(kind)
    if arguments.scale is not None:
        parse_scale(arguments.scale)
        if "csv" not in formats:
            raise ValueError("--scale: adds columns to a table; expected csv in --save")
    check_folder("--out", arguments.out)
    for name in ("max_frames", "max_size", "points_per_chunk", "stride"):
        check_positive(f"--{name.replace('_', '-')}", getattr(arguments, name))
    check_image_size(arguments.image_size)
    check_probability("--visible-threshold", arguments.visible_threshold)


def videos_of(given: str) -> list[str]:
    """A file, a folder of frames, a camera, or each video of a folder of videos."""
    films = videos_in(given) if Path(given).is_dir() else []
    if films and pictures_in(given):
        raise ValueError(f"{given}: holds films and pictures; name the films, or a folder of frames alone")
    return [str(path) for path in films] or [given]


def name_videos(videos: list[str]) -> list[tuple[str, str]]:
    """Each video with a unique name for its output files."""
    paths = [Path(live_name(video)) if is_live(video) else Path(video).resolve() for video in videos]
    stems = Counter(path.stem for path in paths)
    names = [path.stem if stems[path.stem] == 1 else path.name.replace(".", "_") for path in paths]
    numbered = [f"{name}_{k}" if names.count(name) > 1 else name for k, name in enumerate(names)]
    return list(zip(videos, numbered, strict=True))


def track_video(
    arguments: argparse.Namespace,
    formats: tuple[str, ...],
    model: nn.Module,
    video: str,
    name: str,  # of its output files
    stop: Callable[[], bool],
) -> None:
    """Track one video or stream and write the chosen formats."""
    window = chosen_window(arguments)
    with ExitStack() as opened:
        live = opened.enter_context(open_live(video, window)) if is_live(video) else None
        video = video if live is None else source_name(video)
        source = open_frames(video, window) if live is None else live
        found = run_tracker(arguments, model, source, name, stop)
        if stop():
            say(f"interrupted after {len(found.tracks)} frames of {video}; what was done is kept")
        if not len(found.tracks):
            return
        share, num_points = found.visible.float().mean().item(), found.tracks.shape[1]
        say(f"{num_points} points in {len(found.tracks)} frames of {video}, visible in {share:.0%}")
        print_cuts(found)
        if live is not None:
            say(live.report())
            source = VideoFile(live.recording)
        aspect = float(source.pixel_aspect)
        scale = None if arguments.scale is None else parse_scale(arguments.scale, aspect)
        save = partial(
            save_tracks, result=found, video=video, source=source, max_size=arguments.max_size, scale=scale
        )
        save_all(save, arguments.out / f"{name}_tracks", formats)


def chosen_window(arguments: argparse.Namespace) -> Window:
    """Which frames to take."""
    start, stride, end = arguments.start, arguments.stride, arguments.end
    if arguments.max_frames is not None:
        last = start + arguments.max_frames * stride
        end = last if end is None else min(last, end)
    return Window(start=start, end=end, stride=stride)


def run_tracker(
    arguments: argparse.Namespace,
    model: nn.Module,
    source: FrameSource,
    name: str,
    stop: Callable[[], bool],
) -> TrackResult:
    """Track the source's window; frames and queries of the result are numbered as in the whole video."""
    queries, total, window = chosen_queries(arguments, source), source.declared(), source.window
    names = chosen_names(arguments, len(queries))
    if total is not None:  # frames that will be looked at, chunk by chunk, and on the way back
        chunks = queries[:, 0].split(arguments.points_per_chunk or len(queries))
        back = sum(int(births.max()) + 1 for births in chunks if births.max() > 0)
        total = len(chunks) * total + (back if arguments.backward else 0)
    place = next(model.parameters()).device.type
    half = torch.autocast(place, dtype=torch.bfloat16) if arguments.precision == "bf16" else nullcontext()
    with progress_bar(f"tracking {name}", total, "frames") as progress, half:
        found = track(
            model,
            source,
            queries,
            backward=arguments.backward,
            image_size=arguments.image_size,
            subpixel=not arguments.no_subpixel,
            points_per_chunk=arguments.points_per_chunk,
            max_size=arguments.max_size,
            progress=progress,
            stop=stop,
            visible_threshold=arguments.visible_threshold,
        )
    found = replace(found, names=names)
    if window.start == 0 and window.stride == 1:
        return found
    assert found.queries is not None
    times = window.start + found.queries[:, :1] * window.stride
    return replace(
        found,
        frames=window.start + torch.arange(len(found.tracks)) * window.stride,
        queries=torch.cat([times, found.queries[:, 1:]], dim=-1),
        fps=None if found.fps is None else found.fps / window.stride,
    )


def chosen_queries(arguments: argparse.Namespace, source: FrameSource) -> Float[Tensor, "N 3"]:
    """The queries (t, x, y), t counted in the source's window.

    Raises ValueError if they cannot be read, or if the window leaves out the frame of one.
    """
    window = source.window
    if arguments.spacing is not None and arguments.mask is None:
        raise ValueError("--spacing: is for --mask")
    given = arguments.queries is not None or arguments.points is not None
    if given and arguments.grid_frame is not None:
        raise ValueError("--grid-frame: is for --grid, --dense and --mask; queries name their frames")
    if arguments.queries is not None:
        queries = read_queries(arguments.queries)
        own = read_video_size(arguments.queries) if arguments.queries.suffix.lower() == ".npz" else None
        if own is not None and own != source.size():
            sizes = f"{format_size(own)}, but {source.where} has {format_size(source.size())}"
            raise ValueError(f"{arguments.queries}: belongs to a video of {sizes}")
    elif arguments.points is not None:
        queries = parse_points(arguments.points)
    else:
        queries = _layout(arguments, window).queries(source.size())
    return in_window(queries, window)


def _layout(arguments: argparse.Namespace, window: Window) -> Layout:
    """The points of one frame that ``--mask``, ``--dense`` or ``--grid`` asks for."""
    frame = window.start if arguments.grid_frame is None else arguments.grid_frame
    if arguments.mask is not None:
        spacing = DEFAULT_SPACING if arguments.spacing is None else arguments.spacing
        return Mask(read_mask(arguments.mask), spacing, frame)
    if arguments.dense is not None:
        return Dense(arguments.dense, frame)
    return Grid(DEFAULT_GRID if arguments.grid is None else arguments.grid, frame)


def chosen_names(arguments: argparse.Namespace, num_points: int) -> tuple[str, ...] | None:
    """The names of the points, if given. Raises ValueError for too few or too many."""
    if arguments.names is None:
        return None if arguments.queries is None else read_names(arguments.queries)
    names = parse_names(arguments.names)
    if len(names) != num_points:
        raise ValueError(f"--names: expected one for each of the {num_points} points, got {len(names)}")
    return names


def in_window(queries: Float[Tensor, "N 3"], window: Window) -> Float[Tensor, "N 3"]:
    """The queries with frames counted in the window. Raises ValueError for one that it leaves out."""
    if window.start == 0 and window.stride == 1:  # ``track`` checks the queries
        return queries
    index = (queries[:, 0] - window.start) / window.stride
    end = torch.inf if window.end is None else window.end
    left_out = (index < 0) | (index % 1 != 0) | (queries[:, 0] >= end)
    if left_out.any():
        which = int(left_out.int().argmax())
        raise ValueError(
            f"query {which} is in frame {queries[which, 0].item():g}, which is not tracked: "
            f"every {window.stride} from {window.start} on{'' if window.end is None else f' before {end}'}"
        )
    return torch.cat([index[:, None], queries[:, 1:]], dim=-1)


# Cameras and streams: frames that come faster than they are tracked are left out, the others recorded.


def is_live(source: str) -> bool:
    """Whether this names a camera or a stream, not a file."""
    return (source.isdecimal() and not Path(source).exists()) or "://" in source


def live_name(source: str) -> str:
    """An output name for a camera or a stream, without credentials."""
    if source.isdecimal():
        return f"camera{source}"
    return re.sub(r"\W+", "_", source.split("://", 1)[1].split("@")[-1].split("?")[0]).strip("_") or "stream"


@contextmanager
def open_live(source: str, window: Window) -> Iterator["LiveSource"]:
    """Open a camera or stream; tracked frames are recorded in a temporary folder."""
    latest = Latest()

    def read(camera: CameraStream) -> None:
        with latest:
            for _, frame in camera:
                if not latest.put(frame, time.monotonic()):
                    return

    with tempfile.TemporaryDirectory() as folder, open_camera(source) as camera:
        thread = threading.Thread(target=read, args=(camera,), daemon=True)
        thread.start()
        try:
            yield LiveSource(source_name(source), window, latest, camera.fps, Path(folder) / "recording.mp4")
        finally:
            latest.refuse()
            thread.join(TIMEOUT_S)


class LiveSource(FrameStream):
    """Always the latest frame of a camera or stream."""

    def __init__(
        self, where: str, window: Window, latest: Latest, fps: float | None, recording: Path
    ) -> None:
        self._latest, self.recording = latest, recording
        self._latencies: list[float] = []
        super().__init__(self._latest_frames(), window, where)
        self.fps = fps

    def timed(self) -> Iterator[tuple[float | None, Tensor]]:
        """The frames, which are recorded as they are passed on."""
        with VideoWriter(self.recording, self.fps or float(UNKNOWN_FPS)) as writer:
            try:
                for time_s, frame in super().timed():
                    writer.write(frame, time_s)
                    yield time_s, frame
            except GeneratorExit:  # no more frames are wanted: what is recorded is to be kept
                return

    def report(self) -> str:
        """Dropped frames and latency, in one line."""
        captured, dropped = self._latest.counts()
        late = f", {1000 * median(self._latencies):.0f} ms behind (median)" if self._latencies else ""
        return f"{captured} frames came, {dropped} were left out to keep up{late}"

    def _latest_frames(self) -> Iterator:
        first = None
        while (waiting := self._latest.take(TIMEOUT_S)) is not None:
            first = waiting.came if first is None else first
            yield waiting.came - first, waiting.frame
            self._latencies.append(time.monotonic() - waiting.came)


def print_cuts(result: TrackResult) -> None:
    """Print the frames at which new shots start."""
    if not result.cuts:
        return
    labels = []
    for cut in result.cuts[:MAX_PRINTED]:
        time = "" if result.times is None else f" ({result.times[cut].item():.2f} s)"
        labels.append(f"{cut if result.frames is None else int(result.frames[cut])}{time}")
    more = "" if len(result.cuts) <= MAX_PRINTED else f" and {len(result.cuts) - MAX_PRINTED} more"
    where = "cut before frame" if len(result.cuts) == 1 else "cuts before frames"
    say(f"{where} {', '.join(labels)}{more}; points are hidden behind it until they are found surely")


def print_scenes(video: str, window: Window) -> None:
    """A line for each scene of a video. Raises ValueError if it cannot be read."""
    source, finder = open_frames(video, window), CutFinder()
    times: list[float | None] = []
    for time_s, frame in with_progress(source.timed(), f"looking through {video}", source.declared()):
        finder.see(frame)
        times.append(time_s)
    starts = [0, *finder.cuts]
    say(f"{video}: {len(starts)} scene{'s' if len(starts) > 1 else ''}")
    for n, (start, end) in enumerate(zip(starts, [*finder.cuts, len(times)], strict=True), 1):
        since = "" if times[start] is None else f", from {times[start]:.2f} s on"
        say(f"  {n}: frames {window.number(start)} to {window.number(end - 1)}{since}")
