"""Project files: a zip of each video's points and tracks, the videos or their hashes, and the detector."""

import json
import zipfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from dataclasses import asdict, replace
from functools import lru_cache
from hashlib import file_digest
from http import HTTPStatus
from io import BytesIO
from operator import index
from pathlib import Path
from secrets import token_hex
from shutil import copyfile, copyfileobj
from typing import Any

import numpy as np

from retracker.demo.measuring import Measuring
from retracker.demo.points import (
    MAX_NAME,
    TRACK,
    TRACK_FIELDS,
    Kind,
    Point,
    Predicted,
    UserError,
    checked_name,
)
from retracker.demo.scheme import Scheme
from retracker.demo.session import Session, SessionClip, Work
from retracker.detection.detector import Detector
from retracker.media.files import BROKEN_ARCHIVE, archive_read
from retracker.media.labels.formats.project import (
    ABOUT,
    VERSION,
    VIDEO,
    prefix_of,
    roles_of,
    video_member,
    videos_of,
)
from retracker.media.labels.individuals import NO_ANIMAL

SUFFIX = ".retracker"
SHARED_VERSION = 4  # the first with several videos, a scheme or a detector
TRACKS, DETECTOR = "tracks.npz", "detector.safetensors"  # in the archive
ARRAYS = (*TRACK_FIELDS, "known", "stale")
MAX_ABOUT_BYTES = 64 * 2**20
MAX_DETECTOR_BYTES = 2**31
HEADER_BYTES = 512  # at most, of a member of the archive
MAX_KEY = 2**31  # of a point: far more than are ever added, and exact in the page and in tables
COMPRESSIONS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)  # other decoders raise errors of their own
# What parsing malformed content may raise.
UNREADABLE = (KeyError, TypeError, ValueError, AttributeError, OverflowError, MemoryError, *BROKEN_ARCHIVE)


def write_project(
    session: Session,
    settings: Mapping[str, Any],
    limit: int,
    others: Sequence[Session] = (),
    scheme: Scheme | None = None,
    detector: tuple[str, Detector] | None = None,
) -> tuple[Path, bool]:
    """A new file in the session's folder, for the caller to delete, and whether it holds the videos.

    It does if the whole has no more than ``limit`` bytes. The detector comes with its name.
    """
    path = session.folder / f"{token_hex(8)}{SUFFIX}"
    sessions = {prefix_of(n): one for n, one in enumerate([session, *others])}
    with zipfile.ZipFile(path, "w") as archive:
        first, *rest = (_write_work(archive, prefix, one) for prefix, one in sessions.items())
        shared: dict[str, Any] = {"others": rest} if rest else {}
        if scheme is not None and scheme.points:
            shared["scheme"] = asdict(scheme)
        if detector is not None:
            shared["detector"] = detector[0]
            detector[1].save(file := path.with_suffix(".safetensors"))
            archive.write(file, DETECTOR)
            file.unlink()
        version = max(
            SHARED_VERSION if shared else 1, *(least_version(one.work) for one in sessions.values())
        )
        about = {"format": "retracker project", "version": version, **first, "settings": settings, **shared}
        archive.writestr(ABOUT, json.dumps(about, indent=1, ensure_ascii=False), zipfile.ZIP_DEFLATED)

        sizes = [member.compress_size for member in archive.infolist()]
        sizes += [video["film"]["bytes"] for video in (first, *rest)]
        with_videos = sum(sizes) + HEADER_BYTES * len(sizes) <= limit
        with_videos &= all(_is_in_place(one.clip) for one in sessions.values())
        for prefix, one in sessions.items() if with_videos else ():
            archive.write(one.clip.path, prefix + VIDEO + one.clip.path.suffix)
    return path, with_videos


