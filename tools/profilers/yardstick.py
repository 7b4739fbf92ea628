"""python tools/benchmark.py --table --device cuda: ReTracker beside CoTracker3 and TAPNext.

Each tracker is timed in each cell in a process of its own: no memory, graph or fault of one reaches the next.
tools/README.md has the method.
"""

import argparse
import re
import statistics
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched, islice
from math import ceil

import cv2
import torch
from jaxtyping import UInt8
from profilers import contenders
from profilers.contenders import Frames, Start, check_copy
from torch import Tensor, nn

from retracker import SAMPLE_VIDEO
from retracker.devices import autocast, time_when_done
from retracker.host import MEGABYTE, peak_memory
from retracker.media.resizing import format_size, resize_to_show
from retracker.media.video import iterate_video
from retracker.shell import check_positive, find_device, out_of_memory

OURS = "ReTracker"
SIZE = (480, 854)  # height, width
CLIP_FRAMES = 60  # what CoTracker3 offline was trained on; in shorter clips it is slower
WARM_UP_CLIPS = 2  # graphs are compiled or captured, also those for lost points
CAMERA_FPS = 30  # at which frames arrive while a window fills
MAX_POINT_PARTS = 16  # into which a user would split the points of one video
NO_MEMORY = "out of memory"


@dataclass(frozen=True)
class Cell:
    """So many videos, each with so many points."""

    num_videos: int
    num_points: int

    def __str__(self) -> str:
        return f"{self.num_videos} x {self.num_points:,}"


CELLS = tuple(Cell(videos, points) for videos in (1, 32) for points in (100, 1000, 10_000))


@dataclass(frozen=True)
class Timing:
    """What a tracker takes for a cell."""

    fps: float  # of all videos together
    delay_ms: float  # from the arrival of a chunk's first frame to its answer
    memory_mb: float
    num_parts: int = 1  # that took turns


type Outcome = Timing | str  # or why there is none


def parse_cell(text: str) -> Cell:
    """The cell of a word such as 32x1000."""
    if not re.fullmatch(r"[1-9]\d*x[1-9]\d*", text):
        raise argparse.ArgumentTypeError(f"expected videos and points, as in 32x1000, got {text!r}")
    return Cell(*map(int, text.split("x")))


def yardstick(make_net: Callable[[], nn.Module], arguments: argparse.Namespace) -> int:
    """Print the tables; returns 1 if a tracker failed, other than for lack of memory.

    Raises ValueError or OSError for a mistake in the arguments, before anything is timed.
    """
    for name in ("frames", "repeats", "threads"):
        check_positive(f"--{name}", getattr(arguments, name))
    device = find_device(arguments.device)
    arguments.precision = arguments.precision or ("bf16" if device.type == "cuda" else "fp32")
    autocast(device, arguments.precision, "--precision")
    make_net()
    starts = starts_of(make_net, arguments)
    read_loop(arguments)

    rows: dict[Cell, dict[str, Outcome]] = {cell: {} for cell in arguments.cells}
    for cell, row in rows.items():
        for name, start in starts.items():
            row[name] = time_in_parts(name, start, cell, arguments)
    machine = torch.cuda.get_device_name(device) if device.type == "cuda" else device
    title = (
        f"{machine}, {arguments.threads} threads, {arguments.frames} frames of {format_size(SIZE)}. "
        f"{OURS}: {arguments.ckpt or f'untrained {arguments.model}'}, {arguments.precision}"
        f"{', compiled' if arguments.compile else ''}. A ratio above 1 is in its favour."
    )
    sys.stdout.write("\n\n".join([title, *tables(rows)]) + "\n")
    reasons = {outcome for row in rows.values() for outcome in row.values() if isinstance(outcome, str)}
    return int(bool(reasons - {NO_MEMORY}))


def starts_of(make_net: Callable[[], nn.Module], arguments: argparse.Namespace) -> dict[str, Start]:
    """Ours, and the peers whose folders are named. Raises ValueError for a folder that is no such copy."""
    options = {"precision": arguments.precision, "compiled": arguments.compile}
    starts: dict[str, Start] = {OURS: partial(contenders.start_retracker, make_net, **options)}
    if arguments.cotracker is not None:
        check_copy(arguments.cotracker, "facebookresearch/co-tracker", "hubconf.py")
        starts["CoTracker3 online"] = partial(contenders.start_cotracker_online, arguments.cotracker)
        starts["CoTracker3 offline"] = partial(contenders.start_cotracker_offline, arguments.cotracker)
    if arguments.tapnet is not None:
        check_copy(arguments.tapnet, "google-deepmind/tapnet", contenders.TAPNEXT.replace(".", "/") + ".py")
        starts["TAPNext"] = partial(contenders.start_tapnext, arguments.tapnet)
    return starts


def time_in_parts(name: str, start: Start, cell: Cell, arguments: argparse.Namespace) -> Outcome:
    """Time the largest part of a cell that runs. Each try is told on standard error."""
    for part in parts_of(cell):
        try:
            with ProcessPoolExecutor(1) as process:
                outcome = process.submit(try_to_time, start, part, cell, arguments).result()
        except BrokenProcessPool:
            outcome = "its process was killed, as it is when the host's memory runs out"
        told = outcome if isinstance(outcome, str) else f"{shown(outcome, 'fps')} frames per second"
        sys.stderr.write(f"{name}, {part}: {told}\n")
        # Any failure of a batch may be one of its size: kernels limit their grids and indices.
        if isinstance(outcome, Timing) or (part.num_videos == 1 and outcome != NO_MEMORY):
            break
    return outcome


