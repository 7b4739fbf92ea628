"""Cameras and streams, frame by frame as they come, through OpenCV."""

import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from math import isfinite

import cv2
import numpy as np
import torch
from cv2.utils import logging as opencv_log
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.video import iterate_timed, probe

DEVICES = "/dev/video"
QUIET = "-8"  # FFmpeg's level for nothing at all
LATE = 0.9  # of the timeout: a read that failed after so long has timed out, not come to an end


TimedFrames = Iterator[tuple[float, UInt8[Tensor, "3 H W"]]]


class CameraStream:
    """Yields (seconds since the first frame, RGB frame)."""

    def __init__(self, fps: float, frames: TimedFrames) -> None:
        self.fps = fps if isfinite(fps) and fps > 0 else None  # None: it does not say
        self._frames = frames

    def __iter__(self) -> TimedFrames:
        return self._frames


def _captured(capture: cv2.VideoCapture, source: int | str, timeout_s: float | int) -> TimedFrames:
    """Ends with the stream. Raises ValueError if there is no frame at all, or a device stops sending, and
    TimeoutError if a stream has sent nothing for ``timeout_s``.
    """
    start, count, name = 0.0, 0, source_name(source)
    while True:
        asked = time.monotonic()
        known, picture = capture.read()
        now = time.monotonic()
        if not known:
            break
        start = start if count else now
        yield now - start, torch.from_numpy(np.ascontiguousarray(picture[..., ::-1].transpose(2, 0, 1)))
        count += 1
    if is_device(source):
        raise ValueError(f"{name}: stopped sending after {count} frames")
    if now - asked > LATE * timeout_s:
        raise TimeoutError(f"{name}: no frame for {timeout_s:g} s, after {count} frames")
    if not count:
        raise ValueError(f"{name}: no frame can be read")


def _played(path: str) -> TimedFrames:
    """A file at its own speed, so that a slow reader must drop frames, as with a camera."""
    start, first = None, 0.0
    for shown_s, frame in iterate_timed(path):
        if start is None:
            start, first = time.monotonic(), shown_s
        time.sleep(max(0.0, start + shown_s - first - time.monotonic()))
        yield time.monotonic() - start if shown_s > first else 0.0, frame


@contextmanager
def open_camera(source: int | str, timeout_s: float | int = 10.0) -> Iterator[CameraStream]:
    """A camera by its number, a stream by its URL (rtsp://, http:// ...), or a video file in place of one.

    No frame for ``timeout_s`` is an error. Raises ValueError if it cannot be opened, FileNotFoundError if it
    is a file that is not there.
    """
    if isinstance(source, str) and source.isdecimal():
        source = int(source)
    if timeout_s <= 0:
        raise ValueError(f"expected a timeout above 0 s, got {timeout_s:g}")
    if isinstance(source, str) and not is_device(source) and "://" not in source:
        yield CameraStream(probe(source).fps, _played(source))
        return
    with _silence():
        if is_device(source):
            capture = cv2.VideoCapture(source)
            capture.set(cv2.CAP_PROP_BUFFERSIZE, 1)  # buffered frames add latency
        else:
            patience_ms = max(1, round(1000 * timeout_s))
            limits = (cv2.CAP_PROP_OPEN_TIMEOUT_MSEC, cv2.CAP_PROP_READ_TIMEOUT_MSEC)
            options = [value for limit in limits for value in (limit, patience_ms)]
            capture = cv2.VideoCapture(source, cv2.CAP_FFMPEG, options)
    try:
        if not capture.isOpened():
            raise ValueError(f"{source_name(source)}: cannot be opened")
        yield CameraStream(capture.get(cv2.CAP_PROP_FPS), _captured(capture, source, timeout_s))
    finally:
        capture.release()


def is_device(source: int | str) -> bool:
    """Whether this names a camera of this machine."""
    return isinstance(source, int) or source.startswith(DEVICES)


def source_name(source: int | str) -> str:
    """A source's name for messages, without the credentials in a URL."""
    return f"camera {source}" if isinstance(source, int) else re.sub(r"//[^/@]*@", "//", source)


@contextmanager
def _silence() -> Iterator[None]:
    """Keep OpenCV and FFmpeg from writing to the terminal."""
    level, ours = opencv_log.getLogLevel(), "OPENCV_FFMPEG_LOGLEVEL" not in os.environ
    opencv_log.setLogLevel(opencv_log.LOG_LEVEL_SILENT)
    os.environ.setdefault("OPENCV_FFMPEG_LOGLEVEL", QUIET)
    try:
        yield
    finally:
        opencv_log.setLogLevel(level)
        if ours:
            del os.environ["OPENCV_FFMPEG_LOGLEVEL"]
