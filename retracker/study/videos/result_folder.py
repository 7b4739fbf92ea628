"""A folder of results as a whole: which video has one, and which has failed."""

import json
import os
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from threading import Lock
from typing import NamedTuple

from retracker import host
from retracker.media.files import HASHED_BYTES, fingerprint, open_npz, sample_of, write_text
from retracker.media.folders import is_video
from retracker.media.track_files import read_point_names
from retracker.study.videos.output_names import HIDDEN, record_of, stored_name
from retracker.study.videos.result_files import Contents, Request, ResultFiles
from retracker.study.videos.reviewed_files import Review, read_review, unreviewed_path

SETTLED_S = 3  # some file systems round times to two seconds
FAILED = ".failed"

Stamp = tuple[int, int] | None


class Result(NamedTuple):
    """The .npz of a video."""

    name: str
    path: Path
    contents: Contents  # as its run left it; the run is empty if the tracks were made in the app
    review: Review | None
    roles: tuple[tuple[str, str], ...]  # the individual and the part of each point
    has_queries: bool  # as no detector's result has

    @staticmethod
    def among(files: ResultFiles) -> "Result | None":
        if "npz" not in files.written:
            return None
        path = files.path("npz")
        texts = {}
        has_queries = False
        with suppress(OSError, ValueError), open_npz(path, "tracks") as arrays:  # its reader names damage
            texts = read_point_names(arrays)
            has_queries = "queries" in arrays
        roles = tuple(zip(texts.get("individuals", ()), texts.get("parts", ()), strict=False))
        return Result(files.name, path, files.written["npz"].contents, read_review(path), roles, has_queries)

    @property
    def origin(self) -> str:
        """What its run is without keyframes: the video, the detector and the options."""
        return self.contents.uncorrected_run or self.contents.run

    @property
    def identity(self) -> str:
        return f"{self.origin} {self.contents.run} {self.contents.num_frames}"

    def repeats(self, identity: str) -> bool:
        """Whether it differs from the result of this identity at most by its keyframes."""
        return identity.startswith(f"{self.origin} ") and identity.endswith(f" {self.contents.num_frames}")

    @property
    def unreviewed(self) -> Path:
        """The file with the detector's own tracks, or the reviewed one if that was deleted."""
        kept = unreviewed_path(self.path)
        return kept if kept.is_file() else self.path


class ResultFolder:
    """Reads the records that the batch keeps, whether the app or the command has run it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.journals: set[str] = set()  # the runs that were begun, and not finished
        self.by_video: dict[str, Result] = {}  # by its path, seen from the folder
        self._failures: dict[str, tuple[int, str]] = {}  # the size that the video had, and the cause
        self._lock = Lock()
        self._scanned: object = None
        self._records: dict[tuple[str, Stamp, Stamp], dict[str, Result]] = {}
        self._stored_name = cache(lambda video: stored_name(folder, str(video)))

    def of(self, video: Path) -> Result | None:
        """Return a video's result as of the last scan."""
        return self.by_video.get(self._stored_name(video)) if self.by_video else None

    def failure_of(self, video: Path) -> str:
        """Say why the last attempt to track this file has failed; empty if it has not."""
        num_bytes, cause = self._failures.get(self._stored_name(video), (0, ""))
        return cause if cause and video.is_file() and video.stat().st_size == num_bytes else ""

    def forget(self, name: str) -> None:
        """Have the next scan read a result that was rewritten, perhaps with the same size and time."""
        with self._lock:
            self._records = {key: record for key, record in self._records.items() if key[0] != name}
            self._scanned = None

    def scan(self) -> None:
        """Read the records that have changed."""
        hidden = self.folder / HIDDEN
        with self._lock:
            stamps = [stamp_of(self.folder), stamp_of(hidden)]
            if stamps == self._scanned:
                return
            is_settled = all(abs(time.time() - stamp[0] / 1e9) > SETTLED_S for stamp in stamps if stamp)
            self._scanned = stamps if is_settled else None

            keys = [
                (record.stem, stamp_of(record), stamp_of(self.folder / f"{record.stem}_tracks.npz"))
                for record in hidden.glob("*.json")
            ]
            keys.sort(key=lambda key: key[2] or ())
            self._records = {key: self._records.get(key) or self._read(key[0]) for key in keys}
            # Of a video's several results, the latest finished one counts.
            results = [entry for record in self._records.values() for entry in record.items()]
            self.by_video = dict(sorted(results, key=lambda entry: entry[1].contents.is_finished))
            self.journals = {state.parent.name for state in hidden.glob("*/state.zip")}
            self._failures = _read_failures(hidden)

    def _read(self, name: str) -> dict[str, Result]:
        """Read a record as its video and result; nothing if it is damaged or has no .npz."""
        with suppress(OSError, ValueError, LookupError, TypeError):
            if result := Result.among(files_named(self.folder, name)):
                return {json.loads(record_of(self.folder, name).read_bytes())["source"]: result}
        return {}


def files_named(out: Path, name: str, video: str = "") -> ResultFiles:
    """Read the record of a result, outside any run."""
    return ResultFiles(Request(out=out, video=video, run="", formats={"npz": ""}, inputs=()), name)


def note_failure(out: Path, video: str, cause: str) -> None:
    """Record why a video could not be tracked. An empty cause removes that record."""
    source = stored_name(out, video)
    note = _note_on(out, source, FAILED)
    with suppress(OSError):  # the terminal has the cause, too
        if cause:
            write_text(note, json.dumps({"source": source, "bytes": os.path.getsize(video), "cause": cause}))
        else:
            host.remove(note)


def video_fingerprint(out: Path, files: Sequence[Path]) -> str:
    """As ``fingerprint``, but a large video keeps its first one when copying gives it another time."""
    if len(files) != 1 or not is_video(files[0]) or (num_bytes := files[0].stat().st_size) <= HASHED_BYTES:
        return fingerprint(files)
    note = _note_on(out, f"{stored_name(out, str(files[0]))} {num_bytes} {sample_of(files[0])}", ".video")
    with suppress(OSError, ValueError):
        return json.loads(note.read_bytes())
    first = fingerprint(files)
    with suppress(OSError):
        write_text(note, json.dumps(first))
    return first


def stamp_of(path: Path) -> Stamp:
    """It changes when a file is written; None if there is no file."""
    with suppress(OSError):
        state = path.stat()
        return state.st_mtime_ns, state.st_size
    return None


def _note_on(out: Path, subject: str, ending: str) -> Path:
    return out / HIDDEN / f"{sha256(os.fsencode(subject)).hexdigest()[:24]}{ending}"


def _read_failures(hidden: Path) -> dict[str, tuple[int, str]]:
    failures = {}
    for note in hidden.glob(f"[!.]*{FAILED}"):
        with suppress(OSError, ValueError, LookupError, TypeError):
            failure = json.loads(note.read_bytes())
            failures[failure["source"]] = failure["bytes"], str(failure["cause"])
    return failures
