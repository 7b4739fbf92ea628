"""Tracking points through a whole video."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import TypeVar

import numpy as np
import torch
from jaxtyping import Int
from torch import Tensor, nn

from retracker.cpu.accelerate import has_twin
from retracker.media.cuts import CutFinder, visible_across_cuts
from retracker.media.resizing import Size, format_size
from retracker.media.sources import WHOLE, Frame, FrameSource, Window, open_frames
from retracker.results import TrackResult
from retracker.tracking.encoding import EncodedFrame, encode_ahead
from retracker.tracking.online import OnlineTracker
from retracker.tracking.queries import Layout, parse_queries
from retracker.types import Queries, Tracks

MOST_ROWS, MOST_ANSWERS = 128, 2**20  # frames, and their tracks, that share one piece of memory
READ_BACK, READ_BACK_BYTES = 32, 2**27  # frames that are read at a time to track backward
Numbered = TypeVar("Numbered")


def track(  # noqa: PLR0913 -- what is tracked (3), how (6), how much of it and who is told (3)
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
) -> TrackResult:
    """Track the queries (N, 3) = (t, x, y), frame and raster px, or a ``Grid``, ``Mask`` or ``Dense`` layout.

    The video is a file, a folder of pictures, an array or list of uint8 frames, (3, H, W) or (H, W, 3), or an
    iterator of them. Memory does not grow with its length, but an iterator's frames up to the last query are
    kept if ``backward``, which also tracks each point from its query back to the start. Without it, frames
    before a query hold its own position, hidden, with confidence 0. Behind a hard cut points are hidden until
    they are confidently re-detected, unless ``visible_threshold`` is given.

    ``image_size``, ``subpixel``, ``max_size`` and ``visible_threshold`` are those of ``OnlineTracker``. With
    ``points_per_chunk`` no more points are tracked in one pass through the video: that bounds memory and
    changes no track. ``progress`` is called after each frame, ``stop`` before it: once it returns True,
    tracking ends, at most two frames later, and what was not tracked has confidence 0.

    Raises ValueError for a net that tracks no points, a query that is not finite, outside the frame or after
    the end, and what ``open_frames`` and reading raise.
    """
    tracker = OnlineTracker(
        model, image_size, subpixel=subpixel, max_size=max_size, visible_threshold=visible_threshold
    )
    source = open_frames(video, WHOLE if max_frames is None else Window(end=max_frames))
    size = source.size()
    asked = parse_queries(queries, size)
    declared = source.declared()
    if declared is not None and bool((asked.frame >= declared).any()):  # saves tracking a long film first
        _check_end(asked, source.declared(exact=True) or declared)
    chunks = _chunks(len(asked.frame), points_per_chunk, source)
    clip, tracked = _Clip(source, size, stop), ClipTracker(tracker, asked)
    for chunk in chunks:
        last = int(asked.frame[chunk].max()) if backward and len(chunk) else 0
        for frames in (clip.forward(last), clip.backward(last)):
            tracked.track_through(frames, chunk, progress, ahead=source.repeatable)
    if not clip.stopped:
        _check_end(asked, len(clip.times))
    found, cuts = tracked.tracks(len(clip.times)), clip.shots.cuts
    return TrackResult(
        tracks=found.tracks,
        visible=visible_across_cuts(found, asked.frame, cuts) if visible_threshold is None else found.visible,
        confidence=found.confidence,
        size=size,
        fps=source.fps,
        times=None if None in clip.times else torch.tensor(clip.times, dtype=torch.float64),
        queries=torch.cat([asked.frame[:, None].double(), asked.xy.double()], dim=-1),
        cuts=tuple(cuts),
    )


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


class _Clip:
    """The numbered frames of a video, forward and backward, until ``stop`` returns True."""

    def __init__(self, source: FrameSource, size: Size, stop: Callable[[], bool] | None) -> None:
        self.source, self.size, self._stop = source, size, stop
        self.stopped = False
        self.times: list[float | None] = []  # of the frames that were read
        self.shots = CutFinder()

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


class ClipTracker:
    """Tracks queries that are born in any frame, and keeps their tracks in all frames.

    In frames where a point was not tracked it rests at its query, hidden, with confidence 0.
    """

    def __init__(self, tracker: "OnlineTracker", queries: Queries) -> None:
        self._tracker, self._queries = tracker, queries
        hidden = torch.zeros(len(queries.xy))
        self._resting = Tracks(tracks=queries.xy, visible=hidden.bool(), confidence=hidden)
        # Frames share memory: small pieces would lie scattered, and what is freed between them would be lost.
        self._shared = min(MOST_ROWS, 1 + MOST_ANSWERS // (1 + len(hidden)))
        self._blocks: list[Tracks] = []
        self.begin(torch.arange(len(hidden)))

    def begin(self, chosen: Int[Tensor, " n"]) -> None:
        """Go through the frames anew, to track only some of the queries."""
        self._tracker.reset()
        self._chosen, self._order = chosen, chosen[:0]  # the latter as the tracker counts them

    def track_through(
        self,
        frames: Iterable[tuple[int, Frame]],
        chosen: Int[Tensor, " n"],
        progress: Callable[[], None] | None,
        ahead: bool,
    ) -> None:
        """Track some of the queries through numbered frames; ``ahead``: the next may be read before one is.

        That saves time where a CPU has threads to spare, and little else to do for each frame.
        """
        self.begin(chosen)
        model = self._tracker.model
        ahead &= torch.get_num_threads() > 1 and len(chosen) <= self._tracker.group_size
        ahead &= next(model.parameters()).device.type == "cpu"
        ahead &= not model.compiled or has_twin(model)  # whole graphs gain more from all threads
        ahead &= not torch.is_autocast_enabled("cpu")  # it is of one thread
        births = set(self._queries.frame[chosen].tolist())
        encoded = encode_ahead(self._tracker.encode, frames, births) if ahead else (pair for pair in frames)
        with closing(encoded):
            for t, frame in encoded:
                self.step(t, frame)
                if progress is not None:
                    progress()

    def step(self, t: int, frame: Frame | EncodedFrame) -> None:
        """Track through frame ``t``: one that came before, or the next."""
        born = self._chosen[self._queries.frame[self._chosen] == t]
        if len(born):
            self._order = torch.cat([self._order, born])
            self._tracker.add_queries(self._queries.xy[born])
        found = self._tracker.step(frame)
        if t == len(self._blocks) * self._shared:
            self._blocks.append(self._resting.map(lambda x: x.expand(self._shared, *x.shape).clone()))
        block, row = self._blocks[t // self._shared], t % self._shared
        for name in ("tracks", "visible", "confidence"):
            getattr(block, name)[row, self._order[found.ids]] = getattr(found, name)

    def tracks(self, num_frames: int) -> Tracks:
        """The tracks (T N) in the first frames."""
        first, *others = self._blocks or [self._resting.map(lambda x: x[None])]
        return first.map(lambda *blocks: torch.cat(blocks)[:num_frames].clone(), *others)


def _check_end(asked: Queries, num_frames: int) -> None:
    late = (asked.frame >= num_frames).nonzero()[:, 0].tolist()
    if late:
        raise ValueError(
            f"query {late[0]} is in frame {asked.frame[late[0]]}, after the end: "
            f"the video has {num_frames} frames (0 to {num_frames - 1})"
        )
