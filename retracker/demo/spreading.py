"""Spreading the labels of detected points into the finished tracks around them, without their detector."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
from jaxtyping import Bool, Complex
from torch import nn

from retracker.detection.body import Size, as_complex, as_xy
from retracker.detection.keyframes import Offers, corrected, credible, offers
from retracker.detection.spreading import REACH, spread
from retracker.media.agreement import same_place_px
from retracker.media.settled import APPROVED
from retracker.media.sources import VideoFile
from retracker.results.review import UNSURE
from retracker.study.project.clips import SessionClip
from retracker.study.project.points import Anchor, Point
from retracker.study.project.session import Session
from retracker.tracking.reading import Excerpt

UNKNOWN = np.nan, np.nan  # as after a restart: the label may then have corrected any error


def waiting_points(session: Session) -> list[Point]:
    """List the detected points that have a label to spread."""
    with session.lock:
        return [one for one in session.detected_points() if one.has_track and one.track["stale"].any()]


def spread_next(session: Session, net: nn.Module) -> bool:
    """Spread the stale labels of one frame, and tell whether there were any.

    The session is not locked while the tracker runs. A point whose labels change meanwhile stays stale.
    """
    if not (waiting := waiting_points(session)):
        return False
    clip = session.clip
    t = min(int(point.track["stale"].argmax()) for point in waiting)
    frames = range(max(0, t - REACH), min(clip.num_frames, t + REACH + 1))
    labels = {point.key: _labels_in(point, frames) for point in waiting if point.track["stale"][t]}
    offered = _offers(net, clip, frames, list(labels.values()))

    with session.lock:
        points = {point.key: point for point in session.detected_points()}
        session.amend(
            _with_offers(points[key], t, frames, own, clip.size)
            for key, own in zip(labels, offered, strict=True)
            if key in points
            and points[key].track["stale"][t]
            and _labels_in(points[key], frames) == labels[key]
        )
    return True


def _labels_in(point: Point, frames: range) -> list[Anchor]:
    return [label for label in point.labels if label.t in frames]


def _offers(net: nn.Module, clip: SessionClip, frames: range, labels: Sequence[list[Anchor]]) -> list[Offers]:
    """Track the labels of each point through some frames."""
    given: dict[int, np.ndarray] = {}
    for n, own in enumerate(labels):
        for t, x, y in own:
            given.setdefault(t - frames.start, np.full(len(labels), np.nan + 0j))[n] = complex(x, y)
    spreads = [spread(net, Excerpt(VideoFile(clip.path), frames), range(len(frames)), given)] if given else []
    offered = offers(given, spreads, (len(frames), 1, len(labels)), REACH)
    return [Offers(*(values[..., [n]] for values in offered)) for n in range(len(labels))]


def _with_offers(point: Point, t: int, frames: range, offered: Offers, size: Size) -> Point:
    """Correct a point's track in the frames around its label of frame ``t``, as far as it is shown wrong."""
    track, shown = point.track.copy(), point.shown
    track["stale"][t] = False
    before = as_complex(shown["tracks"])
    before[t] = complex(*point.replaced.get(t, UNKNOWN))
    rows = np.s_[frames.start : frames.stop, None, None]  # T A P
    found = before[rows], shown["confidence"][rows]
    (positions, _), settled = corrected(found, credible(offered, found, size), size)

    answered = [*point.occluded, *(anchor.t for anchor in point.anchors)]
    is_free = track["known"][rows] & ~np.isin(np.array(frames), answered)[:, None, None]
    changes = is_free & settled
    near = track[rows]  # a view
    near["tracks"][changes] = as_xy(positions)[changes]
    near["confidence"][changes] = APPROVED
    near["visible"][changes] = near["settled"][changes] = True

    point = replace(point, track=track, detected=point.unlabelled)
    shown = point.shown
    is_refuted = _continues_error(before, as_complex(shown["tracks"]), size)
    is_refuted &= shown["visible"] & ~shown["settled"]
    is_refuted[answered] = False
    track["confidence"][is_refuted] = track["confidence"][is_refuted].clip(max=UNSURE / 2)
    return point


def _continues_error(
    before: Complex[np.ndarray, " T"], after: Complex[np.ndarray, " T"], size: Size
) -> Bool[np.ndarray, " T"]:
    """Mark the positions next to a corrected one that lie where it was, rather than where it is.

    The list takes no step from a corrected position for a jump, so it would miss the rest of the error.
    """
    shift = abs(after - before)
    continues = np.zeros(len(before), bool)
    for own, neighbour in ((np.s_[1:], np.s_[:-1]), (np.s_[:-1], np.s_[1:])):
        is_left_behind = abs(after[own] - before[neighbour]) < shift[neighbour] / 2
        continues[own] |= is_left_behind & (shift[neighbour] > same_place_px(size))
    return continues
