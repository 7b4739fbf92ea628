"""python tools/compare_results.py RUN_A RUN_B: what changed between two evaluations; is it more than noise?

A run is a results.json or the folder that holds it. Prints the items that changed, the difference of the
scores and how sure it is: a paired bootstrap over items (95 % interval, two-sided p). With two names behind
--contestant, A and B may be one run: --contestant lucas_kanade ReTracker.
"""

import argparse
import json
import math
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import count, takewhile
from pathlib import Path

import numpy as np

from retracker.benchmarks.pose import error_key
from retracker.benchmarks.protocol import finite
from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code
from retracker.media.files import existing_file, write_text
from retracker.metrics.pose import BIN

SHOWN_NAMES = 5
FEW = 10  # items: with fewer, resamples are too alike to say much
BLOCK = 2_000_000  # drawn items that are held at once
INTERVAL = (2.5, 97.5)  # percent
NORMAL = 1.959964  # the quantile of the normal distribution at its upper end


@dataclass(frozen=True, kw_only=True)
class ItemScores:
    """What each of N items gives to a metric of the whole run, so that items can be resampled.

    The metric is the mean of ``values``, plus the largest of ``tips`` over their number. Only the exact area
    under a recall curve has tips: with straight lines between its points it is, for errors e and threshold t,
    mean(max(0, 1 - e/t)) + e_last / (2 n t), where e_last is the largest error below t.
    """

    label: str  # what is shown of items: the metric itself, or the error that it is made from
    shown: np.ndarray
    values: np.ndarray
    tips: np.ndarray

    @property
    def score(self) -> float:
        """That of all items."""
        return float(self.of(np.arange(len(self.values))[None])[0])

    def of(self, items: np.ndarray) -> np.ndarray:
        """The scores of sets of items, each a row of their indices."""
        return self.values[items].mean(-1) + self.tips[items].max(-1) / items.shape[-1]


@dataclass(frozen=True, kw_only=True)
class Difference:
    """By how much B's score is above A's."""

    observed: float
    low: float  # of the 95 % interval
    high: float
    p: float  # two-sided: how often chance alone makes such a difference
    share_above: float  # of the resamples in which B's score is above A's


@dataclass(frozen=True, kw_only=True)
class Run:
    """One contestant's part of a results.json."""

    path: Path
    content: dict
    contestant: str

    @property
    def items(self) -> dict[str, dict[str, float]]:
        scores = self.content["contestants"][self.contestant]["items"]
        return {name: as_numbers(of_item) for name, of_item in scores.items()}

    @property
    def means(self) -> dict[str, float]:
        return as_numbers(self.content["contestants"][self.contestant]["means"]["all"])


def as_numbers(scores: Mapping[str, float | str | None]) -> dict[str, float]:
    """Scores as they were before they became strict json."""
    return {metric: math.nan if value is None else float(value) for metric, value in scores.items()}


@dataclass(frozen=True, kw_only=True)
class Comparison:
    """Two runs on the items that both were scored on."""

    metric: str
    heading: str
    scale: float  # 100 for what is shown in percent
    higher_is_better: bool
    names: list[str]
    a: ItemScores
    b: ItemScores
    left_out: dict[str, list[str]]  # why, and which items
    difference: Difference

    @property
    def verdict(self) -> str:
        """One sentence."""
        if (self.a.shown == self.b.shown).all() and self.difference.observed == 0:
            return f"identical: no item differs in {self.heading}"
        difference = self.difference
        sign = self.scale * (1 if self.higher_is_better else -1)
        gain = sign * difference.observed
        if gain < 0:  # then its size, and that of its interval, is how much worse
            sign = -sign
        low, high = sorted((sign * difference.low, sign * difference.high))
        word = "better" if gain > 0 else "worse" if gain < 0 else "no better"
        judged = "more than noise" if difference.p < 0.05 else "no more than noise"
        judged += f", as far as {len(self.names)} items can tell" if len(self.names) < FEW else ""
        return (
            f"B is {word} by {abs(gain):.2f} {self.heading} (95 % {low:.2f} … {high:.2f}, "
            f"p {difference.p:.2g}): {judged}"
        )


