"""Depth and float images: what is written comes back, and what holds something else is named."""

from functools import partial

import h5py
import numpy as np
import pytest
from PIL import Image

from retracker.media.depth import MILLIMETRE, read_depth_h5, read_depth_png, read_pfm

DEPTH = np.array([[1.25, 0.0, 3.5], [2.125, 60.0, 0.001]], np.float32)


def write_h5(path, values, key="depth"):
    with h5py.File(path, "w") as file:
        file[key] = values


def write_png(path, values):
    Image.fromarray(values).save(path)


def test_a_png_counts_in_the_unit(tmp_path):
    write_png(tmp_path / "depth.png", np.array([[0, 1250], [65535, 1]], np.uint16))
    depth = read_depth_png(tmp_path / "depth.png", MILLIMETRE)
    np.testing.assert_allclose(depth, [[0, 1.25], [65.535, 0.001]], rtol=1e-6)


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (DEPTH.astype(np.float16), DEPTH.astype(np.float16)),
        ([[np.nan, np.inf, 2.5]], [[0, 0, 2.5]]),
        ([[0, 1, 2], [1, 1, 3]], np.zeros((2, 3))),  # masks that order regions
        ([[-1.0, 0.5, 0.0], [0.0, 0.0, 2.5]], np.zeros((2, 3))),
    ],
)
def test_hdf5_holds_depth_that_is_0_where_unknown(tmp_path, stored, expected):
    write_h5(tmp_path / "a.h5", stored)
    depth = read_depth_h5(tmp_path / "a.h5", "depth")
    assert depth.dtype == np.float32 and np.array_equal(depth, expected)


@pytest.mark.parametrize(
    ("header", "stored"),
    [
        (b"Pf\n2 3\n-1.0\n", "<f4"),
        (b"Pf\n2 3 \n1\n", ">f4"),
        (b"Pf 2 3 -1.0e0\n", "<f4"),
        (b"Pf\r\n2 3\r\n-1.000000\r\n", "<f4"),
        (b"PF\n1 3\n1.0\n", ">f4"),
    ],
)
def test_the_bottom_row_comes_first_in_a_pfm(tmp_path, header, stored):
    rows = np.arange(9.0).reshape(3, 1, 3) if header.startswith(b"PF") else np.arange(6.0).reshape(3, 2)
    rows.flat[0] = np.frombuffer(b"\n\n  ", stored)[0]  # a pixel that looks like white space
    (tmp_path / "a.pfm").write_bytes(header + rows.astype(stored).tobytes())
    found = read_pfm(tmp_path / "a.pfm")
    assert found.dtype == np.float32 and found.dtype.isnative and np.array_equal(found, rows[::-1])


READERS = {
    "a.png": partial(read_depth_png, unit=MILLIMETRE),
    "a.h5": partial(read_depth_h5, key="depth"),
    "a.pfm": read_pfm,
}


@pytest.mark.parametrize(
    ("name", "write"),
    [
        ("a.png", partial(write_png, values=np.zeros((2, 3), np.uint8))),
        ("a.png", partial(write_png, values=np.zeros((2, 3, 3), np.uint8))),
        ("a.h5", partial(write_h5, values=DEPTH, key="disparity")),
        ("a.h5", partial(write_h5, values=DEPTH, key="depth/inner")),
        ("a.h5", partial(write_h5, values=np.ones((2, 3, 4)))),
        ("a.pfm", lambda path: path.write_bytes(b"Pf\n2 3\n-1.0\n" + bytes(28))),
        ("a.pfm", lambda path: path.write_bytes(b"Pf\n2 3\n-1.0\n" + bytes(20))),
        ("a.pfm", lambda path: path.write_bytes(b"Pf\n0 3\n-1.0\n")),
    ],
)
def test_what_holds_something_else_is_refused(tmp_path, name, write):
    write(tmp_path / name)
    with pytest.raises(ValueError, match=name):
        READERS[name](tmp_path / name)
