"""Before a video is tracked: how many points go into one pass through it, and how long all passes take."""

from dataclasses import dataclass
from itertools import islice
from time import perf_counter

import torch

from retracker.media.sources import FrameSource
from retracker.memory import check_room, check_room_together, format_bytes, free_memory
from retracker.stages.dino.step import between_dino_references
from retracker.tracking.keyframes import FORWARD_LANES, Keyframes
from retracker.tracking.online import OnlineTracker

MANY_POINTS = 2000  # with more, a trial measures what a point costs
TRIAL_POINTS, TRIAL_FRAMES = 512, 4
STATE_SHARE = 0.5  # of the free memory goes to the points' states; the rest is for work, and other programs
# States that are saved are copied meanwhile, and must be written within seconds.
SAVED_SHARE, SAVED_BYTES = 0.25, 2**30


@dataclass(frozen=True, kw_only=True)
class Passes:
    """How the points of a video are tracked."""

    chunks: list[range]  # the points of each pass
    steps: int | None  # frames that are tracked in all passes, forward and backward; None: not known
    seconds: float | None = None  # None: not estimated
    summary: str = ""  # for people, if there are many points


@dataclass(frozen=True, kw_only=True)
class Cost:
    """What tracking takes on this computer."""

    state_bytes: float  # of one point
    point_seconds: float  # of one point in one frame
    frame_seconds: float  # to encode one frame


def plan_passes(
    tracker: OnlineTracker,
    source: FrameSource,
    keyframes: Keyframes,
    points_per_chunk: int | None,
    *,
    backward: bool,
    apart: bool,
    saved: bool = False,
) -> Passes:
    """Passes of at most ``points_per_chunk`` points, and no more than fit into the free memory.

    ``apart``: points keep a distance, which costs the memory of keyframes. ``saved``: in a journal.
    Raises ValueError if the tracks do not fit, if an iterator would have to be read twice, or if points that
    depend on each other would have to be split.
    """
    if points_per_chunk is not None and points_per_chunk < 1:
        raise ValueError(f"points_per_chunk: expected a positive number, got {points_per_chunk}")
    num_points, num_frames = keyframes.num_points, source.declared()
    chunk_size = min(points_per_chunk or num_points, num_points)
    if chunk_size < num_points and not source.repeatable:
        raise ValueError(
            "points_per_chunk: an iterator's frames can be read only once; give it a file or a list"
        )
    counts = keyframes.point.bincount()
    tracks_bytes = check_room(num_points, num_frames, num_points if apart else int((counts > 1).sum()))
    num_runs = int(counts.clamp(max=FORWARD_LANES).sum())  # that are tracked at once, at most
    if num_runs <= MANY_POINTS:
        return passes_of(keyframes, chunk_size, num_frames, backward=backward, dino_every=tracker.dino_every)

    cost = measure_cost(tracker, source, keyframes, min(TRIAL_POINTS, chunk_size))
    backend = tracker.backend
    room = max(0, free_memory(backend.device) - (0 if backend.has_own_memory else tracks_bytes))
    point_bytes = cost.state_bytes * num_runs / num_points
    fitting = int((min(SAVED_SHARE * room, SAVED_BYTES) if saved else STATE_SHARE * room) / point_bytes)
    if not tracker.model.independent_points:
        check_room_together(chunk_size, point_bytes, room)
    elif source.repeatable:
        chunk_size = min(chunk_size, max(TRIAL_POINTS, fitting))
    elif num_points * point_bytes > room:
        raise ValueError(
            f"{num_points:,} points at once need about {format_bytes(num_points * point_bytes)} of memory, "
            f"but {format_bytes(room)} are free; use at most {fitting:,}, or a video that can be read again"
        )
    passes = passes_of(keyframes, chunk_size, num_frames, backward=backward, dino_every=tracker.dino_every)
    if not backend.time_grows_with_points:  # then the trial's few say nothing
        return passes
    return _with_estimate(passes, cost, num_runs, tracks_bytes + chunk_size * point_bytes)


