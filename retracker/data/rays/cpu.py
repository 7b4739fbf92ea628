"""The kernels on a CPU, compiled by Numba."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import numpy as np
import torch
from jaxtyping import UInt8

from retracker.cpu.jit import inline, jit
from retracker.data.rays import kernels
from retracker.data.rays.kernels import Geometry, Lighting


def _compile(function: kernels.Function) -> kernels.Function:
    """Nothing is allocated, so references need not be counted, which would take most of the time."""
    return (jit if function.__name__ in ("shade_frame", "probe") else inline)(function, _nrt=False)


_COMPILED = kernels.compiled(_compile)
probe = _COMPILED["probe"]


def on_cpu(geometry: Geometry, lighting: Lighting, height: int, width: int) -> UInt8[np.ndarray, "F 3 H W"]:
    """The frames of a shot, with as many threads as torch has."""
    video = np.empty((len(lighting.views), 3, height, width), np.uint8)
    with ThreadPoolExecutor(torch.get_num_threads()) as pool:
        list(pool.map(partial(_COMPILED["shade_frame"], video, geometry, lighting), range(len(video))))
    return video
