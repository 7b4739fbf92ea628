"""``retracker measure``: measure saved tracks or a study; and the same options for ``retracker track``."""

import re
from argparse import Namespace
from collections.abc import Sequence
from math import inf
from pathlib import Path
from typing import Any

import torch

from retracker.commands import shell, tables
from retracker.commands.output_names import note_inputs, unused_stem
from retracker.commands.shell import say
from retracker.demo.saved_study import study_at, update_result
from retracker.demo.study_table import summarise
from retracker.media.fitting import TIME, Fit, fit_curve, plotted_indices
from retracker.media.setups import Setup
from retracker.media.units import (
    Axes,
    Scale,
    Stretch,
    angle_points,
    check_quantity,
    checked_smoothing,
    point_index,
    with_fixed_points,
)
from retracker.options import USE_A_POINT
from retracker.results import read_tracks
from retracker.results.measuring import Measurement, measure
from retracker.types import VideoTracks

OPTIONS = ("scale", "origin", "x_axis", "flip_y", "smoothing", "angle", "fixed")
OF_A_FILE = ("angle", "distance", "fixed", "wrong", "plot", "plot_points", "fit", "fit_frames")
OF_A_FOLDER = ("part", "bin", "positions")
FRAMES = r"\s*(\d{1,15})\s*(?:[-–]\s*(\d{1,15})\s*)?"  # 10-20, or 10 for one


def run(args: Namespace) -> None:
    """Measure a folder or a file. Raises ValueError for a user's mistake."""
    shell.refuse((not 0 < args.pixel_aspect < inf, "--pixel-aspect: expected a positive ratio"))
    if args.tracks.is_dir():
        _measure_study(args)
    else:
        _measure_file(args)


def _measure_study(args: Namespace) -> None:
    """Write ``<folder>_summary.csv``, and perhaps ``<folder>_positions.csv``."""
    shell.refuse(
        *((True, f"{option}: is for one file of tracks") for option in given_options(args, OF_A_FILE)),
        (args.against != TIME, "--against: is for one file of tracks"),
        ((args.x_axis or args.flip_y) and not args.origin, "for a folder, other axes need --origin"),
        (args.pixel_aspect != 1 and not args.scale, "for a folder, --pixel-aspect needs --scale"),
    )
    shell.check_folder("--out", args.out)
    _explain_x_axis(args)
    setup = Setup(
        scale=_scale(args, args.pixel_aspect) if args.scale else None,
        axes=_axes(args, height=0, pixel_aspect=args.pixel_aspect) if args.origin else None,
        fps=args.fps,
        smoothing=args.smoothing,
    )
    summary = summarise(args.tracks, setup, part=args.part, bin_s=args.bin)
    for note in summary.notes:
        say(note)

    writers = {"_summary.csv": summary.save}
    if args.positions:
        writers["_positions.csv"] = summary.save_positions
    stem = unused_stem(args.tracks.resolve().name, args.out, list(writers), [args.tracks])
    for ending, write in writers.items():
        table = args.out / f"{stem}{ending}"
        write(table)
        note_inputs(table, [args.tracks])
        say(f"wrote {table}")


def _measure_file(args: Namespace) -> None:
    """Write ``<tracks>_measured.csv``, and perhaps a plot."""
    quantities = tables.parse_names(args.plot or ("y" if args.fit or args.against != TIME else ""))
    for quantity in quantities:
        check_quantity(quantity)
    shell.refuse(
        (args.plot_points and not quantities, "--plot-points: is for --plot"),
        (args.fit_frames and not args.fit, "--fit-frames: is for --fit"),
        *(
            (True, f"{option}: is for a folder, but {args.tracks} is none")
            for option in given_options(args, OF_A_FOLDER)
        ),
    )
    wrong = [parse_stretch(text) for text in args.wrong]
    distances = [tables.parse_names(text) for text in args.distance]
    _prepare_study_file(args.tracks)
    result = read_tracks(args.tracks)
    if result.size is None and args.origin is None:
        raise ValueError(f"{args.tracks}: does not store the size of the frames; expected --origin X,Y")
    measurement = _measure(args, result, args.pixel_aspect, wrong=wrong, fps=args.fps, distances=distances)
    _explain_x_axis(args)
    if measurement.times is None:
        say(f"{args.tracks} holds no times, so the table has no velocities; --fps adds them")
    points = tables.parse_names(args.plot_points or "")
    fits = _fits(args, measurement, quantities, points) if args.fit else []
    for fit in fits:
        say("\n  ".join(fit.lines))

    shell.check_folder("--out", args.out)
    stem = unused_stem(args.tracks.stem, args.out, ["_measured.csv"], [args.tracks])
    table = args.out / f"{stem}_measured.csv"
    measurement.save(table)
    note_inputs(table, [args.tracks])
    say(f"wrote {table}")
    if quantities:
        measurement.plot(table.with_suffix(".png"), quantities, points, against=args.against, fits=fits)
        say(f"wrote {table.with_suffix('.png')}")


def _prepare_study_file(path: Path) -> None:
    """Give a study's result its latest edits. One that cannot get them is still measured."""
    try:
        if study := study_at(path.parent):
            say(f"one file is measured without the app's setup; to use that, measure {study.project.parent}")
        update_result(path)
    except ValueError as error:
        say(f"{error}; measuring {path} as it is")


