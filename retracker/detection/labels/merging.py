"""Merge the labels of several sources: a later source changes the cells that it states, and no others."""

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import combinations
from math import dist
from typing import NamedTuple

import numpy as np
from jaxtyping import Float

from retracker.detection.labels.cells import (
    Cells,
    LabelledBody,
    Outlines,
    answer_of,
    bodies_in,
    body_length,
    given_twice,
    is_removal,
    positions_of,
    teaches,
)
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.naming import further_number
from retracker.media.labels.records import Label, Provenance, listed

# Distances between labels and an animal, in body lengths:
SAME = 0.2  # two animals that lie so near in all their frames are one
APART = 0.5  # labels that lie farther from all animals are of a further one, if the frame may have more
REACH = 1.0  # and otherwise they lie on none
CLEARLY = 2.0  # times as far as the nearest animal must the next one be
POINT_LENGTH = 0.05  # of the image's shorter side: the body length of an animal that is a single point
ROUNDED_PX = 0.01  # by which a label moves when it is saved with fewer digits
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
    with_further: list[str] = field(default_factory=list)  # labelled frames that have got another animal
    in_vain: list[str] = field(default_factory=list)  # frames of which it only takes back what nobody gave
    with_fewer: list[str] = field(default_factory=list)  # frames that it gives again without some animal
    by_order: list[str] = field(default_factory=list)  # frames whose animals only the rows' order tells apart
    by_name: list[str] = field(default_factory=list)  # labels that only a name adds to one of several animals

    def note(self, before: Label, after: Label, frame: str) -> None:
        if not teaches(before) or answer_of(before) == answer_of(after):
            return
        if before.provenance is Provenance.OCCLUDED and after.is_skipped:  # both say that it is hidden
            return
        moved_px = dist((before.x, before.y), (after.x, after.y))
        if before.provenance is after.provenance and moved_px < ROUNDED_PX:
            return
        self.counts["corrects" if teaches(after) else "removes"] += 1
        self.frames.append(frame)
        if before.has_position and after.has_position:
            self.farthest_px = max(self.farthest_px, moved_px)

    def note_frame(
        self,
        statement: Statement,
        frame: Frame,
        bodies: Sequence[LabelledBody],
        places: Sequence[tuple[str | int, str | int]],
    ) -> None:
        """Note what may surprise in a statement, before it changes its frame."""
        if _present(frame) and any(isinstance(new, int) and new not in frame for _, new in places):
            self.with_further.append(statement.name)
        if not frame and not any(teaches(label) or label.has_position for label in statement.labels):
            self.in_vain.append(statement.name)
        for (before, _), body in zip(places, bodies, strict=True):
            if frame and before not in frame and all(map(is_removal, body.cells.values())):
                self.in_vain.append(f"{statement.name} for {body.individual or 'an animal'}")
        if _omits_animal(frame, bodies, [before for before, _ in places]):
            self.with_fewer.append(statement.name)
        if sum(body.individual is None and len(body.cells) > 1 for body in bodies) > 1:
            self.by_order.append(statement.name)

    def note_additions(self, statement: Statement, frame: Frame, body: LabelledBody) -> None:
        """Note new labels in a labelled frame. Few labels cannot show that two sources swap their names."""
        if not _present(frame):
            return
        own = frame.get(str(body.individual), {})
        for part, label in body.cells.items():
            if teaches(label) and label.has_position and not (part in own and own[part].has_position):
                self.by_name.append(f"{label.name} in {statement.name}")

    def sentences(self, length_px: float) -> Iterator[str]:
        if self.counts:
            done = " and ".join(f"{verb} {count}" for verb, count in sorted(self.counts.items()))
            sentence = f"{done} of the earlier labels, in {listed(self.frames)}."
            if self.farthest_px > REACH * length_px:
                sentence += (
                    f" They move by up to {self.farthest_px:.0f} px, which is more than a body length; if "
                    "they are of another animal, name each label's individual."
                )
            yield sentence
        if self.by_name:
            yield (
                f"adds to frames that an earlier source has labelled ({listed(self.by_name)}). Check that "
                "the sources call the animals the same, since a detector names them by position."
            )
        if self.with_further:
            yield f"adds an animal without a name to {listed(self.with_further)}, as it lies on no other."
        if self.in_vain:
            yield f"has no label to add or to remove in {listed(self.in_vain)}."
        if self.with_fewer:
            yield (
                f"lacks an animal that an earlier source has in {listed(self.with_fewer)}. It is still "
                "learnt; if you deleted it, leave the earlier source out."
            )
        if self.by_order:
            yield (
                f"the second row of a name is taken to be of the second animal ({listed(self.by_order)}). If "
                "the rows have another order, add a column individual."
            )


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
    rooms = _num_animals(statements, stated, may_guess=may_guess)
    length_px = body_length([body.cells for bodies in stated for body in _animals(bodies)])

    frames: dict[Hashable, Frame] = {}
    changes: dict[str, Changes] = {}
    first_sources: dict[str, str] = {}  # of the animals' names
    for statement, bodies in zip(statements, stated, strict=True):
        frame = frames.setdefault(statement.key, {})
        room = max(num_known, rooms[statement.recording])
        with _naming(statement):
            places = _places(bodies, frame, room, length_px or POINT_LENGTH * min(statement.size))
        own = changes.setdefault(statement.source, Changes())
        own.note_frame(statement, frame, bodies, places)
        for body in _animals(bodies):
            first = first_sources.setdefault(body.individual or "", statement.source)
            if room > 1 and body.individual and first != statement.source:
                own.note_additions(statement, frame, body)
        for (before, place), body in zip(places, bodies, strict=True):
            cells = frame.pop(before) if before != place else frame.get(place, {})
            for part in cells.keys() & body.cells.keys():
                own.note(cells[part], body.cells[part], statement.name)
            frame[place] = cells | body.cells
    _check_names(statements, stated, frames, length_px)
    said = [(source, own.sentences(length_px or np.inf)) for source, own in changes.items()]
    return frames, [source + sentence for source, sentences in said for sentence in sentences]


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


