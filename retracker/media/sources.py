"""Frame sources: a video file, image files, an array or an iterator. A window selects some of the frames."""

import os
import warnings
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import suppress
from dataclasses import dataclass
from fractions import Fraction
from functools import cached_property
from itertools import chain, islice
from pathlib import Path
from typing import Any

import av
import numpy as np
import torch
from jaxtyping import UInt8
from PIL import Image
from torch import Tensor
from torch.utils.data import IterableDataset

from retracker.media.cropping import Uncropped, as_path, crop_of, with_frame_size
from retracker.media.dicom import DicomFrames, is_dicom
from retracker.media.files import existing_file
from retracker.media.folders import (
    dicom_images_among,
    files_matching,
    is_one_ome_video,
    is_picture,
    is_result,
    is_video,
    may_be_dicom,
    pictures_in,
)
from retracker.media.image import (
    AnimationFrames,
    TiffPages,
    count_pages,
    is_tiff,
    num_frames_of,
    pillow_pixels,
    read_pixels,
    sample_frames,
    to_bytes,
    to_rgb,
    value_range,
)
from retracker.media.layout import planar
from retracker.media.plates import is_plate, read_plate
from retracker.media.series import find_series, order_listed
from retracker.media.timing import UNKNOWN_FPS, check_fps, is_watchable
from retracker.media.video import (
    SQUARE,
    count_frames,
    iterate_frames,
    iterate_timed,
    probe,
    read_frames,
)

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
    files: Sequence[Path] = ()  # that hold the frames
    images: Sequence[Path] = ()  # if each frame is a file: those of all frames, also outside the window
    is_stills = False  # whether the frames have nothing to do with each other

    @abstractmethod
    def timed(self) -> Iterator[TimedFrame]:
        """Yield (timestamp, frame) lazily."""

    @abstractmethod
    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        """The frames at these indices into the window."""

    def read_each(self, indices: Sequence[int]) -> Iterator[Frame | None]:
        """Yield the frames at ascending indices one at a time; None stands for one that cannot be read."""
        for index in indices:
            try:
                yield self.read([index])[0]
            except ValueError, IndexError, OSError:
                yield None

    def timed_from(self, index: int) -> Iterator[TimedFrame | None]:  # noqa: ARG002 -- a video file is decoded
        """As ``timed``, but the frames before ``index`` may be None, where that saves reading them."""
        return self.timed()

    @property
    def playback_fps(self) -> float:
        """The rate at which the source's frames are played."""
        return self.fps if self.fps and is_watchable(self.fps) else UNKNOWN_FPS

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

    def with_size(self, size: tuple[int, int] | None) -> FrameSource:  # noqa: ARG002 -- only a file is cropped
        """The same frames, but without their file's crop if work on them was stored at that size."""
        return self

    @property
    def revision(self) -> str:
        """In what earlier releases read these frames differently; empty if in nothing."""
        return ""

    def keep(self, count: int) -> None:  # noqa: B027 -- only iterators need to
        """Keep the first ``count`` frames, when they come, for ``read``."""

    def expect(self, indices: Sequence[int]) -> None:  # noqa: B027 -- only a video file gains by it
        """Announce a few frames that will be ``read`` after a pass, to spare decoding them twice."""

    def declared(self, *, exact: bool = False) -> int | None:  # noqa: ARG002 -- of files whose index is short
        """How many frames there should be, if that is known without decoding."""
        return None

    def __iter__(self) -> Iterator[Tensor]:
        return (frame for _, frame in self.timed())


