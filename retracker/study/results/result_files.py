"""The files of one video's result: which run wrote them, and which of them a new result may replace.

A hidden folder beside them has a record for each name, locks while a job is at work, and journals.
"""

import hashlib
import json
import shutil
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from itertools import count, takewhile
from pathlib import Path
from typing import Any

from retracker import host
from retracker.media.files import (
    BROKEN_ARCHIVE,
    SavedBeside,
    fingerprint,
    flush,
    folded,
    lock_file,
    open_npz,
    remove_partial_files,
    replacing,
)
from retracker.media.result_folders import files_of, remove_partial_folders
from retracker.media.track_files import restate_video
from retracker.media.track_formats import FOLDERS, TRACK_FORMATS, is_stored
from retracker.media.tracked_images import INDEX_ENDING
from retracker.shell import Stop, say
from retracker.study.results import output_names
from retracker.study.results.contents import KnownVideo, stated_video
from retracker.study.results.output_names import HIDDEN
from retracker.study.results.reviewed_files import Review, read_review, unreviewed_path

RECORD_VERSION = 2
READABLE_RECORDS = (1, RECORD_VERSION)  # the first does not say what the video contains
UNKNOWN_RUN = "?"
POLL_S = 0.5
WRITER_POLL_S = 0.01
REVIEWED = " reviewed "  # in a format's options, before the checksum of the .npz from which it was made
INDEX = "index"  # the table of a result's stills, which is kept like one of its formats
ENDINGS = {kind: export.ending for kind, export in TRACK_FORMATS.items()} | {INDEX: INDEX_ENDING}


@dataclass(frozen=True, kw_only=True)
class Contents:
    """What a result holds."""

    run: str  # a hash of all that the tracks depend on; empty for a camera's, which cannot be made again
    is_finished: bool
    is_checked: bool
    start: int  # the number of its first frame
    stride: int
    num_frames: int
    num_points: int
    visible: float  # shares of all positions
    doubtful: float | None  # None: there was no memory to tell
    unfamiliar: str = ""  # how the video differs from those that a detector has learnt from
    stills: str = ""  # a hash of the stills that its frames are; empty for a video
    uncorrected_run: str = ""  # if a detector had keyframes: what ``run`` is without them

    @property
    def frames(self) -> range:
        return range(self.start, self.start + self.num_frames * self.stride, self.stride)

    def covers(self, earlier: Contents) -> bool:
        """Whether this is at least as complete."""
        samples = [*earlier.frames[:2], earlier.frames[-1]]
        return (
            bool(earlier.run)
            and not earlier.run.startswith(UNKNOWN_RUN)
            and all(frame in self.frames for frame in samples)
            and self.num_points >= earlier.num_points
            and self.is_finished >= earlier.is_finished
            and self.is_checked >= earlier.is_checked
            and bool(self.uncorrected_run) >= bool(earlier.uncorrected_run)
        )


@dataclass(frozen=True, kw_only=True)
class Written:
    """One file, as a run left it."""

    contents: Contents
    options: str
    fingerprint: str


@dataclass(frozen=True, kw_only=True)
class Request:
    """What a run is to write."""

    out: Path
    video: str
    run: str
    formats: Mapping[str, str]  # with the options that change the file, but not the tracks
    inputs: Collection[Path]  # the user's files that it reads
    stills: Sequence[Path] = ()
    uncorrected_run: str = ""
    tracked_as: str = ""  # what the run's hash calls the video
    known: KnownVideo = KnownVideo("")  # the video's contents; those of a camera or of stills are not known


def names_hash(files: Sequence[Path]) -> str:
    """A hash of the names of some files; empty for none."""
    names = json.dumps([file.name for file in files])
    return hashlib.sha256(names.encode()).hexdigest()[:24] if files else ""


def stills_hash(files: Sequence[Path]) -> str:
    """A hash of the names and the contents of some stills; empty for none."""
    return names_hash(files) + fingerprint(files)[:24] if files else ""


