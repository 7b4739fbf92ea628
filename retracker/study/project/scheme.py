"""What is labelled in all videos: the parts, the animals, the landmarks, and the skeleton."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import count
from typing import Any
from unicodedata import normalize

from retracker.media.labels.formats.project import named_roles
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Edges, listed
from retracker.study.errors import UserError
from retracker.study.project.points import MAX_NAME, checked_name

MAX_POINTS = 2000

Role = tuple[str, str]  # the individual and the part of a point


@dataclass(frozen=True, kw_only=True)
class Scheme:
    """The names that the user gives once. Without any, nothing is being labelled."""

    parts: tuple[str, ...] = ()
    animals: tuple[str, ...] = ()  # the only one needs no name
    landmarks: tuple[str, ...] = ()  # points of no animal
    edges: Edges = ()
    look_alike: bool = False  # labels do not say which animal is which

    @staticmethod
    def of(roles: Iterable[Role], edges: Edges) -> Scheme:
        """That of a detector's or a file's points. Raises UserError if the app cannot take their names."""
        own = [(individual, part) for individual, part in dict.fromkeys(roles) if part]
        names = {
            "parts": list(dict.fromkeys(part for individual, part in own if individual != NO_ANIMAL)),
            "animals": list(dict.fromkeys(one for one, _ in own if one != NO_ANIMAL)),
            "landmarks": [part for individual, part in own if individual == NO_ANIMAL],
        }
        return Scheme().updated(names | {"edges": edges})

    @property
    def points(self) -> dict[Role, str]:
        """The name of each point, in the order of labelling."""
        return named_roles(self.animals, self.parts, self.landmarks)

    def updated(self, changes: Mapping[str, Any]) -> Scheme:
        """A copy with the fields that a request or a file names. Raises UserError for invalid ones."""
        fields = asdict(self) | dict(changes)
        scheme = Scheme(
            parts=_names(fields["parts"]),
            animals=_names(fields["animals"]),
            landmarks=_names(fields["landmarks"]),
            look_alike=fields["look_alike"] is True,
        )
        scheme._check()
        if not isinstance(fields["edges"], list | tuple):
            raise UserError("edges: expected pairs of parts")
        renamed = {} if "edges" in changes else self.renamed_parts(scheme)
        edges: dict[frozenset[str], tuple[str, str]] = {}
        for edge in fields["edges"]:
            ends = [renamed.get(name, name) for name in _names(edge)]
            pair = frozenset(ends)
            if len(ends) == len(pair) == 2 and (pair <= {*scheme.parts} or pair <= {*scheme.landmarks}):
                edges.setdefault(pair, (ends[0], ends[1]))
        return replace(scheme, edges=tuple(edges.values()))

    def successors(self, later: Scheme) -> dict[Role, Role]:
        """What becomes of each point that a later scheme keeps, perhaps under another name."""
        animals = _renamed(self.animals or [""], later.animals or [""])
        parts = self.renamed_parts(later)
        roles = {(one, part): (animals.get(one, one), parts.get(part, part)) for one, part in self.points}
        kept = later.points
        return {role: successor for role, successor in roles.items() if successor in kept}

    def renamed_parts(self, later: Scheme) -> dict[str, str]:
        return _renamed(self.parts, later.parts) | _renamed(self.landmarks, later.landmarks)

    def making_way(
        self, later: Scheme, used: Collection[Role], taken: Collection[str]
    ) -> tuple[Scheme, Scheme]:
        """Make two schemes between which removed points give up the names that ``used`` ones are to get.

        They become "ear_earlier1", or the next such name that is not ``taken``.
        """
        animals, parts = {animal for animal, _ in used} - {""}, {part for _, part in used}
        spare = MAX_NAME - max(map(len, later.points.values()), default=0)
        holding: dict[str, Any] = {}
        freed: dict[str, Any] = {}
        for field, wanted in (("animals", animals), ("parts", parts), ("landmarks", parts)):
            own = getattr(self, field)
            renamed = _renamed(own, getattr(later, field))
            names = [name for former, name in renamed.items() if former in wanted]
            names = [name for name in names if field == "animals" or name not in self.parts + self.landmarks]
            holding[field] = (*own, *names)
            freed[field] = (*own, *(_earlier(name, taken, len(name) + spare) for name in names))
        return replace(self, **holding), replace(self, **freed)

    def _check(self) -> None:
        if NO_ANIMAL in self.animals:
            raise UserError(f"no animal can be called {NO_ANIMAL}, which DeepLabCut keeps for landmarks")
        if max(1, len(self.animals)) * len(self.parts) + len(self.landmarks) > MAX_POINTS:
            raise UserError(f"at most {MAX_POINTS} points can be labelled")
        for names in (self.animals, self.parts + self.landmarks, map(checked_name, self.points.values())):
            if twice := [name for name, uses in Counter(names).items() if uses > 1]:
                raise UserError(f"each name is needed only once: {listed(twice)}")


def _earlier(name: str, taken: Collection[str], max_length: int) -> str:
    names = (f"{name}_earlier{number}"[-max_length:] for number in count(1))
    return next(one for one in names if one not in taken)


def _names(given: object) -> tuple[str, ...]:
    if not isinstance(given, list | tuple):
        raise UserError("expected a list of names")
    return tuple(normalize("NFC", name) for name in map(checked_name, given) if name)


def _renamed(before: Sequence[str], after: Sequence[str]) -> dict[str, str]:
    """A new name in the place of one that is gone is its new spelling."""
    pairs = zip(before, after, strict=False)
    return {former: name for former, name in pairs if former not in after and name not in before}
