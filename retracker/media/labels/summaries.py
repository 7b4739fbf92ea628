"""Refusing the rows that people add to a spreadsheet to sum it up, such as an average or a total."""

from collections.abc import Iterable
from pathlib import Path

WORDS = frozenset(
    {"average", "averages", "avg", "mean", "sum", "total", "totals", "subtotal", "grand total"}
    | {"summe", "gesamt", "mittelwert", "durchschnitt", "moyenne", "somme", "promedio"}
)


def refuse_summary(path: str | Path, titles: Iterable[tuple[int, str]]) -> None:
    """Raise ValueError if a row's title, which comes with its line, calls it a total or the like.

    Its numbers prove nothing: the centre of a body is the mean of its parts.
    """
    for line, title in titles:
        if title.casefold().rstrip(": ") in WORDS:
            remedy = "delete it, or if it is a point, give it another name"
            raise ValueError(f"{path}, line {line}: the row {title!r} seems to sum up others; {remedy}")
