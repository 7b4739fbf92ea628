"""Zones: named polygons and circles in the image."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import inf, isfinite
from typing import Any
from unicodedata import normalize

import numpy as np
from jaxtyping import Complex, Float


@dataclass(frozen=True)
class Polygon:
    """A zone with straight sides.

    Attributes:
        name: What the table calls it.
        corners: Three or more positions (x, y) in pixels of the video, in their order along the border.
    """

    name: str
    corners: Sequence[Sequence[float | int]]

    def __post_init__(self) -> None:
        corners = tuple(_position(corner, self.name) for corner in self.corners)
        if len(corners) < 3 or np.linalg.matrix_rank(np.diff(corners, axis=0)) < 2:
            raise ValueError(f"zone {self.name}: expected at least three corners that are not on one line")
        object.__setattr__(self, "corners", corners)

    def distance(self, places: Complex[np.ndarray, " T"], pixel_aspect: float) -> Float[np.ndarray, " T"]:
        """Measure how far places x + iy, in square pixels, lie outside the zone. That is 0 within it."""
        corners = np.array([complex(x * pixel_aspect, y) for x, y in self.corners])
        to_border = np.full(len(places), inf)
        is_inside = np.zeros(len(places), bool)
        for start, end in zip(corners, np.roll(corners, 1), strict=True):
            if start == end:
                continue
            along = (places - start) / (end - start)  # the side runs from 0 to 1
            to_border = np.minimum(to_border, abs(along - along.real.clip(0, 1)) * abs(end - start))
            # From inside, a horizontal ray crosses an odd number of sides.
            is_level = (start.imag > places.imag) != (end.imag > places.imag)
            is_inside ^= is_level & ((along.imag > 0) == (end.imag > start.imag))
        return np.where(is_inside, 0.0, to_border)


@dataclass(frozen=True)
class Circle:
    """A round zone.

    Attributes:
        name: What the table calls it.
        centre: A position (x, y) in pixels of the video.
        radius: In pixels; if these are not square, in their height.
    """

    name: str
    centre: Sequence[float | int]
    radius: float | int

    def __post_init__(self) -> None:
        if not (isfinite(self.radius) and self.radius > 0):
            raise ValueError(f"zone {self.name}: expected a positive radius, got {self.radius}")
        object.__setattr__(self, "centre", _position(self.centre, self.name))

    def distance(self, places: Complex[np.ndarray, " T"], pixel_aspect: float) -> Float[np.ndarray, " T"]:
        """Measure how far places x + iy, in square pixels, lie outside the zone. That is 0 within it."""
        x, y = self.centre
        return (abs(places - complex(x * pixel_aspect, y)) - self.radius).clip(min=0)


Zone = Polygon | Circle


def zones_from_json(entries: Iterable[Mapping[str, Any]]) -> tuple[Zone, ...]:
    """Read zones as a project stores them. Raises ValueError for anything else."""
    try:
        return checked_zones(Polygon(**entry) if "corners" in entry else Circle(**entry) for entry in entries)
    except (TypeError, OverflowError) as error:
        raise ValueError("zones: expected a name with corners, or with a centre and a radius") from error


def checked_zones(zones: Iterable[Zone]) -> tuple[Zone, ...]:
    """Raise ValueError unless each zone has a name of its own."""
    by_name: dict[str, Zone] = {}
    for zone in zones:
        name = normalize("NFC", zone.name).strip()
        if not (name and name.isprintable()):
            raise ValueError(f"zone: expected a name on one line, got {zone.name!r}")
        if name in by_name:
            raise ValueError(f"there are two zones called {name}")
        by_name[name] = zone
    return tuple(by_name.values())


def _position(xy: Sequence[Any], name: str) -> tuple[float, float]:
    if len(xy) != 2 or not all(map(isfinite, xy)):
        raise ValueError(f"zone {name}: expected positions of two finite numbers x and y, got {xy}")
    return float(xy[0]), float(xy[1])