def _present(frame: Frame) -> list[str | int]:
    return [place for place, cells in frame.items() if place != NO_ANIMAL and _is_labelled(cells)]


def _omits_animal(frame: Frame, bodies: Sequence[LabelledBody], places: Sequence[str | int]) -> bool:
    """Tell whether a source gives a whole animal again and lacks another, as a project's later copy may."""
    present = set(_present(frame))
    stated = dict(zip(places, bodies, strict=True))
    is_copy = any(frame[place].keys() <= stated[place].cells.keys() for place in present & stated.keys())
    return is_copy and not present <= stated.keys()


def _num_animals(
    statements: Sequence[Statement], stated: Sequence[list[LabelledBody]], *, may_guess: bool
) -> Counter[str]:
    """Count the animals that each video may have: as many as it has names, or as a frame has bodies."""
    by_frame = list(map(_animals, stated))
    has_unnamed = any(not body.individual for bodies in by_frame for body in bodies)
    # Rows that a table repeats in only a few of its frames are a slip, and no further animal.
    rows = [sum(body.individual is None for body in bodies) for bodies in by_frame]
    enough = min(MANY_FRAMES, sum(count > 0 for count in rows) / 2)
    are_animals = may_guess and sum(count > 1 for count in rows) >= enough

    names: dict[str, set[str]] = {}
    counts = Counter[str]()
    for statement, bodies, num_rows in zip(statements, by_frame, rows, strict=True):
        named = names.setdefault(statement.recording, set())
        named.update(body.individual for body in bodies if body.individual)
        at_once = len(bodies) - (0 if are_animals else num_rows)
        numbers = [further_number(body.individual) for body in bodies if has_unnamed]
        counts[statement.recording] = max(counts[statement.recording], 1, len(named), at_once, *numbers)
    return counts


def _places(
    bodies: Sequence[LabelledBody], frame: Frame, room: int, length_px: float
) -> list[tuple[str | int, str | int]]:
    """Find for each body the animal of the frame that it changes, and what that is called afterwards."""
    animals = _animals(bodies)
    if len(animals) > room:
        raise given_twice(label.name for label in animals[-1].cells.values())
    present = _present(frame)
    named = {body.individual for body in bodies}
    others = [place for place in present if place not in named]
    outlines = Outlines([frame[place] for place in others])
    num_parts = max((len(positions_of(frame[place])) for place in others), default=0)
    staying = _staying(bodies, frame)

    places: list[tuple[str | int, str | int]] = []
    num_present = len(present)
    next_number = 1 + max((place for place in frame if isinstance(place, int)), default=0)
    for body in bodies:
        if body.individual and (body.individual in (NO_ANIMAL, *present) or not _is_labelled(body.cells)):
            _check_owner(body, frame, [one for one in staying if one != body.individual], length_px)
            places.append((body.individual, body.individual))
            continue
        match: str | int | None = None
        if room == 1 and others:
            match = others[0]
        elif any(isinstance(other, int) or not body.individual for other in others):
            distances = outlines.distances(body.cells) / length_px
            is_whole = 2 * len(distances) > num_parts
            match = _match(body, others, distances, is_full=num_present >= room, is_whole=is_whole)
        if match is None:
            match = body.individual or next_number + len(places)
            num_present += 1
        elif any(match == before for before, _ in places):
            raise given_twice(label.name for label in body.cells.values())
        places.append((match, body.individual or match))
    return places


