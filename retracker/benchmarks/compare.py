"""What changed between two evaluations, and whether it is more than noise: a paired bootstrap over items."""

import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count, takewhile
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np

from retracker.benchmarks.causes import Cause, Counts, num_positions
from retracker.benchmarks.pose import error_key
from retracker.benchmarks.protocol import Column, Scores
from retracker.benchmarks.runner import strict_json
from retracker.benchmarks.tapvid import FOUR_ORIENTATIONS
from retracker.media.files import existing_file
from retracker.metrics.pose import BIN

SHOWN_NAMES = 5  # of items, in a message
FEW_ITEMS = 10  # with fewer, resamples are too alike to say much
BLOCK_SIZE = 2_000_000  # resampled items that are in memory at once
SIGNIFICANCE = 0.05
INTERVAL = (2.5, 97.5)  # percent
NORMAL_QUANTILE = 1.959964  # at the upper end of that interval
# What each of N items contributes to a metric, so that items can be resampled. The metric is the mean of
# "value" plus the largest "tip" over N. Only the exact AUC has tips: for errors e and threshold t it is
# mean(max(0, 1 - e/t)) + e_last / (2 N t), where e_last is the largest error below t.
# "shown" is what the list of changed items prints: the value, or the error that it is computed from.
ITEM = np.dtype([("shown", float), ("value", float), ("tip", float)])


def exact_area(errors: np.ndarray, threshold: int) -> np.ndarray:
    return np.where(errors < threshold, 1 - errors / threshold, 0)


def approximate_area(errors: np.ndarray, threshold: int) -> np.ndarray:
    return errors[..., None] < np.arange(BIN, threshold + 1, BIN)


# Metrics that only a whole run has: the error of items that they come from, and what is averaged.
FROM_ERRORS: dict[str, tuple[str, Callable[[np.ndarray, int], np.ndarray]]] = {
    r"exact_auc_(\d+)": ("pose_error", exact_area),
    r"approximate_auc_(\d+)": ("pose_error", approximate_area),
    r"share_below_(\d+)": ("pose_error", np.less),
    r"exact_auc_(\d+)px": ("corner_error", exact_area),
    r"linear_exact_auc_(\d+)px": ("linear_corner_error", exact_area),
    r"corners_within_(\d+)": ("corner_error", np.less_equal),
}


@dataclass(frozen=True)
class Run:
    """A results.json, and the scores of one of its methods."""

    path: Path
    content: Mapping[str, Any]
    method: str
    items: Mapping[str, Scores]
    means: Scores
    causes: Mapping[str, Counts] = field(default_factory=dict)  # by item; none without a diagnosis


def read_run(path: Path, method: str | None) -> Run:
    """Read a results.json, or that of a folder. Without a ``method``, the evaluated one: the last."""
    path = existing_file(path / "results.json" if path.is_dir() else path)
    try:
        content = json.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise ValueError(f"{path}: is not json ({error})") from error
    required = {"benchmark", "protocol", "ranked_by", "contestants"}
    if not isinstance(content, dict) or not required <= set(content) or not content["contestants"]:
        raise ValueError(f"{path}: is not the results.json of an evaluation")
    methods = content["contestants"]
    method = list(methods)[-1] if method is None else method
    if method not in methods:
        raise ValueError(f"{path}: has no contestant {method!r}; there are {', '.join(methods)}")

    def as_floats(scores: Mapping[str, float | str | None]) -> Scores:
        return {metric: math.nan if value is None else float(value) for metric, value in scores.items()}

    items = {name: as_floats(scores) for name, scores in methods[method]["items"].items()}
    diagnoses = methods[method].get("diagnosis", {}).get("items", {})
    causes = {name: diagnosis["positions"] for name, diagnosis in diagnoses.items()}
    if FOUR_ORIENTATIONS in content["protocol"].get("input", ""):
        items, causes = _by_video(items, fmean), _by_video(causes, sum)
    return Run(path, content, method, items, as_floats(methods[method]["means"]["all"]), causes)


def _by_video[T](
    items: Mapping[str, Mapping[str, T]], combine: Callable[[list[T]], T]
) -> dict[str, Mapping[str, T]]:
    """One item for all orientations of a video. They err alike, so they are no independent samples."""
    videos: dict[str, list[Mapping[str, T]]] = {}
    for name, values in items.items():
        videos.setdefault(name.rpartition("/")[0], []).append(values)
    return {
        video: {key: combine([copy[key] for copy in copies]) for key in copies[0]}
        for video, copies in videos.items()
    }