class VideoFile(FrameSource):
    """A video file."""

    def __init__(self, path: str | Path, window: Window = WHOLE) -> None:
        self.path, self.where, self.window = as_path(path), str(path), window
        self.files = [self.path]
        self._info = probe(path)
        self.fps, self.pixel_aspect = self._info.capture_fps, self._info.pixel_aspect
        self._expected: Sequence[int] = ()
        self._kept: dict[int, Frame] = {}

    @property
    def playback_fps(self) -> float:
        return self._info.playback_fps

    def with_size(self, size: tuple[int, int] | None) -> FrameSource:
        path = (
            self.path if size == (self._info.height, self._info.width) else with_frame_size(self.path, size)
        )
        if path is self.path:
            return self
        uncropped = VideoFile(path, self.window)
        uncropped.where = self.where
        return uncropped

    @property
    def revision(self) -> str:
        return "rate" if self._info.is_bare else "crop" if crop_of(self.path) else ""

    def timed(self) -> Iterator[TimedFrame]:
        window = self.window
        for index, (time, frame) in enumerate(
            iterate_timed(self.path, window.start, window.end, window.stride)
        ):
            if index in self._expected:
                self._kept[index] = planar(frame)
            yield None if self.fps is None else time / self._info.slowdown, frame

    def expect(self, indices: Sequence[int]) -> None:
        self._expected = indices

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        if self._kept and self._kept.keys() >= set(indices):
            return torch.stack([self._kept[index] for index in indices])
        return read_frames(self.path, [self.window.number(index) for index in indices])

    def read_each(self, indices: Sequence[int]) -> Iterator[Frame | None]:
        wanted = Counter(map(self.window.number, indices))
        with suppress(ValueError, OSError):
            for number, frame in iterate_frames(self.path, list(wanted)):
                yield from wanted.pop(number) * [frame]
        yield from wanted.total() * [None]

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
        if isinstance(video, (Tensor, np.ndarray)) and video.dtype != object:
            shape = tuple(video.shape)
            if len(shape) not in (3, 4) or (len(shape) == 3 and 3 in shape):
                raise ValueError(f"expected a video of shape (T, 3, H, W) or (T, H, W, 3), got {shape}")
        self._video, self.where, self.window = video, "the video", window

    def timed(self) -> Iterator[TimedFrame]:
        return map(self._timed_frame, range(self.declared()))

    def timed_from(self, index: int) -> Iterator[TimedFrame | None]:
        return (None if t < index else self._timed_frame(t) for t in range(self.declared()))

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
        frames = []
        for number in sample_frames(len(self._video)):
            with suppress(ValueError, OSError):  # raised again if that frame is read
                frames.append(_to_numpy(self._stored(number)[1]))
        return value_range([frame for frame in frames if frame.dtype != np.uint8])


class ImageFiles(FrameArray):
    """An image sequence, or one image file of several frames, such as a multi-page TIFF."""

    def __init__(self, where: str | Path, files: Sequence[Path], window: Window) -> None:
        if not files:
            raise ValueError(f"{where}: holds no image and no video")
        self.files = files
        self._times: list[float] | None = None
        self._is_stack = len(files) == 1 and (is_tiff(files[0]) or count_pages(files[0]) > 1)
        self.images = () if self._is_stack else files
        super().__init__(self._open_stack(files[0]) if self._is_stack else files, window)
        self.where = str(files[0] if self._is_stack else where)
        if not self._is_stack and is_tiff(existing_file(files[0])):
            self.fps = TiffPages(files[0], as_image=True).video.fps

    @cached_property
    def pixel_aspect(self) -> Fraction:  # type: ignore[override]  # lazy, since it decodes a frame
        for file in self.window.take(self.files):
            with suppress(ValueError, OSError):  # raised again if that frame is read
                return read_plate(file).pixel_aspect if is_plate(file) else SQUARE
        return SQUARE

    def name(self, index: int) -> str:
        return super().name(index) if self._is_stack else str(self.files[self.window.number(index)])

    def _open_stack(self, path: Path) -> Sequence:
        if not is_tiff(path):
            frames = AnimationFrames.open(path)
            second_s, _ = frames[1]
            self.fps = 1 / second_s if second_s else None
            return frames
        pages = TiffPages(path)
        self.fps, self._times = pages.video.fps, pages.video.times
        for doubt in dict.fromkeys(pages.video.doubts):
            warnings.warn(f"{path}: {doubt}", stacklevel=1)
        return pages

    def _stored(self, number: int) -> tuple[float | None, Any]:
        time, pixels = super()._stored(number) if self._is_stack else (None, read_still(self.files[number]))
        if time is None and self.fps is not None:
            time = number / self.fps if self._times is None else self._times[number]
        return time, pixels

    def _rgb(self, frame: np.ndarray) -> Frame:
        return to_rgb(frame)


