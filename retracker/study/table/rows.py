"""One video's rows in the tables of a study: a summary of each animal, its visits, and all positions."""

import csv
import io
from collections.abc import Collection, Iterable, Iterator, Mapping
from math import isnan, nan
from posixpath import dirname

import numpy as np
from jaxtyping import Bool, Float, Int

from retracker.media.text_tables import escape_formula
from retracker.media.track_files import frame_numbers, point_parts
from retracker.media.units import Axes, in_axes
from retracker.study.setup.setups import has_unit
from retracker.study.table import paths
from retracker.study.table.animal_paths import AnimalPath
from retracker.study.table.recordings import Recording
from retracker.study.table.stays import Gaps

POSITION_COLUMNS = "video folder frame time_s animal part x y unit confidence doubtful".split()
VISIT_COLUMNS = (
    "video folder animal part zone visit first_frame last_frame start_s duration_s distance unit".split()
)
ZONE_COLUMNS = "time_in_{zone}_s", "entries_into_{zone}", "latency_to_{zone}_s", "distance_in_{zone}_{unit}"

Cell = str | int | float
Row = dict[str, Cell]


def summary_rows(recording: Recording, followed: dict[str, AnimalPath], bin_s: float | None) -> Iterator[Row]:
    """Yield a row for each animal, or for each animal and bin of time."""
    bins, starts = _bins(recording, bin_s)
    individuals = set(recording.tracks.individuals or ())
    companions = {name: path for name, path in followed.items() if name in individuals}

    for animal, path in followed.items():
        columns = {"trial_start_s": np.full(len(starts), recording.times[0])} if recording.setup.trial else {}
        columns |= {"bin_start_s": bins[starts] * bin_s} if bin_s else {}
        with np.errstate(invalid="ignore"):  # a mean over no time is NaN
            columns |= _motion_columns(recording, path, starts)
            columns |= _companion_columns(recording, path, companions, starts) if len(companions) > 1 else {}
        is_measured = columns["measured_s"] > 0
        for heading, values in _rest_columns(recording, path, starts).items():
            columns[heading] = np.where(is_measured, values, np.nan)
        from_zones = Gaps(recording, path).distances()
        is_in_zone = [np.logical_or.reduceat(own == 0, starts) for own in from_zones.values()]
        is_located = np.any([is_measured, *is_in_zone], axis=0)
        for heading, values in _zone_columns(recording, path, from_zones, starts).items():
            columns[heading] = np.where(is_located, values, np.nan)
        names: Row = {"video": recording.name, "folder": dirname(recording.name)}
        names |= {"animal": animal, "part": path.part}
        yield from (names | cells for cells in _rows_of(recording, columns))


def zone_rows(
    recording: Recording,
    path: AnimalPath,
    from_zones: dict[str, Float[np.ndarray, " T"]],
    bin_s: float | None,
) -> list[Row]:
    """Give only the cells of some zones, for an animal that is so far outside each."""
    return _rows_of(recording, _zone_columns(recording, path, from_zones, _bins(recording, bin_s)[1]))


def _bins(recording: Recording, bin_s: float | None) -> tuple[Float[np.ndarray, " T"], Int[np.ndarray, " B"]]:
    """Find the bin of each frame, and the first frame of each bin."""
    elapsed = recording.times[:-1] - recording.times[0]
    bins = (elapsed + paths.ROUNDING_S) // bin_s if bin_s else np.zeros(len(elapsed))
    return bins, np.flatnonzero(np.diff(bins, prepend=-1))


def _rows_of(recording: Recording, columns: dict[str, Float[np.ndarray, " B"]]) -> list[Row]:
    unknown = dict.fromkeys(columns.keys() & _unknown(recording, columns), nan)
    rows = zip(*(values.tolist() for values in columns.values()), strict=True)
    return [dict(zip(columns, cells, strict=True)) | unknown for cells in rows]


