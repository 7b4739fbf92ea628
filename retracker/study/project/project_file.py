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
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.study.errors import Conflict, MissingVideo, UserError
from retracker.study.project.clips import ListedVideo, SessionClip
from retracker.study.project.descriptions import UNREADABLE, describe, work_of
from retracker.study.project.measuring import Measuring
from retracker.study.project.points import MAX_NAME, TRACK, TRACK_FIELDS, Kind, Point, checked_name
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work

FORMAT = "retracker project"
SHARED_VERSION = 4  # the first with several videos, a scheme or a detector
TRACKS, DETECTOR = "tracks.npz", "detector.safetensors"  # in the archive
ARRAYS = (*TRACK_FIELDS, "known", "stale")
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
        descriptions, versions = [], []
        for n, one in enumerate(chain([session], others)):
            videos[prefix_of(n)] = one.video
            descriptions.append(_write_work(archive, prefix_of(n), one))
            versions.append(least_version(one.work))
        first, *rest = descriptions
        shared: dict[str, Any] = {"others": rest} if rest else {}
        if scheme is not None and scheme.points:
            shared["scheme"] = asdict(scheme)
        if detector is not None:
            shared["detector"] = detector[0]
            detector[1].save(file := path.with_suffix(".safetensors"))
            archive.write(file, DETECTOR)
            file.unlink()
        version = max(SHARED_VERSION if shared else 1, *versions)
        about = {"format": FORMAT, "version": version, **first, "settings": settings, **shared}
        archive.writestr(ABOUT, json.dumps(about, indent=1, ensure_ascii=False), zipfile.ZIP_DEFLATED)

        sizes = [member.compress_size for member in archive.infolist()]
        sizes += [video["film"]["bytes"] for video in (first, *rest)]
        with_videos = sum(sizes) + HEADER_BYTES * len(sizes) <= limit
        with_videos &= all(map(is_in_place, videos.values()))
        for prefix, video in videos.items() if with_videos else ():
            archive.write(video.path, prefix + VIDEO + video.path.suffix)
    return path, with_videos


def _write_work(archive: zipfile.ZipFile, prefix: str, session: Session) -> dict[str, Any]:
    """Add the tracks of a video, and return its description."""
    with session.lock:
        clip, points = session.clip, list(session.points.values())
        about = describe(session)
        tracks = [point.track.copy() for point in points]
    archive.writestr(prefix + TRACKS, _packed(points, tracks, clip))

    with suppress(OSError):  # a video that was moved away or replaced must not cost the labels
        if is_in_place(session.video):
            session.digest = digest_of(clip.path)
    return about | {"film": about["film"] | {"sha256": session.digest}}


def is_in_place(video: ListedVideo) -> bool:
    return video.path.is_file() and video.path.stat().st_size == video.num_bytes


def _packed(points: Sequence[Point], tracks: Sequence[np.ndarray], clip: SessionClip) -> bytes:
    arrays: dict[str, Any] = {name: np.stack([one[name] for one in tracks], 1) for name in ARRAYS if tracks}
    file = BytesIO()
    np.savez_compressed(
        file, **arrays, ids=[p.key for p in points], names=[p.name for p in points], size=clip.size
    )
    return file.getvalue()


def least_version(work: Work) -> int:
    """The oldest version that holds all of the work, so that older releases open what they can."""
    chosen = work.measuring
    has_united_zones = len({zone.name for zone in chosen.zones}) < len(chosen.zones)
    has_crossing = any(getattr(zone, "may_cross", False) for zone in chosen.zones)
    has_rules = (chosen.arena, chosen.trial, chosen.rest, chosen.min_confidence) != (None,) * 4
    if has_united_zones or has_crossing or has_rules or chosen.camera:
        return 7
    if work.measuring.zones or work.measuring.distances:
        return 6
    points = work.points.values()
    if any(point.individual not in (None, "", NO_ANIMAL) for point in points):  # older ones guess its parts
        return 5
    if any(point.predicted or point.occluded for point in points):
        return 4
    if any(point.kind is not Kind.TRACKED for point in points) or work.measuring.followed:
        return 3
    return 2 if work.measuring != Measuring() or any(point.wrong for point in points) else 1


