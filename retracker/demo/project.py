"""Project files: a zip of points, tracks and settings, with the video or its hash."""

import json
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from hashlib import file_digest
from math import isfinite
from pathlib import Path
from secrets import token_hex
from shutil import copyfile, copyfileobj
from typing import Any

import numpy as np

from retracker.demo.points import BUSY, Point, UserError, checked_anchor, checked_name
from retracker.demo.session import Ruler, Session, UploadedVideo, Work
from retracker.media.files import BROKEN_ARCHIVE, archive_read

ENDING = ".retracker"
VERSION = 1
MISSING = 424  # HTTP Failed Dependency
ABOUT, TRACKS, FILM = "project.json", "tracks.npz", "film"  # in the archive; the video has its ending, too
ARRAYS = {"tracks": "xy", "visible": "visible", "confidence": "confidence", "known": "known"}
KINDS = {"xy": np.float32, "visible": np.bool_, "confidence": np.float32, "known": np.bool_}
LONGEST_ABOUT = 64 * 2**20  # bytes
BYTES_A_POSITION = 14  # of all arrays, uncompressed
MEGABYTE = 2**20
# What parsing malformed content may raise.
UNREADABLE = (KeyError, TypeError, ValueError, AttributeError, OverflowError, MemoryError, *BROKEN_ARCHIVE)


def write_project(session: Session, settings: Mapping[str, Any], limit: int) -> tuple[Path, bool]:
    """A new file in the session's folder, for the caller to delete, and whether it holds the video.

    It does if the whole has no more than ``limit`` bytes.
    """
    with session.lock:
        clip, work = session.clip, session.work
        points = list(work.points.values())
        arrays: dict[str, Any] = {
            name: np.stack([getattr(point, own) for point in points], axis=1)
            for name, own in ARRAYS.items()
            if points
        }
    arrays |= {"ids": [p.key for p in points], "names": [p.name for p in points], "size": clip.size}
    about = {
        "format": "retracker project",
        "version": VERSION,
        "film": video_identity(clip),
        "frames": [work.span[0], work.span[-1]],
        "ruler": work.ruler and work.ruler._asdict(),
        "points": [{"id": p.key, "name": p.name, "hue": p.hue, "anchors": p.anchors} for p in points],
        "settings": settings,
    }
    path = session.folder / f"{token_hex(8)}{ENDING}"
    complete = clip.path.stat().st_size + max_bytes(clip.num_frames, len(points)) <= limit
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr(ABOUT, json.dumps(about, indent=1, ensure_ascii=False), zipfile.ZIP_DEFLATED)
        with archive.open(TRACKS, "w") as file:
            np.savez_compressed(file, **arrays)
        if complete:
            archive.write(clip.path, FILM + clip.path.suffix)
    return path, complete


def max_bytes(num_frames: int, num_points: int) -> int:
    """An upper bound on a project's size without the video."""
    return BYTES_A_POSITION * num_frames * num_points + 2**10 * num_points + 2**16


def video_identity(clip: UploadedVideo) -> dict[str, Any]:
    """The metadata by which a project recognises its video."""
    height, width = clip.size
    about = {"name": clip.name, "bytes": clip.path.stat().st_size, "sha256": digest_of(clip.path)}
    return about | {"width": width, "height": height, "num_frames": clip.num_frames}


def digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return file_digest(file, "sha256").hexdigest()