def _fits(
    args: Namespace, motion: Measurement, quantities: Sequence[str], points: Sequence[str]
) -> list[Fit]:
    """A fit for each curve of the plot."""
    frames = None
    if args.fit_frames is not None:
        if (stretch := re.fullmatch(FRAMES, args.fit_frames)) is None:
            raise ValueError(f"--fit-frames: expected frames such as 10-20, got {args.fit_frames!r}")
        frames = int(stretch[1]), int(stretch[2] or stretch[1])
    return [
        fit_curve(motion, quantity, args.fit, index, frames, args.against)
        for quantity in quantities
        for index in plotted_indices(motion, quantity, points)
    ]


def given_options(args: Namespace, names: Sequence[str] = OPTIONS) -> list[str]:
    """The options of measuring that the command line has."""
    return [f"--{name.replace('_', '-')}" for name in names if getattr(args, name) not in (None, False, [])]


def check_options(args: Namespace, formats: Sequence[str]) -> None:
    """Raise ValueError, before anything is tracked, for an option that is malformed or would do nothing."""
    _scale(args, pixel_aspect=1.0)
    _axes(args, height=0, pixel_aspect=1.0)
    _explain_x_axis(args)
    if args.smoothing is not None:
        checked_smoothing(args.smoothing)
    for option in given_options(args):
        if "csv" not in formats and not (option in ("--angle", "--fixed") and "mp4" in formats):
            raise ValueError(f"{option}: adds columns to a table; expected csv in --save")


def check_angles(args: Namespace, names: tuple[str, ...] | None, num_points: int) -> None:
    """Raise ValueError, before anything is tracked, if an option names a point that there will not be."""
    nothing = torch.zeros(0, num_points)
    untracked = VideoTracks(
        tracks=torch.zeros(0, num_points, 2), visible=nothing.bool(), confidence=nothing, names=names
    )
    untracked = with_fixed_points(untracked, parse_fixed(args.fixed))
    _check_origin(args, untracked)
    for text in args.angle:
        angle_points(untracked, tables.parse_names(text))


def motion_for(kind: str, args: Namespace, result: VideoTracks, pixel_aspect: float) -> Measurement | None:
    """What the options add to a format of ``retracker track``: columns to a table, angles to a video."""
    if (kind == "csv" and given_options(args)) or (kind == "mp4" and (args.angle or args.fixed)):
        return _measure(args, result, pixel_aspect)
    return None


def _measure(args: Namespace, result: VideoTracks, pixel_aspect: float, **more: Any) -> Measurement:
    """Measure by the options that both commands have, and by ``more`` arguments of ``measure``."""
    fixed = parse_fixed(args.fixed)
    _check_origin(args, with_fixed_points(result, fixed))
    axes = _axes(args, result.size[0] if result.size else 0, pixel_aspect)
    angles = [tables.parse_names(text) for text in args.angle]
    scale = _scale(args, pixel_aspect)
    return measure(result, scale, axes=axes, smoothing=args.smoothing, angles=angles, fixed=fixed, **more)


def parse_stretch(text: str) -> Stretch:
    """A point and some frames, as "ball:10-20", or "ball:10" for one."""
    parts = re.fullmatch(f"(.+):{FRAMES}", text)
    if parts is None:
        raise ValueError(f"--wrong: expected a point and its frames, such as ball:10-20, got {text!r}")
    return parts[1].strip(), int(parts[2]), int(parts[3] or parts[2])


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


def _scale(args: Namespace, pixel_aspect: float) -> Scale:
    if args.scale is None:
        return Scale(unit_per_px=1.0, unit="px", pixel_aspect=pixel_aspect)
    return tables.parse_scale(args.scale, pixel_aspect)


def _axes(args: Namespace, height: int, pixel_aspect: float) -> Axes:
    origin = _origin(args, height)
    x_axis = shell.parse_numbers(args.x_axis or "0")
    if len(x_axis) == 1:
        return Axes(origin=origin, tilt=x_axis[0], flip_y=args.flip_y)
    if len(x_axis) != 2 or args.origin is None or isinstance(origin, str):
        expected = "expected degrees, or a position x,y with --origin X,Y"
        hint = f"; {USE_A_POINT}" if len(x_axis) == 2 else ""
        raise ValueError(f"--x-axis: {expected}, got {args.x_axis!r}{hint}")
    return Axes.through(origin, x_axis, pixel_aspect, flip_y=args.flip_y)


def _origin(args: Namespace, height: int) -> tuple[float, float] | str:
    """A position, or the name of the point to follow."""
    if args.origin is None:
        return 0.0, 0.0 if args.flip_y else float(height)
    position = shell.parse_numbers(args.origin)
    return (position[0], position[1]) if len(position) == 2 else args.origin.strip()


def _check_origin(args: Namespace, result: VideoTracks) -> None:
    origin = _origin(args, height=0)
    if isinstance(origin, str):
        try:
            point_index(result, origin)
        except ValueError as error:
            raise ValueError(f"--origin: expected x,y in pixels, or a point, but {error}") from error


def _explain_x_axis(args: Namespace) -> None:
    """12,5 may be meant as 12.5 degrees."""
    if parts := re.fullmatch(r"\s*(-?\d+),(\d+)\s*", args.x_axis or ""):
        say(f"--x-axis: {args.x_axis} is taken as a position x,y; for degrees, write {parts[1]}.{parts[2]}")
