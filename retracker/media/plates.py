"""Images as compositors get them, EXR and DPX, through FFmpeg's decoders."""

from pathlib import Path

import av
import numpy as np
from av.video.reformatter import VideoReformatter
from jaxtyping import Float

from retracker.media.video_pixels import deep_pixels, is_deep, rgb_pixels

CODECS = {b"v/1\x01": "exr", b"SDPX": "dpx", b"XPDS": "dpx"}  # by signature; DPX has both byte orders
KNEE = 0.8  # of the displayed range; the rest of it holds all highlights
BRIGHTEST = float(np.finfo(np.float16).max)


def is_plate(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(4) in CODECS


def read_plate(path: Path) -> np.ndarray:
    """Its pixels without alpha, (H, W) or (H, W, 3): DPX's as they are stored, and EXR's as they are seen."""
    content = path.read_bytes()
    codec = CODECS[content[:4]]
    decoder = av.CodecContext.create(codec, "r")
    decoder.thread_count = 1
    try:
        [frame] = decoder.decode(av.Packet(content))
    except (av.error.FFmpegError, ValueError) as error:
        cause = "it is damaged, or has a compression or channels that are not read; save it as TIFF"
        raise ValueError(f"{path}: cannot be read as {codec.upper()} ({cause})") from error
    assert isinstance(frame, av.VideoFrame)
    if codec == "exr":
        return displayed(_light(frame))
    return (deep_pixels if is_deep(frame.format) else rgb_pixels)(frame, VideoReformatter())


def displayed(light: Float[np.ndarray, "..."]) -> Float[np.ndarray, "..."]:
    """Bring linear light to 0 ... 1 by sRGB's curve, with a shoulder that leaves highlights some texture."""
    light = np.nan_to_num(light).clip(0, BRIGHTEST)
    encoded = np.where(light < 0.0031308, 12.92 * light, 1.055 * light ** (1 / 2.4) - 0.055)
    excess = np.maximum(encoded - KNEE, 0)
    return np.minimum(encoded, KNEE) + excess / (1 + excess / (1 - KNEE))


def _light(frame: av.VideoFrame) -> Float[np.ndarray, "H W *C"]:
    """Read the planes themselves, since FFmpeg's conversions clip at 1."""
    form = frame.format
    if "f16" not in form.name and "f32" not in form.name:  # whole numbers
        return deep_pixels(frame, VideoReformatter()).astype(np.float32) / np.iinfo(np.uint16).max
    dtype = np.dtype(f"{'>' if form.is_big_endian else '<'}f{form.components[0].bits // 8}")
    planes = [np.frombuffer(memoryview(plane), dtype).reshape(frame.height, -1) for plane in frame.planes]
    if len(form.components) < 3:  # alpha lies between the greys
        return planes[0][:, :: len(form.components)][:, : frame.width].astype(np.float32)
    green, blue, red, *_ = (plane[:, : frame.width] for plane in planes)
    return np.stack([red, green, blue], axis=-1, dtype=np.float32)
