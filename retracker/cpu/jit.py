"""Compiling loops over points with Numba, and handing tensors to them.

Such loops do not hold the GIL, and compute each point by itself, so that its result does not depend on the
others. Numba computes in double precision with Python's numbers, so inner loops use float32 ones only.
"""

from collections.abc import Callable
from inspect import unwrap
from typing import Any

import numba
import numpy as np
import torch
from numba.core.types import unliteral
from numpy.lib.stride_tricks import as_strided
from torch import Tensor

from retracker.cpu.cache import NUMBA_SETTINGS, KernelCache

Array = np.ndarray
# Sums may run in any order, which lets them use vector instructions; NaN and infinity keep their meaning.
OPTIONS: dict[str, Any] = {"nogil": True, "error_model": "numpy", "fastmath": {"reassoc", "contract", "nsz"}}


class Unsupported(Exception):
    """A kernel is not made for these arguments; its operator's definition runs instead."""


def jit(function: Callable, **more: Any) -> Callable:
    """Compile a function of arrays at its first call, and keep the machine code on the disk if possible.

    No index is checked.
    """
    function = unwrap(function)  # without a type checker's wrapper
    options: dict[str, Any] = OPTIONS | {"no_cfunc_wrapper": True} | more
    compiled: Any = numba.njit(function, **options)
    compiled._cache = KernelCache(function)
    return compiled


def inline(function: Callable, **more: Any) -> Callable:
    """A function of arrays that kernels call.

    It becomes part of them: compiled apart, it rounds differently once the kernel is loaded from the disk.
    """
    no_wrappers = {"no_cpython_wrapper": True, "no_cfunc_wrapper": True}
    options: dict[str, Any] = OPTIONS | no_wrappers | {"forceinline": True} | more
    compiled: Any = numba.njit(unwrap(function), **options)
    if can_compile():
        # Else it is compiled again for each constant that it is given; inlining specialises it anyway.
        specialise = compiled.get_call_template
        compiled.get_call_template = lambda kinds, named: specialise(tuple(map(unliteral, kinds)), named)
    return compiled


def can_compile() -> bool:
    """False with ``NUMBA_DISABLE_JIT``: vectors exist only in compiled code, so PyTorch computes instead."""
    return not NUMBA_SETTINGS.DISABLE_JIT


def view(x: Tensor) -> Array:
    """A tensor's own numbers in float32, laid out as they are; a copy only of other types.

    Kernels rearrange with NumPy's views: each of torch's lets go of the GIL, and another thread may keep it.
    """
    if not x.is_cpu:
        raise Unsupported
    if x.dtype is not torch.float32:
        x = x.float()
    return (x.detach() if x.requires_grad else x).numpy()


def array(x: Tensor) -> Array:
    """A tensor's numbers, contiguous and in float32; most often no copy."""
    return np.ascontiguousarray(view(x))


def spaced_rows(rows: Array) -> tuple[Array, int]:
    """Rows (N C) that may lie apart, as in a slice of a tensor, without a copy.

    Returns all numbers from the first row to the last, and the step from one row to the next.
    """
    if rows.flags.c_contiguous or rows.strides[1] != rows.itemsize or rows.strides[0] < rows[0].nbytes:
        return rows.ravel(), rows.shape[1]
    step = rows.strides[0] // rows.itemsize
    return as_strided(rows, ((len(rows) - 1) * step + rows.shape[1],), (rows.itemsize,)), step


def expect(condition: bool, what: str) -> None:
    """Refuse arrays that a kernel would read beyond their end, as those of a damaged snapshot."""
    if not condition:
        raise ValueError(f"the shapes of {what} do not fit together")
