# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""``run.json``: the configuration, code and machine of each start of a run, and how it ended."""

import json
import logging
import os
import platform
import re
import shlex
import socket
import sys
import time
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from importlib.metadata import distributions
from pathlib import Path
from typing import cast

import pytorch_lightning as pl
import torch

from retracker.host import num_granted_cores, revision
from retracker.media.files import write_text
from retracker.training.clock import has_ended, is_preempted
from retracker.training.module import of_all_ranks, step_size
from retracker.training.summary import FORMAT, RECORD, read_record, write_summary

log = logging.getLogger(__name__)
UPDATE_S = 60  # between updates of the file: a killed run leaves the last one
MAX_SKIPPED = 1000  # skipped steps that are listed
LOST = "lost: the process was killed"
GIGABYTE = 1e9
JOB = (  # environment variables of schedulers
    *("SLURM_JOB_ID", "SLURM_RESTART_COUNT", "SLURM_JOB_NODELIST"),
    *("TORCHELASTIC_RUN_ID", "TORCHELASTIC_RESTART_COUNT"),
)


class RunRecord(pl.Callback):
    """Keep ``run.json`` in a run's directory, and write the summary when the run ends.

    Must come after the callback that saves checkpoints. A failed write does not stop the training.
    """

    def __init__(self, directory: str, config: dict) -> None:
        self.directory, self.config = Path(directory), config
        self._record: dict | None = None  # on rank 0, while it trains
        self._skipped_earlier: list[int] = []  # steps, in other starts
        self._written = 0.0

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        hosts = of_all_ranks(socket.gethostname(), trainer.world_size)
        if trainer.is_global_zero:
            start = describe_start(trainer) | {"hosts": sorted(set(hosts)), "hardware": hardware()}
            self._record = add_start(read_record(self.directory), self.config, start)
            self._skipped_earlier = cast(list[int], self._record["refused_steps"])
            self._write(trainer, self._record)

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        if self._record is not None and time.monotonic() - self._written > UPDATE_S:
            self._write(trainer, self._record)

    def on_train_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._end(trainer, "finished" if has_ended(trainer) else "stopped: before its last step")

    def on_exception(self, trainer, pl_module, exception) -> None:
        how = f"failed: {type(exception).__name__}: {' '.join(str(exception).split())}"
        interrupted = isinstance(exception, KeyboardInterrupt)
        self._end(trainer, "stopped: interrupted (Ctrl-C)" if interrupted else how)

    def _end(self, trainer: pl.Trainer, how: str) -> None:
        if self._record is None:
            return
        if how != "finished" and is_preempted(trainer):
            how = "stopped: by a signal"
        self._record["starts"][-1]["exit"] = how
        self._write(trainer, self._record)
        self._record = None
        try:
            for logger in trainer.loggers:
                logger.save()
            write_summary(self.directory)
        except (OSError, ValueError) as error:
            log.warning("no summary of this run: %s", error)

    def _write(self, trainer: pl.Trainer, record: dict) -> None:
        start = record["starts"][-1]
        start["last_step"], start["ended"] = trainer.global_step, now()
        record["status"] = "running" if start["exit"] is None else start["exit"].partition(":")[0]
        record["steps"], record["planned_steps"] = trainer.global_step, trainer.max_steps
        skipped = self._skipped_earlier + trainer.lightning_module.guard.skipped
        record["refused_steps"] = skipped[-MAX_SKIPPED:]
        record["total_clips"] = sum(
            one["clips_per_step"] * (one["last_step"] - one["first_step"]) for one in record["starts"]
        )
        self._written = time.monotonic()
        try:
            write_text(self.directory / RECORD, json.dumps(record, indent=1, default=str) + "\n")
        except OSError as error:
            log.warning("%s could not be written: %s", self.directory / RECORD, error)


