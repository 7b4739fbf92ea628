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

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.image import read_page, read_pixels, to_bytes, to_rgb, value_range
from retracker.media.tiff import TiffPages, is_tiff
from retracker.media.video import SQUARE, count_frames, iterate_timed, probe, read_frames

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
TimedFrame = tuple[float | None, Tensor]  # s, when it is shown (None: unknown), and the frame


@dataclass(frozen=True, kw_only=True)
class Window:
    """Frames ``start``, ``start + stride``, ... before ``end`` of a source."""

    start: int = 0
    end: int | None = None
    stride: int = 1

    def __post_init__(self) -> None:
        if self.start < 0 or self.stride < 1:
            raise ValueError(
                f"expected a start from 0 and a stride from 1, got start {self.start}, stride {self.stride}"
            )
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
    fps: float | None = None  # of the source; None: unknown
    pixel_aspect: Fraction = SQUARE
    repeatable = True  # whether all frames can be read more than once

    @abstractmethod
    def timed(self) -> Iterator[TimedFrame]:
        """Yield (timestamp, frame) lazily."""

    @abstractmethod
    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        """The frames at these indices into the window."""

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
        self.fps, self.pixel_aspect = self._info.fps, self._info.pixel_aspect

    def timed(self) -> Iterator[TimedFrame]:
        return self.window.take(iterate_timed(self.path))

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


class StoredFrames(FrameSource):
    """Random-access frames of any dtype, all scaled to uint8 alike."""

    @abstractmethod
    def pixels(self, number: int) -> np.ndarray:
        """A frame, counted in the whole source: (H, W) or (H, W, C), as it is stored."""

    @abstractmethod
    def __len__(self) -> int:
        """How many frames the whole source has."""

    def timed(self) -> Iterator[TimedFrame]:
        return ((None, self._frame(self.window.number(index))) for index in range(self.declared()))

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return torch.stack([self._frame(self.window.number(index)) for index in indices])

    def declared(self, *, exact: bool = False) -> int:  # noqa: ARG002 -- it always is
        return self.window.count(len(self))

    def _frame(self, number: int) -> Frame:
        return to_rgb(self._bytes(self.pixels(number)))

    def _bytes(self, pixels: np.ndarray) -> np.ndarray:
        return pixels if pixels.dtype == np.uint8 else to_bytes(pixels, self._span)

    @cached_property
    def _span(self) -> tuple[float, float]:
        """Black and white levels, sampled from the whole video so that all windows agree."""
        frames = []
        for number in sorted({round(share * (len(self) - 1) / (SAMPLES - 1)) for share in range(SAMPLES)}):
            with suppress(ValueError, OSError):  # raised again if that frame is read
                frames.append(self.pixels(number))
        return value_range([frame for frame in frames if frame.dtype != np.uint8])


class PictureFiles(StoredFrames):
    """An image sequence, or a multi-page TIFF."""

    def __init__(self, where: str | Path, files: Sequence[Path], window: Window = WHOLE) -> None:
        if not files:
            raise ValueError(f"{where}: holds no picture and no video")
        self._files, self.window = files, window
        self._pages = TiffPages(files[0]) if len(files) == 1 and is_tiff(files[0]) else None
        self.where = str(where if self._pages is None else files[0])

    def __len__(self) -> int:
        return len(self._files if self._pages is None else self._pages)

    def name(self, index: int) -> str:
        return super().name(index) if self._pages else str(self._files[self.window.number(index)])

    def pixels(self, number: int) -> np.ndarray:
        if self._pages is not None:
            return read_page(self._pages, number)
        path = self._files[number]
        if not is_tiff(path):
            return read_pixels(path)
        pages = TiffPages(path)
        if len(pages) > 1:
            raise ValueError(
                f"{path}: is a film of {len(pages)} pages; name it, not a folder of several files"
            )
        return read_page(pages, 0)


