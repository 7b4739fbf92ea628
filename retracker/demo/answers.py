"""The answers of a review that move no point. Each is one edit."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np

from retracker.detection.spreading import REACH
from retracker.results.review import UNSURE
from retracker.study.errors import Conflict
from retracker.study.project.clips import SessionClip
from retracker.study.project.intervals import Interval
from retracker.study.project.points import Anchor, Kind, Point, Predicted, placed_entry
from retracker.study.project.questions import up_to_jumps
from retracker.study.project.session import Session


def approve(session: Session, t: int, parts: Iterable[Sequence[int]]) -> None:
    """Label points where they are in frame ``t``, and settle their stretches up to the nearest jumps.

    The ``parts`` are rows (key, first, last).
    """
    approved = {}
    for key, first, last in parts:
        for frame in (t, first, last):
            session.clip.check_frame(frame)
        point = session.point(key)
        if not point.shown["known"][t]:
            raise Conflict(f"point {point.name or key} is not tracked in frame {t}")
        stretch = up_to_jumps(point, t, range(first, last + 1), session.clip.size)
        approved[key] = _approved(point, _position(point, t, session.clip), stretch)
    session.edit(points=session.points | approved)


def hide(session: Session, t: int, keys: Iterable[int], stretches: Mapping[int, range] | None = None) -> None:
    """Say that points cannot be seen in frame ``t``, nor near it in their doubtful ``stretches``.

    A clicked point goes with its only keyframe, unless it has other answers that a detector can learn.
    """
    session.clip.check_frame(t)
    points = dict(session.points)
    for key in keys:
        point, stretch = session.point(key), (stretches or {}).get(key, range(0))
        points[key] = point.hidden_in(t)
        if points[key].kind is not point.kind and not (point.name and point.occluded):
            del points[key]
        elif t in stretch and stretch != range(t, t + 1) and point.kind is not Kind.FIXED:
            session.clip.check_frame(stretch[0])
            session.clip.check_frame(stretch[-1])
            answered = points[key].answered.with_hidden(_hidden_around(points[key], t, stretch))
            points[key] = replace(points[key], answered=answered)
    session.edit(points=points)


def approve_touch(session: Session, t: int, keys: Iterable[int]) -> None:
    """Say that the animals of these points are not mixed up in their touch around frame ``t``.

    The surest part of each gets a predicted anchor, which changes no track and is never learnt.
    """
    session.clip.check_frame(t)
    marked = {}
    for animal in {session.point(key).individual for key in keys}:
        parts = [point for point in session.points.values() if point.individual == animal]
        free = [part for part in parts if part.kind is not Kind.FIXED and not _has_answer(part, t)]
        if free:
            surest = max(free, key=lambda part: part.shown["confidence"][t])
            marked[surest.key] = _with_anchor(surest, Predicted(*_position(surest, t, session.clip)))
    session.edit(points=session.points | marked)


def _approved(point: Point, anchor: Anchor, stretch: range) -> Point:
    t, shown = anchor.t, point.shown
    is_rejected = t in point.occluded or any(first <= t <= last for first, last in point.wrong)
    is_shown = shown["visible"][t] and not (shown["stale"][t] or is_rejected)
    if point.kind is Kind.FIXED or (point.kind is Kind.TRACKED and not is_shown):
        return point.corrected(anchor)  # a point that was lost is tracked again from here
    labelled = point.corrected(anchor) if point.kind is Kind.DETECTED else _with_anchor(point, anchor)
    # The tracker must not move what the user has called right.
    labelled.track[t] = placed_entry(anchor.x, anchor.y, is_stale=not is_shown)
    if not stretch or stretch == range(t, t + 1):
        return labelled
    answered = labelled.answered.with_right([Interval(stretch[0], stretch[-1], t)], shown)
    return replace(labelled, answered=answered)


def _hidden_around(point: Point, t: int, stretch: range) -> Interval:
    """Find the frames of a stretch around ``t`` in which a point is lost or unsure.

    Confident positions may be right, so the review asks about them. Only if that of frame ``t`` was one of
    them, and has proved wrong, do ``REACH`` of them on each side go with it.
    """
    shown = point.shown
    is_settled = shown["settled"] & shown["visible"]  # by a correction, since the question was asked
    is_settled[[anchor.t for anchor in point.anchors]] = True
    is_confident = shown["visible"] & (shown["confidence"] >= UNSURE)
    reach = REACH if is_confident[t] else 0
    num_before, num_after = (
        int(((is_confident[side].cumsum() <= reach) & (is_settled[side].cumsum() == 0)).sum())
        for side in (np.arange(t - 1, stretch.start - 1, -1), np.arange(t + 1, stretch.stop))
    )
    return Interval(t - num_before, t + num_after, t)


def _position(point: Point, t: int, clip: SessionClip) -> Anchor:
    return clip.anchor(t, *point.shown["tracks"][t].clip(0, clip.size[::-1]).tolist())


def _has_answer(point: Point, t: int) -> bool:
    return t in point.occluded or any(anchor.t == t for anchor in point.anchors)


def _with_anchor(point: Point, anchor: Anchor) -> Point:
    """Add an anchor that lies on the track, so that nothing has to be tracked again."""
    others = [one for one in point.anchors if one.t != anchor.t]
    return replace(point, anchors=tuple(sorted([*others, anchor])), track=point.track.copy(), before=None)
