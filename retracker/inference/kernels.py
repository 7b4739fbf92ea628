"""Loops over points, compiled by Numba, and the threads in which they run side by side.

On a CPU they take a third of the time of tensor operations, and do not hold the GIL.
Each point is computed by itself, so its result does not depend on the others.
Numba computes in double precision with Python's numbers, so inner loops use float32 ones only.
It compiles a kernel anew when its file changes, but not when a function that it calls in another file does.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial, wraps
from inspect import unwrap
from threading import Barrier, Thread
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


@inline
def to_index(number: float, least: int, most: int) -> int:
    """A whole number within limits, also of NaN."""
    return int(min(number, most) if number > least else least)


@inline
def exp(x: np.float32) -> np.float32:
    """For soft-max, so up to 0; right to 2e-5. Unlike the C library's, it uses vector instructions."""
    x, one = (np.float32(-40) if x < -40 else x) * np.float32(1 / 128), np.float32(1)
    power = one + x * (one + x * (np.float32(1 / 2) + x * np.float32(1 / 6)))
    for _ in range(7):
        power *= power
    return power


@contextmanager
def divided_threads(own: int, workers: int, each: int) -> Iterator[Callable[..., Future]]:
    """``submit`` of a pool whose workers have ``each`` of torch's threads, while this one has ``own``."""
    threads, ready = torch.get_num_threads(), Barrier(workers)

    def prepare() -> None:
        torch.get_num_threads()  # else the first computation in this thread would set the usual number
        torch.set_num_threads(each)
        ready.wait()  # so each worker comes here once

    with ThreadPoolExecutor(workers) as pool:
        try:
            try:
                wait([pool.submit(prepare) for _ in range(workers)])
            except RuntimeError:  # the interpreter is ending
                ready.abort()
            torch.set_num_threads(own)
            # The latest number is also that of threads to come, such as a server's: it stays what it was.
            reset = Thread(target=torch.set_num_threads, args=(threads,))
            reset.start()
            reset.join()
            yield partial(_submit, pool)
        finally:
            ready.abort()
            pool.shutdown(wait=False, cancel_futures=True)  # after an error or Ctrl-C
            torch.set_num_threads(threads)


def _submit(pool: ThreadPoolExecutor, work: Callable[..., Any], *args: object) -> Future:
    """Run ``work`` in the pool, or here if the interpreter is ending: then pools take no more."""
    try:
        return pool.submit(work, *args)
    except RuntimeError:
        done: Future = Future()
        done.set_result(work(*args))
        return done