def describe_start(trainer: pl.Trainer) -> dict[str, object]:
    return {
        "started": now(),
        "ended": None,
        "exit": None,
        "command": shlex.join([Path(sys.argv[0]).name, *sys.argv[1:]]),
        "folder": os.getcwd(),
        "pid": os.getpid(),
        **revision(Path(__file__).resolve()),
        "resumed_from": str(trainer.ckpt_path) if trainer.ckpt_path else None,
        "first_step": trainer.global_step,
        "last_step": trainer.global_step,
        "world_size": trainer.world_size,
        "num_nodes": trainer.num_nodes,
        "device": str(trainer.strategy.root_device),
        "precision": str(trainer.precision),
        "clips_per_step": step_size(trainer).clips,
        "job": {name: os.environ[name] for name in JOB if name in os.environ},
        "changed": {},
    }


def add_start(before: Mapping | None, config: Mapping, start: dict) -> dict[str, object]:
    """The record with one more start, which lists what has changed since the previous one."""
    current = {"config": config, "packages": packages()}
    starts = before["starts"] if before else []
    if before:
        starts[-1]["exit"] = starts[-1]["exit"] or LOST
        start["changed"] = {name: changes(before[name], current[name]) for name in current}
    return {
        "format": FORMAT,
        "name": config["name"],
        "seed": config["seed"],
        "starts": [*starts, start],
        "refused_steps": before["refused_steps"] if before else [],
        **current,
    }


def changes(before: object, after: object, name: str = "") -> dict[str, list]:
    """{"dotted.key": [before, after]} for each difference; None for a missing value."""
    if isinstance(before, Mapping) and isinstance(after, Mapping):
        found: dict[str, list] = {}
        for key in dict.fromkeys([*before, *after]):
            found |= changes(before.get(key), after.get(key), f"{name}.{key}".lstrip("."))
        return found
    return {} if before == after else {name: [before, after]}


def now() -> str:
    return datetime.now().astimezone().isoformat(timespec="seconds")


@cache
def packages() -> dict[str, str]:
    """The versions of Python, of CUDA's libraries and of every installed package."""
    built = {"python": platform.python_version(), "cuda": torch.version.cuda}
    if torch.cuda.is_available():
        built["cudnn"] = str(torch.backends.cudnn.version())
        built["nccl"] = ".".join(map(str, torch.cuda.nccl.version()))
    texts = [part.metadata for part in distributions()]  # parsed at each access
    found = {text["Name"]: text["Version"] for text in texts if text["Name"]}
    return {name: version for name, version in (built | dict(sorted(found.items()))).items() if version}


def hardware() -> dict[str, object]:
    """This machine: name, system, processor, usable cores and memory, GPUs and their driver."""
    gpus = [torch.cuda.get_device_properties(index) for index in range(torch.cuda.device_count())]
    total = first_match("/proc/meminfo", r"MemTotal:\s*(\d+) kB")
    limit = first_match("/sys/fs/cgroup/memory.max", r"(\d+)")  # of a container
    memory = ([1024 * int(total)] if total else []) + ([int(limit)] if limit else [])
    return {
        "host": socket.gethostname(),
        "system": platform.platform(),
        "cpu": first_match("/proc/cpuinfo", r"model name\s*:\s*(.+)") or platform.processor(),
        "cores": num_granted_cores(),
        "memory_gb": round(min(memory) / GIGABYTE, 1) if memory else None,
        "gpus": [{"name": gpu.name, "memory_gb": round(gpu.total_memory / GIGABYTE, 1)} for gpu in gpus],
        "driver": first_match("/proc/driver/nvidia/version", r"Kernel Module\s+(?:for \S+\s+)?(\S+)"),
    }


def first_match(file: str, pattern: str) -> str | None:
    """The first group of ``pattern`` in a file; None without a match or without the file."""
    try:
        found = re.search(pattern, Path(file).read_text())
    except OSError:
        return None
    return found[1].strip() if found else None
