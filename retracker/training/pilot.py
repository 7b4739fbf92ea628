# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""A pilot: the first minutes of a run, and what they say of the whole."""

import time
from collections.abc import Mapping
from statistics import fmean

import pytorch_lightning as pl
import torch

from retracker.training.module import step_size

DAY = 86400  # s
MIN_STEPS = 3  # the first is not counted: it starts the data workers, allocates and compiles
BUSY_SHARE = 0.05  # of the time: who waits less for data is not held up by it
CURVES = ("time/step", "speed/data_wait", "speed/memory_mb", "memory/process_mb", "memory/workers_mb")


class Pilot(pl.Callback):
    """Keep what ``Throughput`` logs, which must come before it and log every step; stop after ``minutes``."""

    def __init__(self, minutes: float | int) -> None:
        self.minutes = minutes
        self.steps: list[Mapping[str, float]] = []
        self.validation_s: float | None = None  # of the last one, with the checkpoints around it
        self._step_ended = time.monotonic()

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        if (batch_idx + 1) % trainer.accumulate_grad_batches:
            return
        self._step_ended = time.monotonic()
        self.steps.append({name: float(trainer.callback_metrics[name]) for name in CURVES})
        seconds = sum(step["time/step"] for step in self.steps)  # the same on all ranks
        if seconds >= 60 * self.minutes and len(self.steps) >= MIN_STEPS:
            trainer.should_stop = True  # Lightning validates before it stops

    def on_validation_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if not trainer.sanity_checking:
            self.validation_s = time.monotonic() - self._step_ended

    def report(self, trainer: pl.Trainer, total_steps: int) -> list[str]:
        """The lines that say what was measured, and how long a run of ``total_steps`` would take."""
        steps = self.steps[1:] or self.steps
        if not steps:
            return ["pilot: stopped before its first step"]
        seconds = [step["time/step"] for step in steps]
        size = step_size(trainer)
        device = trainer.strategy.root_device
        name = torch.cuda.get_device_name(device) if device.type == "cuda" else device.type.upper()
        waiting = fmean([step["speed/data_wait"] for step in steps], weights=seconds)
        advice = "; raise data.num_workers, if there are cores for them" if waiting > BUSY_SHARE else ""
        step_s = fmean(seconds)
        if self.validation_s is not None:
            if trainer.val_check_batch is None:  # it validates by the clock
                steps_between = max(1, trainer.val_check_interval.total_seconds() / step_s)
            else:
                steps_between = trainer.val_check_batch / size.accumulate
            step_s += self.validation_s / steps_between
        days = total_steps * step_s / DAY
        lines = {
            "pilot": f"{len(steps)} steps measured on {size.world_size} x {name}",
            "batch": f"{size.batch_size} x {size.world_size} processes x {size.accumulate}",
            "memory": self._memory(device),
            "speed": f"{size.clips / fmean(seconds):.3g} clips a second; "
            f"a step took {fmean(seconds):.3g} s, from {min(seconds):.3g} to {max(seconds):.3g}",
            "waiting for data": f"{waiting:.1%} of the time{advice}",
            "validation": "none" if self.validation_s is None else f"{self.validation_s:.1f} s, with saving",
            "the run": f"{days:.3g} days ({24 * days:.3g} hours) for {total_steps:,} steps, "
            "without fitting the tracker's parts",
        }
        if device.type == "cuda":
            lines["cost"] = f"{days * size.world_size:.3g} GPU-days"
        return [f"{label:<18}{text}" for label, text in lines.items()]

    def _memory(self, device: torch.device) -> str:
        gib = {name: max(step[name] for step in self.steps) / 1024 for name in CURVES if name.endswith("_mb")}
        workers = f"{gib['memory/workers_mb']:.1f} GiB for its data workers"
        if device.type != "cuda":
            return f"{gib['speed/memory_mb']:.1f} GiB for a process at its peak, and {workers}"
        total = torch.cuda.get_device_properties(device).total_memory / 2**30
        on_host = f"on the host {gib['memory/process_mb']:.1f} GiB for a process, and {workers}"
        return f"{gib['speed/memory_mb']:.1f} of {total:.1f} GiB of a GPU at its peak; {on_host}"
