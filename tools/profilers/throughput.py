"""How fast data sets are read, and where the time goes, as markdown tables.

python tools/profilers/throughput.py kubric=/data/kubric pointodyssey=/data/pointodyssey --workers 2
"""

import argparse
import cProfile
import pstats
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np
import torch
from torch.utils.data import DataLoader, Dataset

from retracker.commands.arguments import OneLineParser
from retracker.commands.data import open_data_set
from retracker.configuration import run_command
from retracker.data.inspection import DatasetPart, excerpt, parts_of
from retracker.data.recordings import NoUsablePoints
from retracker.host import worker_start_method
from retracker.shell import say
from retracker.types import VideoSample

TOP = 5  # entries of the profile


class Excerpts(Dataset[VideoSample]):
    """Some parts of a data set, for workers to read."""

    def __init__(self, dataset: Dataset, parts: Sequence[DatasetPart]) -> None:
        self.dataset, self.parts = dataset, parts

    def __len__(self) -> int:
        return len(self.parts)

    def __getitem__(self, index: int) -> VideoSample:
        return excerpt(self.dataset, self.parts[index])


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="throughput", description=__doc__)
    parser.add_argument("data_sets", nargs="+", metavar="NAME=ROOT", help="or NAME, if it needs no root")
    parser.add_argument("--clips", type=int, default=24, help="read per data set (default: 24)")
    parser.add_argument("--frames", type=int, default=24, help="of each clip (default: 24)")
    parser.add_argument("--workers", type=int, default=0, help="also read with so many processes")
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args(words)
    if arguments.clips < 2:  # the first one starts the clock
        raise ValueError(f"--clips: expected at least 2, got {arguments.clips}")
    torch.set_num_threads(1)
    rates, profiles = [], []
    for word in arguments.data_sets:
        name, _, root = word.partition("=")
        parts = draw_excerpts(name, root or None, arguments)
        rates += [rate_row(name, parts, workers) for workers in dict.fromkeys((0, arguments.workers))]
        profiles += profile_rows(name, parts)
    say("\n| data set | processes | clips/s | frames/s | frame |\n|---|---:|---:|---:|---|")
    say("\n".join(rates))
    say("\n| data set | share of the time | calls a clip | where |\n|---|---:|---:|---|")
    say("\n".join(profiles))


def draw_excerpts(name: str, root: str | None, arguments: argparse.Namespace) -> Excerpts:
    """Random clips of random items, read once to fill the disk cache and to leave out unusable ones."""
    dataset, rng = open_data_set(name, root, []), np.random.default_rng(arguments.seed)
    indices = rng.integers(len(dataset), size=arguments.clips).tolist()
    parts = [part for index in indices for part in parts_of(dataset, index, arguments.frames, rng)]
    usable = []
    for part in parts:
        with suppress(NoUsablePoints):
            excerpt(dataset, part)
            usable.append(part)
    if len(usable) < 2:
        raise ValueError(f"{name}: {len(usable)} of {len(parts)} clips show anything to learn from")
    return Excerpts(dataset, usable)


def rate_row(name: str, parts: Excerpts, workers: int) -> str:
    """Time reading all clips."""
    start_method = worker_start_method() if workers else None
    clips = iter(
        DataLoader(parts, batch_size=None, num_workers=workers, multiprocessing_context=start_method)
    )
    height, width = next(clips).video.shape[-2:]  # the clock starts when the workers are there
    start = time.perf_counter()
    frames = sum(len(clip.video) for clip in clips)
    seconds = time.perf_counter() - start
    rates = f"{(len(parts) - 1) / seconds:.1f} | {frames / seconds:.0f}"
    return f"| {name} | {max(1, workers)} | {rates} | {width} x {height} |"


def profile_rows(name: str, parts: Excerpts) -> Iterator[str]:
    """The functions that most of the time is spent in, without what they call."""
    with cProfile.Profile() as profile:
        for index in range(len(parts)):
            parts[index]
    stats = pstats.Stats(profile).stats
    total = sum(entry[2] for entry in stats.values())
    for (file, line, function), entry in sorted(stats.items(), key=lambda item: -item[1][2])[:TOP]:
        place = f"{Path(*Path(file).parts[-2:])}:{line} {function}" if line else function
        yield f"| {name} | {entry[2] / total:.0%} | {entry[1] / len(parts):.1f} | `{place}` |"


if __name__ == "__main__":
    sys.exit(run_command(run))
