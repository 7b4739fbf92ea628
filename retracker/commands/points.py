"""The points of ``retracker track``: which queries are keyframes of one point, and what tracking takes."""

import sys
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.commands import shell, tables
from retracker.media.files import open_npz
from retracker.media.sources import FrameSource
from retracker.results import read_tracks
from retracker.tracking.keyframes import Keyframes, group_by_name, keyframes_of
from retracker.tracking.online import OnlineTracker
from retracker.tracking.passes import Passes, plan_passes
from retracker.tracking.queries import parse_queries

Names = tuple[str, ...] | None


@dataclass(frozen=True, kw_only=True)
class Points:
    """The queries of a command, joined into points."""

    keyframes: Keyframes
    keys: Names  # of each query: what ``track`` joins them by
    names: Names  # of each point


def earlier_keyframes(path: Path | None) -> Float[Tensor, "K 4"] | None:
    """Rows (point, t, x, y), point by point, if the file of queries is the result of an earlier run."""
    if path is None or not tables.is_npz(path):
        return None
    with open_npz(path, "queries") as stored:
        if "tracks" not in stored:
            return None
        if "keyframes" not in stored:
            queries = tables.read_queries(path)
            return torch.column_stack([torch.arange(len(queries)), queries])
    return keyframes_of(read_tracks(path)).in_order().table()


def join(args: Namespace, queries: Float[Tensor, "K 3"], names: Names, source: FrameSource) -> Points:
    """Make one point of the queries that share a name. The points of an earlier result stay as they were.

    ``names`` are those of the file of queries, which ``--names`` replaces.
    """
    earlier = earlier_keyframes(args.queries)
    columns = range(len(queries)) if earlier is None else earlier[:, 0].long().tolist()
    count = columns[-1] + 1
    if args.names is not None and len(names := tables.parse_names(args.names)) != count:
        raise ValueError(f"--names: expected one for each of the {count} points, got {len(names)}")
    parsed = parse_queries(queries, source.size())
    if earlier is None:
        keyframes, point_names = group_by_name(parsed, names)
        return Points(keyframes=keyframes, keys=names, names=point_names)

    num_keyframes = torch.tensor(columns).bincount().tolist()
    keys = tuple(str(n) if num_keyframes[n] > 1 or (names and names[n]) else "" for n in columns)
    return Points(keyframes=group_by_name(parsed, keys)[0], keys=keys, names=names)


def plan(args: Namespace, model: nn.Module, source: FrameSource, points: Points) -> Passes:
    """Say what will be tracked, if that is not obvious, and how long many points will take."""
    keyframes = points.keyframes
    tracker = OnlineTracker(model, **shell.pick(args, "image_size", "subpixel", "max_size"))
    apart = args.min_distance is not None
    passes = plan_passes(
        tracker, source, keyframes, args.points_per_chunk, backward=args.backward, apart=apart
    )
    if len(keyframes.point) > keyframes.num_points:
        what = "1 point" if keyframes.num_points == 1 else f"{keyframes.num_points} points"
        shell.say(f"{len(keyframes.point)} queries are the keyframes of {what}")
    if passes.summary:
        shell.say(passes.summary)
        sys.stdout.flush()  # into a pipe or a log, too, before the long wait
    return passes
