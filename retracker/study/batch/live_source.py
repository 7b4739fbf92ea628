"""A camera or a stream as the source of ``retracker track``."""

from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic

from torch import Tensor

from retracker.media.camera import open_camera, source_name
from retracker.media.sources import FrameStream, Window
from retracker.media.timing import UNKNOWN_FPS
from retracker.media.video_writer import VideoWriter
from retracker.tracking.live import FrameGrabber


class LiveSource(FrameStream):
    """Always the latest frame of a camera or stream, open until ``stack`` closes.

    The frames that are passed on are recorded in a temporary file, to draw the tracks on.
    """

    def __init__(self, video: str, window: Window, stack: ExitStack) -> None:
        self.recording = Path(stack.enter_context(TemporaryDirectory()), "recording.mp4")
        camera = stack.enter_context(open_camera(video))
        self._grabber, self.fps = stack.enter_context(FrameGrabber(camera)), camera.fps
        self._latencies: list[float] = []
        super().__init__(self._latest(), window, source_name(video))

    @property
    def playback_fps(self) -> float:
        return self.fps or UNKNOWN_FPS

    def _latest(self) -> Iterator:
        start = None
        for frame, arrival, _ in self._grabber.latest():
            start = arrival if start is None else start
            yield arrival - start, frame
            self._latencies.append(monotonic() - arrival)

    def timed(self) -> Iterator[tuple[float | None, Tensor]]:
        # The recording is kept if the reader stops early.
        with VideoWriter(self.recording, self.playback_fps) as writer, suppress(GeneratorExit):
            for time_s, frame in super().timed():
                writer.write(frame, time_s)
                yield time_s, frame

    def report(self) -> str:
        """Dropped frames and latency, in one line."""
        latency = f", median latency {1000 * median(self._latencies):.0f} ms" if self._latencies else ""
        return f"{self._grabber.captured} frames captured, {self._grabber.dropped} dropped{latency}"
