"""python -m retracker.eval benchmark=<name or all> ckpt=<path, packaged name or "untrained"> [key=value ...]

Scores a tracker (or, on pairs of images, a matcher) and baselines on a benchmark, prints one table beside
published numbers, and writes results.json, table.md, curves.png and pictures of the worst items. The same
command continues an interrupted run; torchrun shares it among processes.
"""

import sys

from retracker.__main__ import main as run_command_line

if __name__ == "__main__":  # which looks at the arguments before what is below is imported: seconds later
    sys.exit(run_command_line(["eval", *sys.argv[1:]]))

import contextlib
import hashlib
import io
import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import MappingProxyType, UnionType
from typing import Any, TypeVar

import cv2
import numpy as np
import torch
import torch.distributed as dist
from hydra.utils import get_class, instantiate
from omegaconf import DictConfig, ListConfig
from rich.console import Console

from retracker.benchmarks import protocol, report
from retracker.benchmarks.peer_nets import UNTRAINED
from retracker.benchmarks.protocol import Benchmark, NamedMethod, Results
from retracker.benchmarks.runner import Plan, Ranks, Store, collect, draw_worst, run, slug
from retracker.commands.methods import choices, methods_of, versions
from retracker.commands.shell import INTERRUPTED, progress_bar
from retracker.configuration import (
    EVERY,
    MISTAKES,
    compose_config,
    one_line,
    run_command,
    to_dict,
)
from retracker.inference.frames import check_probability
from retracker.media.files import write_text

TIMEOUT = timedelta(days=7)  # one process may have all the long videos
TABLE_WIDTH = 120  # columns, where standard output is a file
TYPES: Mapping[str, tuple[type | UnionType, str]] = MappingProxyType(
    {
        "ckpt": (str, "a path or a packaged name"),
        "booster": (str | None, "a path or null"),
        "data_root": (str, "a folder (./2024, if that is its name)"),
        "baselines": (ListConfig | None, "a list of names, or null for the usual ones"),
        "rotations": (ListConfig, "a list of quarter turns such as [0, 1, 2, 3]"),
        "threads": (int, "a whole number"),
        "visible_threshold": (float | int | None, "a number from 0 to 1, or null"),
        "match_threshold": (float | int | None, "a number from 0 to 1, or null"),
        "limit": (int | None, "a whole number or null"),
        "worst": (int, "a whole number"),
        "quick": (bool, "true or false"),
        "check_independence": (bool, "true or false"),
        "save_predictions": (bool, "true or false"),
        "overwrite": (bool, "true or false"),
        "outputs": (str, "a folder"),
    }
)
AT_LEAST = MappingProxyType({"threads": 1, "limit": 1, "worst": 0})
Done = TypeVar("Done")


def main(argv: Sequence[str] | None = None) -> int:
    """Evaluate as the overrides say; returns the exit code (2 after a user's mistake, told in one line)."""
    first = os.environ.get("RANK", "0") == "0"
    with contextlib.nullcontext() if first else contextlib.redirect_stderr(io.StringIO()):
        try:
            with all_ranks() as ranks:
                code = run_command(partial(command, ranks=ranks), argv)
                # torchrun kills all processes when one ends with an error: the first must have told its own.
                synchronised(ranks, lambda: None)
                return code
        except KeyboardInterrupt:
            sys.stderr.write("error: interrupted; the same command goes on from here\n")
            return INTERRUPTED


@contextlib.contextmanager
def all_ranks() -> Iterator[Ranks]:
    """The processes that torchrun started, connected over gloo; else this one."""
    if os.environ.get("WORLD_SIZE", "1") == "1":
        yield Ranks()
        return
    dist.init_process_group("gloo", timeout=TIMEOUT)
    try:
        yield Ranks(rank=dist.get_rank(), world_size=dist.get_world_size())
    finally:
        dist.destroy_process_group()


def synchronised(ranks: Ranks, work: Callable[[], Done]) -> Done:
    """Do this process's work and wait for the others; a user's mistake in one of them is raised in all."""
    error = None
    try:
        done = work()
    except MISTAKES as mistake:
        error = one_line(mistake)
    errors = [error] * ranks.world_size
    if ranks.world_size > 1:
        dist.all_gather_object(errors, error)
    for message in errors:
        if message is not None:
            raise ValueError(message)
    return done


