"""Brings a dataset into its folder, one archive at a time.

    <folder>/.download/<name>/done.txt     the archives that are in place, one a line
    <folder>/.download/<name>/archives/    what has arrived of the others
    <folder>/.download/<name>/unpacked/    the one that is being unpacked

Readers skip hidden folders, so they never see half a recording.
"""

import errno
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from retracker.data.download.catalogue import Entry
from retracker.data.download.faults import AGAIN, Report, Retries
from retracker.data.download.transfer import RemoteFile, fetch, list_archives, num_fetched, place_of
from retracker.data.download.unpacking import (
    check_nothing_is_replaced,
    check_space,
    find_contents,
    keep_only_labels,
    move_into,
    size_text,
    unpack,
)
from retracker.host import locked


def install(entry: Entry, folder: Path, mirror: str | None, limit: int | None, report: Report) -> None:
    """Download and unpack those of the first ``limit`` archives that are not in ``folder`` yet.

    Raises Outage for the network, OSError for the disk and ValueError for an archive that cannot be used.
    """
    retries = Retries(place_of(entry, mirror), report)
    archives = dict(list(list_archives(entry, mirror, retries).items())[:limit])
    work = folder / ".download" / entry.name
    with _naming_a_full_disk(folder), _record(work) as record:
        done = set(record.read().splitlines())
        missing = {name: parts for name, parts in archives.items() if name not in done}
        check_space(folder, space_needed(missing, work / "archives"), entry.name)
        for number, (name, parts) in enumerate(missing.items(), start=len(archives) - len(missing) + 1):
            size = size_text(sum(part.size for part in parts))
            report(f"{entry.name}: archive {number} of {len(archives)}, {name}, {size}")
            paths = [fetch(part, work / "archives", retries) for part in parts]
            _put_in_place(entry, paths, work / "unpacked" / name, folder)
            record.write(f"{name}\n")
            record.flush()
            for part in parts:
                (work / "archives" / part.name).unlink(missing_ok=True)


def space_needed(archives: Mapping[str, Sequence[RemoteFile]], folder: Path) -> int:
    """Bytes for all contents, taken to be as large as their archives, and for one archive beside them."""
    contents = sum(part.size for parts in archives.values() for part in parts)
    downloads = [sum(part.size - num_fetched(part, folder) for part in parts) for parts in archives.values()]
    return contents + max(downloads, default=0)


@contextmanager
def _naming_a_full_disk(folder: Path) -> Iterator[None]:
    """Say what to do if the disk fills up, or a quota does, which the free space does not show."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        raise OSError(f"{folder}: {error.strerror}; make room, and {AGAIN}") from error


@contextmanager
def _record(work: Path) -> Iterator[IO[str]]:
    """The list of finished archives, locked, in a folder without the remains of an unpacking."""
    (work / "archives").mkdir(parents=True, exist_ok=True)
    with (work / "done.txt").open("a+", encoding="utf-8") as record, ExitStack() as stack:
        try:
            stack.enter_context(locked(record.fileno(), wait=False))
        except BlockingIOError:
            raise OSError(f"{work.name} is being downloaded by another process") from None
        shutil.rmtree(work / "unpacked", ignore_errors=True)
        stack.callback(shutil.rmtree, work / "unpacked", ignore_errors=True)
        record.seek(0)
        yield record


def _put_in_place(entry: Entry, parts: Sequence[Path], unpacked: Path, folder: Path) -> None:
    """``unpacked`` has the archive's name, which an archive without a folder of its own then gets."""
    unpack(parts, unpacked, entry.unused)
    contents = find_contents(unpacked.parent, entry.holds)
    if contents is None:
        found = ", ".join(sorted(path.name for path in unpacked.glob("*"))[:3]) or "nothing"
        raise ValueError(f"{parts[0]}: expected {entry.holds} in it, found {found}; unpack it into {folder}")
    if entry.labels:
        keep_only_labels(contents, folder, entry.labels)
    check_nothing_is_replaced(contents, folder, parts[0])
    move_into(contents, folder)
    shutil.rmtree(unpacked.parent)
