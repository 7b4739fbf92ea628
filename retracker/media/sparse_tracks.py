"""Tracks of points that come and go: a row for each point in each frame of its life."""

from dataclasses import dataclass, replace
from typing import Any

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.media.resizing import Size
from retracker.media.track_files import MAX_ENTRIES, frame_numbers
from retracker.types import Reason, VideoTracks


@dataclass(frozen=True, kw_only=True)
class SparseTracks:
    """M rows, in the order of their frames. Users get them as a ``SparseResult``."""

    t: Int[Tensor, " M"]  # counts the tracked frames from 0
    point: Int[Tensor, " M"]
    xy: Float[Tensor, "M 2"]
    visible: Bool[Tensor, " M"]
    confidence: Float[Tensor, " M"]
    reason: UInt8[Tensor, " M"] | None = None
    queries: Float[Tensor, "N 3"] | None = None  # float64 (t, x, y), by point
    video: VideoTracks  # without points: the frames' number, size, rate and times

    @property
    def num_frames(self) -> int:
        return len(self.video.tracks)

    @property
    def num_points(self) -> int:
        return len(self.point.unique()) if self.queries is None else len(self.queries)

    @property
    def size(self) -> Size | None:
        return self.video.size

    def rows(self, start: int, stop: int) -> slice:
        """The rows of the tracked frames from ``start`` to before ``stop``."""
        return slice(*torch.searchsorted(self.t, self.t.new_tensor([start, stop])).tolist())

    def first_rows(self) -> Int[Tensor, " M"]:
        """For each row, the first row of its point."""
        points, index = self.point.unique(return_inverse=True)
        rows = torch.arange(len(index))
        return rows.new_zeros(len(points)).scatter_reduce(0, index, rows, "amin", include_self=False)[index]

    def in_columns(self, start: int = 0, stop: int | None = None) -> VideoTracks:
        """Some frames, with a column for each point that lives in them. It is NaN while the point does not.

        Raises ValueError if that would be more than MAX_ENTRIES positions.
        """
        span = range(self.num_frames)[start:stop]
        rows = self.rows(span.start, span.stop)
        ids, column = self.point[rows].long().unique(return_inverse=True)
        if len(span) * len(ids) > MAX_ENTRIES:
            raise ValueError(
                f"{len(ids):,} points in {len(span):,} frames are too many for an array of all their "
                f"positions, which holds at most {MAX_ENTRIES:,}; track fewer frames with --start and --end, "
                "or take some with dense(start, stop) in Python"
            )

        def spread(values: Tensor, missing: float) -> Tensor:
            whole = values.new_full((len(span), len(ids), *values.shape[1:]), missing)
            whole[self.t[rows] - span.start, column] = values[rows]
            return whole

        video, frames = self.video, slice(span.start, span.stop)
        return replace(
            video,
            tracks=spread(self.xy, torch.nan),
            visible=spread(self.visible, 0),
            confidence=spread(self.confidence, 0),
            reason=None if self.reason is None else spread(self.reason, Reason.NOT_TRACKED),
            ids=ids,
            queries=None if self.queries is None else self.queries[ids],
            times=None if video.times is None else video.times[frames],
            frames=video.frames
            if len(span) == self.num_frames
            else torch.tensor(frame_numbers(video)[frames]),
            cuts=tuple(cut - span.start for cut in video.cuts if cut in span[1:]),
        )


def video_of(result: VideoTracks | SparseTracks) -> VideoTracks:
    """What describes the frames of a result of either kind."""
    return result.video if isinstance(result, SparseTracks) else result


def with_video[Result: VideoTracks | SparseTracks](result: Result, **description: Any) -> Result:
    """A result of either kind, with some other facts about its frames."""
    if isinstance(result, SparseTracks):
        description = {"video": replace(result.video, **description)}
    return replace(result, **description)


def without_points(num_frames: int, **description: Any) -> VideoTracks:
    """The ``video`` of sparse tracks."""
    visible = torch.zeros(num_frames, 0, dtype=torch.bool)
    return VideoTracks(tracks=torch.zeros(num_frames, 0, 2), visible=visible, **description)
