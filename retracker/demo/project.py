"""Project files: a zip of points, tracks and settings, with the video or its hash."""

import json
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from hashlib import file_digest
from http import HTTPStatus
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
from retracker.demo.session import Session, SessionClip, Work
from retracker.media.files import BROKEN_ARCHIVE, archive_read
from retracker.media.labels.formats.project import ABOUT, VERSION, VIDEO

SUFFIX = ".retracker"
TRACKS = "tracks.npz"  # in the archive
ARRAYS = (*TRACK_FIELDS, "known", "stale")
MAX_ABOUT_BYTES = 64 * 2**20
MAX_KEY = 2**31  # of a point: far more than are ever added, and exact in the page and in tables
COMPRESSIONS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)  # other decoders raise errors of their own
# What parsing malformed content may raise.
UNREADABLE = (KeyError, TypeError, ValueError, AttributeError, OverflowError, MemoryError, *BROKEN_ARCHIVE)


def write_project(session: Session, settings: Mapping[str, Any], limit: int) -> tuple[Path, bool]:
    """A new file in the session's folder, for the caller to delete, and whether it holds the video.

    It does if the whole has no more than ``limit`` bytes.
    """
    with session.lock:
        clip, work, points = session.clip, session.work, list(session.points.values())
        arrays = {name: np.stack([point.track[name] for point in points], 1) for name in ARRAYS if points}
    labels: dict[str, Any] = {
        "ids": [p.key for p in points],
        "names": [p.name for p in points],
        "size": clip.size,
    }
    video = {"name": clip.name, "bytes": clip.path.stat().st_size, "sha256": digest_of(clip.path)}
    about = {
        "format": "retracker project",
        "version": least_version(work),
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
            | ({} if p.individual is None else {"individual": p.individual})
            | ({"predicted": [anchor.t for anchor in p.predicted]} if p.predicted else {})
            for p in points
        ],
        "settings": settings,
    }
    path = session.folder / f"{token_hex(8)}{SUFFIX}"
    with_video = clip.path.stat().st_size + max_bytes(clip.num_frames, len(points)) <= limit
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr(ABOUT, json.dumps(about, indent=1, ensure_ascii=False), zipfile.ZIP_DEFLATED)
        with archive.open(TRACKS, "w") as file:
            np.savez_compressed(file, **arrays | labels)
        if with_video:
            archive.write(clip.path, VIDEO + clip.path.suffix)
    return path, with_video


def least_version(work: Work) -> int:
    """The oldest version that holds all of the work, so that older releases open what they can."""
    points = work.points.values()
    if any(point.predicted for point in points):
        return 4
    if any(point.kind is not Kind.TRACKED for point in points) or work.measuring.followed:
        return 3
    return 2 if work.measuring != Measuring() or any(point.wrong for point in points) else 1


def max_bytes(num_frames: int, num_points: int) -> int:
    """An upper bound on a project's size without the video."""
    return TRACK.itemsize * num_frames * num_points + 2**10 * num_points + 2**16


def digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return file_digest(file, "sha256").hexdigest()


class Project:
    """Reads a project file; raises UserError if it is invalid."""

    def __init__(self, path: Path, name: str) -> None:
        self._path, self._name = path, name
        with self._reading() as archive:
            if archive.getinfo(ABOUT).file_size > MAX_ABOUT_BYTES:
                raise ValueError("its description is too long")
            self._about = json.loads(archive.read(ABOUT))
            version = index(self._about["version"])
        if version > VERSION:
            raise UserError(f"{name}: was saved by a newer ReTracker (version {version} of the format)")
        with self._reading():
            self._video = self._about["film"]
            self.video_name = checked_name(self._video["name"][-MAX_NAME:])
            self._digest = self._video["sha256"]
            self.settings = dict(self._about["settings"])
            json.dumps(self.settings, ensure_ascii=False, allow_nan=False).encode()  # as the page gets them

    @contextmanager
    def _reading(self) -> Iterator[zipfile.ZipFile]:
        """Open the archive; errors of its content, also in the body, become UserError."""
        try:
            with archive_read(), zipfile.ZipFile(self._path) as archive:
                if any(member.compress_type not in COMPRESSIONS for member in archive.infolist()):
                    raise ValueError("its compression is not known")
                yield archive
        except UserError as error:
            raise UserError(f"{self._name}: is damaged ({error})") from error
        except UNREADABLE as error:
            raise UserError(f"{self._name}: is no project of ReTracker, or is damaged") from error

    def is_of(self, video: Path) -> bool:
        """Whether this is the file that the project was saved with."""
        with self._reading():
            size = int(self._video["bytes"])
        return video.is_file() and video.stat().st_size == size and digest_of(video) == self._digest

    def extract_video(self, folder: Path, open_videos: Iterable[Path]) -> Path:
        """The video in ``folder``, out of the project or else copied from one of ``open_videos``.

        Raises UserError (Failed Dependency) if it is in neither.
        """
        with self._reading() as archive:
            inside = next((one for one in archive.infolist() if Path(one.filename).stem == VIDEO), None)
            if inside is not None:
                with archive.open(inside) as source, (folder / VIDEO).open("wb") as target:
                    copyfileobj(source, target)
                return folder / VIDEO
            megabytes = max(0.1, int(self._video["bytes"]) / 2**20)
        for path in open_videos:
            if self.is_of(path):
                return Path(copyfile(path, folder / VIDEO))
        which = f"{self.video_name} ({megabytes:.1f} MB)"
        message = f"{self._name}: was saved without its video. Open {which}, too"
        raise UserError(message, HTTPStatus.FAILED_DEPENDENCY)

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
            message = f"{clip.name}: {self._name} belongs to {expected}; this has {got}"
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
        with archive.open(TRACKS) as file, np.load(file, allow_pickle=False) as stored:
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
        for entry, track in zip(entries, tracks, strict=True):
            key, hue = int(entry["id"]), float(entry["hue"])
            anchors = tuple(sorted(clip.anchor(index(t), float(x), float(y)) for t, x, y in entry["anchors"]))
            predicted = set(map(index, entry.get("predicted", ())))
            anchors = tuple(Predicted(*anchor) if anchor.t in predicted else anchor for anchor in anchors)
            frames = {anchor.t for anchor in anchors}
            kind = Kind(entry.get("kind", Kind.TRACKED))
            has_anchors = len(anchors) == len(frames) and (anchors or kind is Kind.DETECTED)
            if not (0 < key <= MAX_KEY and 0 <= hue <= 360 and has_anchors) or key in points:
                raise ValueError(f"point {key} cannot be used")
            name, individual = checked_name(entry["name"]), entry.get("individual")
            individual = None if individual is None else str(individual)
            points[key] = Point(key, hue, anchors, track, name, kind=kind, individual=individual)
            points[key] = points[key].with_wrong(entry.get("wrong", ()))
        return points
