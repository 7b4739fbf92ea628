"""Points that are given in several frames: which rows of a table belong together, and what is tracked.

Each keyframe is a query of its own. A *run* is its track in one direction of time, up to a later keyframe.
"""

import unicodedata
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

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
    """Queries, of which several may belong to one point, each in another frame."""

    point: Int[Tensor, " N"]  # from 0 on, without gaps

    @property
    def num_points(self) -> int:
        return int(self.point.max()) + 1 if len(self.point) else 0

    def in_order(self) -> "Keyframes":
        """Sorted by point, and then by frame."""
        by_frame = self.frame.argsort(stable=True)
        order = by_frame[self.point[by_frame].argsort(stable=True)]
        return self.map(lambda x: x[order])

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


def group_by_name(queries: Queries, names: Sequence[str] | None) -> tuple[Keyframes, tuple[str, ...] | None]:
    """Make one point of the queries that share a name; also returns the names of the points.

    Points are numbered by their first rows. A name that occurs twice in one frame, such as "fish", names a
    kind of thing: its rows stay separate points, as do rows with an empty name.
    """
    if names is None:
        return Keyframes(**vars(queries), point=torch.arange(len(queries.frame))), None
    if isinstance(names, str) or len(names) != len(queries.frame):
        got = repr(names) if isinstance(names, str) else len(names)
        raise ValueError(f"names: expected one for each of the {len(queries.frame)} queries, got {got}")
    given = names.tolist() if hasattr(names, "tolist") else names
    texts = ["" if name is None else str(name) for name in given]
    keys = [unicodedata.normalize("NFC", text) for text in texts]
    uses = Counter(zip(keys, queries.frame.tolist(), strict=True))
    separate = {""} | {key for (key, _), count in uses.items() if count > 1}

    point_of: dict[str | int, int] = {}
    points: list[int] = []
    point_names: list[str] = []
    for row, key in enumerate(keys):
        point = point_of.setdefault(row if key in separate else key, len(point_of))
        points.append(point)
        if point == len(point_names):
            point_names.append(texts[row])
    return Keyframes(**vars(queries), point=torch.tensor(points, dtype=torch.long)), tuple(point_names)


def individuals_of(keyframes: Keyframes, of_queries: Sequence[str] | None) -> tuple[str, ...] | None:
    """The individual of each point, from that of each of its queries."""
    if of_queries is None:
        return None
    if isinstance(of_queries, str) or len(of_queries) != len(keyframes.point):
        raise ValueError(f"individuals: expected one for each of the {len(keyframes.point)} queries")
    of_point = dict(zip(keyframes.point.tolist(), map(str, of_queries), strict=True))
    return tuple(of_point[point] for point in range(keyframes.num_points))


def keyframes_of(result: VideoTracks) -> Keyframes:
    """Where the points of a result were given, in frames of its video.

    A table of tracks does not say: there it is where each point is first most confident.
    """
    points = torch.arange(result.tracks.shape[1])
    if result.keyframes is not None:
        point, frame = result.keyframes[:, :2].long().T
        return Keyframes(xy=result.keyframes[:, 2:].float(), frame=frame, point=point)
    if result.queries is not None:
        return Keyframes(xy=result.queries[:, 1:].float(), frame=result.queries[:, 0].long(), point=points)
    rows = result.confidence.argmax(0)
    frame = rows if result.frames is None else result.frames[rows]
    return Keyframes(xy=result.tracks[rows, points], frame=frame, point=points)


def affected_frames(
    keyframes: Iterable[int], changed: int, num_frames: int, *, backward: bool = False
) -> range:
    """The frames to track again after a point's keyframe in frame ``changed`` was added, moved or removed.

    They reach from its keyframe before to its keyframe after, both included. Without a later one they reach
    to the end of the video; without an earlier one they start at ``changed``, or with ``backward`` at 0.
    """
    frames = list(keyframes)
    start = max((t for t in frames if t < changed), default=0 if backward else changed)
    last = min((t for t in frames if t > changed), default=num_frames - 1)
    return range(start, last + 1)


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
