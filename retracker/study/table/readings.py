"""Measuring a video in each plausible way, and leaving out the numbers on which these do not agree.

A reading is the setup with one more statement, or other zones for some frames of one animal.
It is computed only where the tracks raise that doubt.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from enum import StrEnum, auto
from itertools import chain
from math import inf, isnan, nan
from typing import NamedTuple

import numpy as np

from retracker.media.fitting import TOLERANCE
from retracker.study.table.animal_paths import AnimalPath, animal_paths
from retracker.study.table.bodies import Body, body_in
from retracker.study.table.identities import Identities, identities_in
from retracker.study.table.paths import MIN_DISTANCE_PX, Places, without_shorter_sides
from retracker.study.table.recordings import Recording
from retracker.study.table.rows import Row, summary_rows, zone_rows
from retracker.study.table.stays import Gaps


class Doubt(StrEnum):
    """Why readings differ. Most are called by the entry of the setup that settles them."""

    BODY_PARTS = auto()
    BODY_ENDS = auto()
    DARTS = auto()
    JUMPS = auto()  # on which side of an error the animal is; only the tracks can settle it
    BUMP = auto()  # when the camera or the box has moved, near an end of the video
    HIDES = auto()
    OVERLAP = auto()  # whether a hidden animal is in a zone that has a part of its shelter
    TRIAL = auto()  # whether the animal was there before it is first seen, and after it is last seen
    NUM_ANIMALS = auto()
    IDENTITY = auto()  # which of several animals a track continues; only the tracks can settle it


class Reading(NamedTuple):
    """One way to measure a video."""

    recording: Recording
    identities: Identities
    followed: dict[str, AnimalPath]


class _Other(NamedTuple):
    """What another reading gives for the animals that it concerns."""

    doubt: Doubt
    concerned: list[str]  # points or zones
    rows: dict[str, list[Row]]


class Settled(NamedTuple):
    """What the readings of a video agree on."""

    reading: Reading  # the likeliest, whose numbers these are
    rows: list[Row]
    unsettled: dict[str, set[str]]  # the headings of each animal's cells that were left empty
    doubts: dict[Doubt, list[str]]  # that have emptied them, with the points or zones that they concern
    landmarks: list[str]


def settled(recording: Recording, part: str | None, bin_s: float | None) -> Settled:
    """Raises ValueError if the video cannot be measured."""
    recording, body = likeliest(recording)
    identities = identities_in(recording)
    reading = Reading(recording, identities, animal_paths(recording, identities, part))
    rows = _by_animal(reading, bin_s)

    empty: set[tuple[str, int, str]] = set()
    doubts: dict[Doubt, list[str]] = {}
    jitter = MIN_DISTANCE_PX * recording.scale.unit_per_px
    for doubt, concerned, others in chain(
        _rows_of_other_paths(reading, body, part, bin_s), _rows_of_other_stays(reading, rows, bin_s)
    ):
        cells = {
            (animal, n, heading)
            for animal in rows.keys() & others.keys()
            for n, heading in _disagreeing(rows[animal], others[animal], jitter, doubt)
        }
        if cells:
            empty |= cells
            doubts.setdefault(doubt, []).extend(concerned)

    unsettled = defaultdict(set)
    for animal, n, heading in empty:
        rows[animal][n][heading] = nan
        unsettled[animal].add(heading)
    return Settled(reading, [row for own in rows.values() for row in own], unsettled, doubts, body.landmarks)


def likeliest(recording: Recording) -> tuple[Recording, Body]:
    """Leave the points that may be of no body out of it, so that they do not begin the trial."""
    body = body_in(recording)
    if outsiders := {*body.landmarks, *body.strays}:
        parts = [part for part in recording.parts if part not in outsiders]
        recording = recording.with_setup(replace(recording.setup, body_parts=parts))
    return recording, body


def _other_readings(
    reading: Reading, body: Body, part: str | None
) -> Iterator[tuple[Doubt, list[str], Reading]]:
    recording, identities, followed = reading
    setup = recording.setup

    def read(other: Recording, animals: Identities = identities) -> Reading:
        return Reading(other, animals, animal_paths(other, animals, part, setup.body_parts))

    if body.strays:
        other = recording.with_setup(replace(setup, body_parts=[*setup.body_parts, *body.strays]))
        yield Doubt.BODY_PARTS, body.strays, read(other, identities_in(other))
    if body.ends_without_tail and not part:
        yield (
            Doubt.BODY_ENDS,
            body.ends_without_tail,
            read(replace(recording, setup=replace(setup, body_ends=body.ends_without_tail))),
        )
    if setup.darts is None and any(path.may_dart for path in followed.values()):
        yield Doubt.DARTS, [], read(replace(recording, setup=replace(setup, darts=True)))
    if not identities.is_clear:
        doubt = Doubt.IDENTITY if setup.num_animals else Doubt.NUM_ANIMALS
        yield doubt, [], read(recording, identities_in(recording, is_bold=True))
        if not setup.num_animals:
            fewest = replace(recording, setup=replace(setup, num_animals=identities.num_at_once))
            yield doubt, [], read(recording, identities_in(fewest))


def _rows_of_other_paths(
    reading: Reading, body: Body, part: str | None, bin_s: float | None
) -> Iterator[_Other]:
    for doubt, concerned, other in _other_readings(reading, body, part):
        rows, tracks_of = _by_animal(other, bin_s), other.identities.tracks_of
        yield _Other(
            doubt, concerned, {track: rows[animal] for animal in tracks_of for track in tracks_of[animal]}
        )


def _rows_of_other_stays(
    reading: Reading, rows: dict[str, list[Row]], bin_s: float | None
) -> Iterator[_Other]:
    """These leave the paths as they are, and change only some zones of one animal."""
    recording = reading.recording
    # A brief loss beside a zone is no visit, although as one it would change the latency.
    min_s = TOLERANCE * min(recording.times[-1] - recording.times[0], bin_s or inf)
    for animal, path in reading.followed.items():
        gaps = Gaps(recording, path)
        anywhere = gaps.if_anywhere(min_s)
        readings = [(Doubt.HIDES, [name], stays) for name, stays in sorted(gaps.if_hiding(min_s).items())]
        readings += [
            (Doubt.OVERLAP, sorted(gaps.changed_by(anywhere)), anywhere),
            (Doubt.TRIAL, [], gaps.if_present()),
        ]
        others = [(doubt, concerned, gaps.distances(stays)) for doubt, concerned, stays in readings]
        for doubt, places in _other_places(recording, path):
            others.append((doubt, [], Gaps(recording, path._replace(places=places)).distances()))
        for doubt, concerned, from_zones in others:
            if from_zones:
                changes = zip(rows[animal], zone_rows(recording, path, from_zones, bin_s), strict=True)
                yield _Other(doubt, concerned, {animal: [row | cells for row, cells in changes]})


def _other_places(recording: Recording, path: AnimalPath) -> Iterator[tuple[Doubt, Places]]:
    """Say where else among the zones the animal may be while it is seen."""
    if path.is_jump.any():
        places = without_shorter_sides(path.places, path.runs, path.is_jump, recording.times[:-1])
        yield Doubt.DARTS if path.may_dart and recording.setup.darts is None else Doubt.JUMPS, places
    for first, last, motion in recording.end_bumps:
        frames = np.array(recording.frames)
        is_moved = (first <= frames) & (frames <= last)
        yield Doubt.BUMP, np.where(is_moved, motion.inverse()(path.places), path.places)


def _by_animal(reading: Reading, bin_s: float | None) -> dict[str, list[Row]]:
    rows = defaultdict(list)
    for row in summary_rows(reading.recording, reading.followed, bin_s):
        rows[str(row["animal"])].append(row)
    return rows


def _disagreeing(rows: list[Row], others: list[Row], jitter: float, doubt: Doubt) -> list[tuple[int, str]]:
    """Find the cells of one animal that another reading contradicts, by their rows and headings.

    Entries alone raise no doubt, since a path that brushes a border has one more or less in any reading.
    Those that a jump makes are not of that kind.
    """
    cells = []
    for n, row in enumerate(rows):
        other = others[n] if n < len(others) else {}
        numbers = {heading: cell for heading, cell in row.items() if isinstance(cell, float)}
        for heading, tolerance in _tolerances(numbers, jitter).items():
            own, another = numbers[heading], float(other.get(heading, nan))
            if isnan(own):  # that a zone gets its time only from a gap is worth a note
                is_same = not (heading.startswith("time_in_") and another > 0)
            else:
                is_same = abs(own - another) <= tolerance
            cells += [] if is_same else [(n, heading)]
    is_brushing = doubt is not Doubt.JUMPS and all(heading.startswith("entries_") for _, heading in cells)
    return [] if is_brushing else cells


def _tolerances(row: dict[str, float], jitter: float) -> dict[str, float]:
    """Say by how much each result may differ. The other columns only tell what the results rest on."""
    duration = row["duration_s"]
    distance = next(cell for heading, cell in row.items() if heading.startswith("distance_"))
    tolerances = {}
    for heading, cell in row.items():
        if heading.startswith(("time_", "latency_", "trial_", "duration_")):
            tolerances[heading] = TOLERANCE * duration
        elif heading.startswith("distance_"):
            tolerances[heading] = max(TOLERANCE * distance, jitter)
        elif heading.startswith("mean_speed_"):
            tolerances[heading] = max(TOLERANCE * cell, jitter / duration)
        elif heading.startswith(("mean_distance_", "entries_")):
            tolerances[heading] = TOLERANCE * cell
    return tolerances