def measure_cost(tracker: OnlineTracker, source: FrameSource, keyframes: Keyframes, num_points: int) -> Cost:
    """Track some points through the first frames. The quickest step counts: the first ones compile."""
    frames = list(islice(source, TRIAL_FRAMES)) if source.repeatable else [source.first()]
    tracker.reset()
    tracker.add_queries(keyframes.xy[torch.linspace(0, len(keyframes.xy) - 1, num_points).long()])
    encoding, stepping = [], []
    for t in range(TRIAL_FRAMES):
        frame = frames[t % len(frames)]
        assert frame is not None
        if frame.shape[-2:] != source.size():  # tracking will say which frame that is
            break
        start = perf_counter()
        encoded = tracker.encode(frame)
        encoding.append(perf_counter() - start)
        tracker.step(encoded)
        stepping.append(perf_counter() - start - encoding[-1])
    state_bytes = tracker.state_bytes()
    tracker.reset()
    return Cost(
        state_bytes=state_bytes / num_points,
        point_seconds=min(stepping[1:] or stepping) / num_points,
        frame_seconds=min(encoding),
    )


def format_duration(seconds: float) -> str:
    """Such as "40 s", "12 min", "3.5 hours" or "2.1 days"."""
    if seconds < 100:
        return f"{seconds:.0f} s" if seconds >= 10 else f"{seconds:.1f} s"
    if seconds < 100 * 60:
        return f"{seconds / 60:.0f} min"
    hours = seconds / 3600
    return f"{hours:.1f} hours" if hours < 48 else f"{hours / 24:.1f} days"


def passes_of(
    keyframes: Keyframes, chunk_size: int, num_frames: int | None, *, backward: bool, dino_every: int = 1
) -> Passes:
    """Passes of so many points each."""
    num_points = keyframes.num_points
    starts = range(0, max(1, num_points), max(1, chunk_size))
    chunks = [range(start, min(start + chunk_size, num_points)) for start in starts]
    if num_frames is None:
        return Passes(chunks=chunks, steps=None)

    # Each point goes back from its last keyframe to its first, or to the start.
    first = keyframes.earliest().frame
    last = first.scatter_reduce(0, keyframes.point, keyframes.frame, "amax")
    until = torch.zeros_like(first) if backward else first
    steps = len(chunks) * num_frames
    for chunk_last, chunk_until in zip(last.split(starts.step), until.split(starts.step), strict=True):
        goes_back = chunk_last > chunk_until
        if goes_back.any():
            back = range(int(chunk_last[goes_back].max()), int(chunk_until[goes_back].min()) - 1, -1)
            steps += len(from_regular_dino_reference(back, num_frames, dino_every))
    return Passes(chunks=chunks, steps=steps)


def from_regular_dino_reference(back: range, num_frames: int, dino_every: int) -> range:
    """The frames of a backward pass, begun so early that DINOv2's references do not depend on its points."""
    if not back:
        return back
    return range(between_dino_references(back[::-1], num_frames, dino_every)[-1], back.stop, -1)


def _with_estimate(passes: Passes, cost: Cost, num_runs: int, peak_bytes: float) -> Passes:
    chunks = passes.chunks
    step_seconds = cost.frame_seconds + cost.point_seconds * num_runs / len(chunks)
    seconds = None if passes.steps is None else passes.steps * step_seconds
    if seconds is None:
        duration = f"{format_duration(len(chunks) * step_seconds)} for each frame"
    else:
        duration = format_duration(seconds)
    how = f", in {len(chunks):,} passes of {len(chunks[0]):,}" if len(chunks) > 1 else ""
    summary = f"{chunks[-1].stop:,} points{how}: about {duration}, and {format_bytes(peak_bytes)} of memory"
    return Passes(chunks=chunks, steps=passes.steps, seconds=seconds, summary=summary)