def _unknown(recording: Recording, headings: Iterable[str]) -> list[str]:
    """Select the columns that depend on a setup that is not placed, or on a zone that is not in view."""
    if not recording.is_finished:
        return [heading for heading in headings if heading != "bin_start_s"]
    setup, unit = recording.setup, recording.scale.unit
    shares = recording.shares_in_frame()
    zones = [zone.name for zone in setup.zones if not recording.is_placed or shares.get(zone.name) == 0]
    of_zones = [heading.format(zone=zone, unit=unit) for zone in zones for heading in ZONE_COLUMNS]
    if recording.is_placed or not (setup.arena or has_unit(setup)):
        return of_zones
    known = {"bin_start_s"}
    if not (setup.arena and setup.trial and setup.trial.start_s is None):
        known |= {"trial_start_s", "duration_s", "doubtful_percent"}
    if setup.arena is None:
        known |= {"measured_s", "missing_percent", "leaps"}
    return [heading for heading in headings if heading not in known]


def _motion_columns(
    recording: Recording, path: AnimalPath, starts: Int[np.ndarray, " B"]
) -> dict[str, Float[np.ndarray, " B"]]:
    def seconds(counts: Bool[np.ndarray, " T"] | Float[np.ndarray, " T"]) -> Float[np.ndarray, " B"]:
        return np.add.reduceat(np.diff(recording.times) * counts, starts)

    scale = recording.scale
    is_known = np.isfinite(path.places)
    has_step = is_known & np.append(is_known[1:] & ~path.is_jump[1:], values=False)
    duration = seconds(np.ones_like(is_known))
    measured = seconds(is_known)
    distance = np.add.reduceat(path.moves, starts) * scale.unit_per_px
    return {
        "duration_s": duration,
        "measured_s": measured,
        "missing_percent": 100 * seconds(path.is_missing) / duration,
        "doubtful_percent": 100 * seconds(path.doubtful) / duration,
        "leaps": np.add.reduceat(path.is_jump, starts, dtype=float),
        f"distance_{scale.unit}": np.where(measured > 0, distance, np.nan),
        f"mean_speed_{scale.unit}_per_s": distance / seconds(has_step),
    }


def _companion_columns(
    recording: Recording, path: AnimalPath, companions: dict[str, AnimalPath], starts: Int[np.ndarray, " B"]
) -> dict[str, Float[np.ndarray, " B"]]:
    columns = {}
    for name, other in companions.items():
        apart = abs(path.places - other.places) * recording.scale.unit_per_px
        weights = np.diff(recording.times) * (np.isfinite(apart) & (other is not path))
        total = np.add.reduceat(np.nan_to_num(apart) * weights, starts)
        columns[f"mean_distance_to_{name}_{recording.scale.unit}"] = total / np.add.reduceat(weights, starts)
    return columns


def _rest_columns(
    recording: Recording, path: AnimalPath, starts: Int[np.ndarray, " B"]
) -> dict[str, Float[np.ndarray, " B"]]:
    if (rest := recording.setup.rest) is None:
        return {}
    times = recording.times
    speeds = paths.speeds(path.places, path.runs, times[:-1]) * recording.scale.unit_per_px
    is_at_rest = paths.lasting(speeds < rest.speed, times, float(rest.duration_s))
    return {"time_at_rest_s": np.add.reduceat(np.diff(times) * is_at_rest, starts)}


def _zone_columns(
    recording: Recording,
    path: AnimalPath,
    from_zones: dict[str, Float[np.ndarray, " T"]],
    starts: Int[np.ndarray, " B"],
) -> dict[str, Float[np.ndarray, " B"]]:
    times, scale = recording.times, recording.scale
    columns = {}
    is_measured = np.logical_or.reduceat(np.isfinite(path.places), starts)
    for zone, from_zone in from_zones.items():
        is_inside = from_zone == 0
        is_entry = paths.entries(from_zone, path.min_distance)
        first_entry = np.fmin.reduceat(np.where(is_entry, times[:-1], np.nan), starts)
        distance = np.add.reduceat(path.moves * is_inside, starts) * scale.unit_per_px
        seconds = np.add.reduceat(np.diff(times) * is_inside, starts)
        values = (
            seconds,
            np.add.reduceat(is_entry, starts, dtype=float),
            first_entry - times[starts],
            np.where(is_measured, distance, np.nan),
        )
        for heading, own in zip(ZONE_COLUMNS, values, strict=True):
            columns[heading.format(zone=zone, unit=scale.unit)] = own
    return columns


