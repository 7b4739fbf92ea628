"""How a session's tracks are measured, apart from the scale: the rest of the setup, angles and distances."""

from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from retracker.media.timing import check_fps
from retracker.media.units import Axes, checked_smoothing
from retracker.study.errors import UserError
from retracker.study.setup.placements import Camera
from retracker.study.setup.rules import Rest, Trial, checked_confidence
from retracker.study.setup.zones import Zone, with_crossing_allowed, zone_json, zones_from_json

MAX_ANGLES = 12
MAX_DISTANCES = 12


@dataclass(frozen=True, kw_only=True)
class Measuring:
    """The user's choices; None stands for the default of ``measure``."""

    axes: Axes | None = None
    smoothing: int | None = None
    angles: tuple[tuple[int, ...], ...] = ()  # the keys of each angle's points
    fps: float | None = None  # at which the video was filmed
    zones: tuple[Zone, ...] = ()
    distances: tuple[tuple[int, ...], ...] = ()  # the keys of each pair of points
    arena: Zone | None = None
    trial: Trial | None = None
    rest: Rest | None = None
    min_confidence: float | None = None
    camera: Camera | None = None  # whose setup this video shares

    @staticmethod
    def stored(about: Mapping[str, Any], keys: Collection[int]) -> Measuring:
        """Read what a project holds. Raises UserError, or for a damaged camera one of ``UNREADABLE``."""
        zones = list(map(with_crossing_allowed, about.get("zones", ())))
        camera = Camera.from_json(about["camera"]) if about.get("camera") else None
        return replace(Measuring().updated({**about, "zones": zones}, keys), camera=camera)

    def to_json(self) -> dict[str, Any]:
        shapes = {"zones": list(map(zone_json, self.zones)), "arena": self.arena and zone_json(self.arena)}
        return asdict(self) | shapes | {"camera": self.camera and self.camera.to_json()}

    def updated(self, changes: Mapping[str, Any], keys: Collection[int]) -> Measuring:
        """A copy with the fields of a request, but for the camera. Raises UserError for an invalid one.

        ``keys`` are those of the points that there are.
        """
        given = self.to_json() | dict(changes)
        cut_off = given["min_confidence"]
        try:
            return Measuring(
                axes=None if given["axes"] is None else _axes(given["axes"], keys),
                smoothing=None if given["smoothing"] is None else checked_smoothing(given["smoothing"]),
                angles=_angles(given["angles"], keys),
                fps=None if given["fps"] is None else check_fps(_number(given["fps"], "fps")),
                zones=zones_from_json(given["zones"]),
                distances=_distances(given["distances"], keys),
                arena=None if given["arena"] is None else zones_from_json([given["arena"]])[0],
                trial=None if given["trial"] is None else Trial(**given["trial"]),
                rest=None if given["rest"] is None else Rest(**given["rest"]),
                min_confidence=None if cut_off is None else checked_confidence(cut_off),
                camera=self.camera,
            )
        except ValueError as error:
            raise UserError(str(error)) from error
        except (TypeError, KeyError, OverflowError) as error:
            expected = "axes with origin, tilt and flip_y, angles as lists of ids, and a trial or a rest"
            raise UserError(f"expected {expected} with start_s, duration_s or speed") from error

    def among(self, keys: Collection[int]) -> Measuring:
        """A copy without the angles, the distances and the axes that have lost a point."""
        angles = tuple(angle for angle in self.angles if set(angle).issubset(keys))
        distances = tuple(pair for pair in self.distances if set(pair).issubset(keys))
        axes = self.axes if self.followed.issubset(keys) else None
        return replace(self, angles=angles, distances=distances, axes=axes)

    @property
    def followed(self) -> set[int]:
        """The key of the point that the origin follows, if it does."""
        return {self.axes.origin} if self.axes and isinstance(self.axes.origin, int) else set()


def _axes(axes: Mapping[str, Any], keys: Collection[int]) -> Axes:
    origin = axes["origin"]
    if type(origin) is not int:
        x, y = (_number(value, "origin") for value in origin)
        origin = x, y
    elif origin not in keys:
        raise ValueError(f"origin: there is no point {origin}")
    return Axes(origin=origin, tilt=_number(axes["tilt"], "tilt"), flip_y=axes["flip_y"] is True)


def _angles(angles: Any, keys: Collection[int]) -> tuple[tuple[int, ...], ...]:
    distinct = tuple(dict.fromkeys(map(tuple, angles)))
    if len(distinct) > MAX_ANGLES:
        raise ValueError(f"there can be {MAX_ANGLES} angles")
    for angle in distinct:
        exist = all(type(key) is int and key in keys for key in angle)
        if not (exist and len(set(angle)) == len(angle) and len(angle) in (2, 3)):
            raise ValueError("an angle needs two or three different points")
    return distinct


def _distances(pairs: Any, keys: Collection[int]) -> tuple[tuple[int, ...], ...]:
    distinct = tuple(dict.fromkeys(map(tuple, pairs)))
    if len(distinct) > MAX_DISTANCES:
        raise ValueError(f"there can be {MAX_DISTANCES} distances")
    for pair in distinct:
        if not (all(type(key) is int and key in keys for key in pair) and len(set(pair)) == len(pair) == 2):
            raise ValueError("a distance needs two different points")
    return distinct


def _number(value: object, name: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"{name}: expected a number")
    return float(value)
