"""The folders that keep the work on a single file, and finding such a folder again."""

import json
import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from tempfile import mkdtemp

from retracker import host
from retracker.media.files import file_digest, sample_of, seen_from, write_text
from retracker.media.folders import is_video
from retracker.media.labels.formats.project import PROJECT, UPLOADS
from retracker.study.results.inputs import HOMES

ORIGIN = ".origin.json"  # the file that the work began with, and the contents that it may have


def new_home(parents: Sequence[Path], origin: Path | None) -> Path:
    """Make a folder for work that has none: in the first parent that takes it, or among temporary files."""
    home = _new_folder(f"retracker-{datetime.now():%Y%m%d-%H%M%S}", parents)
    if origin is not None:
        _note(home, seen_from(home, str(origin)), [_contents_of(origin)])
    return home


def homes_of(file: Path, parent: Path) -> dict[Path, bool]:
    """Find the work that began with a file, in ``parent`` and beside the file, the latest first.

    Each folder comes with whether it has all that the file holds. If not, the file has been replaced since.
    """
    homes = {home.resolve(): home for folder in (file.parent, parent) for home in folder.glob(HOMES)}
    found = {}
    for home in homes.values():
        path, contents = _origin_of(home)
        if path and os.path.realpath(home / path) == os.path.realpath(file) and (home / PROJECT).is_file():
            found[home] = contents
    own = _contents_of(file) if found else ""
    latest_first = sorted(found, key=lambda home: (home / PROJECT).stat().st_mtime_ns, reverse=True)
    return {home: own in found[home] for home in latest_first}


def note_download(home: Path, download: Path) -> None:
    """A project that is saved over the file that the work began with still leads to this work."""
    path, contents = _origin_of(home)
    if path:
        _note(home, path, [*contents, _contents_of(download)])


def remove_unused(home: Path, uploads: list[Path]) -> None:
    """Remove a new folder in which no work was saved, with the copies of videos that it has got."""
    if (home / PROJECT).exists():
        return
    for file in (*uploads, home / ORIGIN):
        host.remove(file)
    for folder in (home / UPLOADS, home):
        with suppress(OSError):
            folder.rmdir()


def _new_folder(name: str, parents: Sequence[Path]) -> Path:
    for parent in parents:
        with suppress(OSError):
            try:
                (parent / name).mkdir()
            except FileExistsError:
                return Path(mkdtemp(prefix=f"{name}-", dir=parent))
            return parent / name
    return Path(mkdtemp(prefix=f"{name}-"))


def _contents_of(file: Path) -> str:
    return sample_of(file) if is_video(file) else file_digest(file)


def _origin_of(home: Path) -> tuple[str, list[str]]:
    with suppress(OSError, ValueError, LookupError, TypeError):
        note = json.loads((home / ORIGIN).read_bytes())
        return str(note["path"]), list(note["contents"])
    return "", []


def _note(home: Path, path: str, contents: list[str]) -> None:
    with suppress(OSError):  # saving says that the folder cannot be written
        write_text(home / ORIGIN, json.dumps({"path": path, "contents": contents}))
