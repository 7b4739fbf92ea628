"""What identifies a run, and which earlier run a command with ``resume=auto`` belongs to.

A run is its name, its seed and its network. Its other settings may change when it is resumed, and so they
only tell it from other runs of that name, seed and network. Where and how fast it is trained tells nothing.
"""

import logging
import os
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from itertools import count
from pathlib import Path
from typing import Any

import yaml
from omegaconf import DictConfig, OmegaConf

from retracker.checkpoint import same_net
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.files import newest_valid, steps_of
from retracker.checkpoint.pretrained import enumerate_names, read_torch
from retracker.checkpoint.settings import config_to_train
from retracker.configuration import quoted, to_dict
from retracker.launch import processes
from retracker.media.files import entries, exists, write_text
from retracker.overrides import is_within
from retracker.targets import with_current_targets
from retracker.training.resume import read_errors_explained
from retracker.training.run_record import changes
from retracker.training.summary import lacks_tracker, read_record

log = logging.getLogger(__name__)
CONFIG = "config.yaml"  # in a run's directory: the configuration with which it began
# Keys that do not decide what the network learns in a step, but for rounding.
CIRCUMSTANCES = (
    *("name", "resume", "paths", "data_root", "cache", "cache_tokens", "check_backbone", "pilot_minutes"),
    *("compile", "attention", "recompute", "by_memory", "gpu_memory_gb", "data.num_workers"),
    *("data.fixed_points", "trainer", "callbacks", "logger", "data.val", "labelled_videos"),
    *("finish", "part", "part_limit", "selection", "tracking.settings", "tracking.borrowed"),
)
DECISIVE_OF_TRAINER = ("trainer.gradient_clip_val", "trainer.accumulate_grad_batches", "trainer.precision")
SCHEDULE = "module.optimisation.schedule"
FOLDERS = ("data_root", "paths.output_dir", "paths.cache_dir")  # they may move, and other keys repeat them


def run_to_resume(cfg: DictConfig) -> Path | None:
    """The directory of this command's earlier run; None if there is none, or the user chose a directory.

    It is the newest run with these settings. Without one, the command changes the nearest run: the one that
    differs only in keys in which all others differ, too. Raises ValueError if no run is the nearest, or if
    that run has only damaged checkpoints: another one is not what was meant.
    """
    output = Path(cfg.paths.output_dir)
    if output.name != cfg.paths.date:
        return None
    with read_errors_explained():
        runs = runs_like(to_dict(cfg), output.parent)
        nearest = next(runs, None)
        if nearest is None or not nearest.has_checkpoints:
            return None
        if nearest.changed:
            rivals = [nearest, *(run for run in runs if nearest.is_no_nearer_than(run))]
            if all(run.has_ended for run in rivals):
                nearest.pass_over(f"it has ended, and differs in {enumerate_names(nearest.changed)}")
                return None
            check_single(rivals)
            keys = enumerate_names(nearest.changed)
            log.warning(
                "resume=auto: no run has these settings: %s goes on with other %s", nearest.folder, keys
            )
        if nearest.checkpoint is None:
            raise ValueError(
                f"resume=auto: no checkpoint of {nearest.folder}, the run of this command, can be loaded; to "
                f"resume from another one use resume=<path>, else resume=null, or move {nearest.folder} away"
            )
    return nearest.folder


def runs_like(config: Mapping, parent: Path) -> Iterator[EarlierRun]:
    """The runs of this seed, network and starting weights, the nearest first.

    One without checkpoints counts only if it has these very settings: the command then begins it again.
    """
    runs = [EarlierRun(folder, config) for folder in entries(parent) if folder.is_dir()]
    runs = [run for run in runs if run.has_checkpoints or (run.config and not run.changed)]
    for run in sorted(runs, key=lambda run: run.distance):
        if "seed" in run.changed:
            run.pass_over(f"it has the seed {run.changed['seed'][0]}")
        elif all(run.changed.get("ckpt", [None])):
            run.pass_over(f"it began with the weights {run.changed['ckpt'][0]}")
        elif run.changed and run.is_trained_by_another_command():
            run.pass_over("it has other settings, and is still being trained")
        elif keys := run.network_differences():
            run.pass_over(f"the model differs from it in {enumerate_names(keys)}")
        else:
            yield run


