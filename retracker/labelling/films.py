"""Cutting videos into clips, never across a cut or a gap in time."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.sources import TimedFrame
from retracker.visualize.drawing import to_array

THUMBNAIL = (64, 48)  # px, width and height: enough to tell shots apart
BINS = 4  # per channel of a colour histogram
# Score of a cut: the distance of the colour histograms, plus 1 - the best correlation of a frame's centre in
# the next. The five cuts of bikes.mp4 score 0.78 to 1.37, an object passing close to the camera 0.56.
CUT_SCORE = 0.67
SAME_SHOT = 0.7  # correlation above which only the light has changed
MIDDLE = 0.5  # the centre's share of a frame's sides
BLANK = 6.0  # grey levels: a frame with a lower standard deviation is blank
MOVED_SHARE, MOVED_LEVELS = 0.005, 12.0  # a clip is static if fewer pixels change by so many grey levels
GAP, RECENT = 2.5, 24  # frames are missing if an interval exceeds GAP x the median of the RECENT ones


@dataclass(frozen=True, kw_only=True)
class Cutting:
    """How long clips are, and how far apart they begin."""

    num_frames: int
    stride: int  # frames from the start of a clip to the next one; below num_frames they overlap

    def __post_init__(self) -> None:
        if self.num_frames < 2 or self.stride < 1:
            raise ValueError(
                f"clips: expected at least 2 frames and a stride of at least 1, "
                f"got {self.num_frames} and {self.stride}"
            )


def cut_film(
    frames: Iterable[TimedFrame], cutting: Cutting, border: int | None
) -> Iterator[tuple[int, Sequence[Tensor], str]]:
    """The clips of a video, holding no more frames than one has; none spans frame ``border``.

    Yields the first frame's number, the frames, and why there is nothing to label: "blank", "static" or "".
    """
    window: deque[tuple[Tensor, np.ndarray]] = deque()  # frames and their thumbnails
    times: deque[float] = deque(maxlen=RECENT + 1)
    skip = 0  # frames before the next clip
    for number, (time, frame) in enumerate(frames):
        thumbnail = cv2.resize(to_array(frame), THUMBNAIL, interpolation=cv2.INTER_AREA)
        gap = False  # compared with the frames before: videos may have any rate, and change it
        if time is not None:
            gap = len(times) > 1 and time - times[-1] > GAP * np.median(np.diff(times))
            times.append(time)
        if number == border or (window and (gap or is_cut(window[-1][1], thumbnail))):
            window.clear()
            skip = 0
        if skip:
            skip -= 1
            continue
        window.append((frame, thumbnail))
        if len(window) == cutting.num_frames:
            clip, thumbnails = zip(*window, strict=True)
            yield number + 1 - len(window), clip, _skip_reason(thumbnails)
            skip = max(0, cutting.stride - cutting.num_frames)
            for _ in range(min(cutting.stride, cutting.num_frames)):
                window.popleft()


def is_cut(before: UInt8[np.ndarray, "h w 3"], after: UInt8[np.ndarray, "h w 3"]) -> bool:
    """Whether a new shot begins: the colours change, and the frame's centre is not found in the next."""
    height, width = before.shape[:2]
    top, left = (round(side * (1 - MIDDLE) / 2) for side in (height, width))
    grey, grey_after = (cv2.cvtColor(x, cv2.COLOR_RGB2GRAY) for x in (before, after))
    middle = grey[top : height - top, left : width - left]
    correlation = float(cv2.matchTemplate(grey_after, middle, cv2.TM_CCOEFF_NORMED).max())
    bins = np.array([1, BINS, BINS**2])
    counts = [
        np.bincount((x.astype(int) * BINS // 256 @ bins).ravel(), minlength=BINS**3) for x in (before, after)
    ]
    other_colours = 1 - np.minimum(*counts).sum() / counts[0].sum()
    return bool(correlation < SAME_SHOT and other_colours + 1 - correlation > CUT_SCORE)


def _skip_reason(thumbnails: Sequence[np.ndarray]) -> str:
    grey = np.stack(thumbnails).astype(np.float32).mean(-1)  # T h w
    if grey.std((1, 2)).max() < BLANK:
        return "blank"
    moved = (np.abs(grey - grey[0]) > MOVED_LEVELS).mean((1, 2))
    return "" if moved.max() >= MOVED_SHARE else "static"