class FrameArray(StoredFrames):
    """Frames in memory, as one array or a sequence of frames (see ``rgb``), of any type of numbers."""

    def __init__(self, video: Tensor | np.ndarray | Sequence, window: Window = WHOLE) -> None:
        self.where, self.window = "the video", window
        if isinstance(video, (Tensor, np.ndarray)) and (
            video.ndim not in (3, 4) or (video.ndim == 3 and 3 in video.shape)
        ):
            raise ValueError(
                f"expected a video of shape (T, 3, H, W) or (T, H, W, 3), got {tuple(video.shape)}"
            )
        self._video = video

    def __len__(self) -> int:
        return len(self._video)

    def timed(self) -> Iterator[TimedFrame]:
        numbers = (self.window.number(index) for index in range(self.declared()))
        return ((self._item(number)[0], self._frame(number)) for number in numbers)

    def pixels(self, number: int) -> np.ndarray:
        _, frame = self._item(number)
        if not isinstance(frame, Tensor):
            return np.asarray(frame)
        known = frame.float() if frame.dtype == torch.bfloat16 else frame  # numpy has no such type
        return known.detach().cpu().numpy()

    def _frame(self, number: int) -> Frame:
        _, frame = self._item(number)
        is_uint8 = str(frame.dtype).endswith("uint8")  # of either library
        return rgb(frame if is_uint8 else self._bytes(self.pixels(number)))

    def _item(self, number: int) -> tuple[float | None, Tensor | np.ndarray]:
        item = self._video[number]
        return item if isinstance(item, tuple) else (None, item)


class FrameStream(FrameSource):
    """An iterator of frames, or of pairs of a time and a frame: all but those kept can be read only once."""

    repeatable = False

    def __init__(self, frames: Iterable, window: Window = WHOLE, where: str = "the video") -> None:
        self.where, self.window = where, window
        self._frames = map(_timed, window.take(frames))
        self._kept: list[Tensor] = []
        self._to_keep, self._passed = 0, False
        self._next: list[TimedFrame] = []  # looked at, and not passed on yet

    def keep(self, count: int) -> None:
        self._to_keep = count

    def first(self) -> Tensor | None:
        self._next = self._next or list(islice(self._frames, 1))
        return self._next[0][1] if self._next else None

    def timed(self) -> Iterator[TimedFrame]:
        if self._passed:
            raise ValueError(f"{self.where}: its frames can be read only once")
        self._passed = True
        for time, frame in chain(self._next, self._frames):
            if len(self._kept) < self._to_keep:
                self._kept.append(frame.clone())  # cameras write each frame into the same memory
            yield time, frame

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return torch.stack([self._kept[index] for index in indices])


def open_frames(
    video: Tensor | np.ndarray | str | Path | Iterable | FrameSource, window: Window = WHOLE
) -> FrameSource:
    """The frames of a file, a folder of pictures, an array, a sequence or an iterator."""
    if isinstance(video, FrameSource):
        if window != WHOLE:
            raise ValueError("expected no window (max_frames) beside frames that have one of their own")
        return video
    if isinstance(video, (str, Path)):
        path = Path(video)
        if path.is_dir():
            return PictureFiles(video, pictures_in(path), window)
        is_film = path.is_file() and is_tiff(path)
        return PictureFiles(video, [path], window) if is_film else VideoFile(video, window)
    if isinstance(video, (Tensor, np.ndarray, Sequence)):
        return FrameArray(video, window)
    return FrameStream(video, window)


def rgb(frame: Tensor | np.ndarray) -> Frame:
    """A uint8 frame, (3,H,W) or (H,W,3), as the former; also grey ones, (H,W), (1,H,W) or (H,W,1), and ones
    with alpha, (4,H,W) or (H,W,4), which is dropped.
    """
    if isinstance(frame, np.ndarray) and (min(frame.strides, default=0) < 0 or not frame.flags.writeable):
        frame = frame.copy()  # torch does not support negative strides, and warns of read-only memory
    frame = torch.as_tensor(frame)
    shape = tuple(frame.shape)
    if frame.dtype == torch.uint8 and 0 not in shape:
        if len(shape) == 2:
            return frame.expand(3, *shape)
        if len(shape) == 3 and shape[0] in CHANNELS:
            return frame.expand(3, *shape[1:]) if shape[0] == 1 else frame[:3]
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


def _timed(item: Tensor | np.ndarray | TimedFrame) -> TimedFrame:
    time, frame = item if isinstance(item, tuple) else (None, item)
    return time, rgb(frame)
