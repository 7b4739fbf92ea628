"""A folder of results as a whole: which video has one, and which has failed."""

import json
import os
import time
import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from threading import Lock
from typing import NamedTuple

import numpy as np
from numpy.lib.npyio import NpzFile

from retracker import host
from retracker.media.files import HASHED_BYTES, fingerprint, open_npz, sample_of, write_text
from retracker.media.folders import is_video
from retracker.media.track_files import read_point_names
from retracker.study.results.contents import KnownVideo
from retracker.study.results.following import ENDING, known_video, moved_results, names_of_results
from retracker.study.results.output_names import (
    HIDDEN,
    earlier_number,
    note_on,
    record_of,
    result_folders,
    stored_name,
)
from retracker.study.results.result_files import UNKNOWN_RUN, Contents, ResultFiles, files_named
from retracker.study.results.reviewed_files import Review, read_review, unreviewed_path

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
    is_detected: bool  # its run is a detector's
    video: KnownVideo
    tracked_as: str  # what its run calls the video; empty if it has no record

    @staticmethod
    def among(files: ResultFiles) -> Result | None:
        """Read the .npz of a name. One without a record counts if it says which video it is of."""
        path = files.path("npz")
        written = files.written.get("npz")
        video = known_video(path)
        if written is None and (video.num_bytes is None or video.has_other_contents(files.request.video)):
            return None
        contents = written.contents if written else None
        texts = {}
        has_queries = False
        with suppress(OSError, ValueError), open_npz(path, "tracks") as arrays:  # its reader names damage
            texts = read_point_names(arrays)
            has_queries = "queries" in arrays
            contents = contents or _contents_of(arrays, is_detected="parts" in texts and not has_queries)
        if contents is None:
            return None
        roles = tuple(zip(texts.get("individuals", ()), texts.get("parts", ()), strict=False))
        tracked_as = files.tracked_as if written else ""
        review = read_review(path)
        if has_queries and review:  # points may have been clicked in place of a detector's
            with suppress(OSError, ValueError), open_npz(unreviewed_path(path), "tracks") as arrays:
                has_queries = "queries" in arrays
        is_detected = bool(contents.run) and not has_queries
        return Result(files.name, path, contents, review, roles, is_detected, video, tracked_as)

    @property
    def is_finished(self) -> bool:
        """Whether its run has ended, or the app has tracked all its clicked points."""
        in_app = self.review and self.review.is_finished
        if in_app is None:
            return self.contents.is_finished
        return in_app and (self.contents.is_finished or not self.is_detected)

    @property
    def is_unjudged(self) -> bool:
        """Whether it has clicked points from the app, and a note that does not say if they are finished."""
        return self.review is not None and self.review.is_finished is None and not self.is_detected

    @property
    def out(self) -> Path:
        """The folder from which its name leads to it."""
        return self.path.parents[self.name.count("/")]

    @property
    def is_recorded(self) -> bool:
        return bool(self.tracked_as)

    @property
    def earlier_number(self) -> int:
        """The number under which it has made way for the result of a later video; 0 if it has not."""
        return earlier_number(self.name, self.video.place)

    def is_of_replaced_video(self) -> bool:
        """Whether another video has taken the path of its own, which has not come back there."""
        known = self.video
        return not known.is_at(known.place) if self.earlier_number else known.has_other_contents(known.place)

    @property
    def origin(self) -> str:
        """What its run is without keyframes: the video, the detector and the options."""
        return self.contents.uncorrected_run or self.contents.run

    @property
    def identity(self) -> str:
        return f"{self.origin} {self.contents.run} {self.contents.num_frames}"

    def as_run(self, identity: str) -> Contents:
        """Describe it as the result of the run that has this identity; of none, if that is empty."""
        origin, _, rest = identity.partition(" ")
        run = rest.partition(" ")[0]
        return replace(self.contents, run=run, uncorrected_run="" if origin == run else origin)

    def repeats(self, identity: str) -> bool:
        """Whether it differs from the result of this identity at most by its keyframes."""
        return identity.startswith(f"{self.origin} ") and identity.endswith(f" {self.contents.num_frames}")

    @property
    def unreviewed(self) -> Path:
        """The file with the detector's own tracks, or the reviewed one if that is gone or another video's."""
        kept = unreviewed_path(self.path)
        return kept if kept.is_file() and not known_video(kept).contradicts(self.video) else self.path


