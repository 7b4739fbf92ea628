"""When points are put on their labels: whenever someone who watches would, or at regular frames."""

from collections.abc import Iterable

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.benchmarks.protocol import Stream
from retracker.metrics.labelled import outcomes
from retracker.types import FrameTracks, Tracks

PATIENCE = 3  # labelled frames in a row in which a point is not right, before it is corrected


def track_and_correct(
    stream: Stream,
    frames: Iterable[Tensor],
    labels: Float[Tensor, "T N 2"],
    visible: Bool[Tensor, "T N"],
    tolerance: float,
) -> tuple[Tracks, Bool[Tensor, "T N"]]:
    """Track every point twice in one pass, from its first visible label on: left alone, and corrected.

    Returns the tracks that were left alone, and the frames in which the others were corrected.
    """
    first = visible.int().argmax(0)
    alone = torch.full_like(first, -1)  # the stream's id of each point
    watched = alone.clone()
    misses = torch.zeros_like(first)
    corrected = torch.zeros_like(visible)
    tracks = Tracks(
        tracks=labels.clone(), visible=torch.zeros_like(visible), confidence=torch.zeros(visible.shape)
    )

    for t, frame in enumerate(frames):
        # A label may lie just outside the frame, where no point can be clicked.
        clicks = labels[t].clamp(min=0).minimum(labels.new_tensor([frame.shape[-1], frame.shape[-2]]))
        born = first == t
        corrected[t] = visible[t] & (misses >= PATIENCE)
        misses[corrected[t]] = 0
        stream.remove_queries(watched[corrected[t]])
        alone[born] = stream.add_queries(clicks[born])
        watched[born | corrected[t]] = stream.add_queries(clicks[born | corrected[t]])
        answer = stream.step(frame)

        alive = first <= t
        left_alone = rows_of(answer, alone[alive])
        for field in ("tracks", "visible", "confidence"):
            getattr(tracks, field)[t, alive] = getattr(left_alone, field)
        counted = visible[t] & (first < t)
        right = outcomes(rows_of(answer, watched[counted]), labels[t, counted], tolerance).right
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
    tracks = Tracks(
        tracks=clicks.clone(), visible=torch.zeros_like(given), confidence=torch.zeros(given.shape)
    )
    for t, frame in enumerate(frames):
        stream.remove_queries(ids[given[t] & (ids >= 0)])
        ids[given[t]] = stream.add_queries(clicks[t, given[t]])
        answer = rows_of(stream.step(frame), ids[ids >= 0])
        for field in ("tracks", "visible", "confidence"):
            getattr(tracks, field)[t, ids >= 0] = getattr(answer, field)
    return tracks


def rows_of(answer: FrameTracks, ids: Tensor) -> FrameTracks:
    """The points with these ids; an answer lists its points in the order of their ids."""
    rows = torch.searchsorted(answer.ids, ids)
    return answer.map(lambda x: x[rows])
