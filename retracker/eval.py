"""python -m retracker.eval benchmark=<name or all> ckpt=<path, packaged name or "untrained"> [key=value ...]

Scores a tracker (or, on pairs of images, a matcher) and baselines on a benchmark, prints one table beside
published numbers, and writes results.json, table.md, curves.png and pictures of the worst items. The same
command continues an interrupted run; torchrun shares it among processes.
"""

import sys

from retracker.__main__ import main as run_command_line

if __name__ == "__main__":  # it checks the arguments first: the imports below take seconds
    sys.exit(run_command_line(["eval", *sys.argv[1:]]))

import hashlib
import io
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, suppress
from datetime import timedelta
from pathlib import Path
from types import MappingProxyType, UnionType
from typing import Any

import cv2
import numpy as np
import torch
import torch.distributed as dist
from hydra.utils import get_class, instantiate
from omegaconf import DictConfig, ListConfig
from rich.console import Console

from retracker.benchmarks import report
from retracker.benchmarks.code_versions import versions, versions_of_targets
from retracker.benchmarks.diagnosis import write_diagnosis
from retracker.benchmarks.gaps import GAPS, NO_GAP, GapBenchmark
from retracker.benchmarks.methods import choices, methods_of
from retracker.benchmarks.peer_nets import UNTRAINED
from retracker.benchmarks.protocol import Benchmark, find_files
from retracker.benchmarks.runner import Evaluation, slug
from retracker.checkpoint.pretrained import caching_in
from retracker.configuration import EVERY, MISTAKES, compose_config, one_line, run_command, to_dict
from retracker.data.storage import Storage
from retracker.media.files import write_text
from retracker.progress import progress_bar
from retracker.shell import INTERRUPTED, say
from retracker.stages.config import TrackingConfig
from retracker.tracking.checks import check_probability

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
        "diagnose": (bool, "true or false"),
        "save_predictions": (bool, "true or false"),
        "overwrite": (bool, "true or false"),
        "outputs": (str, "a folder"),
    }
)
AT_LEAST = MappingProxyType({"threads": 1, "limit": 1, "worst": 0})


def main(argv: Sequence[str] | None = None) -> int:
    """Evaluate as the overrides say; returns the exit code (2 after a user's mistake, told in one line)."""
    with ExitStack() as stack:
        if os.environ.get("RANK", "0") != "0":
            stack.enter_context(redirect_stderr(io.StringIO()))
        try:
            if os.environ.get("WORLD_SIZE", "1") != "1":
                dist.init_process_group("gloo", timeout=TIMEOUT)
                stack.callback(dist.destroy_process_group)
            # torchrun kills all processes when one fails, so all wait until the first has printed its error.
            with synchronised():
                return run_command(command, argv)
        except KeyboardInterrupt:
            sys.stderr.write("error: interrupted; the same command goes on from here\n")
            return INTERRUPTED


def rank_and_world_size() -> tuple[int, int]:
    """This process's number among those that torchrun started, and how many they are."""
    return (dist.get_rank(), dist.get_world_size()) if dist.is_initialized() else (0, 1)


@contextmanager
def synchronised() -> Iterator[None]:
    """Wait for all processes at the end of the block; a user's mistake in one of them is raised in all."""
    errors: list[str | None] = [None] * rank_and_world_size()[1]
    try:
        yield
    except MISTAKES as mistake:
        errors[0] = one_line(mistake)
    if len(errors) > 1:
        dist.all_gather_object(errors, errors[0])
    for error in errors:
        if error is not None:
            raise ValueError(error)


def command(overrides: Sequence[str]) -> None:
    """One benchmark, or all that are found."""
    given = [override for override in overrides if override != EVERY]
    cfg = compose_config("eval", given, strict=True)
    check_settings(cfg)
    for override in given if cfg.ckpt != UNTRAINED else ():
        key = override.lstrip("+~").partition("=")[0].rpartition("@")[2]
        if key.split(".")[0] == "model":
            raise ValueError(
                f"{override}: only ckpt={UNTRAINED} reads the model's settings, a checkpoint carries its own "
                "(visible_threshold=P and match_threshold=P take the place of its thresholds; "
                "tracking.STAGE.SETTING=VALUE overrides all others)"
            )
    with caching_in(Path(cfg.paths.cache_dir)):
        if EVERY in overrides:
            evaluate_all(given, cfg)
        else:
            evaluate(cfg)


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
    if cfg.gap not in (NO_GAP, *GAPS):
        *others, last = NO_GAP, *GAPS
        raise ValueError(f"gap: expected {', '.join(others)} or {last}, got {cfg.gap!r}")
    TrackingConfig().override(cfg.tracking)
    if cfg.independence.videos < 1 or cfg.independence.points < 1:
        raise ValueError("independence: expected at least 1 video and 1 point")


