"""In which zones an animal is, also during the long gaps in which it is not seen."""

from collections import defaultdict
from functools import cached_property
from typing import NamedTuple

import numpy as np
from jaxtyping import Complex, Float

from retracker.study.project.records import Chosen
from retracker.study.setup.zones import Zone, places_within, zone_distances
from retracker.study.table.animal_paths import AnimalPath
from retracker.study.table.paths import MAX_GAP_S, ROUNDING_S
from retracker.study.table.recordings import Recording

NEAR, WELL_INSIDE = 1.0, 0.5  # body lengths outside a zone's border, and within it
SLOPPY = 0.1  # of a zone may lie on the wrong side of another's border, as people draw by hand
MIN_ON_FLOOR = 0.2  # of a zone that hides the animal; with less, it is a box beside the arena

Stays = dict[int, set[str]]  # the zones in which the animal spends some of its gaps


class _Around(NamedTuple):
    """The zones that an animal is in while one of them hides it."""

    surely: set[str]
    if_entered: set[str]  # they have all of it that lies in any zone; the rest may be beyond a wall
    perhaps: set[str]


class Gaps:
    """The long gaps of a path: where the animal spends them, and where else it may."""

    def __init__(self, recording: Recording, path: AnimalPath) -> None:
        self._recording, self._path = recording, path
        self._zones, self._aspect = recording.setup.zones, recording.scale.pixel_aspect
        self._around: dict[Zone, _Around] = {}
        bounds = np.array([0, *np.ravel(path.runs), len(path.places)], int).reshape(-1, 2)
        lengths_s = np.ptp(recording.times[bounds], axis=1)
        is_long = (lengths_s > MAX_GAP_S + ROUNDING_S) & bool(self._zones and path.runs)
        self._bounds, self._lengths_s = bounds[is_long], lengths_s[is_long]
        self._is_inner = (self._bounds[:, 0] > 0) & (self._bounds[:, 1] < len(path.places))
        self._is_present = self._is_inner | (
            recording.setup.trial is not None or recording.chosen != Chosen()
        )
        self._beside, self._well_inside = self._zones_at_ends() if is_long.any() else ([], [])
        self._shelters = {
            gap: shelter
            for gap, zones in enumerate(self._beside)
            if (shelter := next((zone for zone in zones if zone.hides), None))
        }

    @cached_property
    def stays(self) -> Stays:
        """The likeliest."""
        stays = {gap: zones if self._is_inner[gap] else set() for gap, zones in enumerate(self._well_inside)}
        return stays | {
            gap: self._in(zone, gap) for gap, zone in self._shelters.items() if self._is_present[gap]
        }

    def if_hiding(self, min_s: float) -> dict[str, Stays]:
        """For each zone of which nothing is stated, and at which the animal is lost for so long in all."""
        shapes: dict[str, dict[int, Zone]] = defaultdict(dict)
        for gap, zones in enumerate(self._beside):
            for zone in () if gap in self._shelters else zones:
                if zone.hides is None and zone.name not in self.stays[gap]:
                    shapes[zone.name].setdefault(gap, zone)

        recording, readings = self._recording, {}
        trial = recording.setup.trial
        has_stated_end = bool(trial and trial.duration_s) or recording.chosen.last is not None
        for name, own in shapes.items():
            is_opaque = not self._is_seen_in(name)
            has_returned = self._is_inner[list(own)].any()
            # Before it is first seen and after it is last seen, it is more likely in somebody's hand.
            gaps = [
                gap
                for gap in own
                if self._is_inner[gap]
                or has_stated_end
                or (is_opaque and (has_returned or self._is_present[gap]))
            ]
            if self._lengths_s[gaps].sum() > min_s:
                readings[name] = {gap: self._in(own[gap], gap, anywhere=is_opaque) for gap in gaps}
        return readings

    def if_anywhere(self, min_s: float) -> Stays:
        """If it is in each zone that has a part of its shelter, where that makes so much time."""
        stays = {
            gap: zones
            for gap, shelter in self._shelters.items()
            if self._is_present[gap] and (zones := self._in(shelter, gap, anywhere=True)) != self.stays[gap]
        }
        return stays if self._lengths_s[list(stays)].sum() > min_s else {}

    def if_present(self) -> Stays:
        """If it is in its shelter before it is first seen, and after it is last seen."""
        shelters = self._shelters.items()
        return {
            gap: self._in(zone, gap, anywhere=True) for gap, zone in shelters if not self._is_present[gap]
        }

    def changed_by(self, other: Stays) -> set[str]:
        return {name for gap, zones in other.items() for name in zones ^ self.stays[gap]}

    def distances(self, other: Stays | None = None) -> dict[str, Float[np.ndarray, " T"]]:
        """Measure how far the animal is outside each zone. That is 0 within it, and NaN if it is not known.

        With ``other`` stays, only the zones that these change are measured.
        """
        changed = None if other is None else self.changed_by(other)
        zones = [zone for zone in self._zones if changed is None or zone.name in changed]
        distances = zone_distances(zones, self._path.places, self._aspect)
        for gap, names in (self.stays | (other or {})).items():
            for name in names & distances.keys():
                distances[name][slice(*self._bounds[gap])] = 0
        return distances

    def _zones_at_ends(self) -> tuple[list[list[Zone]], list[set[str]]]:
        """For each gap, find the shapes beside both ends, the nearest first, and the zones around both."""
        path, zones = self._path, self._zones
        starts, stops = self._bounds.T
        # A gap at the beginning or the end has only one side.
        sides = (
            np.where(starts == 0, stops, starts - 1),
            np.where(stops == len(path.places), starts - 1, stops),
        )
        signed = np.array(
            [[zone.signed_distance(path.places[side], self._aspect) for side in sides] for zone in zones]
        )
        # The animal went on for up to a frame after it was last seen, which is far at a slow rate.
        steps = np.nan_to_num(abs(np.diff(path.places, prepend=np.nan, append=np.nan)))
        steps[:-1][path.is_jump] = 0
        reach = NEAR * path.body_px + np.array([np.maximum(steps[side], steps[side + 1]) for side in sides])
        is_beside = signed <= reach  # zone, side, gap
        names = np.array([zone.name for zone in zones])
        # It may vanish at one shape of a zone, and reappear at another.
        is_near = np.array([is_beside[names == name].any(0).all(0) for name in names]) & is_beside.any(1)
        orders = signed.sum(1).argsort(0, kind="stable").T
        beside = [[zones[n] for n in order if is_near[n, gap]] for gap, order in enumerate(orders)]
        is_well_inside = signed.max(1) <= -WELL_INSIDE * path.body_px
        return beside, [set(names[own].tolist()) for own in is_well_inside.T]

    def _is_seen_in(self, name: str) -> bool:
        signed = (
            zone.signed_distance(self._path.places, self._aspect) for zone in self._zones if zone.name == name
        )
        return any((own <= -WELL_INSIDE * self._path.body_px).any() for own in signed)

    def _in(self, shelter: Zone, gap: int, *, anywhere: bool = False) -> set[str]:
        """Name the zones that the animal is in while this one hides it; ``anywhere``, all it may be in."""
        if shelter not in self._around:
            self._around[shelter] = _zones_around(shelter, self._recording)
        surely, if_entered, perhaps = self._around[shelter]
        return surely | (perhaps if anywhere else if_entered & self._well_inside[gap])


