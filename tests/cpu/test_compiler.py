"""The quicker compiler computes what Python does, and leaves other users of Numba alone."""

import gc
import re
from pathlib import Path

import numba
import numpy as np
import pytest
from numba.core.runtime import _nrt_python, rtsys

from retracker.cpu.jit import TESTED_NUMBA, inline, jit


@inline
def doubled(row, gain):
    out = np.zeros(len(row) + 1, np.float32)
    for k in range(len(row)):
        out[k] = gain * max(row[k], -1)
    return out


def mixed(cube, divisor):
    out = np.empty((len(cube), 4), cube.dtype)
    for n in range(len(cube)):
        row = doubled(cube[n, 1], 2)
        out[n, 0] = row[-1] + row[-2] + cube[n, -1, 0] + cube[-1, -2, -1]
        out[n, 1] = (n - 2) // divisor + 10 * ((n - 2) % divisor)
        out[n, 2] = min(cube[np.uintp(n), 0, 2], 0.5)
        out[n, -1] = min(n, 1, divisor)
    return out


CUBE = np.arange(-9, 9, dtype=np.float32).reshape(3, 2, 3)
EXPECTED = [[-3, 9, -7, 0], [9, 19, -1, 1], [27, 0, 0.5, 1]]


def test_a_kernel_indexes_divides_and_allocates_as_python_does():
    assert jit(mixed)(CUBE, 3).tolist() == EXPECTED


def test_a_kernel_frees_what_it_allocates():
    kernel = jit(mixed)
    kernel(CUBE, 3)
    _nrt_python.memsys_enable_stats()
    try:
        kernel(CUBE, 3)
        counts = rtsys.get_allocation_stats()
    finally:
        _nrt_python.memsys_disable_stats()
    assert counts.alloc == counts.free > 0


def test_other_code_is_compiled_as_usual_also_after_a_kernel_has_failed():
    with pytest.raises(numba.TypingError):
        jit(lambda x: np.empty_like(x).missing)(CUBE)
    assert gc.isenabled()
    assert numba.njit(lambda x, k: np.empty_like(x).size + x[k, k, k])(CUBE, -1) == 18 + 8


def test_the_pinned_numba_gets_the_quicker_compiler():
    pins = (Path(__file__).parents[2] / "requirements_a100.txt").read_text()
    assert tuple(map(int, re.search(r"numba==(\d+)\.(\d+)", pins).groups())) in TESTED_NUMBA