class Project:
    """Reads a project file; raises UserError if it is invalid."""

    def __init__(self, path: Path, name: str) -> None:
        self._path, self._name = path, name
        with self._reading() as archive:
            if archive.getinfo(ABOUT).file_size > LONGEST_ABOUT:
                raise ValueError("its description is too long")
            self._about = json.loads(archive.read(ABOUT))
            version, self._film = self._about["version"], self._about["film"]
            if version > VERSION:
                raise UserError(f"{name}: was saved by a newer ReTracker (version {version} of the format)")
            self.film_name = checked_name(self._film["name"][-60:])
            self.settings = dict(self._about["settings"])

    @contextmanager
    def _reading(self) -> Iterator[zipfile.ZipFile]:
        """Open the archive; errors of its content, also in the body, become UserError."""
        try:
            with archive_read(), zipfile.ZipFile(self._path) as archive:
                yield archive
        except UserError:
            raise
        except UNREADABLE as error:
            raise UserError(f"{self._name}: is no project of ReTracker, or is damaged") from error

    def extract_video(self, folder: Path, open_films: Iterable[Path]) -> Path:
        """The video in ``folder``, out of the project or else copied from one of ``open_films``.

        Raises UserError of status ``MISSING`` if it is in neither.
        """
        with self._reading() as archive:
            inside = next((one for one in archive.infolist() if Path(one.filename).stem == FILM), None)
            if inside is not None:
                with archive.open(inside) as source, (folder / FILM).open("wb") as target:
                    copyfileobj(source, target)
                return folder / FILM
            size, digest = int(self._film["bytes"]), self._film["sha256"]
        for path in open_films:
            if path.exists() and path.stat().st_size == size and digest_of(path) == digest:
                return Path(copyfile(path, folder / FILM))
        which = f"{self.film_name} ({max(0.1, size / MEGABYTE):.1f} MB)"
        raise UserError(f"{self._name}: was saved without its film. Open {which}, too", MISSING)

    def work_on(self, clip: UploadedVideo) -> tuple[Work, str]:
        """The saved work, and a warning if the video's hash differs. Raises UserError if its shape does."""
        with self._reading() as archive:
            width, height, num_frames = (int(self._film[name]) for name in ("width", "height", "num_frames"))
            if (height, width, num_frames) != (*clip.size, clip.num_frames):
                expected = f"{self.film_name} with {width} x {height} px and {num_frames} frames"
                got = f"{clip.size[1]} x {clip.size[0]} px and {clip.num_frames}"
                raise UserError(f"{clip.name}: {self._name} belongs to {expected}; this has {got}", BUSY)
            points = self._points(archive, clip)
            first, last = map(int, self._about["frames"])
            if not 0 <= first <= last < num_frames:
                raise ValueError("its chosen frames are not in the film")
            ruler = self._about["ruler"] and ruler_of(self._about["ruler"], clip)
        same = self._film["sha256"] == digest_of(clip.path)
        remark = f"{clip.name} is another file than {self.film_name}, of the same size and length"
        return Work(points=points, span=range(first, last + 1), ruler=ruler), "" if same else remark

    def _points(self, archive: zipfile.ZipFile, clip: UploadedVideo) -> dict[int, Point]:
        entries = self._about["points"]
        if not entries:
            return {}
        shape = (clip.num_frames, len(entries))
        with archive.open(TRACKS) as file, np.load(file, allow_pickle=False) as stored:
            if sum(one.file_size for one in stored.zip.infolist()) > max_bytes(*shape):
                raise ValueError("its tracks are longer than its film")
            arrays = {own: stored[name].astype(KINDS[own]) for name, own in ARRAYS.items()}
        for own, values in arrays.items():
            if values.shape != ((*shape, 2) if own == "xy" else shape) or not np.isfinite(values).all():
                raise ValueError("its tracks do not fit its points")
        points: dict[int, Point] = {}
        for n, one in enumerate(entries):
            places = ((t, list(map(float, xy))) for t, *xy in one["anchors"])
            anchors = [checked_anchor(t, xy, clip.size, clip.num_frames) for t, xy in places]
            key, hue = int(one["id"]), float(one["hue"])
            if key < 1 or key in points or not isfinite(hue):
                raise ValueError(f"point {n} cannot be used")
            placed = Point.create(key, hue, anchors[0], clip.num_frames)
            placed = replace(placed, anchors=tuple(sorted(anchors)), name=checked_name(one["name"]))
            points[key] = replace(placed, **{own: values[:, n].copy() for own, values in arrays.items()})
        return points


def ruler_of(entries: Mapping[str, Any], clip: UploadedVideo) -> Ruler:
    """Parse a ruler; raises UserError if it lies outside the frame."""
    ends = (list(map(float, entries[name])) for name in ("start", "end"))
    (_, *start), (_, *end) = (checked_anchor(0, xy, clip.size, 1) for xy in ends)
    return Ruler((start[0], start[1]), (end[0], end[1]), float(entries["length"]), str(entries["unit"]))
