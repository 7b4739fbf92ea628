"""The names, individuals and parts of points that are added to a video, or renamed."""

from collections import Counter
from collections.abc import Collection, Sequence
from itertools import count
from unicodedata import normalize

from retracker.media.labels.individuals import NO_ANIMAL, parts_of
from retracker.study.project.points import MAX_NAME, Anchor, Point, checked_name


def individuals_and_parts(
    names: Sequence[str], individuals: Sequence[str] | None, parts: Sequence[str] | None
) -> list[tuple[str | None, str]]:
    """The individual and the part of each name. The names tell parts that are not stated, or not distinct."""
    animals: Sequence[str | None] = individuals or [None] * len(names)
    if parts:
        stated = list(zip(animals, (checked_name(part[:MAX_NAME]) for part in parts), strict=True))
        if len(set(stated)) == len(set(zip(animals, names, strict=True))):
            return stated
    return list(zip(animals, parts_of(names, animals), strict=True))


def meaning_of(name: str, points: Collection[Point]) -> tuple[str | None, str]:
    """The individual and the part that a typed name stands for among these points, as mouse2_nose does."""
    known = {point.individual for point in points}
    animals = [one for one in known if one and one != NO_ANIMAL]
    if len(animals) == 1 and all(point.part == point.name for point in points):
        return animals[0], name  # all points are its parts
    meanings = zip(animals, parts_of([name] * len(animals), animals), strict=True)
    owners = [(animal, part) for animal, part in meanings if part != name]
    return min(owners, key=lambda owner: len(owner[1]), default=(None, name))


def numbered_within_frames(names: Sequence[str], queries: Sequence[Anchor]) -> list[str]:
    """A name that occurs twice in one frame, such as "fish", names a kind: each of its rows gets a number."""
    spellings = [normalize("NFC", name) for name in names]
    uses = Counter(zip(spellings, (query.t for query in queries), strict=False))
    numbers = {name: count(1) for (name, _), num_uses in uses.items() if name and num_uses > 1}
    return [
        f"{name[: MAX_NAME - 8]} {next(numbers[spelling])}" if spelling in numbers else name
        for name, spelling in zip(names, spellings, strict=True)
    ]
