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
TIP = re.compile("tip|end|spitze|punt|bout", re.IGNORECASE)
TRUNK = re.compile("spine|back|body", re.IGNORECASE)
# How the ends of a body are called, the likeliest first. Legs and wings may well be farther apart.
FRONTS = tuple(re.compile(name, re.IGNORECASE) for name in ("nose|snout|beak|rostrum", "head|mouth"))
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


class Body(NamedTuple):
    """The points that may not belong to a body."""

    landmarks: list[str]  # they stay in place while the animal roams, and so do not
    strays: list[str]  # they do not keep their distance from the rest, or nothing shows that they would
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
    parts = max(recording.animals.values(), key=lambda own: is_seen[:, list(own.values())].any(1).sum())
    names = np.array([name for name in recording.body_among(parts) if is_seen[:, parts[name]].any()])
    if len(names) < 2:
        return Body([], [], [])
    poses = places[:, [parts[name] for name in names]]

    is_landmark = is_stray = np.zeros(len(names), bool)
    if not setup.body_parts:
        frame_px = max(tracks.size) if tracks.size else np.nanmax([poses.real, poses.imag])
        is_landmark, is_stray = _outsiders(_pairs(poses), names, setup.body_ends, float(frame_px))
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


def _pairs(poses: paths.Poses) -> _Pairs:
    rows = []
    for part in poses.T:
        beside = np.where(np.isfinite(poses + part[:, None]), poses, complex(np.nan, np.nan))
        width, height = (np.ptp(paths.quantiles(axis, USUAL), axis=0) for axis in (beside.real, beside.imag))
        rows.append([*paths.quantiles(abs(beside - part[:, None]), USUAL), np.hypot(width, height)])
    return _Pairs(*np.swapaxes(rows, 0, 1))


def _outsiders(
    pairs: _Pairs, names: np.ndarray, ends: Sequence[str], frame_px: float
) -> tuple[Bool[np.ndarray, " P"], Bool[np.ndarray, " P"]]:
    """Find the landmarks and the strays."""
    ranges = pairs.ranges
    is_landmark = ((ranges.T > ROAMING * frame_px) & (ranges < STILL * ranges.T)).any(0)
    is_end = np.isin(names, ends)
    # A port for nose pokes is no nose, but a mouse that freezes beside a robot is still the animal.
    for is_candidate in (~is_landmark, np.ones_like(is_landmark)):
        fronts, rears = (_named(np.where(is_candidate, names, ""), kinds) for kinds in (FRONTS, REARS))
        if not is_end.any() and fronts.any() and rears.any():
            is_end = fronts | rears
    is_landmark &= ~is_end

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
    is_body = np.isin(groups, groups[is_end] if is_end.any() else busiest)
    return is_landmark, ~is_body & ~is_landmark


def _ends_without_tail(poses: paths.Poses, names: np.ndarray) -> list[str]:
    """Find where a body would end if its last points were a tail, as a rat's is, and a fish's is not."""
    if len(names) < 3 or _named(names, REARS[:-1]).any():
        return []
    ends = ends_of(poses, names).tolist()
    for front, rear in (ends, ends[::-1]) if len(ends) == 2 else ():
        lengths = paths.quantiles(abs(poses - poses[:, front, None]), [0.5])[0]
        inward = [name for name in names[np.argsort(-lengths)] if name != names[front]]
        tail = [name for name in inward if _is_one_tail(name, names[rear])]
        if 1 < len(tail) < len(inward) + bool(TAIL.search(names[rear])) and tail == inward[: len(tail)]:
            return [str(names[front]), str(tail[-1])]
        # People call the base of a tail "tail". Without a lone tip, there must be more left than a head.
        is_tip = tail == inward[:1] and TAIL.search(names[rear]) and TIP.search(names[rear])
        if is_tip and (len(names) > 3 or FRONTS[0].search(names[front])):
            return [str(names[front]), str(inward[1])]
    return []


def _is_one_tail(name: str, last: str) -> bool:
    """Tell whether two points are called a tail, or are of one series that may be one in any language."""
    if TAIL.search(last):
        return bool(TAIL.search(name))
    stems = [re.sub(r"\d+", "", one).casefold()[:MIN_STEM] for one in (name, last)]
    return not TRUNK.search(last) and stems[0] == stems[1]