def check_comparable(a: Run, b: Run, *, force: bool = False) -> None:
    """Raise ValueError if the benchmarks differ or, without ``force``, their protocols do."""
    if a.content["benchmark"] != b.content["benchmark"]:
        raise ValueError(
            f"A is of the benchmark {a.content['benchmark']}, B of {b.content['benchmark']}: "
            f"they cannot be compared"
        )
    rules_a, rules_b = a.content["protocol"], b.content["protocol"]
    differing = [key for key in rules_a | rules_b if rules_a.get(key) != rules_b.get(key)]
    if differing and not force:
        key = differing[0]
        example = f"{key}: {rules_a.get(key)} in A, {rules_b.get(key)} in B"
        raise ValueError(
            f"the protocols differ in {', '.join(differing)} ({example}); --force compares nevertheless"
        )


def column_of(run: Run, metric: str | None) -> Column:
    """How a metric is shown, and which direction is better.

    The default is what papers report: the AUC for poses and homographies, else what items are ranked by.
    """
    areas = (name for name in run.means if name.startswith("exact_auc_"))
    metric = metric or next(areas, str(run.content["ranked_by"]))
    is_error = "error" in metric
    column = Column(metric, metric, percent=not is_error, better="lower" if is_error else "higher")
    return replace(column, **run.content.get("columns", {}).get(metric, {}))  # as tables show it, if they do


def compare(a: Run, b: Run, column: Column, samples: int, seed: int) -> dict[str, Any]:
    """Both scores, their difference with its significance, and the changed items, as JSON values.

    Raises ValueError if the runs share no item, or have no such metric.
    """
    names = np.array([name for name in a.items if name in b.items])
    if not len(names):
        raise ValueError(f"the runs share no item: {b.path} lacks {', '.join([*a.items][:SHOWN_NAMES])} ...")
    shown_name, items_a = item_scores([a.items[name] for name in names], column.metric, a.means)
    _, items_b = item_scores([b.items[name] for name in names], column.metric, b.means)
    defined = ~np.isnan([items_a["shown"], items_b["shown"]]).any(axis=0)
    left_out = {
        "only in A": [name for name in a.items if name not in b.items],
        "only in B": [name for name in b.items if name not in a.items],
        "undefined": names[~defined].tolist(),
    }
    names = names[defined]
    items_a, items_b = items_a[defined], items_b[defined]
    difference = paired_bootstrap(items_a, items_b, samples, seed)

    scale = 100.0 if column.percent and shown_name == column.metric else 1.0
    rows = zip(names.tolist(), scale * items_a["shown"], scale * items_b["shown"], strict=True)
    changed = [(name, in_a, in_b) for name, in_a, in_b in rows if in_a != in_b]
    changed.sort(key=lambda row: -abs(row[2] - row[1]))
    if changed or difference["observed"]:
        sentence = verdict(difference, column, len(names))
    else:
        sentence = f"identical: no item differs in {column.heading}"
    return {
        "benchmark": a.content["benchmark"],
        "metric": column.metric,
        "a": {"contestant": a.method, "score": float(score_of(items_a))},
        "b": {"contestant": b.method, "score": float(score_of(items_b))},
        "items": len(names),
        "left_out": {reason: items for reason, items in left_out.items() if items},
        "difference": difference,
        "verdict": sentence,
        "changed_in": shown_name,
        "changed": [{"item": name, **strict_json({"a": in_a, "b": in_b})} for name, in_a, in_b in changed],
    }


def compare_causes(a: Run, b: Run, samples: int, seed: int) -> dict[str, dict[str, Any]]:
    """Each cause's share of the positions in the videos that both runs have diagnosed, and its change."""
    names = [name for name in a.causes if name in b.causes]
    totals = [sum(num_positions(run.causes[name]) for name in names) for run in (a, b)]
    if not all(totals):
        return {}
    changes = {}
    for cause in Cause:
        in_a, in_b = np.zeros((2, len(names)), ITEM)
        for table, run, total in zip((in_a, in_b), (a, b), totals, strict=True):
            # Scaled so that the mean of the videos is the share of all positions.
            table["value"] = [len(names) * run.causes[name][cause.key] / total for name in names]
        difference = paired_bootstrap(in_a, in_b, samples, seed)
        changes[cause.key] = {
            "a": float(score_of(in_a)),
            "b": float(score_of(in_b)),
            "difference": difference,
        }
    return changes


def item_scores(items: Sequence[Scores], metric: str, means: Scores) -> tuple[str, np.ndarray]:
    """The name of the score that is shown for items, and an ITEM for each. ``means`` are the whole run's.

    Raises ValueError unless the items have the metric, or the errors that it is computed from.
    """
    if not all(metric in scores for scores in items):
        return _scores_from_errors(items, metric, means)
    table = np.zeros(len(items), ITEM)
    table["shown"] = table["value"] = [scores[metric] for scores in items]
    if num_infinite := np.isinf(table["value"]).sum():
        area = next((name for name in means if "auc" in name), "exact_auc_5")
        raise ValueError(
            f"--metric: {metric} is infinite on {num_infinite} items, which have no mean; choose an area "
            f"such as {area}"
        )
    return metric, table


