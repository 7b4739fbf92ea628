"""What a fixed camera shows when nothing is in the way: the median of a few frames."""

from dataclasses import dataclass
from math import remainder
from pathlib import Path

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.resizing import Size
from retracker.media.video import count_frames, iterate_frames, key_frames, probe

NUM_FRAMES = 9  # an animal or a hand vanishes unless it covers one place in most of them
MIN_KEY_FRAMES = 5  # a median of fewer keeps too much of what moves
MOMENTS = (np.arange(NUM_FRAMES) + 0.5) / NUM_FRAMES  # shares of the duration; hands come at its very ends
SIDE = 640  # every background has about the area of this square, so that one tolerance suits all videos
NUM_HEIGHTS = 16  # that are tried; one of them suits the usual shapes, such as 16:9, exactly


@dataclass(frozen=True, kw_only=True)
class Background:
    """The still part of a video."""

    image: UInt8[np.ndarray, "H W 3"]  # RGB, with square pixels
    scale: float  # the side of its pixels, in square pixels of the video

    @property
    def extent(self) -> complex:
        """The image's width + i height."""
        return complex(self.image.shape[1], self.image.shape[0])


def background_of(video: Path) -> Background:
    """Raises ValueError or OSError if the video cannot be read."""
    info = probe(video)
    shape = float(info.width * info.pixel_aspect / info.height)

    # One scale serves both axes, so take the height nearby for which the width needs least rounding.
    usual = round(SIDE / shape**0.5)
    height = min(range(usual, usual + NUM_HEIGHTS), key=lambda rows: abs(remainder(rows * shape, 1)))
    size = height, round(height * shape)

    frames = [_resized(frame, size) for frame in key_frames(video, MOMENTS)]
    if len(frames) < MIN_KEY_FRAMES:  # the video is short, or its format cannot seek
        numbers = (MOMENTS * count_frames(video)).astype(int).tolist()
        frames = [_resized(frame, size) for _, frame in iterate_frames(video, numbers)]
    return Background(image=np.median(frames, axis=0).astype(np.uint8), scale=info.height / size[0])


def _resized(frame: UInt8[Tensor, "3 H W"], size: Size) -> UInt8[np.ndarray, "h w 3"]:
    height, width = size
    interpolation = cv2.INTER_AREA if height < frame.shape[1] else cv2.INTER_CUBIC
    return cv2.resize(frame.permute(1, 2, 0).numpy(), (width, height), interpolation=interpolation)
