"""The questions of a review: doubtful stretches that have no answer, grouped by animal and frame."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np
from jaxtyping import Shaped

from retracker.media.agreement import same_place_px
from retracker.results import TrackResult
from retracker.results.review import DoubtfulStretch, Why, doubtful_stretches, swerves
from retracker.study.project.intervals import covered
from retracker.study.project.points import Kind, Point, Predicted
from retracker.study.project.session import Session
from retracker.study.project.session_results import tracked_result

# Stretches that are asked about in the ``best_frame`` of the first. Their points are keys, not columns.
Question = list[DoubtfulStretch]

EITHER_SIDE = 0.5  # the errors that are expected beside a jump


def open_questions(session: Session) -> list[Question]:
    """List the questions about the chosen frames, those with the most expected errors first."""
    with session.lock:
        if not (points := session.points):
            return []
        result, size, span = tracked_result(session), session.clip.size, session.work.span
    stretches = _with_jumps(_open_stretches(result, points), points, size, span)
    questions = _grouped(stretches, points)
    return sorted(questions, key=lambda question: -sum(part.expected_errors for part in question))


def up_to_jumps(point: Point, t: int, stretch: range, size: tuple[int, int]) -> range:
    """Cut a stretch to the frames that no jump parts from frame ``t``, for which alone it can speak."""
    jumps = _jumps(point.shown, size)
    start = max([stretch.start, *(frame for frame in jumps if frame <= t)])
    return range(start, min([stretch.stop, *(frame for frame in jumps if frame > t)]))


def _jumps(track: Shaped[np.ndarray, " T"], size: tuple[int, int]) -> list[int]:
    """List the frames at which a visible point arrives by a jump."""
    is_seen = track["known"] & track["visible"] & ~track["stale"]
    is_jump = swerves(track["tracks"], same_place_px(size)) & is_seen
    is_jump[1:] &= is_seen[:-1]
    is_jump[2:] &= track["known"][:-2]  # else its speed is not known
    return np.flatnonzero(is_jump).tolist()


def _with_jumps(
    stretches: Sequence[DoubtfulStretch], points: Mapping[int, Point], size: tuple[int, int], span: range
) -> list[DoubtfulStretch]:
    """Ask about a jump where the point lands. If that is right, ask about its other side, too."""
    of_points: dict[int, list[DoubtfulStretch]] = {key: [] for key in points}
    for stretch in stretches:
        if stretch.other is None:
            of_points[stretch.point].append(stretch)
    landings: dict[DoubtfulStretch, int] = {}
    other_sides = []
    for key, own in of_points.items():
        jumping = [one for one in own if one.why is Why.JUMP]
        jumps = _jumps(points[key].shown, size) if jumping else []
        landings |= {
            one: next((t for t in jumps if one.first <= t <= one.last), one.best_frame) for one in jumping
        }
        frames = _unanswered_sides(points[key], size, [(one.first, one.last) for one in own])
        other_sides += [DoubtfulStretch(key, t, t, Why.JUMP, t, EITHER_SIDE) for t in frames if t in span]
    return [
        replace(one, best_frame=landings[one]) if one in landings else one for one in stretches
    ] + other_sides


def _unanswered_sides(point: Point, size: tuple[int, int], asked: Sequence[tuple[int, int]]) -> list[int]:
    """Find the frames that a jump parts from one that was called right. A correction makes no such jump."""
    shown = point.shown
    is_right = shown["settled"].copy()
    is_right[[anchor.t for anchor in point.anchors if not isinstance(anchor, Predicted)]] = True
    jumps = [t for t in _jumps(shown, size) if is_right[t - 1] != is_right[t]]
    if not jumps:
        return []
    is_closed = covered([*asked, *point.wrong, *((t, t) for t in point.occluded)], len(shown))
    sides = {t - 1 if is_right[t] else t for t in set(jumps).intersection(_jumps(point.unlabelled, size))}
    return sorted(t for t in sides if not is_closed[t])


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
