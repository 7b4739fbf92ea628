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

from retracker.media.layout import planar
from retracker.media.video import iterate_timed, probe

QUIET = "-8"  # FFmpeg's AV_LOG_QUIET
LATE = 0.9  # of the timeout: a read that fails after this long has timed out, not reached the end

TimedFrames = Iterator[tuple[float, UInt8[Tensor, "3 H W"]]]


class CameraStream:
    """Yields (seconds since the first frame, RGB frame)."""

    def __init__(self, fps: float | None, frames: TimedFrames) -> None:
        self.fps = fps if fps and isfinite(fps) and fps > 0 else None  # None: unknown
        self._frames = frames

    def __iter__(self) -> TimedFrames:
        return self._frames


@contextmanager
def open_camera(source: int | str, timeout_s: float | int = 10.0) -> Iterator[CameraStream]:
    """Open a camera by its number, a stream by its URL (rtsp://, http:// ...), or a video file.

    Raises ValueError if it cannot be opened or a device stops sending, FileNotFoundError for a missing file,
    and TimeoutError if a stream sends no frame for ``timeout_s``.
    """
    if isinstance(source, str) and source.isdecimal():
        source = int(source)
    if timeout_s <= 0:
        raise ValueError(f"expected a timeout above 0 s, got {timeout_s:g}")
    if isinstance(source, int) or source.startswith("/dev/video"):
        with _silence():
            capture, stream_timeout_s = cv2.VideoCapture(source), None
            capture.set(cv2.CAP_PROP_BUFFERSIZE, 1)  # buffered frames add latency
    elif "://" in source:
        url = re.sub(r"^file:///(?=[A-Za-z]:)", "file:", source)  # FFmpeg takes no slash before a drive
        ms = max(1, round(1000 * timeout_s))
        options = [cv2.CAP_PROP_OPEN_TIMEOUT_MSEC, ms, cv2.CAP_PROP_READ_TIMEOUT_MSEC, ms]
        with _silence():
            capture, stream_timeout_s = cv2.VideoCapture(url, cv2.CAP_FFMPEG, options), timeout_s
    else:
        yield CameraStream(probe(source).fps, _play(source))
        return
    name = source_name(source)
    try:
        if not capture.isOpened():
            raise ValueError(f"{name}: cannot be opened")
        yield CameraStream(capture.get(cv2.CAP_PROP_FPS), _capture(capture, name, stream_timeout_s))
    finally:
        capture.release()


def source_name(source: int | str) -> str:
    """A source's name for messages, without the credentials in a URL."""
    return f"camera {source}" if isinstance(source, int) else re.sub(r"//[^/@]*@", "//", source)


def _capture(capture: cv2.VideoCapture, name: str, timeout_s: float | int | None) -> TimedFrames:
    """The frames of a stream, or of a device, which has no timeout and no regular end."""
    start, count = 0.0, 0
    while True:
        asked = time.monotonic()
        received, bgr = capture.read()
        now = time.monotonic()
        if not received:
            break
        start = start if count else now
        yield now - start, torch.from_numpy(np.ascontiguousarray(bgr[..., ::-1].transpose(2, 0, 1)))
        count += 1
    if timeout_s is None:
        raise ValueError(f"{name}: stopped sending after {count} frames")
    if now - asked > LATE * timeout_s:
        raise TimeoutError(f"{name}: no frame for {timeout_s:g} s, after {count} frames")
    if not count:
        raise ValueError(f"{name}: no frame can be read")


def _play(path: str) -> TimedFrames:
    """A file in real time, so that a slow reader must drop frames, as with a camera."""
    start, first = None, 0.0
    for shown_s, frame in iterate_timed(path):
        if start is None:
            start, first = time.monotonic(), shown_s
        time.sleep(max(0.0, start + shown_s - first - time.monotonic()))
        yield time.monotonic() - start if shown_s > first else 0.0, planar(frame)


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