def visit_lines(
    recording: Recording, followed: dict[str, AnimalPath], unsettled: Mapping[str, Collection[str]]
) -> Iterator[str]:
    """Yield the text of ``VISIT_COLUMNS`` for each entry into a zone. It lasts to the last frame in it.

    A zone whose numbers are not known, or are among an animal's ``unsettled`` headings, gets one empty row.
    """
    times, scale, frames = recording.times, recording.scale, recording.frames
    for animal, path in followed.items():
        for zone, from_zone in Gaps(recording, path).distances().items():
            names: list[Cell] = [recording.name, dirname(recording.name), animal, path.part, zone]
            headings = [heading.format(zone=zone, unit=scale.unit) for heading in ZONE_COLUMNS]
            *lacks_visits, lacks_distance = (heading in unsettled.get(animal, ()) for heading in headings)
            if any(lacks_visits) or not path.runs or headings[0] in _unknown(recording, headings):
                yield csv_line(names + [nan] * (len(VISIT_COLUMNS) - len(names))) + "\r\n"
                continue
            is_inside = from_zone == 0
            firsts = np.flatnonzero(paths.entries(from_zone, path.min_distance))
            lasts = np.maximum.reduceat(np.arange(len(frames)) * is_inside, firsts)
            seconds = np.add.reduceat(np.diff(times) * is_inside, firsts).tolist()
            distances = (np.add.reduceat(path.moves * is_inside, firsts) * scale.unit_per_px).tolist()
            for n, (first, last) in enumerate(zip(firsts, lasts, strict=True)):
                cells = [
                    *names,
                    n + 1,
                    frames[first],
                    frames[last],
                    float(times[first] - times[0]),
                    seconds[n],
                ]
                yield csv_line([*cells, nan if lacks_distance else distances[n], scale.unit]) + "\r\n"


def position_lines(recording: Recording) -> Iterator[str]:
    """Yield the text of ``POSITION_COLUMNS`` for one point after another."""
    tracks = recording.tracks
    rows = recording.rows
    axes = recording.setup.axes or Axes(origin=(0.0, float(tracks.size[0]) if tracks.size else 0.0))
    xy = in_axes(tracks.tracks[rows].double(), recording.scale, axes).numpy()
    xy[~tracks.visible[rows].numpy()] = np.nan
    if not recording.is_placed and (has_unit(recording.setup) or recording.setup.axes):
        xy[:] = np.nan
    if recording.origin is not None:
        xy = xy - xy[:, recording.origin, None]
    is_doubtful = (recording.is_doubtful & tracks.visible.numpy())[rows].astype(int)

    # A study has millions of rows, so what they share is made into text only once.
    video = csv_line([recording.name, dirname(recording.name)])
    frames = zip(frame_numbers(tracks)[rows], recording.times[:-1].tolist(), strict=True)
    beginnings = [f"{video},{frame},{time:.9g}" for frame, time in frames]
    unit = recording.scale.unit
    for n, (part, label) in enumerate(zip(point_parts(tracks), tracks.labels, strict=True)):
        point = csv_line([tracks.individuals[n] if tracks.individuals else "", part or label])
        places = ("," if isnan(x) else f"{x:.6g},{y:.6g}" for x, y in zip(*xy[:, n].T.tolist(), strict=True))
        cells = beginnings, places, tracks.confidence[rows, n].tolist(), is_doubtful[:, n].tolist()
        yield "".join(
            f"{beginning},{point},{place},{unit},{confidence:.4f},{doubtful}\r\n"
            for beginning, place, confidence, doubtful in zip(*cells, strict=True)
        )


def csv_line(cells: Iterable[Cell]) -> str:
    """Write cells as a line of a .csv, without its ending. NaN is an empty cell."""
    line = io.StringIO()
    csv.writer(line).writerow(map(_cell_text, cells))
    return line.getvalue().removesuffix("\r\n")


def _cell_text(cell: Cell) -> str:
    if isinstance(cell, str):
        return escape_formula(cell)
    if isinstance(cell, int):
        return str(cell)
    return "" if isnan(cell) else f"{cell:.7g}"
