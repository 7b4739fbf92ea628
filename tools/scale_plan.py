"""python tools/scale_plan.py --measure FILE [hydra overrides]: measure training steps of several sizes here.
python tools/scale_plan.py --plan FILE gpus=8,16,64 frames=24 points=256 size=512 global_batch=64 [...]

--measure times forward and backward passes, making clips, and memory on this machine's GPU (else its CPU) for
a set of sizes, fits a cost to each part of the work, and says how far predictions are off for sizes that the
fit has not seen. Rendered clips: data=synthetic. --plan says what a step takes on a cluster of such GPUs:

  gpus=8,16        one line for each           batch=1         clips through one GPU at once
  frames, points, size (px)                    global_batch    clips of a step: the rest is accumulated
  steps=200000     for the hours               workers=8       data processes of each GPU
  gpus_per_node=8                              memory_gb=80    of a GPU
  link_gb=200      GB/s, all-reduce in a node  network_gb=20   GB/s of each GPU between nodes
  overlap=0.7      share of the backward pass that hides the all-reduce
  speed=1          of a planned GPU, as a multiple of the measured device: a guess, if that was another one

Measured: computing, clips, memory, spread of step times. Assumed: bandwidths, overlap, independent normal
step times (stragglers), perfect scaling of data processes and of clips in a batch, no contention for disks.
"""

import json
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import product
from math import log, sqrt
from pathlib import Path
from statistics import median
from typing import NamedTuple

import numpy as np
from rich.console import Console
from rich.table import Table
from scipy.optimize import nnls
from step_cost import measure

from retracker.commands.arguments import OneLineParser
from retracker.configuration import compose_config, run_command
from retracker.host import MEGABYTE
from retracker.launch.place import uses_gpu
from retracker.options import add_training_device, training_overrides
from retracker.shell import say

# Time and memory are sums of these terms, each with a fitted cost. F: frames of all clips on one GPU, A:
# megapixels of a frame, N: points. FA is the backbone, FAA attention over the map, FN the refiner, FNA global
# matching.
TERMS = ("fixed", "F", "FA", "FAA", "FN", "FNA")
DATA_TERMS = ("fixed", "F", "FA", "FN")  # making a clip involves no attention
PASSES = ("encode", "coarse", "refiner", "memory", "net", "loss", "forward, rest", "backward")
# Sizes are (px, frames, points). All combinations of the first are fitted.
FITTED = {"cpu": ((96, 128, 192), (4, 8), (16, 64)), "cuda": ((256, 384, 512), (8, 16), (64, 256))}
HELD_OUT = {"cpu": ((160, 6, 32), (128, 12, 96), (224, 6, 48)), "cuda": ((448, 12, 128), (384, 24, 384))}


@dataclass(frozen=True)
class Settings:
    """The planned run, and what is assumed of the cluster; the help explains each."""

    batch: int = 1
    frames: int = 24
    points: int = 256
    size: int = 512
    global_batch: int = 64
    steps: int = 200_000
    workers: int = 8
    gpus_per_node: int = 8
    memory_gb: float = 80.0
    link_gb: float = 200.0
    network_gb: float = 20.0
    overlap: float = 0.7
    speed: float = 1.0


class Plan(NamedTuple):
    """The seconds that a step takes, and those of its parts."""

    step: float
    compute: float
    network: float  # of the all-reduce, what the backward pass does not hide
    stragglers: float
    data: float  # in which all workers of a GPU make its batch
    memory_gib: float
    limit: str  # the bottleneck


def main(argv: list[str] | None = None) -> int:
    """Measure or plan; returns the exit code."""
    return run_command(run, argv)


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="scale_plan", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--measure", type=Path, metavar="FILE")
    mode.add_argument("--plan", type=Path, metavar="FILE")
    parser.add_argument("--repeats", type=int, default=5, help="steps of each size; the median counts")
    parser.add_argument("--processor-time", action="store_true", help="for CPUs that others use, too")
    add_training_device(parser)
    arguments, rest = parser.parse_known_args(words)
    if arguments.plan is not None:
        try:
            reports = json.loads(arguments.plan.read_text())["reports"]
        except (json.JSONDecodeError, KeyError, TypeError) as error:
            raise ValueError(
                f"{arguments.plan}: expected what scale_plan --measure wrote ({error})"
            ) from error
        show_plans(reports, *parse_settings(rest))
        return
    clock = time.process_time if arguments.processor_time else time.perf_counter
    rest += training_overrides(arguments.device)
    device = "cuda" if uses_gpu(compose_config("train", rest).trainer.accelerator) else "cpu"
    reports = []
    arguments.measure.parent.mkdir(parents=True, exist_ok=True)
    for px, frames, points in (*product(*FITTED[device]), *HELD_OUT[device]):
        size = (f"size={px}", f"num_frames={frames}", f"num_points={points}")
        overrides = [*rest, "data.batch_size=1", *(f"data.train.synthetic.{word}" for word in size)]
        reports.append(measure(compose_config("train", overrides), arguments.repeats, clock))
        arguments.measure.write_text(json.dumps({"overrides": rest, "reports": reports}, indent=1) + "\n")
        cost = costs(reports[-1])
        say(f"{px} px, {frames} frames, {points} points: {cost['passes']:.3g} s, {cost['saved']:.0f} MiB")
    show_fit(reports)


