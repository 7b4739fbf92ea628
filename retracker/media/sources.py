"""Frame sources: a video file, image files, an array or an iterator. A window selects some of the frames."""

import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from fractions import Fraction
from functools import cached_property
from itertools import chain, islice
from pathlib import Path
from typing import Any

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.image import TiffPages, is_tiff, read_pixels, to_bytes, to_rgb, value_range
from retracker.media.timing import check_fps, is_watchable
from retracker.media.video import SQUARE, UNKNOWN_FPS, count_frames, iterate_timed, probe, read_frames

PICTURE_ENDINGS = frozenset(
    "avif bmp heic heif jfif jp2 jpe jpeg jpg pbm pgm png pnm ppm tif tiff webp".split()
)
VIDEO_ENDINGS = frozenset(  # of what FFmpeg reads; its own lists do not tell videos from sound and text
    "264 265 3g2 3gp 3gpp amv apng asf av1 avc avi cine divx dv dvr-ms evo f4v flv gif gxf h261 h263 h264 "
    "h265 hevc insv ivf lrv m1v m2p m2t m2ts m2v m4v mj2 mjpeg mjpg mk3d mkv mod mov mp4 mp4v mpe mpeg mpg "
    "mpv mts mxf nsv nut obu ogm ogv ogx qt rm rmvb ser tod tp trp ts vc1 vob webm wmv wtv xvid y4m".split()
)
SAMPLES = 16  # frames of a video from which its range of values is estimated
CHANNELS = (1, 3, 4)  # grey, colours, colours with alpha

Frame = UInt8[Tensor, "3 H W"]
TimedFrame = tuple[float | None, Tensor]  # s, when it was taken (None: unknown), and the frame


@dataclass(frozen=True, kw_only=True)
class Window:
    """Frames ``start``, ``start + stride``, ... before ``end`` of a source."""

    start: int = 0
    end: int | None = None
    stride: int = 1

    def __post_init__(self) -> None:
        if self.start < 0 or self.stride < 1:
            got = f"got start {self.start}, stride {self.stride}"
            raise ValueError(f"expected a start from 0 and a stride from 1, {got}")
        if self.end is not None and self.end <= self.start:
            raise ValueError(f"expected an end after the start ({self.start}), got {self.end}")

    def count(self, available: int) -> int:
        """How many of the first ``available`` frames it selects."""
        return len(range(available)[self.start : self.end : self.stride])

    def number(self, index: int) -> int:
        """The source's frame number for an index into the window."""
        return self.start + index * self.stride

    def take(self, items: Iterable) -> Iterator:
        return islice(items, self.start, self.end, self.stride)


WHOLE = Window()


class FrameSource(ABC):
    """The frames of a window, in order."""

    window: Window
    where: str  # as users named it
    fps: float | None = None  # at which the source's frames were taken; None: unknown
    pixel_aspect: Fraction = SQUARE
    repeatable = True  # whether all frames can be read more than once

    @abstractmethod
    def timed(self) -> Iterator[TimedFrame]:
        """Yield (timestamp, frame) lazily."""

    @abstractmethod
    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        """The frames at these indices into the window."""

    @property
    def playback_fps(self) -> float:
        """The rate at which the source's frames are played."""
        return self.fps if self.fps and is_watchable(self.fps) else float(UNKNOWN_FPS)

    def name(self, index: int) -> str:
        """A frame's name for messages."""
        return f"{self.where}, frame {self.window.number(index)}"

    def first(self) -> Tensor | None:
        """Peek at the first frame; None if there is none."""
        return next(iter(self), None)

    def size(self) -> tuple[int, int]:
        """Height and width of the first frame."""
        first, start = self.first(), self.window.start
        if first is None and start:
            raise ValueError(f"{self.where}: has no frame {start}")
        if first is None:
            raise ValueError("expected a video of at least one frame, got none")
        return first.shape[-2], first.shape[-1]

    def keep(self, count: int) -> None:  # noqa: B027 -- only iterators need to
        """Keep the first ``count`` frames, when they come, for ``read``."""

    def declared(self, *, exact: bool = False) -> int | None:  # noqa: ARG002 -- of files whose index is short
        """How many frames there should be, if that is known without decoding."""
        return None

    def __iter__(self) -> Iterator[Tensor]:
        return (frame for _, frame in self.timed())