def command(overrides: Sequence[str], ranks: Ranks) -> None:
    """One benchmark, or all that are found."""
    given = [override for override in overrides if override != EVERY]
    cfg = compose_config("eval", given)
    check_settings(cfg)
    for override in given if cfg.ckpt != UNTRAINED else ():
        key = override.lstrip("+~").partition("=")[0].rpartition("@")[2]
        if key.split(".")[0] == "model":
            raise ValueError(
                f"{override}: only ckpt={UNTRAINED} reads the model's settings, a checkpoint carries its own "
                "(visible_threshold=P and match_threshold=P take the place of its thresholds)"
            )
    if EVERY in overrides:
        evaluate_all(given, cfg, ranks)
    else:
        evaluate(cfg, ranks)


def check_settings(cfg: DictConfig) -> None:
    """Raise ValueError for a value of the wrong kind."""
    for key, (kind, expected) in TYPES.items():
        if not isinstance(cfg[key], kind) or (isinstance(cfg[key], bool) and kind is not bool):
            raise ValueError(f"{key}: expected {expected}, got {cfg[key]!r}")
    for key, least in AT_LEAST.items():
        if cfg[key] is not None and cfg[key] < least:
            raise ValueError(f"{key}: expected at least {least}, got {cfg[key]}")
    for key in report.THRESHOLDS:
        check_probability(key, cfg[key])
    if cfg.independence.videos < 1 or cfg.independence.points < 1:
        raise ValueError("independence: expected at least 1 video and 1 point")


def evaluate(cfg: DictConfig, ranks: Ranks) -> Results:
    """All methods on ``cfg.benchmark``: prints the table, writes the files, and returns the results.

    Raises ValueError or OSError for a user's mistake, such as an unknown baseline or a broken file.
    """

    def prepare() -> tuple[Benchmark, list[NamedMethod], Plan, Store]:
        torch.set_num_threads(cfg.threads)
        cv2.setNumThreads(cfg.threads)
        benchmark: Benchmark = instantiate(cfg.benchmark, _convert_="all")
        plan, methods = plan_of(cfg, benchmark), methods_of(cfg, benchmark)
        identity = identity_of(cfg, benchmark, methods)
        store = Store(directory_of(cfg, methods[-1], identity), keep_predictions=cfg.save_predictions)
        if ranks.first:
            store.claim(identity, overwrite=cfg.overwrite)
        return benchmark, methods, plan, store

    def gather() -> Results:
        results = collect(benchmark, methods, store, plan, versions())
        if ranks.first:
            publish(results, methods[-1], plan, store.directory, cfg.worst)
        return results

    benchmark, methods, plan, store = synchronised(ranks, prepare)
    title = benchmark.name + (f" (1 of {ranks.world_size} processes)" if ranks.world_size > 1 else "")
    with store, progress_bar(title, len(methods) * len(ranks.share(plan.indices))) as progress:
        synchronised(ranks, partial(run, benchmark, methods, store, plan, ranks, progress))
    return synchronised(ranks, gather)


def evaluate_all(overrides: Sequence[str], cfg: DictConfig, ranks: Ranks) -> None:
    """Every benchmark whose files exist, one after the other, and one table of all of them.

    Raises ValueError at the end if any failed.
    """
    configs, absent = synchronised(ranks, partial(configs_of_all, overrides, cfg))
    done, failed = [], {}
    for name, one in configs.items():
        try:
            done.append(evaluate(one, ranks))
        except MISTAKES as error:
            failed[name] = one_line(error)
    if ranks.first:
        publish_overview(done, cfg)
        for name, needs in absent.items():
            sys.stdout.write(f"{name}: not in {cfg.data_root} ({' or '.join(needs)})\n")
        for name, mistake in failed.items():
            sys.stderr.write(f"{name}: {mistake}\n")
    if failed:
        raise ValueError(f"{', '.join(failed)}: could not be evaluated, see above")


def configs_of_all(
    overrides: Sequence[str], common: DictConfig
) -> tuple[dict[str, DictConfig], dict[str, list[str]]]:
    """The configuration of each benchmark whose files exist, and which files the others lack."""
    known = {kind: choices(kind) for kind in ("tracker", "matcher")}
    for name in common.baselines or ():
        if not any(name in names for names in known.values()):
            there = "; ".join(f"{kind}s: {', '.join(names)}" for kind, names in known.items())
            raise ValueError(f"baselines: there is no {name!r}; there are {there}")
    configs, absent = {}, {}
    for name in choices("benchmark"):
        cfg = compose_config("eval", [*overrides, f"benchmark={name}"])
        needs = cfg.benchmark.get("needs")  # what is rendered needs none
        if needs and not protocol.found(cfg.data_root, needs):
            absent[name] = list(needs)
            continue
        if common.paths.output_dir is not None:
            cfg.paths.output_dir = f"{common.paths.output_dir}/{name}"
        kind = getattr(get_class(cfg.benchmark._target_), "kind")  # noqa: B009
        if cfg.baselines:  # those of its kind, or else the usual ones
            cfg.baselines = [baseline for baseline in cfg.baselines if baseline in known[kind]] or None
        if kind == "matcher":  # these are for videos
            cfg.rotations, cfg.check_independence = [0], False
        configs[name] = cfg
    return configs, absent


