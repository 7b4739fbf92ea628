"""Project files: a zip of each video's points and tracks, the videos or their hashes, and the detector."""

import json
import zipfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from dataclasses import asdict, replace
from functools import lru_cache
from io import BytesIO
from itertools import chain
from operator import index
from pathlib import Path
from secrets import token_hex
from shutil import copyfile, copyfileobj
from typing import Any

import numpy as np

from retracker.detection.detector import Detector
from retracker.media.files import archive_read, file_digest, sample_of
from retracker.media.labels.formats.project import (
    ABOUT,
    SUFFIX,
    VERSION,
    VIDEO,
    prefix_of,
    video_member,
    videos_of,
)
from retracker.study.errors import Conflict, MissingVideo, UserError
from retracker.study.project.clips import ListedVideo, SessionClip
from retracker.study.project.migrations import migrated
from retracker.study.project.points import MAX_NAME, TRACK, TRACK_FIELDS, Point, checked_name
from retracker.study.project.records import VideoRecord
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work, new_setup_key
from retracker.study.project.stored_tracks import DIFFERENCE, LAYERS, StoredTrack, stored_entries
from retracker.study.project.stored_work import UNREADABLE, record_of_work, work_of
from retracker.study.setup.entries import Entries, setup_entries, setup_from
from retracker.study.setup.links import SetupLink
from retracker.study.setup.setups import NO_SETUP, Setup, follows_point, is_shared

FORMAT = "retracker project"
TRACKS, DETECTOR = "tracks.npz", "detector.safetensors"  # in the archive
ARRAYS = (*TRACK_FIELDS, "known", "stale", "settled")
MAX_ABOUT_BYTES = 64 * 2**20
MAX_DETECTOR_BYTES = 2**31
HEADER_BYTES = 512  # at most, of a member of the archive
COMPRESSIONS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)  # other decoders raise errors of their own


def write_project(
    session: Session,
    settings: Mapping[str, Any],
    limit: int,
    others: Iterable[Session] = (),
    scheme: Scheme | None = None,
    detector: tuple[str, Detector] | None = None,
) -> tuple[Path, bool]:
    """A new file in the session's folder, for the caller to delete, and whether it holds the videos.

    It does if the whole has no more than ``limit`` bytes. The detector comes with its name.
    """
    path = session.folder / f"{token_hex(8)}{SUFFIX}"
    videos = {}  # by their prefixes
    with zipfile.ZipFile(path, "w") as archive:
        records = []
        for n, one in enumerate(chain([session], others)):
            videos[prefix_of(n)] = one.video
            records.append(_write_work(archive, prefix_of(n), one))
        first, *rest = (record.to_json() for record in records)
        shared: dict[str, Any] = {"others": rest, "setups": setups_json(session.setups, records)}
        if scheme is not None and scheme.points:
            shared["scheme"] = asdict(scheme)
        if detector is not None:
            shared["detector"] = detector[0]
            detector[1].save(file := path.with_suffix(".safetensors"))
            archive.write(file, DETECTOR)
            file.unlink()
        about = {"format": FORMAT, "version": VERSION, **first, "settings": settings, **shared}
        archive.writestr(ABOUT, json.dumps(about, indent=1, ensure_ascii=False), zipfile.ZIP_DEFLATED)

        sizes = [member.compress_size for member in archive.infolist()]
        sizes += [record.video.bytes for record in records]
        with_videos = sum(sizes) + HEADER_BYTES * len(sizes) <= limit
        with_videos &= all(map(is_in_place, videos.values()))
        for prefix, video in videos.items() if with_videos else ():
            archive.write(video.path, prefix + VIDEO + video.path.suffix)
    return path, with_videos


def setups_json(setups: Mapping[str, Setup], records: Iterable[VideoRecord]) -> dict[str, Entries]:
    """Describe the setups that some videos are linked to."""
    keys = dict.fromkeys(record.link.key for record in records if record.link.key)
    return {key: setup_entries(setups.get(key, NO_SETUP)) for key in keys}


def _write_work(archive: zipfile.ZipFile, prefix: str, session: Session) -> VideoRecord:
    """Add the tracks of a video, and return its record."""
    with session.lock:
        clip, points = session.clip, list(session.points.values())
        record = record_of_work(session)
        tracks = list(map(StoredTrack.of, points))
    archive.writestr(prefix + TRACKS, _packed(points, tracks, clip))

    with suppress(OSError):  # a video that was moved away or replaced must not cost the labels
        if is_in_place(session.video):
            session.digest = digest_of(clip.path)
    return replace(record, video=replace(record.video, sha256=session.digest))


