"""The parser of ``retracker compare``."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser

ABOUT = """Show what changed between two evaluations, and whether it is more than noise.

Prints the items that changed, the difference of the scores, and its significance by a paired
bootstrap over items (95 % interval, two-sided p). To compare two methods of one evaluation,
name it twice: retracker compare RUN RUN --contestant lucas_kanade ReTracker"""


def parse_compare(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(prog="retracker compare", description=ABOUT)
    add = parser.add_argument
    add("a", type=Path, help="results.json of an evaluation, or its folder")
    add("b", type=Path, help="the evaluation that is compared with it")
    method = "the method: one name, or A's and B's (default: the last of each evaluation)"
    add("--contestant", nargs="+", default=[], metavar="NAME", help=method)
    add("--metric", help="such as average_jaccard or exact_auc_10 (default: the main one)")
    add("--samples", type=int, default=10_000, help="resamples of the bootstrap (default: %(default)s)")
    add("--seed", type=int, default=0, help="seeds the resamples (default: 0)")
    add("--top", type=int, default=10, metavar="N", help="list N changed items (default: %(default)s)")
    add("--force", action="store_true", help="compare although the protocols differ")
    add("--json", type=Path, metavar="FILE", help="also write everything to this file")
    return parser.parse_args(argv)
