"""In which zones an animal is, also during the long gaps in which it is not seen."""

from typing import NamedTuple

import numpy as np
from jaxtyping import Float

from retracker.study.project.records import Chosen
from retracker.study.setup.zones import Zone, places_within, zone_distances
from retracker.study.table.animal_paths import AnimalPath
from retracker.study.table.paths import MAX_GAP_S, ROUNDING_S
from retracker.study.table.recordings import Recording

NEAR, WELL_INSIDE = 1.0, 0.5  # body lengths outside a zone's border, and within it
CONTAINED = 0.9  # of a zone that hides the animal lie in another one, which then has that time, too


class Stays(NamedTuple):
    """Where an animal has spent its long gaps."""

    in_zones: dict[str, list[slice]]  # the rows of each gap
    may_hide: set[str]  # the zones at which it vanishes and reappears, and of which nothing is stated
    has_open_end: bool  # it is first or last seen at a zone that hides it, but may have been absent


def stays_of(recording: Recording, path: AnimalPath) -> Stays:
    zones, aspect = recording.setup.zones, recording.scale.pixel_aspect
    bounds = np.array([0, *np.ravel(path.runs), len(path.places)], int).reshape(-1, 2)
    starts, stops = bounds[np.ptp(recording.times[bounds], axis=1) > MAX_GAP_S + ROUNDING_S].T
    if not (zones and path.runs and len(starts)):
        return Stays({}, set(), has_open_end=False)

    # A gap at the beginning or the end has only one side.
    is_first, is_last = starts == 0, stops == len(path.places)
    sides = np.where(is_first, stops, starts - 1), np.where(is_last, starts - 1, stops)
    signed = np.array([[zone.signed_distance(path.places[side], aspect) for side in sides] for zone in zones])
    # The animal went on for up to a frame after it was last seen, which is far at a slow rate.
    steps = np.nan_to_num(abs(np.diff(path.places, prepend=np.nan, append=np.nan)))
    steps[:-1][path.is_jump] = 0
    reach = NEAR * path.body_px + np.array([np.maximum(steps[side], steps[side + 1]) for side in sides])
    is_beside = signed <= reach  # zone, side, gap
    names = np.array([zone.name for zone in zones])
    # It may vanish at one shape of a zone, and reappear at another.
    is_near = np.array([is_beside[names == name].any(0).all(0) for name in names]) & is_beside.any(1)
    hides = np.array([zone.hides is True for zone in zones])[:, None] & is_near
    is_inner = ~is_first & ~is_last
    is_present = is_inner | (recording.setup.trial is not None or recording.chosen != Chosen())

    in_zones: dict[str, list[slice]] = {}
    may_hide: set[str] = set()
    around = {n: _zones_around(zones[n], recording) for n in np.flatnonzero(hides.any(1)).tolist()}
    for gap, rows in enumerate(map(slice, starts.tolist(), stops.tolist(), strict=True)):
        stayed = set()
        if hides[:, gap].any() and is_present[gap]:
            stayed = around[int(np.where(hides[:, gap], signed[:, :, gap].sum(1), np.inf).argmin())]
        elif is_inner[gap]:
            stayed = set(names[signed[:, :, gap].max(1) <= -WELL_INSIDE * path.body_px].tolist())
            near = (zone for zone, own in zip(zones, is_near[:, gap], strict=True) if own)
            may_hide |= {zone.name for zone in near if zone.hides is None} - stayed
        for name in stayed:
            in_zones.setdefault(name, []).append(rows)
    return Stays(in_zones, may_hide, bool((hides & ~is_present).any()))


def distances_from_zones(recording: Recording, path: AnimalPath) -> dict[str, Float[np.ndarray, " T"]]:
    """Measure how far an animal is outside each zone. That is 0 within it, and NaN if it is not known."""
    distances = zone_distances(recording.setup.zones, path.places, recording.scale.pixel_aspect)
    for name, gaps in stays_of(recording, path).in_zones.items():
        for rows in gaps:
            distances[name][rows] = 0
    return distances


def _zones_around(zone: Zone, recording: Recording) -> set[str]:
    aspect = recording.scale.pixel_aspect
    distances = zone_distances(recording.setup.zones, places_within(zone, aspect), aspect)
    return {zone.name} | {name for name, own in distances.items() if np.mean(own == 0) >= CONTAINED}
