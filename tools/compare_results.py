"""python tools/compare_results.py RUN_A RUN_B: what changed between two evaluations; is it more than noise?

A run is a results.json or the folder that holds it. Prints the items that changed, the difference of the
scores and its significance: a paired bootstrap over items (95 % interval, two-sided p). With two names behind
--contestant, A and B may be one run: --contestant lucas_kanade ReTracker.
"""

import argparse
import json
import math
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count, takewhile
from pathlib import Path
from typing import Any

import numpy as np

from retracker.benchmarks.pose import error_key
from retracker.benchmarks.protocol import Column, Scores
from retracker.benchmarks.runner import strict_json
from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code, say
from retracker.media.files import existing_file, write_text
from retracker.metrics.pose import BIN

SHOWN_NAMES = 5
FEW = 10  # items: with fewer, resamples are too alike to say much
BLOCK = 2_000_000  # resampled items that are in memory at once
INTERVAL = (2.5, 97.5)  # percent
NORMAL = 1.959964  # the quantile of the normal distribution at its upper end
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


def main(argv: list[str] | None = None) -> int:
    """Compare two runs and print the result; returns the exit code."""
    parser = OneLineParser(prog="compare_results", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("a", type=Path, help="results.json of a run, or its folder")
    parser.add_argument("b", type=Path, help="the run that is compared with it")
    parser.add_argument("--contestant", nargs="+", default=[], help="the method (one name, or A's and B's)")
    parser.add_argument("--metric", help="such as average_jaccard, exact_auc_10 (default: the main one)")
    parser.add_argument("--samples", type=int, default=10_000, help="resamples of the bootstrap")
    parser.add_argument("--seed", type=int, default=0, help="of the resamples")
    parser.add_argument("--top", type=int, default=10, help="how many changed items are listed")
    parser.add_argument("--force", action="store_true", help="compare although the protocols differ")
    parser.add_argument("--json", type=Path, help="also write everything to this file")
    arguments = parser.parse_args(argv)
    return exit_code("compare_results", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    methods = arguments.contestant or [None]
    if len(methods) > 2:
        raise ValueError(f"--contestant: expected one name or two, got {len(methods)}")
    a, b = read_run(arguments.a, methods[0]), read_run(arguments.b, methods[-1])
    if a.content["benchmark"] != b.content["benchmark"]:
        raise ValueError(
            f"A is of the benchmark {a.content['benchmark']}, B of {b.content['benchmark']}: "
            f"they cannot be compared"
        )
    rules_a, rules_b = a.content["protocol"], b.content["protocol"]
    other = [key for key in rules_a | rules_b if rules_a.get(key) != rules_b.get(key)]
    if other and not arguments.force:
        key = other[0]
        raise ValueError(
            f"the protocols differ in {', '.join(other)} ({key}: {rules_a.get(key)} in A, {rules_b.get(key)} "
            f"in B); --force compares nevertheless"
        )
    # What papers report: the AUC for poses and homographies, else what items are ranked by.
    areas = (metric for metric in a.means if metric.startswith("exact_auc_"))
    metric = arguments.metric or next(areas, a.content["ranked_by"])
    is_error = "error" in metric
    column = Column(metric, metric, percent=not is_error, better="lower" if is_error else "higher")
    column = replace(column, **a.content.get("columns", {}).get(metric, {}))  # if tables show it
    found = compare(a, b, column, arguments.samples, arguments.seed)
    say(f"{a.content.get('title', found['benchmark'])}: {column.heading}")
    say(f"A: {a.method}, {a.path}\nB: {b.method}, {b.path}")
    report(found, 100.0 if column.percent else 1.0, max(arguments.top, 0))
    if arguments.json is not None:
        write_text(arguments.json, json.dumps(found, indent=1) + "\n")


def read_run(path: Path, method: str | None) -> Run:
    """A run as it is on disk; without a name, the method that the run was about: its last."""
    path = existing_file(path / "results.json" if path.is_dir() else path)
    try:
        content = json.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise ValueError(f"{path}: is not json ({error})") from error
    wanted = {"benchmark", "protocol", "ranked_by", "contestants"}
    if not isinstance(content, dict) or not wanted <= set(content) or not content["contestants"]:
        raise ValueError(f"{path}: is not the results.json of an evaluation")
    methods = content["contestants"]
    method = list(methods)[-1] if method is None else method
    if method not in methods:
        raise ValueError(f"{path}: has no contestant {method!r}; there are {', '.join(methods)}")

    def numbers(scores: Mapping[str, float | str | None]) -> Scores:
        return {metric: math.nan if value is None else float(value) for metric, value in scores.items()}

    items = {name: numbers(scores) for name, scores in methods[method]["items"].items()}
    return Run(path, content, method, items, numbers(methods[method]["means"]["all"]))


def compare(a: Run, b: Run, column: Column, samples: int, seed: int) -> dict[str, Any]:
    """What --json writes. Raises ValueError if the runs share no item, or have no such metric."""
    names = np.array([name for name in a.items if name in b.items])
    if not len(names):
        raise ValueError(f"the runs share no item: {b.path} lacks {', '.join([*a.items][:SHOWN_NAMES])} ...")
    (label, of_a), (_, of_b) = (
        item_scores([run.items[name] for name in names], column.metric, run.means) for run in (a, b)
    )
    defined = ~np.isnan([of_a["shown"], of_b["shown"]]).any(axis=0)
    left_out = {
        "only in A": [name for name in a.items if name not in b.items],
        "only in B": [name for name in b.items if name not in a.items],
        "undefined": names[~defined].tolist(),
    }
    names, of_a, of_b = names[defined], of_a[defined], of_b[defined]
    difference = paired_bootstrap(of_a, of_b, samples, seed)
    scale = 100.0 if column.percent and label == column.metric else 1.0
    rows = zip(names.tolist(), scale * of_a["shown"], scale * of_b["shown"], strict=True)
    changed = sorted((row for row in rows if row[1] != row[2]), key=lambda row: -abs(row[2] - row[1]))
    identical = f"identical: no item differs in {column.heading}"
    return {
        "benchmark": a.content["benchmark"],
        "metric": column.metric,
        "a": {"contestant": a.method, "score": float(score_of(of_a))},
        "b": {"contestant": b.method, "score": float(score_of(of_b))},
        "items": len(names),
        "left_out": {why: items for why, items in left_out.items() if items},
        "difference": difference,
        "verdict": verdict(difference, column, len(names))
        if changed or difference["observed"]
        else identical,
        "changed_in": label,
        "changed": [{"item": name, **strict_json({"a": x, "b": y})} for name, x, y in changed],
    }


def item_scores(items: Sequence[Scores], metric: str, means: Scores) -> tuple[str, np.ndarray]:
    """The name of what is shown of items, and an ITEM for each; ``means``: the scores of the whole run.

    Raises ValueError unless items have the metric, or the errors that it is computed from.
    """
    table = np.zeros(len(items), ITEM)
    if all(metric in scores for scores in items):
        table["shown"] = table["value"] = [scores[metric] for scores in items]
        if infinite := np.isinf(table["value"]).sum():
            raise ValueError(
                f"--metric: {metric} is infinite on {infinite} items, which have no mean; choose an area "
                f"such as {next((name for name in means if 'auc' in name), 'exact_auc_5')}"
            )
        return metric, table
    match = next(filter(None, (re.fullmatch(pattern, metric) for pattern in FROM_ERRORS)), None)
    if match is None:
        computed = [name for name in means if re.fullmatch("|".join(FROM_ERRORS), name)]
        own = [name for name in items[0] if not name.startswith("pose_error_")]
        known = ", ".join(dict.fromkeys([*own, *computed]))
        raise ValueError(f"--metric: there is no {metric} that items could be compared by; there is {known}")
    (label, measure), threshold = FROM_ERRORS[match.re.pattern], int(match[1])
    keys = [label]
    if label == "pose_error":  # of every run of the solver, at the threshold that is reported
        runs = (error_key(means.get("threshold_px", np.nan), run) for run in count())
        keys = list(takewhile(items[0].__contains__, runs))
    if not keys or not all(key in scores for scores in items for key in keys):
        raise ValueError(
            f"--metric: {metric} cannot be recomputed: items have no errors that it is made from"
        )
    errors = np.array([[scores[key] for key in keys] for scores in items])  # N R, pooled; a failure is inf
    table["shown"] = np.median(errors, axis=-1)
    table["value"] = measure(errors, threshold).reshape(len(items), -1).mean(-1)
    if measure is exact_area:
        table["tip"] = np.where(errors < threshold, errors, 0).max(-1) / (2 * threshold * len(keys))
    return label, table


def score_of(items: np.ndarray) -> np.ndarray:
    """The metric of the ITEMs along the last axis."""
    return items["value"].mean(-1) + items["tip"].max(-1) / items.shape[-1]


def paired_bootstrap(a: np.ndarray, b: np.ndarray, samples: int, seed: int) -> dict[str, float]:
    """B's score minus A's on the same ITEMs, its 95 % interval, and the two-sided p-value.

    Raises ValueError for fewer than two items or samples.
    """
    rng, num_items = np.random.default_rng(seed), len(a)
    if num_items < 2 or samples < 2:
        raise ValueError(f"expected at least 2 resamples of at least 2 items, got {samples} of {num_items}")
    observed, rows, drawn = float(score_of(b) - score_of(a)), max(1, BLOCK // num_items), []
    for start in range(0, samples, rows):
        items = rng.integers(num_items, size=(min(rows, samples - start), num_items))
        drawn.append(score_of(b[items]) - score_of(a[items]))
    resampled = np.concatenate(drawn)
    # Resampled means of few items spread too little, so that noise would pass for a difference. Hesterberg's
    # expanded percentile interval: sqrt(n / (n - 1)), and Student's quantile over the normal one (by series).
    free, z2 = num_items - 1, NORMAL**2
    student = 1 + (z2 + 1) / (4 * free) + (5 * z2**2 + 16 * z2 + 3) / (96 * free**2)
    spread = observed + (resampled - observed) * np.sqrt(num_items / free) * student
    low, high = np.percentile(spread, INTERVAL).tolist()
    tail = min((spread <= 0).sum(), (spread >= 0).sum())
    p = float(min(1.0, 2 * (tail + 1) / (samples + 1)))  # never zero: there is always one more sample
    return {
        "observed": observed,
        "low": low,
        "high": high,
        "p": p,
        "share_above": float(np.mean(resampled > 0)),
    }


def verdict(difference: Mapping[str, float], column: Column, num_items: int) -> str:
    """The difference in one sentence."""
    sign = (100.0 if column.percent else 1.0) * (1 if column.better == "higher" else -1)
    gain = sign * difference["observed"]
    if gain < 0:  # then its size, and that of its interval, is how much worse
        sign = -sign
    low, high = sorted((sign * difference["low"], sign * difference["high"]))
    word = "better" if gain > 0 else "worse" if gain < 0 else "no better"
    judged = "more than noise" if difference["p"] < 0.05 else "no more than noise"
    judged += f", as far as {num_items} items can tell" if num_items < FEW else ""
    return (
        f"B is {word} by {abs(gain):.2f} {column.heading} (95 % {low:.2f} … {high:.2f}, "
        f"p {difference['p']:.2g}): {judged}"
    )


def report(found: Mapping[str, Any], scale: float, top: int) -> None:
    """Print a comparison with its ``top`` largest changes, and scores times ``scale``."""
    for why, names in found["left_out"].items():
        more = f" and {len(names) - SHOWN_NAMES} more" if len(names) > SHOWN_NAMES else ""
        say(f"left out, {why}: {', '.join(names[:SHOWN_NAMES])}{more}")
    changed, listed, difference = found["changed"], found["changed"][:top], found["difference"]
    say(f"{len(changed)} of {found['items']} items differ in {found['changed_in']}{':' if listed else ''}")
    width = max((len(row["item"]) for row in listed), default=0)
    for row in listed:
        x, y = float(row["a"]), float(row["b"])
        say(f"  {row['item']:<{width}}  {x:9.3f} {y:9.3f} {y - x:+9.3f}")
    if len(changed) > top:
        say(f"  and {len(changed) - top} more")
    observed, low, high = (scale * difference[key] for key in ("observed", "low", "high"))
    say(f"A {scale * found['a']['score']:.3f}, B {scale * found['b']['score']:.3f}")
    say(f"B - A {observed:+.3f} (95 % {low:+.3f} … {high:+.3f})")
    say(
        f"two-sided p {difference['p']:.2g}; B is above A in {difference['share_above']:.1%} of the resamples"
    )
    say(found["verdict"])


if __name__ == "__main__":
    sys.exit(main())
