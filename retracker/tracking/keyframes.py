"""Points that are given in several frames: which rows of a table belong together, and what is tracked.

Each keyframe is a query of its own. A *run* is its track in one direction of time, up to a later keyframe.
"""

import unicodedata
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.media.labels.records import Label
from retracker.types import Queries, VideoTracks

# A run ends at the keyframe so many after its own. This bounds what a point costs, however often it is given.
FORWARD_REACH = 4
BACKWARD_REACH = 2
# Runs that never overlap share a column of tracks, their lane. A run includes the keyframe at which it ends.
FORWARD_LANES = FORWARD_REACH + 1
LANES = FORWARD_LANES + BACKWARD_REACH + 1
ENDLESS = -1  # the last frame of a run that goes on as long as there are frames


@dataclass(frozen=True, kw_only=True)
class Keyframes(Queries):
    """Labels as the tracker takes them: queries, of which several may belong to one point."""

    point: Int[Tensor, " N"]  # from 0 on, without gaps; its keyframes lie in different frames

    @classmethod
    def of(cls, points: Iterable[Iterable[Label]]) -> Keyframes:
        """The view of the labels of each point."""
        rows = [(n, label.frame, label.x, label.y) for n, labels in enumerate(points) for label in labels]
        return cls.from_table(torch.tensor(rows, dtype=torch.float64).view(-1, 4))

    @classmethod
    def from_table(cls, table: Float[Tensor, "K 4"]) -> Keyframes:
        """The inverse of ``table``."""
        point, frame = table[:, :2].long().T
        return cls(xy=table[:, 2:].float(), frame=frame, point=point)

    @property
    def num_points(self) -> int:
        return int(self.point.max()) + 1 if len(self.point) else 0

    def in_order(self) -> Keyframes:
        """Sorted by point, and then by frame."""
        by_frame = self.frame.argsort(stable=True)
        order = by_frame[self.point[by_frame].argsort(stable=True)]
        return self.map(lambda x: x[order])

    def within(self, frames: range) -> Keyframes:
        """Those in consecutive frames, counted from the first. Raises ValueError if a point has none."""
        is_inside = (self.frame >= frames.start) & (self.frame < frames.stop)
        inside = self.map(lambda x: x[is_inside])
        if missing := set(range(self.num_points)) - set(inside.point.tolist()):
            raise ValueError(f"point {min(missing)} has no keyframe from {frames.start} to {frames.stop - 1}")
        return replace(inside, frame=inside.frame - frames.start)

    def earliest(self) -> Queries:
        """The first keyframe of each point."""
        ordered = self.in_order()
        counts = ordered.point.bincount()
        first = counts.cumsum(0) - counts
        return Queries(xy=ordered.xy[first], frame=ordered.frame[first])

    def first_queries(self) -> Float[Tensor, "N 3"]:
        """Rows (t, x, y) of each point's first keyframe, as ``TrackResult.queries`` holds them."""
        earliest = self.earliest()
        return torch.column_stack([earliest.frame.double(), earliest.xy.double()])

    def table(self) -> Float[Tensor, "K 4"]:
        """Rows (point, t, x, y), as ``TrackResult.keyframes`` holds them."""
        return torch.column_stack([self.point.double(), self.frame.double(), self.xy.double()])


@dataclass(frozen=True, kw_only=True)
class Runs(Keyframes):
    """What is tracked: each run from its keyframe to its ``last`` frame, into a ``column`` of tracks."""

    last: Int[Tensor, " N"]
    column: Int[Tensor, " N"]
    backward: Bool[Tensor, " N"]


def group_by_name(
    queries: Queries, names: Sequence[str] | None, individuals: Sequence[str] | None = None
) -> tuple[Keyframes, tuple[str, ...] | None]:
    """Make one point of an animal's queries that share a name; also returns the names of the points.

    Points are numbered by their first rows. A name that occurs twice in one frame, such as "fish", names a
    kind of thing: its rows stay separate points, as do rows with an empty name. A row without an individual
    is of the last one that has its name.
    """
    if names is None:
        return Keyframes(**vars(queries), point=torch.arange(len(queries.frame))), None
    texts = texts_of("names", names, len(queries.frame))
    spellings = [unicodedata.normalize("NFC", text) for text in texts]
    animals = [unicodedata.normalize("NFC", one) for one in individuals or [""] * len(texts)]
    rows = list(zip(animals, spellings, strict=True))
    owners = {name: animal for animal, name in rows if animal}
    keys = [(animal or owners.get(name, ""), name) for animal, name in rows]
    uses = Counter(zip(keys, queries.frame.tolist(), strict=True))
    repeated = {key for (key, _), count in uses.items() if count > 1}

    point_of: dict[tuple[str, str] | int, int] = {}
    points: list[int] = []
    point_names: list[str] = []
    for row, key in enumerate(keys):
        is_separate = key in repeated or not texts[row]
        point = point_of.setdefault(row if is_separate else key, len(point_of))
        points.append(point)
        if point == len(point_names):
            point_names.append(texts[row])
    return Keyframes(**vars(queries), point=torch.tensor(points, dtype=torch.long)), tuple(point_names)


