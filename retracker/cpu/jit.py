"""Compiling functions of arrays with Numba."""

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


def array(x: Tensor) -> Array:
    """A tensor's numbers, contiguous and in float32; most often no copy."""
    return np.ascontiguousarray((x if x.dtype == torch.float32 else x.float()).numpy(force=x.requires_grad))


def inline(function: Callable) -> Callable:
    """A function of arrays that kernels call.

    It becomes part of them: compiled apart, it rounds differently once the kernel is loaded from the disk.
    """
    options = OPTIONS | {"forceinline": True, "no_cpython_wrapper": True, "no_cfunc_wrapper": True}
    return numba.njit(unwrap(function), **options)  # without a type checker's wrapper


def jit(function: Callable) -> Callable:
    """Compile a function of arrays at its first call, and keep the machine code on the disk if possible.

    No index is checked.
    """
    try:
        return numba.njit(unwrap(function), cache=True, **OPTIONS)
    except RuntimeError:  # neither the package's folder nor the user's cache can be written
        return numba.njit(unwrap(function), **OPTIONS)


def kernel(function: Callable) -> Callable[..., tuple[Tensor, ...]]:
    """``jit`` for callers that give and get tensors; results go to the device of the first argument."""
    compiled = jit(function)

    @wraps(function)
    def call(*args: Any) -> tuple[Tensor, ...]:
        arrays = (np.ascontiguousarray(x.numpy(force=True)) if isinstance(x, Tensor) else x for x in args)
        return tuple(torch.from_numpy(x).to(args[0].device) for x in compiled(*arrays))

    return call
