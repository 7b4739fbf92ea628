"""``retracker compare``: what changed between two evaluations, and whether it is more than noise."""

import json
from argparse import Namespace
from collections.abc import Mapping
from typing import Any

from retracker.benchmarks.causes import Cause
from retracker.benchmarks.compare import (
    SHOWN_NAMES,
    check_comparable,
    column_of,
    compare,
    compare_causes,
    read_run,
)
from retracker.media.files import write_text
from retracker.shell import say


def run(arguments: Namespace) -> None:
    """Compare two evaluations and print the result."""
    methods = arguments.contestant or [None]
    if len(methods) > 2:
        raise ValueError(f"--contestant: expected one name or two, got {len(methods)}")
    a = read_run(arguments.a, methods[0])
    b = read_run(arguments.b, methods[-1])
    check_comparable(a, b, force=arguments.force)
    column = column_of(a, arguments.metric)
    comparison = compare(a, b, column, arguments.samples, arguments.seed)

    say(f"{a.content.get('title', comparison['benchmark'])}: {column.heading}")
    say(f"A: {a.method}, {a.path}")
    say(f"B: {b.method}, {b.path}")
    print_items(comparison, top=max(arguments.top, 0))
    print_scores(comparison, scale=100.0 if column.percent else 1.0)
    if causes := compare_causes(a, b, arguments.samples, arguments.seed):
        comparison["causes"] = causes
        print_causes(causes)
    elif bool(a.causes) != bool(b.causes):
        say(f"causes: {'B' if a.causes else 'A'} has none; repeat its evaluation with diagnose=true")
    if arguments.json is not None:
        write_text(arguments.json, json.dumps(comparison, indent=1) + "\n")


def print_items(comparison: Mapping[str, Any], top: int) -> None:
    """Print which items were left out, and the ``top`` largest changes."""
    for reason, names in comparison["left_out"].items():
        more = f" and {len(names) - SHOWN_NAMES} more" if len(names) > SHOWN_NAMES else ""
        say(f"left out, {reason}: {', '.join(names[:SHOWN_NAMES])}{more}")
    changed = comparison["changed"]
    listed = changed[:top]
    colon = ":" if listed else ""
    say(f"{len(changed)} of {comparison['items']} items differ in {comparison['changed_in']}{colon}")
    width = max((len(row["item"]) for row in listed), default=0)
    for row in listed:
        in_a, in_b = float(row["a"]), float(row["b"])
        say(f"  {row['item']:<{width}}  {in_a:9.3f} {in_b:9.3f} {in_b - in_a:+9.3f}")
    if len(changed) > top:
        say(f"  and {len(changed) - top} more")


def print_scores(comparison: Mapping[str, Any], scale: float) -> None:
    """Print both scores and their difference, times ``scale``, and the verdict."""
    difference = comparison["difference"]
    observed, low, high = (scale * difference[key] for key in ("observed", "low", "high"))
    say(f"A {scale * comparison['a']['score']:.3f}, B {scale * comparison['b']['score']:.3f}")
    say(f"B - A {observed:+.3f} (95 % {low:+.3f} … {high:+.3f})")
    share = difference["share_above"]
    say(f"two-sided p {difference['p']:.2g}; B is above A in {share:.1%} of the resamples")
    say(comparison["verdict"])


def print_causes(causes: Mapping[str, Mapping[str, Any]]) -> None:
    """Print each cause's percentage in both runs, and its change."""
    width = max(len(cause.words) for cause in Cause)
    say(f"{'% of the visible positions':<{width + 2}} {'A':>6} {'B':>6} {'B - A':>6}")
    for cause in Cause:
        change = causes[cause.key]
        observed, low, high = (100 * change["difference"][key] for key in ("observed", "low", "high"))
        shares = f"{100 * change['a']:6.1f} {100 * change['b']:6.1f} {observed:+6.1f}"
        say(f"  {cause.words:<{width}} {shares} (95 % {low:+.1f} … {high:+.1f})")
