"""The crop that an MP4 or a Matroska file states, and reading a video without it.

Releases up to 0.8 did not apply it, and OpenCV does not. What they stored is told by the size of its frames.
"""

import struct
from contextlib import suppress
from functools import lru_cache
from os import PathLike
from pathlib import Path
from typing import NamedTuple

import av

from retracker.media.resizing import Size
from retracker.media.video_pixels import orientation
from retracker.media.video_streams import open_stream


class Uncropped(Path):
    """The path of a video whose frames are to be read whole. Paths that are derived from it are plain."""

    def with_segments(self, *segments: str | PathLike) -> Path:  # type: ignore[override]
        return Path(*segments)


class Crop(NamedTuple):
    """Where the picture lies in a video's whole frames, both upright."""

    left: int
    top: int
    size: Size
    whole_size: Size


def as_path(video: str | PathLike) -> Path:
    """As ``Path(video)``, but one that is ``Uncropped`` stays so."""
    return video if isinstance(video, Path) else Path(video)


def with_frame_size(video: Path, size: Size | None) -> Path:
    """The path by which to read a video for work that was stored at this size."""
    crop = crop_of(video) if size else None
    return Uncropped(video) if crop and crop.whole_size == size else video


def crop_of(video: Path) -> Crop | None:
    """The crop with which a video is read; None also if it cannot be read."""
    with suppress(OSError):
        status = video.stat()
        if not isinstance(video, Uncropped):
            return _read_crop(video.resolve(), (status.st_ino, status.st_size, status.st_mtime_ns))
    return None


def stated_crop(stream: av.VideoStream, frame: av.VideoFrame) -> Crop | None:
    """The crop of a stream's frame; None if it has none, or one that would leave nothing."""
    if not (margins := _margins(stream)):
        return None
    top, bottom, left, right = margins
    height, width = frame.height, frame.width
    sideways, down, across = orientation(frame)
    if sideways:
        top, bottom, left, right = left, right, top, bottom
        height, width = width, height
    size = height - top - bottom, width - left - right
    crop = Crop(left if across > 0 else right, top if down > 0 else bottom, size, (height, width))
    return crop if min(size) > 0 else None


def _margins(stream: av.VideoStream) -> tuple[int, ...]:
    """The pixels to drop at the top, bottom, left and right of the stored frames; empty if none."""
    stated = stream.codec_context.coded_side_data.get("frame_cropping", b"")
    return struct.unpack_from("<4I", stated) if any(stated) else ()


@lru_cache(maxsize=4096)
def _read_crop(video: Path, _version: tuple[int, ...]) -> Crop | None:
    with suppress(ValueError, StopIteration), open_stream(video) as (container, stream):
        return stated_crop(stream, next(container.decode(stream))) if _margins(stream) else None
    return None