def max_bytes(num_frames: int, num_points: int) -> int:
    """An upper bound on a project's size without the video."""
    return TRACK.itemsize * num_frames * num_points + 2**10 * num_points + 2**16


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
            self.about = json.loads(archive.read(ABOUT))
            self.version = version = index(self.about["version"])
        if version > VERSION:
            raise UserError(f"{name}: was saved by a newer ReTracker (version {version} of the format)")
        with self._reading():
            self._turn_to("", self.about)
            self.scheme = Scheme().updated(self.about.get("scheme", {}))
            self.detector_name = checked_name(self.about.get("detector", "")[-MAX_NAME:])
            self.study = dict(self.about.get("study", {}))  # if its tracks and its detector lie beside it
            self.renamed = {tuple(former): tuple(role) for former, role in self.study.get("renamed", ())}
            self.settings = dict(self.about["settings"])
            json.dumps(self.settings, ensure_ascii=False, allow_nan=False).encode()  # as the page gets them

    def videos(self) -> list[Project]:
        """A reader for each video."""
        readers = []
        with self._reading():
            for prefix, about in videos_of(self.about).items():
                readers.append(copy(self))
                readers[-1]._turn_to(prefix, about)
        return readers

    def _turn_to(self, prefix: str, about: dict[str, Any]) -> None:
        self._prefix, self.about = prefix, about
        self._video = about["film"]
        self.video_name = checked_name(self._video["name"][-MAX_NAME:])
        self._digest = self._video["sha256"]
        self.num_bytes = int(self._video["bytes"])
        self.suggested = list(map(index, about.get("suggested", ())))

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
        if not video.is_file() or video.stat().st_size != self.num_bytes:
            return False
        if sample := self._video.get("sample"):
            return sample_of(video) == sample
        return digest_of(video) == self._digest if self._digest else video.name == self._video["name"]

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
            megabytes = max(0.1, self.num_bytes / 2**20)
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
        work, remark = self.work_on(session.clip)
        with session.lock:
            if session.edited:
                raise Conflict("there are points already: open the project by itself")
            session.restore(work, self.settings)
        session.suggested = frozenset(t for t in self.suggested if 0 <= t < session.clip.num_frames)
        return remark

    def work_on(self, clip: SessionClip) -> tuple[Work, str]:
        """The saved work, and a warning if the video's hash differs. Raises UserError if its shape does."""
        with self._reading():
            width, height = int(self._video["width"]), int(self._video["height"])
            num_frames = int(self._video["num_frames"]) if self.about["frames"] else clip.num_frames
        same = self.is_of(clip.path) if self.study else self._digest == digest_of(clip.path)
        if same and 0 < num_frames < clip.num_frames:  # tracking has found it shorter than it declares
            clip = replace(clip, num_frames=num_frames)
        if (height, width, num_frames) != (*clip.size, clip.num_frames):
            expected = f"{self.video_name} with {width} x {height} px and {num_frames} frames"
            got = f"{clip.size[1]} x {clip.size[0]} px and {clip.num_frames}"
            message = f"{clip.name}: {self.name} belongs to {expected}; this has {got}"
            raise Conflict(message)
        with self._reading() as archive:
            work = work_of(self.about, clip, self._tracks(archive, clip))
        remark = f"{clip.name} is another file than {self.video_name}, of the same size and length"
        return work, "" if same else remark

    def _tracks(self, archive: zipfile.ZipFile, clip: SessionClip) -> dict[int, np.ndarray]:
        entries = self.about["points"]
        if self.study or not entries:
            return {}
        tracks = np.zeros((len(entries), clip.num_frames), TRACK)
        with archive.open(self._prefix + TRACKS) as file, np.load(file, allow_pickle=False) as stored:
            if sum(one.file_size for one in stored.zip.infolist()) > max_bytes(clip.num_frames, len(entries)):
                raise ValueError("its tracks are longer than its video")
            for name in ARRAYS if "stale" in stored else ARRAYS[:-1]:  # older projects have nothing stale
                with np.errstate(over="ignore"):  # what float32 cannot hold is refused below
                    values = (
                        stored[name].swapaxes(0, 1).astype(tracks[name].dtype, casting="same_kind")
                    )  # N T
                if values.shape != tracks[name].shape or not np.isfinite(values).all():
                    raise ValueError("its tracks do not fit its points")
                tracks[name] = values
        if ((tracks["confidence"] < 0) | (tracks["confidence"] > 1)).any():
            raise ValueError("its confidences are no probabilities")
        return dict(enumerate(tracks))