def _match(
    body: LabelledBody,
    others: Sequence[str | int],
    distances: Float[np.ndarray, "K O"],
    *,
    is_full: bool,
    is_whole: bool,
) -> str | int | None:
    """Find the animal on which a body lies beyond doubt, by its labels' distances; None for a further one."""
    means = distances.mean(0) if len(distances) else np.full(len(others), np.inf)
    if body.individual:  # it cannot be an animal of another name
        means[[isinstance(other, str) for other in others]] = np.inf
    best = int(means.argmin())
    nearest, second = np.sort([*means, np.inf])[:2]
    # In a frame that may have further animals, one of them could stand anywhere apart from these.
    rival = min(second, CLEARLY * REACH if is_full else APART)
    # The rows of one frame may correct several animals.
    is_divided = (CLEARLY * distances.min(1) < distances[:, best]).any()
    if CLEARLY * nearest < rival and not is_divided:
        return others[best]
    if nearest > APART and (body.individual or (is_whole and not is_full)):
        return None
    raise ValueError(
        f"has labels ({listed(label.name for label in body.cells.values())}) of which it is not clear "
        "whether they belong to an animal of an earlier source, or to which: name each label's individual "
        "in both, or give the whole frame in one source; name points of no animal with --landmarks"
    )


def _staying(bodies: Sequence[LabelledBody], frame: Frame) -> list[str | int]:
    """List the animals of a frame of which these bodies leave some position as it is."""
    stated: dict[str | int | None, Cells] = {body.individual: body.cells for body in bodies}
    staying = []
    for place in _present(frame):
        after = frame[place] | stated.get(place, {})
        if np.isin(positions_of(frame[place]), positions_of(after)).any():
            staying.append(place)
    return staying


def _check_owner(body: LabelledBody, frame: Frame, others: Sequence[str | int], length_px: float) -> None:
    """Raise ValueError for a correction that lies on another animal: a detector names animals by position."""
    own = {} if body.individual == NO_ANIMAL else frame.get(str(body.individual), {})
    changes = {part: label for part, label in body.cells.items() if part in own and label.has_position}
    if not (changes and others):
        return
    to_others = Outlines([frame[place] for place in others]).distances(changes).mean(0)
    to_own = Outlines([own]).distances(changes).mean()
    if to_others.min() < SAME * length_px < to_own / CLEARLY:
        other = others[int(to_others.argmin())]
        raise ValueError(
            f"has {listed(label.name for label in changes.values())} on the animal that an earlier source "
            f"calls {other if isinstance(other, str) else 'otherwise'}: call the animals the same in both, "
            "or keep that frame in only one of them"
        )


def _check_names(
    statements: Sequence[Statement],
    stated: Sequence[list[LabelledBody]],
    frames: dict[Hashable, Frame],
    length_px: float,
) -> None:
    """Raise ValueError for two animals that no source gives together, and that always lie on each other."""
    given_in: dict[str, set[int]] = {}
    for n, bodies in enumerate(stated):
        for name in filter(None, (body.individual for body in _animals(bodies))):
            given_in.setdefault(name, set()).add(n)
    keys = {name: {statements[n].key for n in numbers} for name, numbers in given_in.items()}
    for one, other in combinations(given_in, 2):
        if not given_in[one].isdisjoint(given_in[other]):
            continue
        shared = keys[one] & keys[other]
        distances = [Outlines([frames[key][one]]).distances(frames[key][other]) for key in shared]
        means = [own.mean() for own in distances if len(own)]
        if means and max(means) < SAME * length_px:
            statement = next(statements[n] for n in sorted(given_in[other]) if statements[n].key in shared)
            raise ValueError(
                f"{statement.source}{statement.name} has {other} where an earlier source has {one}: call the "
                "animal the same in both, or leave one of them out"
            )
