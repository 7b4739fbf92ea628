"""python tools/benchmark.py [--ckpt tiny] [--points 100] [--threads 2]: speed, memory, where the time goes.

The yardstick is OpenCV's Lucas-Kanade on the same frames in the same run: its frames per second are printed
beside ours, because absolute numbers of two machines do not compare. With --table three usual settings are
timed instead, also with the net working on frames as large as they come; with --compile also compiled; and,
from a copy of its repository (--cotracker FOLDER, random weights), CoTracker3 online.

On NVIDIA's GPUs --table is the table of --yardstick, which any device can make: frames per second, delay and
peak memory of many points and videos, beside CoTracker3 (--cotracker FOLDER) and TAPNext (--tapnet FOLDER).
Its defaults are the packaged tiny, 60 frames and all cores.

--jobs N times ``retracker track`` on a folder of videos, with one process and with N, from start to exit.

--dino-every N times DINOv2 in every frame and in one of N, on frames of 640 x 480 or those of --video.

--train measures a step of training instead, of any configuration: --train --help.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory

import cv2
import numpy as np
import torch
from profilers.step_cost import main as benchmark_training
from profilers.step_cost import parts_of, watched
from profilers.yardstick import CELLS, CLIP_FRAMES, parse_cell, yardstick
from rich.console import Console
from rich.table import Table
from torch import Tensor, nn

from retracker.benchmarks.baselines import LucasKanadeSettings, lucas_kanade
from retracker.benchmarks.peer_nets import UNTRAINED, CoTrackerSettings, cotracker
from retracker.checkpoint import build_net, load
from retracker.configuration import compose_config, to_dict
from retracker.cpu.accelerate import can_accelerate
from retracker.devices import net_device, time_when_done
from retracker.host import num_granted_cores, own_memory_mb
from retracker.media.video import iterate_video
from retracker.media.video_writer import write_video
from retracker.options import add_device
from retracker.shell import find_device
from retracker.tracking.checks import check_tracker
from retracker.tracking.online import OnlineTracker
from retracker.tracking.video import track

WARM_UP = 5  # frames: allocations, caches and thread pools
# Forward-backward once per frame, no search for lost points: a yardstick, whatever the baseline becomes.
PLAIN = LucasKanadeSettings(window=21, pyramid=3, round_trip=2.0, patience=0, likeness=0.8)
USUAL = (((256, 256), 100), ((480, 640), 100), ((480, 640), 500))  # (height, width) px, points
TOGETHER = CoTrackerSettings(
    single_point=False, global_grid=5, local_grid=8, local_extent=50, iterations=6, threshold=0.6
)  # all points at once: the fast way


def main(argv: list[str] | None = None) -> int:
    """Measure, print a table and optionally write json; returns the exit code."""
    words = sys.argv[1:] if argv is None else argv
    if "--train" in words:
        return benchmark_training([word for word in words if word != "--train"])
    arguments = parse(words)
    torch.set_num_threads(arguments.threads)
    cv2.setNumThreads(arguments.threads)
    try:
        if arguments.yardstick or (arguments.table and find_device(arguments.device).type == "cuda"):
            return run_yardstick(words)
        net = net_of(arguments)
    except (ValueError, OSError) as error:
        sys.stderr.write(f"benchmark: {error}\n")
        return 2
    if arguments.table:
        show_table(speed_table(net, arguments))
        return 0
    if arguments.dino_every:
        show({"DINOv2": speed_of_dino_references(net, arguments)})
        return 0
    video, xy = scene(arguments.frames, (arguments.size, arguments.size), arguments.points)
    if arguments.jobs:
        show({"retracker track": speed_of_jobs(video, xy, arguments)})
        return 0
    report = {
        "device": str(net_device(net)),
        "threads": arguments.threads,
        "size": arguments.size,
        "points": arguments.points,
        "parameters": sum(p.numel() for p in net.parameters()),
        "speed": speed(net, video, xy, arguments.repeats),
        "milliseconds per frame": profile(net, video, xy),
        "bytes per point": bytes_per_point(net, video, xy),
        "stream": stream(net, video, xy, arguments.stream),
    }
    show(report)
    if arguments.json:
        arguments.json.write_text(json.dumps(report, indent=2) + "\n")
    return 0


def run_yardstick(words: list[str]) -> int:
    """The yardstick, with its own defaults. Trained weights matter here: lost points cost more."""
    arguments = parse(words, frames=CLIP_FRAMES, threads=num_granted_cores())
    if arguments.model == "tiny":
        arguments.ckpt = arguments.ckpt or "tiny"
    return yardstick(partial(net_of, arguments, "cpu"), arguments)


def parse(argv: list[str], **defaults: object) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ckpt", help="a path or packaged name; without it, an untrained net")
    parser.add_argument("--model", default="tiny", help="which untrained net (a name in configs/model)")
    parser.add_argument("--size", type=int, default=256, help="px, a side of the square frames")
    parser.add_argument("--points", type=int, default=100)
    parser.add_argument("--threads", type=int, default=2)
    parser.add_argument("--frames", type=int, default=24, help="frames in each timed run")
    parser.add_argument("--repeats", type=int, default=5, help="timed runs; the median counts")
    parser.add_argument("--stream", type=int, default=1000, help="frames of the memory test; 0 leaves it out")
    parser.add_argument("--table", action="store_true", help="three usual settings, beside other trackers")
    parser.add_argument("--yardstick", action="store_true", help="the table of a GPU, on any device")
    about = "of the yardstick (default: 1 and 32 videos, each with 100, 1000 and 10000 points)"
    parser.add_argument("--cells", type=parse_cell, nargs="+", default=CELLS, metavar="32x100", help=about)
    parser.add_argument(
        "--precision", choices=("fp32", "bf16"), help="ours, in the yardstick (default: bf16 on CUDA)"
    )
    parser.add_argument("--compile", action="store_true", help="compile ours, in the tables: takes minutes")
    parser.add_argument("--cotracker", type=Path, metavar="FOLDER", help="a copy of co-tracker's repository")
    parser.add_argument("--tapnet", type=Path, metavar="FOLDER", help="a copy of tapnet's, for the yardstick")
    parser.add_argument("--jobs", type=int, metavar="N", help="a folder of videos in N processes, beside one")
    parser.add_argument("--videos", type=int, default=4, help="in that folder, each of --frames frames")
    parser.add_argument("--dino-every", type=int, metavar="N", help="beside DINOv2 in every frame")
    parser.add_argument("--video", type=Path, help="for --dino-every, --yardstick: its first --frames")
    parser.add_argument("--json", type=Path, help="also write the numbers here")
    add_device(parser, default="cpu")
    parser.set_defaults(**defaults)
    return parser.parse_args(argv)


def net_of(arguments: argparse.Namespace, place: str | None = None) -> nn.Module:
    """The checkpoint, or else the model with random weights, which is as fast as a trained one."""
    device = find_device(place or arguments.device)
    if arguments.ckpt:
        return load(arguments.ckpt).to(device)
    return build_net(to_dict(compose_config("eval", [f"model={arguments.model}"]).model)).eval().to(device)


def scene(num_frames: int, size: tuple[int, int], num_points: int) -> tuple[Tensor, Tensor]:
    """A texture that drifts 2 px per frame (T 3 H W uint8), and points (N 2, px) spread over it."""
    rng = np.random.default_rng(0)
    height, width = size
    texture = cv2.GaussianBlur(rng.uniform(0, 255, (height, width + 2 * num_frames)), (0, 0), 2.0)
    texture = cv2.normalize(texture, None, 0, 255, cv2.NORM_MINMAX).astype(np.uint8)
    frames = np.stack([texture[:, 2 * t : 2 * t + width] for t in range(num_frames)])
    video = torch.from_numpy(frames)[:, None].repeat(1, 3, 1, 1)
    points = torch.from_numpy(rng.uniform(0.1, 0.9, (num_points, 2)).astype(np.float32))
    return video, points * torch.tensor([width, height])


def follow(
    net: nn.Module, frames: Iterable[Tensor], xy: Tensor, image_size: int | None = None
) -> Iterator[OnlineTracker]:
    """Follow all points from the first frame on, as users do; yields the tracker after each frame."""
    tracker = OnlineTracker(net, image_size)
    tracker.add_queries(xy)
    for frame in frames:
        tracker.step(frame)
        yield tracker


def track_online(net: nn.Module, video: Tensor, xy: Tensor, image_size: int | None = None) -> None:
    deque(follow(net, video, xy, image_size), maxlen=0)


def frame_rates(runs: Mapping[str, Callable], num_frames: int, repeats: int) -> dict[str, list[float]]:
    """Frames per second of each repeat of each run; runs alternate, so that all see the same load."""
    rates = {name: [] for name in runs}
    for name in [*runs] * repeats:
        started = time.perf_counter()
        runs[name]()
        rates[name].append(num_frames / (time.perf_counter() - started))
    return rates


def speed(net: nn.Module, video: Tensor, xy: Tensor, repeats: int) -> dict[str, float]:
    """Median frames per second of the net and of Lucas-Kanade (forward-backward), and their ratio."""
    queries = torch.cat([torch.zeros(len(xy), 1), xy], dim=1)
    track_online(net, video[:WARM_UP], xy)
    runs = {"net": partial(track_online, net, video, xy), "lk": partial(lucas_kanade, video, queries, PLAIN)}
    ours, theirs = frame_rates(runs, len(video), repeats).values()
    net_fps, lk_fps = statistics.median(ours), statistics.median(theirs)
    return {"net fps": net_fps, "lowest": min(ours), "highest": max(ours)} | {
        "Lucas-Kanade fps": lk_fps,
        "ratio": net_fps / lk_fps,
    }


def speed_of_jobs(video: Tensor, xy: Tensor, arguments: argparse.Namespace) -> dict[str, float]:
    """Median frames per second of the command, by its number of jobs; all of them share ``--threads``."""
    points = ";".join(f"0,{x},{y}" for x, y in xy.tolist())
    options = ["--points", points, "--ckpt", arguments.ckpt or "tiny", "--device", arguments.device]
    with TemporaryDirectory() as videos:
        for number in range(arguments.videos):
            write_video(Path(videos, f"{number}.mp4"), video, 25)

        def track_folder(num_jobs: int, *more: str) -> None:
            threads = {"OMP_NUM_THREADS": str(max(1, arguments.threads // num_jobs))}
            with TemporaryDirectory() as out:
                words = ["track", videos, *options, "--jobs", str(num_jobs), "--save", "npz", "--out", out]
                command = [sys.executable, "-m", "retracker", *words, *more]
                subprocess.run(command, env=os.environ | threads, stdout=subprocess.DEVNULL, check=True)

        track_folder(1, "--max-frames", str(WARM_UP))  # kernels are compiled
        runs = {"one": partial(track_folder, 1), "many": partial(track_folder, arguments.jobs)}
        rates = frame_rates(runs, arguments.videos * len(video), arguments.repeats)
    one, many = map(statistics.median, rates.values())
    return {"fps, one job": one, f"fps, {arguments.jobs} jobs": many, "ratio": many / one}


def speed_of_dino_references(net: nn.Module, arguments: argparse.Namespace) -> dict[str, float]:
    """Median frames per second of two streams that go on through the frames, there and back."""
    if arguments.video is None:
        video, _ = scene(arguments.frames, USUAL[1][0], 0)
    else:
        video = torch.stack(list(islice(iterate_video(arguments.video), arguments.frames)))
    _, xy = scene(1, (video.shape[2], video.shape[3]), arguments.points)
    frames = [*video, *video.flip(0)]

    def go_on(tracker: OnlineTracker) -> None:
        for frame in frames:
            tracker.step(frame)

    runs = {}
    for name, every in (("all", 1), ("some", arguments.dino_every)):
        tracker = OnlineTracker(net, config={"dino.every": every})
        tracker.add_queries(xy)
        runs[name] = partial(go_on, tracker)
        runs[name]()  # weights are packed, and kernels compiled
    slow, fast = map(statistics.median, frame_rates(runs, len(frames), arguments.repeats).values())
    return {"fps, every frame": slow, f"fps, one in {arguments.dino_every}": fast, "ratio": fast / slow}


def speed_table(net: nn.Module, arguments: argparse.Namespace) -> dict[str, dict[str, float]]:
    """Median frames per second, by setting and tracker."""
    found, peer, nets = {}, None, {"ReTracker": net}
    if arguments.compile and not can_accelerate(check_tracker(net)):  # kernels are compiled in any case
        nets["ReTracker, compiled"] = net_of(arguments)  # a second copy: compiling changes a net in place
        nets["ReTracker, compiled"].compile(frozen=True)
    if arguments.cotracker is not None:
        folder = str(arguments.cotracker)
        peer = cotracker("cotracker3_online", folder, "local", UNTRAINED, TOGETHER, arguments.device)
    for (height, width), num in USUAL:
        video, xy = scene(arguments.frames, (height, width), num)
        queries = torch.cat([torch.zeros(num, 1), xy], dim=1)
        runs, full_size = {}, round((height * width) ** 0.5)
        for name, net in nets.items():
            track_online(net, video[:WARM_UP], xy)
            track(net, video[:WARM_UP], queries)
            runs[f"{name}, live"] = partial(track_online, net, video, xy)
            runs[f"{name}, videos"] = partial(track, net, video, queries)
            if full_size != net.image_size:
                track_online(net, video[:WARM_UP], xy, full_size)
                runs[f"{name}, live, full size"] = partial(track_online, net, video, xy, full_size)
        runs["Lucas-Kanade"] = partial(lucas_kanade, video, queries, PLAIN)
        if peer is not None:
            runs["CoTracker3 online"] = partial(peer, video, queries)
        rates = frame_rates(runs, len(video), arguments.repeats)
        speeds = {name: statistics.median(values) for name, values in rates.items()}
        found[f"{width} x {height}, {num} points"] = speeds
    return found


def show_table(rows: dict[str, dict[str, float]]) -> None:
    """Markdown: frames per second, a line for each setting."""
    names = list(dict.fromkeys(name for row in rows.values() for name in row))
    lines = [f"| frames per second | {' | '.join(names)} |", "|---|" + "---:|" * len(names)]
    for title, row in rows.items():
        shown = [f"{row[name]:.1f}" if name in row else "same" for name in names]
        lines.append(f"| {title} | {' | '.join(shown)} |")
    sys.stdout.write("\n".join(lines) + "\n")


def profile(net: nn.Module, video: Tensor, xy: Tensor) -> dict[str, float]:
    """Milliseconds per frame in each part; "rest" is choice, admission, context and the slots of points."""
    spent: dict[str, float] = {}
    tracker = OnlineTracker(net)
    tracker.add_queries(xy)
    parts = [(tracker, "_encode", "encode"), *parts_of(tracker.net)[1:]]  # with resizing and the flow
    started = time.perf_counter()
    with watched(parts, partial(time_when_done, net_device(net)), spent):
        for frame in video:
            tracker.step(frame)
    spent["all"] = time.perf_counter() - started
    spent["rest"] = spent["all"] - sum(spent[name] for name in ("encode", "coarse", "refiner", "memory"))
    return {name: 1000 * value / len(video) for name, value in spent.items()}


def bytes_per_point(net: nn.Module, video: Tensor, xy: Tensor) -> int:
    """What one slot for a point adds to the state that crosses from frame to frame."""
    [tracker] = follow(net, video[:1], xy)
    slots = sum(group.state.network.alive.numel() for group in tracker._groups)  # free ones, too
    return tracker.state_bytes() // slots


def stream(net: nn.Module, video: Tensor, xy: Tensor, num_frames: int) -> dict[str, float]:
    """Resident memory (MiB) over a long stream: after 10 % of the frames, at the end, and its growth."""
    if not num_frames:
        return {}
    there_and_back = [*range(len(video)), *range(len(video) - 2, 0, -1)]
    frames = (video[there_and_back[t % len(there_and_back)]] for t in range(num_frames))
    settled, early = num_frames // 10, 0.0
    started = time.perf_counter()
    for t, _ in enumerate(follow(net, frames, xy)):
        if t == settled:
            early = own_memory_mb()
    seconds = time.perf_counter() - started
    late = own_memory_mb()
    return {"frames": num_frames, "early MiB": early, "late MiB": late} | {
        "growth MiB": late - early,
        "fps": num_frames / seconds,
    }


def show(report: dict) -> None:
    """The report as a two-column table on standard output."""
    table = Table("what", "value", title="ReTracker: speed and memory")
    for name, value in report.items():
        for part, number in value.items() if isinstance(value, dict) else [("", value)]:
            shown = f"{number:.2f}" if isinstance(number, float) else str(number)
            table.add_row(f"{name}: {part}" if part else name, shown)
    Console().print(table)


if __name__ == "__main__":
    sys.exit(main())
