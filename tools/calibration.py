"""python tools/calibration.py [--ckpt tiny] [--quick] [--out calibration.png]: is confidence calibrated?

Tracks synthetic_val, whose clips neither training nor tools/fit_thresholds.py has seen. In each frame after
its query, a point's confidence should be the probability that it is visible and found within 8 px (at 256
scale). Prints the expected calibration error over 15 bins of equal width and the Brier score (lower is better
for both), of each group and of all clips, and draws the reliability diagram.
"""

import argparse
import sys
from collections.abc import Mapping
from itertools import cycle
from pathlib import Path

import numpy as np
import torch
from matplotlib.figure import Figure
from matplotlib.ticker import PercentFormatter
from rich.console import Console
from rich.progress import track as progress
from rich.table import Table

from retracker.benchmarks.tracking import queries_txy
from retracker.commands.arguments import OneLineParser
from retracker.data.datasets.synthetic import SyntheticVal
from retracker.data.synthetic.content import DIFFICULTIES
from retracker.metrics.tracks import Reliability, after_query, brier, is_correct, reliability
from retracker.options import add_device
from retracker.shell import exit_code, load_model, say
from retracker.tracking.video import track
from retracker.visualize.curves import CHOSEN, GREY, OTHERS, clean_axes, write_figure

NUM_BINS = 15


def main(argv: list[str] | None = None) -> int:
    """Track, print, draw; returns the exit code."""
    parser = OneLineParser(prog="calibration", description=__doc__)
    parser.add_argument("--ckpt", default="tiny", help="a packaged name or a .ckpt or .safetensors file")
    parser.add_argument("--quick", action="store_true", help="two clips of each group")
    parser.add_argument("--out", type=Path, default=Path("calibration.png"))
    add_device(parser)
    arguments = parser.parse_args(argv)
    return exit_code("calibration", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    net = load_model(arguments.ckpt, arguments.device)
    clips = SyntheticVal(DIFFICULTIES, quick=arguments.quick)
    answers: dict[str, list] = {}  # by group: of each clip the confidences, and which were correct
    for index in progress(range(len(clips)), console=Console(stderr=True), transient=True):
        clip = clips[index]
        found, counted = track(net, clip.video, queries_txy(clip)), after_query(clip)
        answer = found.confidence[counted], is_correct(clip, found.tracks)[counted]
        answers.setdefault(clips.clips[index][0], []).append(answer)
    answers["all"] = [answer for of_group in answers.values() for answer in of_group]
    table = Table(
        "clips", "answers", "expected calibration error", "Brier score", "mean confidence", "accuracy"
    )
    bins, briers = {}, {}
    for name, of_group in answers.items():
        confidence, correct = (torch.cat(parts) for parts in zip(*of_group, strict=True))
        bins[name], briers[name] = reliability(confidence, correct, NUM_BINS), brier(confidence, correct)
        scores = (bins[name].error, briers[name], confidence.mean(), correct.float().mean())
        table.add_row(name, str(len(correct)), *(f"{value:.4f}" for value in scores))
    Console().print(table)
    whole = bins.pop("all")
    title = f"synthetic_val: calibration error {whole.error:.3f}, Brier {briers['all']:.3f}"
    say(str(write_reliability(arguments.out, title, whole, bins)))


def write_reliability(path: Path, title: str, whole: Reliability, groups: Mapping[str, Reliability]) -> Path:
    """Draw a reliability diagram into a PNG: all answers as bars, groups as lines, and a histogram."""
    filled, width = whole.count.numpy() > 0, 1 / len(whole.count)
    left, bar = width * np.arange(len(whole.count)), {"width": 0.92 * width, "align": "edge"}
    accuracy, gap = (values.numpy()[filled] for values in (whole.accuracy, whole.confidence - whole.accuracy))

    def draw(figure: Figure) -> None:
        upper, lower = figure.subplots(2, 1, sharex=True, height_ratios=[3.2, 1])
        upper.bar(left[filled], accuracy, color=OTHERS[0], alpha=0.30, label="accuracy", **bar)
        upper.bar(left[filled], gap, bottom=accuracy, color=CHOSEN, alpha=0.35, label="gap", **bar)
        upper.plot([0, 1], [0, 1], color=GREY, linewidth=1.2, linestyle="--")
        for (name, bins), colour in zip(groups.items(), cycle(OTHERS[1:])):
            x, y = (values[bins.count > 0].numpy() for values in (bins.confidence, bins.accuracy))
            upper.plot(x, y, color=colour, marker="o", markersize=3, linewidth=1.1, label=name)
        upper.set(ylabel="visible, and within 8 px", ylim=(0, 1))
        upper.legend(fontsize=9, frameon=False, loc="upper left")
        lower.bar(left, (whole.count / whole.count.sum()).numpy(), color=GREY, alpha=0.7, **bar)
        lower.set(xlim=(0, 1), xlabel="confidence", ylabel=f"share of {int(whole.count.sum()):,}")
        for axis in (upper.yaxis, lower.xaxis, lower.yaxis):
            axis.set_major_formatter(PercentFormatter(xmax=1, decimals=0))
        clean_axes(upper)
        clean_axes(lower)

    return write_figure(path, title, (6.0, 6.6), draw)


if __name__ == "__main__":
    sys.exit(main())
