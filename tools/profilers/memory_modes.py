"""python tools/profilers/memory_modes.py [--frames 8 16 24] [--size 256] [--set model=small]

Memory and time of one training step (forward, loss, backward) in each mode of activation checkpointing, for
clips of each length. "kept" is in use between forward and backward, "peak" the most at any time; neither
includes the net and its gradients. On a GPU torch.cuda reports both, and time is wall time. On a CPU all
tensors that operations make are counted, and time is CPU time, which other programs hardly affect.
"""

import argparse
import multiprocessing
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import torch
from hydra.utils import instantiate
from rich.console import Console
from rich.table import Table

from retracker.checkpoint import build_net
from retracker.commands.arguments import OneLineParser
from retracker.configuration import compose_config, run_command, to_dict
from retracker.devices import autocast, device_of, time_when_done, usable_gpus
from retracker.host import MEGABYTE
from retracker.training.cost import WorkCounter
from retracker.types import Noise, Queries, VideoSample

MODES = {  # recompute.encode, recompute.follow, model.detach_after
    "keep all": (0, 0, 0),
    "detach_after=4": (0, 0, 4),
    "follow=1": (0, 1, 0),
    "follow=4": (0, 4, 0),
    "encode=4": (4, 0, 0),
    "encode=4 follow=1": (4, 1, 0),
    "encode=4 follow=4": (4, 4, 0),
}


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="memory_modes", description=__doc__)
    parser.add_argument("--frames", type=int, nargs="+", default=[8, 16, 24])
    parser.add_argument("--size", type=int, default=256, help="px, a side of the square frames")
    parser.add_argument("--points", type=int, default=64)
    parser.add_argument("--batch", type=int, default=1, help="clips")
    parser.add_argument("--modes", nargs="+", choices=MODES, default=list(MODES))
    parser.add_argument("--steps", type=int, default=3, help="the fastest counts")
    parser.add_argument("--bf16", action="store_true", help="in mixed precision")
    parser.add_argument("--set", nargs="*", default=[], help="overrides of python -m retracker.train")
    usual = "cuda" if usable_gpus() else "cpu"
    parser.add_argument("--device", choices=("cpu", "cuda"), default=usual, help="(default: %(default)s)")
    arguments = parser.parse_args(words)
    for frames in arguments.frames:
        title = f"{frames} frames of {arguments.size} px, {arguments.points} points, batch {arguments.batch}"
        title = " ".join([title, *arguments.set])
        table, first = Table("mode", "kept MiB", "peak MiB", "", "s a step", "", title=title), None
        for mode in dict.fromkeys(arguments.modes):
            # A process for each mode: memory that an earlier one has allocated would change the time.
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
                kept, peak, seconds = process.submit(measure, arguments, mode, frames).result()
            first = first or (peak, seconds)
            memory = (f"{kept / MEGABYTE:.0f}", f"{peak / MEGABYTE:.0f}", f"{peak / first[0]:.2f}")
            table.add_row(mode, *memory, f"{seconds:.2f}", f"{seconds / first[1]:.2f}")
        Console().print(table)


def measure(arguments: argparse.Namespace, mode: str, frames: int) -> tuple[int, int, float]:
    """Kept and peak bytes, and seconds, of a step."""
    cfg = compose_config("train", arguments.set)
    device = device_of(arguments.device, "--device")
    on_gpu = device.type == "cuda"
    if on_gpu:
        torch.cuda.set_device(device)  # the one whose memory torch.cuda reports
    torch.manual_seed(0)
    net = build_net(to_dict(cfg.model)).to(device)
    encode, follow, net.detach_after = MODES[mode]
    net.recompute(encode=encode, follow=follow)
    loss = instantiate(cfg.module.loss, _convert_="all")
    truth = random_clips(arguments, frames).to(device)

    def step(probe: Callable[[], int]) -> int:
        """Returns what ``probe`` reads between forward and backward."""
        net.zero_grad(set_to_none=False)
        with autocast(device, "bf16" if arguments.bf16 else "fp32", "--bf16"):
            prediction = net(truth.video, truth.queries, noise=truth.noise, true_visible=truth.visible)
        total, _ = loss(prediction, truth, 0)
        between = probe()
        total.backward()
        return between

    now = partial(time_when_done, device, time.perf_counter if on_gpu else time.process_time)
    seconds = []
    for _ in range(arguments.steps):
        started = now()
        step(lambda: 0)
        seconds.append(now() - started)
    if on_gpu:
        own = sum(x.nbytes for p in net.parameters() for x in (p, p.grad) if x is not None)
        torch.cuda.reset_peak_memory_stats()
        return step(torch.cuda.memory_allocated) - own, torch.cuda.max_memory_allocated() - own, min(seconds)
    with WorkCounter() as counter:
        return step(lambda: counter.live_bytes), counter.peak_bytes, min(seconds)


def random_clips(arguments: argparse.Namespace, frames: int) -> VideoSample:
    """Random frames and tracks: memory and time do not depend on what is seen."""
    generator = torch.Generator().manual_seed(0)
    shape = (arguments.batch, frames, arguments.points)
    size = (arguments.batch, frames, 3, arguments.size, arguments.size)
    tracks = torch.rand(*shape, 2, generator=generator) * arguments.size
    known = torch.ones(shape, dtype=torch.bool)
    return VideoSample(
        video=torch.randint(0, 256, size, dtype=torch.uint8, generator=generator),
        queries=Queries(xy=tracks[:, 0], frame=torch.zeros(shape[0], shape[2], dtype=torch.long)),
        tracks=tracks,
        visible=known,
        labelled=known,
        located=known,
        name=("random",) * arguments.batch,
        noise=Noise(
            choice=torch.rand(shape, generator=generator),
            jitter=torch.randn(*shape, 2, generator=generator),
            drop=torch.rand(shape, generator=generator),
        ),
    )


if __name__ == "__main__":
    sys.exit(run_command(run))
