"""Run methods over the items of a benchmark: in parallel, resumable, and with the same result each time."""

import errno
import fcntl
import json
import math
import re
import shutil
import textwrap
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import IO, Any, cast

import cv2
import numpy as np
import torch

from retracker.benchmarks.protocol import (
    ALL,
    Benchmark,
    Independence,
    MethodResult,
    NamedMethod,
    Results,
    Scores,
    summarise_groups,
)
from retracker.benchmarks.tracking import TrackBenchmark
from retracker.media.files import write_npz, write_text

SEED = 0  # before every answer and every score, so that none depends on another
LONGEST_NAME = 80  # characters of an item's name in a file's name


@dataclass(frozen=True, kw_only=True)
class Plan:
    """Which items are evaluated."""

    indices: Sequence[int]
    alone: Sequence[int] = ()  # of those, where some points are also tracked one by one
    points_alone: int = 0  # how many of each


@dataclass(frozen=True, kw_only=True)
class Ranks:
    """This process among all that share the evaluation, as torchrun starts them."""

    rank: int = 0
    world_size: int = 1

    @property
    def first(self) -> bool:
        """Whether this process prints and gathers."""
        return self.rank == 0

    def share(self, indices: Sequence[int]) -> Sequence[int]:
        """This process's items; each item is in exactly one share."""
        return indices[self.rank :: self.world_size]


@dataclass(frozen=True)
class ItemRecord:
    """One method on one item."""

    item: str
    scores: Scores
    independence_error: float = 0.0  # px at 256 x 256 that points moved when tracked alone
    points_alone: int = 0  # how many were


