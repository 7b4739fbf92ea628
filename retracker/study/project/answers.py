"""The answers of a review that move no point. Each is one edit, and is kept in the points themselves."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np

from retracker.detection.spreading import REACH
from retracker.results.review import APPROVED, DISMISSED, UNSURE
from retracker.study.errors import Conflict
from retracker.study.project.clips import SessionClip
from retracker.study.project.points import Anchor, Kind, Point, Predicted
from retracker.study.project.session import Session


def approve(session: Session, t: int, parts: Iterable[Sequence[int]]) -> None:
    """Label points where they are in frame ``t``, and settle their stretches: rows (key, first, last)."""
    approved = {}
    for key, first, last in parts:
        for frame in (t, first, last):
            session.clip.check_frame(frame)
        point = session.point(key)
        if not point.track["known"][t]:
            raise Conflict(f"point {point.name or key} is not tracked in frame {t}")
        approved[key] = _approved(point, _position(point, t, session.clip), range(first, last + 1))
    session.edit(points=session.points | approved)


def hide(session: Session, t: int, keys: Iterable[int], stretches: Mapping[int, range] | None = None) -> None:
    """Say that points cannot be seen in frame ``t``, nor near it in their doubtful ``stretches``."""
    session.clip.check_frame(t)
    hidden = {key: session.point(key).hidden_in(t) for key in keys}
    if any(point.kind is not session.points[key].kind for key, point in hidden.items()):
        raise Conflict("this is the point's only keyframe: place it in another frame first")
    for key, stretch in (stretches or {}).items():
        if t in stretch and stretch != range(t, t + 1) and hidden[key].kind is not Kind.FIXED:
            session.clip.check_frame(stretch[0])
            session.clip.check_frame(stretch[-1])
            hidden[key] = _dismissed(hidden[key], t, stretch)
    session.edit(points=session.points | hidden)


def approve_touch(session: Session, t: int, keys: Iterable[int]) -> None:
    """Say that the animals of these points are not mixed up in their touch around frame ``t``.

    The surest part of each gets a predicted keyframe, which changes no track and is never learnt.
    """
    session.clip.check_frame(t)
    marked = {}
    for animal in {session.point(key).individual for key in keys}:
        parts = [point for point in session.points.values() if point.individual == animal]
        free = [part for part in parts if part.kind is not Kind.FIXED and not _has_answer(part, t)]
        if free:
            surest = max(free, key=lambda part: part.track["confidence"][t])
            marked[surest.key] = _with_anchor(surest, Predicted(*_position(surest, t, session.clip)))
    session.edit(points=session.points | marked)


def _approved(point: Point, anchor: Anchor, stretch: range) -> Point:
    t = anchor.t
    is_rejected = t in point.occluded or any(first <= t <= last for first, last in point.wrong)
    is_shown = point.track["visible"][t] and not (point.track["stale"][t] or is_rejected)
    if point.kind is Kind.FIXED or (point.kind is Kind.TRACKED and not is_shown):
        return point.corrected(anchor)  # a point that was lost is tracked again from here
    labelled = point.corrected(anchor) if point.kind is Kind.DETECTED else _with_anchor(point, anchor)

    track = labelled.track.copy()
    frames = np.setdiff1d(np.array(stretch, int), [one.t for one in labelled.anchors])
    track["confidence"][frames] = np.where(track["visible"][frames], APPROVED, DISMISSED)
    track["confidence"][t] = 1
    track["stale"][t] = not is_shown  # the tracker must not move what the user has called right
    return replace(labelled, track=track, origin=object())


def _dismissed(point: Point, t: int, stretch: range) -> Point:
    """Hide a point in the frames of its stretch around ``t`` in which it is lost or unsure.

    Confident positions may be right, so the review asks about them. Only if that of frame ``t`` was one of
    them, and has proved wrong, do ``REACH`` of them on each side go with it.
    """
    track = point.track.copy()
    is_settled = track["confidence"] == np.float32(APPROVED)  # by a correction, since the question was asked
    is_settled[[anchor.t for anchor in point.anchors]] = True
    is_confident = track["visible"] & (track["confidence"] >= UNSURE)
    reach = REACH if is_confident[t] else 0
    frames = [t]
    for side in (np.arange(t - 1, stretch.start - 1, -1), np.arange(t + 1, stretch.stop)):
        is_reached = (is_confident[side].cumsum() <= reach) & (is_settled[side].cumsum() == 0)
        frames += side[is_reached].tolist()
    track["visible"][frames] = False
    track["confidence"][frames] = DISMISSED
    return replace(point, track=track, origin=object())


def _position(point: Point, t: int, clip: SessionClip) -> Anchor:
    return clip.anchor(t, *point.track["tracks"][t].clip(0, clip.size[::-1]).tolist())


def _has_answer(point: Point, t: int) -> bool:
    return t in point.occluded or any(anchor.t == t for anchor in point.anchors)


def _with_anchor(point: Point, anchor: Anchor) -> Point:
    """Add an anchor that lies on the track, so that nothing has to be tracked again."""
    others = [one for one in point.anchors if one.t != anchor.t]
    return replace(point, anchors=tuple(sorted([*others, anchor])), track=point.track.copy(), before=None)
