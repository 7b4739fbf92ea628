"""Unpacks archives that came from elsewhere: only plain files, and only into the given folder."""

import filecmp
import fnmatch
import io
import lzma
import os
import shutil
import tarfile
import warnings
import zipfile
import zlib
from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from gzip import BadGzipFile
from itertools import accumulate
from pathlib import Path, PureWindowsPath
from typing import IO, Any

import numpy as np

from retracker.data import safe_pickle
from retracker.host import MEGABYTE, free_space

DAMAGED = (tarfile.TarError, zipfile.BadZipFile, BadGzipFile, zlib.error, lzma.LZMAError, EOFError)
MACOS_METADATA = "__MACOSX"
GIGABYTE = 10**9  # as publishers state sizes


def unpack(parts: Sequence[Path], folder: Path, unused: Collection[str]) -> None:
    """Unpack a zip or tar archive, whose ``parts`` are read as one file, without what matches ``unused``.

    Raises ValueError if it is damaged or has a path that leads out of ``folder``, and OSError if the disk
    is too small.
    """
    try:
        with io.BufferedReader(Joined(parts), MEGABYTE) as file:
            members = _zip_members(file) if file.peek(4).startswith(b"PK\x03\x04") else _tar_members(file)
            for name, size, content in members:
                path = PureWindowsPath(name)  # it knows both separators, and drives
                if path.anchor or ".." in path.parts:
                    raise ValueError(f"{parts[0]}: refused: its file {name} would lie outside of its folder")
                if not any(fnmatch.filter(path.parts, pattern) for pattern in (MACOS_METADATA, *unused)):
                    _write(content, folder.joinpath(*path.parts), size)
    except NotImplementedError as error:  # such as Deflate64, with which Windows packs large files
        raise ValueError(f"{parts[0]}: cannot be unpacked ({error}); unpack it by hand") from error
    except DAMAGED as error:
        files = ", ".join(map(str, parts))
        raise ValueError(
            f"{files}: damaged, or no zip or tar archive ({str(error).splitlines()[0].rstrip(':')}); "
            "move it away, and it is downloaded again"
        ) from error


def keep_only_labels(folder: Path, target: Path, names: Collection[str]) -> None:
    """Rewrite each .npy file below a folder that holds a dict of these arrays, without its other entries.

    A file that ``target`` already has stays whole, or it would count as another one.
    """
    for path in folder.rglob("*.npy"):
        existing = target / path.relative_to(folder)
        if existing.exists() and filecmp.cmp(path, existing, shallow=False):
            continue
        try:
            stored = safe_pickle.load(path)
        except ValueError:
            continue  # the dataset's reader names it, and the other archives are still worth having
        if isinstance(stored, dict) and stored.keys() > set(names):
            labels = {name: np.asarray(stored[name]) for name in names}
            np.save(path, np.array(labels), allow_pickle=True)


def check_space(folder: Path, num_bytes: int, purpose: str) -> None:
    """Raises OSError if so many bytes do not fit into a folder."""
    free = free_space(folder)
    if free < num_bytes:
        raise OSError(
            f"{folder}: {size_text(free)} are free, but {purpose} needs {size_text(num_bytes)}; "
            "make room, or choose another data_root="
        )


def size_text(num_bytes: int) -> str:
    return f"{num_bytes / GIGABYTE:.1f} GB" if num_bytes >= GIGABYTE / 10 else f"{num_bytes / 1e6:.1f} MB"


def find_contents(folder: Path, pattern: str) -> Path | None:
    """The innermost folder that has all matches of a pattern below it, at any depth; None without a match."""
    depth = len(Path(pattern).parts)
    places = {path.parents[depth - 1] for path in folder.rglob(pattern)}
    return Path(os.path.commonpath(places)) if places else None


def check_nothing_is_replaced(source: Path, target: Path, archive: Path) -> None:
    """Raises ValueError if ``target`` has a file of the same path as one of ``source``, but other bytes."""
    for path in source.rglob("*"):
        other = target / path.relative_to(source)
        if path.is_file() and other.exists() and not filecmp.cmp(path, other, shallow=False):
            raise ValueError(
                f"{archive}: would replace {other}, which is another file; "
                "move that away, or unpack the archive by hand"
            )


def move_into(source: Path, target: Path) -> None:
    """Move the contents of one folder into another, which keeps what else it has."""
    for path in list(source.iterdir()):
        if path.is_dir() and (target / path.name).is_dir():
            move_into(path, target / path.name)
        else:
            shutil.move(path, target / path.name)


def _zip_members(file: IO[bytes]) -> Iterator[tuple[str, int, IO[bytes]]]:
    with zipfile.ZipFile(file) as archive:
        for member in archive.infolist():
            if not member.is_dir():
                with archive.open(member) as content:
                    yield member.filename, member.file_size, content


def _tar_members(file: IO[bytes]) -> Iterator[tuple[str, int, IO[bytes]]]:
    skipped = []
    with tarfile.open(fileobj=file) as archive:
        for member in archive:
            if member.isfile() and (content := archive.extractfile(member)):
                yield member.name, member.size, content
            elif not member.isdir():
                skipped.append(member.name)
        while archive.fileobj.read(MEGABYTE):  # the checksum of a compressed archive is at its end
            pass
    if skipped:
        warnings.warn(f"left out {len(skipped)} links or devices, such as {skipped[0]}", stacklevel=2)


def _write(content: IO[bytes], path: Path, size: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    if size > MEGABYTE:
        check_space(path.parent, size, f"unpacking {path.name}")
    with path.open("wb") as file:
        shutil.copyfileobj(content, file, MEGABYTE)


class Joined(io.RawIOBase):
    """Several files, read as one: joining them on disk would need their size once more."""

    def __init__(self, paths: Sequence[Path]) -> None:
        self.paths = paths
        self.starts = [0, *accumulate(path.stat().st_size for path in paths)]
        self.position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        origin = {os.SEEK_SET: 0, os.SEEK_CUR: self.position, os.SEEK_END: self.starts[-1]}[whence]
        self.position = max(0, origin + offset)
        return self.position

    def readinto(self, buffer: Any) -> int:
        index = bisect_right(self.starts, self.position) - 1
        if index == len(self.paths):
            return 0
        with self.paths[index].open("rb") as file:
            file.seek(self.position - self.starts[index])
            count = file.readinto(buffer)
        self.position += count
        return count
