"""Run methods over the items of a benchmark: in parallel, resumable, and with the same result each time.

On NVIDIA's GPUs ReTracker tracks a batch of videos at once, and its rounding depends on which they are.

The folder of an evaluation holds:

    run.json                        what is evaluated, with which methods, code and versions
    .lock                           held while a run writes here
    items/<method>/00042.json       the record of one item
    predictions/<method>/....npz    answers, if they are to be kept
    diagnosis/                      plots and videos of the causes of errors
    timing/rank0.jsonl              the only part that differs between two equal runs
"""

import json
import math
import re
import shutil
import textwrap
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any, cast

import cv2
import numpy as np
import torch

from retracker import devices
from retracker.benchmarks.batches import Job, demand_of, in_batches
from retracker.benchmarks.causes import Diagnosis, causes_of, diagnose, pooled
from retracker.benchmarks.protocol import Benchmark, NamedMethod, Scores
from retracker.benchmarks.tracking import TrackBenchmark
from retracker.host import locked
from retracker.media.files import write_npz, write_text

ALL = "all"  # the group of all items
SEED = 0  # set before every answer and every score, so that none depends on another
LONGEST_NAME = 80  # characters of an item's name in a file's name
INDEPENDENT_PX = 1e-2  # at 256 x 256: rounding moves a point that is tracked alone by less


@dataclass(frozen=True, kw_only=True)
class MethodResult:
    """The scores of one method."""

    name: str
    settings: Mapping[str, Any]
    groups: Mapping[str, str]  # by item
    scores: Mapping[str, Scores]  # by item
    means: Mapping[str, Scores]  # by group; ALL is last
    independence: Mapping[str, Any] | None  # as in results.json; None: not checked
    per_second: float | None  # frames or pairs; None: not timed
    diagnoses: Mapping[str, Diagnosis] = field(default_factory=dict)  # by item; none unless it is diagnosed

    @property
    def undefined(self) -> dict[str, list[str]]:
        """By metric, the items that have no value of it."""
        metrics = next(iter(self.scores.values()))
        gaps = {m: [item for item, scores in self.scores.items() if math.isnan(scores[m])] for m in metrics}
        return {metric: items for metric, items in gaps.items() if items}


