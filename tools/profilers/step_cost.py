"""python tools/benchmark.py --train [--repeats 5] [--json FILE] [--against FILE] [hydra overrides ...]

What each part of a training step costs, with the configuration of retracker.train: seconds (medians),
operations as far as torch counts them, and memory. Batches are made in this process ("data, one process").
On a GPU every timed part is synchronised. There a whole step is also timed plainly, replayed as a CUDA
graph, and fused by Inductor first. That takes minutes, and compile=false leaves it out.
--cotracker FOLDER: also CoTracker3 online on the same clips, from a copy of its repository.
--against: shows an earlier --json beside this run, with ratios.
--processor-time: CPU time of all threads instead of wall time, for machines that others use, too.
"""

import json
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path

import torch
from omegaconf import DictConfig
from profilers.cotracker_step import cotracker_step
from rich.console import Console
from rich.table import Table
from torch import Tensor, nn
from torch.autograd.graph import saved_tensors_hooks
from torch.utils.flop_counter import FlopCounterMode

from retracker.commands.arguments import OneLineParser
from retracker.configuration import compose_config, run_command
from retracker.devices import choose_precision, time_when_done, training_gpus
from retracker.graphs import CudaGraphs
from retracker.host import MEGABYTE
from retracker.options import add_training_device, training_overrides
from retracker.shell import check_positive
from retracker.train import build_data, build_module, set_up_process, will_replay
from retracker.training.replay import Replay
from retracker.training.run_record import changes
from retracker.training.throughput import peak_memory_mb
from retracker.types import TensorStruct

WARM_UP = 2  # steps: allocations, caches, the choice of kernels
# The groups of numbers in a report, with the unit and scale in which they are shown.
UNITS = {"seconds": ("ms", 1e3), "operations": ("GFLOP", 1e-9), "memory": ("", 1.0), "rates": ("", 1.0)}
Probe = Callable[[], float]  # reads a number that only grows: seconds or operations
Part = tuple[object, str, str]  # an object, its method, and the name under which its cost is reported


def main(argv: Sequence[str]) -> int:
    """Measure, print, write; returns the exit code."""
    return run_command(run, argv)


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="benchmark --train", usage=__doc__)
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--json", type=Path)
    parser.add_argument("--against", type=Path)
    parser.add_argument("--processor-time", action="store_true")
    parser.add_argument("--cotracker", type=Path)
    add_training_device(parser)
    arguments, overrides = parser.parse_known_args(words)
    overrides += training_overrides(arguments.device)
    check_positive("--repeats", arguments.repeats)
    before = None if arguments.against is None else read_report(arguments.against)
    clock = time.process_time if arguments.processor_time else time.perf_counter
    cfg = compose_config("train", overrides)
    report = {"overrides": overrides, **measure(cfg, arguments.repeats, clock, arguments.cotracker)}
    if arguments.json is not None:
        arguments.json.parent.mkdir(parents=True, exist_ok=True)
        arguments.json.write_text(json.dumps(report, indent=1) + "\n")
    show(report, before)


def measure(cfg: DictConfig, repeats: int, clock: Probe, cotracker: Path | None = None) -> dict[str, object]:
    """The costs of a training step: medians over ``repeats``; for making a batch, the mean."""
    set_up_process(cfg)
    step, data = TrainingStep(cfg), build_data(cfg)
    data.prepare_for(step.device)
    size, on_gpu, started = data.batch_size, step.device.type == "cuda", clock()
    batches = [
        data.collate([data.stream[size * i + j] for j in range(size)]) for i in range(WARM_UP + repeats)
    ]
    data_seconds = (clock() - started) / len(batches)

    now = partial(time_when_done, step.device, clock)
    for batch in batches[:WARM_UP]:
        step(batch.to(step.device), now)
    if on_gpu:
        torch.cuda.reset_peak_memory_stats(step.device)
    timed = [step(batch.to(step.device), now) for batch in batches[WARM_UP:]]
    seconds = {name: statistics.median(one.get(name, 0.0) for one in timed) for name in timed[-1]}
    totals, batch = [one["step"] for one in timed], batches[-1].to(step.device)
    with FlopCounterMode(display=False) as counter:  # knows matrix products, convolutions and attention
        operations = step(batch, lambda: float(counter.get_total_flops()))

    setting = {  # so that numbers are only compared with their like
        "device": torch.cuda.get_device_name(step.device) if on_gpu else "cpu",
        "threads": torch.get_num_threads(),
        "clock": clock.__name__,
        "precision": "bf16-mixed" if step.bf16 else "32-true",
        "batch": size,
        "frames": step.module.num_frames(batch),
        "parameters": sum(p.numel() for p in step.module.net.parameters()),
    }
    if hasattr(batch, "tracks"):
        height, width = batch.video.shape[-2:]
        setting |= {"points": batch.tracks.shape[2], "height": height, "width": width}
    return {
        "setting": setting,
        "seconds": {"data, one process": data_seconds, **seconds},
        "spread": statistics.pstdev(totals) / statistics.mean(totals),
        "operations": {name: value for name, value in operations.items() if value},
        "memory": step.memory(batch),
        "rates": {"clips per second": size / seconds["step"]} | whole_steps(step, cfg, batches, cotracker),
    }


