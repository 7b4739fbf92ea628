"""Files that were costly to fetch or decode, kept on local disk and shared by all workers and processes."""

import errno
import hashlib
import os
import re
import tempfile
import time
import uuid
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from retracker import host

LOW_WATER = 0.9  # share of the limit that an eviction leaves, so that the next one is not due at once
SUFFIX = re.compile(r"\.[a-zA-Z0-9]{1,8}$")  # kept from the key: decoders choose by it


class DiskCache:
    """Up to ``limit_gb`` (10^9 bytes) of files in ``folder``; evicts the least recently used. 0: no cache.

        <folder>/3fa/3fa9...c1.786560.npy   an entry: the hash of its key, and its size in bytes
        <folder>/making/3fa9...c1.lock .*.partial.npy   held while it is made; others who want it wait
        <folder>/total                      the size of all entries

    An entry appears by a rename when it is complete and on disk; a crash of the machine may still truncate
    it, which the size in its name shows. Nothing is open between calls: the cache may be forked and pickled,
    and a process may be killed at any time. A memory map of an entry outlives it; Windows keeps the entry
    as long.
    """

    def __init__(self, folder: str, limit_gb: float | int) -> None:
        if not 0 <= limit_gb < float("inf"):
            raise ValueError(f"cache: limit_gb must be at least 0 and finite, got {limit_gb}")
        self.folder, self.limit = Path(folder), int(limit_gb * 1e9)
        self.making = self.folder / "making"
        self.swept = self.warned = False

    def get[T](self, key: str, make: Callable[[Path], None], load: Callable[[Path], T]) -> T:
        """``load`` the entry of ``key``, which ``make`` writes to the path it is given if there is none.

        A file that exceeds the limit or the free disk space is made and loaded but not kept. An entry that
        cannot be loaded is made again; errors of ``make``, and of ``load`` after it, are raised.
        """
        found = SUFFIX.search(key)
        suffix = found.group() if found else ""
        if self.limit:
            name = hashlib.blake2b(key.encode(), digest_size=16).hexdigest()
            with suppress(OSError, ValueError):  # never made, just evicted, or damaged
                return self._load(name, load)
            try:
                return self._make(name, suffix, make, load)
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
            if not self.warned:
                warnings.warn(f"{self.folder}: no room left on the disk, not caching more", stacklevel=2)
                self.warned = True
        with tempfile.TemporaryDirectory(prefix="retracker-", ignore_cleanup_errors=True) as folder:
            path = Path(folder) / f"file{suffix}"
            make(path)
            return load(path)

    def num_bytes(self) -> int:
        """Add up the sizes of all entries."""
        return sum(held for _, held, _ in self._entries())

    def _shard(self, name: str) -> Path:
        return self.folder / name[:3]  # 4096 shards: 250 names each for a million entries

    def _load[T](self, name: str, load: Callable[[Path], T]) -> T:
        """Load a complete entry. Raises FileNotFoundError if there is none."""
        for found in os.listdir(self._shard(name)):
            entry = self._shard(name) / found
            if found.startswith(name) and found.split(".")[1:2] == [str(entry.stat().st_size)]:
                with suppress(OSError):  # it is another user's, or on a read-only disk
                    os.utime(entry, ns=(time.time_ns(),) * 2)
                return load(entry)
        raise FileNotFoundError(self._shard(name) / name)

    def _make[T](self, name: str, suffix: str, make: Callable[[Path], None], load: Callable[[Path], T]) -> T:
        self.making.mkdir(parents=True, exist_ok=True)
        if not self.swept:
            self.swept = True
            self._sweep()
        with _locked(self.making / f"{name}.lock"):
            with suppress(OSError, ValueError):  # the previous lock holder may have made it
                return self._load(name, load)
            # A name of its own: on Windows, an earlier one may still be mapped.
            partial = self.making / f"{name}.{uuid.uuid4().hex[:8]}.partial{suffix}"
            try:
                make(partial)
                host.flush(partial)
                # Load it before it can be evicted; a file that cannot be loaded is not kept.
                value = load(partial)
                if partial.stat().st_size > self.limit:
                    return value
                if host.WINDOWS:  # which renames no file that is mapped
                    del value
                    with self._keeping(partial, name, suffix) as entry:
                        return load(entry)
                with self._keeping(partial, name, suffix):
                    return value
            finally:
                host.remove(partial)

    @contextmanager
    def _keeping(self, partial: Path, name: str, suffix: str) -> Iterator[Path]:
        """Commit a finished file and yield it; then evict others if the cache exceeds its limit."""
        size, shard = partial.stat().st_size, self._shard(name)
        entry = shard / f"{name}.{size}{suffix}"
        shard.mkdir(exist_ok=True)
        with _locked(self.folder / "total", remove=False) as file:
            text = file.read(32).strip()
            total = size + (int(text) if text.isdigit() else self.num_bytes())
            # Count it before the rename: a process killed in between leaves a total that is too high, which
            # the next eviction corrects, never one that is too low.
            _write_total(file, total)
            for damaged in shard.glob(f"{name}*"):
                host.remove(damaged)
            os.utime(partial, ns=(time.time_ns(),) * 2)
            host.replace(partial, entry)
            yield entry
            if total > self.limit:
                self._sweep()
                _write_total(file, self._evict())

    def _evict(self) -> int:
        """Remove the least recently used entries, but never the newest; returns the size of the rest."""
        entries = sorted(self._entries())
        total = sum(held for _, held, _ in entries)
        for _, held, path in entries[:-1]:
            if total <= LOW_WATER * self.limit:
                break
            if host.remove(Path(path)):
                total -= held
        return total

    def _entries(self) -> list[tuple[int, int, str]]:
        """(time of last use, size, path) of every entry."""
        entries = []
        for shard in self.folder.glob("[0-9a-f]" * 3):
            for file in os.scandir(shard):
                with suppress(FileNotFoundError):
                    entries.append((file.stat().st_mtime_ns, file.stat().st_size, file.path))
        return entries

    def _sweep(self) -> None:
        """Remove the partial files of killed processes: those whose lock is free."""
        for name in {found.split(".")[0] for found in os.listdir(self.making)}:
            with suppress(BlockingIOError), _locked(self.making / f"{name}.lock", wait=False):
                for partial in self.making.glob(f"{name}*.partial*"):
                    host.remove(partial)


def _write_total(file: BinaryIO, total: int) -> None:
    file.seek(0)
    file.write(b"%-20d\n" % total)  # fixed width, to overwrite all old digits


@contextmanager
def _locked(path: Path, *, remove: bool = True, wait: bool = True) -> Iterator[BinaryIO]:
    """Hold a lock file, one process or thread at a time; the kernel releases it if this one is killed. Raises
    BlockingIOError if another holds it and ``wait`` is false."""

    def create(name: str, flags: int) -> int:
        return os.open(name, flags | os.O_CREAT, 0o666)

    try:
        while True:
            with open(path, "r+b", buffering=0, opener=create) as file, host.locked(file.fileno(), wait=wait):
                if os.fstat(file.fileno()).st_nlink == 0:  # removed by its last holder while we waited
                    continue
                try:
                    yield file
                finally:
                    if remove and not host.WINDOWS:
                        path.unlink(missing_ok=True)
                return
    finally:
        if remove and host.WINDOWS:  # which removes it only if nobody has it open, or waits for it
            host.remove(path)
