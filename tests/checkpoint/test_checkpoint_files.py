"""A checkpoint is what was saved or it is refused, and the ones before it stay."""

import errno
import hashlib
import os
import re
import zipfile
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from retracker.checkpoint import newest_valid, read_torch, verify_hash, write_atomically

STATE = {"state_dict": {"weight": torch.arange(5000.0)}, "global_step": 7}


@pytest.fixture
def path(tmp_path):
    write_atomically(STATE, tmp_path / "last.ckpt")
    return tmp_path / "last.ckpt"


def assert_refused(path, content):
    path.write_bytes(content)
    with pytest.raises(ValueError, match=re.escape(str(path))):
        verify_hash(path)
        read_torch(path)


def test_the_hash_is_that_of_all_but_the_comment_of_the_archive(path):
    content = path.read_bytes()
    with zipfile.ZipFile(path) as archive:
        comment = archive.comment
    assert comment == b"sha256:" + hashlib.sha256(content[: -2 - len(comment)]).hexdigest().encode()
    verify_hash(path)


def test_a_bit_flipped_or_all_cut_off_anywhere_is_noticed(path):
    content = path.read_bytes()
    for place in [*range(0, len(content), 997), *range(len(content) - 90, len(content))]:
        assert_refused(path, content[:place])
        assert_refused(path, content[:place] + bytes([content[place] ^ 1]) + content[place + 1 :])
    assert_refused(path, bytes(len(content)))  # what a machine that loses power can leave of a rename


def test_a_file_that_another_program_saved_has_no_hash_and_is_taken(tmp_path):
    torch.save(STATE, tmp_path / "other.ckpt")
    verify_hash(tmp_path / "other.ckpt")
    assert newest_valid(tmp_path) == tmp_path / "other.ckpt"
    assert newest_valid(tmp_path / "not yet there") is None


def steps(folder):
    return {file.name: read_torch(file)["global_step"] for file in folder.glob("*.ckpt")}


def save(folder, *numbers, name="last", keep=3):
    for step in numbers:
        write_atomically(STATE | {"global_step": step}, folder / f"{name}.ckpt", keep=keep)


@pytest.mark.parametrize("hard_links", [True, False])
def test_the_last_ones_are_kept_and_no_more(tmp_path, monkeypatch, hard_links):
    if not hard_links:
        monkeypatch.setattr("pathlib.Path.hardlink_to", Mock(side_effect=PermissionError))
    save(tmp_path, *range(5))
    save(tmp_path, 7, name="best", keep=1)
    assert steps(tmp_path) == {"last.ckpt": 4, "last.1.ckpt": 3, "last.2.ckpt": 2, "best.ckpt": 7}
    save(tmp_path, 5, keep=2)
    assert steps(tmp_path) == {"last.ckpt": 5, "last.1.ckpt": 4, "best.ckpt": 7}
    (tmp_path / "last.ckpt").rename(tmp_path / "last.ckpt.damaged")
    save(tmp_path, 6)  # the ones before a missing one keep their names
    assert steps(tmp_path) == {"last.ckpt": 6, "last.1.ckpt": 4, "best.ckpt": 7}


def test_in_a_folder_that_was_copied_the_most_steps_are_found(tmp_path):
    """Its files are as new as the copying of each."""
    save(tmp_path, *range(4))
    save(tmp_path, 1, name="best", keep=1)
    for time, name in enumerate(("last.ckpt", "last.1.ckpt", "last.2.ckpt", "best.ckpt")):
        os.utime(tmp_path / name, (time, time))
    assert newest_valid(tmp_path) == tmp_path / "last.ckpt"
    save(tmp_path, 3, name="best", keep=1)
    assert newest_valid(tmp_path) == tmp_path / "last.ckpt"
    os.truncate(tmp_path / "last.ckpt", 100)
    with pytest.warns(UserWarning, match="last.ckpt: damaged"):
        assert newest_valid(tmp_path) == tmp_path / "best.ckpt"


@pytest.mark.parametrize(
    ("patched", "error"),
    [
        ("pathlib.Path.open", OSError(errno.ESTALE, "Stale file handle")),
        ("torch.load", RuntimeError("unable to mmap 512 bytes from file <a>: Cannot allocate memory (12)")),
    ],
)
def test_a_file_that_cannot_be_read_just_now_is_not_damaged(path, monkeypatch, patched, error):
    monkeypatch.setattr(patched, Mock(side_effect=error))
    with pytest.raises(OSError, match="Stale file handle|Cannot allocate memory"):
        newest_valid(path.parent)


def test_what_cannot_be_loaded_again_leaves_all_as_it_was(path):
    before = path.read_bytes()
    with pytest.raises(ValueError, match="refused"):
        write_atomically(STATE | {"extra": Path("x")}, path, keep=3)
    assert path.read_bytes() == before and list(path.parent.iterdir()) == [path]