def whole_steps(
    step: TrainingStep, cfg: DictConfig, batches: Sequence[TensorStruct], cotracker: Path | None
) -> dict[str, float]:
    """Clips per second of each way to take a step."""
    module, rates = step.module, {}
    batches = [batch.to(step.device) for batch in batches]
    if will_replay(cfg, module.net):
        rates["plain"] = clips_per_second(step.whole, batches, step.device)
        for fuse in (False, True):
            module.replay = Replay(module.objective, module.net, CudaGraphs(step.device), fuse=fuse)
            rate = clips_per_second(step.whole, batches, step.device)
            rates[module.replay.way] = rate  # what it has become, if it failed
            module.replay = None
    if cotracker is not None:
        peer = cotracker_step(cotracker, step.device, mixed=step.bf16)
        rates["CoTracker3 online"] = clips_per_second(peer, batches, step.device)
    return {f"clips per second, {way}": rate for way, rate in rates.items()}


def clips_per_second(take_step: Callable, batches: Sequence, device: torch.device) -> float:
    """In a second pass through the batches, without a wait between them. The first meets all their shapes."""
    for _ in range(2):
        started = time_when_done(device)
        for batch in batches:
            take_step(batch)
    return sum(len(batch.name) for batch in batches) / (time_when_done(device) - started)


