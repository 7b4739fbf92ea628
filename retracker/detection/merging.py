"""Merge the labels of several sources: a later source changes the cells that it states, and no others."""

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import dist
from typing import NamedTuple

import numpy as np
from jaxtyping import Float

from retracker.detection.cells import (
    Cells,
    LabelledBody,
    answer_of,
    bodies_in,
    body_length,
    distances_between,
    given_twice,
    teaches,
)
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.naming import further_number
from retracker.media.labels.records import Label, listed

# Distances between labels and an animal, in body lengths:
SAME = 0.05  # two whole bodies that lie so near are one
APART = 0.5  # labels that lie farther from all animals are of a further one, if the frame may have more
REACH = 1.0  # and otherwise they lie on none
CLEARLY = 2.0  # times as far as the nearest animal must the next one be
POINT_LENGTH = 0.05  # of the image's shorter side: the body length of an animal that is a single point
MANY_FRAMES = 3  # in which a table repeats its names, if that is how it lists several animals

Frame = dict[str | int, Cells]  # by individual; animals without a name are numbered


class Statement(NamedTuple):
    """What one source says of one frame."""

    source: str  # as it is called in a message
    name: str  # of the frame, likewise
    key: Hashable  # the same in every source that has this frame
    recording: str
    size: tuple[int, int]
    labels: list[Label]


@dataclass
class Changes:
    """What one source has done to the labels of earlier ones."""

    counts: Counter[str] = field(default_factory=Counter)  # by verb
    frames: list[str] = field(default_factory=list)
    farthest_px: float = 0.0

    def note(self, before: Label, after: Label, frame: str) -> None:
        if not teaches(before) or answer_of(before) == answer_of(after):
            return
        self.counts["corrects" if teaches(after) else "removes"] += 1
        self.frames.append(frame)
        if before.has_position and after.has_position:
            self.farthest_px = max(self.farthest_px, dist((before.x, before.y), (after.x, after.y)))

    def sentence(self, length_px: float) -> str:
        done = " and ".join(f"{verb} {count}" for verb, count in sorted(self.counts.items()))
        sentence = f"{done} of the earlier labels, in {listed(self.frames)}."
        if self.farthest_px > REACH * length_px:
            sentence += (
                f" They move by up to {self.farthest_px:.0f} px, which is more than a body length; if they "
                "are of another animal, name each label's individual."
            )
        return sentence


def merged(
    statements: Sequence[Statement], num_known: int = 1, *, may_guess: bool = True
) -> tuple[dict[Hashable, Frame], list[str]]:
    """Apply the statements in their order. Returns each frame's cells, and remarks on what was changed.

    ``num_known`` animals are there at least. Raises ValueError for labels whose animal is in doubt.
    """
    stated = []
    for statement in statements:
        with _naming(statement):
            stated.append(bodies_in(statement.labels))
    room = max(num_known, _num_animals(statements, stated, may_guess=may_guess))
    length_px = body_length([body.cells for bodies in stated for body in _animals(bodies)])

    frames: dict[Hashable, Frame] = {}
    changes: dict[str, Changes] = {}
    for statement, bodies in zip(statements, stated, strict=True):
        frame = frames.setdefault(statement.key, {})
        with _naming(statement):
            places = _places(bodies, frame, room, length_px or POINT_LENGTH * min(statement.size))
        own = changes.setdefault(statement.source, Changes())
        for (before, place), body in zip(places, bodies, strict=True):
            cells = frame.pop(before) if before != place else frame.get(place, {})
            for part in cells.keys() & body.cells.keys():
                own.note(cells[part], body.cells[part], statement.name)
            frame[place] = cells | body.cells
    remarks = [
        f"{source}{own.sentence(length_px or np.inf)}" for source, own in changes.items() if own.counts
    ]
    return frames, remarks


@contextmanager
def _naming(statement: Statement) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise ValueError(f"{statement.source}{statement.name} {error}") from None