class ResultFiles:
    """The files ``<name>_tracks*`` of a request."""

    def __init__(self, request: Request, name: str) -> None:
        self.request = request
        self.name = name
        self.written: dict[str, Written] = {}  # by format, in the order in which they were written
        self._made_from: dict[str, str] = {}  # by format, its options when the .npz was read
        self.tracked_as = request.tracked_as  # the video's path when it was first tracked
        self._video = KnownVideo("")  # as the record has it
        self._record = output_names.record_of(request.out, name)
        with suppress(OSError, ValueError, LookupError, TypeError):  # then nothing is known, and all is kept
            record = json.loads(self._record.read_bytes())
            self.tracked_as = self.tracked_as or record.get("tracked_as", record["source"])
            for kind, entry in record["files"].items() if record["version"] in READABLE_RECORDS else ():
                if self._has(kind):
                    self.written[kind] = Written(**entry | {"contents": self._contents(entry["contents"])})
            if self.written and (video := record.get("video")):
                self._video = KnownVideo("", video["bytes"], str(video["sample"]), int(video["images"]))

    @property
    def video(self) -> KnownVideo:
        """The contents of the video that these files are of, as far as the .npz or the record says."""
        stated = stated_video(self.path("npz"))
        return stated if stated.sample or not self._video.has_contents else self._video

    def _contents(self, stored: dict[str, Any]) -> Contents:
        """Read a record's entry. Up to release 0.5.0, only the arrays tell that a detector had keyframes."""
        if "uncorrected_run" not in stored:
            with suppress(OSError, ValueError), open_npz(self.path("npz"), "tracks") as arrays:
                if "keyframes" in arrays and "queries" not in arrays:
                    return Contents(**stored, uncorrected_run=UNKNOWN_RUN)
        return Contents(**stored)

    def path(self, kind: str, name: str | None = None) -> Path:
        return self.request.out / f"{name or self.name}_tracks{ENDINGS[kind]}"

    def _has(self, kind: str) -> bool:
        return is_stored(self.path(kind), kind)

    def _fingerprint(self, kind: str) -> str:
        """Whatever is added to a folder, such as a reconstruction, makes it an edited one."""
        try:
            return fingerprint(files_of(self.path(kind)))
        except FileNotFoundError:
            if kind not in FOLDERS:
                raise
            return ""  # it has a link to nowhere

    def existing(self) -> list[str]:
        """The formats that have a file of this name, whoever wrote it."""
        return [kind for kind in ENDINGS if self._has(kind)]

    def is_done(self, kind: str) -> bool:
        """Whether this run has finished that file, whatever a person has done to it since."""
        written, request = self.written.get(kind), self.request
        if written is None or not written.contents.is_finished or not request.run:
            return False
        options = written.options.partition(REVIEWED)[0]
        if (written.contents.run, options) != (request.run, request.formats.get(kind, "")):
            return False
        return written.options == self._options(kind) or not self.is_unchanged(kind)

    def review(self) -> Review | None:
        """The note of the .npz, if a study's edits were written into it."""
        return read_review(self.path("npz"))

    def _options(self, kind: str) -> str:
        """The other formats are made from the .npz, and so depend on its review."""
        review = None if kind in ("npz", INDEX) else self.review()
        return self.request.formats.get(kind, "") + (f"{REVIEWED}{review.checksum}" if review else "")

    def missing(self) -> list[str]:
        """The formats that remain to be written."""
        return [kind for kind in self.request.formats if not self.is_done(kind)]

    def is_complete(self) -> bool:
        """Whether all files that hold tracks are written."""
        return set(self.missing()) <= {INDEX}

    def mark_corrected(self) -> None:
        """Record that this run has keyframes, for files of it that release 0.5.0 has written."""
        request = self.request
        for kind, written in self.written.items():
            contents = replace(written.contents, uncorrected_run=request.uncorrected_run)
            if request.uncorrected_run and contents.run == request.run and contents != written.contents:
                self.written[kind] = replace(written, contents=contents)
                self._save_record()

    def name_stale(self) -> None:
        """Say which files of this name another run wrote, in formats that this one does not."""
        run = self.request.run
        again = " with the latest --keyframes" if self.request.uncorrected_run else ""
        for kind, written in self.written.items():
            if written.contents.uncorrected_run and not self.request.uncorrected_run:
                continue  # nobody is advised to replace corrections
            if kind not in (*self.request.formats, INDEX) and (not run or written.contents.run != run):
                remedy = f"--save {kind}{again} replaces it"
                say(f"{self.path(kind)} still has the tracks of an earlier run; {remedy}")

    def is_unchanged(self, kind: str) -> bool:
        """Whether a file is as a run or a study's review has left it."""
        if kind == "npz" and kind in self.written and self.review() is not None:
            return True
        return kind in self.written and self.written[kind].fingerprint == self._fingerprint(kind)

    def has_tracks(self) -> bool:
        """Whether the missing formats can be made from this run's arrays, without tracking again."""
        return self.is_done("npz") and self.is_unchanged("npz")

    def obstacle(self) -> str:
        """Why the run cannot have this name; empty if it can."""
        owner = output_names.owner_of(self.request.out, self.name)
        is_elsewhere = owner not in (None, output_names.UNKNOWN, output_names.place_of(self.request.video))
        if is_elsewhere or (self.request.known.has_contents and self.video.has_other_contents(owner or "")):
            return f"{self.name}_tracks is the result of another video"
        for kind in (*self.missing(), *self._of_other_frames):
            path = self.path(kind)
            if not self._has(kind) or self.is_unchanged(kind):
                continue
            if kind in self.written:
                return f"{path} was edited"
            if owner in (None, output_names.UNKNOWN) or any(map(path.samefile, self.request.inputs)):
                return f"{path} is not known to be a result"
        return ""

    def worth_keeping(self, contents: Contents) -> list[str]:
        """The formats whose present files hold, or may hold, something that these contents lack."""
        kept = list(self._of_other_frames)
        for kind in self.missing():
            if kind in kept or not self._has(kind):
                continue
            if not (
                self.is_unchanged(kind) and (kind == INDEX or contents.covers(self.written[kind].contents))
            ):
                kept.append(kind)
        return kept

    def make_room(self, contents: Contents) -> dict[str, OSError]:
        """Move aside all that is worth keeping, under one name and with its index. Return what failed."""
        kinds = self.worth_keeping(contents)
        name = self.earlier_name()
        errors = {}
        if kinds and INDEX not in kinds and INDEX in self.written:  # it also serves the files that stay
            try:
                shutil.copyfile(self.path(INDEX), self.path(INDEX, name))
            except OSError as error:
                errors[INDEX] = error
        for kind in kinds:
            try:
                host.replace(self.path(kind), self.path(kind, name))
            except OSError as error:
                errors[kind] = error
            else:
                self.written.pop(kind, None)
                say(f"kept the earlier {self.path(kind).name} as {self.path(kind, name)}")
        return errors

    def take_over(self, other: ResultFiles, kinds: Collection[str]) -> None:
        """Make some files of another name those of this name and video. Raises OSError if that fails."""
        self.written |= other.written
        self.tracked_as, self._video = other.tracked_as, other.video
        self._write_record()
        if other.name != self.name:
            other.move_to(self.name, kinds)

    def restate(self, video: Path) -> None:
        """Write a video's present path into the .npz, for whoever is given only that. Raises OSError."""
        path, written = self.path("npz"), self.written.get("npz")
        if not path.is_file():
            return
        is_unchanged = self.is_unchanged("npz")
        self._write_record()  # with the former place, or the result would seem to have followed already
        try:
            with suppress(ValueError, *BROKEN_ARCHIVE):  # its reader names the damage
                restate_video(path, str(video))
        except SavedBeside as error:
            host.remove(error.spare)  # it would pass for a second result of this video
            reason = "it is open in another program or write-protected"
            raise PermissionError(error.errno, reason, str(path)) from None
        if written is not None and is_unchanged:
            self.written["npz"] = replace(written, fingerprint=fingerprint([path]))
            self._write_record()

    def move_to(self, name: str, kinds: Collection[str]) -> None:
        """Rename some files, and drop the record. The .npz goes last, so that the move is begun again."""
        moves = {self.path(kind): self.path(kind, name) for kind in sorted(kinds, key="npz".__eq__)}
        if (unreviewed := unreviewed_path(self.path("npz"))).is_file():
            moves = {unreviewed: unreviewed_path(self.path("npz", name))} | moves
        for source, target in moves.items():
            target.parent.mkdir(parents=True, exist_ok=True)
            host.replace(source, target)
        self._record.unlink(missing_ok=True)

    def earlier_name(self) -> str:
        """Choose an unused name for files that are moved aside, or the one that an interrupted move has."""

        def is_free(name: str) -> bool:
            there = files_named(self.request.out, name)
            kinds = [kind for kind in ENDINGS if there.path(kind).exists()]
            is_begun = there.video.has_contents and there.video == self.video and bool(there.written)
            return not kinds or (is_begun and set(kinds).isdisjoint(self.existing()))

        return next(filter(is_free, (f"{self.name}_earlier{number}" for number in count(1))))

    @cached_property
    def _of_other_frames(self) -> list[str]:
        """The formats, asked for or not, that may be of another video, or of other stills than this run's."""
        request = self.request
        earlier = {kind: written.contents for kind, written in self.written.items()}
        if request.known.has_contents and not self.video.has_contents:  # as in a record of version 1
            origins = {contents.uncorrected_run or contents.run for contents in earlier.values()}
            if (request.uncorrected_run or request.run) not in origins:
                return list(earlier)
        lengths = {contents.num_frames for contents in earlier.values()}
        hashes = {length: stills_hash(self.request.stills[:length]) for length in lengths}
        return [kind for kind, contents in earlier.items() if contents.stills != hashes[contents.num_frames]]

    @contextmanager
    def writing(self, kind: str, contents: Contents) -> Iterator[Path]:
        """Yield where to write a format, once ``make_room`` has moved aside what is worth keeping there."""
        path = self.path(kind)
        with only_writer(self.request.out, self.name) if kind == "npz" else nullcontext():
            earlier = self.written.pop(kind, None)
            self._save_record()  # after a kill in between, the new file must not pass for an edited one
            remove_partial_folders(path) if kind in FOLDERS else remove_partial_files(path)
            try:
                yield path
                flush(path)
                if kind == "npz":
                    unreviewed_path(path).unlink(missing_ok=True)
                self.record(kind, contents)
            finally:
                if kind not in self.written and earlier is not None and self._has(kind):
                    self.written[kind] = earlier
                    self._save_record()

    def record(self, kind: str, contents: Contents) -> None:
        """Note a file that has just been written."""
        options = self._made_from.get(kind) or self._options(kind)
        self._video = self.request.known if self.request.known.has_contents else self.video
        self.written[kind] = Written(contents=contents, options=options, fingerprint=self._fingerprint(kind))
        self._save_record()

    def begin_converting(self) -> None:
        """Note which review the .npz has before it is read, since the app may write a later one."""
        self._made_from = {kind: self._options(kind) for kind in self.request.formats}

    def _save_record(self) -> None:
        with suppress(OSError):  # the results matter more
            self._write_record()

    def _write_record(self) -> None:
        output_names.note_folder(self.request.out, self.name)
        source = output_names.stored_name(self.path("npz").parent, self.request.video)
        files = {kind: asdict(written) for kind, written in self.written.items()}
        record = {"version": RECORD_VERSION, "source": source, "files": files}
        tracked_as = self.tracked_as or output_names.stored_name(self.request.out, self.request.video)
        record |= {"tracked_as": tracked_as} if tracked_as != source else {}
        if (video := self._video).has_contents:
            record["video"] = {"bytes": video.num_bytes, "sample": video.sample, "images": video.num_images}
        with replacing(self._record, durable=True) as partial:
            partial.write_text(json.dumps(record, indent=1), encoding="utf-8")


