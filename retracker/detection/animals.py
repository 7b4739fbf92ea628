"""Sorting the labels of frames into animals and parts."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from math import isfinite
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Float

from retracker.media.labels.individuals import guess_individuals, part_of, point_name
from retracker.media.labels.records import Label, Provenance, counted, listed

MAX_PARTS, MAX_ANIMALS = 500, 500  # of one detector
FEW_FRAMES = 3  # of a video; a part may well be hidden in all of them
FIRST_ANIMAL = "animal1"  # as a detector calls its unnamed animal beside further ones
FURTHER_POINT = re.compile(r"(animal\d+)_(.+)")  # of an animal that ``further_names`` has named

Meanings = dict[str, tuple[str, str]]  # the animal and the part of each name
Body = dict[str, Label]  # by part
Bodies = dict[tuple[str, int], Body]  # by animal, and by how many of its name came before


class Animals(NamedTuple):
    """The labels of F frames, with an axis of animals and one of parts."""

    parts: tuple[str, ...]
    individuals: tuple[str, ...]
    names: tuple[str, ...]  # animal by animal
    points: Float[np.ndarray, "F A P 2"]  # NaN where not labelled
    hidden: Bool[np.ndarray, "F A P"]  # as a person has said; a position is then only a guess
    empty: Bool[np.ndarray, "F A P"]  # the cells of a labelled animal that a person skipped
    remarks: list[str]


def sorted_into_animals(frames: list[list[Label]], *, may_guess: bool, has_tracks: bool) -> Animals:
    """With ``has_tracks``, the individuals are SLEAP's tracks, of which one animal may have several."""
    frames, remarks = _with_one_spelling(frames)
    meanings, is_guessed = _meanings([label for labels in frames for label in labels], may_guess=may_guess)
    bodies = [_bodies(labels, meanings) for labels in frames]
    all_parts = list(dict.fromkeys(part for _, part in meanings.values()))
    labelled = {meanings[label.name][1] for labels in frames for label in labels if teaches(label)}
    parts = [part for part in all_parts if part in labelled]
    if unused := [part for part in all_parts if part not in labelled]:
        remarks.append(f"Parts that are labelled in no frame are left out ({counted(unused)}).")

    animals, said = _animals(bodies, meanings, has_tracks=has_tracks)
    _check(len(animals), len(parts))
    if is_guessed:
        remarks.append(
            f"By their names, the points are taken for {len(animals)} animals ({listed(animals)}). If they "
            f"are parts of one animal, put the number last, as in {parts[0]}_{animals[0]}."
        )
    name_of = {meaning: name for name, meaning in meanings.items() if name != meaning[1]}
    names = tuple(
        name_of.get((animal, part), point_name(animal, part)) for animal in animals for part in parts
    )
    points = np.full((len(frames), len(animals), len(parts), 2), np.nan, np.float32)
    hidden = np.zeros(points.shape[:-1], bool)
    is_empty = np.zeros_like(hidden)
    columns = {part: n for n, part in enumerate(parts)}
    for frame, frame_bodies in enumerate(bodies):
        for row, body in _rows(frame_bodies, animals):
            for part in body.keys() & labelled:
                label = body[part]
                points[frame, row, columns[part]] = label.x, label.y
                hidden[frame, row, columns[part]] = label.provenance is Provenance.OCCLUDED
                is_empty[frame, row, columns[part]] = label.is_skipped and not label.has_position
    stated = {label.individual for labels in frames for label in labels if label.individual}
    individuals = tuple(stated if animals == [""] and len(stated) == 1 else animals)
    return Animals(tuple(parts), individuals, names, points, hidden, is_empty, remarks + said)


def skipped_parts(animals: Animals, recordings: Sequence[str]) -> Bool[np.ndarray, "F A P"]:
    """The empty cells that are not just unfinished labelling.

    That is likely if half of an animal is empty, or half of a part's cells in all frames or in a video.
    """
    is_placed = np.isfinite(animals.points[..., 0]) & ~animals.hidden
    is_skipped = animals.empty & (is_placed.mean(-1, keepdims=True) > 0.5)
    is_skipped &= is_placed.sum((0, 1)) > is_skipped.sum((0, 1))
    frames_of: dict[str, list[int]] = {}
    for frame, recording in enumerate(recordings):
        frames_of.setdefault(recording, []).append(frame)
    for frames in frames_of.values():
        if len(frames) > FEW_FRAMES:
            is_skipped[frames] &= is_placed[frames].sum((0, 1)) > is_skipped[frames].sum((0, 1))
    return is_skipped


def teaches(label: Label) -> bool:
    """Whether a person has placed the point, or has said that it is hidden."""
    is_placed = label.provenance is Provenance.PLACED and isfinite(label.x + label.y)
    return is_placed or label.provenance is Provenance.OCCLUDED


def check_counts(frames: list[list[Label]]) -> None:
    """Raise ValueError, before any image is read, for more animals or parts than a detector takes."""
    labels = [label for labels in frames for label in labels if label.has_position]
    meanings, is_guessed = _meanings(labels, may_guess=True)
    at_once = [max(Counter(label.part for label in own).values()) for own in frames]
    guessed = {animal for animal, _ in meanings.values()} if is_guessed else set()
    _check(max([len(guessed), *at_once]), len({part for _, part in meanings.values()}))