def is_in_place(video: ListedVideo) -> bool:
    return video.path.is_file() and video.path.stat().st_size == video.num_bytes


def _packed(points: Sequence[Point], tracks: Sequence[StoredTrack], clip: SessionClip) -> bytes:
    arrays: dict[str, Any] = {
        name: np.stack([one.shown[name] for one in tracks], 1) for name in ARRAYS if tracks
    }
    for point, track in zip(points, tracks, strict=True):
        arrays |= track.arrays(point.key)
    file = BytesIO()
    np.savez_compressed(
        file, **arrays, ids=[p.key for p in points], names=[p.name for p in points], size=clip.size
    )
    return file.getvalue()


def max_bytes(num_frames: int, num_points: int) -> int:
    """An upper bound on a project's size without the video."""
    per_position = TRACK.itemsize + len(LAYERS) * DIFFERENCE.itemsize
    return per_position * num_frames * num_points + 2**11 * num_points + 2**16


def digest_of(path: Path) -> str:
    state = path.stat()
    return _digest(path, (state.st_ino, state.st_size, state.st_mtime_ns))


@lru_cache(maxsize=1024)  # a project is saved again and again
def _digest(path: Path, _version: tuple) -> str:
    return file_digest(path)


class Project:
    """Reads a project file; raises UserError if it is invalid. It stands for the first of its ``videos``."""

    def __init__(self, path: Path, name: str) -> None:
        self._path, self.name = path, name
        with self._reading() as archive:
            if archive.getinfo(ABOUT).file_size > MAX_ABOUT_BYTES:
                raise ValueError("its description is too long")
            about = json.loads(archive.read(ABOUT))
            version = index(about["version"])
        if version > VERSION:
            raise UserError(f"{name}: was saved by a newer ReTracker (version {version} of the format)")
        with self._reading():
            about = migrated(about)
            self._records = {prefix: VideoRecord.from_json(one) for prefix, one in videos_of(about).items()}
            self._turn_to("")
            self.setups = {key: setup_from(entries) for key, entries in about["setups"].items()}
            if not {record.link.key for record in self._records.values()} <= {"", *self.setups}:
                raise ValueError("a video's setup is missing")
            if any(map(follows_point, self.setups.values())):
                raise ValueError("a setup names a point")
            self.scheme = Scheme().updated(about.get("scheme", {}))
            self.detector_name = checked_name(about.get("detector", "")[-MAX_NAME:])
            self.study = dict(about.get("study", {}))  # if its tracks and its detector lie beside it
            self.renamed = {tuple(former): tuple(role) for former, role in self.study.get("renamed", ())}
            self.settings = dict(about["settings"])
            json.dumps(self.settings, ensure_ascii=False, allow_nan=False).encode()  # as the page gets them

    def videos(self) -> list[Project]:
        """A reader for each video."""
        readers = [copy(self) for _ in self._records]
        for reader, prefix in zip(readers, self._records, strict=True):
            reader._turn_to(prefix)
        return readers

    def _turn_to(self, prefix: str) -> None:
        self._prefix, self.record = prefix, self._records[prefix]
        self.video = self.record.video
        self.video_name = checked_name(self.video.name[-MAX_NAME:])

    @contextmanager
    def _reading(self) -> Iterator[zipfile.ZipFile]:
        """Open the archive; errors of its content, also in the body, become UserError."""
        try:
            with archive_read(), zipfile.ZipFile(self._path) as archive:
                if any(member.compress_type not in COMPRESSIONS for member in archive.infolist()):
                    raise ValueError("its compression is not known")
                yield archive
        except UserError as error:
            raise UserError(f"{self.name}: is damaged ({error})") from error
        except UNREADABLE as error:
            raise UserError(f"{self.name}: is no project of ReTracker, or is damaged") from error

    def is_of(self, video: Path) -> bool:
        """Whether this is the file that the project was saved with."""
        if not video.is_file() or video.stat().st_size != self.video.bytes:
            return False
        if sample := self.video.sample:
            return sample_of(video) == sample
        return digest_of(video) == self.video.sha256 if self.video.sha256 else video.name == self.video.name

    def extract_video(self, folder: Path, open_videos: Iterable[Path]) -> Path:
        """The video in ``folder``, out of the project or else copied from one of ``open_videos``.

        Raises MissingVideo if it is in neither.
        """
        with self._reading() as archive:
            inside = video_member(archive, self._prefix)
            if inside is not None:
                with archive.open(inside) as source, (folder / VIDEO).open("wb") as target:
                    copyfileobj(source, target)
                return folder / VIDEO
            megabytes = max(0.1, self.video.bytes / 2**20)
        for path in open_videos:
            if self.is_of(path):
                return Path(copyfile(path, folder / VIDEO))
        which = f"{self.video_name} ({megabytes:.1f} MB)"
        message = f"{self.name}: was saved without its video. Open {which}, too"
        raise MissingVideo(message)

    def extract_detector(self, folder: Path) -> Path:
        with self._reading() as archive:
            if archive.getinfo(DETECTOR).file_size > MAX_DETECTOR_BYTES:
                raise ValueError("its detector is too large")
            return Path(archive.extract(DETECTOR, folder))

    def restore(self, session: Session) -> str:
        """Give a session the saved work; returns the warning of ``work_on``."""
        if not session.edited:
            session.take_size((self.video.height, self.video.width))
        work, remark = self.work_on(session.clip)
        with session.lock:
            if session.edited:
                raise Conflict("there are points already: open the project by itself")
            session.restore(replace(work, link=self._link_among(session.setups)), self.settings)
        session.suggested = frozenset(t for t in self.record.suggested if 0 <= t < session.clip.num_frames)
        return remark

    def _link_among(self, setups: dict[str, Setup]) -> SetupLink:
        """Add the video's setup to those that are open. It replaces none, as that of an older save would."""
        link = self.record.link
        if not link.key:
            return link
        setup = self.setups[link.key]
        equal = (key for key, other in setups.items() if is_shared(setup) and other == setup)
        key = next(equal, None) or (new_setup_key() if link.key in setups else link.key)
        setups[key] = setup
        return replace(link, key=key)

    def work_on(self, clip: SessionClip) -> tuple[Work, str]:
        """The saved work, and a warning if the video's hash differs. Raises UserError if its shape does."""
        height, width = self.video.height, self.video.width
        num_frames = self.video.num_frames or clip.num_frames
        same = self.is_of(clip.path) if self.study else self.video.sha256 == digest_of(clip.path)
        if same and 0 < num_frames < clip.num_frames:  # tracking has found it shorter than it declares
            clip = replace(clip, num_frames=num_frames)
        if (height, width, num_frames) != (*clip.size, clip.num_frames):
            expected = f"{self.video_name} with {width} x {height} px and {num_frames} frames"
            got = f"{clip.size[1]} x {clip.size[0]} px and {clip.num_frames}"
            message = f"{clip.name}: {self.name} belongs to {expected}; this has {got}"
            raise Conflict(message)
        with self._reading() as archive:
            work = work_of(self.record, clip, self._tracks(archive, clip))
        remark = f"{clip.name} is another file than {self.video_name}, of the same size and length"
        return work, "" if same else remark

    def _tracks(self, archive: zipfile.ZipFile, clip: SessionClip) -> dict[int, StoredTrack]:
        entries = self.record.points
        if self.study or not entries:
            return {}
        with archive.open(self._prefix + TRACKS) as file, np.load(file, allow_pickle=False) as stored:
            if sum(one.file_size for one in stored.zip.infolist()) > max_bytes(clip.num_frames, len(entries)):
                raise ValueError("its tracks are longer than its video")
            names = [name for name in ARRAYS if name in stored]  # older projects lack the last ones
            tracks = np.zeros((len(entries), clip.num_frames), [(name, TRACK[name]) for name in names])
            for name in names:
                with np.errstate(over="ignore"):  # what float32 cannot hold is refused below
                    values = (
                        stored[name].swapaxes(0, 1).astype(tracks[name].dtype, casting="same_kind")
                    )  # N T
                if values.shape != tracks[name].shape or not np.isfinite(values).all():
                    raise ValueError("its tracks do not fit its points")
                tracks[name] = values
            tracks = stored_entries(tracks)
            if ((tracks["confidence"] < 0) | (tracks["confidence"] > 1)).any():
                raise ValueError("its confidences are no probabilities")
            return {n: StoredTrack.read(tracks[n], stored, entry["id"]) for n, entry in enumerate(entries)}