def parts_of(cell: Cell) -> Iterator[Cell]:
    """The cell, and ever smaller parts of it: the videos are halved, and then the points of one."""
    part = cell
    while True:
        yield part
        if part.num_videos > 1:
            part = replace(part, num_videos=ceil(part.num_videos / 2))
        elif part.num_points > ceil(cell.num_points / MAX_POINT_PARTS):
            part = replace(part, num_points=ceil(part.num_points / 2))
        else:
            return


def try_to_time(start: Start, part: Cell, cell: Cell, arguments: argparse.Namespace) -> Outcome:
    """``time_part``, or its error in one line."""
    try:
        return time_part(start, part, cell, arguments)
    except Exception as error:  # noqa: BLE001 -- other people's code; whatever it raises, the table goes on
        return NO_MEMORY if out_of_memory(error) else " ".join(f"{type(error).__name__}: {error}".split())


def time_part(start: Start, part: Cell, cell: Cell, arguments: argparse.Namespace) -> Timing:
    """What the cell takes if parts like this one take turns. One stream goes on through all clips."""
    torch.set_num_threads(arguments.threads)
    cv2.setNumThreads(arguments.threads)
    device, loop = find_device(arguments.device), read_loop(arguments)
    shares = torch.rand(part.num_videos, part.num_points, 2, generator=torch.Generator().manual_seed(0))
    stream = start((0.1 + 0.8 * shares) * torch.tensor(SIZE[::-1]), device)
    chunk_size = stream.chunk_size or arguments.frames
    num_chunks = ceil(arguments.frames / chunk_size)  # of a clip

    seconds = []
    for index in range((WARM_UP_CLIPS + arguments.repeats) * num_chunks):
        frames = frames_of(loop, index * chunk_size, chunk_size, part.num_videos)
        started = time_when_done(device)
        stream.feed(frames)
        seconds.append(time_when_done(device) - started)
    clips = list(batched(seconds, num_chunks, strict=True))[WARM_UP_CLIPS:]

    num_parts = ceil(cell.num_videos / part.num_videos) * ceil(cell.num_points / part.num_points)
    chunk_s = num_parts * statistics.median(map(statistics.mean, clips))
    # Reserved, not allocated: the working memory of a CUDA graph counts as free between its replays.
    peak = torch.cuda.max_memory_reserved(device) if device.type == "cuda" else peak_memory()
    return Timing(
        fps=cell.num_videos * chunk_size / chunk_s,
        delay_ms=1000 * ((chunk_size - 1) / CAMERA_FPS + chunk_s),
        memory_mb=peak / MEGABYTE,
        num_parts=num_parts,
    )


def read_loop(arguments: argparse.Namespace) -> UInt8[Tensor, "L 3 H W"]:
    """The start of the video, there and back, so that it repeats without a cut."""
    video = islice(iterate_video(arguments.video or SAMPLE_VIDEO), arguments.frames)
    frames = [resize_to_show(frame, SIZE) for frame in video]
    return torch.stack([*frames, *frames[-2:0:-1]])


def frames_of(loop: UInt8[Tensor, "L 3 H W"], first: int, num_frames: int, num_videos: int) -> Frames:
    """The next frames of videos that start at different places of the loop."""
    starts = torch.arange(num_videos) * len(loop) // num_videos
    return loop[(torch.arange(first, first + num_frames)[:, None] + starts) % len(loop)]


def tables(rows: Mapping[Cell, Mapping[str, Outcome]]) -> Iterator[str]:
    """Markdown: a table for each measure, with a line for each cell."""
    names = list(next(iter(rows.values())))
    measures = {"fps": "frames per second", "delay_ms": "delay, ms", "memory_mb": "peak memory, MiB"}
    for measure, title in measures.items():
        lines = [[f"{title}: videos x points", *names, "ratio to the best peer"]]
        lines.append(["---", *["---:"] * (len(names) + 1)])
        for cell, row in rows.items():
            lines.append([str(cell), *(shown(row[name], measure) for name in names), ratio(row, measure)])
        yield "\n".join(f"| {' | '.join(line)} |" for line in lines)


def shown(outcome: Outcome, measure: str) -> str:
    if isinstance(outcome, str):
        return NO_MEMORY if outcome == NO_MEMORY else "failed"
    value = getattr(outcome, measure)
    number = f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
    return number if outcome.num_parts == 1 else f"{number} ({outcome.num_parts} parts)"


def ratio(row: Mapping[str, Outcome], measure: str) -> str:
    """How many times better ours is than the peer that is best by this measure."""
    values = {name: getattr(outcome, measure) for name, outcome in row.items() if isinstance(outcome, Timing)}
    ours = values.pop(OURS, None)
    if not ours or not values:
        return "-"
    return f"{ours / max(values.values()) if measure == 'fps' else min(values.values()) / ours:.2f}"