def evaluate(cfg: DictConfig) -> tuple[Benchmark, report.Results]:
    """All methods on ``cfg.benchmark``: prints the table, writes the files, and returns the results.

    Raises ValueError or OSError for a user's mistake, such as an unknown baseline or a broken file.
    """
    rank, world_size = rank_and_world_size()
    with ExitStack() as lock:
        with synchronised():
            evaluation = prepare(cfg)
            if rank == 0:
                lock.enter_context(evaluation.claim(overwrite=cfg.overwrite))
        title = evaluation.benchmark.name + (f" (1 of {world_size} processes)" if world_size > 1 else "")
        total = len(evaluation.methods) * len(evaluation.indices[rank::world_size])
        with progress_bar(title, total) as progress, synchronised():
            evaluation.run(rank, world_size, progress)
        with synchronised():
            results = [evaluation.result(method) for method in evaluation.methods]
            if rank == 0:
                write_results(evaluation, results, cfg.worst)
    return evaluation.benchmark, results


def prepare(cfg: DictConfig) -> Evaluation:
    """The evaluation that ``cfg`` describes."""
    torch.set_num_threads(cfg.threads)
    cv2.setNumThreads(cfg.threads)
    benchmark: Benchmark = instantiate(cfg.benchmark, _convert_="all")
    if not len(benchmark):
        raise ValueError(f"{benchmark.name}: has no item to evaluate")
    folder = cfg.name
    if cfg.gap != NO_GAP:
        benchmark = GapBenchmark(benchmark, cfg.gap)
        folder += f"_gap_{cfg.gap}"
    if cfg.check_independence and benchmark.kind != "tracker":
        raise ValueError(f"check_independence: {benchmark.name} has no queries that could depend on others")
    indices = _limited(benchmark, cfg.limit)
    checked = _spread(indices, cfg.independence.videos) if cfg.check_independence else []
    methods, settings = methods_of(cfg, benchmark), to_dict(cfg.benchmark)
    if "root" in settings and "://" not in settings["root"]:
        settings["root"] = os.path.abspath(settings["root"])
    identity = {
        "benchmark": settings,
        "protocol": benchmark.protocol,
        "items": len(benchmark),
        "files": file_identities(cfg.data_root, settings["needs"]) if "needs" in settings else [],
        "threads": cfg.threads,
        "contestants": {method.name: method.settings for method in methods},
        "versions": versions() | versions_of_targets(settings),
    }
    # The folder's name does not depend on the baselines, so that more can be added later.
    name = Path(cfg.ckpt).stem if "ckpt" in methods[-1].settings else methods[-1].name
    return Evaluation(
        benchmark=benchmark,
        methods=methods,
        directory=output_dir(cfg, folder, name, identity | {"contestants": methods[-1].settings}),
        indices=indices,
        points_alone=dict.fromkeys(checked, cfg.independence.points),
        keep_predictions=cfg.save_predictions,
        identity=identity,
        diagnose=cfg.diagnose,
    )


def _limited(benchmark: Benchmark, limit: int | None) -> list[int]:
    """The items of ``limit`` videos or pairs (or all), each in all its variants."""
    count = len(benchmark) // benchmark.variants
    chosen = _spread(range(count), limit or count)
    return [variant * count + index for variant in range(benchmark.variants) for index in chosen]


def _spread(indices: Sequence[int], count: int) -> list[int]:
    """``count`` of the indices (or all), spread evenly."""
    places = np.linspace(0, len(indices) - 1, min(count, len(indices))).round().astype(int)
    return [indices[place] for place in places]


def file_identities(root: str, patterns: Sequence[str]) -> list[str]:
    """Name, size and time of each matching file, to notice when it changes."""
    storage = Storage(root, None)
    identities = find_files(storage, patterns)
    for place, path in enumerate(identities):
        with suppress(ValueError):  # a folder has its name only
            identities[place] = storage.identity(path)
    return identities


def output_dir(cfg: DictConfig, parent: str, name: str, content: Any) -> Path:
    """``paths.output_dir``, or else a folder below ``outputs`` whose name has a digest of ``content``."""
    if cfg.paths.output_dir is not None:
        return Path(cfg.paths.output_dir)
    digest = hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
    return Path(cfg.outputs) / parent / f"{slug(name)}-{digest[:10]}"


