"""What a line of run_a100.sh means on a machine; the script and tools/sweep.py both ask here.

``python -m retracker.commands.recipe NUM_GPUS NUM_WORKERS EXPERIMENT [override ...]`` prints the overrides
that go before the user's, one on each line. Most of them come from the key ``by_machine`` of the recipe.
"""

import os
import socket
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from omegaconf import DictConfig, ListConfig

from retracker.commands.sites import choose, sites
from retracker.configuration import compose_recipe, run_command


@dataclass(frozen=True, kw_only=True)
class Machine:
    """Where a run starts."""

    has_gpus: bool
    num_workers: int  # data workers of each process, if it has GPUs
    folder: Path  # the checkout, in which a relative data root lies


def run(words: Sequence[str]) -> None:
    num_gpus, num_workers, experiment, *overrides = words
    machine = Machine(has_gpus=int(num_gpus) > 0, num_workers=int(num_workers), folder=Path.cwd())
    sys.stdout.writelines(f"{word}\n" for word in leading_overrides(experiment, overrides, machine))


def leading_overrides(experiment: str, overrides: Sequence[str], machine: Machine) -> list[str]:
    """The recipe, the site, and what suits the machine. ``overrides`` are to follow them, and so win.

    Raises ValueError for an unknown site, and Hydra's error for an unknown experiment.
    """
    words = [f"+experiment={experiment}"]
    if experiment == "tracking" and machine.has_gpus:  # it stands for the recipe of its model
        experiment = "small" if "model=small" in overrides else "base"
        words = [f"+experiment={experiment}", "name=tracking"]

    named = _values("paths", overrides)
    environ = {"RETRACKER_SITE": named[-1]} if named else os.environ
    known = sites()
    site = choose(known, environ, socket.gethostname())
    if site != "default" and not named:
        words.append(f"paths={site}")

    cfg = compose_recipe(experiment, overrides)
    on_gpus = ["trainer=ddp", f"data.num_workers={machine.num_workers}"] if machine.has_gpus else []
    if not cfg.by_machine:
        return [*words, *on_gpus]
    if not isinstance(cfg.by_machine, DictConfig):
        raise ValueError(
            f"by_machine: expected false, or keys as in configs/train.yaml, got {cfg.by_machine}"
        )
    if not machine.has_gpus:
        return [*words, *_checked(cfg.by_machine.without_gpu)]
    words += [*_checked(cfg.by_machine.with_gpus), *on_gpus]
    if _values("data", overrides):
        return words
    if _has_data(overrides, str(known[site].paths.data_root), machine.folder):
        return [*words, *_checked(cfg.by_machine.with_data)]
    return [*words, *_checked(cfg.by_machine.without_data)]


def _values(key: str, overrides: Sequence[str]) -> list[str]:
    return [word.removeprefix(f"{key}=") for word in overrides if word.startswith(f"{key}=")]


def _has_data(overrides: Sequence[str], site_root: str, folder: Path) -> bool:
    """A root that the user names counts even if it is missing, so that the checks say so."""
    is_named = bool(_values("data_root", overrides) or os.environ.get("RETRACKER_DATA"))
    return is_named or "://" in site_root or os.path.isdir(folder / site_root)


def _checked(words: object) -> list[str]:
    if not isinstance(words, ListConfig) or not all(isinstance(word, str) for word in words):
        raise ValueError(f"by_machine: expected lists of overrides, such as [model=base], got {words}")
    return list(words)


if __name__ == "__main__":
    sys.exit(run_command(run))
