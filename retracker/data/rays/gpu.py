"""The kernels on CUDA, with the extra ``cuda``. As a program, this module is a ``RenderProcess``."""

from math import ceil
from typing import Any

import numpy as np
from jaxtyping import UInt8
from numba_cuda_mlir import cuda

from retracker.data.rays import kernels
from retracker.data.rays.kernels import Geometry, Lighting
from retracker.data.rays.process import serve

BLOCK = 16, 8, 1  # threads: pixels that lie close together meet the same shapes

_shade_pixel = kernels.compiled(cuda.jit(device=True, fastmath=True))["shade_pixel"]


@cuda.jit(fastmath=True)
def shade_video(video: Any, geometry: Any, lighting: Any) -> None:
    """A thread for each pixel."""
    column, row, frame = cuda.grid(3)
    if row < video.shape[2] and column < video.shape[3]:
        _shade_pixel(video, geometry, lighting, frame, row, column)


def on_gpu(geometry: Geometry, lighting: Lighting, height: int, width: int) -> UInt8[np.ndarray, "F 3 H W"]:
    """The frames of a shot, on the first GPU that this process sees."""
    video = cuda.device_array((len(lighting.views), 3, height, width), np.uint8)
    grid = ceil(width / BLOCK[0]), ceil(height / BLOCK[1]), len(lighting.views)
    sent = Geometry(*map(cuda.to_device, geometry)), Lighting(*map(cuda.to_device, lighting))
    shade_video[grid, BLOCK](video, *sent)
    return video.copy_to_host()


if __name__ == "__main__":
    serve(on_gpu)