class TrainingStep:
    """A training step without Lightning's loop, on one device; random weights are as fast as any."""

    def __init__(self, cfg: DictConfig) -> None:
        gpus = training_gpus(cfg.trainer.accelerator, cfg.trainer.devices)[:1]
        self.device = torch.device("cuda", gpus[0]) if gpus else torch.device("cpu")
        if gpus:
            torch.cuda.set_device(self.device)  # autocast and the timing events ask the current one
        self.bf16 = "bf16" in str(choose_precision(cfg.trainer.precision, cfg.trainer.accelerator, gpus))
        self.max_norm = cfg.trainer.gradient_clip_val
        self.module = build_module(cfg, fresh=False).to(self.device).train()
        self.module.average.to(self.device)
        self.optimizer, _ = self.module.optimisation(self.module.net, cfg.data.batch_size)

    def __call__(self, batch: TensorStruct, probe: Probe) -> dict[str, float]:
        """Take a step; returns what each part of it spends of whatever ``probe`` reads."""
        module, spent, started = self.module, {}, probe()
        with watched([*parts_of(module.net), (module, "_loss", "loss")], probe, spent):
            prediction, loss = self.forward(batch)
        spent["forward, rest"] = probe() - started - sum(x for name, x in spent.items() if "," not in name)
        with charged("backward", probe, spent):
            loss.backward()
        with charged("optimiser", probe, spent):
            self.update()
        with charged("average", probe, spent):
            module.average.update(module.net)
        spent["step"] = probe() - started
        with charged("scores, at log steps", probe, spent), torch.no_grad():
            module.training_scores(prediction, batch)
        return spent

    def whole(self, batch: TensorStruct) -> None:
        """Take a step, and measure nothing within it."""
        self.forward(batch)[1].backward()
        self.update()
        self.module.average.update(self.module.net)

    def update(self) -> None:
        if self.max_norm:
            nn.utils.clip_grad_norm_(self.module.net.parameters(), self.max_norm)
        self.optimizer.step()
        self.optimizer.zero_grad(set_to_none=True)

    def forward(self, batch: TensorStruct) -> tuple[object, Tensor]:
        """The prediction and its loss."""
        with torch.autocast(self.device.type, torch.bfloat16, enabled=self.bf16):
            return self.module.compute_loss(batch)[:2]

    def memory(self, batch: TensorStruct) -> dict[str, float]:
        """MiB: the peak of the process or GPU, what the backward pass needs, and what is always there."""
        peak, parameters = peak_memory_mb(self.device), list(self.module.net.parameters())
        saved: dict[int, int] = {}  # bytes by address, so that each storage counts once

        def note(tensor: Tensor) -> Tensor:
            saved[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage().nbytes()
            return tensor

        with saved_tensors_hooks(note, lambda tensor: tensor):
            self.forward(batch)
        weights = {p.untyped_storage().data_ptr() for p in parameters}
        trained = sum(p.nbytes for p in parameters if p.requires_grad)
        fixed = sum(p.nbytes for p in parameters) + 4 * trained  # gradient, Adam's two moments, average
        return {
            "peak MiB": peak,
            "saved for backward MiB": sum(saved[address] for address in saved.keys() - weights) / MEGABYTE,
            "weights and optimiser MiB": fixed / MEGABYTE,
            "gradients to reduce MiB": trained / MEGABYTE,
        }


def parts_of(net: nn.Module) -> list[Part]:
    """The parts of a net whose cost is reported; "refiner, level 0" is a part of "refiner"."""
    if not hasattr(net, "refiner"):
        return [(net, "forward", "net")]
    outer = [(net, "encode", "encode"), (net.coarse, "forward", "coarse")]
    outer += [(net.refiner, "forward", "refiner"), (net, "remember", "memory")]
    if net.compiled:
        return outer[:1]  # inside a graph nothing can be timed
    inner = [(net.backbone, "forward", "encode, backbone"), (net.coarse, "encode", "encode, map attention")]
    levels = enumerate(net.refiner.levels)
    return outer + inner + [(level, "forward", f"refiner, level {i}") for i, level in levels]


@contextmanager
def watched(parts: list[Part], probe: Probe, spent: dict[str, float]) -> Iterator[None]:
    """Add to ``spent`` what the calls of each part cost in the body."""
    counting = True  # activation checkpointing calls parts again later, in the backward pass

    def wrap(method: Callable, name: str) -> Callable:
        def counted(*args: object, **kwargs: object) -> object:
            with charged(name, probe, spent) if counting else nullcontext():
                return method(*args, **kwargs)

        return counted

    for owner, method, name in parts:
        object.__setattr__(owner, method, wrap(getattr(owner, method), name))
    try:
        yield
    finally:
        counting = False
        for owner, method, _ in parts:
            object.__delattr__(owner, method)  # uncovers the class's own


@contextmanager
def charged(name: str, probe: Probe, spent: dict[str, float]) -> Iterator[None]:
    """Add what the body costs to ``spent[name]``."""
    before = probe()
    yield
    spent[name] = spent.get(name, 0.0) + probe() - before


def read_report(path: Path) -> dict:
    """What ``--json`` wrote. Raises ValueError for another file."""
    try:
        report = json.loads(path.read_text())
    except json.JSONDecodeError as error:
        raise ValueError(f"{path}: not json: {error}") from error
    if not isinstance(report, dict) or not {"setting", *UNITS} <= report.keys():
        raise ValueError(f"{path}: expected what benchmark --train --json wrote")
    return report


def show(report: Mapping, before: Mapping | None) -> None:
    """Print a line for each number; with ``before`` also the earlier number, and the ratio."""
    setting = ", ".join(f"{name} {value}" for name, value in report["setting"].items())
    columns = ["what", "now"] if before is None else ["what", "before", "now", "now / before"]
    table = Table(*columns, title=f"A step of training: {setting}", title_justify="left")
    for group, (unit, scale) in UNITS.items():
        for name, value in report[group].items():
            indent = "  " if name.startswith(("encode,", "refiner,")) else ""
            cells = [f"{scale * value:,.2f}"]
            if before is not None:
                old = before[group].get(name)
                cells.insert(0, "-" if old is None else f"{scale * old:,.2f}")
                cells.append(f"{value / old:.3f}" if old else "-")
            table.add_row(f"{indent}{name} {unit}".rstrip(), *cells)
        table.add_section()
    console = Console()
    console.print(table)
    if before is not None and (changed := changes(before["setting"], report["setting"])):
        differences = "; ".join(f"{key} was {old}, is {new}" for key, (old, new) in changed.items())
        console.print(f"not the same setting: {differences}", style="bold", soft_wrap=True)
