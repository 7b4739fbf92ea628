"""One video's rows in the tables of a study: a summary of each animal, and all positions."""

import csv
import io
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from math import isnan
from posixpath import dirname
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Bool, Complex, Float, Int

from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import listed
from retracker.media.text_tables import escape_formula
from retracker.media.track_files import evenly_spaced, frame_numbers, point_parts
from retracker.media.units import Axes, Scale, default_smoothing, in_axes, point_index, with_times
from retracker.results.review import doubtful_mask
from retracker.results.tracked_frames import are_stills
from retracker.study.table import paths
from retracker.study.table.setups import Setup
from retracker.types import VideoTracks

CENTRE = "body centre"
POSITION_COLUMNS = "video folder frame time_s animal part x y unit confidence doubtful".split()

Cell = str | int | float
Row = dict[str, Cell]


@dataclass(frozen=True, kw_only=True)
class Recording:
    """The tracks of one video, ready to be measured."""

    name: str  # with its folders within the study
    tracks: VideoTracks
    setup: Setup
    rows: slice  # of the tracks, which are measured
    times: Float[np.ndarray, " R"]  # s, at which each of these begins, and then that at which the last ends
    animals: dict[str, dict[str, int]]  # the column of each of their parts
    origin: int | None  # the column of the point that the origin follows

    @property
    def scale(self) -> Scale:
        return self.setup.scale or Scale(unit_per_px=1.0, unit="px")


class AnimalPath(NamedTuple):
    """Where an animal is in each measured frame, and what that rests on."""

    part: str
    places: Complex[np.ndarray, " T"]  # smoothed, and with short gaps bridged
    least_move: float  # pixels
    is_missing: Bool[np.ndarray, " T"]
    is_doubtful: Bool[np.ndarray, " T"]


def recording_of(
    name: str, tracks: VideoTracks, setup: Setup, span: range | None = None, landmarks: Collection[int] = ()
) -> Recording:
    """Prepare the frames of a span; the columns ``landmarks`` belong to no animal. Raises ValueError."""
    if are_stills(tracks):
        raise ValueError("unrelated images have no paths")
    tracks = with_times(evenly_spaced(tracks), setup.fps)
    if tracks.times is None:
        raise ValueError("the times of the frames are not known; state their rate (fps)")
    rows = slice(None)
    if span is not None:
        rows = slice(*np.searchsorted(frame_numbers(tracks), [span.start, span.stop]).tolist())
    times = tracks.times.numpy()[rows]
    if len(times) < 2:
        raise ValueError("fewer than two frames are tracked")

    origin = None
    if setup.axes and isinstance(setup.axes.origin, str | int):
        origin = point_index(tracks, setup.axes.origin)
    return Recording(
        name=name,
        tracks=tracks,
        setup=setup,
        rows=rows,
        times=np.append(times, times[-1] + np.median(np.diff(times))),
        animals=_animals(tracks, {*landmarks, origin}),
        origin=origin,
    )


def _animals(tracks: VideoTracks, landmarks: Collection[int | None]) -> dict[str, dict[str, int]]:
    """Group the named points into bodies. If no point has a name, each is an animal of its own."""
    labels = tracks.labels
    individuals = tracks.individuals or [""] * len(labels)
    parts = point_parts(tracks)
    columns = [
        n for n, individual in enumerate(individuals) if individual != NO_ANIMAL and n not in landmarks
    ]
    if not columns:
        raise ValueError("all points are landmarks")
    animals: dict[str, dict[str, int]] = defaultdict(dict)
    for n in [n for n in columns if individuals[n]] or [n for n in columns if parts[n]]:
        animals[individuals[n]][normalize("NFC", parts[n] or labels[n])] = n
    return dict(animals) or {labels[n]: {labels[n]: n} for n in columns}


def animal_paths(recording: Recording, part: str | None) -> dict[str, AnimalPath]:
    """Follow one part of each animal, or else its centre. Raises ValueError if no animal has that part."""
    part = part and normalize("NFC", part)
    all_parts = [name for parts in recording.animals.values() for name in parts]
    if part and part not in all_parts:
        raise ValueError(f"there is no body part {part!r}; the parts are {listed(all_parts)}")
    places = _visible_places(recording)
    is_doubtful = doubtful_mask(recording.tracks).numpy()[recording.rows]
    times = recording.times[:-1]
    smoothing = recording.setup.smoothing or default_smoothing(recording.tracks.times)
    window = 2 * smoothing - 1  # as for an acceleration: a parabola through three frames smooths nothing

    followed = {}
    for animal, parts in recording.animals.items():
        if part and part not in parts:
            continue
        names = np.array([part] if part else list(parts))
        columns = [parts[name] for name in names]
        poses = paths.without_doubtful(places[:, columns], is_doubtful[:, columns], times)
        is_chosen = paths.parts_seen_together(poses)
        centre = paths.body_centre(poses[:, is_chosen])
        is_seen = np.isfinite(places[:, columns]) & is_chosen
        left_out = ", ".join(names[~is_chosen])
        followed[animal] = AnimalPath(
            part=part or (f"{CENTRE} without {left_out}" if left_out else CENTRE),
            places=paths.smoothed(paths.bridged(centre, times), window),
            least_move=paths.least_move(places[:, list(parts.values())], centre),
            is_missing=~is_seen.any(1),
            is_doubtful=(is_doubtful[:, columns] & is_seen).any(1),
        )
    return followed


