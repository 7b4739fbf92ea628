"""Group the labels of one frame into bodies, and tell on which body a label lies."""

from collections import Counter
from collections.abc import Iterable, Sequence
from math import isfinite
from typing import NamedTuple

import numpy as np
from jaxtyping import Complex, Float
from scipy.spatial.distance import pdist

from retracker.media.labels.records import Label, Provenance, listed

MAX_MEASURED = 200  # bodies whose length is measured

Cells = dict[str, Label]  # of one body, by part


class LabelledBody(NamedTuple):
    """What one source says of one animal in one frame, or of its landmarks."""

    individual: str | None  # as in ``Label``
    cells: Cells


def teaches(label: Label) -> bool:
    """Whether a person has placed the point, or has said that it is hidden."""
    is_placed = label.provenance is Provenance.PLACED and isfinite(label.x + label.y)
    return is_placed or label.provenance is Provenance.OCCLUDED


def is_answer(label: Label) -> bool:
    """Whether a person has worked on the point: it teaches, or it is marked as wrong."""
    return teaches(label) or label.provenance is Provenance.REJECTED


def is_removal(label: Label) -> bool:
    """Whether it takes a label back without giving a position, as a table's row without x and y does."""
    return label.provenance is Provenance.REJECTED and not label.has_position


def bodies_in(labels: Iterable[Label]) -> list[LabelledBody]:
    """Group the labels that one source gives for one frame. A row that is repeated exactly counts once.

    Raises ValueError if the source gives a cell twice, and does not say which animal each label is of.
    """
    by_individual: dict[str | None, list[Label]] = {}
    for label in labels:
        by_individual.setdefault(label.individual, []).append(label)
    bodies = []
    for individual, own in by_individual.items():
        if individual:
            bodies.append(LabelledBody(individual, _each_cell_once(own)))
        else:
            bodies += [LabelledBody(individual, cells) for cells in _unnamed_bodies(own)]
    return bodies


def given_twice(names: Iterable[str]) -> ValueError:
    return ValueError(
        f"has several labels of {listed(names)}: remove the wrong ones, or give corrections as a later "
        "source; if they are of different animals, name each label's individual; if some belong to no "
        "animal, name those with --landmarks"
    )


def _each_cell_once(labels: Sequence[Label]) -> Cells:
    cells: Cells = {}
    for label in labels:
        first = cells.setdefault(label.part, label)
        if not is_answer(first):
            cells[label.part] = label
        elif is_answer(label) and answer_of(label) != answer_of(first):
            raise given_twice([label.name])
    return cells


def _unnamed_bodies(labels: Sequence[Label]) -> list[Cells]:
    """A part's second label is that of a second animal."""
    if labels[0].individual is None:  # rows of a table, in any order
        rows = {(one.part, answer_of(one) if one.has_position else n): one for n, one in enumerate(labels)}
        labels = list(rows.values())
    counts = Counter(label.part for label in labels)
    if len(set(counts.values())) == 1:
        bodies = _by_occurrence(labels)
    elif labels[0].individual is None:
        least = min(counts.values())
        raise given_twice(label.name for label in labels if counts[label.part] > least)
    else:
        bodies = _one_after_another(labels)

    distinct = []
    seen: set[tuple] = set()
    for cells in bodies:
        answers = {(part, answer_of(label)) for part, label in cells.items() if is_answer(label)}
        if not answers <= seen:
            distinct.append(cells)
        seen |= answers
    return distinct


def _by_occurrence(labels: Sequence[Label]) -> list[Cells]:
    bodies: dict[int, Cells] = {}
    seen = Counter[str]()
    for label in labels:
        bodies.setdefault(seen[label.part], {})[label.part] = label
        seen[label.part] += 1
    return list(bodies.values())


def _one_after_another(labels: Sequence[Label]) -> list[Cells]:
    bodies: list[Cells] = [{}]
    for label in labels:
        if label.part in bodies[-1]:
            bodies.append({})
        bodies[-1][label.part] = label
    return bodies


def answer_of(label: Label) -> tuple:
    """What a person has said of a point, in a form that can be compared; empty if nothing."""
    if not is_answer(label):
        return ()
    return (label.provenance, label.x, label.y) if label.has_position else (label.provenance,)


def positions_of(cells: Cells) -> Complex[np.ndarray, " K"]:
    return np.array([complex(one.x, one.y) for one in cells.values() if isfinite(one.x + one.y)], complex)


def body_length(bodies: Sequence[Cells]) -> float:
    """Measure the usual largest distance within a body, in pixels; 0 if none has two points."""
    outlines = [points for points in map(positions_of, bodies) if len(points) > 1]
    if not outlines:
        return 0.0
    usual = np.median([len(points) for points in outlines])
    complete = [points for points in outlines if len(points) >= usual]
    some = complete[:: 1 + len(complete) // MAX_MEASURED]
    return float(np.median([pdist(np.column_stack([points.real, points.imag])).max() for points in some]))


class Outlines:
    """The positions of some animals' labels, to tell on which of them other labels lie."""

    def __init__(self, animals: Sequence[Cells]) -> None:
        parts = dict.fromkeys(part for cells in animals for part in cells)
        self._columns = {part: n for n, part in enumerate(parts)}
        self._points = np.full((len(animals), len(parts) + 1), complex(np.nan))  # the last: a new part
        for row, cells in zip(self._points, animals, strict=True):
            for part, label in cells.items():
                row[self._columns[part]] = complex(label.x, label.y)

    def distances(self, cells: Cells) -> Float[np.ndarray, "K A"]:
        """Measure how far each label with a position lies from each animal, in pixels.

        That is the mean of the distances to its nearest label and to its label of the same part. The former
        alone would give a sniffing nose to the neighbour, and the latter may be the mistake that is mended.
        """
        rows = []
        for part, label in cells.items():
            if isfinite(label.x + label.y):
                to_each = abs(self._points - complex(label.x, label.y))
                nearest = np.fmin.reduce(to_each, axis=1, initial=np.inf)
                rows.append((nearest + np.fmax(nearest, to_each[:, self._columns.get(part, -1)])) / 2)
        return np.reshape(rows, (len(rows), len(self._points)))
