"""What an export of a video's tracks lacks, in words."""

from collections import defaultdict

import numpy as np
from jaxtyping import Bool

from retracker.media.labels.records import listed
from retracker.study.project.points import Kind, Point
from retracker.study.project.session import Session

TRACKING = "The video was still being tracked"
NO_TRACK = "Not tracked at all"
NOT_UPDATED = "Corrections have not reached the frames around them"


def missing_tracks(session: Session) -> list[str]:
    """Say what has yet to be tracked in the chosen frames.

    A clicked point begins at its first keyframe, and a detector may miss a part or not have learnt it.
    None of these is a lack.
    """
    names: dict[str, list[str]] = defaultdict(list)  # of the points, by what they lack
    with session.lock:
        span = session.work.span
        rows = slice(span.start, span.stop)
        detected = [point.track["known"][rows] for point in session.detected_points() if point.has_track]
        is_detected = np.any(detected, axis=0)
        unlearnt = unlearnt_points(session)
        for point in (point for key, point in session.points.items() if key not in unlearnt):
            is_known = is_detected if point.kind is Kind.DETECTED else point.track["known"][rows]
            if lack := _lack_of(point, span, is_known):
                names[lack].append(point.name or f"#{point.key}")
        return [TRACKING] * session.job.active + [f"{lack}: {listed(own)}" for lack, own in names.items()]


def unlearnt_points(session: Session) -> set[int]:
    """Find the keys of the labelled parts to which a detector has given no track, as it has to others."""
    with session.lock:
        untracked = {point.key for point in session.detected_points() if not point.has_track}
        return untracked if session.is_detected else set()


def _lack_of(point: Point, span: range, is_known: Bool[np.ndarray, " T"]) -> str:
    track = point.track[span.start : span.stop]
    is_labelled = np.isin(np.arange(span.start, span.stop), [anchor.t for anchor in point.anchors])
    if not (track["known"] & ~is_labelled).any():
        return "" if is_labelled.all() else NO_TRACK
    start = max(span.start, point.anchors[0].t) if point.kind is Kind.TRACKED else span.start
    unknown = start + np.flatnonzero(~is_known[start - span.start :])
    if len(unknown) == 1:
        return f"Not tracked in frame {unknown[0]}"
    if len(unknown):
        return f"Not tracked in {len(unknown)} of the frames from {unknown[0]} to {unknown[-1]}"
    return NOT_UPDATED if track["stale"].any() else ""