@dataclass(frozen=True, kw_only=True)
class Evaluation:
    """Methods on some items of a benchmark, and the folder in which their scores are kept."""

    benchmark: Benchmark
    methods: Sequence[NamedMethod]  # baselines, then the method that is evaluated
    directory: Path
    indices: Sequence[int]  # of the items
    points_alone: Mapping[int, int]  # by index, where independence is checked: points to track one by one
    keep_predictions: bool
    identity: Mapping[str, Any]  # everything that the scores depend on: the content of run.json
    diagnose: bool = False  # the last method's answers have their stages, and its errors are given causes

    @contextmanager
    def claim(self, *, overwrite: bool) -> Iterator[None]:
        """Lock the folder for this run, and keep the records of an equal one.

        Other methods may have been evaluated there, as scores do not depend on them. Raises ValueError if
        another run is writing, or wrote other results that may not be overwritten.
        """
        directory = self.directory
        directory.mkdir(parents=True, exist_ok=True)
        with (directory / ".lock").open("ab") as lock, ExitStack() as held:
            try:
                held.enter_context(locked(lock.fileno(), wait=False))
            except BlockingIOError:
                raise ValueError(f"{directory}: another run is writing here; wait for its end") from None
            path, wanted = directory / "run.json", json.loads(json.dumps(self.identity))
            if overwrite:
                for name in ("items", "predictions", "timing", "worst", "diagnosis"):
                    shutil.rmtree(directory / name, ignore_errors=True)
            elif path.exists():
                there = _read_json(path) or {}
                earlier, methods = there.get("contestants", {}), wanted["contestants"]
                there["contestants"], wanted["contestants"] = methods | earlier, earlier | methods
                if there != wanted:
                    raise ValueError(
                        f"{directory}: holds the results of another evaluation "
                        f"({_difference(there, wanted)}); give another paths.output_dir, or overwrite=true"
                    )
            for unfinished in directory.rglob(".*.partial*"):  # of a run that was killed
                unfinished.unlink(missing_ok=True)
            write_text(path, json.dumps(wanted, indent=2) + "\n")
            yield

    def run(self, rank: int, world_size: int, progress: Callable[[], None]) -> None:
        """Evaluate this process's items, except those that have a record; call ``progress`` after each.

        Raises what reading an item raises, and ValueError for a malformed answer.
        """
        indices = self.indices[rank::world_size]
        batched = [method for method in self.methods if method.net and devices.takes_batches(method.net())]
        for index in indices:
            item, alone = None, self.points_alone.get(index)
            for method in self.methods:
                if not alone and any(method is other for other in batched):  # a check compares single runs
                    continue
                record = self._record(method, index)
                if record is None or (alone and record["points_alone"] != alone):
                    item = self.benchmark.read(index) if item is None else item
                    start = time.perf_counter()
                    answer = self.answer(method, item)
                    self._store(method, index, item, answer, time.perf_counter() - start, rank)
                progress()
        for method in batched:
            self._run_batches(method, [n for n in indices if not self.points_alone.get(n)], rank, progress)

    def _run_batches(
        self, method: NamedMethod, indices: Sequence[int], rank: int, progress: Callable[[], None]
    ) -> None:
        """Evaluate ReTracker, which draws no random numbers, on several videos at once.

        An item's time is that since the last one ended, without reading and scoring, during which the batch
        stands still. So the times add up to that of the whole batch. After an error, no item is begun.
        """
        assert method.net is not None
        errors: list[Exception] = []
        start = time.perf_counter()

        def jobs() -> Iterator[Job]:
            nonlocal start
            for index in takewhile(lambda _: not errors, indices):
                paused = time.perf_counter()
                item = None if self._record(method, index) else self.benchmark.read(index)
                start += time.perf_counter() - paused
                if item is None:
                    progress()
                    continue
                is_held = isinstance(item.video, torch.Tensor)
                demand = demand_of(item.video.shape, item.tracks.shape[1], is_held=is_held)
                yield Job((index, item), partial(self.benchmark.run_method, method.method, item), demand)

        with closing(in_batches([method.net()], jobs())) as outcomes:
            for (index, item), answer in outcomes:
                if isinstance(answer, Exception):
                    errors.append(answer)
                    continue
                self._store(method, index, item, answer, time.perf_counter() - start, rank)
                progress()
                start = time.perf_counter()
        if errors:
            raise errors[0]

    def _store(
        self, method: NamedMethod, index: int, item: Any, answer: Any, seconds: float, rank: int
    ) -> None:
        """Write an item's prediction, then its record, then how long the answer took."""
        benchmark, alone = self.benchmark, self.points_alone.get(index, 0)
        seed_all()
        scores, moved = benchmark.score(item, answer), 0.0
        if alone:
            track = partial(self.answer, method)
            moved = cast(TrackBenchmark, benchmark).independence_error(track, item, answer, alone)
        name, size = benchmark.items[index], len(item.video) if benchmark.kind == "tracker" else 1
        record = {"item": name, "scores": scores, "independence_error": moved, "points_alone": alone}
        explained = {}
        if self._is_diagnosed(method):
            causes = causes_of(item, answer, cast(TrackBenchmark, benchmark).scored_positions(item))
            record["diagnosis"] = diagnose(item, answer, causes)
            explained["cause"] = causes.numpy()
        record_file, prediction_file = self._files(method, index)
        if self.keep_predictions or prediction_file.exists():  # it must hold what its record does
            write_npz(prediction_file, **benchmark.arrays(item, answer), **explained)
        write_text(record_file, json.dumps(record, indent=1) + "\n")
        (self.directory / "timing").mkdir(exist_ok=True)
        with (self.directory / "timing" / f"rank{rank}.jsonl").open("a") as file:
            file.write(json.dumps({"contestant": method.name, "size": size, "seconds": seconds}) + "\n")

    def result(self, method: NamedMethod) -> MethodResult:
        """What all processes found for a method. Raises FileNotFoundError if a record is missing."""
        benchmark, groups, scores, errors = self.benchmark, {}, {}, []
        diagnoses = {}
        for index in self.indices:
            record = self._record(method, index)
            if record is None:
                raise FileNotFoundError(
                    f"{self.directory}: lacks {method.name} on {benchmark.items[index]}; "
                    f"do all processes write into the same folder?"
                )
            groups[record["item"]] = benchmark.groups[index] if benchmark.groups else ALL
            scores[record["item"]] = record["scores"]
            if self._is_diagnosed(method):
                diagnoses[record["item"]] = record["diagnosis"]
            errors += [record["independence_error"]] if index in self.points_alone else []
        names = [name for name in dict.fromkeys(groups.values()) if name != ALL]
        means = {
            name: benchmark.summarise([scores[item] for item in scores if name in (ALL, groups[item])])
            for name in ([*names, ALL] if len(names) > 1 else [ALL])
        }
        return MethodResult(
            name=method.name,
            settings=method.settings,
            groups=groups,
            scores=scores,
            means=means,
            independence=self._independence(max(errors)) if errors else None,
            per_second=self._per_second(method),
            diagnoses=diagnoses,
        )

    def _independence(self, largest_px: float) -> dict[str, Any]:
        """The outcome of tracking points alone, given how far they moved at most."""
        return {
            "largest_px_at_256": None if math.isinf(largest_px) else largest_px,  # None: visibility changed
            "videos": len(self.points_alone),
            "points_of_each": max(self.points_alone.values()),
            "passed": largest_px <= INDEPENDENT_PX,
        }

    def as_json(self, results: Sequence[MethodResult]) -> dict[str, Any]:
        """The content of results.json: the same whenever and wherever the run was made."""
        benchmark = self.benchmark
        return {
            "benchmark": benchmark.name,
            "title": benchmark.title,
            "protocol": benchmark.protocol,
            "ranked_by": benchmark.ranked_by,
            "columns": {
                column.metric: {"heading": column.heading, "percent": column.percent, "better": column.better}
                for column in benchmark.columns
            },
            "evaluated_items": len(self.indices),
            "of_items": len(benchmark),
            "versions": self.identity["versions"],
            "groups": results[0].groups,
            "contestants": {
                result.name: {
                    "settings": result.settings,
                    "means": {group: strict_json(means) for group, means in result.means.items()},
                    "undefined": result.undefined,
                    "independence": result.independence,
                    "items": {item: strict_json(scores) for item, scores in result.scores.items()},
                    **_diagnosis_json(result.diagnoses),
                }
                for result in results
            },
        }

    def draw_worst(self, result: MethodResult, count: int) -> Iterator[Path]:
        """Pictures of the last method's worst items, the worst first; each is evaluated again."""
        benchmark, folder = self.benchmark, self.directory / "worst"
        score = {index: result.scores[benchmark.items[index]][benchmark.ranked_by] for index in self.indices}
        worst = sorted((index for index in score if not math.isnan(score[index])), key=score.__getitem__)
        shutil.rmtree(folder, ignore_errors=True)  # pictures of an earlier run
        folder.mkdir()
        for place, index in enumerate(worst[:count], start=1):
            item, path = benchmark.read(index), folder / f"{place:02d}_{slug(benchmark.items[index])}"
            benchmark.picture(item, self.answer(self.methods[-1], item), path)
            yield from sorted(folder.glob(f"{place:02d}_*"))  # a benchmark may draw more than one

    def answer(self, method: NamedMethod, item: Any) -> Any:
        """A method's answer for an item, the same each time."""
        seed_all()
        return self.benchmark.run_method(method.method, item)

    def _files(self, method: NamedMethod, index: int) -> tuple[Path, Path]:
        """Where the record and the prediction of an item are."""
        stem, item = f"{slug(method.name)}/{index:05d}", slug(self.benchmark.items[index])
        return self.directory / f"items/{stem}.json", self.directory / f"predictions/{stem}_{item}.npz"

    def _record(self, method: NamedMethod, index: int) -> dict[str, Any] | None:
        """The record of an item; None if it is missing or damaged, or lacks what is asked for now."""
        record_file, prediction_file = self._files(method, index)
        record = _read_json(record_file)
        if record is None or (self.keep_predictions and not prediction_file.exists()):
            return None
        return None if self._is_diagnosed(method) and "diagnosis" not in record else record

    def _is_diagnosed(self, method: NamedMethod) -> bool:
        return self.diagnose and method is self.methods[-1]

    def _per_second(self, method: NamedMethod) -> float | None:
        size, seconds = 0, 0.0
        for path in self.directory.glob("timing/rank*.jsonl"):
            for line in path.read_text("utf-8").splitlines():
                with suppress(json.JSONDecodeError):  # cut short when the process was killed
                    timed = json.loads(line)
                    if timed["contestant"] == method.name:
                        size, seconds = size + timed["size"], seconds + timed["seconds"]
        return size / seconds if seconds else None


