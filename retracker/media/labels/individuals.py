"""Individuals and parts, and the names of points that are made of them."""

from collections.abc import Collection, Iterator, Sequence
from functools import cache
from unicodedata import normalize

from retracker.media.labels.records import Edges, Label, LabelFile

NO_ANIMAL = "single"  # the individual of landmarks, as DeepLabCut calls it
SEPARATORS = " _.-"  # between an individual and its part


def point_name(individual: str | None, part: str) -> str:
    """The name of a part among those of several animals."""
    return part if individual in (None, "", NO_ANIMAL) else f"{individual}_{part}"


def part_of(name: str, individual: str | None) -> str:
    """The name of a point without that of its individual."""
    if individual is None or individual in ("", NO_ANIMAL):
        return name
    rest = name.removeprefix(individual)
    return rest[1:] if rest != name and len(rest) > 1 and rest[0] in SEPARATORS else name


def parts_of(names: Sequence[str], individuals: Sequence[str | None]) -> tuple[str, ...]:
    """Find the parts of points whose file states only their names and their individuals.

    A name loses the individual's name at its start if all of that individual's names have it, or if the rest
    is a name, too. So beside ``nose``, the ``mouse_center`` of an animal called ``mouse`` stays whole.
    """
    points = list(zip(names, individuals, strict=True))
    rests = {point: part_of(*point) for point in set(points)}
    with_bare_names = {individual for (name, individual), rest in rests.items() if name and rest == name}
    all_names = set(names)
    parts = {
        (name, individual): name if individual in with_bare_names and rest not in all_names else rest
        for (name, individual), rest in rests.items()
    }
    return tuple(parts[point] for point in points)


def are_several(individuals: Collection[str | None]) -> bool:
    return len(set(individuals) - {None, "", NO_ANIMAL}) > 1


def joined_points(
    parts: Sequence[str], individuals: Sequence[str | None], edges: Edges
) -> list[tuple[int, int]]:
    """The pairs of points that a skeleton joins, within each animal."""
    columns = {
        (individual, normalize("NFC", part)): n
        for n, (part, individual) in enumerate(zip(parts, individuals, strict=True))
    }
    edges = tuple((normalize("NFC", one), normalize("NFC", other)) for one, other in edges)
    return [
        (columns[individual, one], columns[individual, other])
        for individual in dict.fromkeys(individuals)
        for one, other in edges
        if (individual, one) in columns and (individual, other) in columns
    ]


def named(file: LabelFile) -> LabelFile:
    """The file with its individuals, and with a name for each label. Accents get their composed form."""
    if file.individuals is None:
        listed = list(file.labels)
        stated = dict.fromkeys(label.individual for label in listed)
        file = file._replace(labels=listed, individuals=tuple(filter(None, stated)))
    individuals = tuple(dict.fromkeys(normalize("NFC", one) for one in file.individuals or ()))
    has_several = are_several(individuals)

    @cache
    def spelling(individual: str | None, part: str, name: str) -> tuple[str | None, str, str]:
        individual, part = individual and normalize("NFC", individual), normalize("NFC", part)
        usual = point_name(individual, part) if has_several and part else part
        return individual, part, normalize("NFC", name) or usual

    def labels() -> Iterator[Label]:
        for label in file.labels:
            individual, part, name = spelling(label.individual, label.part, label.name)
            yield label._replace(individual=individual, part=part, name=name)

    edges = tuple((normalize("NFC", one), normalize("NFC", other)) for one, other in file.edges)
    return file._replace(labels=labels(), individuals=individuals, edges=edges)
