"""How a table of DeepLabCut lays out its headings and its cells."""

import csv
import io
from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from math import isnan, nan
from pathlib import Path
from unicodedata import normalize

import numpy as np
from jaxtyping import Float

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Provenance
from retracker.media.text_tables import Sheet, escape_formula, unescape_formula

LEVELS = ("scorer", "individuals", "bodyparts", "coords")  # of a table's columns


def columns_of(sheet: Sheet) -> dict[tuple[str, str], dict[str, int]]:
    """For each individual and part, the places of its x, its y and perhaps its likelihood or visibility."""
    headings = {row[0].lower(): row + [""] * (len(sheet.header) - len(row)) for row in sheet.above if row}
    if "bodyparts" not in headings:
        raise sheet.mistake("expected DeepLabCut's row of bodyparts above that of coords")
    if "z" in sheet.names:
        raise sheet.mistake("expected DeepLabCut's positions in the pixels of one camera, got x, y and z")
    individuals = headings.get("individuals", [""] * len(sheet.names))
    columns: dict[tuple[str, str], dict[str, int]] = {}
    for place in range(sheet.names.index("x"), len(sheet.names)):
        if (axis := sheet.names[place]) in ("x", "y", "likelihood", "visible"):
            individual, part = (
                normalize("NFC", unescape_formula(row[place])) for row in (individuals, headings["bodyparts"])
            )
            if columns.setdefault((individual, part), {}).setdefault(axis, place) != place:
                raise sheet.mistake(f"expected one column {axis} for {part!r}, got several")
    for (_, part), places in columns.items():
        if not {"x", "y"} <= places.keys():
            raise sheet.mistake(f"expected DeepLabCut's columns x and y for {part!r}")
    return columns


def sheet_of(path: Path, columns: Sequence[tuple], rows: Iterable[tuple], width: int) -> Sheet:
    text = io.StringIO(newline="")
    csv.writer(text).writerows(lines_of(columns, rows, width))
    return Sheet(path, io.StringIO(text.getvalue(), newline="").readlines(), ",", len(columns[0]))


def cells_of(
    grid: LabelGrid, *, has_images: bool
) -> tuple[list[tuple[str, str]], Float[np.ndarray, "R C 3"]]:
    """The individual and the part of each column, and its x, y and likelihood. Each animal has every part."""
    points = [(point.individual or "", point.part) for point in grid.points]
    animals = list(dict.fromkeys(individual for individual, _ in points if individual not in ("", NO_ANIMAL)))
    if len(animals) == 1 and not has_images and all(point.name == point.part for point in grid.points):
        animals = []  # readers of one animal's tracks expect three header rows
    parts = dict.fromkeys(part for individual, part in points if individual in animals)
    others = [point for point in points if point[0] not in animals]
    columns = {point: n for n, point in enumerate([*product(animals, parts), *others])}

    # A table of labels cannot say that a position is no person's.
    is_kept = grid.are(Provenance.PLACED) if has_images else ~grid.are(Provenance.REJECTED)
    cells = np.full((len(grid.xy), len(columns), 3), [nan, nan, 0], np.float64 if has_images else np.float32)
    for n, point in enumerate(points):
        cells[:, columns[point], :2] = np.where(is_kept[:, n, None], grid.xy[:, n] - PIXEL_CENTRE, nan)
        cells[:, columns[point], 2] = grid.confidence[:, n]
    return [((individual or NO_ANIMAL) if animals else "", part) for individual, part in columns], cells


def levels_of(columns: Sequence[tuple[str, ...]]) -> list[str]:
    has_individuals = bool(columns) and len(columns[0]) == len(LEVELS)
    return [level for level in LEVELS if has_individuals or level != "individuals"]


def lines_of(
    columns: Sequence[tuple[str, ...]], rows: Iterable[tuple[tuple, np.ndarray]], width: int
) -> Iterator[list]:
    """The cells of a .csv whose rows start with ``width`` cells. numpy's scalars print the fewest digits."""
    for level, *headings in zip(levels_of(columns), *columns, strict=True):
        yield [level, *[""] * (width - 1), *map(escape_formula, headings)]
    for start, numbers in rows:
        yield [*(escape_formula(str(cell)) for cell in start), *("" if isnan(x) else x for x in numbers)]
