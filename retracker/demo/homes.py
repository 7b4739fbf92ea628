"""The folders that keep the work on a single file, and finding such a folder again."""

import json
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from retracker import host
from retracker.media.files import file_digest, sample_of, seen_from, write_text
from retracker.media.labels.formats.project import PROJECT, SUFFIX, UPLOADS
from retracker.media.listing import HOMES

ORIGIN = ".origin.json"


class Origin(NamedTuple):
    """What the work in a folder began with."""

    path: str = ""  # of the file, seen from the folder
    contents: Sequence[str] = ()  # hashes of that file, and of the projects that were downloaded since
    detector: str = ""  # a hash of the one that the command named


def new_home(parents: Sequence[Path], file: Path | None, detector: Path | None) -> Path:
    """Make a folder for work that has none: in the first parent that takes it, or among temporary files."""
    home = _new_folder(f"retracker-{datetime.now():%Y%m%d-%H%M%S}", parents)
    if file is not None:
        _note(home, Origin(seen_from(home, str(file)), [_hash_of(file)], _hash_of(detector)))
    return home


def homes_of(file: Path, detector: Path | None, parent: Path) -> dict[Path, bool]:
    """Find the work that began with a file, in ``parent`` and beside the file, the latest first.

    Each folder comes with whether it continues the file's present contents, and the detector if one is given.
    """
    homes = {home.resolve(): home for folder in (file.parent, parent) for home in folder.glob(HOMES)}
    origins = {home: _origin_of(home) for home in homes.values() if (home / PROJECT).is_file()}
    own = [home for home, origin in origins.items() if (home / origin.path).resolve() == file.resolve()]
    own.sort(key=lambda home: (home / PROJECT).stat().st_mtime_ns, reverse=True)
    contents, given = (_hash_of(file), _hash_of(detector)) if own else ("", "")
    return {
        home: contents in origins[home].contents and given in ("", origins[home].detector) for home in own
    }


def note_download(home: Path, download: Path) -> None:
    """A project that is saved over the file that the work began with still leads to this work."""
    origin = _origin_of(home)
    if origin.path.lower().endswith(SUFFIX):
        _note(home, origin._replace(contents=[*origin.contents, _hash_of(download)]))


def remove_unused(home: Path, uploads: list[Path]) -> None:
    """Remove a new folder in which no work was saved, with the copies of videos that it has got."""
    if (home / PROJECT).exists():
        return
    for file in (*uploads, home / ORIGIN):
        host.remove(file)
    for folder in (*sorted(home.glob(f"{UPLOADS}/**/"), reverse=True), home):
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


def _hash_of(file: Path | None) -> str:
    """A video is only sampled, but a small change of saved work must not be missed."""
    with suppress(OSError):  # its reader names the cause
        if file is not None:
            return file_digest(file) if file.suffix.lower() in (SUFFIX, ".npz") else sample_of(file)
    return ""


def _origin_of(home: Path) -> Origin:
    with suppress(OSError, ValueError, LookupError, TypeError):
        note = json.loads((home / ORIGIN).read_bytes())
        return Origin(str(note["path"]), list(note["contents"]), str(note["detector"]))
    return Origin()


def _note(home: Path, origin: Origin) -> None:
    with suppress(OSError):  # saving says that the folder cannot be written
        write_text(home / ORIGIN, json.dumps(origin._asdict()))
