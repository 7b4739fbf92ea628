"""What Windows lacks or forbids stops no command. Its refusals are imitated, so these run anywhere."""

import ast
import errno
import io
import os
import signal
import sys
import weakref
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest

import retracker
from retracker import host
from retracker.__main__ import main, with_wildcards_expanded
from retracker.commands.arguments import PARSE
from retracker.data.cache import DiskCache
from retracker.data.storage import map_array, write_array
from retracker.media.files import lock_file, write_text

PACKAGE = Path(retracker.__file__).parent
UNIX_MODULES = {"fcntl", "resource", "pwd", "grp", "termios", "tty", "pty", "readline"}
UNIX_NAMES = {
    "os": "fork getuid getpgid killpg setsid pread pwrite statvfs sysconf sched_getaffinity uname getloadavg",
    "signal": "SIGKILL SIGBUS SIGUSR1 SIGUSR2 SIGHUP SIGPIPE SIGALRM SIGQUIT alarm setitimer",
}
# They use these only after asking whether there are any.
ASKING = {"host.py", "data/datamodule.py", "launch/place.py"}
# They read and write only ASCII: /proc, and JSON.
ASCII_ONLY = {"launch/place.py", "launch/processes.py", "training/run_record.py"}
ASCII_ONLY |= {"memory.py"}


@pytest.fixture(scope="module")
def nodes():
    """Every node of the package's syntax, with the name of its file."""
    trees = {path: ast.parse(path.read_text("utf-8")) for path in PACKAGE.rglob("*.py")}
    return [(path.relative_to(PACKAGE).as_posix(), x) for path, tree in trees.items() for x in ast.walk(tree)]


def in_use():
    error = PermissionError(errno.EACCES, "The process cannot access the file")
    error.winerror = 32
    return error


def test_no_module_needs_what_only_unix_has(nodes):
    def is_unix_only(node):
        if isinstance(node, ast.Import):
            return any(alias.name in UNIX_MODULES for alias in node.names)
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            return node.attr in UNIX_NAMES.get(node.value.id, "").split()
        return isinstance(node, ast.ImportFrom) and node.module in UNIX_MODULES

    assert [(file, x.lineno) for file, x in nodes if is_unix_only(x) and file not in ASKING] == []


def test_no_text_is_read_or_written_in_the_encoding_of_the_locale(nodes):
    def lacks_encoding(node):
        if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)):
            return False
        position = {"read_text": 0, "write_text": 1}.get(node.func.attr)
        return len(node.args) == position and all(named.arg != "encoding" for named in node.keywords)

    assert [(file, x.lineno) for file, x in nodes if lacks_encoding(x) and file not in ASCII_ONLY] == []


def test_signals_that_the_system_lacks_are_left_out():
    assert host.signals("SIGTERM", "SIGNONE") == (signal.SIGTERM,)


def test_a_name_that_a_pipe_cannot_encode_is_escaped(monkeypatch):
    pipe = io.TextIOWrapper(io.BytesIO(), encoding="cp1252")
    monkeypatch.setattr(sys, "stdout", pipe)
    main(["help"])
    print("µm 鼠", end="", flush=True)  # noqa: T201
    assert pipe.buffer.getvalue().endswith(b"\xb5m \\u9f20")


def test_wildcards_that_the_shell_left_are_expanded(tmp_path):
    folder = tmp_path / "run [2]"
    folder.mkdir()
    for name in ("b.npz", "a.npz", "a.csv"):
        (folder / name).touch()
    arguments = with_wildcards_expanded(PARSE["visualize"](["a.mp4", str(folder / "*.npz"), "none*.npz"]))
    assert arguments.tracks == [folder / "a.npz", folder / "b.npz", Path("none*.npz")]


def test_a_lock_keeps_others_out_until_it_is_released(tmp_path):
    with (tmp_path / "lock").open("ab") as one, (tmp_path / "lock").open("ab") as other:
        with host.locked(one.fileno(), wait=True), pytest.raises(BlockingIOError):
            host.locked(other.fileno(), wait=False).__enter__()
        with host.locked(other.fileno(), wait=False):
            pass