def _check(num_animals: int, num_parts: int) -> None:
    for count, most, what in ((num_animals, MAX_ANIMALS, "animals"), (num_parts, MAX_PARTS, "parts")):
        if count > most:
            raise ValueError(f"the labels have {count:,} {what}, but a detector learns at most {most}")


def _with_one_spelling(frames: list[list[Label]]) -> tuple[list[list[Label]], list[str]]:
    """NOSE is nose, unless a frame has both."""
    first: dict[str, Label] = {}
    distinct = set()
    for labels in frames:
        uses = Counter(name.casefold() for name in {label.name for label in labels})
        distinct |= {name for name, count in uses.items() if count > 1}
        for label in labels:
            first.setdefault(label.name.casefold(), label)
    changed = {}

    def respelt(label: Label) -> Label:
        usual = first[label.name.casefold()]
        if usual.name == label.name or label.name.casefold() in distinct:
            return label
        changed[label.name] = f"{label.name} as {usual.name}"
        return label._replace(name=usual.name, individual=usual.individual, part=usual.part)

    frames = [list(map(respelt, labels)) for labels in frames]
    remark = f"Names that differ only in their capitals count as one: {listed(changed.values())}."
    return frames, [remark] if changed else []


def _meanings(labels: list[Label], *, may_guess: bool) -> tuple[Meanings, bool]:
    """As the labels state them; and whether they were guessed, since no label can state them."""
    names = dict.fromkeys(label.name for label in labels)
    unstated = {label.name for label in labels if label.individual is None}
    further = {found[0]: (found[1], found[2]) for found in map(FURTHER_POINT.fullmatch, unstated) if found}
    guess = guess_individuals((unstated - further.keys()) or unstated) if may_guess else {}
    if guess and all(label.individual is None for label in labels):
        return {name: guess.get(name) or further[name] for name in names}, True
    stated = {label.name: (label.individual, label.part) for label in labels if label.individual}
    # A table may have the animals of a detector's result, which are not all in the project.
    parts = {label.part for label in labels} | {part for _, part in guess.values()}
    stated = {name: meaning for name, meaning in further.items() if meaning[1] in parts} | stated
    # With one animal, a name is that of the part, whatever each source calls the animal.
    if all(name == part for name, (_, part) in stated.items()):
        return {name: ("", name) for name in names}, False

    individuals = {individual for individual, _ in (guess | stated).values()}
    are_further = all(FURTHER_POINT.fullmatch(name) and part in names for name, (_, part) in stated.items())
    unnamed = FIRST_ANIMAL if are_further else ""
    return {name: stated.get(name) or _by_prefix(name, individuals, unnamed) for name in names}, False


def _by_prefix(name: str, individuals: set[str], unnamed: str) -> tuple[str, str]:
    """The animal and the part of a name in a table, which may correct the animals of a project."""
    prefixes = (name[:end] for end in range(len(name), 0, -1))
    owner = next((one for one in prefixes if one in individuals and part_of(name, one) != name), unnamed)
    return owner, part_of(name, owner)


def _bodies(labels: list[Label], meanings: Meanings) -> Bodies:
    """The cells of each labelled animal. A name's second label in a frame is that of a second animal."""
    bodies: Bodies = {}
    seen = Counter[str]()
    for label in labels:
        animal, part = meanings[label.name]
        if teaches(label) or label.is_skipped:
            bodies.setdefault((animal, seen[label.name]), {})[part] = label
        seen[label.name] += 1
    return {key: body for key, body in bodies.items() if any(map(teaches, body.values()))}


def _animals(bodies: list[Bodies], meanings: Meanings, *, has_tracks: bool) -> tuple[list[str], list[str]]:
    """The names of the animals, and remarks. The only animal may have no name."""
    labelled = {animal for frame in bodies for animal, _ in frame} - {""}
    animals = [animal for animal in dict.fromkeys(one for one, _ in meanings.values()) if animal in labelled]
    count, remarks = max(map(len, bodies)), []
    if len(animals) > count and has_tracks:
        remarks.append(
            f"Of the {len(animals)} tracks, no frame has more than {count}, so that many animals are learnt."
        )
        animals = []
    if not animals and count == 1:
        return [""], remarks
    if len(animals) < count:
        added = further_names(animals, count, first=1)
        remarks.append(f"Animals that the labels do not name are called {listed(added)}.")
        animals += added
    return animals, remarks


def further_names(animals: Sequence[str], count: int, first: int) -> list[str]:
    """Numbered names for the animals that are missing from ``count``."""
    numbered = (f"animal{n}" for n in range(first, first + count))
    return [animal for animal in numbered if animal not in animals][: count - len(animals)]


def _rows(bodies: Bodies, animals: list[str]) -> Iterator[tuple[int, Body]]:
    """Each body with the place of its animal; those of no known animal take the free places."""
    rows = {key: animals.index(key[0]) for key in bodies if key[0] in animals and not key[1]}
    free = (row for row in range(len(animals)) if row not in rows.values())
    for key, body in bodies.items():
        yield (rows[key] if key in rows else next(free)), body
