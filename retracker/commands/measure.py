"""``retracker measure``: measure saved tracks; and the same options for ``retracker track``."""

import re
from argparse import Namespace
from collections.abc import Sequence
from math import inf
from typing import Any

import torch

from retracker.commands import shell, tables
from retracker.commands.output_names import note_inputs, unused_stem
from retracker.commands.shell import say
from retracker.media.units import Axes, Scale, Stretch, angle_points, check_quantity, checked_smoothing
from retracker.results import read_tracks
from retracker.results.measuring import Measurement, measure
from retracker.types import VideoTracks

OPTIONS = ("scale", "origin", "x_axis", "flip_y", "smoothing", "angle")


def run(args: Namespace) -> None:
    """Write ``<tracks>_measured.csv``, and perhaps a plot. Raises ValueError for a user's mistake."""
    quantities = tables.parse_names(args.plot or "")
    for quantity in quantities:
        check_quantity(quantity)
    shell.refuse(
        (args.plot_points and not quantities, "--plot-points: is for --plot"),
        (not 0 < args.pixel_aspect < inf, "--pixel-aspect: expected a positive ratio"),
    )
    wrong = [parse_stretch(text) for text in args.wrong]
    result = read_tracks(args.tracks)
    if result.size is None and args.origin is None:
        raise ValueError(f"{args.tracks}: does not store the size of the frames; expected --origin X,Y")
    measurement = _measure(args, result, args.pixel_aspect, wrong=wrong, fps=args.fps)
    if measurement.times is None:
        say(f"{args.tracks} holds no times, so the table has no velocities; --fps adds them")

    shell.check_folder("--out", args.out)
    stem = unused_stem(args.tracks.stem, args.out, ["_measured.csv"], [args.tracks])
    table = args.out / f"{stem}_measured.csv"
    measurement.save(table)
    note_inputs(table, [args.tracks])
    say(f"wrote {table}")
    if quantities:
        measurement.plot(table.with_suffix(".png"), quantities, tables.parse_names(args.plot_points or ""))
        say(f"wrote {table.with_suffix('.png')}")


def given_options(args: Namespace) -> list[str]:
    """The options of measuring that the command line has."""
    return [f"--{name.replace('_', '-')}" for name in OPTIONS if getattr(args, name) not in (None, False, [])]


def check_options(args: Namespace, formats: Sequence[str]) -> None:
    """Raise ValueError, before anything is tracked, for an option that is malformed or would do nothing."""
    _scale(args, pixel_aspect=1.0)
    _axes(args, height=0, pixel_aspect=1.0)
    if args.smoothing is not None:
        checked_smoothing(args.smoothing)
    for option in given_options(args):
        if "csv" not in formats and not (option == "--angle" and "mp4" in formats):
            raise ValueError(f"{option}: adds columns to a table; expected csv in --save")


def check_angles(args: Namespace, names: tuple[str, ...] | None, num_points: int) -> None:
    """Raise ValueError, before anything is tracked, if an angle names a point that there will not be."""
    nothing = torch.zeros(0, num_points)
    untracked = VideoTracks(
        tracks=torch.zeros(0, num_points, 2), visible=nothing.bool(), confidence=nothing, names=names
    )
    for text in args.angle:
        angle_points(untracked, tables.parse_names(text))


def motion_for(kind: str, args: Namespace, result: VideoTracks, pixel_aspect: float) -> Measurement | None:
    """What the options add to a format of ``retracker track``: columns to a table, angles to a video."""
    if (kind == "csv" and given_options(args)) or (kind == "mp4" and args.angle):
        return _measure(args, result, pixel_aspect)
    return None


def _measure(args: Namespace, result: VideoTracks, pixel_aspect: float, **more: Any) -> Measurement:
    """Measure by the options that both commands have, and by ``more`` arguments of ``measure``."""
    axes = _axes(args, result.size[0] if result.size else 0, pixel_aspect)
    angles = [tables.parse_names(text) for text in args.angle]
    scale = _scale(args, pixel_aspect)
    return measure(result, scale, axes=axes, smoothing=args.smoothing, angles=angles, **more)


def parse_stretch(text: str) -> Stretch:
    """A point and some frames, as "ball:10-20", or "ball:10" for one."""
    parts = re.fullmatch(r"(.+):\s*(\d{1,15})\s*(?:[-–]\s*(\d{1,15})\s*)?", text)
    if parts is None:
        raise ValueError(f"--wrong: expected a point and its frames, such as ball:10-20, got {text!r}")
    return parts[1].strip(), int(parts[2]), int(parts[3] or parts[2])


def _scale(args: Namespace, pixel_aspect: float) -> Scale:
    if args.scale is None:
        return Scale(unit_per_px=1.0, unit="px", pixel_aspect=pixel_aspect)
    return tables.parse_scale(args.scale, pixel_aspect)


def _axes(args: Namespace, height: int, pixel_aspect: float) -> Axes:
    if args.origin is None:
        origin = [0.0, 0.0 if args.flip_y else float(height)]
    elif len(origin := shell.parse_numbers(args.origin)) != 2:
        raise ValueError(f"--origin: expected x,y in pixels, got {args.origin!r}")
    x_axis = shell.parse_numbers(args.x_axis or "0")
    if len(x_axis) == 1:
        return Axes(origin=(origin[0], origin[1]), tilt=x_axis[0], flip_y=args.flip_y)
    if len(x_axis) != 2 or args.origin is None:
        raise ValueError(f"--x-axis: expected degrees, or a position x,y with --origin, got {args.x_axis!r}")
    return Axes.through(origin, x_axis, pixel_aspect, flip_y=args.flip_y)
