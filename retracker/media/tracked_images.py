"""The image files that a result was tracked in: recording them, storing them, and finding them again.

An image is known by its contents, because users add, remove and renumber the files of a folder.
"""

import csv
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any
from unicodedata import normalize

import numpy as np

from retracker.media.files import file_digest, replacing, seen_from
from retracker.media.folders import pictures_named
from retracker.media.sources import FrameSource, ImageFiles, Window
from retracker.media.stills import Stills
from retracker.media.text_tables import escape_formula, unescape_formula
from retracker.types import VideoTracks

CHECKSUM_DIGITS = 16  # of a SHA-256
INDEX_ENDING = "_images.csv"  # of the table of stills, in place of the result's .npz
INDEX_HEADER = ["frame", "image"]


def describe_images(source: FrameSource, num_frames: int) -> dict[str, Any]:
    """The fields of a result that say which files the first frames of a source's window are."""
    if not source.images:
        return {}
    checksums = [""] * len(source.images)
    for number in map(source.window.number, range(num_frames)):
        checksums[number] = checksum_of(source.images[number])
    fields = {"images": absolute(source.images), "checksums": tuple(checksums)}
    return fields | _as_stills(num_frames) if source.is_stills else fields


def checksum_of(file: Path) -> str:
    """A short hash of a file's contents; empty if it cannot be read."""
    with suppress(OSError):
        return file_digest(file)[:CHECKSUM_DIGITS]
    return ""


def absolute(files: Iterable[str | Path]) -> tuple[str, ...]:
    """Resolve the folders of files. A file that is a link keeps its own name."""
    return tuple(map(os.path.normpath, _in_folders(files, os.path.realpath)))


def find_images(result: VideoTracks, frames: Iterable[int], files: Sequence[Path]) -> dict[int, int]:
    """Find the images of a result's frames among some files. Return the index of each that is there.

    One without a checksum is known by its name.
    """
    images = result.images or ()
    checksums = result.checksums or [""] * len(images)
    by_path = {path: index for index, path in enumerate(absolute(files))}
    by_name = {_name_of(file): index for index, file in reversed(list(enumerate(files)))}
    found, lost = {}, []
    for frame in sorted(frame for frame in set(frames) if 0 <= frame < len(images)):
        index = by_path.get(images[frame], by_name.get(_name_of(images[frame])))
        if index is not None and (not checksums[frame] or checksums[frame] == checksum_of(files[index])):
            found[frame] = index
        elif checksums[frame]:
            lost.append(frame)
    renamed = _new_files(files, set(zip(map(_name_of, images), checksums, strict=True))) if lost else {}
    for frame in lost:
        if indices := renamed.get(checksums[frame]):
            found[frame] = indices.pop()
    return found


def reopen_images(result: VideoTracks, video: Any, window: Window) -> FrameSource | None:
    """Open a result's images in a folder or a pattern that has some; None if it can be opened as it is.

    Raises ValueError naming the tracked images that it lacks.
    """
    if result.images is None or not isinstance(video, str | os.PathLike) or os.path.isfile(video):
        return None
    files = pictures_named(os.fspath(video))
    if not result.is_stills and list(map(_name_of, files)) == list(map(_name_of, result.images)):
        return None
    frames = list(window.take(range(len(result.images))))
    if not (places := find_images(result, frames, files)):  # these are others, such as another channel's
        return None
    if lost := [image_name(result, frame) for frame in frames if frame not in places]:
        raise ValueError(f"{video}: images that were tracked are missing or have changed: {', '.join(lost)}")
    images = [files[places[t]] if t in places else Path(image) for t, image in enumerate(result.images)]
    return Stills(images) if result.is_stills else ImageFiles(os.fspath(video), images, window)


def image_name(result: VideoTracks, frame: int) -> str:
    """The name that the image of a frame had when it was tracked."""
    images = result.images or ()
    return _name_of(images[frame]) if 0 <= frame < len(images) else f"frame {frame}"


def image_arrays(result: VideoTracks, path: Path) -> dict[str, Any]:
    """The arrays that record a result's images in the .npz at a path."""
    if result.images is None:
        return {}
    relative = _in_folders(result.images, lambda folder: seen_from(path.parent, folder))
    return {"images": relative, "checksums": result.checksums, "is_stills": result.is_stills}


def read_images(archive: Mapping[str, np.ndarray], path: Path) -> dict[str, Any]:
    """The fields of the result at a path that record its images. Raises ValueError if they are damaged."""
    num_frames = len(archive["visible"])
    if "is_stills" not in archive:  # people's own labels may have other images
        return _images_in_index(archive, path, num_frames)
    images = absolute(path.parent / str(image) for image in archive["images"])
    checksums = tuple(map(str, archive["checksums"])) if "checksums" in archive else None
    if checksums is not None and len(checksums) != len(images):
        raise ValueError(f"checksums: expected {len(images)}, got {len(checksums)}")
    fields = {"images": images, "checksums": checksums}
    return fields | _as_stills(num_frames) if archive["is_stills"] else fields


def write_index(path: Path, images: Sequence[Path]) -> None:
    """Write a .csv that says which image each frame of a result is."""
    names = [escape_formula(image.name) for image in images]
    # Excel recognises UTF-8 only by a byte order mark.
    encoding = "utf-8" if "".join(names).isascii() else "utf-8-sig"
    with (
        replacing(path) as partial,
        partial.open("w", newline="", encoding=encoding, errors="replace") as file,
    ):
        csv.writer(file).writerows([INDEX_HEADER, *enumerate(names)])


def _images_in_index(archive: Mapping[str, np.ndarray], path: Path, num_frames: int) -> dict[str, Any]:
    """Up to version 2 of the .npz, only the table beside it names the images of stills."""
    if "source" not in archive:
        return {}
    source = path.parent / str(archive["source"])
    folder = source.parent if "*" in source.name or source.is_file() else source
    index = path.with_name(path.stem + INDEX_ENDING)
    with suppress(OSError, ValueError, csv.Error), index.open(newline="", encoding="utf-8-sig") as file:
        header, *rows = csv.reader(file)
        names = {int(frame): unescape_formula(name) for frame, name, *_ in rows}
        if header[:2] == INDEX_HEADER and sorted(names) == list(range(num_frames)):
            return {"images": absolute(folder / names[t] for t in range(num_frames))} | _as_stills(num_frames)
    return {}


def _new_files(files: Sequence[Path], recorded: set[tuple[str, str]]) -> dict[str, list[int]]:
    """By checksum, the indices of files whose name and checksum are not recorded, the first last.

    A neighbour with the same contents is thus never taken for a missing image.
    """
    indices: dict[str, list[int]] = {}
    for index, file in reversed(list(enumerate(files))):
        checksum = checksum_of(file)
        if (_name_of(file), checksum) not in recorded:
            indices.setdefault(checksum, []).append(index)
    return indices


def _as_stills(num_frames: int) -> dict[str, Any]:
    """A cut between any two stills keeps them from being reviewed or drawn as a motion."""
    return {"is_stills": True, "cuts": tuple(range(1, num_frames))}


def _in_folders(files: Iterable[str | Path], convert: Callable[[str], str]) -> list[str]:
    """Convert the folder of each file, which many of them share."""
    converted = cache(convert)
    return [f"{converted(folder or '.')}/{name}" for folder, name in map(os.path.split, files)]


def _name_of(file: str | Path) -> str:
    return normalize("NFC", os.path.basename(file))
