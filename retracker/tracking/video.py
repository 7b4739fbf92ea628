"""Tracking points through a whole video: in chunks of points, forward and backward."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import fields
from pathlib import Path
from typing import TypeVar

import numpy as np
import torch
from jaxtyping import Int
from torch import Tensor, nn

from retracker.cpu.accelerate import can_accelerate
from retracker.media.resizing import Size, format_size
from retracker.media.sources import WHOLE, Frame, FrameSource, Window, open_frames
from retracker.results import TrackResult
from retracker.tracking.config import CutConfig, Overrides
from retracker.tracking.cuts import CutFinder
from retracker.tracking.encoding import encode_ahead
from retracker.tracking.online import OnlineTracker
from retracker.tracking.queries import Layout, parse_queries
from retracker.tracking.state import EncodedFrame
from retracker.tracking.visibility import hide_behind_cuts, not_tracked
from retracker.types import Queries, Tracks

# The tracks of several frames share one block of memory: at most so many frames, and so many positions.
BLOCK_FRAMES = 128
BLOCK_POSITIONS = 2**20
# To track backward, so many frames are read at a time, or as many as fit in so many bytes.
READ_BACK = 32
READ_BACK_BYTES = 2**27
Numbered = TypeVar("Numbered")


def track(  # noqa: PLR0913 -- what is tracked (3), how (7), how much of it and who is told (3)
    model: nn.Module,
    video: Tensor | np.ndarray | str | Path | Iterable | FrameSource,
    queries: Tensor | np.ndarray | Sequence | Layout,
    backward: bool = False,
    image_size: int | None = None,
    progress: Callable[[], None] | None = None,
    max_frames: int | None = None,
    subpixel: bool = True,
    points_per_chunk: int | None = None,
    max_size: int | None = None,
    stop: Callable[[], bool] | None = None,
    visible_threshold: float | int | None = None,
    *,
    config: Overrides = None,
    fps: float | int | None = None,
) -> TrackResult:
    """Track points through a video.

    ``queries`` has one row (t, x, y) for each point: its frame, and its position there in raster pixels. It
    may also be a ``Grid``, a ``Mask`` or a ``Dense`` layout. ``video`` is a file, a folder of images, an
    array or list of uint8 frames, (3, H, W) or (H, W, 3), or an iterator of them. ``fps`` is the rate at
    which the frames were taken, if the video does not store it or stores another.

    Before its query's frame a point rests at its query, hidden, with confidence 0. With ``backward`` it is
    also tracked from its query back to the start; an iterator's frames up to the last query are then kept in
    memory. Behind a hard cut, points are hidden until they are confidently re-detected, unless
    ``visible_threshold`` is given. The result's ``reason`` says why a point is hidden.

    ``image_size``, ``subpixel``, ``max_size``, ``visible_threshold`` and ``config`` are those of
    ``OnlineTracker``. ``points_per_chunk`` limits the points of one pass through the video, which bounds
    memory and changes no track. ``progress`` is called after each frame, and ``stop`` before it. Once
    ``stop`` returns True, tracking ends at most two frames later, and what was not tracked has confidence 0.

    Raises ValueError for a network that tracks no points, an unknown setting, a video that cannot be decoded,
    and a query that is not finite, outside the frame or after the end; OSError for an unreadable file.
    """
    tracker = OnlineTracker(model, image_size, None, subpixel, max_size, visible_threshold, config=config)
    source = open_frames(video, WHOLE if max_frames is None else Window(end=max_frames), fps)
    points = parse_queries(queries, source.size())
    return _track_source(tracker, source, points, backward, points_per_chunk, progress, stop)


def _track_source(
    tracker: OnlineTracker,
    source: FrameSource,
    points: Queries,
    backward: bool,
    points_per_chunk: int | None,
    progress: Callable[[], None] | None,
    stop: Callable[[], bool] | None,
) -> TrackResult:
    size = source.size()
    declared = source.declared()
    if declared is not None and bool((points.frame >= declared).any()):  # before a long video is tracked
        _check_end(points, source.declared(exact=True) or declared)

    clip = _Clip(source, size, stop, tracker.config.cuts)
    clip_tracker = ClipTracker(tracker, points)
    for chunk in _chunks(len(points.frame), points_per_chunk, source):
        last = int(points.frame[chunk].max()) if backward and len(chunk) else 0
        for frames in (clip.forward(last), clip.backward(last)):
            clip_tracker.track_through(frames, chunk, progress, ahead=source.repeatable)
    if not clip.stopped:
        _check_end(points, len(clip.times))

    cuts = clip.shots.cuts
    tracks = hide_behind_cuts(clip_tracker.tracks(len(clip.times)), points.frame, cuts, tracker.config)
    return TrackResult(
        **vars(tracks),
        size=size,
        fps=source.fps,
        playback_fps=None if source.fps in (None, source.playback_fps) else source.playback_fps,
        times=None if None in clip.times else torch.tensor(clip.times, dtype=torch.float64),
        queries=torch.cat([points.frame[:, None].double(), points.xy.double()], dim=-1),
        cuts=tuple(cuts),
    )


class ClipTracker:
    """Tracks queries that are born in any frame, and keeps their tracks in all frames."""

    def __init__(self, tracker: OnlineTracker, queries: Queries) -> None:
        self._tracker = tracker
        self._queries = queries
        self._resting = not_tracked(queries.xy)
        # Frames share memory: small pieces would lie scattered, and what is freed between them would be lost.
        self._block_frames = min(BLOCK_FRAMES, 1 + BLOCK_POSITIONS // (1 + len(queries.xy)))
        self._blocks: list[Tracks] = []
        self.begin(torch.arange(len(queries.xy)))

    def begin(self, chosen: Int[Tensor, " n"]) -> None:
        """Go through the frames anew, to track only some of the queries."""
        self._tracker.reset()
        self._chosen = chosen
        self._query_of_id = chosen[:0]

    def track_through(
        self,
        frames: Iterable[tuple[int, Frame]],
        chosen: Int[Tensor, " n"],
        progress: Callable[[], None] | None,
        ahead: bool,
    ) -> None:
        """Track some of the queries through numbered frames; ``ahead``: frames may be read in advance."""
        self.begin(chosen)
        encoded: Generator[tuple[int, Frame | EncodedFrame], None, None] = (pair for pair in frames)
        if ahead and self._gains_from_encoding_ahead():
            births = set(self._queries.frame[chosen].tolist())
            encoded = encode_ahead(self._tracker.encode, frames, births, self._tracker.config.flow)
        with closing(encoded):
            for t, frame in encoded:
                self.step(t, frame)
                if progress is not None:
                    progress()

    def step(self, t: int, frame: Frame | EncodedFrame) -> None:
        """Track through frame ``t``: one that came before, or the next."""
        born = self._chosen[self._queries.frame[self._chosen] == t]
        if len(born):
            self._query_of_id = torch.cat([self._query_of_id, born])
            self._tracker.add_queries(self._queries.xy[born])
        tracks = self._tracker.step(frame)

        block, row = divmod(t, self._block_frames)
        if block == len(self._blocks):
            self._blocks.append(self._resting.map(lambda x: x.expand(self._block_frames, *x.shape).clone()))
        columns = self._query_of_id[tracks.ids]
        for field in fields(Tracks):
            getattr(self._blocks[block], field.name)[row, columns] = getattr(tracks, field.name)

    def tracks(self, num_frames: int) -> Tracks:
        """The tracks (T N) in the first frames."""
        first, *others = self._blocks or [self._resting.map(lambda x: x[None])]
        return first.map(lambda *blocks: torch.cat(blocks)[:num_frames].clone(), *others)

    def _gains_from_encoding_ahead(self) -> bool:
        """Whether a CPU has threads to spare, and little else to do for each frame."""
        model = self._tracker.model
        return (
            torch.get_num_threads() > 1
            and len(self._chosen) <= self._tracker.group_size
            and next(model.parameters()).device.type == "cpu"
            and (not model.compiled or can_accelerate(model))  # whole graphs gain more from all threads
            and not torch.is_autocast_enabled("cpu")  # it holds in one thread only
        )


class _Clip:
    """The numbered frames of a video, forward and backward, until ``stop`` returns True."""

    def __init__(
        self, source: FrameSource, size: Size, stop: Callable[[], bool] | None, cuts: CutConfig
    ) -> None:
        self.source = source
        self.size = size
        self.stopped = False
        self.times: list[float | None] = []  # of the frames that were read
        self.shots = CutFinder(cuts)
        self._stop = stop

    def forward(self, last: int) -> Iterator[tuple[int, Frame]]:
        """All frames; those up to ``last`` will be read backward, unless that is 0."""
        self.source.keep(last + 1 if last else 0)
        for t, (time, frame) in self._until_stopped(enumerate(self.source.timed())):
            if frame.shape[-2:] != self.size:
                got = format_size((frame.shape[-2], frame.shape[-1]))
                expected = f"expected {format_size(self.size)} like the first frame"
                raise ValueError(f"{self.source.name(t)}: {expected}, got {got}")
            if t == len(self.times):  # in the first pass
                self.times.append(time)
                self.shots.see(frame)
            yield t, frame

    def backward(self, last: int) -> Iterator[tuple[int, Frame]]:
        """From frame ``last`` to the first; none if that is the first."""
        last = min(last, len(self.times) - 1)
        count = max(1, min(READ_BACK, READ_BACK_BYTES // (3 * self.size[0] * self.size[1])))
        for end in range(last + 1, 0, -count) if last > 0 else ():
            start = max(0, end - count)
            frames = self.source.read(range(start, end))
            yield from self._until_stopped(reversed(list(enumerate(frames, start))))

    def _until_stopped(self, frames: Iterable[Numbered]) -> Iterator[Numbered]:
        for frame in frames:
            self.stopped = self.stopped or (self._stop is not None and self._stop())
            if self.stopped:
                return
            yield frame


def _chunks(count: int, size: int | None, source: FrameSource) -> tuple[Int[Tensor, " n"], ...]:
    """The queries of each pass through the video, by index."""
    if size is not None and size < 1:
        raise ValueError(f"points_per_chunk: expected a positive number, got {size}")
    chunks = torch.arange(count).split(size or max(1, count))
    if len(chunks) > 1 and not source.repeatable:
        raise ValueError(
            "points_per_chunk: an iterator's frames can be read only once; give it a file or a list"
        )
    return chunks


def _check_end(queries: Queries, num_frames: int) -> None:
    late = (queries.frame >= num_frames).nonzero()[:, 0].tolist()
    if late:
        raise ValueError(
            f"query {late[0]} is in frame {queries.frame[late[0]]}, after the end: "
            f"the video has {num_frames} frames (0 to {num_frames - 1})"
        )