def plan_of(cfg: DictConfig, benchmark: Benchmark) -> Plan:
    """Which items are evaluated, and on which of them independence is checked; both spread evenly."""

    def spread(indices: Sequence[int], count: int) -> list[int]:
        places = np.linspace(0, len(indices) - 1, min(count, len(indices))).round().astype(int)
        return [indices[place] for place in places]

    if not len(benchmark):
        raise ValueError(f"{benchmark.name}: has no item to evaluate")
    indices = spread(range(len(benchmark)), cfg.limit or len(benchmark))
    if not cfg.check_independence:
        return Plan(indices=indices)
    if benchmark.kind != "tracker":
        raise ValueError(f"check_independence: {benchmark.name} has no queries that could depend on others")
    alone = spread(indices, cfg.independence.videos)
    return Plan(indices=indices, alone=alone, points_alone=cfg.independence.points)


def identity_of(cfg: DictConfig, benchmark: Benchmark, methods: Sequence[NamedMethod]) -> dict[str, Any]:
    """Everything that the record of an item depends on."""
    settings = to_dict(cfg.benchmark)
    if "root" in settings and "://" not in settings["root"]:
        settings["root"] = os.path.abspath(settings["root"])
    return {
        "benchmark": settings,
        "protocol": dict(benchmark.protocol),
        "items": len(benchmark),
        "files": protocol.identities(cfg.data_root, settings["needs"]) if "needs" in settings else [],
        "threads": cfg.threads,
        "contestants": {method.name: dict(method.settings) for method in methods},
        "versions": versions(),
    }


def directory_of(cfg: DictConfig, chosen: NamedMethod, identity: dict[str, Any]) -> Path:
    """The folder of results: as given, or named after all that the chosen method's results depend on.

    So baselines may be added later.
    """
    if cfg.paths.output_dir is not None:
        return Path(cfg.paths.output_dir)
    name = Path(cfg.ckpt).stem if "ckpt" in chosen.settings else chosen.name
    return Path(cfg.outputs) / cfg.name / with_digest(name, identity | {"contestants": dict(chosen.settings)})


def with_digest(name: str, content: Any) -> str:
    """A file name that differs with the content."""
    digest = hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
    return f"{slug(name)}-{digest[:10]}"


def publish(results: Results, chosen: NamedMethod, plan: Plan, directory: Path, worst: int) -> None:
    """Print the table, write results.json, table.md, curves.png and timing.json, and draw the worst items."""
    published = report.load_published()
    terminal().print(report.table_of(results, published))  # first: it is seen even if nothing can be written
    speeds = {result.name: {"per_second": result.per_second} for result in results.methods}
    write_text(directory / "results.json", json.dumps(protocol.as_json(results), indent=1) + "\n")
    write_text(directory / "table.md", report.markdown_of(results, published))
    write_text(directory / "timing.json", json.dumps(speeds) + "\n")
    if results.benchmark.curves:
        report.write_benchmark_curves(results, directory / "curves.png")
    sys.stdout.write(f"{directory / 'results.json'}\n")
    if worst:
        scores = results.methods[-1].scores
        for path in draw_worst(results.benchmark, chosen, plan, scores, worst, directory / "worst"):
            sys.stdout.write(f"{path}\n")


def publish_overview(done: Sequence[Results], cfg: DictConfig) -> None:
    """Print and write the one table of all benchmarks."""
    if not done:
        return
    if cfg.paths.output_dir is not None:
        directory = Path(cfg.paths.output_dir)
    else:
        settings = to_dict(cfg)
        del settings["paths"]  # which has the time
        directory = Path(cfg.outputs) / "eval_all" / with_digest(Path(cfg.ckpt).stem, settings)
    table, markdown = report.overview_of(done, report.load_published())
    terminal().print(table)
    write_text(directory / "overview.md", markdown)
    sys.stdout.write(f"{directory / 'overview.md'}\n")


def terminal() -> Console:
    """Standard output, of a width that the table fits in."""
    return Console(width=None if sys.stdout.isatty() else TABLE_WIDTH)
