"""The path of an animal: the centre of its body, how far that moves, and when it enters a zone.

Places are complex numbers x + iy in square pixels, and NaN where they are not known.
"""

from itertools import pairwise

import numpy as np
from jaxtyping import Bool, Complex, Float, Int
from scipy.signal import savgol_filter

from retracker.results.animals import centres_of, lengths_of

MAX_GAP_S = 1.0  # a longer gap is not bridged
# A smaller move is jitter. After smoothing, one pixel of noise seldom reaches so far.
MIN_DISTANCE_PX = 3.0
MIN_DISTANCE_OF_BODY = 0.05  # a detector sees a scaled crop, so its noise grows with the body
# Nearly exact tracks keep their small moves. This is over 20 deviations of white noise, as noise may drift.
MIN_DISTANCE_OF_ROUGHNESS = 4
EXIT_DISTANCES = 2  # minimum distances from a zone's border: jitter reaches to both sides of a resting animal
LEAST_WHOLE_SHARE = 0.05  # of the frames with an animal must show all the parts that make its centre
# In body lengths. The first is what a sprint covers in a frame of an ordinary video.
MIN_JUMP, SPRINT_PER_S, UNSEEN_WALK_PER_S = 0.5, 15, 2
JUMP_NEIGHBOURS = 3  # steps on either side, of which one may be a jump, too
RETURNED, TORN = 0.5, 0.5  # of a jump: what is left of it after the next, and the move of a part that counts
MAX_SMOOTHED_S = 0.3  # by default; a parabola over a longer time cuts the corners of a running animal
SPEED_S = 0.2  # over which a speed is compared with that of rest; jitter dominates a shorter time
MAX_COMPARED = 2000  # poses, from which the ends of a body are found
ROUNDING_S = 1e-6

Places = Complex[np.ndarray, " T"]
Poses = Complex[np.ndarray, "T P"]
Runs = list[list[int]]  # the start and the stop of each


def without_doubtful(
    poses: Poses, is_doubtful: Bool[np.ndarray, "T P"], times: Float[np.ndarray, " T"]
) -> Poses:
    """Hide doubtful positions, except where that would leave a gap that cannot be bridged."""
    sure = np.where(is_doubtful, np.nan, poses)
    can_do_without = np.isfinite(bridged(centres_of(sure[:, None])[:, 0], times))
    return np.where(can_do_without[:, None], sure, poses)


def parts_seen_together(poses: Poses, is_end: Bool[np.ndarray, " P"]) -> Bool[np.ndarray, " P"]:
    """Choose the parts that make the centre. The rarest are left out, until the others are seen together.

    The stated ends of the body go last.
    """
    is_seen = np.isfinite(poses)
    is_chosen = np.ones(poses.shape[1], bool)
    needed = LEAST_WHOLE_SHARE * is_seen.any(1).sum()
    for rarest in np.lexsort([is_seen.sum(0), is_end & is_seen.any(0)])[:-1]:
        if is_seen[:, is_chosen].all(1).sum() >= needed:
            break
        is_chosen[rarest] = False
    return is_chosen


