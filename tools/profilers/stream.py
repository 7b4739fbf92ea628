"""python tools/profilers/stream.py [--samples 4000] [--workers 2] [--profile] [hydra overrides]

Reads clips of the training stream that the overrides describe, and prints their rate and the memory of the
main process and its workers, which must not grow. --profile reads in one process and lists the slowest
functions.
"""

import cProfile
import multiprocessing
import os
import sys
from collections.abc import Sequence
from itertools import islice
from math import ceil
from pathlib import Path
from pstats import Stats
from time import perf_counter
from types import SimpleNamespace

from hydra.utils import instantiate

from retracker.commands.arguments import OneLineParser
from retracker.configuration import compose_config, run_command
from retracker.data.datamodule import DataModule
from retracker.shell import say

SLOWEST = 30  # functions that a profile lists


def main(argv: Sequence[str] | None = None) -> int:
    return run_command(run, argv)


def run(arguments: Sequence[str]) -> None:
    parser = OneLineParser(prog="stream", description=__doc__)
    parser.add_argument("--samples", type=int, default=4000)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--every", type=int, default=200, help="samples between two lines")
    parser.add_argument("--profile", action="store_true")
    options, overrides = parser.parse_known_args(arguments)
    workers = 0 if options.profile else options.workers
    cfg = compose_config("train", [*overrides, f"data.num_workers={workers}"])
    data = instantiate(cfg.data, _convert_="all")
    if options.profile:
        with cProfile.Profile() as profile:
            read(data, options.samples, options.every)
        Stats(profile).sort_stats("cumulative").print_stats(SLOWEST)
    else:
        read(data, options.samples, options.every)


def read(data: DataModule, num_samples: int, every: int) -> None:
    """Read the stream from its beginning as a single rank, and print a line after ``every`` samples."""
    data.trainer = SimpleNamespace(global_step=0, accumulate_grad_batches=1, world_size=1, global_rank=0)
    say("samples   clips/s  frames/s  resident MB: main  workers      all")
    start, samples, frames, memory = perf_counter(), 0, 0, []
    for batch in islice(data.train_dataloader(), ceil(num_samples / data.batch_size)):
        samples += data.batch_size
        frames += data.batch_size * batch.video.shape[1]
        if samples % every < data.batch_size or samples >= num_samples:
            seconds, main_mb = perf_counter() - start, resident_mb(os.getpid())
            workers_mb = sum(resident_mb(child.pid) for child in multiprocessing.active_children())
            memory.append(main_mb + workers_mb)
            rates = f"{samples / seconds:9.1f} {frames / seconds:9.1f}"
            say(f"{samples:7d} {rates} {main_mb:18.1f} {workers_mb:8.1f} {memory[-1]:8.1f}")
            sys.stdout.flush()
    half = memory[len(memory) // 2 :]
    say(f"second half: from {min(half):.1f} to {max(half):.1f} MB, at its end {half[-1]:.1f} MB")
    say(data.stream.faults.report() or "nothing was corrupt")


def resident_mb(process: int) -> float:
    """The proportional set size of a process, without mapped files, which the kernel can drop; Linux only."""
    lines = Path(f"/proc/{process}/smaps_rollup").read_text().splitlines()
    sizes = {name: int(rest.split()[0]) for name, _, rest in (line.partition(":") for line in lines[1:])}
    return (sizes["Pss"] - sizes["Pss_File"]) / 1024


if __name__ == "__main__":
    sys.exit(main())
