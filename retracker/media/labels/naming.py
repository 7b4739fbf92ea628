"""Settle which individual and which part each label means, among the labels of all sources.

After this step, no name is taken apart again.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache
from types import MappingProxyType
from unicodedata import normalize

from retracker.media.labels.individuals import NO_ANIMAL, SEPARATORS, are_several, part_of, point_name
from retracker.media.labels.records import Label, listed

SEPARATOR = re.compile(f"[{SEPARATORS}]")
NUMBERED = re.compile(rf"((\D*)\d+)[{SEPARATORS}](.+)")  # mouse1_nose: the animal, its kind and the part
FURTHER = "animal"  # the kind of the animals that a detector numbers itself

Point = tuple[str, str]  # an individual and a part
Known = Mapping[str, Point]  # the points of a detector, by their names
NOTHING: Known = MappingProxyType({})


class UnclearName(ValueError):
    """A name may be a new part, or a known part of a misspelt animal."""

    def __init__(self, message: str, name: str = "") -> None:
        super().__init__(message)
        self.name = name


def identified(
    frames: Sequence[Sequence[Label]],
    known: Known = NOTHING,
    landmarks: Collection[str] = (),
    *,
    still: Collection[str] = (),
    may_guess: bool = True,
) -> tuple[list[list[Label]], list[str]]:
    """Give each label its individual and its part, in one spelling. Returns remarks, too.

    A label whose name does not tell its animal keeps the individual None. ``landmarks`` are parts that belong
    to no animal, whatever their labels say. So are the ``still`` parts, but these were found among animals
    that have been told apart, and change no guess of those. Raises ValueError for a name that could mean two
    things.
    """
    all_labels = [label for labels in frames for label in labels]
    stated = [(label.individual, label.part) for label in all_labels if label.individual is not None]
    points = [*known.values(), *stated, *((NO_ANIMAL, part) for part in landmarks)]
    unstated = dict.fromkeys(label.name for label in all_labels if label.individual is None)
    split, remarks = split_names(unstated, set(points), may_guess=may_guess)

    def with_animal(label: Label) -> Label:
        if label.individual is not None or label.name not in split:
            return label
        individual, part = split[label.name]
        return label._replace(individual=individual, part=part)

    settled, respelt = _with_one_spelling([list(map(with_animal, labels)) for labels in frames], known)
    settled = _with_known_parts(settled, known)
    settled, repeated = _with_landmarks(settled, known, [*landmarks, *still])
    if repeated:
        remarks.append(f"Of a landmark that a frame has twice, the first label counts: {listed(repeated)}.")
    return settled, remarks + respelt


def known_names(names: Sequence[str], individuals: Sequence[str] | None, known: Known) -> list[str]:
    """Find what a detector calls the points of some corrections. Raises ValueError if it lacks any."""
    stated: Sequence[str | None] = [None] * len(names) if individuals is None else individuals
    given = [
        (normalize("NFC", str(name)), normalize("NFC", individual) if individual else None)
        for name, individual in zip(names, stated, strict=True)
    ]
    points = list(dict.fromkeys(given))
    labels = [[Label(name, 0, 0, 0, individual, name=name)] for name, individual in points]
    composed = {
        name: (normalize("NFC", animal), normalize("NFC", part)) for name, (animal, part) in known.items()
    }
    settled, _ = identified(labels, composed, may_guess=False)

    name_of: dict[tuple[str | None, str], str] = {point: name for name, point in composed.items()}
    animals = {animal for animal, _ in composed.values()} - {NO_ANIMAL}
    called = {label.individual for [label] in settled} - {None, NO_ANIMAL}
    if len(animals) == 1 and len(called) <= 1:  # the only animal may have another name in each video
        others = [None, *(one for one in called if further_number(one) < 2)]
        name_of |= {(one, part): name for name, (_, part) in composed.items() for one in others}
    found = {
        point: point[0] if point[0] in known and not point[1] else name_of.get((label.individual, label.part))
        for point, [label] in zip(points, settled, strict=True)
    }
    if unknown := [label for point, [label] in zip(points, settled, strict=True) if found[point] is None]:
        missing = listed(point_name(label.individual, label.part) for label in unknown)
        hint = "; name each keyframe's animal" if len(animals) > 1 and unknown[0].individual is None else ""
        raise ValueError(f"keyframes: the detector has no {missing}, but {listed(known)}{hint}")
    return [str(found[point]) for point in given]


def split_names(
    names: Collection[str], points: Collection[Point], *, may_guess: bool
) -> tuple[dict[str, Point], list[str]]:
    """Split the names that begin with an animal, beside the ``points`` that other sources state."""
    parts = {folded(part) for _, part in points}
    animals = {folded(animal): animal for animal, _ in sorted(points) if animal not in ("", NO_ANIMAL)}
    others = [name for name in names if folded(name) not in parts]
    guessed = numbered_animals(others) if may_guess else {}
    body = {folded(part) for individual, part in points if individual != NO_ANIMAL}
    if body and body.isdisjoint(folded(part) for _, part in guessed.values()):
        guessed = {}  # beside a known body, wing1_tip and wing2_tip are further parts
    parts |= set(map(folded, others))
    parts |= {folded(part) for _, part in guessed.values()}
    new_animals = [animal for animal, _ in guessed.values() if folded(animal) not in animals]
    animals |= {folded(animal): animal for animal in new_animals}
    kinds = {FURTHER, *(animal.rstrip("0123456789") for animal in animals if animal[-1].isdigit())}

    split = {}
    for name in others:
        if point := guessed.get(name) or _split(name, animals, parts, kinds):
            split[name] = point
    if not new_animals:
        return split, []
    animal, part = next(iter(guessed.values()))
    found = list(dict.fromkeys(one for one, _ in guessed.values()))
    return split, [
        f"By their names, the points are taken for {len(found)} animals ({listed(found)}). If they are "
        f"parts of one animal, put the number last, as in {part}_{animal}."
    ]


def further_number(individual: str | None) -> int:
    """Read the 2 of animal2, as a detector calls an animal beside the labelled one; 0 for other names."""
    number = (individual or "").removeprefix(FURTHER)
    return int(number) if number != individual and number.isdecimal() and len(number) < 4 else 0


def folded(name: str) -> str:
    """Drop the differences in capitals and separators."""
    return SEPARATOR.sub("", normalize("NFKC", name).casefold()) or name


def numbered_animals(names: Collection[str]) -> dict[str, Point]:
    """Split names such as mouse1_nose and mouse2_nose, if they are of several animals of one kind."""
    matches = [match for match in map(NUMBERED.fullmatch, names) if match]
    matches = [match for match in matches if match[2] != FURTHER] or matches
    bodies: dict[str, set[str]] = {}
    for match in matches:
        bodies.setdefault(folded(match[1]), set()).add(folded(match[3]))
    if len(bodies) < 2 or len({folded(match[2]) for match in matches}) > 1:
        return {}
    all_parts = set.union(*bodies.values())
    shared = set.intersection(*bodies.values())
    # Beside a wrist, finger1_tip and finger2_tip are parts of one hand.
    has_other_parts = any(folded(name) not in all_parts for name in names if not NUMBERED.fullmatch(name))
    if has_other_parts or 2 * len(shared) < len(all_parts):
        return {}
    return {match[0]: (match[1], match[3]) for match in matches}


def _split(
    name: str, animals: Mapping[str, str], parts: Collection[str], kinds: Collection[str]
) -> Point | None:
    """Split a name behind a known animal, or behind a further one of their kind; None for a mere part."""
    has_several = len(animals) > 1
    for start, rest in _cuts(name):
        # Beside one animal called mouse, a new name such as mouse_center is a part.
        if folded(start) in animals and (has_several or folded(rest) in parts):
            return animals[folded(start)], rest
    match = NUMBERED.fullmatch(name)
    if match and folded(match[2]) in kinds and folded(match[3]) in parts:
        return match[1], match[3]
    if has_several and any(folded(rest) in parts for _, rest in _cuts(name)):
        raise UnclearName(
            f"{name} is neither a known part nor that of a known animal ({listed(animals.values())}): "
            "correct the name, or state its animal in a column individual",
            name,
        )
    return None


def _cuts(name: str) -> Iterator[tuple[str, str]]:
    """Yield what stands before and behind each separator, the longest start first."""
    for separator in reversed(list(SEPARATOR.finditer(name[:-1]))):
        yield name[: separator.start()], name[separator.end() :]


def _with_one_spelling(frames: list[list[Label]], known: Known) -> tuple[list[list[Label]], list[str]]:
    # Ann and ann are two animals only if they have the same part in one frame.
    of_animals: dict[tuple[int, str], list[str]] = {}
    for n, labels in enumerate(frames):
        for label in labels:
            of_animals.setdefault((n, folded(label.part)), []).append(label.individual or "")
    of_parts = [parts for labels in frames for parts in _parts_of_each_animal(labels)]
    animals = _respellings([[animal for animal, _ in known.values()], *of_animals.values()])
    parts = _respellings([[part for _, part in known.values()], *of_parts])
    if not (animals or parts):
        return frames, []

    def respelt(label: Label) -> Label:
        individual = label.individual and animals.get(label.individual, label.individual)
        part = parts.get(label.part, label.part)
        is_usual = label.name == point_name(label.individual, label.part)
        name = point_name(individual, part) if is_usual else label.name
        return label._replace(individual=individual, part=part, name=name)

    changes = listed(f"{name} as {usual}" for name, usual in (animals | parts).items())
    remark = f"Names that differ only in their capitals or separators count as one: {changes}."
    return [list(map(respelt, labels)) for labels in frames], [remark]


def _parts_of_each_animal(labels: Sequence[Label]) -> list[list[str]]:
    """Group the parts of a frame that cannot be the same: those of one named animal, and those of none."""
    by_animal: dict[str, list[str]] = {}
    for label in labels:
        by_animal.setdefault(label.individual or NO_ANIMAL, []).append(label.part)
    others = by_animal.pop(NO_ANIMAL, [])
    return [parts + others for parts in by_animal.values()] or [others]


def _respellings(groups: Iterable[Sequence[str]]) -> dict[str, str]:
    """Map later spellings to the first: NOSE is nose, unless one group has both."""
    spellings: dict[str, dict[str, None]] = {}
    distinct = set()
    for group in dict.fromkeys(tuple(dict.fromkeys(group)) for group in groups):
        seen = set()
        for name in group:
            key = folded(name)
            spellings.setdefault(key, {})[name] = None
            if key in seen:
                distinct.add(key)
            seen.add(key)
    return {
        name: first for key, (first, *later) in spellings.items() if key not in distinct for name in later
    }


def _with_known_parts(frames: list[list[Label]], known: Known) -> list[list[Label]]:
    """Read a name with or without its animal, whichever gives a part of an earlier frame.

    A lone row of mouse_center and mouse does not tell its reader whether the part is center.
    """
    earlier = {part for _, part in known.values()}
    settled = []
    for labels in frames:
        own = {label.part for label in labels}
        unused = earlier - own if own - earlier else set()
        labels_here = []
        for label in labels:
            readings = () if label.part in earlier else (label.name, part_of(label.name, label.individual))
            part = next((reading for reading in readings if reading in unused), label.part)
            labels_here.append(label._replace(part=part))
        earlier |= {label.part for label in labels_here}
        settled.append(labels_here)
    return settled


def _with_landmarks(
    frames: list[list[Label]], known: Known, landmarks: Collection[str]
) -> tuple[list[list[Label]], list[str]]:
    """Give each label of a landmark the individual of landmarks, also where its source cannot state that.

    Also returns the landmarks of which a frame's further labels were dropped.
    """
    repeated: list[str] = []
    placed = {(one.individual, one.part) for labels in frames for one in labels if one.has_position}
    stated = {part for individual, part in [*placed, *known.values()] if individual == NO_ANIMAL}
    known_parts = {part for individual, part in known.values() if individual != NO_ANIMAL}
    known_landmarks = {part for _, part in known.values()} - known_parts
    chosen = set(map(folded, {*landmarks, *known_landmarks}))
    points = {*placed, *known.values()}
    has_several = are_several([individual for individual, _ in points])
    is_chosen = cache(lambda part: folded(part) in chosen)

    def is_landmark(label: Label) -> bool:
        # Each of several animals may have a part that is called like a landmark.
        is_own_part = has_several and bool(label.individual) and (label.individual, label.part) in points
        return is_chosen(label.part) or (label.part in stated and not is_own_part)

    def settled(labels: list[Label]) -> Iterator[Label]:
        taken: dict[str, tuple[float, float]] = {}  # a landmark may have been labelled with each animal
        for label in labels:
            if label.individual == NO_ANIMAL or not is_landmark(label):
                yield label
            elif label.part not in taken:
                yield label._replace(individual=NO_ANIMAL)
                if label.has_position and label.individual is not None:
                    taken[label.part] = label.x, label.y
            elif label.has_position and taken[label.part] != (label.x, label.y):
                repeated.append(label.part)

    return [list(settled(labels)) for labels in frames], repeated