def parse_settings(words: Sequence[str]) -> tuple[list[int], Settings]:
    """The numbers of GPUs and the other settings of ``name=value`` words. Raises ValueError for a bad one."""
    found = {"gpus": [8], **asdict(Settings())}
    for word in words:
        name, equals, value = word.partition("=")
        if name not in found or not equals:
            raise ValueError(f"{word}: expected name=value with one of {', '.join(found)}")
        try:
            found[name] = list(map(int, value.split(","))) if name == "gpus" else type(found[name])(value)
        except ValueError:
            raise ValueError(f"{word}: expected a number behind {name}=") from None
        if np.min(found[name]) <= 0:
            raise ValueError(f"{word}: expected a positive number")
    return found.pop("gpus"), Settings(**found)


def terms(clips: int, frames: int, points: int, pixels: int) -> np.ndarray:
    """The amount of each of TERMS."""
    f, a = clips * frames, pixels / 1e6
    return np.array([1.0, f, f * a, f * a**2, f * points, f * points * a])


def terms_of(report: Mapping) -> np.ndarray:
    setting = report["setting"]
    return terms(setting["batch"], setting["frames"], setting["points"], setting["height"] * setting["width"])


def size_of(report: Mapping) -> tuple[int, int, int]:
    return report["setting"]["height"], report["setting"]["frames"], report["setting"]["points"]


def is_held_out(report: Mapping) -> bool:
    return any(size_of(report) in sizes for sizes in HELD_OUT.values())


def costs(report: Mapping) -> dict[str, float]:
    """Seconds of both passes, seconds to make a clip, and MiB beside weights and optimiser."""
    seconds, memory = report["seconds"], report["memory"]
    if report["setting"]["device"] == "cpu":  # the peak of a process says little
        saved = memory["saved for backward MiB"]
    else:
        saved = memory["peak MiB"] - memory["weights and optimiser MiB"]
    passes = sum(seconds.get(name, 0.0) for name in PASSES)
    return {"passes": passes, "data": seconds["data, one process"], "saved": saved}