def seed_all() -> None:
    """Seed everything that draws random numbers, such as RANSAC."""
    torch.manual_seed(SEED)
    np.random.seed(SEED)
    cv2.setRNGSeed(SEED)


def slug(name: str) -> str:
    """A name as a part of a file's name."""
    return re.sub(r"[^\w.+-]+", "_", name).strip("_.")[:LONGEST_NAME] or "unnamed"


def strict_json(scores: Scores) -> dict[str, float | str | None]:
    """Scores with null for NaN and "inf" for infinity."""
    return {name: None if math.isnan(x) else "inf" if math.isinf(x) else x for name, x in scores.items()}


def _diagnosis_json(diagnoses: Mapping[str, Diagnosis]) -> dict[str, Any]:
    return {"diagnosis": {ALL: pooled(diagnoses.values()), "items": diagnoses}} if diagnoses else {}


def _read_json(path: Path) -> dict[str, Any] | None:
    """The content of a json file; None if it is missing or damaged."""
    try:
        return json.loads(path.read_text("utf-8"))
    except FileNotFoundError, ValueError:
        return None


def _difference(there: Any, wanted: Any, key: str = "") -> str:
    """The first setting in which two runs differ."""
    a, b = (part if isinstance(part, dict) else {} for part in (there, wanted))
    for name in b | a:
        if a.get(name) != b.get(name):
            return _difference(a.get(name), b.get(name), f"{key}.{name}")
    old, new = (textwrap.shorten(json.dumps(x), LONGEST_NAME, placeholder="...") for x in (there, wanted))
    return f"{key[1:]}: there {old}, now {new}"