class DicomFiles(FrameArray):
    """The frames of one DICOM file, or of a series with a file for each."""

    def __init__(self, where: str, files: Sequence[Path], window: Window) -> None:
        frames = DicomFrames(files, where)
        super().__init__(frames, window)
        self.where, self.files = where, frames.files
        self.fps, self.pixel_aspect, self._times = frames.fps, frames.pixel_aspect, frames.times
        self._revision = "tags" if frames.has_groups or frames.pixel_aspect != SQUARE else "frames"

    @property
    def revision(self) -> str:
        return self._revision

    def _stored(self, number: int) -> tuple[float | None, Any]:
        return self._times[number] if self._times else None, self._video[number]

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
        self.files = source.files
        self.images = source.images

    @property
    def playback_fps(self) -> float:
        is_played = isinstance(self._source, VideoFile) and self._source.fps is not None
        return self._source.playback_fps if is_played else super().playback_fps

    def with_size(self, size: tuple[int, int] | None) -> FrameSource:
        source = self._source.with_size(size)
        return self if source is self._source else Retimed(source, self.fps)

    @property
    def revision(self) -> str:
        return self._source.revision

    def timed(self) -> Iterator[TimedFrame]:
        return ((self.window.number(index) / self.fps, frame) for index, frame in enumerate(self._source))

    def timed_from(self, index: int) -> Iterator[TimedFrame | None]:
        timed = enumerate(self._source.timed_from(index))
        return (pair and (self.window.number(t) / self.fps, pair[1]) for t, pair in timed)

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        return self._source.read(indices)

    def read_each(self, indices: Sequence[int]) -> Iterator[Frame | None]:
        return self._source.read_each(indices)

    def expect(self, indices: Sequence[int]) -> None:
        self._source.expect(indices)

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
    video: Tensor | np.ndarray | str | os.PathLike | Image.Image | Iterable | FrameSource,
    window: Window = WHOLE,
    fps: float | int | None = None,
) -> FrameSource:
    """The frames of a file, a folder or a pattern of images, an array, or any iterable of frames or files.

    ``fps`` is the rate at which they were taken; it replaces the times that they come with.
    """
    if fps is not None:
        return Retimed(open_frames(video, window), fps)
    if isinstance(video, FrameSource):
        if window != WHOLE:
            raise ValueError("expected no window (max_frames) beside frames that have one of their own")
        return video
    if isinstance(video, (str, os.PathLike)):
        return (
            VideoFile(video, window) if isinstance(video, Uncropped) else _open_path(os.fspath(video), window)
        )
    if isinstance(video, Image.Image):
        if num_frames_of(video) > 1 and os.path.isfile(name := getattr(video, "filename", "")):
            return _open_path(name, window)
        return FrameArray(AnimationFrames(video, "the video"), window)
    if isinstance(video, Mapping | bytes) or not (isinstance(video, Iterable) or _is_indexed(video)):
        expected = "a file, a folder, an array, or an iterable of frames or of their files"
        raise ValueError(f"expected a video: {expected}, got {type(video).__name__}")
    return _open_items(video, window)


def _open_path(name: str, window: Window) -> FrameSource:
    path = Path(name)
    if path.is_file():
        if _is_dicom(path):
            return DicomFiles(name, [path], window)
        is_image = is_tiff(path) or is_plate(path) or _needs_pillow(path)
        return ImageFiles(name, [path], window) if is_image else VideoFile(name, window)
    files = list(path.iterdir()) if path.is_dir() else files_matching(name)
    pictures = pictures_in(path) if path.is_dir() else list(filter(is_picture, files))
    pictures = [picture for picture in pictures if not is_result(picture)] or pictures
    if sum(may_be_dicom(file.name) for file in files) > len(pictures):  # which may be a series' previews
        pictures = max(pictures, dicom_images_among(files), key=len)
    return open_series(name, pictures, window) if pictures or path.is_dir() else VideoFile(name, window)


def open_series(where: str, pictures: Sequence[Path], window: Window) -> FrameSource:
    """The video that some files hold, in any order: one frame each, or as the parts of an OME-TIFF."""
    if pictures and _is_dicom(pictures[0]):
        return DicomFiles(where, pictures, window)
    if pictures and is_one_ome_video(pictures[0].parent, [path.name for path in pictures]):
        return ImageFiles(where, pictures[:1], window)
    try:
        files = find_series(pictures, where)
    except ValueError:
        read_still(pictures[0])  # if these are videos, that says more than their names do
        raise
    return _open_files(where, files, window)


def _open_files(where: str, files: list[Path], window: Window) -> FrameSource:
    if len(files) == 1 and (is_video(files[0]) or count_pages(files[0]) > 1):
        return _open_path(str(files[0]), window)
    return ImageFiles(where, files, window)


