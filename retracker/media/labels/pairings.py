"""The table beside a file of labels in which a user states where its videos and images are."""

import os
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path, PureWindowsPath
from typing import NamedTuple

from retracker.media.files import folded
from retracker.media.labels.records import existing_spelling
from retracker.media.text_tables import Row, open_sheet

PAIRINGS = "retracker_paths.csv"
COLUMNS = "from", "to"
PAIR_THEM = f"state the right file in a table {PAIRINGS} beside the labels, with the columns from and to"

Parts = tuple[str, ...]


class Pairing(NamedTuple):
    """A file, and the row that states it."""

    file: Path
    row: str  # the table and the line, for a message
    stored: str  # the row's cell under from


def pairing_of(stored: str, home: Path) -> Pairing | None:
    """Find the file that the table in a folder gives for a stored path, or for one of its folders.

    The row that replaces most of the path wins. Raises ValueError if the table is wrong.
    """
    if not (pairings := _pairings_in(home)):
        return None
    written = PureWindowsPath(stored)
    for parts, rest in _runs_of(written):
        pairing = pairings.get(parts)
        if pairing and (file := existing_spelling(pairing.file.joinpath(*rest))):
            return pairing._replace(file=file)
    return None


def unused_rows(stored: Iterable[str], home: Path) -> list[str]:
    """Name the rows of the table in a folder that fit none of these stored paths."""
    if not (pairings := _pairings_in(home)):
        return []
    fitting = {parts for path in set(stored) if path for parts, _ in _runs_of(PureWindowsPath(path))}
    return [f"{one.row}: {one.stored}" for parts, one in pairings.items() if parts not in fitting]


def _runs_of(path: PureWindowsPath) -> Iterator[tuple[Parts, Parts]]:
    """Each run of a path's parts that a row may state, and the parts after it; the best comes first."""
    parts = folded_parts(str(path))
    without_ending = (*parts[:-1], folded(path.stem))
    for own, end in [(parts, len(parts)), *((without_ending, end) for end in range(len(parts), 0, -1))]:
        for start in range(end):
            yield own[start:end], path.parts[end:]


def _pairings_in(home: Path) -> dict[Parts, Pairing]:
    is_in_project = home.absolute().parent.name == "labeled-data" and not (home / PAIRINGS).exists()
    table = (home.absolute().parents[1] if is_in_project else home) / PAIRINGS
    if not os.path.isfile(table):
        return {}
    state = table.stat()
    return _read(table.absolute(), state.st_mtime_ns, state.st_size)


def folded_parts(path: str) -> Parts:
    """Split a path of any operating system."""
    return PureWindowsPath(folded(path)).parts


@lru_cache(maxsize=16)
def _read(table: Path, *_version: int) -> dict[Parts, Pairing]:
    found = open_sheet(table, lambda header, _: set(COLUMNS) <= set(map(str.lower, header)) or None)
    if found is None:
        raise ValueError(f"{table}: expected the columns {' and '.join(COLUMNS)}")
    sheet, _ = found
    stored_column, place_column = map(sheet.place, COLUMNS)
    pairings: dict[Parts, Pairing] = {}
    for row in sheet.rows():
        stored = row.text(stored_column)
        if not (stored and row.text(place_column)):
            raise row.mistake("expected a path of the labels under from, and its place here under to")
        pairing = Pairing(_place(row, place_column, table.parent), f"{table}, line {row.line}", stored)
        if pairings.setdefault(folded_parts(stored), pairing).file != pairing.file:
            raise row.mistake(f"gives a second place for {stored}; keep one of them")
    return pairings


def _place(row: Row, column: int, home: Path) -> Path:
    """Find the file or folder of a cell, which may have been written on Windows."""
    written = os.path.expanduser(row.text(column))
    for spelling in (written, written.replace("\\", "/")):
        if place := existing_spelling(home / spelling):
            return place
    raise row.mistake(f"{home / written} does not exist")
