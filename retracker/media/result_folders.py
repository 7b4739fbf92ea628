"""Folders that are one result, and so are written, compared and replaced as a whole."""

import glob
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from retracker import host


@contextmanager
def replacing_folder(path: Path) -> Iterator[Path]:
    """Yield an empty folder that replaces ``path``, with all that is in it, unless the body raises."""
    path = path.resolve()  # a link to another drive stays one
    holder = path.with_name(f".{path.name}.{secrets.randbelow(10**9)}.unfinished")
    partial, former = holder / "partial", holder / "former"
    partial.mkdir(parents=True)
    try:
        yield partial
        if path.is_dir():  # no system renames a folder over one that holds files
            host.replace(path, former)
        host.replace(partial, path)
    finally:
        if former.exists() and not path.exists():
            host.replace(former, path)
        shutil.rmtree(holder, ignore_errors=True)


def remove_partial_folders(path: Path) -> None:
    """Remove what killed processes left of ``replacing_folder(path)``. No other process may be writing it."""
    path = path.resolve()
    for holder in path.parent.glob(f".{glob.escape(path.name)}.[0-9]*.unfinished"):
        shutil.rmtree(holder, ignore_errors=True)


def files_of(path: Path) -> list[Path]:
    """The files and links at any depth of a folder, but for the notes of file managers; or else the path."""
    if not path.is_dir():
        return [path]
    below = (folder / name for folder, _, names in path.walk() for name in names)
    return sorted(file for file in below if file.name not in (".DS_Store", "Thumbs.db", "desktop.ini"))
