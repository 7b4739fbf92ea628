"""Recognising the rows that people add to a spreadsheet to sum it up, such as an average or a total."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import Path

import numpy as np
from jaxtyping import Float

from retracker.media.text_tables import Sheet

Rows = Float[np.ndarray, "N 3"]  # frame, x and y
Row = Float[np.ndarray, " 3"]
Names = tuple[str, ...]  # the cells of a row that hold words, such as its individual and its part

MAX_ROWS = 8  # of a summary below a table
MIN_AVERAGED, MIN_ADDED = 3, 5  # rows; a point may well be the mean, or the sum, of fewer
CLOSE = 0.05  # pixels; nobody clicks so near to the mean of other points
# For rows whose numbers tell nothing, as when a table has changed after they were computed.
WORDS = frozenset(
    {"average", "averages", "avg", "mean", "sum", "total", "totals", "subtotal", "grand total"}
    | {"summe", "gesamt", "mittelwert", "durchschnitt", "moyenne", "somme", "promedio"}
)


def refuse_summary(path: str | Path, lines: Sequence[int], rows: Rows, names: Sequence[Names]) -> None:
    """Raise ValueError for a row that sums up others, whatever it is called."""
    uses = Counter(names)
    num_uses = np.array([uses[own] for own in names])
    for n, others in _candidates(names, uses):
        # Among parts that are labelled in several frames, a row that is alone with its name stands out.
        stands_out = bool(num_uses[n] == 1 and num_uses[others].min() > 1)
        if statistic := _statistic(rows[n], rows[others], stands_out=stands_out):
            cause = f"holds the {statistic} of lines {lines[others.start]} to {lines[others.stop - 1]}"
            remedy = "delete it, or if it is a point, make it the second row"
            raise ValueError(f"{path}, line {lines[n]}: {_called(names[n])} {cause}; {remedy}")

    suspects = {own for own in uses if any(map(_is_summary_word, own))}
    for n, own in enumerate(names):
        if own in suspects and (uses[own] == 1 or _sums_up_its_frame(rows, n)):
            remedy = "delete it, or if it is a point, give it another name"
            raise ValueError(f"{path}, line {lines[n]}: {_called(own)} seems to sum up others; {remedy}")


def refuse_named_summary(sheet: Sheet, column: int | None) -> None:
    """Raise ValueError for a row that this column calls a total or the like, in a table of wide rows."""
    rows = [row for row in sheet.rows() if _is_summary_word(row.text(column))]
    uses = Counter(row.text(column) for row in rows)
    for row in rows:
        if uses[row.text(column)] == 1:
            raise row.mistake(f"the row {row.text(column)!r} seems to sum up others; delete it")


def _is_summary_word(name: str) -> bool:
    return name.casefold().rstrip(": ") in WORDS


def _called(names: Names) -> str:
    name = " ".join(filter(None, names))
    return f"the row {name!r}" if name else "this row"


def _candidates(names: Sequence[Names], uses: Counter[Names]) -> Iterator[tuple[int, slice]]:
    """Yield the rows that stand where summaries do, each with the rows that it would sum up."""
    count = len(names)
    places = [(n, slice(0, n)) for n in range(max(0, count - MAX_ROWS), count)]
    places += [(0, slice(1, count))]
    subtotals = []
    for column in zip(*names, strict=True):
        start = 0
        for _, run in groupby(column):
            stop = start + len(list(run))
            places.append((stop - 1, slice(start, stop - 1)))
            subtotals.append((stop, slice(start, stop)))
            start = stop
    # The subtotals of several parts or animals may have one name. Another summary has its own, or none.
    places = [(n, others) for n, others in places if n < count and (uses[names[n]] == 1 or not any(names[n]))]
    places += [(n, others) for n, others in subtotals if n < count]
    return ((n, others) for n, others in places if others.stop - others.start >= MIN_AVERAGED)


def _statistic(row: Row, others: Rows, *, stands_out: bool) -> str:
    """Name what a row is of the others; empty if it is nothing, or may be that by chance."""
    frames, points = others[:, 0], others[np.isfinite(others).all(1), 1:]
    if len(points) < MIN_AVERAGED or not np.isfinite(row).all():
        return ""
    rounding = _rounding(row[1:])
    low, high = points.min(0), points.max(0)
    if (high - low).max() <= 2 * rounding:
        return ""

    def is_point(point: np.ndarray | int, tolerance: float = rounding) -> bool:
        return bool(abs(row[1:] - point).max() <= tolerance)

    def is_row(frame: float, point: np.ndarray) -> bool:
        return bool(abs(row[0] - frame) <= _rounding(row[:1])) and is_point(point)

    mean = points.mean(0)
    is_centre = is_point((low + high) / 2)  # of a regular figure, such as an arena: a point like its corners
    is_computed = not is_centre and is_point(mean, min(rounding, CLOSE))
    found = {
        "mean": is_row(frames.mean(), mean) and (is_computed or frames.min() < frames.max()),
        "sum": is_row(frames.sum(), points.sum(0)) and len(points) >= MIN_ADDED,
    }
    if stands_out:
        found["mean"] |= is_point(mean) and not is_centre
        found["sum"] |= is_point(points.sum(0))
        found["count"] = is_point(len(points)) and row[0] == len(frames)
        found["standard deviation"] = is_point(points.std(0)) or is_point(points.std(0, ddof=1))
        found["median"] = is_row(np.median(frames), np.median(points, 0))
        found["minimum"] = is_row(frames.min(), low)
        found["maximum"] = is_row(frames.max(), high)
    return next((name for name, is_found in found.items() if is_found), "")


def _sums_up_its_frame(rows: Rows, n: int) -> bool:
    """Whether a row is the mean or the sum of the rows of one frame just above it."""
    start = n
    while start and rows[start - 1, 0] == rows[n - 1, 0]:
        start -= 1
    if n - start < 2:
        return False
    points, point = rows[start:n, 1:], rows[n, 1:]
    return any(abs(value - point).max() <= _rounding(point) for value in (points.sum(0), points.mean(0)))


def _rounding(values: np.ndarray) -> float:
    """Half of the last digit with which some numbers were written, with room for the errors of floats."""
    decimals = next((n for n in range(3) if abs(values - values.round(n)).max() < 1e-9), 3)
    return 0.501 * 10.0**-decimals
