"""Queries read from text, tables and archives."""

import csv
import re
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.commands.shell import parse_numbers
from retracker.inference.motion import Scale
from retracker.media.files import open_npz
from retracker.media.text_tables import expected, read_number_table
from retracker.media.track_files import NAME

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
    """Queries from a table with the columns t (or frame), x, y, or with just these and no header.

    Or from the array ``queries`` of a .npz, such as ``retracker track`` writes.

    Raises ValueError naming the line that is wrong.
    """
    if Path(path).suffix.lower() == ".npz":
        return _queries_of_npz(Path(path), columns)
    table = read_number_table(path, columns, bare=True)
    if {"frame", "id", "visible"} <= set(table.names):
        raise ValueError(f"{path}: holds tracks; the queries of that run are in its .npz")
    rows = np.stack([table.columns[name] for name in columns], axis=-1)
    if not len(rows):
        raise ValueError(f"{path}: holds no queries, expected lines of {','.join(columns)}")
    if not np.isfinite(rows).all():
        row = np.argwhere(~np.isfinite(rows))[0, 0]
        got = ",".join(f"{number:g}" for number in rows[row])
        where = f"{path}, line {table.lines[row]}"
        raise ValueError(f"{where}: expected finite numbers {','.join(columns)}, got {got}")
    return torch.from_numpy(rows)


def read_names(path: str | Path) -> tuple[str, ...] | None:
    """The names of the points that ``read_queries`` reads from the same file; None if it has none."""
    if Path(path).suffix.lower() != ".npz":
        names = read_number_table(path, COLUMNS, bare=True, texts=[NAME]).texts.get(NAME, [])
        return tuple(names) if any(names) else None
    with open_npz(path, "names") as stored:
        return tuple(map(str, stored["names"])) if "names" in stored else None


def parse_names(text: str) -> tuple[str, ...]:
    """Comma-separated names, quoted as in CSV."""
    [names] = csv.reader([" ".join(text.split())], skipinitialspace=True)
    return tuple(name.strip() for name in names)


def parse_scale(text: str, pixel_aspect: float = 1.0) -> Scale:
    """A length in the picture, as "120px=30cm", or as "x,y;x,y=30cm" between two places."""
    known, _, real = text.replace("µ", "u").replace("μ", "u").partition("=")
    length = re.fullmatch(r"\s*([\d.]+(?:e-?\d+)?)\s*([a-z]+)\s*", real)
    pixels = re.fullmatch(r"\s*([\d.]+)\s*px\s*", known)
    try:
        if length is None:
            raise ValueError("no length")
        size, unit = float(length[1]), length[2].replace("um", "µm")
        if pixels is not None:
            return Scale.between((0.0, 0.0), (0.0, float(pixels[1])), size, unit, pixel_aspect)
        start, end = ([float(cell) for cell in place.split(",")] for place in known.split(";"))
        return Scale.between((start[0], start[1]), (end[0], end[1]), size, unit, pixel_aspect)
    except (ValueError, IndexError) as error:
        why = f" ({error})" if length is not None else ""
        raise ValueError(f"--scale: expected 120px=30cm, or x,y;x,y=30cm, got {text!r}{why}") from error


def _queries_of_npz(path: Path, columns: tuple[str, ...]) -> Float[Tensor, "N columns"]:
    with open_npz(path, f"array of queries ({','.join(columns)})") as stored:
        table = np.asarray(stored["queries"], dtype=np.float64)
    if table.ndim != 2 or table.shape[1] != len(columns) or not len(table):
        shape = f"(N, {len(columns)}) = ({', '.join(columns)})"
        raise ValueError(f"{path}: expected queries of shape {shape}, got {table.shape}")
    if not np.isfinite(table).all():
        raise ValueError(f"{path}: query {int(np.argwhere(~np.isfinite(table))[0, 0])} is not finite")
    return torch.from_numpy(table)


def read_video_size(path: Path) -> tuple[int, int] | None:
    """The video's (height, width) as stored in an .npz of tracks, or None."""
    try:
        with open_npz(path, "size") as stored:
            height, width = stored["size"].tolist()
            return int(height), int(width)
    except ValueError:
        return None