def files_named(out: Path, name: str, video: str = "") -> ResultFiles:
    """Read the record of a result, outside any run."""
    return ResultFiles(Request(out=out, video=video, run="", formats={"npz": ""}, inputs=()), name)


@contextmanager
def claim(request: Request, planned: str, taken: Collection[str], stop: Stop) -> Iterator[ResultFiles | None]:
    """Keep other jobs from this run and from its files; yields None if told to stop while one has the run.

    They get the ``planned`` name if they can, and none that is ``taken`` (folded) for another video.
    """
    with ExitStack() as locks:
        if request.run and not _wait_for_run(request, locks, stop):
            yield None
            return
        obstacles = []
        for name in _names_to_try(request, planned):
            if name != planned and folded(name) in taken:
                continue
            with ExitStack() as lock:
                if not _try_lock(output_names.lock_of(request.out, name), lock):
                    obstacles.append(f"another job is writing {name}_tracks")
                elif obstacle := (files := ResultFiles(request, name)).obstacle():
                    obstacles.append(obstacle)
                else:
                    locks.push(lock.pop_all())
                    break
        if obstacles:
            say(f"{obstacles[0]}, so these results are named {name}_tracks")
        yield files


@contextmanager
def only_writer(out: Path, name: str) -> Iterator[None]:
    """Take turns at an .npz and its record: the app writes its review while a job tracks the video again."""
    with ExitStack() as lock:
        while not _try_lock(output_names.lock_of(out, name, ".writing"), lock):
            time.sleep(WRITER_POLL_S)
        yield


