"""Atomic writes, and reading with errors that name the file."""

import errno
import glob
import hashlib
import os
import secrets
import time
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, BinaryIO
from unicodedata import normalize

import numpy as np

from retracker import host

# What zipfile raises for damage, encryption or an unknown compression.
BROKEN_ARCHIVE = (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, RuntimeError)
HASHED_BYTES = 2**26  # files that are larger together are known by their sizes and times
NUM_SAMPLES, SAMPLE_BYTES = 16, 2**14


class SavedBeside(PermissionError):
    """A file could not be replaced, so its new content has another name."""

    spare: Path


@contextmanager
def archive_read() -> Iterator[None]:
    """Raise BadZipFile for a damaged central directory.

    zipfile seeks before the start of such a file, which is an OSError without a file name.
    """
    try:
        yield
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        raise zipfile.BadZipFile("its table of contents is damaged") from error


@contextmanager
def replacing(path: str | Path, *, durable: bool = False, ending: str | None = None) -> Iterator[Path]:
    """Yield a temporary path that atomically replaces ``path`` unless the body raises; makes its folders.

    A ``durable`` file is on disk before it gets its name, so that a power cut leaves the old or the new one.
    The temporary path has the suffix of ``path``, by which writers choose a format, or else ``ending``.
    """
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    number = secrets.randbelow(10**9)  # threads, and processes of other machines, may have the same pid
    partial = path.with_name(f".{path.stem}.{number}.partial{ending or path.suffix}")
    try:
        yield partial
        if durable:
            flush(partial)
        _replace_or_keep(partial, path)
        if durable:
            flush(path.parent)
    finally:
        host.remove(partial)


def flush(path: Path) -> None:
    """Wait until a file or a folder is on disk, where the file system offers that."""
    try:
        host.flush(path)
    except OSError as error:
        if error.errno in (errno.EIO, errno.ENOSPC, errno.EDQUOT):
            raise


def remove_partial_files(path: Path) -> None:
    """Remove what killed processes left of ``replacing(path)``. No other process may be writing it."""
    for partial in path.parent.glob(f".{glob.escape(path.stem)}.[0-9]*.partial{path.suffix}"):
        host.remove(partial)


@contextmanager
def lock_file(path: Path) -> Iterator[None]:
    """Be the only one inside with this path, also among machines. Raises BlockingIOError if another is."""
    path.parent.mkdir(parents=True, exist_ok=True)
    while True:
        with ExitStack() as held:
            file = held.enter_context(_open_lock(path))
            held.enter_context(host.locked(file.fileno(), wait=False))
            try:
                is_current = os.path.samestat(os.fstat(file.fileno()), path.stat())
            except FileNotFoundError:
                is_current = False
            if not is_current:  # the last holder removed it after it was opened
                continue
            try:
                yield
                return
            finally:
                if host.WINDOWS:  # it removes no open file, and so none that another has taken meanwhile
                    held.close()
                with suppress(OSError):
                    path.unlink()


def _open_lock(path: Path) -> BinaryIO:
    """Open or create a lock file. Windows refuses that for a moment while its last holder removes it."""
    for pause in host.PAUSES_S if host.WINDOWS else ():
        with suppress(PermissionError):
            return path.open("ab")
        time.sleep(pause)
    return path.open("ab")