def texts_of(argument: str, values: Sequence[str], count: int) -> tuple[str, ...]:
    """Convert an argument that has a text for each of so many queries. Raises ValueError if it has not."""
    if isinstance(values, str) or len(values) != count:
        got = repr(values) if isinstance(values, str) else len(values)
        raise ValueError(f"{argument}: expected one for each of the {count} queries, got {got}")
    given = values.tolist() if hasattr(values, "tolist") else values
    return tuple("" if value is None else str(value) for value in given)


def keyframes_of(result: VideoTracks) -> Keyframes:
    """Where the points of a result were given, in frames of its video.

    A table of tracks does not say: there it is where each point is first most confident.
    """
    points = torch.arange(result.tracks.shape[1])
    if result.keyframes is not None:
        return Keyframes.from_table(result.keyframes)
    if result.queries is not None:
        return Keyframes(xy=result.queries[:, 1:].float(), frame=result.queries[:, 0].long(), point=points)
    rows = result.confidence.argmax(0)
    frame = rows if result.frames is None else result.frames[rows]
    return Keyframes(xy=result.tracks[rows, points], frame=frame, point=points)


def plan_correction(
    keyframes: Iterable[int], changed: Sequence[int] | Int[np.ndarray, " n"], frames: range
) -> list[range]:
    """The frames in which to track a point again, if it has ``changed`` in some, which are sorted.

    Each range reaches from keyframe to keyframe, both included, or beyond the outer ones to an end of
    ``frames``. A keyframe that has changed affects both its sides. Ranges that share a keyframe are joined.
    """
    bounds = sorted(keyframes)
    bounds = [min(bounds[0], frames.start), *bounds, max(bounds[-1], frames.stop - 1)]
    planned: list[range] = []
    for first, last in pairwise(bounds):
        if bisect_left(changed, first) < bisect_left(changed, last + 1):
            start = planned.pop().start if planned and planned[-1][-1] == first else first
            planned.append(range(start, last + 1))
    return planned


def plan_runs(keyframes: Keyframes, fused: Bool[Tensor, " points"], *, backward: bool) -> Runs:
    """The runs of all keyframes. With ``backward``, points are also tracked before their first keyframe.

    Column n belongs to point n. Behind these, each point that is to be ``fused`` has ``LANES`` columns.
    """
    ordered = keyframes.in_order()
    point = ordered.point
    counts = point.bincount()
    first_row = (counts.cumsum(0) - counts)[point]
    rows = torch.arange(len(point))
    rank = rows - first_row  # among the keyframes of its point
    first_lane = (len(fused) + LANES * (fused.cumsum(0) - 1))[point]

    ends_ahead = rank + FORWARD_REACH < counts[point]
    frame_ahead = ordered.frame[torch.where(ends_ahead, rows + FORWARD_REACH, rows)]
    forward_runs = Runs(
        **vars(ordered),
        last=torch.where(ends_ahead, frame_ahead, ENDLESS),
        column=torch.where(fused[point], first_lane + rank % FORWARD_LANES, point),
        backward=torch.zeros_like(ends_ahead),
    )

    ends_behind = (rank >= BACKWARD_REACH) | (not backward)
    frame_behind = ordered.frame[torch.maximum(rows - BACKWARD_REACH, first_row)]
    backward_lane = FORWARD_LANES + rank % (LANES - FORWARD_LANES)
    backward_runs = Runs(
        **vars(ordered),
        last=torch.where(ends_behind, frame_behind, 0),
        column=torch.where(fused[point], first_lane + backward_lane, point),
        backward=torch.ones_like(ends_behind),
    )
    needed = backward_runs.last < backward_runs.frame
    return forward_runs.map(lambda ahead, behind: torch.cat([ahead, behind[needed]]), backward_runs)