class CostModel:
    """Costs fitted to the reports that are not held out, by non-negative least squares on relative errors."""

    def __init__(self, reports: Sequence[Mapping]) -> None:
        self.reports = reports = [report for report in reports if not is_held_out(report)]
        if len(reports) < len(TERMS):
            raise ValueError(
                f"scale plan: a fit needs at least {len(TERMS)} measured sizes, got {len(reports)}"
            )
        self.weights = {}  # of TERMS, for each of ``costs``
        for name, used in (("passes", TERMS), ("data", DATA_TERMS), ("saved", TERMS)):
            amounts = np.array([terms_of(report) for report in reports]) * np.isin(TERMS, used)
            measured = np.array([costs(report)[name] for report in reports])
            scale = amounts.max(axis=0).clip(1e-12)  # else weights differ by orders of magnitude
            self.weights[name] = nnls(amounts / scale / measured[:, None], np.ones(len(reports)))[0] / scale
        self.backward_share = median(r["seconds"]["backward"] / costs(r)["passes"] for r in reports)
        self.update_seconds = median(r["seconds"]["optimiser"] + r["seconds"]["average"] for r in reports)
        self.spread = median(r["spread"] for r in reports)  # of step times: standard deviation over mean

    def error(self, name: str, report: Mapping) -> float:
        """The relative error of the prediction for a report."""
        return self.weights[name] @ terms_of(report) / costs(report)[name] - 1

    def plan(self, gpus: int, run: Settings) -> Plan:
        """A step on this many GPUs. Raises ValueError if the batch cannot be split evenly."""
        accumulate, rest = divmod(run.global_batch, gpus * run.batch)
        if rest:
            raise ValueError(
                f"scale plan: global_batch must be a multiple of gpus x batch, {gpus} x {run.batch}, "
                f"got {run.global_batch}"
            )
        amounts, memory = terms(run.batch, run.frames, run.points, run.size**2), self.reports[0]["memory"]
        passes = self.weights["passes"] @ amounts / run.speed
        compute, data = accumulate * passes, accumulate * self.weights["data"] @ amounts / run.workers
        # In a ring each GPU sends and receives 2 (n - 1) / n of the gradients, over the slowest link.
        bandwidth = 1e9 * (run.link_gb if gpus <= run.gpus_per_node else min(run.link_gb, run.network_gb))
        all_reduce = 2 * (gpus - 1) / gpus * memory["gradients to reduce MiB"] * MEGABYTE / bandwidth
        network = max(0.0, all_reduce - run.overlap * self.backward_share * passes)
        # The largest of n normal values is at most sqrt(2 ln n) standard deviations above their mean.
        stragglers = compute * self.spread * sqrt(2 * log(gpus))
        busy = compute + network + stragglers + self.update_seconds / run.speed
        memory_gib = (memory["weights and optimiser MiB"] + self.weights["saved"] @ amounts) / 1024
        parts = {"computing": compute, "network": network, "stragglers": stragglers}
        limit = "data" if data > busy else max(parts, key=parts.get)
        limit = "memory" if memory_gib > run.memory_gb else limit
        return Plan(max(busy, data), compute, network, stragglers, data, memory_gib, limit)


def show_fit(reports: Sequence[Mapping]) -> None:
    """Print the fitted costs, and prediction beside measurement for each size."""
    model, console, setting = CostModel(reports), Console(soft_wrap=True), reports[0]["setting"]
    console.print(f"measured on {setting['device']}, {setting['precision']}; spread {model.spread:.1%}")
    for name, weights in model.weights.items():
        parts = ", ".join(f"{term} {cost:.3g}" for term, cost in zip(TERMS, weights, strict=True) if cost)
        worst = max(abs(model.error(name, report)) for report in model.reports)
        console.print(f"{name}: {parts}; at worst {worst:.1%} off where fitted")
    errors = [model.error("data", report) for report in reports if is_held_out(report)]
    console.print("data, held out: " + ", ".join(f"{error:+.1%}" for error in errors))
    compared = ("predicted", "off")
    table = Table("px", "frames", "points", "", "ms measured", *compared, "MiB saved", *compared)
    for report in sorted(reports, key=is_held_out):
        cells = [*map(str, size_of(report)), "held out" if is_held_out(report) else ""]
        for name, scale in (("passes", 1000), ("saved", 1)):
            measured, error = scale * costs(report)[name], model.error(name, report)
            cells += [f"{measured:,.0f}", f"{measured * (1 + error):,.0f}", f"{error:+.1%}"]
        table.add_row(*cells)
    Console(width=110).print(table)


def show_plans(reports: Sequence[Mapping], nums_gpus: Sequence[int], run: Settings) -> None:
    """Print a line for each number of GPUs."""
    model, console, parts = (
        CostModel(reports),
        Console(width=118),
        ("compute", "network", "stragglers", "data"),
    )
    table = Table("GPUs", "clips/s", "s/step", "hours", "GiB/GPU", *parts, "limit")
    for gpus in nums_gpus:
        plan = model.plan(gpus, run)
        table.add_row(
            str(gpus),
            f"{run.global_batch / plan.step:,.1f}",
            f"{plan.step:.3g}",
            f"{run.steps * plan.step / 3600:,.1f}",
            f"{plan.memory_gib:.1f}",
            *(f"{getattr(plan, part):.3g} s" for part in parts),
            plan.limit,
        )
    console.print(table)
    console.print(", ".join(f"{name}={value}" for name, value in asdict(run).items()))
    device = reports[0]["setting"]["device"]
    console.print(f"measured on: {device}; planned GPUs are taken to be {run.speed:g} x as fast")
    console.print(
        "limit data: more workers or cheaper clips; memory: fewer frames, points, px or checkpointing"
    )
    largest = max(report["setting"]["height"] for report in reports)
    if run.size > largest:
        console.print(f"beyond what was measured ({largest} px): an extrapolation", style="bold")


if __name__ == "__main__":
    sys.exit(main())