def _wait_for_run(request: Request, locks: ExitStack, stop: Stop) -> bool:
    for attempt in count():
        if _try_lock(request.out / HIDDEN / f"{request.run}.lock", locks):
            break
        if not attempt:
            say(f"another job is tracking {request.video} in the same way; waiting for it")
        if stop():
            return False
        time.sleep(POLL_S)
    return True


def _try_lock(path: Path, locks: ExitStack) -> bool:
    try:
        locks.enter_context(lock_file(path))
    except BlockingIOError:
        return False
    return True


def earlier_files(request: Request, planned: str) -> list[ResultFiles]:
    """Find what any run has written under the names that this video's results may have."""
    others = output_names.other_names(request.video, output_names.split_name(planned)[0])
    numbered = takewhile(lambda name: ResultFiles(request, name).written, output_names.numbered(others[0]))
    candidates = (ResultFiles(request, name) for name in dict.fromkeys([planned, *others, *numbered]))
    return [files for files in candidates if files.written]


def _names_to_try(request: Request, planned: str) -> Iterable[str]:
    """First those under which this run has written before."""
    others = output_names.other_names(request.video, output_names.split_name(planned)[0])
    for files in earlier_files(request, planned) if request.run else ():
        if any(file.contents.run == request.run for file in files.written.values()):
            yield files.name
    yield planned
    yield from others
    yield from output_names.numbered(others[0])
