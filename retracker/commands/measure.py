"""``retracker measure``: measure saved tracks or a study."""

import re
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import replace
from math import inf
from pathlib import Path

from retracker import shell
from retracker.media.fitting import TIME, Fit, plotted_indices
from retracker.media.units import (
    Stretch,
    check_quantity,
    replaced_rate,
)
from retracker.results import read_dense_tracks
from retracker.results.doubtful_values import settled_fit
from retracker.results.measuring import Measurement
from retracker.shell import say
from retracker.study.batch import tables
from retracker.study.batch.measuring import axes_of, explain_x_axis, given_options, measured, scale_of
from retracker.study.project.saved_study import study_at, update_result
from retracker.study.results.output_names import located, note_inputs, unused_stem
from retracker.study.setup.setup_files import read_setup
from retracker.study.setup.setups import Setup, overridden
from retracker.study.table.study_table import summarise

OF_A_FILE = ("angle", "distance", "fixed", "wrong", "plot", "plot_points", "fit", "fit_frames")
OF_A_FOLDER = ("setup", "part", "min_confidence", "bin", "positions", "visits", "confirm_setup")
FRAMES = r"\s*(\d{1,15})\s*(?:[-–]\s*(\d{1,15})\s*)?"  # 10-20, or 10 for one


def run(args: Namespace) -> None:
    """Measure a folder or a file. Raises ValueError for a user's mistake."""
    if args.pixel_aspect is not None and not 0 < args.pixel_aspect < inf:
        raise ValueError("--pixel-aspect: expected a positive ratio")
    if args.tracks.is_dir():
        _measure_study(args)
    else:
        _measure_file(args)


def _measure_study(args: Namespace) -> None:
    """Write ``<folder>_summary.csv``, and perhaps the tables of positions and of visits."""
    pixel_aspect = args.pixel_aspect or 1.0
    shell.refuse(
        *((True, f"{option}: is for one file of tracks") for option in given_options(args, OF_A_FILE)),
        (args.against != TIME, "--against: is for one file of tracks"),
        ((args.x_axis or args.flip_y) and not args.origin, "for a folder, other axes need --origin"),
        (pixel_aspect != 1 and not args.scale, "for a folder, --pixel-aspect needs --scale"),
    )
    shell.check_folder("--out", args.out)
    explain_x_axis(args)
    setup = Setup(
        scale=scale_of(args, pixel_aspect) if args.scale else None,
        axes=axes_of(args, height=0, pixel_aspect=pixel_aspect) if args.origin else None,
        fps=args.fps,
        smoothing=args.smoothing,
        min_confidence=args.min_confidence,
    )
    if args.setup is not None:
        setup = overridden(read_setup(args.setup), setup)
    confirmed = args.confirm_setup is not None and (args.confirm_setup or True)
    summary = summarise(args.tracks, setup, part=args.part, bin_s=args.bin, confirmed=confirmed)
    for note in summary.notes:
        say(note)

    writers = {"_summary.csv": summary.save}
    if args.positions:
        writers["_positions.csv"] = summary.save_positions
    if args.visits:
        writers["_visits.csv"] = summary.save_visits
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
    result = read_dense_tracks(args.tracks)
    if result.size is None and args.origin is None:
        raise ValueError(f"{args.tracks}: does not store the size of the frames; expected --origin X,Y")
    result = replace(result, pixel_aspect=args.pixel_aspect or result.pixel_aspect)
    measurement = measured(args, result, wrong=wrong, fps=args.fps, distances=distances)
    explain_x_axis(args)
    if rate := replaced_rate(result, args.fps):
        say(f"--fps replaces the times in {args.tracks}, which are those of {rate:.5g} frames/s")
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
        if study := study_at(located(path)[0]):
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
        settled_fit(motion, quantity, args.fit, index, frames, args.against)
        for quantity in quantities
        for index in plotted_indices(motion, quantity, points)
    ]


def parse_stretch(text: str) -> Stretch:
    """A point and some frames, as "ball:10-20", or "ball:10" for one."""
    parts = re.fullmatch(f"(.+):{FRAMES}", text)
    if parts is None:
        raise ValueError(f"--wrong: expected a point and its frames, such as ball:10-20, got {text!r}")
    return parts[1].strip(), int(parts[2]), int(parts[3] or parts[2])
