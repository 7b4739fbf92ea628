# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Speed, memory and where the time of a step goes, over all ranks."""

import multiprocessing
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

import pytorch_lightning as pl
import torch

from retracker.host import MEGABYTE, peak_memory, resident_mb

PHASES = ("data", "forward_backward", "optimiser", "validation", "saving")
MAX_MARKS = 4096  # that are kept before they are added up


class Throughput(pl.Callback):
    """At each log step, log speed, the parts of a step, learning rates and memory, over all ranks.

    ``speed``: clips and frames per second of all ranks, without validation and saving, and ``data_wait``, the
    largest share of its time that a rank waited for data. ``time``: seconds per step of the slowest rank, and
    its parts as means over ranks. ``memory``: the maximum over ranks, in MiB. Must come after the callback
    that saves: saving ends when this one is called next.
    """

    def __init__(self) -> None:
        self._timeline = Timeline(torch.device("cpu"))  # replaced when training starts
        self._done: Counter[str] = Counter()  # clips, frames and steps since the last log step

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._timeline, self._done = Timeline(pl_module.device), Counter()
        # No hook surrounds the wait for a batch, but Lightning reports it to its profiler.
        trainer.profiler.start = self._entering("data", trainer.profiler.start)
        trainer.profiler.stop = self._entering("other", trainer.profiler.stop)

    def _entering(self, phase: str, report: Callable[[str], None]) -> Callable[[str], None]:
        def wrapped(action: str) -> None:
            report(action)
            if action.endswith("train_dataloader_next"):
                self._timeline.enter(phase)

        return wrapped

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx) -> None:
        self._timeline.enter("forward_backward")

    def on_after_backward(self, trainer, pl_module) -> None:
        self._timeline.enter("optimiser")

    def on_before_optimizer_step(self, trainer, pl_module, optimizer) -> None:
        if (trainer.global_step + 1) % trainer.log_every_n_steps == 0:
            rates = {group["lr"] for group in optimizer.param_groups}  # later the schedule has changed them
            pl_module.log("lr", max(rates))
            if len(rates) > 1:
                pl_module.log("lr_pretrained", min(rates))

    def on_validation_start(self, trainer, pl_module) -> None:
        self._timeline.enter("validation")

    def on_save_checkpoint(self, trainer, pl_module, checkpoint) -> None:
        self._timeline.enter("saving")

    def on_validation_end(self, trainer, pl_module) -> None:
        self._timeline.enter("other")

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        self._timeline.enter("other")
        clips = len(batch.name)
        self._done.update(clips=clips, frames=clips * pl_module.num_frames(batch))
        if (batch_idx + 1) % trainer.accumulate_grad_batches:
            return
        self._done["steps"] += 1
        if trainer.global_step % trainer.log_every_n_steps == 0:
            self._log(pl_module)

    def _log(self, pl_module: pl.LightningModule) -> None:
        """Gather and log what all ranks have measured since the last call."""
        seconds = self._timeline.take()
        own = {name: seconds[name] for name in PHASES} | dict(self._done)
        own["seconds"] = sum(seconds.values()) - (seconds["validation"] + seconds["saving"])
        own["peak_mb"], own["resident_mb"] = peak_memory_mb(pl_module.device), resident_mb("self")
        own["workers_mb"] = sum(map(resident_mb, children()))
        self._done.clear()

        values = pl_module.all_gather(torch.tensor(list(own.values()), device=pl_module.device))
        ranks = dict(zip(own, values.reshape(-1, len(own)).cpu().T, strict=True))
        slowest, steps = ranks["seconds"].max(), ranks["steps"].max()
        logged = {
            "speed/clips_per_second": ranks["clips"].sum() / slowest,
            "speed/frames_per_second": ranks["frames"].sum() / slowest,
            "speed/data_wait": (ranks["data"] / ranks["seconds"]).max(),
            "speed/memory_mb": ranks["peak_mb"].max(),
            "memory/process_mb": ranks["resident_mb"].max(),
            "memory/workers_mb": ranks["workers_mb"].max(),
            "time/step": slowest / steps,
        }
        pl_module.log_dict(logged | {f"time/{name}": ranks[name].mean() / steps for name in PHASES})


def peak_memory_mb(device: torch.device) -> float:
    """Peak memory of the GPU, or of this process on a CPU."""
    if device.type == "cuda":
        return torch.cuda.max_memory_allocated(device) / MEGABYTE
    return peak_memory() / MEGABYTE


def children() -> list[str]:
    """The pids of this process's data workers. The other ranks, which Lightning may start, are none."""
    return [str(process.pid) for process in multiprocessing.active_children()]


class Mark(NamedTuple):
    """The start of a phase."""

    phase: str
    host: float  # s
    device: torch.cuda.Event | None


class Timeline:
    """Time spent in phases; on a GPU measured by events, which need no synchronisation until ``take``.

    The host runs ahead of a GPU, so its own wait for a batch counts only as far as the GPU is idle.
    """

    def __init__(self, device: torch.device) -> None:
        self.on_gpu = device.type == "cuda"
        self._seconds: defaultdict[str, float] = defaultdict(float)
        self._marks: list[Mark] = []
        self.enter("other")

    def enter(self, phase: str) -> None:
        """End the current phase and begin another."""
        event = None
        if self.on_gpu:
            event = torch.cuda.Event(enable_timing=True)
            event.record()
        self._marks.append(Mark(phase, time.perf_counter(), event))
        if len(self._marks) > MAX_MARKS:
            self._add_up()

    def take(self) -> defaultdict[str, float]:
        """Seconds in each phase since the last call; the current phase goes on."""
        self.enter(self._marks[-1].phase)
        self._add_up()
        taken, self._seconds = self._seconds, defaultdict(float)
        return taken

    def _add_up(self) -> None:
        if self._marks[-1].device is not None:
            self._marks[-1].device.synchronize()
        for begin, end in pairwise(self._marks):
            seconds = end.host - begin.host
            if begin.device is not None and end.device is not None:
                seconds = begin.device.elapsed_time(end.device) / 1000  # ms
            self._seconds[begin.phase] += seconds
        self._marks = self._marks[-1:]
