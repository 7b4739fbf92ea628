"""The videos that the words of a command line name: files, folders, patterns, frames and cameras."""

import glob
import os
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from retracker.media.dicom import count_dicom_frames, is_dicom
from retracker.media.folders import (
    DICOM_ENDINGS,
    ending_of,
    files_matching,
    is_picture,
    is_result,
    is_video,
    may_be_dicom,
    own_pictures_in,
)
from retracker.media.image import TiffPages, count_pages, is_tiff
from retracker.media.listing import videos_below, videos_of
from retracker.media.series import natural_order, pattern_of
from retracker.media.sources import FrameSource, Retimed, Window, open_frames, open_series
from retracker.sample import SAMPLE_VIDEO
from retracker.shell import say


class Video(NamedTuple):
    """One video to track."""

    where: str  # a file, a folder, a camera or a URL; for ``frames``, a pattern that they match
    frames: tuple[Path, ...] = ()  # files that were named one by one, or by a pattern

    def open(self, window: Window, fps: float | None) -> FrameSource:
        """The frames of a recording."""
        if not self.frames:
            return open_frames(self.where, window, fps)
        source = open_series(self.where, self.frames, window)
        return source if fps is None else Retimed(source, fps)


def videos_named(words: Sequence[str], *, stills: bool = False) -> list[Video]:
    """The videos, each once. Images of one folder are the frames of one; earlier results are skipped.

    With ``stills``, a folder of images stands for these, whatever their names.
    """
    expanded = {word: _expand(word, stills=stills) for word in words}
    patterns = {name: "" if name == word else word for word, names in expanded.items() for name in names}
    listed = {name for word in words if os.path.isdir(word) for name in expanded[word]}  # known as videos
    names = list({name if is_live(name) else os.path.abspath(name): name for name in patterns}.values())
    results = {name for name in set(names) - listed if not is_live(name) and is_result(Path(name))}
    results |= set(filter(_has_only_results, set(words) & set(names)))
    if len(results) < len(names):  # else they are meant
        for name in sorted(results):
            say(f"skipped {name}, which is an earlier result")
        names = [name for name in names if name not in results]

    is_still = {name: len(names) > 1 and name not in listed and _is_still(name) for name in names}
    with_frames = {Path(name).parent for name in names if is_still[name]}
    groups = defaultdict(list)
    for name in names:
        # A damaged image stays among its neighbours, or the video would lose a frame.
        is_frame = is_still[name] is not False and Path(name).parent in with_frames
        groups[(patterns[name], Path(name).parent) if is_frame else name].append(name)
    return [_as_video(group) for group in groups.values()]


def recordings_below(folder: Path) -> list[Path]:
    """The videos at any depth, without links that lead nowhere."""
    return list(filter(os.path.exists, videos_below(folder)))


def is_live(video: str) -> bool:
    """Whether this names a camera or a stream, not a file."""
    return (video.isdecimal() and not Path(video).exists()) or "://" in video


def _expand(word: str, *, stills: bool) -> list[str]:
    """The videos of a folder, those of a pattern, which Windows' shells leave as it is, or the word."""
    if is_live(word):
        return [word]
    path = Path(word)
    if word == "sample" and not path.exists():
        return [str(SAMPLE_VIDEO)]
    if not path.exists():
        return list(map(str, _matching(word))) or [word]
    if not path.is_dir() or (stills and own_pictures_in(path)):
        return [word]
    videos = videos_of(path)
    # Microscopes give each stack a folder of its own, whose name says more.
    is_one_stack = len(videos) == 1 and videos[0].parent == path and is_picture(videos[0])
    return [word] if is_one_stack or videos in ([], [path]) else list(map(str, videos))


def _has_only_results(name: str) -> bool:
    return os.path.isdir(name) and any(Path(name).rglob("*_tracks.*")) and not videos_below(name)


def _matching(pattern: str) -> list[Path]:
    """The videos and images that a pattern names. The folders beside images, such as masks, are not meant."""
    files = [file for file in files_matching(pattern) if is_picture(file) or is_video(file) or _is_scan(file)]
    others = [Path(name) for name in glob.glob(pattern) if not os.path.isfile(name)]
    # A video on a drive that is not mounted is still one of the videos, which then fails by name.
    files += [path for path in others if is_video(path) and not path.exists()]
    if sum(map(is_picture, files)) < 2:
        files += [video for path in others if path.is_dir() for video in videos_of(path)]
    return sorted(files, key=natural_order)


def _is_scan(file: Path) -> bool:
    """Whether this is a DICOM file, but not the index of an export."""
    if ending_of(file.name) in DICOM_ENDINGS:
        return True
    return may_be_dicom(file.name) and file.name != "DICOMDIR" and is_dicom(file)


def _is_still(name: str) -> bool | None:
    """Whether this is a file of one frame; None if it cannot be read."""
    path = Path(name)
    if is_live(name) or not path.is_file():
        return False
    try:
        if not is_picture(path):
            return _is_scan(path) and count_dicom_frames(path) == 1
        if is_tiff(path) and ".ome." not in name.lower():  # OME's may count the frames of other files
            return len(TiffPages(path)) == 1
        return count_pages(path) == 1
    except ValueError, OSError:
        return None


def _as_video(names: list[str]) -> Video:
    frames = tuple(map(Path, names))
    return Video(names[0]) if len(names) == 1 else Video(pattern_of(frames), frames)
