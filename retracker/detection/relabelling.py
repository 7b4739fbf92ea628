"""A frame that two sources label: whether the later labels correct the earlier ones, or replace them."""

from collections import Counter
from collections.abc import Collection

from retracker.detection.animals import FIRST_ANIMAL, FURTHER_POINT
from retracker.media.labels.individuals import NO_ANIMAL, SEPARATORS, are_several, part_of, point_name
from retracker.media.labels.records import Label


def corrected(
    earlier: list[Label], later: list[Label], animals: set[str], landmarks: Collection[str]
) -> tuple[list[Label], list[str]] | None:
    """The labels with a few changed or added, and the names that are left out as they lack their animal.

    None if the later labels replace the earlier ones. ``animals`` are those of all earlier frames.
    """
    known = {label.name for label in earlier}
    changes = {label.name: label for label in _respelt(later, earlier)}
    are_distinct = len(known) == len(earlier) and len(changes) == len(later)
    if not (are_distinct or all(label.individual == NO_ANIMAL for label in later)):
        return None

    added = [label for label in changes.values() if label.name not in known]
    unclear = [label for label in added if not _is_surely_new(label, earlier)]
    of_strangers = [label for label in unclear if label.individual and label.name != label.part]
    alike = [(label, one) for label in unclear for one in earlier if _are_alike(label.part, one.part)]
    num_alike = min(len({label.name for label, _ in alike}), len({one.name for _, one in alike}))
    share = (len(changes) - len(added) + max(num_alike, len(of_strangers))) / len(known)
    has_several = are_several([one.individual for one in earlier])
    may_be_renamed = has_several and bool(of_strangers)  # half of the points are then one of two animals
    if share > 0.5 or (share == 0.5 and may_be_renamed):
        return None

    unstated = [label for label, _ in alike if has_several and label.name == label.part]
    left_out = [label.name for label in unstated if not _names_one_of(animals, label)]
    added = [label for label in added if label.name not in left_out]
    if any(_is_of(one, one.individual) for one in earlier):
        bare = {one.individual for one in earlier if one.name == one.part}
        added = [one if one.individual in bare or one.name in landmarks else _in_full(one) for one in added]
    return [changes.get(label.name, label) for label in earlier] + added, left_out


def _names_one_of(animals: set[str], label: Label) -> bool:
    return label.individual in animals or any(_is_of(label, animal) for animal in animals)


def _in_full(label: Label) -> Label:
    """A source of one animal calls its nose just nose, which is ambiguous among several."""
    if label.name != label.part:
        return label
    return label._replace(name=point_name(label.individual, label.part))


def _respelt(later: list[Label], earlier: list[Label]) -> list[Label]:
    """Nose corrects nose, unless a source has both; and so does the name with that of its animal."""
    known, names = ({label.name for label in labels} for labels in (earlier, later))
    others = [one for one in earlier if one.name not in names]
    spellings = {point_name(one.individual or FIRST_ANIMAL, one.part).casefold(): one for one in others}
    spellings |= {one.name.casefold(): one for one in others}
    labels = []
    for label in later:
        in_full = point_name(label.individual, label.part)  # a source of one animal leaves out its name
        match = spellings.get(label.name.casefold()) or spellings.get(in_full.casefold())
        usual = label if label.name in known or match is None else match
        labels.append(label._replace(name=usual.name, individual=usual.individual, part=usual.part))
    return labels


def _is_surely_new(label: Label, earlier: list[Label]) -> bool:
    """Whether it is a landmark, a point of one of the frame's animals, or of one that a detector added."""
    if label.individual == NO_ANIMAL:
        return True
    owners = {one.individual for one in (label, *earlier) if _is_of(label, one.individual)}
    if any(_is_of(one, owner) for one in earlier for owner in owners):
        return True
    num_animals = max(Counter(one.part for one in earlier).values())
    further = FURTHER_POINT.fullmatch(label.name)
    return further is not None and int(further[1].removeprefix("animal")) > num_animals


def _is_of(label: Label, individual: str | None) -> bool:
    return part_of(label.name, individual) != label.name


def _are_alike(part: str, other: str) -> bool:
    """As mouse_nose and nose are."""
    short, long = sorted((part.casefold(), other.casefold()), key=len)
    return long == short or any(long.endswith(separator + short) for separator in SEPARATORS)
