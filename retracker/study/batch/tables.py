"""Queries, their names and scales, as given on the command line or in files."""

import csv
import re
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.media.cropping import Uncropped
from retracker.media.labels import PIXEL_CENTRE, reading
from retracker.media.labels.queries import COLUMNS, Labels, read_plain_queries
from retracker.media.labels.records import LabelledVideo
from retracker.media.resizing import format_size
from retracker.media.sources import FrameSource, Window
from retracker.media.text_tables import expected
from retracker.media.track_files import holds_tracks, is_npz
from retracker.media.units import Scale
from retracker.results.tracked_frames import check_size
from retracker.shell import parse_numbers, say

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
    if is_npz(path) or (labels := reading.find_labels(path)) is None:
        return read_plain_queries(path, columns).queries
    if columns == POSITION and len(frames := labels.queries[:, 0].unique()) > 1:
        raise ValueError(f"{path}: expected the labels of one image, got those of {len(frames)}")
    return labels.queries[:, -len(columns) :]


def read_for_video(
    path: str | Path, source: FrameSource, rows_of: Sequence[str] = (), *, keyframes: bool = False
) -> Labels:
    """The queries that a file or a project has for this video. Says how labels were read.

    Of an earlier result they are the queries, or with ``keyframes`` all that a person gave. ``rows_of`` has
    what a table of several videos calls this one.
    Raises ValueError if they belong to another video.
    """
    video = next((file for file in source.files if isinstance(file, Uncropped)), source.where)
    where = video, source.window, source.files, source if source.is_stills else None
    labels = reading.find_labels(path, *where) if keyframes and holds_tracks(path) else None
    if rows_of:
        labelled = LabelledVideo(Path(source.where), tuple(source.files))
        labels = read_plain_queries(path, video=labelled, rows_of=rows_of)
    labels = labels or reading.read_queries(path, *where, is_strict=keyframes)
    check_size(labels.size, source, path)
    if keyframes and (num_zeros := int((labels.queries[:, 1:].abs() <= PIXEL_CENTRE).all(1).sum())):
        say(f"{path}: has keyframes in the first pixel ({num_zeros}); if 0 means a hidden point, delete them")
    if not labels.records:
        if labels.description:
            say(f"{path}: {labels.description}")
        return labels
    say(f"{path}: {len(labels.queries)} {labels.description}")
    outside = ~inside(labels.queries[:, 1:], source.size())
    if outside.any():
        row = int(outside.int().argmax())
        t, x, y = labels.queries[row].tolist()
        name = (labels.names and labels.names[row]) or "a label"
        frame = f"frame {t:.0f}, which has {format_size(source.size())}"
        raise ValueError(f"{path}: {name} at ({x:g}, {y:g}) lies outside {frame}")
    return labels


def in_window(queries: Float[Tensor, "N 3"], window: Window) -> Float[Tensor, "N 3"]:
    """Queries with t counted in a window. Raises ValueError if it skips one."""
    if window.start == 0 and window.stride == 1:  # ``track`` checks the queries
        return queries
    t = queries[:, 0]
    index = (t - window.start) / window.stride
    skipped = (index < 0) | (index % 1 != 0) | (t >= (window.end or torch.inf))
    if skipped.any():
        n, end = int(skipped.int().argmax()), f" before {window.end}" if window.end else ""
        tracked = f"every {window.stride} from {window.start} on{end}"
        raise ValueError(f"query {n} is in frame {t[n]:g}, which is not tracked: {tracked}")
    return torch.cat([index[:, None], queries[:, 1:]], dim=-1)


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
