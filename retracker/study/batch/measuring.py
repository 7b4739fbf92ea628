"""The options of measuring, which ``retracker track`` and ``retracker measure`` share."""

import re
from argparse import Namespace
from collections.abc import Sequence
from typing import Any

import torch

from retracker import shell
from retracker.media.units import (
    Axes,
    Scale,
    angle_points,
    checked_smoothing,
    point_index,
    with_fixed_points,
)
from retracker.options import USE_A_POINT
from retracker.results.measuring import Measurement, measure
from retracker.shell import say
from retracker.study.batch import tables
from retracker.study.batch.options import TrackOptions
from retracker.types import VideoTracks

OPTIONS = ("scale", "origin", "x_axis", "flip_y", "smoothing", "angle", "fixed")

Options = TrackOptions | Namespace  # or the arguments of ``retracker measure``


def given_options(args: Options, names: Sequence[str] = OPTIONS) -> list[str]:
    """The options of measuring that the command line has."""
    return [f"--{name.replace('_', '-')}" for name in names if getattr(args, name) not in (None, False, [])]


def check_options(args: Options, formats: Sequence[str]) -> None:
    """Raise ValueError, before anything is tracked, for an option that is malformed or would do nothing."""
    scale_of(args, pixel_aspect=1.0)
    axes_of(args, height=0, pixel_aspect=1.0)
    explain_x_axis(args)
    if args.smoothing is not None:
        checked_smoothing(args.smoothing)
    for option in given_options(args):
        if "csv" not in formats and not (option in ("--angle", "--fixed") and "mp4" in formats):
            raise ValueError(f"{option}: adds columns to a table; expected csv in --save")


def check_angles(args: Options, names: tuple[str, ...] | None, num_points: int) -> None:
    """Raise ValueError, before anything is tracked, if an option names a point that there will not be."""
    nothing = torch.zeros(0, num_points)
    untracked = VideoTracks(
        tracks=torch.zeros(0, num_points, 2), visible=nothing.bool(), confidence=nothing, names=names
    )
    untracked = with_fixed_points(untracked, parse_fixed(args.fixed))
    _check_origin(args, untracked)
    for text in args.angle:
        angle_points(untracked, tables.parse_names(text))


def motion_for(kind: str, args: Options, result: VideoTracks) -> Measurement | None:
    """What the options add to a format of ``retracker track``: columns to a table, angles to a video."""
    if (kind == "csv" and given_options(args)) or (kind == "mp4" and (args.angle or args.fixed)):
        return measured(args, result)
    return None


def measured(args: Options, result: VideoTracks, **more: Any) -> Measurement:
    """Measure by the options that both commands have, and by ``more`` arguments of ``measure``."""
    fixed = parse_fixed(args.fixed)
    _check_origin(args, with_fixed_points(result, fixed))
    axes = axes_of(args, result.size[0] if result.size else 0, result.pixel_aspect)
    angles = [tables.parse_names(text) for text in args.angle]
    scale = scale_of(args, result.pixel_aspect)
    return measure(result, scale, axes=axes, smoothing=args.smoothing, angles=angles, fixed=fixed, **more)


def parse_fixed(texts: Sequence[str]) -> dict[str, list[float]]:
    """The positions of fixed points by their names, each given as "pivot=120,80"."""
    fixed = {}
    for text in texts:
        name, _, numbers = text.rpartition("=")
        name, position = name.strip(), shell.parse_numbers(numbers)
        if not name or len(position) != 2:
            hint = f"; {USE_A_POINT}" if len(position) > 2 else ""
            raise ValueError(f"--fixed: expected a name and x,y, such as pivot=120,80, got {text!r}{hint}")
        if name in fixed:
            raise ValueError(f"--fixed: {name} is given twice")
        fixed[name] = position
    return fixed


def scale_of(args: Options, pixel_aspect: float) -> Scale:
    if args.scale is None:
        return Scale(unit_per_px=1.0, unit="px", pixel_aspect=pixel_aspect)
    return tables.parse_scale(args.scale, pixel_aspect)


def axes_of(args: Options, height: int, pixel_aspect: float) -> Axes:
    origin = _origin(args, height)
    x_axis = shell.parse_numbers(args.x_axis or "0")
    if len(x_axis) == 1:
        return Axes(origin=origin, tilt=x_axis[0], flip_y=args.flip_y)
    if len(x_axis) != 2 or args.origin is None or isinstance(origin, str):
        expected = "expected degrees, or a position x,y with --origin X,Y"
        hint = f"; {USE_A_POINT}" if len(x_axis) == 2 else ""
        raise ValueError(f"--x-axis: {expected}, got {args.x_axis!r}{hint}")
    return Axes.through(origin, x_axis, pixel_aspect, flip_y=args.flip_y)


def _origin(args: Options, height: int) -> tuple[float, float] | str:
    """A position, or the name of the point to follow."""
    if args.origin is None:
        return 0.0, 0.0 if args.flip_y else float(height)
    position = shell.parse_numbers(args.origin)
    return (position[0], position[1]) if len(position) == 2 else args.origin.strip()


def _check_origin(args: Options, result: VideoTracks) -> None:
    origin = _origin(args, height=0)
    if isinstance(origin, str):
        try:
            point_index(result, origin)
        except ValueError as error:
            raise ValueError(f"--origin: expected x,y in pixels, or a point, but {error}") from error


def explain_x_axis(args: Options) -> None:
    """12,5 may be meant as 12.5 degrees."""
    if parts := re.fullmatch(r"\s*(-?\d+),(\d+)\s*", args.x_axis or ""):
        say(f"--x-axis: {args.x_axis} is taken as a position x,y; for degrees, write {parts[1]}.{parts[2]}")
