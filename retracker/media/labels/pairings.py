"""The table beside a file of labels in which a user states where its videos and images are."""

import os
from functools import lru_cache
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from retracker.media.labels.records import existing_spelling
from retracker.media.text_tables import Row, open_sheet

PAIRINGS = "retracker_paths.csv"
COLUMNS = "from", "to"
PAIR_THEM = f"state the right file in a table {PAIRINGS} beside the labels, with the columns from and to"

Parts = tuple[str, ...]


def stated_file(stored: str, home: Path) -> Path | None:
    """Find the file that the table in a folder gives for a stored path, or for one of its folders.

    The row that replaces most of the path wins. Raises ValueError if the table is wrong.
    """
    table = home / PAIRINGS
    if not os.path.isfile(table):
        return None
    state = table.stat()
    pairings = _read(table.absolute(), state.st_mtime_ns, state.st_size)
    written = PureWindowsPath(stored)
    parts = folded_parts(stored)
    without_ending = (*parts[:-1], folded(written.stem))
    for own, end in [(parts, len(parts)), *((without_ending, end) for end in range(len(parts), 0, -1))]:
        for start in range(end):
            place = pairings.get(own[start:end])
            if place and (file := existing_spelling(place.joinpath(*written.parts[end:]))):
                return file
    return None


def folded(name: str) -> str:
    """Drop what file systems differ in: capitals, and how accents are stored."""
    return normalize("NFC", name).casefold()


def folded_parts(path: str) -> Parts:
    """Split a path of any operating system."""
    return PureWindowsPath(folded(path)).parts


@lru_cache(maxsize=16)
def _read(table: Path, *_version: int) -> dict[Parts, Path]:
    found = open_sheet(table, lambda header, _: set(COLUMNS) <= set(map(str.lower, header)) or None)
    if found is None:
        raise ValueError(f"{table}: expected the columns {' and '.join(COLUMNS)}")
    sheet, _ = found
    stored_column, place_column = map(sheet.place, COLUMNS)
    pairings: dict[Parts, Path] = {}
    for row in sheet.rows():
        stored = row.text(stored_column)
        if not (stored and row.text(place_column)):
            raise row.mistake("expected a path of the labels under from, and its place here under to")
        place = _place(row, place_column, table.parent)
        if pairings.setdefault(folded_parts(stored), place) != place:
            raise row.mistake(f"gives a second place for {stored}; keep one of them")
    return pairings


def _place(row: Row, column: int, home: Path) -> Path:
    """Find the file or folder of a cell, which may have been written on Windows."""
    written = os.path.expanduser(row.text(column))
    for spelling in (written, written.replace("\\", "/")):
        if place := existing_spelling(home / spelling):
            return place
    raise row.mistake(f"{home / written} does not exist")
