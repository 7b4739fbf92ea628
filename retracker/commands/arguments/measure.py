"""The parser of ``retracker measure``, and the options that ``retracker track`` shares with it."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.commands.arguments.parser import OneLineParser, frame_rate


def add_measuring(parser: OneLineParser) -> None:
    about = "Each of these adds positions, velocities and accelerations to the .csv."
    add = parser.add_argument_group("measuring", about).add_argument
    add("--scale", metavar="PX=LENGTH", help="a known length: 120px=30cm, or x,y;x,y=30cm (default: pixels)")
    add("--origin", metavar="X,Y", help="the origin, in px of the video (default: the lower-left corner)")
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


def parse_measure(argv: Sequence[str] | None) -> argparse.Namespace:
    about = "Measure saved tracks: positions, velocities, accelerations and angles, as a table and a plot."
    parser = OneLineParser(prog="retracker measure", description=about)
    add = parser.add_argument
    add("tracks", type=Path, help="an .npz or .csv file of retracker track, or of the demo")
    add_measuring(parser)
    rate = "frames per second when filming, such as 240 or 1/30 (default: the times of the tracks)"
    add("--fps", type=frame_rate, metavar="RATE", help=rate)
    wrong = "leave out these frames of a point, such as ball:10-20; may be repeated"
    add("--wrong", action="append", default=[], metavar="POINT:FIRST-LAST", help=wrong)
    aspect = "a pixel's width divided by its height, for anamorphic videos (default: 1)"
    add("--pixel-aspect", type=float, default=1.0, metavar="RATIO", help=aspect)
    plot = "also plot some of x, y, path, speed, vx, vy, ax, ay, acceleration, angle, angular_velocity"
    add("--plot", metavar="A,B,...", help=plot)
    add("--plot-points", metavar="A,B,...", help="names or ids of the points to plot (default: all)")
    add("--out", type=Path, default=Path("."), help="folder for the files (default: this one)")
    return parser.parse_args(argv)
