"""Small files as cameras write them, made here so that their contents are known."""

import av
import numpy as np

FRAMES = np.random.default_rng(0).integers(0, 255, (6, 48, 64, 3), np.uint8)


def write_stream(path, codec="mjpeg", rate=90, frames=FRAMES, form=None, **options):
    """Encode frames (T, H, W, 3) in the format that the name's ending says."""
    with av.open(str(path), "w", format=form) as file:
        stream = file.add_stream(codec, rate=rate, options=options)
        encoder = stream.codec_context
        encoder.height, encoder.width = frames.shape[1:3]
        encoder.pix_fmt = {"mjpeg": "yuvj420p", "png": "rgb24"}.get(codec, "yuv420p")
        for frame in frames:
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="rgb24")))
        file.mux(stream.encode())
    return path
