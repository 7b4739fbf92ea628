"""Trackers that are handed the numbered frames of a clip, in either direction, and keep all tracks."""

import math
from bisect import bisect
from collections.abc import Callable, Sequence
from dataclasses import fields, replace
from functools import partial
from operator import itemgetter

import torch
from jaxtyping import Int
from torch import Tensor

from retracker.media.resizing import Size
from retracker.stages.positions import FrameStages
from retracker.stages.visibility.step import hide_behind_cuts, not_tracked
from retracker.tracking.fusion import Candidates, fuse
from retracker.tracking.keyframes import ENDLESS, LANES, Keyframes, Runs, plan_runs
from retracker.tracking.online import AnyFrame, OnlineTracker
from retracker.types import FrameTracks, Queries, Tracks

# The tracks of several frames share one block of memory: at most so many frames, and so many positions.
BLOCK_FRAMES = 128
BLOCK_POSITIONS = 2**20
StageHook = Callable[[int, FrameStages], object]  # it is given a frame's number, and its stages


class ClipTracker:
    """Tracks queries that are born in any frame, and keeps their tracks in all frames.

    Each query has a column of tracks and is tracked to the end, unless they are ``Runs``, which say
    otherwise. ``resting`` then says where each column is while nothing is tracked in it.
    """

    def __init__(self, tracker: OnlineTracker, queries: Queries, resting: Tensor | None = None) -> None:
        self._tracker = tracker
        self._queries = queries
        self._column = queries.column if isinstance(queries, Runs) else torch.arange(len(queries.xy))
        self._last = queries.last if isinstance(queries, Runs) else torch.full_like(queries.frame, ENDLESS)
        self._id = torch.zeros_like(self._column)  # the tracker's, of each query that was born
        self._resting = not_tracked(queries.xy if resting is None else resting)
        # Frames share memory: small pieces would lie scattered, and what is freed between them would be lost.
        self._block_frames = min(BLOCK_FRAMES, 1 + BLOCK_POSITIONS // (1 + len(self._resting.tracks)))
        self._blocks: list[Tracks] = []
        self.begin(torch.arange(len(queries.xy)))

    def begin(self, chosen: Int[Tensor, " n"]) -> None:
        """Go through the frames anew, to track only some of the queries."""
        self._tracker.reset()
        self._births = by_frame(chosen, self._queries.frame[chosen])
        self._ends = by_frame(chosen, self._last[chosen])
        self._column_of_id = torch.zeros_like(chosen)

    def step(self, t: int, frame: AnyFrame) -> None:
        """Track through frame ``t``: one that came before, or the next."""
        born = self.born_in(t)
        if len(born):
            self._id[born] = self._tracker.add_queries(self._queries.xy[born])
            self._column_of_id[self._id[born]] = self._column[born]
        self._keep(t, self._find(t, frame))
        if t in self._ends:
            self._tracker.remove_queries(self._id[self._ends[t]])

    def _find(self, t: int, frame: AnyFrame) -> FrameTracks:  # noqa: ARG002
        return self._tracker.step(frame)

    def _keep(self, t: int, tracks: FrameTracks) -> None:
        block, row = divmod(t, self._block_frames)
        if block == len(self._blocks):
            self._blocks.append(self._resting.map(lambda x: x.expand(self._block_frames, *x.shape).clone()))
        columns = self._column_of_id[tracks.ids]
        for field in fields(Tracks):
            getattr(self._blocks[block], field.name)[row, columns] = getattr(tracks, field.name)

    def born_in(self, t: int) -> Int[Tensor, " n"]:
        """The chosen queries of frame ``t``."""
        return self._births.get(t, self._column[:0])

    def row(self, t: int) -> Tracks:
        """The tracks (N) in a frame that was stepped through."""
        block, row = divmod(t, self._block_frames)
        return self._blocks[block].map(lambda x: x[row])

    def tracks(self, num_frames: int) -> Tracks:
        """The tracks (T N) in the first frames."""
        blocks = self._blocks or [self._resting.map(lambda x: x[None])]
        whole, rest = divmod(num_frames, self._block_frames)
        partial = [block.map(lambda x: x[:rest]) for block in blocks[whole : whole + 1]]
        first, *others = blocks[:whole] + partial
        return first.map(lambda *parts: torch.cat(parts), *others)

    def num_columns(self, chosen: Int[Tensor, " n"]) -> int:
        """How many of these queries are tracked at once, at most."""
        return len(self._column[chosen].unique())


class KeyframeTracker(ClipTracker):
    """Tracks the runs of keyframes, and makes one track of those of each point.

    With ``backward``, points are also tracked before their first keyframe. No two points are visible within
    ``min_distance`` pixels; if ``names`` are given, that holds for the points that have one. ``on_stages`` is
    given a row for each run in a frame, with its point as the id.
    """

    def __init__(
        self,
        tracker: OnlineTracker,
        keyframes: Keyframes,
        *,
        backward: bool,
        min_distance: float | int | None = None,
        names: Sequence[str] | None = None,
        on_stages: StageHook | None = None,
    ) -> None:
        self._on_stages = on_stages
        self.keyframes = keyframes
        self.config = tracker.config
        self._earliest = keyframes.earliest()
        self._min_distance = None if min_distance is None else float(min_distance)
        self._exclusive = torch.zeros(keyframes.num_points, dtype=torch.bool)
        if min_distance is not None:
            self._exclusive = ~self._exclusive if names is None else torch.tensor(list(map(bool, names)))
            if not self._exclusive.any():
                raise ValueError("a minimum distance keeps named points apart, but no point has a name")
            if not 0 < min_distance < math.inf:
                raise ValueError(f"min_distance: expected a number of pixels above 0, got {min_distance:g}")
        self._fused = (keyframes.point.bincount() > 1) | self._exclusive
        self.runs = plan_runs(keyframes, self._fused, backward=backward)
        lanes = self._earliest.xy[self._fused].repeat_interleave(LANES, dim=0)
        super().__init__(tracker, self.runs, resting=torch.cat([self._earliest.xy, lanes]))
        self._newest = torch.arange(keyframes.num_points)  # the column of each point's newest run

    def step(self, t: int, frame: AnyFrame) -> None:
        super().step(t, frame)
        born = self.born_in(t)
        self._newest[self.runs.point[born]] = self.runs.column[born]

    def _find(self, t: int, frame: AnyFrame) -> FrameTracks:
        if self._on_stages is None:
            return super()._find(t, frame)
        return self._tracker.step(frame, partial(self._tell, self._on_stages, t))

    def _tell(self, on_stages: StageHook, t: int, stages: FrameStages) -> None:
        of_lanes = self._fused.nonzero()[:, 0].repeat_interleave(LANES)
        point_of_column = torch.cat([torch.arange(len(self._fused)), of_lanes])
        on_stages(t, replace(stages, ids=point_of_column[self._column_of_id[stages.ids]]))

    def preview(self, t: int) -> Tracks:
        """The points (N) in the frame that was just tracked, each from its newest run."""
        return self.row(t).map(lambda x: x[self._newest])

    def runs_of(self, points: range, *, backward: bool) -> Int[Tensor, " n"]:
        """The runs of some points in one direction, for ``begin``."""
        runs = self.runs
        chosen = (runs.point >= points.start) & (runs.point < points.stop) & (runs.backward == backward)
        return chosen.nonzero()[:, 0]

    def backward_frames(self, chosen: Int[Tensor, " n"]) -> range:
        """The frames that these backward runs need, from the last to the first."""
        if not len(chosen):
            return range(0)
        return range(int(self.runs.frame[chosen].max()), int(self.runs.last[chosen].min()) - 1, -1)

    def fused_tracks(self, num_frames: int, size: Size, cuts: Sequence[int]) -> Tracks:
        """The tracks (T N) of the points in the first frames."""
        columns = self.tracks(num_frames)
        num_points = len(self._fused)
        own = columns.map(lambda x: x[:, :num_points].contiguous())
        tracks = hide_behind_cuts(own, self._earliest.frame, cuts, self.config)
        if not num_frames or not self._fused.any():
            return tracks

        fused = fuse(self._candidates(columns, cuts), size, self._min_distance, self._exclusive[self._fused])
        for field in fields(Tracks):
            getattr(tracks, field.name)[:, self._fused] = getattr(fused, field.name)
        return tracks

    def _candidates(self, columns: Tracks, cuts: Sequence[int]) -> Candidates:
        """The lanes of the points that are fused; each run is hidden behind cuts as any track would be."""
        assert columns.reason is not None
        num_frames, num_points = len(columns.tracks), len(self._fused)
        runs = self.runs.map(lambda x: x[(self.runs.column >= num_points) & (self.runs.frame < num_frames)])
        born = torch.zeros_like(columns.visible)
        born[runs.frame, runs.column] = True

        for birth, last, column in torch.column_stack([runs.frame, runs.last, runs.column]).tolist():
            start, end = sorted([birth, num_frames - 1 if last == ENDLESS else last])
            crossed = [cut - start for cut in cuts[bisect(cuts, start) : bisect(cuts, end)]]
            if crossed:
                place = slice(start, end + 1), slice(column, column + 1)
                run = columns.map(itemgetter(place))
                hidden = hide_behind_cuts(run, torch.tensor([birth - start]), crossed, self.config)
                assert hidden.reason is not None
                columns.visible[place] = hidden.visible
                columns.reason[place] = hidden.reason
        lanes = Candidates(**vars(columns), born=born)
        return lanes.map(lambda x: x[:, num_points:].unflatten(1, (-1, LANES)))


def by_frame(queries: Int[Tensor, " n"], frames: Int[Tensor, " n"]) -> dict[int, Tensor]:
    """The queries of each frame, in their order."""
    ordered, order = frames.sort(stable=True)
    numbers, counts = ordered.unique_consecutive(return_counts=True)
    return dict(zip(numbers.tolist(), queries[order].split(counts.tolist()), strict=True))
