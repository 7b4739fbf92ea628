"""The pixels of a frame that FFmpeg has decoded, as arrays."""

import re
from functools import lru_cache

import av
import cv2
import numpy as np
from av.sidedata.sidedata import Type as SideData
from av.video.reformatter import VideoReformatter
from jaxtyping import UInt8

FULL_CHROMA = ("yuv444p", "yuvj444p")  # FFmpeg converts these faster to planes of RGB, with the same values
NO_CHROMA = 128
COLOUR_TAGS = ("colorspace", "color_range", "color_primaries", "color_trc")  # of a frame
UNSPECIFIED = 2  # the code for none of the standards


def orientation(frame: av.VideoFrame) -> tuple[bool, int, int]:
    """The display matrix, rounded to right angles: whether to transpose, and the signs of both axes."""
    if SideData.DISPLAYMATRIX not in frame.side_data:
        return False, 1, 1
    a, b, _, c, d, *_ = np.frombuffer(bytes(frame.side_data[SideData.DISPLAYMATRIX]), np.int32).tolist()
    sideways = abs(b) + abs(c) > abs(a) + abs(d)
    down, right = (b, c) if sideways else (d, a)
    return sideways, -1 if down < 0 else 1, -1 if right < 0 else 1


def rgb_pixels(frame: av.VideoFrame, colours: VideoReformatter) -> UInt8[np.ndarray, "H W 3"]:
    if frame.format.name not in FULL_CHROMA:
        return _converted(frame, colours, "rgb24").to_ndarray()
    # FFmpeg stores a monochrome camera's video like this, and converts it as slowly as it decodes it.
    luma, *chroma = _planes(frame)
    if all(plane.min() == NO_CHROMA == plane.max() for plane in chroma):
        tags = tuple(getattr(frame, name) for name in COLOUR_TAGS)
        if (greys := _greys(frame.format.name, tags)) is not None:
            return cv2.cvtColor(cv2.LUT(luma, greys), cv2.COLOR_GRAY2RGB)
    green, blue, red = _planes(_converted(frame, colours, "gbrp"))
    return cv2.merge([red, green, blue])


def _planes(frame: av.VideoFrame) -> list[UInt8[np.ndarray, "H W"]]:
    """View the planes of a frame that has a byte for each pixel in each, without their padding."""
    return [np.asarray(plane, np.uint8).reshape(frame.height, -1)[:, : frame.width] for plane in frame.planes]


@lru_cache(maxsize=16)
def _greys(pixel_format: str, tags: tuple[int, ...]) -> UInt8[np.ndarray, " 256"] | None:
    """Ask FFmpeg for the grey level of each luma without chroma; None if these ``COLOUR_TAGS`` tint it."""
    ramp = av.VideoFrame(256, 1, pixel_format)
    for name, value in zip(COLOUR_TAGS, tags, strict=True):
        setattr(ramp, name, value)
    for plane, values in zip(_planes(ramp), (np.arange(256), NO_CHROMA, NO_CHROMA), strict=True):
        plane[:] = values
    levels = np.concatenate(_planes(_converted(ramp, VideoReformatter(), "gbrp")))
    return levels[0] if (levels == levels[0]).all() else None


def _converted(frame: av.VideoFrame, colours: VideoReformatter, pixel_format: str) -> av.VideoFrame:
    try:
        return colours.reformat(frame, format=pixel_format)
    except av.error.FFmpegError:  # tagged with colours that FFmpeg does not convert; players show it anyway
        frame.colorspace = frame.color_primaries = frame.color_trc = UNSPECIFIED
        return colours.reformat(frame, format=pixel_format)


def is_deep(form: av.VideoFormat) -> bool:
    """Whether pixels are a sensor's counts, which may fill any part of their range; 10-bit YUV's are not."""
    bits = _bits(form)
    return bits >= 16 or (bits > 8 and (form.is_rgb or len(form.components) < 3))


def _bits(form: av.VideoFormat) -> int:
    sizes = [component.bits for component in form.components]
    return sum(sizes) if form.is_bayer else max(sizes, default=8)


def deep_pixels(frame: av.VideoFrame, colours: VideoReformatter) -> np.ndarray:
    """The stored values, (H, W) or (H, W, 3)."""
    is_grey = len(frame.format.components) < 3
    if re.search(r"f(16|32)", frame.format.name):
        return _converted(frame, colours, "grayf32le" if is_grey else "gbrpf32le").to_ndarray()
    unused_bits = max(0, 16 - _bits(frame.format))
    counts: np.ndarray = _converted(frame, colours, "gray16le" if is_grey else "rgb48le").to_ndarray()
    return counts >> unused_bits
