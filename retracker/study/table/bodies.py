"""What the names and the motion of an animal's points say of its body, if the setup does not state it."""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Float, Int
from scipy.sparse.csgraph import connected_components

from retracker.study.table import paths
from retracker.study.table.recordings import Recording

TAIL_BASE = re.compile(r"tail.?(base|root|start)|(base|root).{0,4}tail", re.IGNORECASE)
TAIL = re.compile("tail|caud|schwanz|staart|svans|queue|cola|coda|ogon|хвост|尾|꼬리", re.IGNORECASE)
BASE = re.compile("base|basis|root", re.IGNORECASE)
TIP = re.compile("tip|ende?|spitze|p[uo]nta?|bout", re.IGNORECASE)
BEYOND_BASE = re.compile(f"mid|distal|{TIP.pattern}", re.IGNORECASE)
NOSE = "nose|snout|beak|rostrum"
TRUNK = re.compile("spine|back|body", re.IGNORECASE)
# How the ends of a body are called, the likeliest first. Legs and wings may well be farther apart.
FRONTS = tuple(re.compile(name, re.IGNORECASE) for name in (f"^({NOSE})(.?tip)?$", NOSE, "head|mouth"))
REARS = (TAIL_BASE, *(re.compile(name, re.IGNORECASE) for name in ("abdomen|rump", "tail")))
MIN_STEM = 4  # letters, with which the names of a series of points begin

MAX_POSES = 500  # that are looked at
USUAL = [0.1, 0.9]  # quantiles; the positions beyond them may be wrong
ROAMING, STILL = 0.1, 0.05  # ranges: of a part by the frame, and of a landmark by that part
MAX_STRETCH = 2.5  # the longest distance of two parts by the shortest, as in an animal that rears
MAX_LEAD = 4  # the range of a part by that of its neighbour
# Points that travel less than this share of their distance keep it whether they are one body or not.
MIN_TRAVEL = 0.1
# Of the frame. If such points span more than the first, only those within the second are taken to be of one
# body, unless names tell its length.
WIDE, CLOSE = 0.25, 0.1
MAX_DETOUR = 1.25  # the way from one end of a body to the other over a part of its trunk, by the straight one
MIN_ABSENCE = 0.05  # of a video


class Body(NamedTuple):
    """The points that may not belong to a body."""

    landmarks: list[str]  # they stay in place while the animal roams, and so do not
    strays: list[str]  # nothing shows that they keep their distance from the rest, or they stay without it
    ends_without_tail: list[str]  # empty if its rear end is no tail's


class _Pairs(NamedTuple):
    """Of each two points, in the frames that show both. NaN if there are none."""

    nearest: Float[np.ndarray, "P P"]
    farthest: Float[np.ndarray, "P P"]
    ranges: Float[np.ndarray, "P P"]  # how far the point of the column travels


