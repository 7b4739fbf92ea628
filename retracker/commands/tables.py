"""Queries, their names and scales, as given on the command line or in files."""

import csv
import re
from contextlib import suppress
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.commands.shell import parse_numbers, say
from retracker.demo.project import SUFFIX as PROJECT_SUFFIX
from retracker.demo.project import Project
from retracker.geometry.coords import inside
from retracker.media.files import existing_file, open_npz
from retracker.media.labels.reading import find_labels
from retracker.media.resizing import format_size
from retracker.media.sources import FrameSource
from retracker.media.text_tables import expected, read_number_table
from retracker.media.track_files import NAME
from retracker.media.units import Scale
from retracker.results.tracked_frames import check_size

COLUMNS = ("t", "x", "y")
POSITION = ("x", "y")


def parse_points(text: str, columns: tuple[str, ...] = COLUMNS) -> Float[Tensor, "N columns"]:
    """Queries written as "t,x,y;t,x,y;..."; raises ValueError naming the one that is wrong."""
    rows, names = [], ",".join(columns)
    for index, part in enumerate(part for part in text.split(";") if part.strip()):
        row = parse_numbers(part)
        if len(row) != len(columns):
            raise ValueError(f"--points, point {index}: {expected(columns)}, got {part!r}")
        if not np.isfinite(row).all():
            raise ValueError(f"--points, point {index}: expected finite numbers {names}, got {part!r}")
        rows.append(row)
    if not rows:
        raise ValueError(f'--points: expected "{names};{names};...", got nothing')
    return torch.tensor(rows, dtype=torch.float64)


def read_queries(path: str | Path, columns: tuple[str, ...] = COLUMNS) -> Float[Tensor, "N columns"]:
    """Queries from a table with the columns t (or frame), x, y, or with just these and no header; or from
    the array ``queries`` of an .npz, such as ``retracker track`` writes; or from another program's labels.

    Raises ValueError naming the line or query that is wrong.
    """
    if is_npz(path):
        return _npz_queries(path, columns)
    if (labels := find_labels(path)) is not None:
        if columns == POSITION and len(frames := labels.queries[:, 0].unique()) > 1:
            raise ValueError(f"{path}: expected the labels of one image, got those of {len(frames)}")
        return labels.queries[:, -len(columns) :]
    return _table_queries(path, columns)


def _npz_queries(path: str | Path, columns: tuple[str, ...]) -> Float[Tensor, "N columns"]:
    with open_npz(path, f"array of queries ({','.join(columns)})") as stored:
        rows = np.asarray(stored["queries"], dtype=np.float64)
    if rows.ndim != 2 or rows.shape[1] != len(columns) or not len(rows):
        shape = f"(N, {len(columns)}) = ({', '.join(columns)})"
        raise ValueError(f"{path}: expected queries of shape {shape}, got {rows.shape}")
    if not (finite := np.isfinite(rows).all(-1)).all():
        raise ValueError(f"{path}: query {finite.argmin()} is not finite")
    return torch.from_numpy(rows)


def _table_queries(path: str | Path, columns: tuple[str, ...]) -> Float[Tensor, "N columns"]:
    names = ",".join(columns)
    table = read_number_table(path, columns, bare=True)
    if {"frame", "id", "visible"} <= set(table.names):
        raise ValueError(f"{path}: holds tracks; the queries of that run are in its .npz")
    rows = np.stack([table.columns[name] for name in columns], axis=-1)
    if not len(rows):
        raise ValueError(f"{path}: holds no queries, expected lines of {names}")
    if not (finite := np.isfinite(rows).all(-1)).all():
        line, got = table.lines[finite.argmin()], ",".join(f"{value:g}" for value in rows[finite.argmin()])
        raise ValueError(f"{path}, line {line}: expected finite numbers {names}, got {got}")
    if columns == COLUMNS and (fractional := rows[:, 0] % 1 != 0).any():
        line, t = table.lines[fractional.argmax()], rows[fractional.argmax(), 0]
        hint = "if these are seconds from Tracker, give its .trk file"
        raise ValueError(f"{path}, line {line}: expected a whole frame number as t, got {t:g}; {hint}")
    return torch.from_numpy(rows)


def read_names(path: str | Path) -> tuple[str, ...] | None:
    """The names of the points that ``read_queries`` reads from the same file; None if it has none."""
    if not is_npz(path):
        if (labels := find_labels(path)) is not None:
            return labels.names
        names = read_number_table(path, COLUMNS, bare=True, texts=[NAME]).texts.get(NAME, [])
        return tuple(names) if any(names) else None
    with open_npz(path, "names") as stored:
        return tuple(map(str, stored["names"])) if "names" in stored else None


def read_for_video(
    path: str | Path, source: FrameSource
) -> tuple[Float[Tensor, "N 3"], tuple[str, ...] | None]:
    """The queries that a file or a project has for this video, and their names. Says how labels were read.

    Raises ValueError if they belong to another video.
    """
    if Path(path).suffix.lower() == PROJECT_SUFFIX:
        Project(existing_file(path), str(path))  # refuses one of a newer release
    labels = None if is_npz(path) else find_labels(path, source.where, source.window, source.files)
    if labels is None:
        check_size(read_video_size(path), source, path)
        return read_queries(path), read_names(path)
    check_size(labels.size, source, path)
    say(f"{path}: {len(labels.queries)} {labels.description}")
    outside = ~inside(labels.queries[:, 1:], source.size())
    if outside.any():
        row = int(outside.int().argmax())
        t, x, y = labels.queries[row].tolist()
        name = (labels.names and labels.names[row]) or "a label"
        frame = f"frame {t:.0f}, which has {format_size(source.size())}"
        raise ValueError(f"{path}: {name} at ({x:g}, {y:g}) lies outside {frame}")
    return labels.queries, labels.names


def read_video_size(path: str | Path) -> tuple[int, int] | None:
    """The (height, width) of the video that a file of queries belongs to, if it says so."""
    if is_npz(path):
        with suppress(ValueError), open_npz(path, "size") as stored:
            height, width = stored["size"].tolist()
            return int(height), int(width)
    return None


def is_npz(path: str | Path) -> bool:
    return Path(path).suffix.lower() == ".npz"


def parse_names(text: str) -> tuple[str, ...]:
    """Comma-separated names, quoted as in CSV."""
    [names] = csv.reader([" ".join(text.split())], skipinitialspace=True)
    return tuple(name.strip() for name in names)


def parse_scale(text: str, pixel_aspect: float = 1.0) -> Scale:
    """A length in the picture, as "120px=30cm", or as "x,y;x,y=30cm" between two places."""
    mistake = f"--scale: expected 120px=30cm, or x,y;x,y=30cm, got {text!r}"
    known, _, real = text.replace("µ", "u").replace("μ", "u").partition("=")
    known = re.sub(r"^\s*([\d.]+)\s*px\s*$", r"0,0;0,\1", known)
    ends = [parse_numbers(end) for end in known.split(";")]
    length = re.fullmatch(r"\s*([\d.]+(?:e-?\d+)?)\s*([a-z]+)\s*", real)
    if length is None or list(map(len, ends)) != [2, 2]:
        raise ValueError(mistake)
    try:
        return Scale.between(ends[0], ends[1], float(length[1]), length[2].replace("um", "µm"), pixel_aspect)
    except ValueError as error:
        raise ValueError(f"{mistake} ({error})") from error
