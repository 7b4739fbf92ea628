"""Refusing the rows that people add to a spreadsheet to sum it up, such as an average or a total."""

from array import array
from collections.abc import Iterable, Sequence
from pathlib import Path

import numpy as np
from jaxtyping import Float

from retracker.media.text_tables import Sheet

WORDS = frozenset(
    {"average", "averages", "avg", "mean", "sum", "total", "totals", "subtotal", "grand total"}
    | {"summe", "gesamt", "mittelwert", "durchschnitt", "moyenne", "somme", "promedio"}
)
MAX_ROWS = 4  # of a summary below a table, as of the mean, the deviation and the range
MIN_AVERAGED = 3  # rows; a point may well lie halfway between two others
MAX_DECIMALS = 3


def refuse_summary(path: str | Path, titles: Iterable[tuple[int, str]]) -> None:
    """Raise ValueError if a row's title, which comes with its line, calls it a total or the like."""
    for line, title in titles:
        if _is_summary_word(title):
            remedy = "delete it, or if it is a point, give it another name"
            raise ValueError(f"{path}, line {line}: the row {title!r} seems to sum up others; {remedy}")


def refuse_average(
    path: str | Path,
    lines: Sequence[int],
    rows: Float[np.ndarray, "N C"],
    names: Sequence[str],
    numbers: Sequence[str] = (),
) -> None:
    """Raise ValueError if one of the last rows is the mean of all above it, and is no point.

    A row holds a frame and coordinates. These alone prove nothing, since the centre of a body is the mean of
    its parts. But no point averages the numbers of different frames, or lacks the name or the running number
    that all others have.
    """
    for n in range(max(MIN_AVERAGED, len(rows) - MAX_ROWS), len(rows)):
        if names[n] and names[n] in names[:n]:
            continue
        is_untitled = any(not cells[n] and all(cells[:n]) for cells in (names, numbers) if cells)
        averages_frames = _is_mean(rows[n, :1], rows[:n, :1], 0.5)  # a spreadsheet may round it
        is_no_point = averages_frames or is_untitled or _is_summary_word(names[n])
        if is_no_point and _is_mean(rows[n, 1:], rows[:n, 1:], _rounding(rows[n, 1:])):
            remedy = "delete it, or if it is a point, make it the first row"
            raise ValueError(f"{path}, line {lines[n]}: this row is the average of those above it; {remedy}")


def refuse_average_in(sheet: Sheet, frame: int | None, coordinates: Sequence[int], name: int | None) -> None:
    """The same for a program's table, by the places of its columns. The first may number the rows."""
    lines, names, numbers, cells = [], [], [], array("d")
    for row in sheet.rows():
        lines.append(row.line)
        names.append(row.text(name))
        numbers.append(row.text(0))
        cells.extend((row.number(frame), *row.numbers(coordinates)))
    refuse_average(sheet.path, lines, np.reshape(cells, (-1, 1 + len(coordinates))), names, numbers)


def _is_mean(row: Float[np.ndarray, " C"], others: Float[np.ndarray, "N C"], tolerance: float) -> bool:
    """Empty cells do not count, as in a spreadsheet. Rows that are all alike tell nothing."""
    columns = np.isfinite(row) & np.isfinite(others).any(0)
    filled = np.where(np.isfinite(others), others, np.nan)[:, columns]
    means = np.nanmean(filled, axis=0)
    return bool((abs(row[columns] - means) <= tolerance).all() and (abs(filled - means) > tolerance).any())


def _is_summary_word(title: str) -> bool:
    return title.casefold().rstrip(": ") in WORDS


def _rounding(values: Float[np.ndarray, " C"]) -> float:
    """Half of the last digit with which some numbers were written, with room for the errors of floats."""
    exact = (n for n in range(MAX_DECIMALS) if np.array_equal(values, values.round(n), equal_nan=True))
    decimals = next(exact, MAX_DECIMALS)
    return 0.501 * 10.0**-decimals
