"""A video whose pixels are twice as wide as they are high."""

from fractions import Fraction

import av
import numpy as np


def write_wide_video(path):
    """Write 6 equal frames of noise, 64 by 64 pixels, at 10 frames a second."""
    image = np.random.default_rng(0).integers(0, 255, (64, 64, 3), np.uint8)
    with av.open(str(path), "w") as file:
        stream = file.add_stream("libx264", rate=10, width=64, height=64)
        stream.codec_context.sample_aspect_ratio = Fraction(2)
        for _ in range(6):
            file.mux(stream.encode(av.VideoFrame.from_ndarray(image, format="rgb24")))
        file.mux(stream.encode())
    return path