def _scores_from_errors(items: Sequence[Scores], metric: str, means: Scores) -> tuple[str, np.ndarray]:
    """``item_scores`` for a metric of FROM_ERRORS."""
    match = next(filter(None, (re.fullmatch(pattern, metric) for pattern in FROM_ERRORS)), None)
    if match is None:
        stored = [name for name in items[0] if not name.startswith("pose_error_")]
        computed = [name for name in means if re.fullmatch("|".join(FROM_ERRORS), name)]
        known = ", ".join(dict.fromkeys([*stored, *computed]))
        raise ValueError(f"--metric: there is no {metric} that items could be compared by; there is {known}")
    error_name, measure = FROM_ERRORS[match.re.pattern]
    threshold = int(match[1])
    keys = [error_name]
    if error_name == "pose_error":  # of every run of the solver, at the threshold that is reported
        candidates = (error_key(means.get("threshold_px", np.nan), run) for run in count())
        keys = list(takewhile(items[0].__contains__, candidates))
    if not keys or not all(key in scores for scores in items for key in keys):
        raise ValueError(
            f"--metric: {metric} cannot be recomputed: items have no errors that it is made from"
        )

    errors = np.array([[scores[key] for key in keys] for scores in items])  # N R, pooled; a failure is inf
    table = np.zeros(len(items), ITEM)
    table["shown"] = np.median(errors, axis=-1)
    table["value"] = measure(errors, threshold).reshape(len(items), -1).mean(-1)
    if measure is exact_area:
        table["tip"] = np.where(errors < threshold, errors, 0).max(-1) / (2 * threshold * len(keys))
    return error_name, table


def score_of(items: np.ndarray) -> np.ndarray:
    """The metric of the ITEMs along the last axis."""
    return items["value"].mean(-1) + items["tip"].max(-1) / items.shape[-1]


def paired_bootstrap(a: np.ndarray, b: np.ndarray, samples: int, seed: int) -> dict[str, float]:
    """B's score minus A's on the same ITEMs, its 95 % interval, and the two-sided p-value.

    Raises ValueError for fewer than two items or samples.
    """
    num_items = len(a)
    if num_items < 2 or samples < 2:
        raise ValueError(f"expected at least 2 resamples of at least 2 items, got {samples} of {num_items}")
    observed = float(score_of(b) - score_of(a))

    rng = np.random.default_rng(seed)
    samples_per_block = max(1, BLOCK_SIZE // num_items)
    blocks = []
    for start in range(0, samples, samples_per_block):
        drawn = rng.integers(num_items, size=(min(samples_per_block, samples - start), num_items))
        blocks.append(score_of(b[drawn]) - score_of(a[drawn]))
    resampled = np.concatenate(blocks)

    # Resampled means of few items spread too little, so that noise would pass for a difference. Hesterberg's
    # expanded percentile interval: sqrt(n / (n - 1)), and Student's quantile over the normal one (by series).
    freedom = num_items - 1
    z2 = NORMAL_QUANTILE**2
    student = 1 + (z2 + 1) / (4 * freedom) + (5 * z2**2 + 16 * z2 + 3) / (96 * freedom**2)
    expanded = observed + (resampled - observed) * np.sqrt(num_items / freedom) * student
    low, high = np.percentile(expanded, INTERVAL).tolist()
    tail = min((expanded <= 0).sum(), (expanded >= 0).sum())
    return {
        "observed": observed,
        "low": low,
        "high": high,
        "p": float(min(1.0, 2 * (tail + 1) / (samples + 1))),  # never zero: there is always one more sample
        "share_above": float(np.mean(resampled > 0)),
    }


def verdict(difference: Mapping[str, float], column: Column, num_items: int) -> str:
    """The difference in one sentence."""
    factor = (100.0 if column.percent else 1.0) * (1 if column.better == "higher" else -1)
    gain = factor * difference["observed"]
    if gain < 0:  # then its size, and that of its interval, is how much worse
        factor = -factor
    low, high = sorted((factor * difference["low"], factor * difference["high"]))
    direction = "better" if gain > 0 else "worse" if gain < 0 else "no better"
    judgement = "more than noise" if difference["p"] < SIGNIFICANCE else "no more than noise"
    if num_items < FEW_ITEMS:
        judgement += f", as far as {num_items} items can tell"
    return (
        f"B is {direction} by {abs(gain):.2f} {column.heading} (95 % {low:.2f} … {high:.2f}, "
        f"p {difference['p']:.2g}): {judgement}"
    )
