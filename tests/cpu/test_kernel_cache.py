"""The cache of machine code saves time, and never stops or changes a result."""

import errno
import os
import runpy
from itertools import count
from unittest.mock import Mock

import pytest

from retracker.cpu import cache
from retracker.cpu.jit import jit


def twice(x):
    return 2 * x


@pytest.fixture(autouse=True)
def folders(tmp_path, monkeypatch):
    """Two empty folders, in a process that has compiled nothing."""
    folders = [tmp_path / "package", tmp_path / "user"]
    monkeypatch.setattr(cache, "cache_folders", lambda: folders)
    monkeypatch.setattr(cache, "_misses", count())
    monkeypatch.setattr(cache, "_failed_saves", count())
    return folders


def is_loaded(argument):
    """Whether a new kernel takes its code from the disk; it must be right in any case."""
    kernel = jit(twice)
    assert kernel(argument) == 2 * argument
    return bool(kernel.stats.cache_hits)


@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(lambda _: b"", id="empty"),
        pytest.param(lambda data: data[: len(data) // 2], id="cut off"),
        pytest.param(lambda data: data[:600] + bytes(512) + data[1112:], id="a block of zeros"),
    ],
)
def test_damaged_code_is_compiled_again_once(folders, damage):
    assert not is_loaded(1)
    (path,) = folders[0].iterdir()
    path.write_bytes(damage(path.read_bytes()))
    assert not is_loaded(3)
    assert is_loaded(4)


def test_the_code_for_other_types_is_never_run(folders):
    is_loaded(1)
    is_loaded(1.5)
    one, other = folders[0].iterdir()
    one.write_bytes(other.read_bytes())
    assert sorted([is_loaded(3), is_loaded(3.25)]) == [False, True]


def test_a_full_disk_is_told_once_and_leaves_no_file(folders, monkeypatch, caplog):
    monkeypatch.setattr(os, "replace", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    assert not any(is_loaded(1) for _ in range(4))
    assert caplog.text.count("No space left on device") == 1
    assert [path for folder in folders for path in folder.iterdir()] == []


def test_the_second_folder_serves_if_the_first_cannot_be_made(folders):
    folders[0].touch()
    assert [is_loaded(1), is_loaded(1)] == [False, True]


def test_compiling_is_announced_once_and_before_the_third_kernel(caplog):
    for argument in (1, 1.5, 1):  # the last is loaded
        is_loaded(argument)
    assert caplog.messages == []
    is_loaded(1j)
    is_loaded(True)  # noqa: FBT003
    assert caplog.messages == [cache.COMPILING]


def test_a_kernel_without_a_file_runs():
    assert jit(eval("lambda x: 2 * x"))(3) == 6


def test_kernels_that_differ_only_in_their_closure_share_no_code():
    def times(factor):
        return jit(lambda x: factor * x)

    assert [times(2)(1), times(3)(1)] == [2, 3]


def test_a_kernel_whose_file_changes_after_its_import_leaves_no_old_code(tmp_path):
    source = tmp_path / "own.py"
    source.write_text("FACTOR = 2\ndef scaled(x): return FACTOR * x")
    imported_before = jit(runpy.run_path(str(source), run_name=__name__)["scaled"])
    source.write_text("FACTOR = 3\ndef scaled(x): return FACTOR * x")
    imported_after = jit(runpy.run_path(str(source), run_name=__name__)["scaled"])
    assert [imported_before(1), imported_after(1)] == [2, 3]


def test_a_change_in_any_file_of_the_kernels_names_another_cache(tmp_path):
    (tmp_path / "kernel.py").write_text("from constants import LANES")
    (tmp_path / "constants.py").write_text("LANES = 16")
    before = cache.fingerprint(tmp_path)
    (tmp_path / "constants.py").write_text("LANES = 8")
    assert cache.fingerprint(tmp_path) != before