def _zones_around(shelter: Zone, recording: Recording) -> _Around:
    aspect = recording.scale.pixel_aspect
    others = [zone for zone in recording.setup.zones if zone.name != shelter.name]
    places = _on_floor(places_within(shelter, aspect), recording)
    is_in = {name: own == 0 for name, own in zone_distances(others, places, aspect).items()}
    shares = {name: own.mean() for name, own in is_in.items()}
    zoned = np.any(list(is_in.values()), axis=0).mean()
    within = (
        zone
        for zone in others
        if np.mean(shelter.distance(places_within(zone, aspect), aspect) == 0) > SLOPPY
    )
    return _Around(
        surely={shelter.name} | {name for name, share in shares.items() if share >= 1 - SLOPPY},
        if_entered={
            name for name, share in shares.items() if share > 1 / 2 and share >= (1 - SLOPPY) * zoned
        },
        perhaps={name for name, share in shares.items() if share > SLOPPY} | {zone.name for zone in within},
    )


def _on_floor(places: Complex[np.ndarray, " K"], recording: Recording) -> Complex[np.ndarray, " k"]:
    """Leave out the places of a shelter that lie beyond the frame or the arena."""
    aspect, size, arena = recording.scale.pixel_aspect, recording.tracks.size, recording.setup.arena
    is_on = np.ones(len(places), bool) if arena is None else arena.distance(places, aspect) == 0
    if size is not None and recording.origin is None:
        x, y = places.real / aspect, places.imag
        is_on &= (x >= 0) & (x <= size[1]) & (y >= 0) & (y <= size[0])
    return places[is_on] if is_on.mean() >= MIN_ON_FLOOR else places
