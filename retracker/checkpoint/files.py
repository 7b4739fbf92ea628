"""Checkpoints as files: written atomically with their hash inside, rotated, and found again.

The hash is the comment of the zip archive that torch writes (``unzip -z last.ckpt`` shows it): it is renamed
and copied with its file.
"""

import hashlib
import os
import re
import warnings
import zipfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from itertools import pairwise
from math import inf
from pathlib import Path
from typing import BinaryIO

import torch

from retracker.checkpoint.pretrained import read_torch
from retracker.media.files import entries, replacing

MARK = b"sha256:"
COMMENT = len(MARK) + 64  # bytes: the mark and hexadecimal digits
LENGTH = 2  # bytes: a zip archive ends in the length of its comment, and the comment
ZIP_START, ZIP_END, ZIP_END_SIZE = b"PK\3\4", b"PK\5\6", 22  # the last record, where there is no comment
CHUNK = 2**22
UNFINISHED = ".unfinished"  # the ending of a file while it is written
LAST = re.compile(r"last(?:\.(\d+))?\.ckpt")  # last.ckpt, last.1.ckpt ...
VERIFIED: set[tuple[Path, int, int]] = set()  # path, size and time of files that this process has verified


def write_atomically(checkpoint: object, path: str | Path, *, keep: int = 1) -> None:
    """Save with torch, add the hash, and check that the file loads before it replaces ``path``.

    The previous ``keep - 1`` files stay, as last.1.ckpt (the newest), last.2.ckpt and so on. Raises
    ValueError if the file does not load, OSError if it cannot be written; nothing has changed then.
    """
    with committing(Path(path)) as unfinished:
        with unfinished.open("w+b") as file:
            try:
                torch.save(checkpoint, file)
            except RuntimeError as error:  # torch's own, in place of the OSError of a full disk
                raise (error.__context__ if isinstance(error.__context__, OSError) else error) from None
            size = file.seek(-LENGTH, os.SEEK_END)  # without the length of its comment, which is 0
            comment = MARK + hash_of(file, size)
            file.write(len(comment).to_bytes(LENGTH, "little") + comment)
        read_torch(unfinished, mmap=True)
        rotate_files(Path(path), keep)


def committing(path: Path) -> AbstractContextManager[Path]:
    """``replacing`` for weights: durable, and under a name that no search for checkpoints finds."""
    return replacing(path, durable=True, ending=UNFINISHED)


def verify_hash(path: Path) -> None:
    """Raise ValueError if a file is not what was saved; another program's file, without a hash, passes."""
    size = path.stat().st_size
    with path.open("rb") as file:
        is_zip = file.read(len(ZIP_START)) == ZIP_START
        file.seek(max(0, size - LENGTH - COMMENT))
        end = file.read()
        if end[:LENGTH] != COMMENT.to_bytes(LENGTH, "little") or not end[LENGTH:].startswith(MARK):
            plain = end[-ZIP_END_SIZE:].startswith(ZIP_END) and end.endswith(bytes(LENGTH))
            if is_zip and not plain:
                raise ValueError(f"{path}: damaged: it was cut off or added to after it was saved")
            return
        if hash_of(file, size - LENGTH - COMMENT) != end[LENGTH + len(MARK) :]:
            raise ValueError(f"{path}: damaged: its content is not what was saved (its hash differs)")


def verify_once(path: Path) -> None:
    """``verify_hash``, unless this process has verified the file and it has not changed since."""
    status = path.stat()
    version = (path.resolve(), status.st_size, status.st_mtime_ns)
    if version not in VERIFIED:
        verify_hash(path)
        VERIFIED.add(version)


def is_truncated(path: Path) -> bool:
    """Whether a file's hash or its archive is wrong; raises OSError if it cannot be read."""
    try:
        verify_hash(path)
    except ValueError:
        return True
    with path.open("rb") as file:
        return not zipfile.is_zipfile(file)


def newest_valid(directory: str | Path) -> Path | None:
    """The intact .ckpt file with the most steps, or None if there is none to resume from.

    Damaged files are skipped with a warning that names them. Raises OSError if one could not be read.
    """
    found, damaged = survey(directory)
    for fault in damaged.values():
        warnings.warn(f"passed over: {fault}", stacklevel=2)
    return found


def survey(directory: str | Path) -> tuple[Path | None, dict[Path, str]]:
    """What ``newest_valid`` finds, and what is wrong with each damaged file that it skipped.

    With equal steps last.ckpt comes first, then last.1.ckpt and so on, then the newest of the others:
    copying changes the times of files.
    """
    order, damaged = [], {}

    @contextmanager
    def noting_damage(path: Path) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError:
            pass  # rotated meanwhile
        except ValueError as error:
            damaged[path] = str(error)

    for path in entries(Path(directory), "*.ckpt"):
        age = int(last[1] or 0) if (last := LAST.fullmatch(path.name)) else inf
        with noting_damage(path):
            order.append((-steps_of(path), age, -path.stat().st_mtime_ns, path))
    for *_, path in sorted(order):
        with noting_damage(path):
            verify_once(path)
            return path, damaged
    return None, damaged


def steps_of(path: Path) -> int:
    """How many steps a checkpoint was trained for. Raises ValueError if it is not one of a training run."""
    try:
        checkpoint = read_torch(path, mmap=True)
        if not isinstance(checkpoint, dict) or "state_dict" not in checkpoint:
            raise ValueError(f"{path}: not a checkpoint of a training run")
    except ValueError:
        verify_once(path)  # with a clearer message if it is damaged
        raise
    found = checkpoint.get("global_step", 0)
    return found if isinstance(found, int) else 0


def clear_unfinished(directory: str | Path) -> list[Path]:
    """Remove and return the files that runs were writing when they were killed."""
    left = list(Path(directory).glob(f".*{UNFINISHED}"))
    for path in left:
        path.unlink(missing_ok=True)
    return left


def rotate_files(path: Path, keep: int) -> None:
    """Rename last.1.ckpt to last.2.ckpt and so on, and link last.ckpt as last.1.ckpt until it is replaced."""
    names = [path.with_stem(f"{path.stem}.{age}") for age in range(1, keep)]
    if names and path.exists():
        for newer, older in reversed(list(pairwise(names))):
            with suppress(FileNotFoundError):
                newer.replace(older)
        try:
            names[0].unlink(missing_ok=True)
            names[0].hardlink_to(path)
        except OSError:  # a file system without hard links
            path.replace(names[0])
    for spare in path.parent.glob(f"{path.stem}.*{path.suffix}"):
        age = spare.name.removeprefix(f"{path.stem}.").removesuffix(path.suffix)
        if age.isdecimal() and int(age) >= keep:  # more were kept before
            spare.unlink(missing_ok=True)


def hash_of(file: BinaryIO, size: int) -> bytes:
    """The hash of the first ``size`` bytes of a file, as hexadecimal digits; the file is left there."""
    file.seek(0)
    found = hashlib.sha256()
    while size > 0 and (part := file.read(min(CHUNK, size))):
        found.update(part)
        size -= len(part)
    return found.hexdigest().encode()
