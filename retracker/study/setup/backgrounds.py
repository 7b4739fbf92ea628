"""What a fixed camera shows when nothing is in the way: the median of a few frames."""

from collections.abc import Sequence
from math import remainder
from pathlib import Path

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.resizing import Size
from retracker.media.video import count_frames, iterate_frames, key_frames, last_frame, probe

NUM_FRAMES = 9  # an animal or a hand vanishes unless it covers one place in most of them
MIN_KEY_FRAMES = 5  # a median of fewer keeps too much of what moves
MOMENTS = (np.arange(NUM_FRAMES) + 0.5) / NUM_FRAMES  # shares of the duration; hands come at its very ends
SIDE = 640  # every background has about the area of this square, so that one tolerance suits all videos
NUM_HEIGHTS = 16  # that are tried; one of them suits the usual shapes, such as 16:9, exactly
JPEG_QUALITY = 85  # its artefacts are finer than the blur through which edges are seen

Image = UInt8[np.ndarray, "H W 3"]  # RGB, with square pixels
Part = tuple[int | None, int | None]  # the first and the last frame, where they are chosen
WHOLE: Part = None, None


def sampled_frames(video: Path, part: Part = WHOLE) -> list[Image]:
    """Read frames from all over a part of a video, in a background's size. Raises ValueError or OSError."""
    info = probe(video)
    shape = float(info.width * info.pixel_aspect / info.height)

    # One scale serves both axes, so take the height nearby for which the width needs least rounding.
    usual = round(SIDE / shape**0.5)
    height = min(range(usual, usual + NUM_HEIGHTS), key=lambda rows: abs(remainder(rows * shape, 1)))
    size = height, round(height * shape)

    frames = [_resized(frame, size) for frame in key_frames(video, MOMENTS)] if part == WHOLE else []
    if len(frames) < MIN_KEY_FRAMES:  # the video is short, or its format cannot seek
        frames = frames_of(video, sampled_numbers(span_of(video, part)), size)
    return frames


def span_of(video: Path, part: Part) -> range:
    return range(part[0] or 0, count_frames(video) if part[1] is None else part[1] + 1)


def sampled_numbers(span: range) -> list[int]:
    return (span.start + MOMENTS * len(span)).astype(int).tolist()


def frames_of(video: Path, numbers: Sequence[int], size: Size) -> list[Image]:
    return [_resized(frame, size) for _, frame in iterate_frames(video, numbers)]


def end_frames(video: Path, part: Part, size: Size) -> tuple[Image, Image]:
    """Read the first and the last frame of a part. Raises ValueError or OSError."""
    [first] = frames_of(video, [part[0] or 0], size)
    [last] = [_resized(last_frame(video), size)] if part[1] is None else frames_of(video, [part[1]], size)
    return first, last


def background_of(frames: Sequence[Image]) -> bytes:
    """Take the median, as a JPEG. It is only ever used in that form, so a stored one places alike."""
    median = np.median(frames, axis=0).astype(np.uint8)
    return cv2.imencode(".jpg", median[..., ::-1], [cv2.IMWRITE_JPEG_QUALITY, JPEG_QUALITY])[1].tobytes()


def decoded(background: bytes) -> Image:
    """Raises ValueError unless it is a background."""
    image = cv2.imdecode(np.frombuffer(background, np.uint8), cv2.IMREAD_COLOR_RGB) if background else None
    if image is None or not SIDE**2 / 2 < image.shape[0] * image.shape[1] < 2 * SIDE**2:
        raise ValueError("background: is damaged")
    return image.astype(np.uint8, copy=False)


def _resized(frame: UInt8[Tensor, "3 H W"], size: Size) -> Image:
    height, width = size
    interpolation = cv2.INTER_AREA if height < frame.shape[1] else cv2.INTER_CUBIC
    return cv2.resize(frame.permute(1, 2, 0).numpy(), (width, height), interpolation=interpolation)
