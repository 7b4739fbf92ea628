"""The videos that the words of a command line name: files, folders, patterns, frames and cameras."""

import glob
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from retracker.media.folders import (
    files_matching,
    is_picture,
    is_result,
    is_video,
    pictures_in,
    videos_below,
    videos_in,
)
from retracker.media.image import TiffPages, count_pages, is_tiff
from retracker.media.labels.formats.project import PROJECT, UPLOADS
from retracker.media.series import find_series, natural_order, pattern_of
from retracker.media.sources import FrameSource, ImageFiles, Retimed, Window, open_frames
from retracker.sample import SAMPLE_VIDEO
from retracker.shell import say

HOMES = f"retracker-{'[0-9]' * 8}-*"  # the folders that the app makes for work that has none


class Video(NamedTuple):
    """One video to track."""

    where: str  # a file, a folder, a camera or a URL; for ``frames``, a pattern that they match
    frames: tuple[Path, ...] = ()  # image files that were named one by one, or by a pattern

    def open(self, window: Window, fps: float | None) -> FrameSource:
        """The frames of a recording."""
        if not self.frames:
            return open_frames(self.where, window, fps)
        source = ImageFiles(self.where, find_series(self.frames, self.where), window)
        return source if fps is None else Retimed(source, fps)


def videos_named(words: Sequence[str]) -> list[Video]:
    """The videos, each once. Images of one folder are the frames of one; earlier results are skipped."""
    patterns = {name: "" if name == word else word for word in words for name in _expand(word)}
    names = list({name if is_live(name) else os.path.abspath(name): name for name in patterns}.values())
    results = {name for name in names if not is_live(name) and is_result(Path(name))}
    if len(results) < len(names):  # else they are meant
        for name in sorted(results):
            say(f"skipped {name}, which is an earlier result")
        names = [name for name in names if name not in results]

    is_still = {name: len(names) > 1 and _is_still(name) for name in names}
    with_frames = {Path(name).parent for name in names if is_still[name]}
    groups = defaultdict(list)
    for name in names:
        # A damaged image stays among its neighbours, or the video would lose a frame.
        is_frame = is_still[name] is not False and Path(name).parent in with_frames
        groups[(patterns[name], Path(name).parent) if is_frame else name].append(name)
    return [_as_video(group) for group in groups.values()]


def recordings_below(folder: Path) -> Iterator[Path]:
    """Yield the videos at any depth, without the copies that the app keeps for its work on a subfolder."""
    for video in videos_below(folder):
        homes = (one.parent for one in video.parents if one.name == UPLOADS and folder in one.parent.parents)
        if not any(home.match(HOMES) or (home / PROJECT).is_file() for home in homes):
            yield video


def is_live(video: str) -> bool:
    """Whether this names a camera or a stream, not a file."""
    return (video.isdecimal() and not Path(video).exists()) or "://" in video


def _expand(word: str) -> list[str]:
    """The videos of a folder, the files of a pattern, which Windows' shells leave as it is, or the word."""
    if is_live(word):
        return [word]
    path = Path(word)
    if word == "sample" and not path.exists():
        return [str(SAMPLE_VIDEO)]
    if not path.exists():
        files = _with_broken_links(files_matching(word), map(Path, glob.glob(word)))
        return [str(file) for file in files if is_picture(file) or is_video(file) or _is_loop(file)] or [word]
    videos = _with_broken_links(videos_in(path), path.iterdir()) if path.is_dir() else []
    if path.is_dir() and not videos and not pictures_in(path):
        videos = sorted(filter(_is_loop, path.iterdir()), key=natural_order) or list(recordings_below(path))
    if not videos:
        return [word]
    has_frames = not all(map(is_result, pictures_in(path)))
    if has_frames and not all(map(is_result, videos)):
        raise ValueError(f"{word}: holds videos and pictures; name the videos, or a folder of frames alone")
    return [word] if has_frames else list(map(str, videos))


def _is_loop(path: Path) -> bool:
    """Whether this is a DICOM file, which only the command and Python read."""
    return path.suffix.lower() == ".dcm" and not path.name.startswith(".")


def _with_broken_links(files: list[Path], entries: Iterable[Path]) -> list[Path]:
    """A video on a drive that is not mounted is still one of the videos, which then fails by name."""
    broken = [path for path in entries if is_video(path) and not path.exists() and path.name[0] != "."]
    return sorted([*files, *broken], key=natural_order)


def _is_still(name: str) -> bool | None:
    """Whether this is an image of one frame; None if it cannot be read."""
    if is_live(name) or not is_picture(Path(name)) or not Path(name).is_file():
        return False
    try:
        if is_tiff(Path(name)) and ".ome." not in name.lower():  # OME's may count the frames of other files
            return len(TiffPages(Path(name))) == 1
        return count_pages(Path(name)) == 1
    except ValueError, OSError:
        return None


def _as_video(names: list[str]) -> Video:
    frames = tuple(map(Path, names))
    return Video(names[0]) if len(names) == 1 else Video(pattern_of(frames), frames)
