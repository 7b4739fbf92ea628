"""What is measured of a video's own points, and so is no part of a setup that others may share."""

from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from retracker.media.units import Axes
from retracker.study.errors import UserError
from retracker.study.setup.entries import setup_from
from retracker.study.setup.setups import Setup

MAX_GROUPS = 12  # of angles, and of distances

Groups = tuple[tuple[int, ...], ...]  # the keys of each one's points


@dataclass(frozen=True, kw_only=True)
class Measuring:
    """The user's choices that name points."""

    angles: Groups = ()
    distances: Groups = ()
    axes: Axes | None = None  # whose origin follows a point; they overrule those of the setup

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    def updated(self, changes: Mapping[str, Any], keys: Collection[int]) -> Measuring:
        """Take the fields that a request or a project names. Raises UserError for an invalid one.

        ``keys`` are those of the points that there are. Axes that follow none of them are the setup's.
        """
        given = self.to_json() | dict(changes)
        try:
            axes = setup_from({"axes": given["axes"]}).axes
            angles = _groups(given["angles"], keys, (2, 3), "an angle needs two or three different points")
            distances = _groups(given["distances"], keys, (2,), "a distance needs two different points")
        except ValueError as error:
            raise UserError(str(error)) from error
        except TypeError as error:
            raise UserError("expected angles and distances as lists of ids") from error
        if axes is not None and not isinstance(axes.origin, tuple) and axes.origin not in keys:
            raise UserError(f"origin: there is no point {axes.origin}")
        follows = axes is not None and axes.origin in keys
        return Measuring(angles=angles, distances=distances, axes=axes if follows else None)

    def among(self, keys: Collection[int]) -> Measuring:
        """Leave out the angles, the distances and the axes that have lost a point."""
        angles = tuple(angle for angle in self.angles if set(angle).issubset(keys))
        distances = tuple(pair for pair in self.distances if set(pair).issubset(keys))
        axes = self.axes if self.followed.issubset(keys) else None
        return Measuring(angles=angles, distances=distances, axes=axes)

    @property
    def followed(self) -> set[int]:
        """The key of the point that the origin follows, if it does."""
        return {self.axes.origin} if self.axes and isinstance(self.axes.origin, int) else set()

    def applied_to(self, setup: Setup, names: Mapping[int, str] | None = None) -> Setup:
        """Give a setup these axes. A result may number its points otherwise, so it needs their ``names``."""
        if self.axes is None:
            return setup
        [key] = self.followed
        return replace(setup, axes=replace(self.axes, origin=(names or {}).get(key) or key))


def _groups(given: Any, keys: Collection[int], lengths: tuple[int, ...], mistake: str) -> Groups:
    groups = tuple(dict.fromkeys(map(tuple, given)))
    if len(groups) > MAX_GROUPS:
        raise ValueError(f"there can be {MAX_GROUPS} angles, and as many distances")
    for group in groups:
        exist = all(type(key) is int and key in keys for key in group)
        if not (exist and len(set(group)) == len(group) and len(group) in lengths):
            raise ValueError(mistake)
    return groups
