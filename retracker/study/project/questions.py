"""The questions of a review: doubtful stretches that have no answer, grouped by animal and frame."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from retracker.results import TrackResult
from retracker.results.review import DoubtfulStretch, doubtful_stretches
from retracker.study.project.points import Kind, Point
from retracker.study.project.session import Session
from retracker.study.project.session_results import tracked_result

# Stretches that are asked about in the ``best_frame`` of the first. Their points are keys, not columns.
Question = list[DoubtfulStretch]


def open_questions(session: Session) -> list[Question]:
    """List the questions about the chosen frames, those with the most expected errors first."""
    with session.lock:
        if not (points := session.points):
            return []
        result = tracked_result(session)
    questions = _grouped(_open_stretches(result, points), points)
    return sorted(questions, key=lambda question: -sum(part.expected_errors for part in question))


def _open_stretches(result: TrackResult, points: Mapping[int, Point]) -> list[DoubtfulStretch]:
    keys = list(points)
    stretches = [
        replace(
            stretch, point=keys[stretch.point], other=None if stretch.other is None else keys[stretch.other]
        )
        for stretch in doubtful_stretches(result)
    ]
    checked = _checked_frames(list(points.values()))
    return [one for one in stretches if not _is_checked_touch(one, points, checked)]


def _is_checked_touch(
    stretch: DoubtfulStretch, points: Mapping[int, Point], checked: Mapping[str | None, set[int]]
) -> bool:
    """Tell whether a stretch is a touch in which both animals were checked."""
    if stretch.other is None:
        return False
    frames = checked[points[stretch.point].individual] & checked[points[stretch.other].individual]
    return any(stretch.first <= t <= stretch.last for t in frames)


def _checked_frames(points: Sequence[Point]) -> dict[str | None, set[int]]:
    """Find the frames in which each animal has the mark of ``approve_touch``, or no part left to bear it."""
    checked = {}
    for animal in {point.individual for point in points}:
        parts = [point for point in points if point.individual == animal]
        marked = {anchor.t for part in parts for anchor in part.predicted}
        answered = [{anchor.t for anchor in part.anchors}.union(part.occluded) for part in parts]
        checked[animal] = marked | set.intersection(*answered)
    return checked


def _grouped(stretches: Sequence[DoubtfulStretch], points: Mapping[int, Point]) -> list[Question]:
    """Add each stretch of a detected part to the first question about its animal that is asked within it."""
    questions: list[Question] = []
    asked: dict[str | None, dict[int, int]] = {}  # by animal and frame, the index of a question
    for stretch in stretches:
        point = points[stretch.point]
        is_part = point.kind is Kind.DETECTED and stretch.other is None
        by_frame = asked.setdefault(point.individual, {}) if is_part else {}
        frames = by_frame.keys() & range(stretch.first, stretch.last + 1) if by_frame else ()
        if frames:
            questions[min(by_frame[t] for t in frames)].append(stretch)
        else:
            by_frame[stretch.best_frame] = len(questions)
            questions.append([stretch])
    return questions