def check_single(rivals: list[EarlierRun]) -> None:
    if len(rivals) > 1:
        named = enumerate_names(f"{run.folder} (in {enumerate_names(run.changed)})" for run in rivals)
        raise ValueError(
            f"resume=auto: no run has these settings, and several differ from them: {named}; name the one to "
            f"continue, as in paths.output_dir={quoted(rivals[0].folder)}, or begin another with resume=null"
        )


@dataclass(frozen=True)
class EarlierRun:
    """A run's directory, beside the configuration of the present command."""

    folder: Path
    wanted: Mapping

    @cached_property
    def record(self) -> dict | None:
        return read_record(self.folder)

    @cached_property
    def config(self) -> Mapping | None:
        """That of its last start."""
        return self.record["config"] if self.record else read_config(self.folder)

    @cached_property
    def changed(self) -> dict[str, list]:
        return changed_settings(self.config, self.wanted) if self.config else {}

    @cached_property
    def has_checkpoints(self) -> bool:
        return bool(entries(self.folder / "checkpoints", "*.ckpt*"))

    @cached_property
    def checkpoint(self) -> Path | None:
        return newest_valid(self.folder / "checkpoints")

    @property
    def has_ended(self) -> bool:
        """Whether the present command would find nothing left to do in it."""
        if self.record is None or self.record["status"] != "finished":
            return False
        steps, limit = self.record["steps"], self.wanted["trainer"]["max_steps"]
        is_out_of_time = (
            steps < self.record["planned_steps"] and not {"max_time", "max_steps"} & self.of_trainer
        )
        return (0 <= limit <= steps or is_out_of_time) and not lacks_tracker(self.record, self.folder)

    @cached_property
    def of_trainer(self) -> set[str]:
        """The keys of ``trainer`` that differ, such as ``max_steps`` and ``devices``."""
        before, after = (self.config or {}).get("trainer", {}), self.wanted["trainer"]
        return {key for key in {*before, *after} if before.get(key) != after.get(key)}

    @property
    def distance(self) -> tuple[float, ...]:
        """Of runs with equal settings, a brief trial must not pass for the one whose command is repeated."""
        return len(self.changed), not self.has_checkpoints, len(self.of_trainer), -self.last_active

    def is_trained_by_another_command(self) -> bool:
        """As far as this host can tell. The ranks of one run all have the same command."""
        alive = (each for each in processes.records(self.folder) if each.state == processes.ALIVE)
        commands = {each.command for each in alive if each.role == processes.TRAIN}
        return bool(
            commands and commands - {processes.ProcessRecord.of(processes.TRAIN, os.getpid()).command}
        )

    @property
    def last_active(self) -> float:
        """In s since 1970. The record is preferred because copying changes the times of files."""
        if self.record:
            start = self.record["starts"][-1]
            return datetime.fromisoformat(start["ended"] or start["started"]).timestamp()
        return max((path.stat().st_mtime for path in self.folder.glob("checkpoints/*.ckpt*")), default=0.0)

    def is_no_nearer_than(self, other: EarlierRun) -> bool:
        """Whether the command could as well mean a run that has other settings than this one."""
        return self.changed != other.changed and not self.changed.keys() < other.changed.keys()

    def network_differences(self) -> list[str]:
        if self.checkpoint is None:
            return []
        kept: Any = read_torch(self.checkpoint, mmap=True)
        stored = kept.get("net_config", {})
        config = config_to_train(self.wanted["model"], stored)
        return [] if same_net(config, stored) else [str(each) for each in differences(config, stored)]

    def pass_over(self, reason: str) -> None:
        if self.has_checkpoints:
            log.warning("resume=auto: passed over %s, since %s", self.folder, reason)


