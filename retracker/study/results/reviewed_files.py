"""The note by which a result's .npz says that it holds a study's review.

It is the comment of the archive, so it is written in one step with the tracks, and is gone if another program
saves them again.
"""

import json
import zipfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from retracker.media.files import BROKEN_ARCHIVE

UNREVIEWED = "unreviewed"  # beside the results: what the detector gave, for those that were edited since


class Review(NamedTuple):
    """What a reviewed file was made of, and how much of it is left to review."""

    edits: str  # a hash; empty if only the names of its points were changed
    doubtful: float | None = None  # the share of positions; None: they have not been counted yet
    questions: int | None = None
    checksum: int = 0  # of its arrays
    is_finished: bool | None = None  # whether no clicked point has yet to be tracked; None: it does not say


def unreviewed_path(result: Path) -> Path:
    return result.parent / UNREVIEWED / result.name


def read_review(result: Path) -> Review | None:
    """Read the note of a file; None if it has none."""
    with suppress(OSError, ValueError, TypeError, *BROKEN_ARCHIVE), zipfile.ZipFile(result) as archive:
        return Review(**json.loads(archive.comment))
    return None


def note_review(result: Path, review: Review) -> None:
    """Add the note to a file that does not have its final name yet."""
    with zipfile.ZipFile(result, "a") as archive:
        checksum = zlib.crc32(repr([member.CRC for member in archive.infolist()]).encode())
        archive.comment = json.dumps(review._replace(checksum=checksum)._asdict()).encode()