def _animals(bodies: Sequence[LabelledBody]) -> list[LabelledBody]:
    """Leave out the landmarks, and the animals whose cells are all empty."""
    return [body for body in bodies if body.individual != NO_ANIMAL and _is_labelled(body.cells)]


def _is_labelled(cells: Cells) -> bool:
    return any(map(answer_of, cells.values()))


def _num_animals(
    statements: Sequence[Statement], stated: Sequence[list[LabelledBody]], *, may_guess: bool
) -> int:
    """Count the animals that a frame may have: as many as a video has names, or as a frame has bodies."""
    by_frame = list(map(_animals, stated))
    names: dict[str, set[str]] = {}
    for statement, bodies in zip(statements, by_frame, strict=True):
        names.setdefault(statement.recording, set()).update(
            one.individual for one in bodies if one.individual
        )
    counts = [1, *map(len, names.values())]
    if any(not body.individual for bodies in by_frame for body in bodies):
        counts += [further_number(body.individual) for bodies in by_frame for body in bodies]

    # Rows that a table repeats in only a few of its frames are a slip, and no further animal.
    rows = [sum(body.individual is None for body in bodies) for bodies in by_frame]
    enough = min(MANY_FRAMES, sum(count > 0 for count in rows) / 2)
    are_animals = may_guess and sum(count > 1 for count in rows) >= enough
    for bodies, count in zip(by_frame, rows, strict=True):
        counts.append(len(bodies) - (0 if are_animals else count))
    return max(counts)


def _places(
    bodies: Sequence[LabelledBody], frame: Frame, room: int, length_px: float
) -> list[tuple[str | int, str | int]]:
    """Find for each body the animal of the frame that it changes, and what that is called afterwards."""
    animals = _animals(bodies)
    if len(animals) > room:
        raise given_twice(label.name for label in animals[-1].cells.values())
    present = [place for place, cells in frame.items() if place != NO_ANIMAL and _is_labelled(cells)]
    named = {body.individual for body in bodies}
    others = [place for place in present if place not in named]
    distances = distances_between([one.cells for one in bodies], [frame[one] for one in others]) / length_px

    places: list[tuple[str | int, str | int]] = []
    num_present = len(present)
    next_number = 1 + max((place for place in frame if isinstance(place, int)), default=0)
    for body, row in zip(bodies, distances, strict=True):
        if body.individual and (body.individual in (NO_ANIMAL, *present) or not _is_labelled(body.cells)):
            places.append((body.individual, body.individual))
            continue
        if room == 1 and others:
            match = others[0]
        else:
            match = _match(body, others, row, is_full=num_present >= room)
        if match is None:
            match = body.individual or next_number + len(places)
            num_present += 1
        places.append((match, body.individual or match))
        if [before for before, _ in places].count(match) > 1:
            raise given_twice(label.name for label in body.cells.values())
    return places


def _match(
    body: LabelledBody, others: Sequence[str | int], distances: Float[np.ndarray, " O"], *, is_full: bool
) -> str | int | None:
    """Find the animal on which a body lies beyond doubt; None if it is a further one."""
    names = listed(label.name for label in body.cells.values())
    if body.individual:
        is_named = np.array([isinstance(other, str) for other in others], bool)
        if len(body.cells) > 1 and (doubles := np.flatnonzero(is_named & (distances < SAME))).size:
            raise ValueError(
                f"has {body.individual} where an earlier source has {others[doubles[0]]}: call the animal "
                "the same in both, or leave one of them out"
            )
        distances = np.where(is_named, np.inf, distances)

    nearest, second = np.sort([*distances, np.inf, np.inf])[:2]
    # In a frame that may have further animals, one of them could stand anywhere apart from these.
    rival = min(second, CLEARLY * REACH if is_full else APART)
    if CLEARLY * nearest < rival:
        return others[int(distances.argmin())]
    if nearest > APART and (body.individual or not is_full):
        return None
    raise ValueError(
        f"has labels ({names}) of which it is not clear whether they belong to an animal of an earlier "
        "source, or to which: name each label's individual in both, or give the whole frame in one source"
    )
