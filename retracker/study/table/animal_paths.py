"""Following each animal of a recording: which place of its body is measured, and what that rests on."""

import re
from collections.abc import Sequence
from math import prod, sqrt
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Bool, Float, Int

from retracker.media.labels.records import listed
from retracker.media.units import default_smoothing
from retracker.results.review import doubtful_mask, given_positions
from retracker.study.table import paths
from retracker.study.table.recordings import Recording

MEAN = "mean"  # asks for the mean of all parts, unless one of them has this name
TAIL_BASE = re.compile(r"tail.?(base|root|start)|(base|root).{0,4}tail", re.IGNORECASE)
# How the ends of a body are called, the likeliest first. Legs and wings may well be farther apart.
FRONTS = tuple(re.compile(name, re.IGNORECASE) for name in ("nose|snout|beak|rostrum", "head|mouth"))
REARS = (TAIL_BASE, *(re.compile(name, re.IGNORECASE) for name in ("abdomen|rump", "tail")))
BODY_OF_FRAME = 0.1  # what a body is taken to be if it has only one part


class AnimalPath(NamedTuple):
    """Where an animal is in each measured frame, and what that rests on."""

    part: str
    places: paths.Places  # smoothed, and with short gaps bridged
    runs: paths.Runs  # between longer gaps and jumps
    moves: Float[np.ndarray, " T"]  # pixels, that each frame adds to the distance
    min_distance: float  # pixels
    is_jump: Bool[np.ndarray, " T"]
    is_missing: Bool[np.ndarray, " T"]
    doubtful: Float[np.ndarray, " T"]  # the share of the measured parts


def animal_paths(recording: Recording, part: str | None) -> dict[str, AnimalPath]:
    """Follow one part of each animal, or else its middle. Raises ValueError if no animal has that part."""
    part = part and normalize("NFC", part)
    all_parts = [name for parts in recording.animals.values() for name in parts]
    if part and part not in (*all_parts, MEAN):
        raise ValueError(f"there is no body part {part!r}; the parts are {listed(all_parts)}")
    tracks = recording.tracks
    places = recording.visible_places()
    is_doubtful = doubtful_mask(tracks).numpy()[recording.rows]
    is_label = given_positions(tracks).numpy()[recording.rows] & (tracks.keyframes is not None)
    times = recording.times[:-1]
    window = _window(recording)

    followed = {}
    for animal, parts in recording.animals.items():
        if part in all_parts and part not in parts:
            continue
        names = np.array([part] if part in parts else list(parts))
        columns = np.array([parts[name] for name in names])
        poses = paths.without_doubtful(places[:, columns], is_doubtful[:, columns], times)
        title, is_used, centre = _measured_place(poses, names, part if part in parts else None, part == MEAN)
        body_px = paths.body_length(places[:, list(parts.values())])
        is_jump = paths.jumps(centre, times, body_px or _guessed_body_px(recording, centre))
        is_jump[_confirmed_steps(centre, np.asarray(is_label[:, columns].any(1)))] = False
        bridged = paths.bridged(centre, times, is_jump)
        runs = paths.runs_of(bridged, is_jump)
        smoothed = paths.smoothed(bridged, runs, window)
        min_distance = paths.min_distance(centre, body_px)
        followed[animal] = AnimalPath(
            part=title,
            places=smoothed,
            runs=runs,
            moves=paths.moves(smoothed, runs, min_distance),
            min_distance=min_distance,
            is_jump=is_jump,
            is_missing=~np.isfinite(places[:, columns[is_used]]).any(1),
            doubtful=is_doubtful[:, columns].mean(1),
        )
    return followed


def _measured_place(
    poses: paths.Poses, names: np.ndarray, part: str | None, is_mean: bool
) -> tuple[str, Bool[np.ndarray, " P"], paths.Places]:
    """Return what the table calls it, the parts that it rests on, and the place."""
    is_body = np.ones(len(names), bool) if is_mean else ~_is_on_tail(names)
    is_used = is_body.copy()
    is_used[is_body] = paths.parts_seen_together(poses[:, is_body])
    used = poses[:, is_used]
    if is_mean:
        title, parts = "mean of the parts", np.arange(is_used.sum())
    else:
        parts = np.unique(
            paths.body_ends(used, _named(names[is_used], FRONTS), _named(names[is_used], REARS))
        )
        title = f"middle of {' and '.join(names[is_used][parts])}" if len(parts) > 1 else "body centre"
    if rare := ", ".join(names[is_body & ~is_used]):
        title += f" without {rare}"
    return part or title, is_used, paths.body_centre(used, parts)


def _named(names: np.ndarray, kinds: Sequence[re.Pattern[str]]) -> Bool[np.ndarray, " P"]:
    """Select the parts of the first kind that there is; all, if there is none."""
    selections = (np.array([bool(kind.search(name)) for name in names]) for kind in kinds)
    return next((chosen for chosen in selections if chosen.any()), np.ones(len(names), bool))


def _is_on_tail(names: np.ndarray) -> Bool[np.ndarray, " P"]:
    """The body of an animal whose tail has a base ends there."""
    is_base = np.array([bool(TAIL_BASE.search(name)) for name in names])
    return np.array(["tail" in name.lower() for name in names]) & ~is_base & is_base.any()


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
