"""What a project of DeepLabCut or SLEAP had of one video when the app last read it."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from math import isfinite
from operator import index
from typing import Any

from retracker.study.project.scheme import Role

Place = tuple[float, float]  # x, y
Frame = Mapping[Role, Place]
Cell = tuple[int, Role]  # a point in a frame


@dataclass(frozen=True, kw_only=True)
class Imported:
    """It tells which side has changed a label since. Its points are called as the app calls them."""

    program: str = ""
    digest: str = ""  # of its labels as that program stores them
    roles: Mapping[Role, Role] = field(default_factory=dict)  # for each of that program's points
    frames: Mapping[int, Frame] = field(default_factory=dict)
    # That program's version of the labels that both sides have changed; None if it has removed one.
    disputed: Mapping[Cell, Place | None] = field(default_factory=dict)

    def renamed(self, successors: Mapping[Role, Role]) -> Imported:
        def present(role: Role) -> Role:
            return successors.get(role, role)

        return replace(
            self,
            roles={given: present(role) for given, role in self.roles.items()},
            frames={t: {present(role): xy for role, xy in own.items()} for t, own in self.frames.items()},
            disputed={(t, present(role)): xy for (t, role), xy in self.disputed.items()},
        )

    @staticmethod
    def from_json(entries: Mapping[str, Any]) -> Imported:
        """Raises one of ``UNREADABLE``."""
        if not entries:
            return Imported()
        frames: dict[int, dict[Role, Place]] = {}
        for t, individual, part, x, y in entries["labels"]:
            frames.setdefault(index(t), {})[_role(individual, part)] = _place(x, y)
        return Imported(
            program=str(entries["program"]),
            digest=str(entries["digest"]),
            roles={_role(*given): _role(*role) for given, role in entries["points"]},
            frames=frames,
            disputed={
                (index(t), _role(individual, part)): _place(*xy) if xy else None
                for t, individual, part, *xy in entries["disputed"]
            },
        )

    def to_json(self) -> dict[str, Any]:
        if not self.program:
            return {}
        return {
            "program": self.program,
            "digest": self.digest,
            "points": list(self.roles.items()),
            "labels": [(t, *role, *xy) for t, own in self.frames.items() for role, xy in own.items()],
            "disputed": [(t, *role, *(xy or ())) for (t, role), xy in self.disputed.items()],
        }


def _role(individual: str, part: str) -> Role:
    return str(individual), str(part)


def _place(x: float, y: float) -> Place:
    if not (isfinite(x) and isfinite(y)):
        raise ValueError("an imported label has no valid position")
    return float(x), float(y)