def _write_work(archive: zipfile.ZipFile, prefix: str, session: Session) -> dict[str, Any]:
    """Add the tracks of a video, and return its description."""
    with session.lock:
        clip, work, points = session.clip, session.work, list(session.points.values())
        revision = session.revision
        packed = None if session.job.active else session.packed_tracks.get(revision)
        tracks = [] if packed else [point.track.copy() for point in points]
    packed = packed or _packed(points, tracks, clip)
    session.packed_tracks = {revision: packed}
    archive.writestr(prefix + TRACKS, packed)

    with suppress(OSError):  # a video that was moved away or replaced must not cost the labels
        if _is_in_place(clip):
            session.digest = digest_of(clip.path)
    video = {"name": clip.name, "bytes": clip.num_bytes, "sha256": session.digest}
    return {
        "film": video | {"width": clip.size[1], "height": clip.size[0], "num_frames": clip.num_frames},
        "frames": [work.span[0], work.span[-1]],
        "ruler": work.ruler and work.ruler._asdict(),
        "measuring": work.measuring.to_json(),
        "points": [
            {
                "id": p.key,
                "name": p.name,
                "hue": p.hue,
                "anchors": p.anchors,
                "wrong": p.wrong,
                "kind": p.kind,
            }
            | ({} if p.individual is None else {"individual": p.individual, "part": p.part})
            | ({"predicted": [anchor.t for anchor in p.predicted]} if p.predicted else {})
            | ({"occluded": [(t, *xy) for t, xy in p.occluded.items()]} if p.occluded else {})
            for p in points
        ],
        "suggested": sorted(session.suggested),
    }


def _is_in_place(clip: SessionClip) -> bool:
    return clip.path.is_file() and clip.path.stat().st_size == clip.num_bytes


def _packed(points: Sequence[Point], tracks: Sequence[np.ndarray], clip: SessionClip) -> bytes:
    arrays: dict[str, Any] = {name: np.stack([one[name] for one in tracks], 1) for name in ARRAYS if tracks}
    file = BytesIO()
    np.savez_compressed(
        file, **arrays, ids=[p.key for p in points], names=[p.name for p in points], size=clip.size
    )
    return file.getvalue()


def least_version(work: Work) -> int:
    """The oldest version that holds all of the work, so that older releases open what they can."""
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
    with path.open("rb") as file:
        return file_digest(file, "sha256").hexdigest()