class ResultFolder:
    """Knows the result of each video, whether the app or the command has written it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.journals: set[str] = set()  # the runs that were begun, and not finished
        self.by_video: dict[str, Result] = {}  # by its path, seen from the folder
        self.moved: dict[str, Path] = {}  # by their names, the videos of results that have not followed them
        self.replaced: list[Result] = []  # of videos that are not found, and whose paths others have taken
        self._failures: dict[str, tuple[int, str]] = {}  # the size that the video had, and the cause
        self._lock = Lock()
        self._scanned: object = None
        self._folders = [""]  # that had results at the last scan
        self._results: dict[tuple[str, Stamp, Stamp], Result | None] = {}
        self._stored_name = cache(lambda video: stored_name(folder, str(video)))

    def find_videos(self, videos: Iterable[Path]) -> None:
        """Scan, and give each of these videos that was moved or renamed its result."""
        self.moved = moved_results(self.folder, videos)
        self._scanned = None
        self.scan()

    def of(self, video: Path) -> Result | None:
        """Return a video's result as of the last scan."""
        return self.by_video.get(self._stored_name(video)) if self.by_video else None

    def earlier_results(self, videos: Iterable[Path]) -> list[Result]:
        """List one result for each replaced video, unless it is one of these videos under another name."""
        present = {result.video._replace(place="") for result in filter(None, map(self.of, videos))}
        # The path in a file that was copied in may lead to a mere namesake of its video.
        own = (one for one in self.replaced if one.is_recorded or one.earlier_number)
        by_contents = {one.video._replace(place=""): one for one in own}
        return [one for contents, one in by_contents.items() if contents not in present]

    def failure_of(self, video: Path) -> str:
        """Say why the last attempt to track this file has failed; empty if it has not."""
        num_bytes, cause = self._failures.get(self._stored_name(video), (0, ""))
        return cause if cause and video.is_file() and video.stat().st_size == num_bytes else ""

    def forget(self, name: str) -> None:
        """Have the next scan read a result that was rewritten, perhaps with the same size and time."""
        with self._lock:
            self._results = {key: result for key, result in self._results.items() if key[0] != name}
            self._scanned = None

    def scan(self) -> None:
        """Read the results that have changed."""
        hidden = self.folder / HIDDEN
        with self._lock:
            if self._stamps() == self._scanned:
                return
            self._folders = result_folders(self.folder)
            stamps = self._stamps()
            is_settled = all(abs(time.time() - stamp[0] / 1e9) > SETTLED_S for stamp in stamps if stamp)
            self._scanned = stamps if is_settled else None

            keys = [
                (name, stamp_of(record_of(self.folder, name)), stamp_of(self.folder / f"{name}{ENDING}"))
                for name in names_of_results(self.folder)
            ]
            keys.sort(key=lambda key: key[2] or ())
            self._results = {
                key: self._results.get(key) or Result.among(files_named(self.folder, key[0])) for key in keys
            }
            self.by_video, self.replaced = self._by_video(filter(None, self._results.values()))
            self.journals = {state.parent.name for state in hidden.glob("*/state.zip")}
            self._failures = _read_failures(hidden)

    def _stamps(self) -> list[Stamp]:
        return [stamp_of(self.folder / folder / part) for folder in self._folders for part in ("", HIDDEN)]

    def _by_video(self, results: Iterable[Result]) -> tuple[dict[str, Result], list[Result]]:
        """Of a video's several results, the latest finished one counts. Those of replaced videos go apart."""

        def rank(one: Result) -> tuple[bool, ...]:
            return one.name in self.moved, not one.earlier_number, one.contents.is_finished, one.is_recorded

        by_video, replaced = {}, []
        for result in sorted(results, key=rank):
            known, found = result.video, self.moved.get(result.name)
            if found and not known.has_other_contents(found):  # another result may have taken the name since
                by_video[self._stored_name(found)] = result
            elif result.is_of_replaced_video():
                replaced.append(result)
            elif known.place:
                by_video[self._stored_name(known.place)] = result
        return by_video, replaced


def _contents_of(arrays: NpzFile, *, is_detected: bool) -> Contents:
    """Describe a result whose run is not known. It is taken to be finished."""
    visible = arrays["visible"]
    num_frames, num_points = visible.shape
    frames = arrays.get("frames", np.arange(num_frames))
    checksum = zlib.crc32(arrays["tracks"].tobytes())
    return Contents(
        run=f"{UNKNOWN_RUN}{checksum}" if is_detected else "",
        is_finished=True,
        is_checked=False,
        start=int(frames.min()),
        stride=int(np.diff(frames[:2]).max(initial=1)),
        num_frames=num_frames,
        num_points=num_points,
        visible=float(visible.mean()),
        doubtful=None,
    )


def note_failure(out: Path, video: str, cause: str) -> None:
    """Record why a video could not be tracked. An empty cause removes that record."""
    source = stored_name(out, video)
    note = note_on(out, source, FAILED)
    with suppress(OSError):  # the terminal has the cause, too
        if cause:
            write_text(note, json.dumps({"source": source, "bytes": os.path.getsize(video), "cause": cause}))
        else:
            host.remove(note)


def video_fingerprint(out: Path, tracked_as: str, files: Sequence[Path]) -> str:
    """As ``fingerprint``, but a large video keeps its first one when copying gives it another time."""
    if len(files) != 1 or not is_video(files[0]) or (num_bytes := files[0].stat().st_size) <= HASHED_BYTES:
        return fingerprint(files)
    note = note_on(out, f"{tracked_as} {num_bytes} {sample_of(files[0])}", ".video")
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


def _read_failures(hidden: Path) -> dict[str, tuple[int, str]]:
    failures = {}
    for note in hidden.glob(f"[!.]*{FAILED}"):
        with suppress(OSError, ValueError, LookupError, TypeError):
            failure = json.loads(note.read_bytes())
            failures[failure["source"]] = failure["bytes"], str(failure["cause"])
    return failures