class Store:
    """The folder of one run, from which an interrupted run continues.

    run.json                        what is evaluated, with which methods, code and versions
    .lock                           held while a run writes here
    items/<method>/00042.json       the record of one item
    predictions/<method>/....npz    answers, if they are to be kept
    timing/rank0.jsonl              the only part that differs between two equal runs
    """

    def __init__(self, directory: Path, *, keep_predictions: bool) -> None:
        self.directory, self.keep_predictions = directory, keep_predictions
        self._lock: IO | None = None

    def __enter__(self) -> "Store":
        return self

    def __exit__(self, *_: object) -> None:
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def claim(self, identity: Mapping[str, Any], *, overwrite: bool) -> None:
        """Reserve the folder for this run and keep the records of an equal one.

        Other methods may have been evaluated there, as scores do not depend on them. Raises ValueError if
        another run is writing, or wrote other results that may not be overwritten.
        """
        self._hold()
        path = self.directory / "run.json"
        wanted, there = json.loads(json.dumps(identity)), _read_json(path)
        if path.exists() and not overwrite:
            there, methods = there or {}, wanted.get("contestants", {})
            wanted["contestants"] = there.get("contestants", {}) | methods
            there["contestants"] = methods | there.get("contestants", {})
            if there != wanted:
                raise ValueError(
                    f"{self.directory}: holds the results of another evaluation "
                    f"({_difference(there, wanted)}); give another paths.output_dir, or overwrite=true"
                )
        if overwrite:
            for name in ("items", "predictions", "timing", "worst"):
                shutil.rmtree(self.directory / name, ignore_errors=True)
        for unfinished in self.directory.rglob(".*.partial*"):  # of a run that was killed
            unfinished.unlink(missing_ok=True)
        write_text(path, json.dumps(wanted, indent=2) + "\n")

    def _hold(self) -> None:
        """Lock the folder until this context is left or the process ends."""
        self.directory.mkdir(parents=True, exist_ok=True)
        lock = (self.directory / ".lock").open("w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            if error.errno in (errno.EWOULDBLOCK, errno.EACCES):  # else a file system without locks
                lock.close()
                raise ValueError(f"{self.directory}: another run is writing here; wait for its end") from None
        self._lock = lock

    def record(self, method: str, index: int) -> ItemRecord | None:
        """The record of an item; None if it, or a prediction that is to be kept, is missing or damaged."""
        stored = _read_json(self._item(method, index))
        if stored is None or (
            self.keep_predictions and not self._prediction(method, index, stored["item"]).exists()
        ):
            return None
        return ItemRecord(**stored)

    def keep(self, method: str, index: int, record: ItemRecord, arrays: Mapping[str, np.ndarray]) -> None:
        """Write the record of an item, after its prediction."""
        if self.keep_predictions:
            write_npz(self._prediction(method, index, record.item), **arrays)
        write_text(self._item(method, index), json.dumps(asdict(record), indent=1) + "\n")

    def add_time(self, rank: int, method: str, size: int, seconds: float) -> None:
        """Note how long an answer took."""
        path = self.directory / "timing" / f"rank{rank}.jsonl"
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            file.write(json.dumps({"contestant": method, "size": size, "seconds": seconds}) + "\n")

    def per_second(self, method: str) -> float | None:
        """Frames (or pairs) per second over all answers; None if none was timed."""
        size, seconds = 0, 0.0
        for path in (self.directory / "timing").glob("rank*.jsonl"):
            for line in path.read_text().splitlines():
                with suppress(json.JSONDecodeError):  # cut short as the process was killed
                    timed = json.loads(line)
                    if timed["contestant"] == method:
                        size, seconds = size + timed["size"], seconds + timed["seconds"]
        return size / seconds if seconds else None

    def _item(self, method: str, index: int) -> Path:
        return self.directory / "items" / slug(method) / f"{index:05d}.json"

    def _prediction(self, method: str, index: int, item: str) -> Path:
        return self.directory / "predictions" / slug(method) / f"{index:05d}_{slug(item)}.npz"


def run(
    benchmark: Benchmark,
    methods: Sequence[NamedMethod],
    store: Store,
    plan: Plan,
    ranks: Ranks,
    progress: Callable[[], None],
) -> None:
    """Evaluate this process's share, except for items that the store has; call ``progress`` after each.

    Raises what reading an item raises, and ValueError for a malformed answer.
    """
    for index in ranks.share(plan.indices):
        item = None
        points_alone = plan.points_alone if index in plan.alone else 0
        for method in methods:
            record = store.record(method.name, index)
            if record is None or (points_alone and record.points_alone != points_alone):
                item = benchmark.read(index) if item is None else item
                start = time.perf_counter()
                answer = answer_of(benchmark, method, item)
                seconds = time.perf_counter() - start
                seed_all()
                scores, moved = benchmark.score(item, answer), 0.0
                if points_alone:
                    again, tracks = partial(answer_of, benchmark, method), cast(TrackBenchmark, benchmark)
                    moved = tracks.independence_error(again, item, answer, points_alone)
                record = ItemRecord(benchmark.items[index], scores, moved, points_alone)
                arrays = benchmark.arrays(item, answer) if store.keep_predictions else {}
                store.keep(method.name, index, record, arrays)
                store.add_time(ranks.rank, method.name, benchmark.size(item), seconds)
            progress()


def answer_of(benchmark: Benchmark, method: NamedMethod, item: Any) -> Any:
    """A method's answer: the same however often it is asked, also if it draws random numbers."""
    seed_all()
    return benchmark.run_method(method.method, item)


def seed_all() -> None:
    """Seed everything that draws random numbers, such as RANSAC."""
    torch.manual_seed(SEED)
    np.random.seed(SEED)
    cv2.setRNGSeed(SEED)


def collect(
    benchmark: Benchmark,
    methods: Sequence[NamedMethod],
    store: Store,
    plan: Plan,
    versions: Mapping[str, str],
) -> Results:
    """The results of all processes.

    Raises FileNotFoundError if a record is missing: the processes did not share a folder.
    """
    groups = {benchmark.items[i]: benchmark.groups[i] if benchmark.groups else ALL for i in plan.indices}
    results = []
    for method in methods:
        scores, errors = {}, []
        for index in plan.indices:
            record = store.record(method.name, index)
            if record is None:
                raise FileNotFoundError(
                    f"{store.directory}: lacks {method.name} on {benchmark.items[index]}; "
                    f"do all processes write into the same folder?"
                )
            scores[record.item] = record.scores
            errors += [record.independence_error] if index in plan.alone else []
        largest = max(errors, default=0.0)
        check = Independence(
            largest_px_at_256=None if math.isinf(largest) else largest,
            videos=len(errors),
            points_of_each=plan.points_alone,
        )
        results.append(
            MethodResult(
                name=method.name,
                settings=method.settings,
                scores=scores,
                summaries=summarise_groups(benchmark, scores, groups),
                independence=check if errors else None,
                per_second=store.per_second(method.name),
            )
        )
    return Results(benchmark=benchmark, groups=groups, methods=results, versions=versions)


def draw_worst(
    benchmark: Benchmark,
    method: NamedMethod,
    plan: Plan,
    scores: Mapping[str, Scores],
    count: int,
    folder: Path,
) -> list[Path]:
    """Pictures of the items on which a method did worst, the worst first; each is evaluated again."""
    ranks = {index: scores[benchmark.items[index]][benchmark.ranked_by] for index in plan.indices}
    known = sorted((index for index in ranks if not np.isnan(ranks[index])), key=ranks.__getitem__)
    shutil.rmtree(folder, ignore_errors=True)  # pictures of an earlier run
    folder.mkdir(parents=True)
    paths = []
    for place, index in enumerate(known[:count], start=1):
        item = benchmark.read(index)
        path = folder / f"{place:02d}_{slug(benchmark.items[index])}"
        paths.append(benchmark.picture(item, answer_of(benchmark, method, item), path))
    return paths


def slug(name: str) -> str:
    """A name as a part of a file's name."""
    return re.sub(r"[^\w.+-]+", "_", name).strip("_.")[:LONGEST_NAME] or "unnamed"


def _read_json(path: Path) -> dict[str, Any] | None:
    """The content of a json file; None if it is missing or damaged."""
    try:
        return json.loads(path.read_text())
    except (FileNotFoundError, ValueError):
        return None


def _difference(there: Mapping[str, Any], wanted: Mapping[str, Any]) -> str:
    """The first setting in which two runs differ."""

    def flat(value: Any, name: str = "") -> dict[str, str]:
        if isinstance(value, dict) and value:
            return {k: v for key, part in value.items() for k, v in flat(part, f"{name}.{key}").items()}
        return {name[1:]: json.dumps(value)}

    a, b = flat(there), flat(wanted)
    name = next(key for key in [*b, *a] if a.get(key) != b.get(key))
    short = [textwrap.shorten(part.get(name, "null"), LONGEST_NAME, placeholder="...") for part in (a, b)]
    return f"{name}: there {short[0]}, now {short[1]}"
