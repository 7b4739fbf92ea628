"""Lay out the merged labels of frames as arrays, with an axis of animals and one of parts."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Float

from retracker.detection.labels.cells import Cells, is_removal, teaches
from retracker.detection.labels.merging import Frame, Statement
from retracker.media.labels.individuals import NO_ANIMAL, point_name
from retracker.media.labels.naming import (
    FURTHER,
    NOTHING,
    Known,
    Point,
    folded,
    further_number,
    numbered_animals,
)
from retracker.media.labels.records import Label, Provenance, counted, listed

MAX_PARTS, MAX_ANIMALS = 500, 500  # of one detector
NEARLY_ALL = 0.8  # share of the labelled animals


class Animals(NamedTuple):
    """The labels of F frames, with an axis of animals and one of parts."""

    parts: tuple[str, ...]
    individuals: tuple[str, ...]
    points: Float[np.ndarray, "F A P 2"]  # NaN where not labelled
    hidden: Bool[np.ndarray, "F A P"]  # as a person has said; a position is then only a guess
    empty: Bool[np.ndarray, "F A P"]  # the cells of a labelled animal that a source states to be empty
    skipped: Bool[
        np.ndarray, "F A P"
    ]  # those of them that are of a program in which hidden parts are skipped
    remarks: list[str]


def sorted_into_animals(
    frames: Sequence[Frame], recordings: Sequence[str], order: Sequence[Label]
) -> Animals:
    """Give each animal a row and each part a column, in the ``order`` in which labels first name them."""
    bodies = [{place: cells for place, cells in frame.items() if is_taught(cells)} for frame in frames]
    labelled = {
        one.part for frame in bodies for cells in frame.values() for one in cells.values() if teaches(one)
    }
    parts = [part for part in dict.fromkeys(label.part for label in order) if part in labelled]
    animals, remarks = _individuals(bodies, recordings, order)
    _check(len(animals), len(parts))

    points = np.full((len(frames), len(animals), len(parts), 2), np.nan, np.float32)
    hidden = np.zeros(points.shape[:-1], bool)
    is_empty = np.zeros_like(hidden)
    is_skipped = np.zeros_like(hidden)
    columns = {part: n for n, part in enumerate(parts)}
    for n, frame in enumerate(bodies):
        for row, cells in _rows(frame, animals):
            for part in cells.keys() & labelled:
                label, cell = cells[part], (n, row, columns[part])
                if teaches(label):
                    points[cell] = label.x, label.y
                hidden[cell] = label.provenance is Provenance.OCCLUDED
                is_empty[cell] = label.provenance is Provenance.HIDDEN or is_removal(label)
                is_skipped[cell] = label.is_skipped and not label.has_position
    return Animals(tuple(parts), tuple(animals), points, hidden, is_empty, is_skipped, remarks)


def is_taught(cells: Cells) -> bool:
    return any(map(teaches, cells.values()))


def names_of(animals: Animals, labels: Iterable[Label], known: Known = NOTHING) -> tuple[str, ...]:
    """Name the points, animal by animal, as the user did. Only among several must a name have its animal."""
    given = [(name, *point) for name, point in known.items()]
    given += dict.fromkeys((label.name, label.individual or "", label.part) for label in labels)
    in_full: dict[Point, str] = {}
    bare = set()
    for name, individual, part in given:
        if folded(name) == folded(part) or individual == NO_ANIMAL:
            bare.add(part)
        else:
            in_full.setdefault((individual, part), name)
    if len(animals.individuals) == 1:
        [only] = animals.individuals
        return tuple(part if part in bare else in_full.get((only, part), part) for part in animals.parts)
    return tuple(
        in_full.get((animal, part), point_name(animal, part))
        for animal in animals.individuals
        for part in animals.parts
    )


def without_fragments(
    statements: Sequence[Statement], tracked: Collection[int], known: Known = NOTHING
) -> tuple[list[Statement], list[str]]:
    """Drop the names of SLEAP's tracks unless each is one animal: a track may end, and another go on.

    ``tracked`` are the numbers of the statements that come from SLEAP. A detector's names are of animals.
    """
    by_video: dict[str, set[str]] = {}
    by_frame: dict[object, set[str]] = {}
    has_doubles = False
    for n, statement in enumerate(statements):
        placed = [
            one for one in statement.labels if teaches(one) and one.individual not in (None, "", NO_ANIMAL)
        ]
        names = {str(label.individual) for label in placed}
        by_video.setdefault(statement.recording, set()).update(names)
        by_frame.setdefault(statement.key, set()).update(names)
        has_doubles |= n in tracked and len({(one.individual, one.part) for one in placed}) < len(placed)
    num_tracks, at_once = (max(map(len, names.values())) for names in (by_video, by_frame))
    known_animals = {individual for individual, _ in known.values()}
    are_animals = num_tracks <= at_once or all(names <= known_animals for names in by_video.values())
    if not tracked or (are_animals and not has_doubles):
        return list(statements), []

    def unnamed(label: Label) -> Label:
        return label if label.individual == NO_ANIMAL else label._replace(individual="", name=label.part)

    renamed = [
        one._replace(labels=list(map(unnamed, one.labels))) if n in tracked else one
        for n, one in enumerate(statements)
    ]
    cause = (
        "a frame has two animals on one track"
        if has_doubles
        else f"a video has {num_tracks} tracks, but no frame has labels of more than {at_once}; if each is "
        "an animal, label all of them in one frame"
    )
    return renamed, [f"The names of SLEAP's tracks are not used: {cause}."]


def skipped_parts(animals: Animals) -> Bool[np.ndarray, "F A P"]:
    """Select the skipped cells of the animals whose labelling is finished.

    These have labels of most parts, or of all those that nearly every animal has.
    """
    is_placed = np.isfinite(animals.points[..., 0]) & ~animals.hidden
    is_usual = is_placed.sum((0, 1)) >= NEARLY_ALL * is_placed.any(-1).sum()
    is_finished = (is_placed.mean(-1) > 0.5) | (is_placed[..., is_usual].all(-1) & is_usual.any())
    return animals.skipped & is_finished[..., None]


def check_counts(frames: list[list[Label]]) -> None:
    """Raise ValueError, before any image is read, for more animals or parts than a detector takes."""
    placed = [[label for label in labels if label.has_position] for labels in frames]
    unstated = {label.name for labels in placed for label in labels if label.individual is None}
    split = numbered_animals(unstated)
    parts = [[split.get(label.name, ("", label.part))[1] for label in labels] for labels in placed]
    at_once = [count for own in parts for count in Counter(own).values()]
    _check(max(at_once, default=0), len({part for own in parts for part in own}))


def further_names(animals: Sequence[str], count: int, first: int) -> list[str]:
    """Numbered names for the animals that are missing from ``count``."""
    numbered = (f"{FURTHER}{n}" for n in range(first, first + count))
    return [animal for animal in numbered if animal not in animals][: count - len(animals)]


def _check(num_animals: int, num_parts: int) -> None:
    for count, most, what in ((num_animals, MAX_ANIMALS, "animals"), (num_parts, MAX_PARTS, "parts")):
        if count > most:
            raise ValueError(f"the labels have {count:,} {what}, but a detector learns at most {most}")


def _individuals(
    frames: Sequence[Frame], recordings: Sequence[str], order: Sequence[Label]
) -> tuple[list[str], list[str]]:
    """Name the animals of a detector, after those of the video that has the most. Returns remarks, too."""
    by_video: dict[str, set[str]] = {}
    for frame, recording in zip(frames, recordings, strict=True):
        by_video.setdefault(recording, set()).update(place for place in frame if isinstance(place, str))
    labelled = set().union(*by_video.values())
    named = [name for name in dict.fromkeys(label.individual or "" for label in order) if name in labelled]

    # A detector's animal2 stands beside the labelled animal, also in another video.
    has_unnamed = any(isinstance(place, int) for frame in frames for place in frame)
    among_several = {label.individual for label in order if label.name != label.part}
    further = {one for one in named if further_number(one) > 1 and (has_unnamed or one in among_several)}
    chosen = max((names - further for names in by_video.values()), key=len)
    animals = [name for name in named if name in chosen or name in further]
    at_once = max(map(len, frames))
    count = max(at_once, len(animals) + (has_unnamed and not chosen))

    remarks = []
    if others := [name for name in named if name not in animals]:
        remarks.append(
            f"Other videos have other animals ({counted(others)}). They are learnt from, but the detector "
            f"looks for {count} at once."
        )
    if chosen and count > 1 and (unnamed := _unnamed_rows(frames, recordings, animals)):
        remarks.append(
            f"Labels that name no animal are counted with one that their frame lacks ({listed(unnamed)}), "
            f"and the detector looks for {count} at once. If such labels of one frame are of several "
            "animals, name each label's individual."
        )
    if count == 1:
        return [""] if others or not animals else animals, remarks
    if added := further_names(animals, count, first=1):
        remarks.append(f"Animals that the labels do not name are called {listed(added)}.")
    elif at_once < count:
        remarks.append(
            f"No frame has more than {at_once} of the {count} animals. If an animal has two names "
            f"({listed(animals)}), call it the same everywhere."
        )
    return (animals + added if chosen else sorted(animals + added, key=further_number)), remarks


def _unnamed_rows(frames: Sequence[Frame], recordings: Sequence[str], animals: Sequence[str]) -> list[str]:
    """List the named animals whose rows go to bodies without a name, each with its video."""
    taken = []
    for frame, recording in zip(frames, recordings, strict=True):
        free = (animal for animal in animals if animal not in frame)
        strangers = (place for place in frame if place not in animals)
        for place, animal in zip(strangers, free, strict=False):
            if isinstance(place, int):
                taken.append(f"{animal} in {Path(recording).name or 'the video'}")
    return taken


def _rows(frame: Frame, animals: Sequence[str]) -> Iterator[tuple[int, Cells]]:
    """Yield each body with the row of its animal; those of no known animal take the free rows."""
    free = (row for row, animal in enumerate(animals) if animal not in frame)
    rows = {animal: row for row, animal in enumerate(animals)}
    for place, cells in frame.items():
        yield (rows[place] if isinstance(place, str) and place in rows else next(free)), cells
