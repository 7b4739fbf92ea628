"""When points are put on their labels: whenever someone who watches would, or at regular frames."""

from collections.abc import Iterable
from dataclasses import dataclass, fields, replace

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.benchmarks.protocol import Staged, Stream
from retracker.metrics.labelled import outcomes
from retracker.stages.positions import Stages
from retracker.types import FrameTracks, Reason, Tracks

PATIENCE = 3  # labelled frames in a row in which a point is not right, before it is corrected


@dataclass(frozen=True, kw_only=True)
class StagedFrame(FrameTracks):
    """A stream's answer, with where ReTracker's stages had put the points."""

    stages: Stages


def track_and_correct(
    stream: Stream,
    frames: Iterable[Tensor],
    labels: Float[Tensor, "T N 2"],
    visible: Bool[Tensor, "T N"],
    tolerance: float,
    other: Stream | None = None,
) -> tuple[Tracks, Bool[Tensor, "T N"]]:
    """Track every point twice in one pass, from its first visible label on: left alone, and corrected.

    The corrected points go through the ``other`` stream, if there is one.
    Returns the tracks that were left alone, and the frames in which the others were corrected.
    """
    first = visible.int().argmax(0)
    alone = torch.full_like(first, -1)  # the stream's id of each point
    watched = alone.clone()
    misses = torch.zeros_like(first)
    corrected = torch.zeros_like(visible)
    tracks = Staged(tracks=labels.clone(), visible=torch.zeros_like(visible))
    correcting = stream if other is None else other

    for t, frame in enumerate(frames):
        # A label may lie just outside the frame, where no point can be clicked.
        clicks = labels[t].clamp(min=0).minimum(labels.new_tensor([frame.shape[-1], frame.shape[-2]]))
        born = first == t
        corrected[t] = visible[t] & (misses >= PATIENCE)
        misses[corrected[t]] = 0
        correcting.remove_queries(watched[corrected[t]])
        alone[born] = stream.add_queries(clicks[born])
        watched[born | corrected[t]] = correcting.add_queries(clicks[born | corrected[t]])
        answer = stream.step(frame)
        with_corrections = answer if other is None else other.step(frame)

        alive = first <= t
        tracks = filled(tracks, t, alive, rows_of(answer, alone[alive]))
        counted = visible[t] & (first < t)
        right = outcomes(rows_of(with_corrections, watched[counted]), labels[t, counted], tolerance).right
        misses[counted] = torch.where(right, 0, misses[counted] + 1)
    return tracks, corrected


def regular_keyframes(visible: Bool[Tensor, "T N"], every: int) -> Bool[Tensor, "T N"]:
    """Each point's first visible label, and then always the first that is at least so many frames later."""
    given = torch.zeros_like(visible)
    due = torch.zeros(visible.shape[1], dtype=torch.long)
    for t in range(len(visible)):
        given[t] = visible[t] & (due <= t)
        due[given[t]] = t + every
    return given


def from_several_clicks(visible: Bool[Tensor, "T N"], clicks: int) -> Bool[Tensor, "T copies"]:
    """Each point ``clicks`` times in a row, every copy without the labels before its click.

    The clicks are spread evenly over the first half of a point's visible labels.
    """
    skipped = visible.sum(0)[:, None] * torch.arange(clicks) // (2 * clicks)  # N clicks
    is_reached = visible.cumsum(0)[..., None] > skipped
    return (visible[..., None] & is_reached).flatten(1)


def track_from_latest(
    stream: Stream, frames: Iterable[Tensor], clicks: Float[Tensor, "T N 2"], given: Bool[Tensor, "T N"]
) -> Tracks:
    """Track every point from its latest keyframe: what a tracker can do that knows nothing of keyframes."""
    ids = torch.full((given.shape[1],), -1)
    tracks = Staged(tracks=clicks.clone(), visible=torch.zeros_like(given))
    for t, frame in enumerate(frames):
        stream.remove_queries(ids[given[t] & (ids >= 0)])
        ids[given[t]] = stream.add_queries(clicks[t, given[t]])
        tracks = filled(tracks, t, ids >= 0, rows_of(stream.step(frame), ids[ids >= 0]))
    return tracks


def filled(tracks: Staged, t: int, points: Bool[Tensor, " N"], answer: FrameTracks) -> Staged:
    """Write the answer for some points into frame ``t``. The tracks gain the optional fields that it has."""
    shape = tracks.visible.shape
    if tracks.reason is None and answer.reason is not None:
        tracks = replace(tracks, reason=torch.full(shape, Reason.NOT_TRACKED, dtype=torch.uint8))
    for field in fields(Tracks):
        if (values := getattr(answer, field.name)) is not None:
            getattr(tracks, field.name)[t, points] = values
    if isinstance(answer, StagedFrame):
        stages = tracks.stages or Stages.unknown(*shape)
        stages.put(t, points, answer.stages)
        tracks = replace(tracks, stages=stages)
    return tracks


def rows_of(answer: FrameTracks, ids: Tensor) -> FrameTracks:
    """The points with these ids; an answer lists its points in the order of their ids."""
    rows = torch.searchsorted(answer.ids, ids)
    return answer.map(lambda x: x[rows])
