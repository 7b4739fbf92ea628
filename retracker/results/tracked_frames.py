"""Reopening the frames of a video that a result was tracked in."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

from retracker.media.resizing import Size, format_size
from retracker.media.sources import Frame, FrameSource, Window, open_frames
from retracker.media.tracked_images import reopen_images
from retracker.types import VideoTracks

TIME_TOLERANCE_S = 2e-3  # containers round timestamps to milliseconds
BURST_BYTES = 2**23  # of frames; more would push each other out of the processor's cache
BURST_FRAMES = 8

# Takes frames, a title and their number, and yields the same frames while it reports its progress.
Progress = Callable[[Iterable, str, int], Iterable]


def source_of(result: VideoTracks, video: Any, name: str | Path = "the tracks") -> FrameSource:
    """Open the frames of ``video`` that were tracked; ``name`` stands for the result in error messages.

    Raises ValueError if the frames are not evenly spaced, or if the result belongs to another video.
    """
    if isinstance(video, FrameSource) and result.frames is None:
        source = video
    else:
        window = _tracked_window(result)
        source = reopen_images(result, video, window) or open_frames(video, window)
    source = source.with_size(result.size)
    check_size(result.size, source, name)
    num_frames = len(result.tracks)
    available = source.declared(exact=True)
    if available is not None and available < num_frames:
        raise ValueError(f"{name}: has {num_frames} frames, more than the {available} of {source.where}")
    return source


def frames_to_draw(source: FrameSource, span: range) -> Iterator[Frame]:
    """Read the frames of a span. An iterator is not read ahead, because it may reuse a frame's memory."""
    frames = islice(source, span.start, span.stop)
    return in_bursts(frames) if source.repeatable else frames


def in_bursts(frames: Iterator[Frame]) -> Iterator[Frame]:
    """Fetch a few small frames at a time: decoding, drawing and encoding are slower if they take turns."""
    for first in frames:
        count = min(BURST_FRAMES, max(1, BURST_BYTES // first.numel()))
        yield from [first, *islice(frames, count - 1)]


def check_size(size: Size | None, source: FrameSource, name: str | Path) -> None:
    """Raise ValueError if the frame size stored in a file is known and differs from that of the source."""
    if size is not None and size != source.size():
        sizes = f"{format_size(size)}, but {source.where} has {format_size(source.size())}"
        raise ValueError(f"{name}: belongs to a video of {sizes}")


def are_stills(result: VideoTracks) -> bool:
    """Whether there is a cut between any two frames."""
    return 0 < len(result.cuts) == len(result.tracks) - 1


def uneven_times(result: VideoTracks) -> list[float] | None:
    """The timestamps in seconds if the frame rate is variable, else None."""
    if result.times is None or result.fps is None or len(result.times) < 2:
        return None
    even = ((result.times.diff() - 1 / result.fps).abs() < TIME_TOLERANCE_S).all()
    return None if even else result.times.tolist()


def as_played(result: VideoTracks) -> VideoTracks:
    """The result with the rate and the times of playback: slow motion is drawn in slow motion."""
    if result.playback_fps is None or result.fps is None:
        return result
    slowdown = result.fps / result.playback_fps
    times = None if result.times is None else result.times * slowdown
    return replace(result, fps=result.playback_fps, playback_fps=None, times=times)


def silently(frames: Iterable, _title: str, _total: int) -> Iterable:
    """The ``Progress`` that reports nothing."""
    return frames


def _tracked_window(result: VideoTracks) -> Window:
    num_frames = len(result.tracks)
    if result.frames is None:
        return Window(end=num_frames)
    numbers = result.frames.tolist()
    start = numbers[0]
    stride = max(1, numbers[1] - start) if num_frames > 1 else 1
    window = Window(start=start, end=start + stride * num_frames, stride=stride)
    if numbers != list(map(window.number, range(num_frames))):
        raise ValueError(f"expected tracks of evenly spaced frames, got frames {numbers[:9]} ...")
    return window
