"""Images as compositors get them: DPX through FFmpeg, and EXR through OpenEXR."""

import importlib
from fractions import Fraction
from pathlib import Path
from typing import Any, NamedTuple

import av
import cv2
import numpy as np
from av.video.reformatter import VideoReformatter
from jaxtyping import Float

from retracker.media.video_pixels import deep_pixels, is_deep, rgb_pixels

CODECS = {b"v/1\x01": "exr", b"SDPX": "dpx", b"XPDS": "dpx"}  # by signature; DPX has both byte orders
COLOUR_CHANNELS = ("RGB", "XYZ", "Y")  # their names in EXR; the first set that a file has is read
MAX_DENOMINATOR = 1000  # of a pixel's aspect, which EXR rounds to a float
KNEE = 0.8  # of the displayed range; the rest of it holds all highlights
BRIGHTEST = float(np.finfo(np.float16).max)


class Plate(NamedTuple):
    """What an EXR or DPX file holds."""

    pixels: np.ndarray  # (H, W) or (H, W, 3), without alpha: DPX's as they are stored, EXR's as they are seen
    pixel_aspect: Fraction  # a pixel's width by its height


def is_plate(path: Path) -> bool:
    return _codec(path) is not None


def read_plate(path: Path) -> Plate:
    """Read an EXR's display window, or a DPX. Raises ValueError if it is damaged."""
    # FFmpeg reads EXR, too, but notices neither a missing end nor a shifted display window.
    return _read_exr(path) if _codec(path) == "exr" else _read_dpx(path)


def displayed(light: Float[np.ndarray, "..."]) -> Float[np.ndarray, "..."]:
    """Bring linear light to 0 ... 1 by sRGB's curve, with a shoulder that leaves highlights some texture."""
    light = np.nan_to_num(light).clip(0, BRIGHTEST)
    encoded = np.where(light < 0.0031308, 12.92 * light, 1.055 * light ** (1 / 2.4) - 0.055)
    excess = np.maximum(encoded - KNEE, 0)
    return np.minimum(encoded, KNEE) + excess / (1 + excess / (1 - KNEE))


def _codec(path: Path) -> str | None:
    with path.open("rb") as file:
        return CODECS.get(file.read(4))


def _read_exr(path: Path) -> Plate:
    part = _first_part(path)
    channels = {name.upper(): channel.pixels for name, channel in part.channels.items()}
    names = next((names for names in COLOUR_CHANNELS if channels.keys() >= set(names)), None)
    if names is None or channels[names[0]].dtype == object:  # deep images have a list for each pixel
        got = ", ".join(part.channels)
        raise ValueError(f"{path}: expected a flat EXR with the channels R, G, B or Y, got {got}")
    stored = np.dstack([channels[name] for name in names])
    white = np.iinfo(stored.dtype).max if stored.dtype.kind == "u" else 1
    pixels = displayed(stored.astype(np.float32) / white)

    # Data beyond the display window is overscan. Where the window has no data, it is black.
    data_start, _ = part.header["dataWindow"]
    start, last = part.header["displayWindow"]
    shift = np.column_stack([np.eye(2), data_start - start])
    shown = cv2.warpAffine(pixels, shift, (last - start + 1).tolist(), flags=cv2.INTER_NEAREST)
    return Plate(shown, Fraction(part.header["pixelAspectRatio"]).limit_denominator(MAX_DENOMINATOR))


def _first_part(path: Path) -> Any:
    """The first image of an EXR file, if all of them are whole."""
    openexr = importlib.import_module("OpenEXR")
    damaged = f"{path}: cannot be read as EXR (it is cut off or damaged)"
    try:
        num_parts = len(openexr.File(str(path), header_only=True).parts)
        parts = openexr.File(str(path), separate_channels=True).parts
    except (RuntimeError, ValueError) as error:
        raise ValueError(damaged) from error
    if len(parts) < num_parts:  # OpenEXR leaves out what it cannot decode
        raise ValueError(damaged)
    return parts[0]


def _read_dpx(path: Path) -> Plate:
    decoder = av.CodecContext.create("dpx", "r")
    assert isinstance(decoder, av.VideoCodecContext)
    decoder.thread_count = 1
    try:
        [frame] = decoder.decode(av.Packet(path.read_bytes()))
    except (av.error.FFmpegError, ValueError) as error:
        cause = "it is damaged, or has a compression or channels that are not read; save it as TIFF"
        raise ValueError(f"{path}: cannot be read as DPX ({cause})") from error
    stated = decoder.sample_aspect_ratio
    aspect = Fraction(stated.numerator, stated.denominator) if stated else Fraction(1)
    return Plate((deep_pixels if is_deep(frame.format) else rgb_pixels)(frame, VideoReformatter()), aspect)
