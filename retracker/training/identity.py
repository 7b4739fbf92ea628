"""What identifies a run, and which earlier run a command with ``resume=auto`` belongs to.

A command finds only a run with its own settings. To change those of a run, it must name the run's folder.
Where and how fast a run is trained is no such setting.
"""

import logging
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from itertools import count
from pathlib import Path
from typing import Any

import yaml
from omegaconf import DictConfig, OmegaConf

from retracker.checkpoint.files import newest_valid, steps_of
from retracker.checkpoint.pretrained import enumerate_names
from retracker.configuration import quoted, to_dict
from retracker.earlier_keys import migrated_run
from retracker.launch.folders import is_claimed
from retracker.media.files import entries, exists, write_text
from retracker.overrides import is_within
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
    """The directory of the newest run with this command's settings, beside the one that a new run would get.

    A run without a checkpoint counts while it is going on, so that its command is not started twice.
    Raises ValueError if that run has only damaged checkpoints: another one is not what was meant.
    """
    config = to_dict(cfg)
    with read_errors_explained():
        folders = [folder for folder in entries(Path(cfg.paths.output_dir).parent) if folder.is_dir()]
        runs = [EarlierRun(folder, config) for folder in folders]
        runs = [run for run in runs if run.config and (run.has_checkpoints or is_claimed(run.folder))]
        if not runs:
            return None
        nearest = min(runs, key=lambda run: run.distance)
        if nearest.changed:
            how = f"; to continue that one, add paths.output_dir={quoted(nearest.folder)}"
            log.warning(
                "resume=auto: no run has these settings, so a new one begins; the nearest differs in %s%s",
                enumerate_names(nearest.changed),
                "" if "seed" in nearest.changed else how,  # a run keeps its seed
            )
            return None
        if nearest.has_checkpoints and newest_valid(nearest.folder / "checkpoints") is None:
            raise ValueError(
                f"resume=auto: no checkpoint of {nearest.folder}, the run of this command, can be loaded; to "
                f"resume from another one use resume=<path>, else resume=null, or move {nearest.folder} away"
            )
    return nearest.folder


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
    def of_trainer(self) -> set[str]:
        """The keys of ``trainer`` that differ, such as ``max_steps`` and ``devices``."""
        before, after = (self.config or {}).get("trainer", {}), self.wanted["trainer"]
        return {key for key in {*before, *after} if before.get(key) != after.get(key)}

    @property
    def distance(self) -> tuple[float, ...]:
        """Of runs with equal settings, a brief trial must not pass for the one whose command is repeated."""
        return len(self.changed), len(self.of_trainer), -self.last_active

    @property
    def last_active(self) -> float:
        """In s since 1970. The record is preferred because copying changes the times of files."""
        if self.record:
            start = self.record["starts"][-1]
            return datetime.fromisoformat(start["ended"] or start["started"]).timestamp()
        return max((path.stat().st_mtime for path in self.folder.glob("checkpoints/*.ckpt*")), default=0.0)

    def has_step_left(self, checkpoint: Path) -> bool:
        """Whether the present command would train the network further, if it went on from ``checkpoint``."""
        steps = steps_of(checkpoint)
        if self.record is not None and self.record["status"] == "finished":
            steps = self.record["steps"]
            if steps < self.record["planned_steps"] and not {"max_time", "max_steps"} & self.of_trainer:
                return False  # its time is up
        return not 0 <= self.wanted["trainer"]["max_steps"] <= steps


def changed_settings(before: Mapping, after: Mapping) -> dict[str, list]:
    """The differences of two configurations that make for other weights, as {key: [before, after]}."""
    ignored = list(CIRCUMSTANCES)
    if after.get("global_batch") or after.get("target_batch"):
        ignored.append("data.batch_size")  # a step has the same clips with any
    changed = changes(with_folders_by_key(before), with_folders_by_key(after))
    if changed.get("trainer.precision") == ["bf16-mixed", "auto"]:  # what auto is wherever bf16 can run well
        del changed["trainer.precision"]
    return {
        key: values
        for key, values in changed.items()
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
    if run.has_step_left(resume):
        return
    are_parts_due = run.record is not None and lacks_tracker(run.record, run.folder)
    settled = ("module", "ckpt") if are_parts_due else ("module", "ckpt", "data")
    for key, (before, after) in run.changed.items():
        is_meant = key in stated or not is_incidental(key, before, after)
        if is_meant and any(is_within(key, section) for section in settled):
            raise ValueError(f"{key}={after}: the run in {run.folder} has ended with {before}; {remedy}")


def is_incidental(key: str, before: object, after: object) -> bool:
    """Whether a change that nobody typed may come from elsewhere than an edit of the experiment's yaml.

    A key that only one side has may be another release's. The schedule follows the steps, the batch the GPUs.
    """
    return None in (before, after) or any(is_within(key, each) for each in (SCHEDULE, "data.batch_size"))


def read_config(folder: Path) -> Mapping | None:
    """The configuration with which a run began; None if it is missing or damaged."""
    if not exists(folder / CONFIG):
        return None
    try:
        config = OmegaConf.to_container(OmegaConf.load(folder / CONFIG))
    except yaml.YAMLError, UnicodeError:
        return None
    return migrated_run(config) if isinstance(config, Mapping) and config else None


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
