"""The cache serves what was made and nothing else, whatever happens to the processes that share it."""

import errno
import multiprocessing
import os
import pickle
import random
import signal
import string
import threading
import time
import warnings
from pathlib import Path

import numpy as np
import pytest

from retracker.data.cache import DiskCache

FORK = multiprocessing.get_context("fork")  # as the workers of Linux are by default
KILOBYTE = 1e-6  # GB


def content_of(key):
    return random.Random(key).randbytes(1000 + len(key) * 1000)


def get(cache, key, pause=0.0, load=Path.read_bytes):
    """How often the entry was made for this call: 0 is a hit. It is written in pieces, slowly if asked."""
    made, content = [], content_of(key)

    def make(path):
        made.append(path)
        with path.open("wb", buffering=0) as file:
            for start in range(0, len(content), 500):
                file.write(content[start : start + 500])
                time.sleep(pause)

    assert cache.get(key, make, load) == content
    return len(made)


def files(cache):
    """Every file but the total."""
    return [p for p in Path(cache.folder).rglob("*") if p.is_file() and p.name != "total"]


@pytest.fixture
def cache(tmp_path):
    return DiskCache(str(tmp_path / "cache"), limit_gb=10 * KILOBYTE)  # entries of one letter are 2 kB


def test_what_was_made_is_not_made_again(cache):
    assert [get(cache, key) for key in ("a.png", "b", "b")] == [1, 1, 0]
    assert get(pickle.loads(pickle.dumps(cache)), "b") == 0
    assert ".png" in {path.suffix for path in files(cache)}
    cache.get("outer", lambda path: path.write_bytes(bytes(get(cache, "c"))), Path.read_bytes)  # nested
    assert get(cache, "c") == 0


def test_a_limit_of_nothing_keeps_nothing(tmp_path):
    cache = DiskCache(str(tmp_path / "never"), limit_gb=0)
    assert [get(cache, "a"), get(cache, "a")] == [1, 1] and not list(tmp_path.iterdir())


def test_the_least_recently_used_goes_first_and_a_map_outlives_its_entry(cache):
    assert [get(cache, key) for key in "abcde"] == [1] * 5
    mapped = cache.get("b", Path.touch, lambda path: np.memmap(path, mode="r"))
    assert get(cache, "a") == 0
    assert get(cache, "f") == 1  # 12 kB: down to 9
    assert sum(path.stat().st_size for path in files(cache)) == 8000
    assert [get(cache, key) for key in "abefc"] == [0, 0, 0, 0, 1]
    large = "larger than the limit"
    assert [get(cache, large), get(cache, large)] == [1, 1]  # served, and not kept
    for key in "ghijk":
        get(cache, key)
    assert mapped.tobytes() == content_of("b")


@pytest.mark.parametrize("damaged", [b"short", bytes(2001), b"", bytes(2000), None], ids=range(5))
def test_a_damaged_or_vanished_entry_is_made_again(cache, damaged):
    def load(path):
        if path.read_bytes() == bytes(2000):  # the size reveals the others
            raise ValueError(f"{path}: is damaged")
        return path.read_bytes()

    get(cache, "a")
    (entry,) = files(cache)
    entry.unlink() if damaged is None else entry.write_bytes(damaged)
    assert [get(cache, "a", load=load) for _ in range(2)] == [1, 0] and len(files(cache)) == 1


def test_errors_are_those_of_the_caller_and_leave_nothing(cache):
    def fail(path):
        path.write_bytes(b"half")
        raise ValueError("nonsense: is broken")

    def broken(path):
        raise OSError(errno.EIO, "Input/output error", str(path))

    for make, load in ((fail, Path.read_bytes), (Path.touch, fail), (broken, Path.read_bytes)):
        with pytest.raises((ValueError, OSError), match="nonsense: is broken|Input/output error"):
            cache.get("a", make, load)
    assert files(cache) == [] and get(cache, "a") == 1


