"""Numba's kernels give the same result however they were compiled, and refuse arrays that do not fit."""

import ast
import os
import subprocess
import sys
from threading import Event

import numpy as np
import pytest
import torch

from retracker.cpu import cache
from retracker.cpu.accelerate import tracking_kernels
from retracker.cpu.simd import exp
from retracker.cpu.threads import divided_threads, spare_threads
from retracker.stages.patches.alignment import extract_patches, patch_ncc

SCRIPT = """
import sys
from skimage import data
from retracker import Grid, load, track
found = track(load("tiny"), [data.astronaut()[t : 64 + t, 200:264] for t in range(3)], Grid(7))
print(found.tracks.tolist(), found.confidence.tolist())
assert "torch._dynamo" not in sys.modules, "importing the compiler takes seconds"
"""


def test_the_process_that_compiles_gets_what_those_get_that_load_its_code(tmp_path):
    environment = os.environ | {"NUMBA_CACHE_DIR": str(tmp_path)}
    first, second = (
        subprocess.check_output([sys.executable, "-c", SCRIPT], env=environment) for _ in range(2)
    )
    assert first == second and list(tmp_path.rglob("*.nbc"))


def test_kernels_import_no_constant_from_files_that_the_cache_does_not_watch():
    imported = [
        f"{node.module}.{alias.name}"
        for path in cache.SOURCES.glob("*.py")
        if "@jit" in path.read_text() or "@inline" in path.read_text()
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ImportFrom) and node.module.startswith("retracker")
        for alias in node.names
        if alias.name.isupper()
    ]
    assert imported
    assert [name for name in imported if not name.startswith("retracker.cpu.")] == []


def test_exp_is_numpys_and_keeps_nan():
    x = np.array([0, -0.01, -1, -5, -20, -1e9, -np.inf, np.nan], np.float32)
    np.testing.assert_allclose([exp.py_func(each) for each in x], np.exp(x), atol=2e-5)


def test_a_share_of_the_threads_is_not_divided_again():
    torch.set_num_threads(4)
    with divided_threads(2, 1, 2) as submit:
        assert (spare_threads(), submit(spare_threads).result()) == (1, 1)
    assert spare_threads() == 4


def test_an_interrupt_does_not_wait_for_groups_that_have_not_begun():
    cancelled = Event()
    with pytest.raises(KeyboardInterrupt), divided_threads(1, 1, 1) as submit:
        submit(cancelled.wait, 10)
        waiting = submit(print)
        waiting.add_done_callback(lambda _: cancelled.set())
        raise KeyboardInterrupt
    assert waiting.cancelled()


@pytest.mark.parametrize("shape", [(30, 1), (1, 30)])
def test_patches_of_an_image_one_pixel_thin_repeat_it(shape):
    image, xy = torch.rand(shape), torch.tensor([[0.7, 0.2]])
    with tracking_kernels():
        thin, square = (extract_patches(x, xy).values for x in (image, image.expand(30, 30)))
    torch.testing.assert_close(thin, square)


@pytest.mark.parametrize("cut", [lambda x: x[:1], lambda x: x[..., :441]])
def test_patches_of_a_damaged_snapshot_are_not_read_beyond_their_end(cut):
    image, xy = torch.rand(40, 40), torch.full((2, 2), 20.0)
    with pytest.raises(ValueError, match="shapes"), tracking_kernels():
        patch_ncc(extract_patches(image, xy).map(cut), image, xy, torch.eye(2).repeat(2, 1, 1))
