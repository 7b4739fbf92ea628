"""Queries with their names: the view of labels that ``track`` takes, and ReTracker's own files of them."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from math import isnan
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.media.files import open_npz
from retracker.media.labels.formats import unknown_format
from retracker.media.labels.individuals import are_several, named, parts_of, point_name
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelledVideo,
    Provenance,
    listed,
    stem_of,
)
from retracker.media.labels.summaries import refuse_average, refuse_summary
from retracker.media.labels.table_checks import (
    IMAGES,
    other_image,
    other_numbering,
    other_order,
    other_video,
    stated_video,
    video_column,
)
from retracker.media.labels.video_columns import VIDEO
from retracker.media.text_tables import FRAME, NoTable, NumberTable, open_sheet, read_number_table
from retracker.media.track_files import INDIVIDUAL, NAME, is_npz, read_edges, read_point_names, read_predicted
from retracker.types import current_parts

COLUMNS = ("t", "x", "y")


@dataclass(frozen=True, kw_only=True)
class Labels:
    """Points that were labelled in another program, as ``track`` takes them.

    Attributes:
        queries: A row (t, x, y) for each label, in ReTracker's coordinates, (N, 3).
        names: The name of each label's point, or None if no point has one. Labels of one name are keyframes.
        size: Height and width of the video that was labelled, if the file stores them.
        description: Which program wrote the file, and how it was read.
        individuals: The animal of each label, or None if the file cannot state that.
        parts: What each label's point is of its animal, or None if only its name tells that.
        predicted: The rows of ``queries`` that no person placed, (M, 3), or None if there are none.
        records: The labels themselves, as ``learn`` takes them.
        edges: The pairs of parts that the project's skeleton joins.
    """

    queries: Float[Tensor, "N 3"]
    names: tuple[str, ...] | None
    size: tuple[int, int] | None
    description: str
    individuals: tuple[str, ...] | None = None
    parts: tuple[str, ...] | None = None
    predicted: Float[Tensor, "M 3"] | None = None
    records: tuple[Label, ...] = field(default=(), repr=False)
    edges: tuple[tuple[str, str], ...] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "parts", current_parts(self.parts, self.names, self.individuals))


class _Table(NamedTuple):
    rows: Float[Tensor, "N C"]
    names: list[str]
    individuals: list[str]  # empty without that column
    lines: list[int]
    video: str  # that its rows name, if any
    remark: str  # on the columns that are not read
    cells: NumberTable


def read_plain_queries(
    path: str | Path,
    columns: tuple[str, ...] = COLUMNS,
    video: LabelledVideo | None = None,
    *,
    rows_of: Sequence[str] = (),
    is_strict: bool = False,
) -> Labels:
    """All rows of a table with these columns, or of the array ``queries`` of an .npz; it has no records.

    Of a table of several videos, only the ``rows_of`` some of its ``videos_of_table`` are read.
    Raises ValueError naming the line or query that is wrong; if ``is_strict``, also for another video's rows.
    """
    if is_npz(path):
        return _arrays(path, columns)
    table = _table(path, columns, rows_of)
    names, individuals = table.names, table.individuals
    parts = parts_of(names, individuals) if individuals and any(names) else None
    if parts and are_several(individuals):
        names = [
            point_name(individual, part) if part and part == name else name
            for name, individual, part in zip(names, individuals, parts, strict=True)
        ]
    return Labels(
        queries=table.rows,
        names=tuple(names) if any(names) else None,
        size=None,
        description=_remarks(Path(path), table, video, is_strict=is_strict) if video else "",
        individuals=tuple(individuals) or None,
        parts=parts,
    )


def videos_of_table(path: Path) -> list[str]:
    """List what the rows of a table of queries call their videos. Raises ValueError for a wrong row."""
    return list(_by_video(path, _version_of(path))[1])


@lru_cache(maxsize=1)  # a batch asks for each video
def _by_video(path: Path, _version: tuple) -> tuple[NumberTable, dict[str, list[int]]]:
    """Read a table, and the rows of each video that it names. If it names only one, all rows are of that."""
    table = _cells(path, COLUMNS)
    rows: dict[str, list[int]] = {}
    for row, cell in enumerate(video_column(table)):
        rows.setdefault(cell, []).append(row)
    nameless = rows.pop("", [])
    if nameless and len(rows) > 1:
        raise ValueError(f"{path}, line {table.lines[nameless[0]]}: names no video, as other rows do")
    return table, {cell: own + nameless for cell, own in rows.items()}


def _version_of(path: Path) -> tuple:
    state = path.stat()
    return path.resolve(), state.st_size, state.st_mtime_ns


def read_query_table(path: Path, video: LabelledVideo) -> LabelFile:
    """A table of queries as labels that a person placed. A row without x and y takes a label back."""
    table = _table(path, COLUMNS, allows_hidden=True)
    if not table.rows[:, 0].any():
        video = _own_photograph(path, video) or video
    return named(LabelFile("a table", _labels(table), _remarks(path, table, video, is_strict=True)))


def _own_photograph(path: Path, video: LabelledVideo) -> LabelledVideo | None:
    """Find the image of a folder that a table of one frame is named after."""
    stem = stem_of(path.name)
    if video.path is None or not video.path.is_dir() or video.frames is None or stem == video.stem:
        return None
    t = video.frame_of_image.get(stem)
    return None if t is None else LabelledVideo(video.frames.images[t])


def _labels(table: _Table) -> list[Label]:
    labels = []
    stated: Sequence[str | None] = table.individuals or [None] * len(table.names)
    parts = parts_of(table.names, stated)
    for (t, x, y), name, individual, part in zip(
        table.rows.tolist(), table.names, stated, parts, strict=True
    ):
        provenance = Provenance.REJECTED if isnan(x) else Provenance.PLACED
        labels.append(Label(part, t, x, y, individual, provenance, name="" if part == name else name))
    return labels


def _remarks(path: Path, table: _Table, video: LabelledVideo, *, is_strict: bool) -> str:
    """Say what a table may mean otherwise than it is read, be it as labels, queries or keyframes.

    If ``is_strict``, raises ValueError if its rows name another video or image than they would be placed on.
    """
    on_video = other_video(path, table.video, video, is_strict=is_strict)
    on_image = other_image(table.cells, video)
    if on_image and is_strict:
        raise ValueError(f"{path}, {on_image}")
    frames = table.rows[:, 0]
    numberings = (other_numbering(int(t), video) for t in (frames.min(), frames.max()))
    numbering = other_order(map(int, frames.tolist()), video) or next(filter(None, numberings), "")
    return "; ".join(filter(None, [table.remark, on_video, on_image or numbering]))


def _cells(path: str | Path, columns: tuple[str, ...]) -> NumberTable:
    try:
        table = read_number_table(path, columns, bare=True, texts=[NAME, INDIVIDUAL, VIDEO, *IMAGES])
    except NoTable as error:
        raise unknown_format(str(error)) from error
    if {"frame", "id", "visible"} <= set(table.names):
        raise ValueError(f"{path}: holds tracks; the queries of that run are in its .npz")
    return table


def _table(
    path: str | Path, columns: tuple[str, ...], rows_of: Sequence[str] = (), *, allows_hidden: bool = False
) -> _Table:
    """Read a table with these columns. Raises ValueError naming the line that is wrong."""
    names = ",".join(columns)
    if rows_of:
        whole, by_video = _by_video(Path(path), _version_of(Path(path)))
        table, stated = whole.part(sorted(row for cell in rows_of for row in by_video.get(cell, ()))), ""
    else:
        table = _cells(path, columns)
        stated = stated_video(path, table)
    rows = np.stack([table.columns[name] for name in columns], axis=-1)
    if not len(rows):
        raise ValueError(f"{path}: holds no queries, expected lines of {names}")
    finite = np.isfinite(rows).all(-1)
    if allows_hidden:
        finite |= np.isfinite(rows[:, 0]) & np.isnan(rows[:, 1:]).all(-1)
    if not finite.all():
        line, got = table.lines[finite.argmin()], ",".join(f"{value:g}" for value in rows[finite.argmin()])
        raise ValueError(f"{path}, line {line}: expected finite numbers {names}, got {got}")
    refuse_summary(path, zip(table.lines.tolist(), table.texts.get(table.names[0], ()), strict=False))
    point_names = table.texts.get(NAME, [""] * len(rows))
    if columns == COLUMNS:
        refuse_average(path, table.lines.tolist(), rows, point_names)
    if columns == COLUMNS and (fractional := rows[:, 0] % 1 != 0).any():
        line, t = table.lines[fractional.argmax()], rows[fractional.argmax(), 0]
        hint = "if these are seconds from Tracker, give its .trk file"
        raise ValueError(f"{path}, line {line}: expected a whole frame number as t, got {t:g}; {hint}")
    return _Table(
        torch.from_numpy(rows),
        point_names,
        table.texts.get(INDIVIDUAL, []),
        table.lines.tolist(),
        stated,
        _on_columns(path, table.names),
        table,
    )


def _on_columns(path: str | Path, names: Sequence[str]) -> str:
    """Name the columns that are not read, and say how frames count if the headings are those of Fiji."""
    frame = next((name for name in FRAME if name in names), "t")
    read = (frame, "x", "y", NAME, INDIVIDUAL, VIDEO)
    remarks = []
    if unread := [name for name in names if name and name not in read]:
        remarks.append(
            f"the columns {frame}, x, y, {NAME} and {INDIVIDUAL} are read, but not {listed(unread)}"
        )
    if frame == "frame" and open_sheet(path, lambda header, _: {"X", "Y", "Frame"} <= set(header) or None):
        remarks.append("its frames are counted from 0; if they are Fiji's, rename the column Frame to Slice")
    return "; ".join(remarks)


def _arrays(path: str | Path, columns: tuple[str, ...]) -> Labels:
    with open_npz(path, f"array of queries ({','.join(columns)})") as stored:
        rows = np.asarray(stored["queries"], dtype=np.float64)
        texts = read_point_names(stored)
        edges = read_edges(stored)
        predicted = read_predicted(stored)
        size = None
        with suppress(KeyError, TypeError, ValueError):
            height, width = stored["size"].tolist()
            size = int(height), int(width)
    if rows.ndim != 2 or rows.shape[1] != len(columns) or not len(rows):
        shape = f"(N, {len(columns)}) = ({', '.join(columns)})"
        raise ValueError(f"{path}: expected queries of shape {shape}, got {rows.shape}")
    if not (finite := np.isfinite(rows).all(-1)).all():
        raise ValueError(f"{path}: query {finite.argmin()} is not finite")
    for key, values in texts.items():
        if "individuals" in texts and len(values) != len(rows):  # names alone may be more or fewer
            raise ValueError(f"{path}: expected {key} for each of the {len(rows)} queries, got {len(values)}")
    if texts.keys() == {"names", "individuals"}:
        texts["parts"] = parts_of(texts["names"], texts["individuals"])
    return Labels(
        queries=torch.from_numpy(rows),
        names=texts.get("names"),
        size=size,
        description="",
        individuals=texts.get("individuals"),
        parts=texts.get("parts"),
        predicted=predicted,
        edges=edges,
    )
