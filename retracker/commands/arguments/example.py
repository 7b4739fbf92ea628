"""The parser of ``retracker example``."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser

ABOUT = """Make a small study on which to try learning, tracking and the review.

It renders short videos of a mouse into FOLDER/videos, and labels some of their frames
as a project of DeepLabCut. Nothing is downloaded. The manual's tutorial goes on from here."""


def parse_example(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(prog="retracker example", description=ABOUT)
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="a new or empty folder")
    return parser.parse_args(argv)