def body_in(recording: Recording) -> Body:
    """Judge the animal that is seen most, in the whole video: the trial may begin when its body appears."""
    tracks, setup = recording.tracks, recording.setup
    rows = slice(None, None, 1 + len(tracks.tracks) // MAX_POSES)
    places = replace(recording, rows=rows, setup=replace(setup, arena=None)).visible_places()
    is_seen = np.isfinite(places)
    bodies = [own for own in recording.animals.values() if len(own) > 1] or recording.animals.values()
    parts = max(bodies, key=lambda own: is_seen[:, list(own.values())].any(1).sum())
    names = np.array([name for name in recording.body_among(parts) if is_seen[:, parts[name]].any()])
    if len(names) < 2:
        return Body([], [], [])
    poses = places[:, [parts[name] for name in names]]

    is_landmark = is_stray = np.zeros(len(names), bool)
    if not setup.body_parts:
        frame_px = max(tracks.size) if tracks.size else np.nanmax([poses.real, poses.imag])
        assert tracks.times is not None
        times = tracks.times[rows].numpy()
        is_landmark, is_stray = _outsiders(poses, times, names, setup.body_ends, float(frame_px))
    is_body = ~(is_landmark | is_stray)
    ends = [] if setup.body_ends else _ends_without_tail(poses[:, is_body], names[is_body])
    return Body(names[is_landmark].tolist(), names[is_stray].tolist(), ends)


def ends_of(poses: paths.Poses, names: np.ndarray) -> Int[np.ndarray, " K"]:
    """Find the ends of a body by their names, or else by their distance. One point is both."""
    fronts, rears = (_named(names, kinds) for kinds in (FRONTS, REARS))
    return np.unique(paths.body_ends(poses, fronts | ~fronts.any(), rears | ~rears.any()))


def is_on_tail(names: np.ndarray, is_end: Bool[np.ndarray, " P"]) -> Bool[np.ndarray, " P"]:
    """The body of an animal ends where that is stated, or at the base of its tail."""
    is_last = is_end if is_end.any() else _named(names, [TAIL_BASE])
    return _named(names, REARS[-1:]) & ~is_last & is_last.any()


def _named(names: np.ndarray, kinds: Sequence[re.Pattern[str]]) -> Bool[np.ndarray, " P"]:
    """Select the parts of the first kind that there is."""
    selections = (np.array([bool(kind.search(name)) for name in names], bool) for kind in kinds)
    return next((chosen for chosen in selections if chosen.any()), np.zeros(len(names), bool))


def _called(names: np.ndarray, kinds: Sequence[re.Pattern[str]]) -> Bool[np.ndarray, " P"]:
    """Select the parts of all these kinds."""
    return np.any([_named(names, [kind]) for kind in kinds], axis=0)


def _pairs(poses: paths.Poses) -> _Pairs:
    rows = []
    for part in poses.T:
        beside = np.where(np.isfinite(poses + part[:, None]), poses, complex(np.nan, np.nan))
        width, height = (np.ptp(paths.quantiles(axis, USUAL), axis=0) for axis in (beside.real, beside.imag))
        rows.append([*paths.quantiles(abs(beside - part[:, None]), USUAL), np.hypot(width, height)])
    return _Pairs(*np.swapaxes(rows, 0, 1))


def _outsiders(
    poses: paths.Poses,
    times: Float[np.ndarray, " T"],
    names: np.ndarray,
    ends: Sequence[str],
    frame_px: float,
) -> tuple[Bool[np.ndarray, " P"], Bool[np.ndarray, " P"]]:
    """Find the landmarks and the strays."""
    pairs = _pairs(poses)
    ranges = pairs.ranges
    is_still = ((ranges.T > ROAMING * frame_px) & (ranges < STILL * ranges.T)).any(0)
    is_end = np.isin(names, ends) if ends else _named_ends(pairs, names, is_still)
    is_anchor = is_end if is_end.any() else _resting_body(pairs, names, is_still, frame_px)
    is_landmark = is_still & ~is_anchor

    length = np.nan_to_num(pairs.farthest[np.ix_(is_end, is_end)]).max(initial=0)
    least, most = np.minimum(ranges, ranges.T), np.maximum(ranges, ranges.T)
    is_apart = pairs.farthest > MAX_STRETCH * pairs.nearest + paths.MIN_DISTANCE_PX
    is_apart |= most > MAX_LEAD * least + paths.MIN_DISTANCE_PX
    is_wide = np.nanmax(pairs.nearest) > WIDE * frame_px
    is_far = pairs.nearest > (length or (CLOSE if is_wide else WIDE) * frame_px)
    is_apart |= is_far & (least < MIN_TRAVEL * pairs.nearest)
    is_linked = ~is_apart & np.isfinite(ranges) & np.outer(~is_landmark, ~is_landmark)
    _, groups = connected_components(is_linked, directed=False)

    busiest = np.bincount(groups, ranges.diagonal() * ~is_landmark).argmax()
    is_body = np.isin(groups, groups[is_anchor] if is_anchor.any() else busiest)
    is_body &= ~_left_behind(pairs, np.isfinite(poses) & is_body, times, is_end) | _named(names, [TAIL])
    return is_landmark, ~is_body & ~is_landmark


def _named_ends(pairs: _Pairs, names: np.ndarray, is_still: Bool[np.ndarray, " P"]) -> Bool[np.ndarray, " P"]:
    """Select the points that are called the front and the rear of a body, if there are both."""
    # A port for nose pokes is no nose, but a mouse that freezes beside a robot is still the animal.
    for candidates in (np.where(is_still, "", names), names):
        fronts, rears = _called(candidates, FRONTS), _named(candidates, REARS)
        if fronts.any() and rears.any():
            lengths = np.fmin.reduce(pairs.farthest[rears])
            is_far = lengths > MAX_STRETCH * np.fmin.reduce(lengths[fronts])
            return _named(np.where(is_far, "", candidates), FRONTS) | rears
    return np.zeros(len(names), bool)


def _resting_body(
    pairs: _Pairs, names: np.ndarray, is_still: Bool[np.ndarray, " P"], frame_px: float
) -> Bool[np.ndarray, " P"]:
    """Select still points that look more like an animal, by a name or their shape, than those that roam."""
    is_chosen = np.zeros(len(names), bool)
    if _called(names[~is_still], FRONTS + REARS).any():
        return is_chosen
    is_near = (pairs.nearest < WIDE * frame_px) & np.outer(is_still, is_still)
    _, groups = connected_components(is_near, directed=False)
    for group in np.unique(groups[is_still]):
        is_own = groups == group
        has_end = any(kind.fullmatch(name) for kind in FRONTS + REARS for name in names[is_own])
        is_trunk = is_own.sum() > 2 and (is_near & _between(pairs, is_own))[np.ix_(is_own, is_own)].all()
        if has_end:
            return is_own
        if is_trunk and (~is_still).sum() == 1:
            is_chosen = is_own
    return is_chosen


def _left_behind(
    pairs: _Pairs,
    is_seen: Bool[np.ndarray, "T P"],
    times: Float[np.ndarray, " T"],
    is_end: Bool[np.ndarray, " P"],
) -> Bool[np.ndarray, " P"]:
    """Select the points beside a body that never travel, and are seen for long while the body is not."""
    is_body = is_seen.any(0)
    is_absent = ~is_seen[:, is_end].any(1) if is_end.any() else 2 * is_seen.sum(1) < is_body.sum()
    is_absent = paths.lasting(is_absent, np.append(times, times[-1]), paths.MAX_GAP_S)
    stays = is_seen[is_absent].sum(0) > MIN_ABSENCE * len(times)
    is_rest = is_body & ~stays
    if is_rest.sum() < 2:
        return np.zeros_like(stays)
    length = np.nan_to_num(pairs.nearest[np.ix_(is_rest, is_rest)]).max()
    is_still = pairs.ranges.diagonal() < MIN_TRAVEL * length + paths.MIN_DISTANCE_PX
    return stays & is_still & ~_between(pairs, is_rest)


def _between(pairs: _Pairs, is_body: Bool[np.ndarray, " P"]) -> Bool[np.ndarray, " P"]:
    """Select the points that lie on the trunk between the two most distant parts of a body."""
    lengths = np.nan_to_num(pairs.nearest) * np.outer(is_body, is_body)
    front, rear = np.unravel_index(lengths.argmax(), lengths.shape)
    return pairs.nearest[front] + pairs.nearest[rear] <= MAX_DETOUR * lengths[front, rear]


def _ends_without_tail(poses: paths.Poses, names: np.ndarray) -> list[str]:
    """Find where a body would end if its last points were a tail, as a rat's is, and a fish's is not."""
    if len(names) < 3 or _named(names, REARS[:-1]).any():
        return []
    ends = ends_of(poses, names).tolist()
    for front, rear in (ends, ends[::-1]) if len(ends) == 2 else ():
        if _says_tail(names[front]) or _called(names, FRONTS)[rear]:
            continue
        lengths = paths.quantiles(abs(poses - poses[:, front, None]), [0.5])[0]
        between = [n for n in np.argsort(lengths) if 0 < lengths[n] < lengths[rear]]
        outward = names[[front, *between, rear]].tolist()
        base = _start_of_tail(outward)
        # People call the base of a tail "tail". Before a later point, there must be more left than a head.
        is_beyond = base < len(outward) and _says_tail(outward[base]) and BEYOND_BASE.search(outward[base])
        if is_beyond and base > 1 and (len(names) > 3 or re.search(NOSE, outward[0], re.IGNORECASE)):
            base -= 1
        if base < len(outward) - 1:
            return [outward[0], outward[base]]
    return []


def _says_tail(name: str) -> bool:
    """A tip that is not said to be that of anything else is that of a tail."""
    return bool(TAIL.search(name) or TIP.fullmatch(name))


def _start_of_tail(outward: list[str]) -> int:
    """Find the first point that may be of a tail, among the names from front to rear. Else their number."""
    last = outward[-1]
    has_tip = _says_tail(last)
    for n, name in enumerate(outward[1:], 1):
        if TAIL.search(name) or (has_tip and BASE.fullmatch(name)):
            return n
    if has_tip:
        return len(outward) - 1

    # A series of names at the rear may be a tail in any language.
    stems = [re.sub(r"\d+", "", name).casefold()[:MIN_STEM] for name in outward]
    first = stems.index(stems[-1], 1)
    is_series = first > 1 and len(set(stems[first:])) == 1 and not TRUNK.search(last)
    return first if is_series else len(outward)