class VideoFile(FrameSource):
    """A video file."""

    def __init__(self, path: str | Path, window: Window = WHOLE) -> None:
        self.path, self.where, self.window = Path(path), str(path), window
        self._info = probe(path)
        self.fps, self.pixel_aspect = self._info.capture_fps, self._info.pixel_aspect

    @property
    def playback_fps(self) -> float:
        return self._info.fps

    def timed(self) -> Iterator[TimedFrame]:
        shown = self.window.take(iterate_timed(self.path))
        return ((time / self._info.slowdown, frame) for time, frame in shown)

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return read_frames(self.path, [self.window.number(index) for index in indices])

    def size(self) -> tuple[int, int]:
        if self.declared() == 0:  # the window starts after the end, if the index is right
            return super().size()
        return self._info.height, self._info.width

    def declared(self, *, exact: bool = False) -> int | None:
        """A fragmented file's index holds its first fragment only: ``exact`` counts the packets."""
        if self._info.num_frames is None:
            return None
        return self.window.count(count_frames(self.path) if exact else self._info.num_frames)


class FrameArray(FrameSource):
    """An array, or a sequence of frames (see ``rgb``) or of (time, frame); any dtype, all scaled alike."""

    def __init__(self, video: Tensor | np.ndarray | Sequence, window: Window = WHOLE) -> None:
        if isinstance(video, (Tensor, np.ndarray)):
            shape = tuple(video.shape)
            if len(shape) not in (3, 4) or (len(shape) == 3 and 3 in shape):
                raise ValueError(f"expected a video of shape (T, 3, H, W) or (T, H, W, 3), got {shape}")
        self._video, self.where, self.window = video, "the video", window

    def timed(self) -> Iterator[TimedFrame]:
        return map(self._timed_frame, range(self.declared()))

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return torch.stack([self._timed_frame(index)[1] for index in indices])

    def declared(self, *, exact: bool = False) -> int:  # noqa: ARG002 -- it always is
        return self.window.count(len(self._video))

    def _stored(self, number: int) -> tuple[float | None, Any]:
        """The time and the pixels of a frame, counted in the whole source."""
        return _with_time(self._video[number])

    def _rgb(self, frame: Any) -> Frame:
        return rgb(frame)

    def _timed_frame(self, index: int) -> TimedFrame:
        time, frame = self._stored(self.window.number(index))
        is_uint8 = str(frame.dtype).endswith("uint8")  # of either library
        return time, self._rgb(frame if is_uint8 else to_bytes(_to_numpy(frame), self._levels))

    @cached_property
    def _levels(self) -> tuple[float, float]:
        """Black and white levels, sampled from the whole video so that all windows agree."""
        frames, last = [], len(self._video) - 1
        for number in sorted({round(sample * last / (SAMPLES - 1)) for sample in range(SAMPLES)}):
            with suppress(ValueError, OSError):  # raised again if that frame is read
                frames.append(_to_numpy(self._stored(number)[1]))
        return value_range([frame for frame in frames if frame.dtype != np.uint8])


class ImageFiles(FrameArray):
    """An image sequence, or a multi-page TIFF."""

    def __init__(self, where: str | Path, files: Sequence[Path], window: Window) -> None:
        if not files:
            raise ValueError(f"{where}: holds no picture and no video")
        self._files, self._is_stack = files, len(files) == 1 and is_tiff(files[0])
        super().__init__(TiffPages(files[0]) if self._is_stack else files, window)
        self.where = str(files[0] if self._is_stack else where)

    def name(self, index: int) -> str:
        return super().name(index) if self._is_stack else str(self._files[self.window.number(index)])

    def _stored(self, number: int) -> tuple[float | None, Any]:
        if self._is_stack:
            return super()._stored(number)
        path = self._files[number]
        pages = TiffPages(path) if is_tiff(path) else [read_pixels(path)]
        if len(pages) > 1:
            raise ValueError(
                f"{path}: is a film of {len(pages)} pages; name it, not a folder of several files"
            )
        return None, pages[0]

    def _rgb(self, frame: np.ndarray) -> Frame:
        return to_rgb(frame)


class FrameStream(FrameSource):
    """An iterator of frames, or of pairs of a time and a frame: all but those kept can be read only once."""

    repeatable = False

    def __init__(self, frames: Iterable, window: Window = WHOLE, where: str = "the video") -> None:
        self.where, self.window = where, window
        self._frames = ((time, rgb(frame)) for time, frame in map(_with_time, window.take(frames)))
        self._kept: list[Tensor] = []
        self._to_keep, self._consumed = 0, False
        self._next: list[TimedFrame] = []  # peeked at, and not yielded yet

    def keep(self, count: int) -> None:
        self._to_keep = count

    def first(self) -> Tensor | None:
        self._next = self._next or list(islice(self._frames, 1))
        return self._next[0][1] if self._next else None

    def timed(self) -> Iterator[TimedFrame]:
        if self._consumed:
            raise ValueError(f"{self.where}: its frames can be read only once")
        self._consumed = True
        for time, frame in chain(self._next, self._frames):
            if len(self._kept) < self._to_keep:
                self._kept.append(frame.clone())  # cameras write each frame into the same memory
            yield time, frame

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return torch.stack([self._kept[index] for index in indices])


