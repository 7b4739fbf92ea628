"""What the list of videos knows of each one without loading it."""

from collections import Counter
from typing import NamedTuple
from unicodedata import normalize

from retracker.study.project.labelling import points_of
from retracker.study.project.points import Kind, point_names
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session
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
    )
