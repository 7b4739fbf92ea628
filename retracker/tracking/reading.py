"""The numbered frames that the driver reads: forward, backward, of an excerpt, and until it is stopped."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.resizing import Size, format_size
from retracker.media.sources import WHOLE, Frame, FrameSource, TimedFrame
from retracker.media.tracked_images import describe_images
from retracker.stages.visibility.cuts import CutFinder
from retracker.stages.visibility.settings import CutConfig
from retracker.tracking.ahead import read_ahead
from retracker.tracking.journal import Journal

# To track backward, so many frames are read at a time, or as many as fit in so many bytes.
READ_BACK = 32
READ_BACK_BYTES = 2**27
SEEK_FROM = 64  # frames: a short excerpt that begins later is not decoded from the start of the video


class OtherSizeError(ValueError):
    """A frame differs in size from the first."""


class Clip:
    """The numbered frames of a video, forward and backward, until ``stop`` returns True.

    It notes their times and the cuts between them, also in a ``journal``. If it ``decodes_ahead``, a thread
    reads the source.
    """

    def __init__(
        self,
        source: FrameSource,
        stop: Callable[[], object] | None,
        cuts: CutConfig,
        journal: Journal | None = None,
        *,
        decodes_ahead: bool = False,
    ) -> None:
        self.source = source
        self.size = source.size()
        self.stopped = False
        self.num_frames = 0  # that were handed out, or skipped as done
        self.times: list[float] = []  # of the frames that were read, also by an earlier process; NaN: unknown
        self._has_ended = False
        self._shots = CutFinder(cuts)
        self._stop = stop
        self._decoded: Callable[[Iterator], Iterator] = read_ahead if decodes_ahead else iter
        if journal is not None:
            journal.attach("clip", self, growing=["times"])

    @property
    def cuts(self) -> tuple[int, ...]:
        return tuple(cut for cut in self._shots.cuts if cut < self.num_frames)

    def forward(self, start: int = 0) -> Iterator[tuple[int, Frame]]:
        """All frames from ``start`` on. Those before it must have been read, perhaps by another process."""
        self.num_frames = max(self.num_frames, start)
        if self._has_ended and start == len(self.times):
            return
        for t, timed in self._until_stopped(enumerate(self._decoded(self.source.timed_from(start)))):
            if timed is None or t < start:
                continue
            time, frame = timed
            if frame.shape[-2:] != self.size:
                got = format_size((frame.shape[-2], frame.shape[-1]))
                expected = f"expected {format_size(self.size)} like the first frame"
                raise OtherSizeError(f"{self.source.name(t)}: {expected}, got {got}")
            if t == len(self.times):  # in the first pass
                self.times.append(math.nan if time is None else time)
                self._shots.see(frame)
            self.num_frames = max(self.num_frames, t + 1)
            yield t, frame
        self._has_ended = self._has_ended or not self.stopped

    def read(self, span: range) -> Iterator[tuple[int, Frame]]:
        """The frames of a span, which may run backward."""
        return self._until_stopped(self._decoded(read_span(self.source, span)))

    def description(self) -> dict[str, Any]:
        """The fields of a ``TrackResult`` that describe the frames so far."""
        source = self.source
        times = torch.tensor(self.times[: self.num_frames], dtype=torch.float64)
        return {
            "size": self.size,
            "pixel_aspect": float(source.pixel_aspect),
            "fps": source.fps,
            "playback_fps": None if source.fps in (None, source.playback_fps) else source.playback_fps,
            "times": None if times.isnan().any() else times,
            "cuts": self.cuts,
            **describe_images(source, self.num_frames),
        }

    def state_dict(self) -> dict[str, Any]:
        shots = {
            name: torch.from_numpy(value) if isinstance(value, np.ndarray) else value
            for name, value in vars(self._shots).items()
            if not isinstance(value, CutConfig)
        }
        return {"times": self.times, "has_ended": self._has_ended, "shots": shots}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        self.times = state["times"].tolist()
        self._has_ended = state["has_ended"]
        for name, value in state["shots"].items():
            setattr(self._shots, name, value.numpy() if isinstance(value, Tensor) else value)

    def _until_stopped[Numbered](self, frames: Iterable[Numbered]) -> Iterator[Numbered]:
        for frame in frames:
            self.stopped = self.stopped or (self._stop is not None and bool(self._stop()))
            if self.stopped:
                return
            yield frame


class Excerpt(FrameSource):
    """Some ``frames`` of a source, in their order, as a video without times whose frames count from 0.

    Reading raises ValueError if the source ends before them.
    """

    def __init__(self, source: FrameSource, frames: range) -> None:
        self._source = source
        self._frames = frames
        self._size = source.size()
        self.where = source.where
        self.window = WHOLE

    def timed(self) -> Iterator[TimedFrame]:
        frames = self._frames
        is_far = self._source.window.number(frames.start) > max(SEEK_FROM, len(frames))
        if is_far or frames.step != 1:
            yield from ((None, frame) for _, frame in read_span(self, range(len(frames))))
            return
        timed = islice(self._source.timed_from(frames.start), frames.start, None)
        for t in frames:
            if (pair := next(timed, None)) is None:
                raise ValueError(f"{self.where}: ends before frame {t}")
            yield None, pair[1]

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return self._source.read([self._frames[index] for index in indices])

    def name(self, index: int) -> str:
        return self._source.name(self._frames[index])

    def size(self) -> Size:
        return self._size

    def declared(self, *, exact: bool = False) -> int:  # noqa: ARG002 -- it always is
        return len(self._frames)


def read_span(source: FrameSource, span: range) -> Iterator[tuple[int, Frame]]:
    """Numbered frames in the order of ``span``, which may run backward; a few are read at a time."""
    height, width = source.size()
    count = max(1, min(READ_BACK, READ_BACK_BYTES // (3 * height * width)))
    for start in range(0, len(span), count):
        batch = span[start : start + count]
        ascending = sorted(batch)
        frames = source.read(ascending)
        yield from ((t, frames[t - ascending[0]]) for t in batch)