def main(argv: list[str] | None = None) -> int:
    """Compare and say so; returns the exit code."""
    parser = OneLineParser(prog="compare_results", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("a", type=Path, help="results.json of a run, or its folder")
    parser.add_argument("b", type=Path, help="the run that is compared with it")
    parser.add_argument("--contestant", nargs="+", default=[], help="whose scores (one name, or A's and B's)")
    parser.add_argument("--metric", help="such as average_jaccard, exact_auc_10; without: the main one")
    parser.add_argument("--samples", type=int, default=10_000, help="resamples of the bootstrap")
    parser.add_argument("--seed", type=int, default=0, help="of the resamples")
    parser.add_argument("--top", type=int, default=10, help="how many changed items are listed")
    parser.add_argument("--force", action="store_true", help="compare although the protocols differ")
    parser.add_argument("--json", type=Path, help="also write everything to this file")
    arguments = parser.parse_args(argv)
    return exit_code("compare_results", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    a, b = runs_of(arguments)
    found = compare(a, b, arguments)
    sys.stdout.write(report(found, a, b, arguments.top))
    if arguments.json is not None:
        write_text(arguments.json, json.dumps(as_json(found, a, b), indent=1) + "\n")


def runs_of(arguments: argparse.Namespace) -> tuple[Run, Run]:
    """Both runs. Raises ValueError if there is no such contestant, or they cannot be compared."""
    names = arguments.contestant
    if len(names) > 2:
        raise ValueError(f"--contestant: expected one name or two, got {len(names)}")
    chosen = (names[0], names[-1]) if names else (None, None)
    a, b = (read(path, name) for path, name in zip((arguments.a, arguments.b), chosen, strict=True))
    if a.content["benchmark"] != b.content["benchmark"]:
        raise ValueError(
            f"A is of the benchmark {a.content['benchmark']}, B of {b.content['benchmark']}: "
            f"they cannot be compared"
        )
    rules_a, rules_b = a.content["protocol"], b.content["protocol"]
    other = [key for key in {**rules_a, **rules_b} if rules_a.get(key) != rules_b.get(key)]
    if other and not arguments.force:
        key = other[0]
        raise ValueError(
            f"the protocols differ in {', '.join(other)} ({key}: {rules_a.get(key)} in A, {rules_b.get(key)} "
            f"in B); --force compares nevertheless"
        )
    return a, b


def read(path: Path, contestant: str | None) -> Run:
    """A run as it is on disk; without a name: the contestant that the run was about, its last."""
    path = existing_file(path / "results.json" if path.is_dir() else path)
    try:
        content = json.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise ValueError(f"{path}: is not json ({error})") from error
    wanted = {"benchmark", "protocol", "ranked_by", "contestants"}
    if not isinstance(content, dict) or not wanted <= set(content) or not content["contestants"]:
        raise ValueError(f"{path}: is not the results.json of an evaluation")
    contestants = list(content["contestants"])
    if contestant is not None and contestant not in contestants:
        raise ValueError(f"{path}: has no contestant {contestant!r}; there are {', '.join(contestants)}")
    return Run(path=path, content=content, contestant=contestant or contestants[-1])


def compare(a: Run, b: Run, arguments: argparse.Namespace) -> Comparison:
    """Everything there is to say. Raises ValueError if the runs share no item, or have no such metric."""
    metric = arguments.metric or main_metric(a)
    items_a, items_b = a.items, b.items
    common = [name for name in items_a if name in items_b]
    only = {
        "only in A": [name for name in items_a if name not in items_b],
        "only in B": [name for name in items_b if name not in items_a],
    }
    if not common:
        missing = ", ".join(only["only in A"][:SHOWN_NAMES])
        raise ValueError(f"the runs share no item: {b.path} lacks {missing} ...")
    try:
        scores = [
            item_scores([items[name] for name in common], metric, run.means)
            for items, run in ((items_a, a), (items_b, b))
        ]
    except ValueError as error:
        raise ValueError(f"--metric: {error}") from error
    parts = np.array([part for of_run in scores for part in (of_run.shown, of_run.values)])
    defined = ~np.isnan(parts).any(axis=0)
    undefined = [name for name, fine in zip(common, defined, strict=True) if not fine]
    a_scores, b_scores = (
        replace(s, shown=s.shown[defined], values=s.values[defined], tips=s.tips[defined]) for s in scores
    )
    shown = a.content.get("columns", {}).get(metric, {})
    return Comparison(
        metric=metric,
        heading=shown.get("heading", metric),
        scale=100.0 if shown.get("percent", True) else 1.0,
        higher_is_better=shown.get("better", "higher") == "higher",
        names=[name for name, fine in zip(common, defined, strict=True) if fine],
        a=a_scores,
        b=b_scores,
        left_out={why: names for why, names in (only | {"undefined": undefined}).items() if names},
        difference=paired_bootstrap(a_scores, b_scores, arguments.samples, arguments.seed),
    )


def item_scores(items: Sequence[Mapping[str, float]], metric: str, means: Mapping[str, float]) -> ItemScores:
    """What items give to a metric; ``means``: the run's scores over all of its items.

    A metric that items have is averaged. Areas and shares are made from the errors of items, as the
    benchmarks of pose and homographies do. Raises ValueError if it is neither.
    """
    if all(metric in scores for scores in items):
        values = np.array([scores[metric] for scores in items])
        if np.isinf(values).any():
            raise ValueError(
                f"{metric} is infinite on {np.isinf(values).sum()} items, which have no mean; choose an area "
                f"such as {next((name for name in means if 'auc' in name), 'exact_auc_5')}"
            )
        return ItemScores(label=metric, shown=values, values=values, tips=np.zeros_like(values))
    for pattern, measure in FROM_ERRORS.items():
        match = re.fullmatch(pattern, metric)
        if match is None:
            continue
        if match["unit"]:
            keys = [f"{match['kind'] or ''}corner_error"]
        else:  # those of every run of the solver, at the threshold that is reported
            runs = (error_key(means.get("threshold_px", np.nan), run) for run in count())
            keys = list(takewhile(items[0].__contains__, runs))
        if not keys or not all(key in scores for scores in items for key in keys):
            raise ValueError(f"{metric} cannot be made anew: items have no errors that it is made from")
        errors = np.array([[scores[key] for key in keys] for scores in items])
        values, tips = measure(errors, int(match["limit"]))
        label = keys[0] if match["unit"] else "pose_error"
        return ItemScores(label=label, shown=np.median(errors, axis=-1), values=values, tips=tips)
    made = [name for name in means if any(re.fullmatch(pattern, name) for pattern in FROM_ERRORS)]
    own = [name for name in items[0] if not name.startswith("pose_error_")]
    known = ", ".join(dict.fromkeys([*own, *made]))
    raise ValueError(f"there is no {metric} that items could be compared by; there is {known}")


def exact_area(errors: np.ndarray, threshold: int) -> tuple[np.ndarray, np.ndarray]:
    """Of errors (N, R), R for each item, which are pooled; a failure is inf."""
    below = np.where(errors < threshold, errors, 0)
    closeness = np.where(errors < threshold, 1 - below / threshold, 0)
    return closeness.mean(-1), below.max(-1) / (2 * threshold * errors.shape[-1])


def mean_of(hits: Callable[[np.ndarray, int], np.ndarray]) -> Callable:
    """A plain mean over items, and over the last axes of what ``hits`` makes of errors."""

    def measure(errors: np.ndarray, limit: int) -> tuple[np.ndarray, np.ndarray]:
        found = hits(errors, limit)
        return found.mean(tuple(range(1, found.ndim))), np.zeros(len(errors))

    return measure


FROM_ERRORS: dict[str, Callable[[np.ndarray, int], tuple[np.ndarray, np.ndarray]]] = {
    r"exact_auc_(?P<limit>\d+)(?P<unit>)": exact_area,
    r"approximate_auc_(?P<limit>\d+)(?P<unit>)": mean_of(
        lambda errors, limit: errors[..., None] < np.arange(BIN, limit + 1, BIN)
    ),
    r"share_below_(?P<limit>\d+)(?P<unit>)": mean_of(np.less),
    r"(?P<kind>linear_)?exact_auc_(?P<limit>\d+)(?P<unit>px)": exact_area,
    r"(?P<kind>)(?P<unit>corners)_within_(?P<limit>\d+)": mean_of(np.less_equal),
}


def paired_bootstrap(a: ItemScores, b: ItemScores, samples: int, seed: int) -> Difference:
    """How sure it is that B's score is another than A's, had the items been others of their kind.

    Both measure the same items in the same order. Raises ValueError for fewer than two items or samples.
    """
    rng, num_items = np.random.default_rng(seed), len(a.values)
    if num_items < 2 or samples < 2:
        raise ValueError(f"expected at least 2 resamples of at least 2 items, got {samples} of {num_items}")
    observed, rows, drawn = b.score - a.score, max(1, BLOCK // num_items), []
    for start in range(0, samples, rows):
        items = rng.integers(num_items, size=(min(rows, samples - start), num_items))
        drawn.append(b.of(items) - a.of(items))
    resampled = np.concatenate(drawn)
    # Resampled means of few items spread too little, so that noise would pass for a difference. Hesterberg's
    # expanded percentile interval: sqrt(n / (n - 1)), and Student's quantile over the normal one (by series).
    free, z2 = num_items - 1, NORMAL**2
    student = 1 + (z2 + 1) / (4 * free) + (5 * z2**2 + 16 * z2 + 3) / (96 * free**2)
    spread = observed + (resampled - observed) * np.sqrt(num_items / free) * student
    low, high = np.percentile(spread, INTERVAL)
    tail = min((spread <= 0).sum(), (spread >= 0).sum())  # never zero: there is always one more sample
    return Difference(
        observed=observed,
        low=float(low),
        high=float(high),
        p=float(min(1.0, 2 * (tail + 1) / (samples + 1))),
        share_above=float(np.mean(resampled > 0)),
    )


def main_metric(run: Run) -> str:
    """What papers report: the area for poses and homographies, else what items are ranked by."""
    areas = [metric for metric in run.means if metric.startswith("exact_auc_")]
    return areas[0] if areas else run.content["ranked_by"]


def changes(found: Comparison) -> list[tuple[str, float, float, float]]:
    """Name, A, B and B - A of the items that differ, those that differ most first."""
    scale = found.scale if found.a.label == found.metric else 1.0
    pairs = zip(found.names, scale * found.a.shown, scale * found.b.shown, strict=True)
    rows = [(name, float(a), float(b), float(b - a)) for name, a, b in pairs if a != b]
    return sorted(rows, key=lambda row: -abs(row[-1]))


def report(found: Comparison, a: Run, b: Run, top: int) -> str:
    """The comparison in words."""
    changed = changes(found)
    listed = changed[: max(top, 0)]
    width = max([len(name) for name, *_ in listed], default=0)
    lines = [
        f"{a.content.get('title', a.content['benchmark'])}: {found.heading}",
        f"A: {a.contestant}, {a.path}",
        f"B: {b.contestant}, {b.path}",
        *(f"left out, {why}: {named(names)}" for why, names in found.left_out.items()),
        f"{len(changed)} of {len(found.names)} items differ in {found.a.label}" + (":" if listed else ""),
        *(f"  {name:<{width}}  {x:9.3f} {y:9.3f} {gap:+9.3f}" for name, x, y, gap in listed),
        *([f"  and {len(changed) - len(listed)} more"] if len(changed) > len(listed) else []),
    ]
    difference, scale = found.difference, found.scale
    low, high = scale * difference.low, scale * difference.high
    lines += [
        f"A {scale * found.a.score:.3f}, B {scale * found.b.score:.3f}",
        f"B - A {scale * difference.observed:+.3f} (95 % {low:+.3f} … {high:+.3f})",
        f"two-sided p {difference.p:.2g}; B is above A in {difference.share_above:.1%} of the resamples",
    ]
    return "\n".join([*lines, found.verdict]) + "\n"


def named(names: list[str]) -> str:
    more = f" and {len(names) - SHOWN_NAMES} more" if len(names) > SHOWN_NAMES else ""
    return f"{', '.join(names[:SHOWN_NAMES])}{more}"


def as_json(found: Comparison, a: Run, b: Run) -> dict:
    """The comparison for machines; scores as they are kept, not in percent."""
    return {
        "benchmark": a.content["benchmark"],
        "metric": found.metric,
        "a": {"contestant": a.contestant, "score": found.a.score},
        "b": {"contestant": b.contestant, "score": found.b.score},
        "items": len(found.names),
        "left_out": found.left_out,
        "difference": asdict(found.difference),
        "verdict": found.verdict,
        "changed_in": found.a.label,
        "changed": [{"item": name, **finite({"a": x, "b": y})} for name, x, y, _ in changes(found)],
    }


if __name__ == "__main__":
    sys.exit(main())
