"""The questions of a review: doubtful stretches that have no answer, grouped by animal and frame."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np
import torch

from retracker.demo.files import tracked_result
from retracker.demo.points import Kind, Point
from retracker.demo.session import Session
from retracker.media.track_files import frame_numbers
from retracker.results import TrackResult
from retracker.results.review import DoubtfulStretch, doubtful_stretches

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


def share_unanswered(result: TrackResult, points: Mapping[int, Point]) -> float:
    """Find the share of the positions of a ``tracked_result`` that are doubtful and have no answer."""
    frames = np.asarray(frame_numbers(result))
    stretches = [one for one in _open_stretches(result, points) if one.other is None]
    starts = frames.searchsorted([one.first for one in stretches])
    stops = frames.searchsorted([one.last for one in stretches], side="right")
    return int((stops - starts).sum()) / max(1, result.visible.numel())


def _open_stretches(result: TrackResult, points: Mapping[int, Point]) -> list[DoubtfulStretch]:
    keys = list(points)
    stretches = [
        replace(
            stretch, point=keys[stretch.point], other=None if stretch.other is None else keys[stretch.other]
        )
        for stretch in doubtful_stretches(_before_hiding(result, list(points.values())))
    ]
    checked = _checked_frames(list(points.values()))
    return [one for one in stretches if not _is_answered(one, points, checked)]


def _before_hiding(result: TrackResult, points: Sequence[Point]) -> TrackResult:
    """Restore what detected points had where the user hid them, so that this splits no stretch."""
    visible, confidence = result.visible.clone(), result.confidence.clone()
    frames = np.asarray(frame_numbers(result), int)
    for n, point in enumerate(points):
        if point.occluded and point.kind is Kind.DETECTED:
            entries = point.track[frames]
            for first, last in point.wrong:
                entries["known"][(first <= frames) & (frames <= last)] = False
            visible[:, n] = torch.from_numpy(entries["visible"] & entries["known"])
            confidence[:, n] = torch.from_numpy(entries["confidence"] * entries["known"])
    return replace(result, visible=visible, confidence=confidence)


def _is_answered(
    stretch: DoubtfulStretch, points: Mapping[int, Point], checked: Mapping[str | None, set[int]]
) -> bool:
    """Tell whether its point was called hidden in a stretch, or both animals of a touch were checked."""
    point = points[stretch.point]
    if stretch.other is None:
        frames = set(point.occluded)
    else:
        frames = checked[point.individual] & checked[points[stretch.other].individual]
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
