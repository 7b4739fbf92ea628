"""The parser of ``retracker measure``, and the options that ``retracker track`` shares with it."""

import argparse
import re
from collections.abc import Sequence
from pathlib import Path

from retracker.options import (
    USE_A_POINT,
    OneLineParser,
    decimal,
    frame_rate,
    has_too_many_numbers,
)


def add_measuring(parser: OneLineParser) -> None:
    about = "Each of these adds positions, velocities and accelerations to the .csv."
    add = parser.add_argument_group("measuring", about).add_argument
    scale = "a known length: 120px=30cm, or x,y;x,y=30cm (default: pixels)"
    add("--scale", type=known_length, metavar="PX=LENGTH", help=scale)
    origin = "a position in pixels, or a tracked point to follow (default: the lower-left corner)"
    add("--origin", metavar="X,Y|POINT", help=origin)
    x_axis = "degrees counter-clockwise from pointing right, or a position x,y on it (default: 0)"
    add("--x-axis", metavar="DEG|X,Y", help=x_axis)
    add(
        "--flip-y",
        action="store_true",
        help="let y point down; the default origin is then the upper-left corner",
    )
    smoothing = "frames that a velocity is fitted to, at least 3 (default: those of 1/15 s)"
    add("--smoothing", type=int, metavar="FRAMES", help=smoothing)
    angle = "the angle at point B, or with A,B the direction from A to B; may be repeated"
    add("--angle", action="append", default=[], metavar="A,B,C", help=angle)
    fixed = "a point that stays at this position in pixels, such as pivot=120,80; may be repeated"
    add("--fixed", action="append", default=[], metavar="NAME=X,Y", help=fixed)


def parse_measure(argv: Sequence[str] | None) -> argparse.Namespace:
    about = "Measure saved tracks: positions, velocities, accelerations and angles, as a table and a plot."
    about += " For a folder, write one table with a row for each video and animal."
    parser = OneLineParser(prog="retracker measure", description=about)
    add = parser.add_argument
    add(
        "tracks",
        type=Path,
        help="an .npz or .csv file of retracker track, or of the demo; or a study's folder",
    )
    add_measuring(parser)
    rate = "frames per second when filming, such as 240 or 1/30 (default: the times of the tracks)"
    add("--fps", type=frame_rate, metavar="RATE", help=rate)
    wrong = "leave out these frames of a point, such as ball:10-20; may be repeated"
    add("--wrong", action="append", default=[], metavar="POINT:FIRST-LAST", help=wrong)
    aspect = (
        "a pixel's width divided by its height (default: that of the tracks, but 1 for a folder's --scale)"
    )
    add("--pixel-aspect", type=float, metavar="RATIO", help=aspect)
    distance = "the distance between two points; may be repeated"
    add("--distance", action="append", default=[], metavar="A,B", help=distance)
    plot = (
        "also plot some of x, y, path, speed, vx, vy, ax, ay, acceleration, angle, angular_velocity, distance"
    )
    add("--plot", metavar="A,B,...", help=plot)
    add("--plot-points", metavar="A,B,...", help="names or ids of the points (default: all that move)")
    add("--against", default="t", metavar="QUANTITY", help="the horizontal axis, such as x (default: time)")
    add("--fit", choices=("line", "parabola"), help="fit this to each curve of --plot (default: to y)")
    add("--fit-frames", metavar="FIRST-LAST", help="the frames to fit, such as 10-20 (default: all)")
    add("--out", type=Path, default=Path("."), help="folder for the files (default: this one)")
    _add_study(parser)
    return parser.parse_args(argv)


def _add_study(parser: OneLineParser) -> None:
    about = "Each video is measured with its setup from the browser app, unless an option above replaces it."
    add = parser.add_argument_group("for a folder", about).add_argument
    add("--setup", type=Path, metavar="FILE", help="a saved setup, in place of that of the browser app")
    confirm = (
        "give numbers also where the setup could not be placed: in these videos, or without names in all"
    )
    add("--confirm-setup", nargs="*", metavar="VIDEO", help=confirm)
    part = "the body part to measure, or mean for the mean of all (default: the middle of the body)"
    add("--part", metavar="NAME", help=part)
    cut_off = "hide the positions of DeepLabCut and SLEAP below this likelihood (default: 0.6)"
    add("--min-confidence", type=decimal, metavar="0..1", help=cut_off)
    add("--bin", type=decimal, metavar="SECONDS", help="a row for every so many seconds of each video")
    add("--positions", action="store_true", help="also write one long table of all positions")
    add("--visits", action="store_true", help="also write a table with a row for each visit to a zone")


def known_length(text: str) -> str:
    """The type of ``--scale``: its text, with decimal points in the numbers that have a unit."""
    if any(has_too_many_numbers(end, "x,y") for end in text.partition("=")[0].split(";")):
        raise argparse.ArgumentTypeError(f"expected two positions x,y;x,y, got {text!r}; {USE_A_POINT}")
    before_unit = r"(?:^|(?<==))\s*[\d.]*,[\d.,]*\d(?=\s*[^\W\d])"
    return re.sub(before_unit, lambda number: str(decimal(number[0])), text)
