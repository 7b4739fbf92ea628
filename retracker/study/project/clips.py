"""A video as the browser app reads it: its metadata, and its frames as JPEG."""

from collections import OrderedDict
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path
from threading import RLock
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.resizing import finest_size, format_size
from retracker.media.timing import lacks_capture_rate
from retracker.media.video import probe, read_frames, scan_packets
from retracker.study.errors import NotFound, UserError, naming
from retracker.study.project.points import Anchor

MAX_PIXELS = 8192 * 4608
JPEG_PX = 1280  # longer side of the frames that the page shows; positions stay in px of the video
CACHE_BYTES = 48 * 2**20  # of JPEG
BATCH_BYTES = 64 * 2**20  # of raw frames that are decoded at once


class ListedVideo(NamedTuple):
    """A video that has not been opened."""

    path: Path
    name: str
    num_bytes: int


@dataclass(frozen=True, kw_only=True)
class SessionClip:
    """A session's video file and its metadata."""

    path: Path
    name: str
    size: tuple[int, int]  # height and width, px
    fps: float  # of playback
    num_frames: int
    times: tuple[float, ...] | None  # s, as the packets declare them
    pixel_aspect: Fraction  # a pixel's width by its height
    slowdown: float = 1.0  # seconds of playback for a real second, as the file notes
    lacks_rate: bool = False  # it is slow motion, and does not note how slow
    has_fps: bool = True  # the file states ``fps``, which otherwise only serves to play it
    is_bare: bool = False  # as in ``VideoInfo``
    num_bytes: int = 0

    @property
    def capture_fps(self) -> float | None:
        """The rate at which the frames were taken, as far as the file tells."""
        return self.fps * self.slowdown if self.has_fps else None

    def batch_size(self, most: int) -> int:
        """How many frames to decode at once."""
        return min(most, max(1, BATCH_BYTES // (3 * self.size[0] * self.size[1])))

    def check_frame(self, t: int, refusal: type[UserError] = UserError) -> None:
        if not 0 <= t < self.num_frames:
            last = self.num_frames - 1
            raise refusal(f"there is no frame {t}: the video's frames are 0 to {last}")

    def anchor(self, t: int, x: float, y: float) -> Anchor:
        """Raises UserError if it lies outside the video."""
        self.check_frame(t)
        if not (0 <= x <= self.size[1] and 0 <= y <= self.size[0]):  # also for NaN
            raise UserError(f"the point ({x:g}, {y:g}) lies outside the frame of {format_size(self.size)}")
        return Anchor(t, float(x), float(y))


def open_clip(path: Path, name: str) -> SessionClip:
    """Probe a video; raises UserError if it is unreadable or too large."""
    with naming(path, name):
        info, (num_frames, times) = probe(path), scan_packets(path)
    size = (info.height, info.width)
    if info.height * info.width > MAX_PIXELS:
        raise UserError(f"{name}: frames of {format_size(size)} are larger than the app can show")
    return SessionClip(
        path=path,
        name=name,
        size=size,
        fps=info.playback_fps,
        num_frames=max(1, num_frames),
        times=tuple(times) if times and len(times) == num_frames else None,
        pixel_aspect=info.pixel_aspect,
        num_bytes=path.stat().st_size,
        slowdown=info.slowdown,
        lacks_rate=info.slowdown == 1 and lacks_capture_rate(path, info.playback_fps),
        has_fps=info.fps is not None,
        is_bare=info.is_bare,
    )


class FrameCache:
    """An LRU cache of a video's frames as JPEG; neighbouring frames are decoded together."""

    BATCH = 16  # frames, at most

    def __init__(self) -> None:
        self._lock = RLock()
        self._jpegs: OrderedDict[int, bytes] = OrderedDict()

    def jpeg(self, clip: SessionClip, t: int) -> bytes:
        """Frame ``t``; raises UserError if there is none, or it cannot be read."""
        clip.check_frame(t, NotFound)
        with self._lock, naming(clip.path, clip.name):  # a request for a neighbour waits, and finds it here
            if t not in self._jpegs:
                size = clip.batch_size(self.BATCH)
                batch = range(clip.num_frames)[t - t % size :][:size]
                try:
                    frames = read_frames(clip.path, batch)
                except ValueError:  # the video ends earlier than it declares
                    batch, frames = range(t, t + 1), read_frames(clip.path, [t])
                for number, frame in zip(batch, frames, strict=True):
                    self.put(number, frame)
            self._jpegs.move_to_end(t)
            return self._jpegs[t]

    def put(self, t: int, frame: UInt8[Tensor, "3 H W"]) -> None:
        with self._lock:
            if t in self._jpegs:
                return
            self._jpegs[t] = jpeg_of(frame, JPEG_PX)
            while len(self._jpegs) > self.BATCH and sum(map(len, self._jpegs.values())) > CACHE_BYTES:
                self._jpegs.popitem(last=False)


def jpeg_of(frame: UInt8[Tensor, "3 H W"], longer_side: int | None = None) -> bytes:
    pixels = np.ascontiguousarray(frame.flip(0).permute(1, 2, 0).numpy())  # H W 3, BGR
    height, width = finest_size((pixels.shape[0], pixels.shape[1]), longer_side)
    pixels = cv2.resize(pixels, (width, height), interpolation=cv2.INTER_AREA)
    return cv2.imencode(".jpg", pixels, [cv2.IMWRITE_JPEG_QUALITY, 90])[1].tobytes()