class Retimed(FrameSource):
    """The frames of another source, taken evenly at a rate that the user states."""

    def __init__(self, source: FrameSource, fps: float | int) -> None:
        self.fps: float = check_fps(fps)
        self._source = source
        self.window = source.window
        self.where = source.where
        self.pixel_aspect = source.pixel_aspect
        self.repeatable = source.repeatable

    @property
    def playback_fps(self) -> float:
        return self._source.playback_fps if isinstance(self._source, VideoFile) else super().playback_fps

    def timed(self) -> Iterator[TimedFrame]:
        return ((self.window.number(index) / self.fps, frame) for index, frame in enumerate(self._source))

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return self._source.read(indices)

    def name(self, index: int) -> str:
        return self._source.name(index)

    def first(self) -> Tensor | None:
        return self._source.first()

    def size(self) -> tuple[int, int]:
        return self._source.size()

    def keep(self, count: int) -> None:
        self._source.keep(count)

    def declared(self, *, exact: bool = False) -> int | None:
        return self._source.declared(exact=exact)


def open_frames(
    video: Tensor | np.ndarray | str | Path | Iterable | FrameSource,
    window: Window = WHOLE,
    fps: float | int | None = None,
) -> FrameSource:
    """The frames of a file, a folder of pictures, an array, a sequence or an iterator.

    ``fps`` is the rate at which they were taken; it replaces the times that they come with.
    """
    if fps is not None:
        return Retimed(open_frames(video, window), fps)
    if isinstance(video, FrameSource):
        if window != WHOLE:
            raise ValueError("expected no window (max_frames) beside frames that have one of their own")
        return video
    if isinstance(video, (str, Path)):
        path = Path(video)
        if path.is_dir():
            return ImageFiles(video, pictures_in(path), window)
        is_stack = path.is_file() and is_tiff(path)
        return ImageFiles(video, [path], window) if is_stack else VideoFile(video, window)
    if isinstance(video, (Tensor, np.ndarray, Sequence)):
        return FrameArray(video, window)
    return FrameStream(video, window)


def rgb(frame: Tensor | np.ndarray) -> Frame:
    """A uint8 frame, channels first or last, as (3,H,W); it may be grey, or have alpha, which is dropped."""
    if isinstance(frame, np.ndarray) and (min(frame.strides, default=0) < 0 or not frame.flags.writeable):
        frame = frame.copy()  # torch does not support negative strides, and warns of read-only memory
    frame = torch.as_tensor(frame)
    shape = tuple(frame.shape)
    if frame.dtype == torch.uint8 and 0 not in shape:
        if len(shape) == 2:
            return frame.expand(3, -1, -1)
        if len(shape) == 3 and shape[0] in CHANNELS:
            return frame[:3].expand(3, -1, -1)
        if len(shape) == 3 and shape[-1] in CHANNELS:
            return rgb(frame.permute(2, 0, 1))
    raise ValueError(
        f"expected a frame of shape (3, H, W) or (H, W, 3) and type uint8, "
        f"got shape {shape} and type {str(frame.dtype).removeprefix('torch.')}; "
        "bring deeper ones to 0 ... 255, all frames of a film alike"
    )


def pictures_in(folder: str | Path) -> list[Path]:
    """The images in a folder, in natural order."""
    return _files_in(folder, PICTURE_ENDINGS)


def videos_in(folder: str | Path) -> list[Path]:
    """The videos in a folder, in natural order."""
    return _files_in(folder, VIDEO_ENDINGS)


def _files_in(folder: str | Path, endings: frozenset[str]) -> list[Path]:
    def key(path: Path) -> list[tuple[int, str]]:
        # Numbers by size, not letter by letter: frame_10 comes after frame_9.
        return [(int(part), "") if part.isdigit() else (-1, part) for part in re.split(r"(\d+)", path.name)]

    paths = (path for path in Path(folder).iterdir() if path.suffix.lower()[1:] in endings)
    return sorted((path for path in paths if path.is_file() and not path.name.startswith(".")), key=key)


def _with_time(item: Any) -> tuple[float | None, Any]:
    return item if isinstance(item, tuple) else (None, item)


def _to_numpy(frame: Tensor | np.ndarray) -> np.ndarray:
    if not isinstance(frame, Tensor):
        return np.asarray(frame)
    supported = frame.float() if frame.dtype == torch.bfloat16 else frame  # numpy has no such type
    return supported.numpy(force=True)
