"""Writing RGB frames as H.264 in MP4, which all players and browsers show."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from fractions import Fraction
from math import ceil, inf
from pathlib import Path
from typing import Any, NamedTuple

import av
import cv2
import numpy as np
from av.video.reformatter import Colorspace, VideoReformatter
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.files import replacing
from retracker.media.layout import interleaved

# Without it the same frames do not always give the same file: how x264's SIMD macroblock tree rounds depends
# on the alignment of its buffers.
REPEATABLE = "cpu-independent=1"
BT_709 = 1  # the code of that standard's matrix, primaries and transfer curve: what browsers assume
DRAWN = "Tracks drawn by ReTracker"  # the comment by which a result is told from a recording
LIMITED_RANGE = 1
RGB_TO_YUV = np.array(  # of BT.709 in that range, with the offsets in the last column
    [[0.1826, 0.6142, 0.0620, 16], [-0.1006, -0.3386, 0.4392, 128], [0.4392, -0.3989, -0.0403, 128]]
)
TICK = Fraction(1, 90_000)  # s, of files whose frames have times of their own (as in MPEG-2)


class Encoding(NamedTuple):
    """How frames are converted to YUV, and the settings of x264."""

    preset: str
    parameters: str
    filters_chroma: bool = True  # else it is the mean of four pixels, which is quicker


FOR_TRACKING = Encoding("medium", "crf=18")  # keeps the fine texture of a video that may be tracked later
# A constant quantiser needs no analysis of the frames, and keeps moving marks as sharp as the background.
# Without the deblocking filter, which this preset drops, smooth areas would turn grainy; and without finer
# chroma, marks would leave specks of colour behind.
FOR_WATCHING = Encoding("ultrafast", "qp=23:deblock=0,0:chroma-qp-offset=-4", filters_chroma=False)


def write_video(
    path: str | Path,
    frames: Iterable[Tensor],
    fps: float | int,
    times: Sequence[float] | None = None,
    comment: str = "",
    encoding: Encoding = FOR_TRACKING,
) -> None:
    """Write RGB frames (3, H, W) as H.264 in MP4; ``times`` (s) are for a variable frame rate."""
    with VideoWriter(path, fps, comment, encoding) as writer:
        for t, frame in enumerate(frames):
            writer.write(frame, None if times is None else times[t])


class VideoWriter:
    """An H.264 MP4 that grows frame by frame and takes its name only when it is complete.

    ``with VideoWriter(path, fps) as writer: writer.write(frame)``. Odd sizes are padded to even ones, which
    4:2:0 chroma needs, by repeating the last row or column. If the body raises, no file is left or replaced.
    Frames that do not come at an even rate are all written with their times.
    """

    def __init__(
        self, path: str | Path, fps: float | int, comment: str = "", encoding: Encoding = FOR_TRACKING
    ) -> None:
        if not 0 < fps < inf:
            raise ValueError(f"expected a positive number of frames per second, got {fps}")
        self.path = Path(path)
        self.fps = Fraction(fps).limit_denominator(max(1001, ceil(1 / fps)))  # 29.97 is 30000/1001
        self._tags = {"comment": comment} if comment else {}
        self._encoding = encoding
        self._session = self._write_file()
        self._size: tuple[int, int] | None = None  # H, W of the first frame
        self._start, self._ticks = 0.0, -1
        self._colours = VideoReformatter()

    def __enter__(self) -> VideoWriter:
        self._session.__enter__()
        return self

    def __exit__(self, *error: Any) -> bool | None:
        return self._session.__exit__(*error)

    @contextmanager
    def _write_file(self) -> Iterator[None]:
        web = {"movflags": "+faststart"}  # the index comes first, so that a browser can start at once
        with replacing(self.path) as partial:
            with av.open(str(partial.resolve()), "w", format="mp4", options=web) as self._container:
                self._container.metadata.update(self._tags)
                yield
                if self._size is None:
                    raise ValueError(f"{self.path}: a video needs at least one frame, got none")
                self._container.mux(self._stream.encode())

    def write(self, frame: UInt8[Tensor, "3 H W"], time_s: float | None = None) -> None:
        """Append one RGB frame, to be shown at ``time_s``."""
        height, width = size = (frame.shape[-2], frame.shape[-1])
        if self._size is None:
            self._size, self._stream, self._start = size, self._add_stream(size), time_s or 0.0
            if time_s is not None:
                self._stream.codec_context.time_base = TICK
        if size != self._size:
            raise ValueError(f"{self.path}: expected frames of {self._size} (height, width), got {size}")
        pixels = interleaved(frame)
        if height % 2 or width % 2:
            pixels = cv2.copyMakeBorder(pixels, 0, height % 2, 0, width % 2, cv2.BORDER_REPLICATE)
        picture = self._to_yuv(pixels)
        if time_s is not None:
            # MP4 needs strictly increasing timestamps.
            self._ticks = max(self._ticks + 1, round((time_s - self._start) / TICK))
            picture.time_base, picture.pts = TICK, self._ticks
        self._container.mux(self._stream.encode(picture))

    def _to_yuv(self, pixels: UInt8[np.ndarray, "H W 3"]) -> av.VideoFrame:
        if self._encoding.filters_chroma:
            picture = av.VideoFrame.from_numpy_buffer(pixels, format="rgb24")
            return self._colours.reformat(picture, format="yuv420p", dst_colorspace=Colorspace.ITU709)
        luma, *chroma = cv2.split(cv2.transform(pixels, RGB_TO_YUV))
        halved = [cv2.resize(plane, None, fx=0.5, fy=0.5, interpolation=cv2.INTER_AREA) for plane in chroma]
        planes = np.concatenate([luma, *halved], axis=None).reshape(-1, luma.shape[1])
        return av.VideoFrame.from_numpy_buffer(np.asarray(planes, np.uint8), format="yuv420p")

    def _add_stream(self, size: tuple[int, int]) -> av.VideoStream:
        stream = self._container.add_stream("libx264", rate=self.fps)
        context = stream.codec_context
        context.height, context.width = (side + side % 2 for side in size)
        context.pix_fmt = "yuv420p"
        preset, parameters, _ = self._encoding
        context.options = {"preset": preset, "x264-params": f"{REPEATABLE}:{parameters}"}
        context.colorspace = context.color_primaries = context.color_trc = BT_709
        context.color_range = LIMITED_RANGE
        return stream
