"""Loops over points, compiled by Numba: on a CPU they take a third of the time of tensor operations.

Each point is computed by itself, so its result does not depend on the others. Other threads run meanwhile.
Numba computes in double precision with Python's numbers, so inner loops use float32 ones only.
"""

from collections.abc import Callable
from functools import wraps
from inspect import unwrap
from typing import Any

import numba
import numpy as np
import torch
from torch import Tensor

Array = np.ndarray
# Sums may run in any order, which lets them use vector instructions; NaN and infinity keep their meaning.
OPTIONS: dict[str, Any] = {"nogil": True, "error_model": "numpy", "fastmath": {"reassoc", "contract", "nsz"}}


def inline(function: Callable) -> Callable:
    """A function of arrays that kernels call.

    It becomes part of them: compiled apart, it rounds differently once the kernel is loaded from the disk.
    """
    return numba.njit(unwrap(function), inline="always", **OPTIONS)  # without a type checker's wrapper


def kernel(function: Callable) -> Callable[..., tuple[Tensor, ...]]:
    """Compile a function of arrays at its first call, and keep the machine code on the disk if possible.

    Callers give and get tensors; results go to the device of the first argument. No index is checked.
    """
    try:
        compiled = numba.njit(unwrap(function), cache=True, **OPTIONS)
    except RuntimeError:  # neither the package's folder nor the user's cache can be written
        compiled = numba.njit(unwrap(function), **OPTIONS)

    @wraps(function)
    def call(*args: Any) -> tuple[Tensor, ...]:
        arrays = (np.ascontiguousarray(x.numpy(force=True)) if isinstance(x, Tensor) else x for x in args)
        return tuple(torch.from_numpy(x).to(args[0].device) for x in compiled(*arrays))

    return call
