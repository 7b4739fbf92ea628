"""The points of ``retracker track``: which queries are keyframes of one point, and what tracking takes."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker import shell
from retracker.devices import autocast, net_device
from retracker.media.files import open_npz
from retracker.media.sources import FrameSource
from retracker.media.track_files import holds_tracks
from retracker.media.track_formats import TRACK_FORMATS
from retracker.memory import format_bytes, free_memory
from retracker.progress import Stage, progress_bar
from retracker.results import TrackResult, read_dense_tracks
from retracker.study.batch import tables
from retracker.study.batch.options import TrackOptions
from retracker.tracking.driver import Driver, Steps
from retracker.tracking.journal import Journal, RecordedTracker
from retracker.tracking.keyframes import Keyframes, keyframes_of
from retracker.tracking.names import Names
from retracker.tracking.passes import passes_of, plan_passes
from retracker.tracking.queries import parse_queries

DRAWING_BYTES = 10_000  # of one point with its trail
COMPILING = "the first run compiles for a while"


def earlier_keyframes(path: Path | None) -> Float[Tensor, "K 4"] | None:
    """Rows (point, t, x, y), point by point, if the file of queries is the result of an earlier run."""
    if path is None or not holds_tracks(path):
        return None
    with open_npz(path, "queries") as stored:
        has_keyframes = "keyframes" in stored
    if not has_keyframes:
        queries = tables.read_queries(path)
        return torch.column_stack([torch.arange(len(queries)), queries])
    return keyframes_of(read_dense_tracks(path)).in_order().table()


def join(
    args: TrackOptions, queries: Float[Tensor, "K 3"], names: Names, source: FrameSource
) -> tuple[Keyframes, Names]:
    """Make one point of the queries that share a name. The points of an earlier result stay as they were.

    ``names`` are those of the file of queries, which ``--names`` replaces.
    """
    earlier = earlier_keyframes(args.queries)
    count = len(queries) if earlier is None else int(earlier[-1, 0]) + 1
    if args.names is not None:
        given = tables.parse_names(args.names)
        if len(given) != count:
            raise ValueError(f"--names: expected one for each of the {count} points, got {len(given)}")
        names = names.renamed(count, given, None)
    parsed = parse_queries(queries, source.size())
    if earlier is None:
        return names.grouped(parsed)
    return Keyframes(**vars(parsed), point=earlier[:, 0].long()), names


def online_tracker(args: TrackOptions, model: nn.Module) -> RecordedTracker:
    return RecordedTracker(
        model, **shell.pick(args, "image_size", "group_size", "subpixel", "max_size", "visible_threshold")
    )


def precision(args: TrackOptions, model: nn.Module) -> AbstractContextManager:
    return autocast(net_device(model), args.precision, "--precision")


def prepare(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    keyframes: Keyframes,
    names: Names,
    stop: shell.Stop,
    journal: Journal | None,
) -> Steps[TrackResult]:
    """Plan the work, and say what it is if that is not obvious. Raises ValueError if it cannot fit."""
    tracker = online_tracker(args, model)
    num_points = keyframes.num_points
    options = {
        "backward": args.backward,
        "apart": args.min_distance is not None,
        "saved": journal is not None,
    }
    passes = plan_passes(tracker, source, keyframes, args.points_per_chunk, **options)
    if journal is not None:
        # The free memory may have changed since the run began, but its passes must not.
        chunk_size = journal.notes.setdefault("chunk_size", len(passes.chunks[0]))
        if chunk_size != len(passes.chunks[0]):
            passes = passes_of(
                keyframes,
                chunk_size,
                source.declared(),
                backward=args.backward,
                dino_every=tracker.dino_every,
            )
    is_drawn = "mp4" in shell.parse_formats(args.save, TRACK_FORMATS)
    drawing_bytes = num_points * DRAWING_BYTES
    if is_drawn and passes.summary and drawing_bytes > (free := free_memory()):
        raise ValueError(
            f"drawing {num_points:,} points needs about {format_bytes(drawing_bytes)} of memory, "
            f"but {format_bytes(free)} are free; use fewer points, or --save npz"
        )
    steps = Driver(tracker, source, stop, journal).track(
        keyframes, passes, backward=args.backward, min_distance=args.min_distance, names=names.points or ()
    )

    if len(keyframes.point) > num_points:
        what = "1 point" if num_points == 1 else f"{num_points} points"
        shell.say(f"{len(keyframes.point)} queries are the keyframes of {what}")
    if passes.summary:
        shell.say(passes.summary + ("; drawing them takes further time" if is_drawn else ""))
    return steps


def tracking_bar(
    source: FrameSource, total: int | None, earlier: int, waiting: str = ""
) -> AbstractContextManager[Callable[[], None]]:
    if earlier:
        shell.say(f"going on with {source.where}, after the {earlier} frames that an earlier run has tracked")
    return progress_bar(f"tracking {source.where}", total, "frames", waiting, earlier, stage=Stage.TRACKING)