def test_a_full_disk_is_told_once_and_work_goes_on_without(cache):
    def full(path):
        path.write_bytes(b"data")
        if cache.folder in path.parents:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with pytest.warns(UserWarning, match="no room left") as warned:
        assert cache.get("a", full, Path.read_bytes) == cache.get("a", full, Path.read_bytes) == b"data"
    assert len(warned) == 1 and files(cache) == []


def test_the_total_is_found_again_after_it_was_lost_or_wrong(cache):
    total = cache.folder / "total"
    for text in ("", "half\x00", "9999999", None):
        [get(cache, key) for key in "abcd"]
        total.unlink() if text is None else total.write_text(text)
        [get(cache, key) for key in "efgh"]
        held = sum(path.stat().st_size for path in files(cache))
        assert held <= 10_000 and int(total.read_text()) == held


def test_leftovers_of_the_dead_are_swept_and_those_of_the_living_are_not(cache):
    get(cache, "a")
    making = cache.folder / "making"
    (making / "0123.partial.npy").write_bytes(b"half")
    (making / "0123.lock").touch()
    assert get(DiskCache(str(cache.folder), limit_gb=1), "b") == 1 and list(making.iterdir()) == []
    made = []
    threads = [threading.Thread(target=lambda: made.append(get(cache, "slow", 0.02))) for _ in range(3)]
    [thread.start() for thread in threads]
    while not list(making.glob("*.partial")):
        time.sleep(0.001)
    assert get(DiskCache(str(cache.folder), limit_gb=1), "c") == 1 and list(making.glob("*.partial"))
    [thread.join() for thread in threads]
    assert sorted(made) == [0, 0, 1]  # those who want the same wait for one


def hammer(folder, seed, times):
    """Ask for few keys under a tiny limit; each answer must be what the key stands for."""
    warnings.simplefilter("error")
    cache = DiskCache(folder, limit_gb=8 * KILOBYTE)
    for key in random.Random(seed).choices("abcdef", k=times):
        get(cache, key)


def test_many_processes_share_few_keys_and_little_room_and_may_be_killed_at_any_moment(tmp_path):
    for key, lifetime in (("g", None), ("h", 0.03), ("i", 0.1)):
        times = 10**5 if lifetime else 100
        processes = [FORK.Process(target=hammer, args=(str(tmp_path), seed, times)) for seed in range(3)]
        [process.start() for process in processes]
        if lifetime:
            time.sleep(lifetime)
            [process.kill() for process in processes]
        [process.join() for process in processes]
        assert [process.exitcode for process in processes] == [-signal.SIGKILL if lifetime else 0] * 3
        # A new entry sweeps, and completes the eviction of a killed process.
        cache = DiskCache(str(tmp_path), limit_gb=8 * KILOBYTE)
        assert get(cache, key) == 1
        assert sum(p.stat().st_size for p in files(cache)) <= min(int((tmp_path / "total").read_text()), 8000)
        assert {p.read_bytes() for p in files(cache)} <= {content_of(x) for x in string.ascii_letters}
        assert list((tmp_path / "making").iterdir()) == []


def test_an_entry_of_another_user_is_served(cache, monkeypatch):
    def refuse(path, **_):
        raise PermissionError(errno.EPERM, "Operation not permitted", str(path))

    assert get(cache, "a") == 1
    monkeypatch.setattr(os, "utime", refuse)
    assert get(cache, "a") == 0


def test_a_process_forked_while_an_entry_is_made_keeps_no_lock(cache):
    making, forked = threading.Event(), threading.Event()

    def make(path):
        making.set()
        forked.wait()
        path.write_bytes(content_of("a"))

    thread = threading.Thread(target=lambda: cache.get("a", make, Path.read_bytes))
    thread.start()
    making.wait()
    child = FORK.Process(target=get, args=(cache, "a"))
    child.start()  # it inherits what the thread has open, and wants the same entry
    forked.set()
    thread.join()
    child.join(30)
    stuck = child.is_alive()
    child.kill()
    assert not stuck and child.exitcode == 0