def write_results(evaluation: Evaluation, results: report.Results, worst: int) -> None:
    """Print the table, write results.json, table.md, curves.png and timing.json, and draw the worst items."""
    benchmark, directory = evaluation.benchmark, evaluation.directory
    terminal().print(report.table_of(benchmark, results))  # first: it is seen even if nothing can be written
    markdown = report.markdown_of(benchmark, results)
    if evaluation.diagnose:
        table, causes = report.causes_table_of(results[-1])
        terminal().print(table)
        markdown += "\n" + causes
    speeds = {result.name: {"per_second": result.per_second} for result in results}
    write_text(directory / "results.json", json.dumps(evaluation.as_json(results), indent=1) + "\n")
    write_text(directory / "table.md", markdown)
    write_text(directory / "timing.json", json.dumps(speeds) + "\n")
    if benchmark.curves:
        report.write_benchmark_curves(benchmark, results, directory / "curves.png")
    say(str(directory / "results.json"))
    for path in evaluation.draw_worst(results[-1], worst) if worst else ():
        say(str(path))
    for path in write_diagnosis(evaluation, results[-1].diagnoses) if evaluation.diagnose else ():
        say(str(path))


def evaluate_all(overrides: Sequence[str], cfg: DictConfig) -> None:
    """Every benchmark whose files exist, one after the other, and one table of all of them.

    Raises ValueError at the end if any failed.
    """
    with synchronised():
        configs, absent = configs_of_all(overrides, cfg)
    done, failed = [], {}
    for name, one in configs.items():
        try:
            done.append(evaluate(one))
        except MISTAKES as error:
            failed[name] = one_line(error)
    if rank_and_world_size()[0] == 0:
        if done:
            settings = {key: value for key, value in to_dict(cfg).items() if key != "paths"}  # has a date
            if cfg.gap == NO_GAP:  # only a gap gives the folder another name
                del settings["gap"]
            path = output_dir(cfg, "eval_all", Path(cfg.ckpt).stem, settings) / "overview.md"
            table, markdown = report.overview_of(done)
            terminal().print(table)
            write_text(path, markdown)
            say(str(path))
        sys.stdout.writelines(absent)
        sys.stderr.writelines(f"{name}: {mistake}\n" for name, mistake in failed.items())
    if failed:
        raise ValueError(f"{', '.join(failed)}: could not be evaluated, see above")


def configs_of_all(overrides: Sequence[str], common: DictConfig) -> tuple[dict[str, DictConfig], list[str]]:
    """The configuration of each benchmark whose files exist, and a message for each other one."""
    known = {kind: choices(kind) for kind in ("tracker", "matcher")}
    _check_baselines(common.baselines or (), known)
    configs, absent = {}, []
    for name in choices("benchmark"):
        cfg = compose_config("eval", [*overrides, f"benchmark={name}"])
        kind = getattr(get_class(cfg.benchmark._target_), "kind")  # noqa: B009
        if kind == "matcher" and cfg.gap != NO_GAP:
            absent.append(f"{name}: has pairs of images, and only a video can have a gap\n")
            continue
        needs = cfg.benchmark.get("needs")  # rendered benchmarks need none
        if needs and not find_files(Storage(cfg.data_root, None), needs):
            absent.append(f"{name}: not in {cfg.data_root} ({' or '.join(needs)})\n")
            continue
        if common.paths.output_dir is not None:
            cfg.paths.output_dir = f"{common.paths.output_dir}/{name}"
        if cfg.baselines:  # those of its kind, or else the default ones
            cfg.baselines = [baseline for baseline in cfg.baselines if baseline in known[kind]] or None
        if kind == "matcher":  # these are for videos
            cfg.rotations, cfg.check_independence, cfg.diagnose = [0], False, False
        configs[name] = cfg
    return configs, absent


def _check_baselines(baselines: Sequence[str], known: Mapping[str, Sequence[str]]) -> None:
    """Raise ValueError for a name that is ``known`` for no kind of method."""
    for name in baselines:
        if not any(name in names for names in known.values()):
            there = "; ".join(f"{kind}s: {', '.join(names)}" for kind, names in known.items())
            raise ValueError(f"baselines: there is no {name!r}; there are {there}")


def terminal() -> Console:
    """Standard output, of a width that the table fits in."""
    return Console(width=None if sys.stdout.isatty() else TABLE_WIDTH)