def _open_items(video: Any, window: Window) -> FrameSource:
    """The frames in a collection or an iterator, or in the files that it names."""
    if len(getattr(video, "shape", ())) > 1 or isinstance(video, Tensor):
        return FrameArray(video, window)
    is_indexed = _is_indexed(video)
    items = iter(video)
    head = list(islice(items, 1))
    if head and isinstance(head[0], (str, os.PathLike)):
        files = [existing_file(name) for name in chain(head, items)]
        if _is_dicom(files[0]):
            return DicomFiles("the video", files, window)
        return _open_files("the video", order_listed(files, "the video"), window)
    return FrameArray(video, window) if is_indexed else FrameStream(chain(head, items), window)


def _is_indexed(video: object) -> bool:
    """Whether frames can be taken by their numbers, as from a list, h5py, Zarr or Dask."""
    has_items = hasattr(video, "__getitem__") and (isinstance(video, Sized) or hasattr(video, "shape"))
    return has_items and not isinstance(video, Iterator | IterableDataset)


def _is_dicom(path: Path) -> bool:
    return not is_picture(path) and is_dicom(path)  # a TIFF may have DICOM's signature, too


def _needs_pillow(path: Path) -> bool:
    """Whether this is a WebP or an AVIF, of whose animations FFmpeg reads no frame, or only the cover."""
    with path.open("rb") as file:
        return file.read(12)[8:] in (b"WEBP", b"avis")


def read_still(path: Path) -> np.ndarray:
    """The pixels of a file of one frame."""
    pages = TiffPages(path, as_image=True) if is_tiff(existing_file(path)) else None
    if (num_frames := count_pages(path) if pages is None else len(pages)) > 1:
        advice = f'name it, or "*{path.suffix}" in its folder to track each file by itself'
        raise ValueError(f"{path}: is a video of {num_frames} pages, not one frame; {advice}")
    return read_pixels(path) if pages is None else pages[0]


def rgb(frame: Tensor | np.ndarray | Image.Image | av.VideoFrame) -> Frame:
    """A uint8 frame, channels first or last, as (3,H,W); it may be grey, or have alpha, which is dropped."""
    frame = _as_array(frame)
    if isinstance(frame, np.ndarray) and (min(frame.strides, default=0) < 0 or not frame.flags.writeable):
        frame = frame.copy()  # torch does not support negative strides, and warns of read-only memory
    shape, dtype = tuple(frame.shape), str(frame.dtype).removeprefix("torch.")
    if dtype == "uint8" and 0 not in shape:
        frame = torch.as_tensor(frame)
        if len(shape) == 2:
            return frame.expand(3, -1, -1)
        if len(shape) == 3 and shape[0] in CHANNELS:
            return frame[:3].expand(3, -1, -1)
        if len(shape) == 3 and shape[-1] in CHANNELS:
            return rgb(frame.permute(2, 0, 1))
    raise ValueError(
        f"expected a frame of shape (3, H, W) or (H, W, 3) and type uint8, "
        f"got shape {shape} and type {dtype}; "
        "bring deeper ones to 0 ... 255, all frames of a video alike"
    )


def _with_time(item: Any) -> tuple[float | None, Tensor | np.ndarray]:
    if not isinstance(item, tuple):
        return item.time if isinstance(item, av.VideoFrame) else None, _as_array(item)
    if len(item) != 2 or np.ndim(item[0]) != 0:
        kinds = ", ".join(type(part).__name__ for part in item[:3])
        raise ValueError(f"expected a frame, or a pair of a time in seconds and a frame, got ({kinds})")
    time, frame = item
    return None if isinstance(time, bool) else time, _as_array(frame)  # OpenCV's read() gives (True, frame)


def _as_array(frame: Any) -> Tensor | np.ndarray:
    """The pixels of a frame as Pillow, PyAV or an array library holds it."""
    if isinstance(frame, Tensor | np.ndarray):
        return frame
    if isinstance(frame, av.VideoFrame):
        return frame.to_ndarray(format="rgb24")
    if isinstance(frame, Image.Image):
        pixels = pillow_pixels(frame)
        return to_rgb(pixels) if pixels.dtype == np.uint8 else pixels
    pixels = np.asarray(frame)
    if pixels.dtype.kind not in "buif" or not pixels.ndim:
        hint = ", which OpenCV returns for what it cannot read" if frame is None else ""
        raise ValueError(f"expected a frame, got {'None' if frame is None else type(frame).__name__}{hint}")
    return pixels


def _to_numpy(frame: Tensor | np.ndarray) -> np.ndarray:
    if not isinstance(frame, Tensor):
        return np.asarray(frame)
    supported = frame.float() if frame.dtype == torch.bfloat16 else frame  # numpy has no such type
    return supported.numpy(force=True)
