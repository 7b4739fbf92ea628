"""What the list of videos knows of each one without loading it."""

from collections import Counter
from typing import NamedTuple
from unicodedata import normalize

import numpy as np

from retracker.study.project.intervals import covered
from retracker.study.project.labelling import points_of
from retracker.study.project.points import Kind, point_names
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work
from retracker.study.project.store import share_detected, without_tracks

KeyframeRows = tuple[tuple[float, ...], ...]  # (point, t, x, y)


class WorkDone(NamedTuple):
    """What people have done to a video."""

    answers: Counter[int]  # for how many points each frame has a label
    keyframes: KeyframeRows = ()  # the labels through which the detector is to track it
    has_points: bool = False
    has_tracks: bool = False
    detected: float = 0.0  # the share of the chosen frames that have a detector's tracks
    result: str = ""  # the identity of the result that these came from
    is_clicked: bool = False  # some points were tracked without a detector
    is_finished: bool | None = None  # as ``is_finished`` says; None: its tracks are not loaded


UNUSED = WorkDone(Counter())


def work_done(session: Session, scheme: Scheme, detector_names: tuple[str, ...]) -> WorkDone:
    """Tell what has been done in a session, whose lock is held."""
    if not session.is_used:
        return UNUSED
    work = without_tracks(session).work
    points = points_of(work, scheme) if scheme.points else work.points
    answers = Counter(int(label.frame) for point in points.values() for label in point.answers)
    columns = {normalize("NFC", name): n for n, name in enumerate(point_names(detector_names))}
    keyframes = tuple(
        (float(columns[name]), float(t), x, y)
        for point in work.points.values()
        if (name := normalize("NFC", point.name)) in columns
        for t, x, y in point.labels
    )
    if session.is_loaded or session.stored is None:
        kinds = {point.kind for point in work.points.values() if point.has_track}
        detected, result = share_detected(work), session.result
    else:
        kinds = {Kind(entry["kind"]) for entry in session.stored.points if entry.get("tracks")}
        detected, result = session.stored.detected, session.stored.result
    if scheme.look_alike and len(scheme.animals) > 1 and detected < 1:  # labels are in any order at first
        first = min((t for _, t, _, _ in keyframes), default=0)
        keyframes = tuple(row for row in keyframes if row[1] == first)
    return WorkDone(
        answers,
        keyframes,
        has_points=bool(work.points),
        has_tracks=bool(kinds),
        detected=detected,
        result=result,
        is_clicked=Kind.TRACKED in kinds,
        is_finished=is_finished(work) if session.is_loaded else None,
    )


def is_finished(work: Work) -> bool:
    """Tell whether the clicked points are tracked from their first keyframes to the last chosen frame.

    One that is known before its first keyframe is tracked backward, and must reach the first chosen frame.
    Beside a detector's tracks they are only landmarks, and the detector's run says how far it has come.
    """
    if share_detected(work):
        return True
    points = [point for point in work.points.values() if point.kind is Kind.TRACKED]
    if not any(point.has_track for point in points):
        return False

    # Tracks from a file may have only every third frame.
    known = np.flatnonzero(np.any([point.track["known"] for point in points], axis=0))
    stride = np.gcd.reduce(np.diff(known))
    frames = np.arange(known[0] % stride, work.span.stop, stride)
    for point in points:
        is_open = point.is_open & ~covered(point.wrong, work.num_frames)
        first = point.anchors[0].t
        start = 0 if point.track["known"][:first].any() else first
        if is_open[frames[frames >= max(work.span.start, start)]].any():
            return False
    return True