def changed_settings(before: Mapping, after: Mapping) -> dict[str, list]:
    """The differences of two configurations that make for other weights, as {key: [before, after]}."""
    ignored = list(CIRCUMSTANCES)
    if after.get("global_batch") or after.get("target_batch"):
        ignored.append("data.batch_size")  # a step has the same clips with any
    return {
        key: values
        for key, values in changes(with_folders_by_key(before), with_folders_by_key(after)).items()
        if key in DECISIVE_OF_TRAINER or not any(is_within(key, section) for section in ignored)
    }


def with_folders_by_key(config: Mapping) -> Mapping:
    """A configuration in which a path below one of ``FOLDERS`` begins with that key, as it does in yaml."""
    folders = {}
    for key in FOLDERS:
        section, _, name = key.rpartition(".")
        if folder := (config.get(section, {}) if section else config).get(name):
            folders[key] = str(folder)
    inner_first = sorted(folders, key=lambda key: -len(folders[key]))

    def convert(value: object) -> Any:
        if isinstance(value, Mapping):
            return {key: convert(inner) for key, inner in value.items()}
        if isinstance(value, list):
            return [convert(inner) for inner in value]
        for key in inner_first if isinstance(value, str) else ():
            if f"{value}/".startswith(f"{folders[key]}/"):
                return f"${{{key}}}{str(value).removeprefix(folders[key])}"
        return value

    return convert(config)


def check_own_run(cfg: DictConfig, resume: Path, stated: Collection[str]) -> None:
    """Raise ValueError if the directory in which a command would go on from ``resume`` is another run's."""
    run = EarlierRun(Path(cfg.paths.output_dir), to_dict(cfg))
    if not run.has_checkpoints:
        return
    remedy = "another run needs another folder: paths.output_dir=<folder>, or another name for its job"
    if "seed" in run.changed:
        before, after = run.changed["seed"]
        raise ValueError(f"seed={after}: the run in {run.folder} has seed={before}; {remedy}")
    has_no_step_left = 0 <= cfg.trainer.max_steps <= steps_of(resume)
    for key, (before, after) in run.changed.items():
        is_lost = has_no_step_left and key in stated and is_within(key, "module")
        if is_lost or (run.has_ended and is_another_experiment(key, before, after)):
            raise ValueError(f"{key}={after}: the run in {run.folder} has ended with {before}; {remedy}")


def is_another_experiment(key: str, before: object, after: object) -> bool:
    """Whether a change, typed or made in yaml, asks for other weights than those of a run that has ended.

    A key that only one side has may be another release's. Legs change the schedule, and GPUs the batch.
    """
    is_learnt = any(is_within(key, section) for section in ("module", "data", "ckpt"))
    is_incidental = any(is_within(key, section) for section in (SCHEDULE, "data.batch_size"))
    return is_learnt and not is_incidental and None not in (before, after)


def read_config(folder: Path) -> Mapping | None:
    """The configuration with which a run began; None if it is missing or damaged."""
    if not exists(folder / CONFIG):
        return None
    try:
        config = OmegaConf.to_container(OmegaConf.load(folder / CONFIG))
    except yaml.YAMLError, UnicodeError:
        return None
    return with_current_targets(config) if isinstance(config, Mapping) and config else None


def store_config(cfg: DictConfig, folder: Path, *, is_fresh: bool) -> None:
    """Write the configuration with which a run begins. Later changes go into its record.

    That of an earlier attempt, which left no checkpoint, is kept under a number.
    """
    path, text = folder / CONFIG, OmegaConf.to_yaml(cfg)
    if path.exists():
        if not is_fresh or path.read_bytes() == text.encode():
            return
        numbered = (path.with_stem(f"{path.stem}.{number}") for number in count(1))
        path.rename(next(each for each in numbered if not each.exists()))
    write_text(path, text)