def body_ends(
    poses: Poses, may_be_front: Bool[np.ndarray, " P"], may_be_rear: Bool[np.ndarray, " P"]
) -> Int[np.ndarray, " 2"]:
    """Find those two of some parts that are usually farthest apart."""
    whole = poses[np.isfinite(poses).all(1)]
    whole = whole[:: 1 + len(whole) // MAX_COMPARED]
    if not len(whole):
        return np.array([0, poses.shape[1] - 1])
    distances = np.array([np.median(abs(whole - part[:, None]), axis=0) for part in whole.T])
    distances[~np.outer(may_be_front, may_be_rear)] = -1
    return np.sort(np.unravel_index(distances.argmax(), distances.shape))


def body_centre(poses: Poses, parts: Int[np.ndarray, " K"]) -> Places:
    """Find the mean of some parts, hidden ones included: that of the visible ones jumps when a part hides.

    The body's shape is interpolated between the frames that show all of it, and laid onto the visible parts.
    """
    is_seen = np.isfinite(poses)
    centre = poses[:, parts].mean(1)
    whole = np.flatnonzero(is_seen.all(1))
    rows = np.flatnonzero(is_seen.any(1))
    if len(whole) in (0, len(rows)):
        return centre

    # Each whole shape is turned onto the one before it, so that a turn does not shrink those between them.
    shapes = poses[whole] - centre[whole, None]
    turns = np.angle((shapes[1:] * shapes[:-1].conj()).sum(1))
    shapes[1:] *= np.exp(-1j * turns.cumsum())[:, None]
    shapes = np.stack([np.interp(rows, whole, part) for part in shapes.T], axis=1)

    # This is a rigid fit by least squares. A single part has no heading, and takes that of nearby frames.
    is_seen = is_seen[rows]
    seen_mean = poses[rows].mean(1, where=is_seen)
    shape_mean = shapes.mean(1, where=is_seen)
    products = (poses[rows] - seen_mean[:, None]) * (shapes - shape_mean[:, None]).conj()
    has_heading = is_seen.sum(1) > 1
    headings = np.unwrap(np.angle(products.sum(1, where=is_seen)[has_heading]))
    centre[rows] = seen_mean - shape_mean * np.exp(1j * np.interp(rows, rows[has_heading], headings))
    return centre


def body_length(poses: Poses) -> float:
    """Find the usual length of a body in pixels; 0 if no two of its parts are seen together."""
    return float(np.median(lengths_of(poses)))


def min_distance(places: Places, body_px: float) -> float:
    """Find the distance in pixels below which the moves of this path count as jitter."""
    usual = max(MIN_DISTANCE_PX, MIN_DISTANCE_OF_BODY * body_px)
    roughness = abs(np.diff(places, 3))  # a smooth motion has hardly any third difference
    if np.isnan(roughness).all():
        return usual
    return min(usual, MIN_DISTANCE_OF_ROUGHNESS * float(np.nanmean(roughness)))


def jumps(places: Places, times: Float[np.ndarray, " T"], body_px: float) -> Bool[np.ndarray, " T"]:
    """Mark where the path arrives by a step that is far longer than its speed before and after explains."""
    is_jump = np.zeros(len(places), bool)
    known = np.flatnonzero(np.isfinite(places))
    if len(known) < 3:
        return is_jump
    lengths = abs(np.diff(places[known]))
    seconds = np.diff(times[known])
    gap_s = times[known[1:]] - times[known[:-1] + 1]
    reach = body_px * (np.maximum(MIN_JUMP, SPRINT_PER_S * (seconds - gap_s)) + UNSEEN_WALK_PER_S * gap_s)
    steps = np.flatnonzero((lengths > reach) & (gap_s <= MAX_GAP_S + ROUNDING_S))

    speeds = np.pad(lengths / seconds.clip(min=ROUNDING_S), JUMP_NEIGHBOURS, mode="reflect")
    neighbours = steps[:, None] + np.arange(JUMP_NEIGHBOURS)
    before = np.median(speeds[neighbours], axis=1)
    after = np.median(speeds[neighbours + JUMP_NEIGHBOURS + 1], axis=1)
    is_jump[known[steps + 1]] = lengths[steps] > reach[steps] + (before + after) * seconds[steps]
    return is_jump


def darts_among(
    is_jump: Bool[np.ndarray, " T"], places: Places, poses: Poses, times: Float[np.ndarray, " T"]
) -> Bool[np.ndarray, " T"]:
    """Select the jumps that may be the animal's own: its whole body makes them, and does not jump back."""
    is_dart = is_jump.copy()
    if not is_jump.any():
        return is_dart
    known = np.flatnonzero(np.isfinite(places))
    after = np.flatnonzero(is_jump)
    before = known[np.searchsorted(known, after) - 1]
    steps = places[after] - places[before]

    is_soon = np.diff(times[after]) <= MAX_GAP_S + ROUNDING_S
    returns = is_soon & (abs(steps[:-1] + steps[1:]) < RETURNED * np.maximum(abs(steps[:-1]), abs(steps[1:])))
    is_dart[after[:-1][returns]] = is_dart[after[1:][returns]] = False

    # Between frames that show different parts, no part may have moved at all.
    is_dart[after] &= (abs(poses[after] - poses[before]) > TORN * abs(steps)[:, None]).any(1)

    # A body that darts may bend and turn, but it gets no longer.
    sample = poses[known[:: 1 + len(known) // MAX_COMPARED]]
    for part in range(poses.shape[1]):
        usual = quantiles(abs(sample - sample[:, part, None]), [0.5])[0]
        for rows in (before, after):
            stretch = abs(poses[rows] - poses[rows, part, None]) - usual
            is_dart[after[(stretch > TORN * abs(steps)[:, None]).any(1)]] = False
    return is_dart


def without_shorter_sides(
    places: Places, runs: Runs, is_jump: Bool[np.ndarray, " T"], times: Float[np.ndarray, " T"]
) -> Places:
    """Take the shorter of the two runs at each jump to be wrong, and lead the path straight past it."""
    is_wrong = np.zeros(len(places), bool)
    for before, after in pairwise(runs):
        if is_jump[after[0]]:
            is_wrong[slice(*min(before, after, key=lambda run: run[1] - run[0]))] = True
    is_right = np.isfinite(places) & ~is_wrong
    return np.where(is_wrong, np.interp(times, times[is_right], places[is_right]), places)


def quantiles(values: Float[np.ndarray, "K P"], shares: list[float]) -> Float[np.ndarray, "Q P"]:
    """Find those of each column without its NaNs, as ``np.nanquantile`` does slowly, and with warnings."""
    last = (np.isfinite(values).sum(0) - 1).clip(min=0)
    return np.take_along_axis(np.sort(values, axis=0), np.outer(shares, last).round().astype(int), axis=0)


def bridged(
    places: Places, times: Float[np.ndarray, " T"], is_jump: Bool[np.ndarray, " T"] | None = None
) -> Places:
    """Fill each short gap with a straight line, unless it ends in a jump."""
    known = np.flatnonzero(np.isfinite(places))
    if len(known) < 2:
        return places
    gap_s = times[known[1:]] - times[known[:-1] + 1]
    is_bridged = gap_s <= MAX_GAP_S + ROUNDING_S
    if is_jump is not None:
        is_bridged &= ~is_jump[known[1:]]
    rows = known[0] + np.flatnonzero(np.repeat(is_bridged, np.diff(known)))
    filled = places.copy()
    filled[rows] = np.interp(times[rows], times[known], places[known])
    return filled


def smoothed(places: Places, runs: Runs, window: int) -> Places:
    """Fit a parabola to so many frames around each one, but never across a gap. A mean would cut curves."""
    fitted = places.copy()
    for start, stop in runs:
        length = min(window, (stop - start - 1) // 2 * 2 + 1)
        if length > 3:
            run = places[start:stop]
            x, y = savgol_filter([run.real, run.imag], length, polyorder=2)
            fitted[start:stop] = x + 1j * y
    return fitted


def moves(places: Places, runs: Runs, minimum: float) -> Float[np.ndarray, " T"]:
    """Measure the distance that each frame adds to the path.

    A move counts once it leads ``minimum`` away from the place that counted last, or where the path ends.
    """
    lengths = np.zeros(len(places))
    for start, stop in runs:
        counted = complex(places[start])
        for row, place in enumerate(places[start + 1 : stop].tolist(), start):
            length = abs(place - counted)
            if length >= minimum or row == stop - 2:
                lengths[row] = length
                counted = place
    return lengths


def speeds(places: Places, runs: Runs, times: Float[np.ndarray, " T"]) -> Float[np.ndarray, " T"]:
    """Measure the speed in pixels a second from each frame to the next, but over ``SPEED_S`` at least."""
    measured = np.full(len(places), np.nan)
    for start, stop in runs:
        own = times[start:stop]
        if len(own) > 1:
            step_s = np.diff(own, append=2 * own[-1] - own[-2])
            margin_s = (SPEED_S - step_s).clip(min=0) / 2
            last = (own + step_s + margin_s).clip(max=own[-1])
            first = np.minimum(own - margin_s, last - step_s).clip(min=own[0])
            moved = np.interp(last, own, places[start:stop]) - np.interp(first, own, places[start:stop])
            measured[start:stop] = abs(moved) / (last - first).clip(min=ROUNDING_S)
    return measured


def runs_of(places: Places, is_jump: Bool[np.ndarray, " T"]) -> Runs:
    """Find the runs of known places. A jump begins a new one."""
    is_known = np.isfinite(places)
    is_joined = is_known[:-1] & is_known[1:] & ~is_jump[1:]
    starts = np.flatnonzero(is_known & ~np.insert(is_joined, 0, values=False))
    stops = 1 + np.flatnonzero(is_known & ~np.append(is_joined, values=False))
    return np.column_stack([starts, stops]).tolist()


def lasting(
    holds: Bool[np.ndarray, " T"], bounds: Float[np.ndarray, " B"], least_s: float
) -> Bool[np.ndarray, " T"]:
    """Keep the frames in which something holds for so long. ``bounds`` are the times that enclose them."""
    starts, stops = np.flatnonzero(np.diff(holds, prepend=False, append=False)).reshape(-1, 2).T
    is_long = bounds[stops] - bounds[starts] >= least_s - ROUNDING_S
    kept = holds.copy()
    kept[holds] = np.repeat(is_long, stops - starts)
    return kept


def entries(from_zone: Float[np.ndarray, " T"], minimum: float) -> Bool[np.ndarray, " T"]:
    """Mark the first frame in a zone, and each return to it after the animal was clearly outside."""
    rows = np.flatnonzero((from_zone == 0) | (from_zone > EXIT_DISTANCES * minimum))
    is_inside = from_zone[rows] == 0
    is_entry = np.zeros(len(from_zone), bool)
    is_entry[rows] = is_inside & np.diff(is_inside, prepend=False)
    return is_entry
