"""Following each animal of a recording: which place of its body is measured, and what that rests on."""

from collections.abc import Sequence
from math import prod, sqrt
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Bool, Float, Int

from retracker.media.units import default_smoothing
from retracker.results.review import given_positions
from retracker.study.table import bodies, paths
from retracker.study.table.identities import Identities
from retracker.study.table.recordings import Recording

MEAN = "mean"  # asks for the mean of all parts, unless one of them has this name
BODY_OF_FRAME = 0.1  # what a body is taken to be if it has only one part


class AnimalPath(NamedTuple):
    """Where an animal is in each measured frame, and what that rests on."""

    part: str
    places: paths.Places  # smoothed, and with short gaps bridged
    runs: paths.Runs  # between longer gaps and jumps
    moves: Float[np.ndarray, " T"]  # pixels, that each frame adds to the distance
    min_distance: float  # pixels
    body_px: float  # its length
    is_jump: Bool[np.ndarray, " T"]
    may_dart: bool  # some of its jumps may be its own moves
    is_missing: Bool[np.ndarray, " T"]
    doubtful: Float[np.ndarray, " T"]  # the share of the measured parts


class _Points(NamedTuple):
    """The parts of one animal."""

    names: list[str]
    places: paths.Poses
    is_doubtful: Bool[np.ndarray, "T P"]
    is_label: Bool[np.ndarray, "T P"]


def animal_paths(
    recording: Recording, identities: Identities, part: str | None, sized_by: Sequence[str] = ()
) -> dict[str, AnimalPath]:
    """Follow one part of each animal, or else its middle. Raises ValueError if no animal has that part.

    The length of a body is that of the parts ``sized_by``, or else of all that the setup counts.
    """
    part = part and normalize("NFC", part)
    is_mean = part == MEAN and MEAN not in recording.parts
    part = None if is_mean else part
    recording.check_parts([part] if part else [])
    tracks = recording.tracks
    is_label = given_positions(tracks).numpy()[recording.rows] & (tracks.keyframes is not None)
    values = recording.visible_places(), recording.is_doubtful[recording.rows], is_label

    followed = {}
    for animal in identities.tracks_of:
        names, columns = identities.columns_of(animal, recording)
        if part in names if part else recording.body_among(names):
            points = _Points(names, *(np.take_along_axis(own, columns, axis=1) for own in values))
            followed[animal] = _path(recording, points, part, sized_by, is_mean=is_mean)
    return followed


def _path(
    recording: Recording, points: _Points, part: str | None, sized_by: Sequence[str], *, is_mean: bool
) -> AnimalPath:
    times = recording.times[:-1]
    is_body = np.isin(points.names, recording.body_among(points.names))
    columns = np.array([points.names.index(part)]) if part else np.flatnonzero(is_body)
    poses = paths.without_doubtful(points.places[:, columns], points.is_doubtful[:, columns], times)
    names = np.array(points.names)[columns]
    title, is_used, centre = _measured_place(poses, names, recording.setup.body_ends, is_mean=is_mean)

    body = points.places[:, np.isin(points.names, sized_by) if sized_by else is_body]
    measured_px = paths.body_length(body)
    body_px = measured_px or _guessed_body_px(recording, centre)
    is_jump = paths.jumps(centre, times, body_px)
    is_jump[_confirmed_steps(centre, np.asarray(points.is_label[:, columns].any(1)))] = False
    is_dart = paths.darts_among(is_jump, centre, body if is_body[columns].all() else poses, times)
    is_error = is_jump & ~is_dart if recording.setup.darts else is_jump

    bridged = paths.bridged(centre, times, is_error)
    # A parabola through a dart would overshoot at both of its ends.
    smoothed = paths.smoothed(bridged, paths.runs_of(bridged, is_jump), _window(recording))
    runs = paths.runs_of(bridged, is_error)
    min_distance = paths.min_distance(centre, measured_px)
    return AnimalPath(
        part=part or title,
        places=smoothed,
        runs=runs,
        moves=paths.moves(smoothed, runs, min_distance),
        min_distance=min_distance,
        body_px=body_px,
        is_jump=is_error,
        may_dart=bool(is_dart.any()),
        is_missing=~np.isfinite(points.places[:, columns[is_used]]).any(1),
        doubtful=points.is_doubtful[:, columns].mean(1),
    )


def _measured_place(
    poses: paths.Poses, names: np.ndarray, ends: Sequence[str], *, is_mean: bool
) -> tuple[str, Bool[np.ndarray, " P"], paths.Places]:
    """Return what the table calls it, the parts that it rests on, and the place."""
    is_end = np.isin(names, ends)
    is_body = np.ones(len(names), bool) if is_mean else ~bodies.is_on_tail(names, is_end)
    is_used = is_body.copy()
    is_used[is_body] = paths.parts_seen_together(poses[:, is_body], is_end[is_body])
    used = poses[:, is_used]
    if is_mean:
        title, parts = "mean of the parts", np.arange(is_used.sum())
    else:
        parts = np.flatnonzero(is_end[is_used])
        parts = parts if len(parts) == 2 else bodies.ends_of(used, names[is_used])
        title = "middle of " * (len(parts) > 1) + " and ".join(names[is_used][parts])
    if rare := ", ".join(names[is_body & ~is_used]):
        title += f" without {rare}"
    return title, is_used, paths.body_centre(used, parts)


def _window(recording: Recording) -> int:
    """The frames that a path is fitted to, as for an acceleration: a parabola of three smooths nothing."""
    if recording.setup.smoothing:
        return 2 * recording.setup.smoothing - 1
    interval_s = max(float(np.median(np.diff(recording.times))), paths.ROUNDING_S)
    reach = int(paths.MAX_SMOOTHED_S / 2 / interval_s)
    return min(2 * default_smoothing(recording.tracks.times) - 1, 2 * reach + 1)


def _guessed_body_px(recording: Recording, places: paths.Places) -> float:
    size = recording.tracks.size
    return BODY_OF_FRAME * (sqrt(prod(size)) if size else np.nan_to_num(abs(places)).max())


def _confirmed_steps(places: paths.Places, is_label: Bool[np.ndarray, " T"]) -> Int[np.ndarray, " K"]:
    """Find where a path arrives from one label at the next. Some animals do jump."""
    known = np.flatnonzero(np.isfinite(places))
    return known[1:][is_label[known[:-1]] & is_label[known[1:]]]
