"""What the list of videos knows of each one without loading it: its labels, and the state of its tracks."""

from collections import Counter
from enum import StrEnum
from typing import NamedTuple
from unicodedata import normalize

from retracker.demo.batch import KeyframeRows
from retracker.demo.files import tracked_result
from retracker.demo.labelling import points_of
from retracker.demo.points import Kind, point_names
from retracker.demo.questions import share_unanswered
from retracker.demo.results import Result, Results
from retracker.demo.scheme import Scheme
from retracker.demo.session import Session
from retracker.demo.store import share_detected, without_tracks


class State(StrEnum):
    """How far a detector has come with a video."""

    UNTRACKED = "untracked"
    PARTLY = "partly"
    DONE = "done"
    CORRECTED = "corrected"  # its result on disk lacks later labels
    OUTDATED = "outdated"  # of another detector, other options, or an earlier file of the video
    IN_APP = "in_app"  # it has whole tracks, but no result on disk
    CHECKING = "checking"  # the video is being compared with its result


class Summary(NamedTuple):
    """What people have done to a video."""

    answers: Counter[int]  # for how many points each frame has a label
    keyframes: KeyframeRows = ()  # the labels of the detector's points
    has_points: bool = False
    has_tracks: bool = False
    detected: float = 0.0  # the share of the chosen frames that have a detector's tracks
    result: str = ""  # the identity of the result that these came from
    unfamiliar: str = ""  # how the video differs, if the detector was applied to it without the batch
    has_marks: bool = False  # exchanges, or wrong or hidden frames, which no result of the batch holds
    is_clicked: bool = False  # some points were tracked without a detector


def summary_of(session: Session, scheme: Scheme, detector_names: tuple[str, ...]) -> Summary:
    """Summarise a session, whose lock is held."""
    if not session.is_used:
        return Summary(Counter())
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
        kinds = {Kind(entry["kind"]) for entry in session.stored["points"] if entry.get("tracks")}
        detected, result = session.stored.get("detected", 0.0), session.stored.get("result", "")
    return Summary(
        answers,
        keyframes,
        has_points=bool(work.points),
        has_tracks=bool(kinds),
        detected=detected,
        result=result,
        unfamiliar=work.detection.unfamiliar if work.detection else "",
        has_marks=bool(work.exchanges)
        or any(point.wrong or point.occluded for point in work.points.values()),
        is_clicked=Kind.TRACKED in kinds,
    )


def state_of(session: Session, summary: Summary, results: Results, deadline: float | None = None) -> State:
    """Compare a video's result with the one that the batch would write."""
    video = session.video.path
    result = results.of(video)
    try:
        run = results.run_of(video, summary.keyframes, deadline) if result or results.journals else None
    except TimeoutError:
        return State.CHECKING

    if result is not None and summary.result == result.identity and summary.detected < 1:
        return State.PARTLY if summary.detected else State.UNTRACKED  # as when its points were removed
    if result is None or not result.contents.is_finished:
        if summary.detected == 1 or summary.is_clicked:
            return State.IN_APP
        return State.PARTLY if result or summary.detected or run in results.journals else State.UNTRACKED
    if run in (None, result.contents.run):
        return State.DONE
    if results.run_of(video, (), None) != result.origin:
        return State.OUTDATED
    return State.CORRECTED if summary.has_points else State.DONE  # else the command had the corrections


def share_doubtful(session: Session, result: Result | None) -> float | None:
    """Find the share of doubtful positions in a video's reviewed tracks, or else in its result."""
    _measure_doubt(session)
    about = session.stored or {}
    if result is None:
        return about.get("doubtful")
    outlasts_result = about.get("detected") == 1 and about.get("result", "").startswith(result.origin)
    if "doubtful" in about and (session.is_loaded or outlasts_result):
        return about["doubtful"]
    return result.contents.doubtful


def _measure_doubt(session: Session) -> None:
    """Add the share to a loaded session's description. Saving leaves it out, as answers would wait."""
    about = session.stored
    if about is None or "doubtful" in about or not about.get("detected"):
        return
    with session.lock:
        if not (session.is_loaded and session.is_stored and session.is_detected):
            return
        tracks, points = tracked_result(session), session.points
    share = share_unanswered(tracks, points)
    with session.lock:
        if session.stored is about:
            session.stored = about | {"doubtful": share}