def file_digest(path: Path) -> str:
    """The SHA-256 of a file's contents."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def fingerprint(paths: Sequence[Path]) -> str:
    """A hash that changes with these files: of their contents or, if large, of their sizes and times."""
    statuses = [path.stat() for path in paths]
    is_small = sum(status.st_size for status in statuses) <= HASHED_BYTES
    sha256 = hashlib.sha256()
    for path, status in zip(paths, statuses, strict=True):
        facts = f"{status.st_size} {int(status.st_mtime)};".encode()
        with suppress(OSError):  # whoever needs the file names it
            facts = path.read_bytes() if is_small else facts
        sha256.update(facts)
    return sha256.hexdigest()


def sample_of(path: Path) -> str:
    """Hash pieces from all over a video. That tells recordings apart, without the seconds of a full hash."""
    state = path.stat()
    return _sample(path, (state.st_ino, state.st_size, state.st_mtime_ns))


@lru_cache(maxsize=2**14)  # each scan of a folder of results compares them with their videos
def _sample(path: Path, _version: tuple) -> str:
    pieces = hashlib.sha256()
    step = max(SAMPLE_BYTES, path.stat().st_size // NUM_SAMPLES)
    with path.open("rb") as file:
        for n in range(NUM_SAMPLES):
            file.seek(n * step)
            pieces.update(file.read(SAMPLE_BYTES))
    return pieces.hexdigest()


def spare_of(path: Path) -> Path:
    """Name the file that gets the new content of one that cannot be replaced."""
    return path.with_name(f"new_{path.name}")


def _replace_or_keep(finished: Path, path: Path) -> None:
    """Windows replaces no file that is open, as in Excel; the work is then kept under another name."""
    try:
        host.replace(finished, path)
    except OSError as error:
        if not (host.is_in_use(error) and path.is_file()):
            raise
        spare = path
        while spare.exists():
            spare = spare_of(spare)
        host.replace(finished, spare)
        reason = f"it is open in another program or write-protected, so this one was saved as {spare.name}"
        refusal = SavedBeside(errno.EACCES, reason, str(path))
        refusal.spare = spare
        raise refusal from None


def write_text(path: str | Path, text: str) -> None:
    """Write a text file atomically, in UTF-8."""
    with replacing(path) as partial:
        partial.write_text(text, encoding="utf-8", newline="\n")


def write_npz(path: str | Path, **arrays: Any) -> None:
    """Write a compressed .npz atomically; entries that are None are left out."""
    with replacing(path) as partial:
        np.savez_compressed(partial, **{name: array for name, array in arrays.items() if array is not None})


@contextmanager
def open_npz(path: str | Path, expected: str) -> Iterator[np.lib.npyio.NpzFile]:
    """The arrays of an .npz. Errors of its content, also in the body, become "holds no <expected>"."""
    file = existing_file(path)
    try:
        with archive_read(), np.load(file, allow_pickle=False) as archive:
            yield archive
    except (ValueError, KeyError, TypeError, *BROKEN_ARCHIVE) as error:
        raise ValueError(f"{path}: holds no {expected} ({error})") from error


def seen_from(folder: Path, path: str) -> str:
    """A path relative to a folder, so that it stays right if both are moved together."""
    try:
        return Path(os.path.relpath(os.path.realpath(path), folder.resolve())).as_posix()
    except ValueError:  # on another drive
        return os.path.realpath(path)


def folded(name: str) -> str:
    """Drop what file systems differ in: capitals, and how accents are stored."""
    return normalize("NFC", name).casefold()


def exists(path: Path) -> bool:
    """As ``Path.exists``, but raises the OSError of a drive that fails, instead of denying the file."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def entries(folder: Path, pattern: str = "*") -> list[Path]:
    """As a sorted ``Path.glob`` of one folder, but raises the OSError of a drive that fails."""
    try:
        return sorted(path for path in folder.iterdir() if path.match(pattern))
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return []


def existing_file(path: str | Path) -> Path:
    """Raise FileNotFoundError for a missing file, and ValueError for a folder or an empty file."""
    path = Path(path)
    if not exists(path):
        link = f"; it is a link to {os.readlink(path)}" if path.is_symlink() else ""
        raise FileNotFoundError(f"{path}: no such file{link}")
    if path.is_dir():
        raise ValueError(f"{path}: is a folder, expected a file")
    if path.stat().st_size == 0:
        raise ValueError(f"{path}: is empty (0 bytes)")
    return path
