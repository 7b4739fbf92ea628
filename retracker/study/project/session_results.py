"""A session's points as a result, with all that the user has said of them."""

from collections.abc import Iterable
from dataclasses import replace

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.media.labels.records import Provenance
from retracker.media.settled import DISMISSED
from retracker.media.track_files import OF_POSITIONS
from retracker.results import TrackResult
from retracker.study.project.points import Kind
from retracker.study.project.session import Session


def result_of(
    session: Session, keys: Iterable[int], span: range | None = None
) -> tuple[TrackResult, Bool[Tensor, "T N"]]:
    """Some points in these frames, by default the chosen ones, and where their positions are known.

    Unknown positions repeat the last known one (else the first), hidden and with confidence 0. Those that
    are marked as wrong count as unknown.
    """
    points, clip, span = [session.points[key] for key in keys], session.clip, span or session.work.span
    tracks = np.stack([point.shown for point in points], axis=1)  # T N
    for n, point in enumerate(points):
        for first, final in point.wrong:
            tracks["known"][first : final + 1, n] = False
        if point.occluded:
            _hide(tracks[:, n], list(point.occluded))
    last = np.maximum.accumulate(np.where(tracks["known"], np.arange(len(tracks))[:, None], -1))
    last = np.where(last < 0, tracks["known"].argmax(0), last)[span]
    known = tracks["known"][span]
    settled = tracks["settled"][span] & known
    fps = session.setup.fps or clip.capture_fps
    keyframes = [(n, *anchor) for n, point in enumerate(points) for anchor in point.anchors]
    # A detector's points have no query: a guess of it must not pass for a label.
    has_queries = all(point.kind is not Kind.DETECTED for point in points)
    queries = [point.anchors[0] for point in points] if has_queries else []
    # With those that are marked as wrong: a result has no other way to keep them from being learnt.
    labels = [label for point in points for label in point.records(point.anchors)]
    predicted = [(one.frame, one.x, one.y) for one in labels if one.provenance is not Provenance.PLACED]
    states_individuals = any(point.individual is not None for point in points)
    result = TrackResult(
        tracks=torch.from_numpy(np.take_along_axis(tracks["tracks"], last[..., None], axis=0)),
        visible=torch.from_numpy(tracks["visible"][span] & known),
        confidence=torch.from_numpy(np.where(known, tracks["confidence"][span], np.float32(0))),
        settled=torch.from_numpy(settled) if settled.any() else None,
        size=clip.size,
        pixel_aspect=float(clip.pixel_aspect),
        fps=fps,
        playback_fps=None if fps in (None, clip.fps) else clip.fps,
        times=_capture_times(session, span),
        frames=None if len(span) == clip.num_frames else torch.tensor(span),
        queries=torch.tensor(queries, dtype=torch.float64) if queries else None,
        keyframes=torch.tensor(keyframes, dtype=torch.float64) if len(keyframes) > len(queries) else None,
        ids=torch.tensor([point.key for point in points]),
        names=tuple(point.name for point in points) if any(point.name for point in points) else None,
        individuals=tuple(point.individual or "" for point in points) if states_individuals else None,
        parts=tuple(point.part for point in points) if states_individuals else None,
        predicted=torch.tensor(predicted, dtype=torch.float64) if predicted else None,
    )
    return result, torch.from_numpy(known)


def tracked_result(session: Session) -> TrackResult:
    """All points, in those of the chosen frames in which any is known: a file may hold every third."""
    with session.lock:
        (result, known), span = result_of(session, session.points), session.work.span
    rows = known.any(1).nonzero()[:, 0]
    if len(rows) == len(known):
        return result
    parts = {name: own[rows] for name in OF_POSITIONS if (own := getattr(result, name)) is not None}
    return replace(result, **parts, frames=span.start + rows, times=None)


def _hide(track: np.ndarray, frames: list[int]) -> None:
    """Hide a track in the frames in which the user says so. That settles the gaps that it has around them."""
    was_hidden = ~track["visible"]
    track["visible"][frames] = track["settled"][frames] = False
    track["confidence"][frames] = 0
    gap = track["visible"].cumsum()
    is_dismissed = was_hidden & np.isin(gap, gap[frames])
    track["confidence"][is_dismissed] = DISMISSED
    track["settled"][is_dismissed] = True


def _capture_times(session: Session, span: range) -> Float[Tensor, " T"] | None:
    """When some frames were taken: at the rate that the user stated, or else by their timestamps."""
    clip, stated_fps = session.clip, session.setup.fps
    if stated_fps is not None:
        return torch.tensor(span, dtype=torch.float64) / stated_fps
    times = dict(enumerate(clip.times or ())) | session.times
    if not clip.has_fps or span[-1] not in times:
        return None
    return torch.tensor([times[t] for t in span], dtype=torch.float64) / clip.slowdown