class Project:
    """Reads a project file; raises UserError if it is invalid. It stands for the first of its ``videos``."""

    def __init__(self, path: Path, name: str) -> None:
        self._path, self.name = path, name
        with self._reading() as archive:
            if archive.getinfo(ABOUT).file_size > MAX_ABOUT_BYTES:
                raise ValueError("its description is too long")
            self._about = json.loads(archive.read(ABOUT))
            version = index(self._about["version"])
        if version > VERSION:
            raise UserError(f"{name}: was saved by a newer ReTracker (version {version} of the format)")
        with self._reading():
            self._turn_to("", self._about)
            self.scheme = Scheme().updated(self._about.get("scheme", {}))
            self.detector_name = checked_name(self._about.get("detector", "")[-MAX_NAME:])
            self.settings = dict(self._about["settings"])
            json.dumps(self.settings, ensure_ascii=False, allow_nan=False).encode()  # as the page gets them

    def videos(self) -> list["Project"]:
        """A reader for each video."""
        readers = []
        with self._reading():
            for prefix, about in videos_of(self._about).items():
                readers.append(copy(self))
                readers[-1]._turn_to(prefix, about)
        return readers

    def _turn_to(self, prefix: str, about: dict[str, Any]) -> None:
        self._prefix, self._about = prefix, about
        self._video = about["film"]
        self.video_name = checked_name(self._video["name"][-MAX_NAME:])
        self._digest = self._video["sha256"]
        self._num_bytes = int(self._video["bytes"])
        self._suggested = list(map(index, about.get("suggested", ())))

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
        if not video.is_file() or video.stat().st_size != self._num_bytes:
            return False
        return digest_of(video) == self._digest if self._digest else video.name == self._video["name"]

    def extract_video(self, folder: Path, open_videos: Iterable[Path]) -> Path:
        """The video in ``folder``, out of the project or else copied from one of ``open_videos``.

        Raises UserError (Failed Dependency) if it is in neither.
        """
        with self._reading() as archive:
            inside = video_member(archive, self._prefix)
            if inside is not None:
                with archive.open(inside) as source, (folder / VIDEO).open("wb") as target:
                    copyfileobj(source, target)
                return folder / VIDEO
            megabytes = max(0.1, self._num_bytes / 2**20)
        for path in open_videos:
            if self.is_of(path):
                return Path(copyfile(path, folder / VIDEO))
        which = f"{self.video_name} ({megabytes:.1f} MB)"
        message = f"{self.name}: was saved without its video. Open {which}, too"
        raise UserError(message, HTTPStatus.FAILED_DEPENDENCY)

    def extract_detector(self, folder: Path) -> Path:
        with self._reading() as archive:
            if archive.getinfo(DETECTOR).file_size > MAX_DETECTOR_BYTES:
                raise ValueError("its detector is too large")
            return Path(archive.extract(DETECTOR, folder))

    def restore(self, session: Session) -> str:
        """Give a session the saved work; returns the warning of ``work_on``."""
        work, remark = self.work_on(session.clip)
        session.restore(work, self.settings)
        session.suggested = frozenset(t for t in self._suggested if 0 <= t < session.clip.num_frames)
        return remark

    def work_on(self, clip: SessionClip) -> tuple[Work, str]:
        """The saved work, and a warning if the video's hash differs. Raises UserError if its shape does."""
        with self._reading():
            width, height, num_frames = (int(self._video[name]) for name in ("width", "height", "num_frames"))
        same = self._digest == digest_of(clip.path)
        if same and 0 < num_frames < clip.num_frames:  # tracking has found it shorter than it declares
            clip = replace(clip, num_frames=num_frames)
        if (height, width, num_frames) != (*clip.size, clip.num_frames):
            expected = f"{self.video_name} with {width} x {height} px and {num_frames} frames"
            got = f"{clip.size[1]} x {clip.size[0]} px and {clip.num_frames}"
            message = f"{clip.name}: {self.name} belongs to {expected}; this has {got}"
            raise UserError(message, HTTPStatus.CONFLICT)
        with self._reading() as archive:
            points = self._points(archive, clip)
            first, last = map(int, self._about["frames"])
            if not 0 <= first <= last < num_frames:
                raise ValueError("its chosen frames are not in the video")
            ruler = clip.ruler(**self._about["ruler"]) if self._about["ruler"] else None
            measuring = Measuring().updated(self._about.get("measuring", {}), points)
        remark = f"{clip.name} is another file than {self.video_name}, of the same size and length"
        work = Work(points=points, span=range(first, last + 1), ruler=ruler, measuring=measuring)
        return work, "" if same else remark

    def _points(self, archive: zipfile.ZipFile, clip: SessionClip) -> dict[int, Point]:
        entries = self._about["points"]
        if not entries:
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
        points: dict[int, Point] = {}
        for entry, track, (individual, part) in zip(entries, tracks, roles_of(entries), strict=True):
            key, hue = int(entry["id"]), float(entry["hue"])
            anchors = tuple(sorted(clip.anchor(index(t), float(x), float(y)) for t, x, y in entry["anchors"]))
            predicted = set(map(index, entry.get("predicted", ())))
            anchors = tuple(Predicted(*anchor) if anchor.t in predicted else anchor for anchor in anchors)
            frames = {anchor.t for anchor in anchors}
            kind = Kind(entry.get("kind", Kind.TRACKED))
            has_anchors = len(anchors) == len(frames) and (anchors or kind is Kind.DETECTED)
            if not (0 < key <= MAX_KEY and 0 <= hue <= 360 and has_anchors) or key in points:
                raise ValueError(f"point {key} cannot be used")
            points[key] = Point(
                key,
                hue,
                anchors,
                track,
                checked_name(entry["name"]),
                kind=kind,
                individual=individual,
                part=checked_name(part),
                occluded=_occluded(entry, clip),
            )
            points[key] = points[key].with_wrong(entry.get("wrong", ()))
        return points


def _occluded(entry: dict[str, Any], clip: SessionClip) -> dict[int, tuple[float, ...]]:
    occluded = {index(t): tuple(map(float, estimate)) for t, *estimate in entry.get("occluded", ())}
    for t, estimate in occluded.items():
        clip.check_frame(t)
        if len(estimate) not in (0, 2) or not np.isfinite(estimate).all():
            raise ValueError("a hidden point has no valid position")
    return occluded