def _visible_places(recording: Recording) -> Complex[np.ndarray, "T N"]:
    """Find the places in square pixels; for a camera that moves, in the first frame that shows the origin."""
    x, y = np.moveaxis(recording.tracks.tracks[recording.rows].double().numpy(), -1, 0)
    visible = recording.tracks.visible[recording.rows].numpy()
    places = np.where(visible, x * recording.scale.pixel_aspect + 1j * y, np.nan)
    if recording.origin is None:
        return places
    origin = places[:, recording.origin]
    return places - (origin - origin[np.isfinite(origin).argmax()])[:, None]


def summary_rows(recording: Recording, followed: dict[str, AnimalPath], bin_s: float | None) -> Iterator[Row]:
    """Yield a row for each animal, or for each animal and bin of time."""
    elapsed = recording.times[:-1] - recording.times[0]
    bins = (elapsed + paths.ROUNDING_S) // bin_s if bin_s else np.zeros(len(elapsed))
    starts = np.flatnonzero(np.diff(bins, prepend=-1))
    individuals = set(recording.tracks.individuals or ())
    companions = {name: path for name, path in followed.items() if name in individuals}

    for animal, path in followed.items():
        columns = {"bin_start_s": bins[starts] * bin_s} if bin_s else {}
        with np.errstate(invalid="ignore"):  # a mean over no time is NaN
            columns |= _motion_columns(recording, path, starts)
            columns |= _companion_columns(recording, path, companions, starts) if len(companions) > 1 else {}
        is_measured = columns["measured_s"] > 0
        for heading, values in _zone_columns(recording, path, starts).items():
            columns[heading] = np.where(is_measured, values, np.nan)
        names: Row = {"video": recording.name, "folder": dirname(recording.name)}
        names |= {"animal": animal, "part": path.part}
        for cells in zip(*(values.tolist() for values in columns.values()), strict=True):
            yield names | dict(zip(columns, cells, strict=True))


def _motion_columns(
    recording: Recording, path: AnimalPath, starts: Int[np.ndarray, " B"]
) -> dict[str, Float[np.ndarray, " B"]]:
    def seconds(counts: Bool[np.ndarray, " T"]) -> Float[np.ndarray, " B"]:
        return np.add.reduceat(np.diff(recording.times) * counts, starts)

    scale = recording.scale
    is_known = np.isfinite(path.places)
    has_step = is_known & np.append(is_known[1:], values=False)
    duration = seconds(np.ones_like(is_known))
    measured = seconds(is_known)
    distance = np.add.reduceat(paths.moves(path.places, path.least_move), starts) * scale.unit_per_px
    return {
        "duration_s": duration,
        "measured_s": measured,
        "missing_percent": 100 * seconds(path.is_missing) / duration,
        "doubtful_percent": 100 * seconds(path.is_doubtful) / duration,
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


def _zone_columns(
    recording: Recording, path: AnimalPath, starts: Int[np.ndarray, " B"]
) -> dict[str, Float[np.ndarray, " B"]]:
    times = recording.times
    columns = {}
    for zone in recording.setup.zones:
        from_zone = zone.distance(path.places, recording.scale.pixel_aspect)
        is_entry = paths.entries(from_zone, path.least_move)
        first_entry = np.fmin.reduceat(np.where(is_entry, times[:-1], np.nan), starts)
        columns[f"time_in_{zone.name}_s"] = np.add.reduceat(np.diff(times) * (from_zone == 0), starts)
        columns[f"entries_into_{zone.name}"] = np.add.reduceat(is_entry, starts, dtype=float)
        columns[f"latency_to_{zone.name}_s"] = first_entry - times[starts]
    return columns


def position_lines(recording: Recording) -> Iterator[str]:
    """Yield the text of ``POSITION_COLUMNS`` for one point after another."""
    tracks = recording.tracks
    rows = recording.rows
    axes = recording.setup.axes or Axes(origin=(0.0, float(tracks.size[0]) if tracks.size else 0.0))
    xy = in_axes(tracks.tracks[rows].double(), recording.scale, axes).numpy()
    xy[~tracks.visible[rows].numpy()] = np.nan
    if recording.origin is not None:
        xy = xy - xy[:, recording.origin, None]
    is_doubtful = (doubtful_mask(tracks) & tracks.visible)[rows].int()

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
    return "" if isnan(cell) else f"{cell:.7g}"
