"""Whether each of the animals in another program's result stays one animal.

An export has a slot for each animal even if no tracker was run, and fills the slots in any order.
"""

import numpy as np
from jaxtyping import Complex
from scipy.optimize import linear_sum_assignment

from retracker.media.labels.sleap_predictions import MAX_CROWDED_SHARE, Slots
from retracker.results.animals import JUMP, animal_columns, lengths_of, visible_animals
from retracker.types import VideoTracks

MIN_BODY_PX = 10.0  # stands for the length of an animal that has a single point
MAX_EXCHANGED_SHARE = 0.05  # of the frames; a tracker confuses two animals far less often
# A false detection makes two jumps, of which only the second resumes a path. With several animals, all do.
MIN_RESUMED_SHARE, MIN_JUMPS = 2 / 3, 6
MAX_DART, MIN_STAY = 3, 5  # body lengths in one step, between two stays of so many frames
RECENT_FRAMES = 16  # in which a slot has shown each of its animals, if it changes between them all the time


def check_slots(result: VideoTracks, slots: Slots) -> None:
    """Raise ValueError if the result's animals are slots that several animals pass through."""
    _, columns = animal_columns(result)
    if not len(columns):
        columns = np.arange(result.tracks.shape[1])[None]
    if len(columns) == 1 and slots is Slots.TRACKED:
        return
    poses = visible_animals(result, columns)
    is_seen = np.isfinite(poses).any(2)
    if not is_seen.any():
        return
    seen = poses[is_seen]
    measured_px = float(np.median(lengths_of(seen)))
    # The median stays with the animal if only one of its parts jumps.
    places = np.full(is_seen.shape, np.nan, complex)
    x, y = np.nanmedian(np.where(np.isfinite(seen), [seen.real, seen.imag], np.nan), axis=2)
    places[is_seen] = x + 1j * y
    num_frames = is_seen.any(1).sum()

    remedy = "run the tracker of SLEAP or DeepLabCut on the predictions, and export them again"
    if len(columns) == 1:
        if alternates(places[:, 0], measured_px):
            raise ValueError(f"has no tracks, and its one path alternates between several animals; {remedy}")
        return
    allowed = MAX_EXCHANGED_SHARE * num_frames if slots is Slots.TRACKED else 0
    if (count := num_exchanges(places, max(MIN_BODY_PX, measured_px))) > allowed:
        frames = f"{count} of {num_frames} frames"
        raise ValueError(f"has no identities: its animals exchange their places in {frames}; {remedy}")


def num_exchanges(places: Complex[np.ndarray, "T A"], body_px: float) -> int:
    """Count the frames that the animals reach by far shorter steps if they are put in another order."""
    as_given = np.nansum(abs(np.diff(places, axis=0)), axis=1)
    count = 0
    for t in np.flatnonzero(as_given > body_px / 2):
        before, after = (row[np.isfinite(row)] for row in places[t : t + 2])
        steps = abs(before[:, None] - after)
        count += JUMP * steps[linear_sum_assignment(steps)].sum() < as_given[t]
    return int(count)


def alternates(places: Complex[np.ndarray, " T"], measured_px: float) -> bool:
    """Tell whether a path keeps jumping between several animals.

    False detections take few of the frames. An animal that darts does not land where it has just been, nor
    does it cover several times its length from one frame to the next. ``measured_px`` is that length, or 0 if
    the animal has a single point.
    """
    body_px = max(MIN_BODY_PX, measured_px)
    steps = abs(np.diff(places))
    arrivals = np.flatnonzero(steps > body_px) + 1
    stays = np.diff([0, *arrivals, len(places)])
    shorter_stays = np.minimum(stays[:-1], stays[1:])  # before and after each jump
    num_elsewhere = shorter_stays.sum() / 2
    if len(arrivals) < MIN_JUMPS or num_elsewhere <= MAX_CROWDED_SHARE * np.isfinite(places).sum():
        return False
    is_too_far = (steps[arrivals - 1] > MAX_DART * body_px) & (shorter_stays >= MIN_STAY) & (measured_px > 0)
    recent = places[(arrivals[:, None] - np.arange(2, RECENT_FRAMES)).clip(min=0)]
    resumes = (abs(recent - places[arrivals, None]) < body_px / 2).any(1)
    resumes[1:] |= abs(places[arrivals[1:]] - places[arrivals[:-1] - 1]) < body_px / 2
    return bool(is_too_far.sum() >= MIN_JUMPS or resumes.mean() > MIN_RESUMED_SHARE)
