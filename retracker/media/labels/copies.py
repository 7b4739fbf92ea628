"""Telling a copy of a video from another recording, without reading all of it."""

from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from retracker.media.folders import pictures_in

COMPARED_BYTES = 2**22  # at the start of two files of one size


def are_copies(file: Path, other: Path) -> bool:
    """Compare two files by size and beginning, or two folders by their images' names and the first."""
    if file.resolve() == other.resolve():
        return True
    if file.is_dir() and other.is_dir():
        images, others = pictures_in(file), pictures_in(other)
        have_same_names = [one.name for one in images] == [one.name for one in others]
        return have_same_names and all(map(are_copies, images[:1], others[:1], strict=True))
    with suppress(OSError):
        return file.stat().st_size == other.stat().st_size and size_and_start(file) == size_and_start(other)
    return False


def size_and_start(file: Path) -> tuple[int, bytes]:
    """Measure a file, and hash its beginning."""
    with file.open("rb") as opened:
        return file.stat().st_size, sha256(opened.read(COMPARED_BYTES)).digest()
