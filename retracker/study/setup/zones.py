"""Zones: named polygons and circles in the image."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from math import cos, inf, isfinite, sin
from statistics import fmean
from typing import Any
from unicodedata import normalize

import numpy as np
from jaxtyping import Complex, Float

from retracker.study.setup.placements import Similarity
from retracker.study.setup.rules import check_switch

SLACK = 0.03  # of a polygon's radius, by which its sides may overlap
CIRCLE_CORNERS = 24  # of its outline
NUM_SAMPLES = 32  # along each side of a zone, by which its area is measured


@dataclass(frozen=True)
class Polygon:
    """A zone with straight sides.

    Attributes:
        name: What the table calls it.
        corners: Three or more positions (x, y) in pixels of the video, in their order along the border.
        may_cross: Whether sides that cross are accepted. They mostly come of corners in the wrong order.
        hides: Whether an animal that vanishes at this zone is in it, as under a lid. If that is not stated,
            the table leaves out the numbers that depend on it.
    """

    name: str
    corners: Sequence[Sequence[float | int]]
    may_cross: bool = field(default=False, kw_only=True, repr=False, compare=False)
    hides: bool | None = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        corners = tuple(_position(corner, self.name) for corner in self.corners)
        if len(corners) < 3 or np.linalg.matrix_rank(np.diff(corners, axis=0)) < 2:
            raise ValueError(f"zone {self.name}: expected at least three corners that are not on one line")
        if not self.may_cross and _sides_cross(corners):
            raise ValueError(
                f"zone {self.name}: its sides cross; give the corners in their order along the border"
            )
        object.__setattr__(self, "corners", corners)

    @property
    def sides_cross(self) -> bool:
        return _sides_cross(self.corners)

    @property
    def outline(self) -> Sequence[Sequence[float | int]]:
        return self.corners

    def placed(self, placement: Similarity, pixel_aspect: float) -> Polygon:
        return replace(self, corners=[placement.of_position(xy, pixel_aspect) for xy in self.corners])

    def distance(self, places: Complex[np.ndarray, " T"], pixel_aspect: float) -> Float[np.ndarray, " T"]:
        """Measure how far places x + iy, in square pixels, lie outside the zone. That is 0 within it."""
        return self.signed_distance(places, pixel_aspect).clip(min=0)

    def signed_distance(
        self, places: Complex[np.ndarray, " T"], pixel_aspect: float
    ) -> Float[np.ndarray, " T"]:
        """Measure how far they lie from its border. That is negative within it."""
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
        return np.where(is_inside, -to_border, to_border)


@dataclass(frozen=True)
class Circle:
    """A round zone.

    Attributes:
        name: What the table calls it.
        centre: A position (x, y) in pixels of the video.
        radius: In pixels; if these are not square, in their height.
        hides: As for a ``Polygon``.
    """

    name: str
    centre: Sequence[float | int]
    radius: float | int
    hides: bool | None = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        if not (isfinite(self.radius) and self.radius > 0):
            raise ValueError(f"zone {self.name}: expected a positive radius, got {self.radius}")
        object.__setattr__(self, "centre", _position(self.centre, self.name))

    @property
    def outline(self) -> Sequence[Sequence[float | int]]:
        x, y = self.centre
        turns = np.linspace(0, 2 * np.pi, CIRCLE_CORNERS, endpoint=False).tolist()
        return [(x + self.radius * cos(turn), y + self.radius * sin(turn)) for turn in turns]

    def placed(self, placement: Similarity, pixel_aspect: float) -> Circle:
        centre = placement.of_position(self.centre, pixel_aspect)
        return replace(self, centre=centre, radius=self.radius * placement.zoom)

    def distance(self, places: Complex[np.ndarray, " T"], pixel_aspect: float) -> Float[np.ndarray, " T"]:
        """Measure how far places x + iy, in square pixels, lie outside the zone. That is 0 within it."""
        return self.signed_distance(places, pixel_aspect).clip(min=0)

    def signed_distance(
        self, places: Complex[np.ndarray, " T"], pixel_aspect: float
    ) -> Float[np.ndarray, " T"]:
        """Measure how far they lie from its border. That is negative within it."""
        x, y = self.centre
        return abs(places - complex(x * pixel_aspect, y)) - self.radius


Zone = Polygon | Circle


def zone_distances(
    zones: Iterable[Zone], places: Complex[np.ndarray, " T"], pixel_aspect: float
) -> dict[str, Float[np.ndarray, " T"]]:
    """Measure how far places lie outside each zone, which consists of all the shapes of its name."""
    distances: dict[str, np.ndarray] = {}
    for zone in zones:
        distance = zone.distance(places, pixel_aspect)
        distances[zone.name] = np.minimum(distances.get(zone.name, distance), distance)
    return distances


def shares_in_frame(
    zones: Iterable[Zone], size: tuple[float, float], pixel_aspect: float
) -> dict[str, float]:
    """Find how much of each zone lies in a frame of this height and width, as the mean of its shapes."""
    shares = defaultdict(list)
    for zone in zones:
        shares[zone.name].append(_share_in_frame(zone, size, pixel_aspect))
    return {name: fmean(own) for name, own in shares.items()}


def _share_in_frame(zone: Zone, size: tuple[float, float], pixel_aspect: float) -> float:
    if all(0 <= x <= size[1] and 0 <= y <= size[0] for x, y in zone.outline):
        return 1.0
    places = places_within(zone, pixel_aspect)
    x, y = places.real / pixel_aspect, places.imag
    return float(np.mean((x >= 0) & (x <= size[1]) & (y >= 0) & (y <= size[0])))


def places_within(zone: Zone, pixel_aspect: float) -> Complex[np.ndarray, " K"]:
    """Spread places evenly over a zone, in square pixels."""
    outline = np.array(zone.outline) * (pixel_aspect, 1)
    x, y = np.linspace(outline.min(0), outline.max(0), NUM_SAMPLES).T
    places = (x + 1j * y[:, None]).ravel()
    return np.append(places[zone.distance(places, pixel_aspect) == 0], complex(*outline.mean(0)))


def checked_zones(zones: Iterable[Zone]) -> tuple[Zone, ...]:
    """Give the shapes of one zone the same spelling of its name. Raises ValueError for one without."""
    spellings: dict[str, str] = {}
    checked = []
    for zone in zones:
        name = normalize("NFC", zone.name).strip()
        if not (name and name.isprintable()):
            raise ValueError(f"zone: expected a name on one line, got {zone.name!r}")
        check_switch(zone.hides, f"zone {name}: hides")
        spelling = spellings.setdefault(name, zone.name)
        checked.append(zone if spelling == zone.name else replace(zone, name=spelling))
    return tuple(checked)


def _sides_cross(corners: Sequence[Sequence[float]]) -> bool:
    """Sides that overlap a little do not count, as when the last click is meant to close the border."""
    starts = np.array([complex(x, y) for x, y in corners])
    ends = np.roll(starts, -1)
    is_side = starts != ends
    starts, ends = starts[is_side], ends[is_side]
    slack = SLACK * abs(starts - starts.mean()).max(initial=0)

    def is_cut(line: tuple[Any, Any], first: Any, second: Any) -> np.ndarray:
        """Whether two places lie clearly on either side of a line."""
        start, end = line
        left, right = (((place - start) / (end - start)).imag * abs(end - start) for place in (first, second))
        return (left * right < 0) & (np.minimum(abs(left), abs(right)) > slack)

    sides = zip(starts, ends, strict=True)
    return any((is_cut(side, starts, ends) & is_cut((starts, ends), *side)).any() for side in sides)


def _position(xy: Sequence[Any], name: str) -> tuple[float, float]:
    if len(xy) != 2 or not all(map(isfinite, xy)):
        raise ValueError(f"zone {name}: expected positions of two finite numbers x and y, got {xy}")
    return float(xy[0]), float(xy[1])