def test_windows_lock_is_waited_for_and_leaves_the_position_in_the_file(tmp_path, monkeypatch):
    locking = Mock(side_effect=[PermissionError(), PermissionError(), None, None])
    monkeypatch.setattr(host, "fcntl", None)
    monkeypatch.setattr(host, "msvcrt", SimpleNamespace(locking=locking, LK_NBLCK="lock", LK_UNLCK="unlock"))
    with (tmp_path / "lock").open("wb", buffering=0) as file, host.locked(file.fileno(), wait=True):
        assert file.tell() == 0
    assert [call.args[1] for call in locking.call_args_list] == ["lock", "lock", "lock", "unlock"]


def test_on_windows_a_lock_file_is_closed_before_it_is_removed(tmp_path, monkeypatch):
    was_closed = []
    with (tmp_path / "lock").open("ab") as file, monkeypatch.context() as patch:
        patch.setattr(host, "WINDOWS", True)
        patch.setattr(Path, "open", Mock(return_value=file))
        patch.setattr(Path, "unlink", lambda _: was_closed.append(file.closed))
        with lock_file(tmp_path / "lock"):
            pass
    assert was_closed == [True]


def test_on_windows_a_lock_file_that_is_being_removed_is_waited_for(tmp_path, monkeypatch):
    with (tmp_path / "lock").open("ab") as file, monkeypatch.context() as patch:
        patch.setattr(host, "WINDOWS", True)
        patch.setattr(Path, "open", Mock(side_effect=[PermissionError(), file]))
        with lock_file(tmp_path / "lock"):
            pass
        assert file.closed


def test_on_windows_a_file_is_flushed_through_a_descriptor_that_can_write(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setattr(host, "WINDOWS", True)
    monkeypatch.setattr(os, "fsync", lambda descriptor: os.write(descriptor, b"flushed"))
    host.flush(tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == b"flushed"


@pytest.mark.parametrize("refusals", [2, 100], ids=["by a virus scanner", "by Excel"])
def test_nothing_is_lost_when_a_result_is_held_open(tmp_path, monkeypatch, refusals):
    table = tmp_path / "tracks.csv"
    table.write_text("old")
    attempts, usual = iter(range(refusals, -1, -1)), os.replace

    def replace(source, target):
        if target == table and next(attempts):
            raise in_use()
        usual(source, target)

    monkeypatch.setattr(host, "PAUSES_S", (0, 0, 0))
    monkeypatch.setattr(os, "replace", replace)
    if refusals == 2:
        write_text(table, "new")
        expected = {"tracks.csv": "new"}
    else:
        with pytest.raises(OSError, match="open in another program .* saved as new_tracks.csv"):
            write_text(table, "new")
        expected = {"tracks.csv": "old", "new_tracks.csv": "new"}
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == expected


def test_the_data_cache_works_where_mapped_files_cannot_be_renamed_or_removed(tmp_path, monkeypatch):
    mapped = weakref.WeakValueDictionary()

    def load(path):
        mapped[path] = array = map_array(path)
        return array

    def unless_mapped(action):
        def guarded(path, *others, **options):
            if Path(path) in mapped:
                raise in_use()
            return action(path, *others, **options)

        return guarded

    def get(key, size=1000):
        return cache.get(key, lambda path: write_array(path, np.full(size, ord(key), np.uint8)), load)

    monkeypatch.setattr(host, "WINDOWS", True)
    monkeypatch.setattr(os, "replace", unless_mapped(os.replace))
    monkeypatch.setattr(Path, "unlink", unless_mapped(Path.unlink))
    cache = DiskCache(str(tmp_path), limit_gb=2500e-9)  # for two entries
    held = [get("a"), get("z", size=9000), get("z", size=9000)]
    assert [get(key)[0] for key in "bcd"] == [ord(key) for key in "bcd"]
    assert [array[0] for array in held] == [ord(key) for key in "azz"]
    assert sorted(np.load(path)[0] for path in tmp_path.glob("???/*")) == [ord("a"), ord("d")]


def test_the_peak_of_memory_is_in_bytes():
    block = np.ones(20 * host.MEGABYTE, np.uint8)
    assert block.nbytes < host.peak_memory() < 2**40
