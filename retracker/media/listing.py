"""Which videos lie in a tree of folders. All commands and all training ask here.

A video is a file that FFmpeg reads, an image or DICOM file of several frames, or a folder of frames. Names
decide wherever they can. No pixel is decoded, and only headers are read.
"""

import os
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from functools import cached_property
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from retracker.media.dicom import count_dicom_frames, is_dicom
from retracker.media.folders import (
    DICOM_ENDINGS,
    PICTURE_ENDINGS,
    VIDEO_ENDINGS,
    ending_of,
    is_marked_as_drawn,
    is_named_as_result,
    is_one_ome_video,
    may_be_dicom,
    pictures_among,
)
from retracker.media.image import count_pages
from retracker.media.labels.formats.deeplabcut import LABELED_DATA
from retracker.media.labels.formats.project import PROJECT, UPLOADS
from retracker.media.series import may_be_series, natural_order

HOMES = f"retracker-{'[0-9]' * 8}-*"  # the folders that the app makes for work that has none
EXTRACTS = (LABELED_DATA, "*_tracks_colmap")  # folders of frames that were taken out of videos
STACK_ENDINGS = frozenset({"avif", "tif", "tiff", "webp"})  # of images that are often videos


class Entries(NamedTuple):
    """The names in a folder."""

    files: Sequence[str] = ()
    folders: Sequence[str] = ()


@runtime_checkable
class Tree(Protocol):
    """Files by their paths below a root, such as ``day1/mouse.mp4``."""

    @property
    def local(self) -> Path | None:
        """The root, if it is on this computer."""

    def where(self, path: str) -> str:
        """The full name of a file or folder."""

    def entries(self, folder: str) -> Entries:
        """What is in a folder; nothing if it does not exist."""

    def load[T](self, path: str, decode: Callable[[Path], T]) -> T:
        """Call ``decode`` on a local copy of a file."""


class LocalTree:
    """A folder on this computer."""

    def __init__(self, root: str | Path) -> None:
        self.local = Path(root)

    def where(self, path: str) -> str:
        return str(self.local / path)

    def entries(self, folder: str) -> Entries:
        """A broken link is a file, so that a video on a drive that is not mounted fails by its name."""
        files, folders = [], []
        with suppress(FileNotFoundError, NotADirectoryError), os.scandir(self.local / folder) as entries:
            for entry in entries:
                if os.path.isdir(entry) if entry.is_symlink() else entry.is_dir():
                    folders.append(entry.name)
                elif entry.is_symlink() or entry.is_file():
                    files.append(entry.name)
        return Entries(files, folders)

    def load[T](self, path: str, decode: Callable[[Path], T]) -> T:
        return decode(self.local / path)


def find_videos(tree: Tree) -> Iterator[str]:
    """Yield the path of each video: a folder's own in natural order, and then those of its subfolders."""
    stems: set[str] = set()  # the frames in a/ were taken out of a.mp4
    for folder in walk(tree):
        stems.update(folder.path_of(os.path.splitext(name)[0]) for name in folder.videos)
        if folder.is_video:
            yield from {folder.path} - stems
        elif len(folder.frames) > len(folder.videos) and folder.has_series:  # more than their thumbnails
            left_out = f"left out {len(folder.frames)} single images that lie beside videos"
            remedy = "if they are frames, give them a folder of their own"
            warnings.warn(f"{tree.where(folder.path)}: {left_out}; {remedy}", stacklevel=1)
        yield from map(folder.path_of, folder.videos)


def videos_below(root: str | Path) -> list[Path]:
    """The videos in a folder of this computer, at any depth."""
    return [Path(root, path) for path in find_videos(LocalTree(root))]


def videos_of(folder: str | Path) -> list[Path]:
    """The videos that a user means by naming a folder: itself if it holds frames, or else those below it.

    Images are no frames if there are as many video files below them.
    """
    videos = videos_below(folder)
    if videos[:1] != [Path(folder)]:
        return videos
    if others := videos[1:]:
        if sum(map(os.path.isfile, others)) >= (count := len(Folder(LocalTree(folder), "").frames)):
            warnings.warn(f"{folder}: left out {count} single images that lie above its videos", stacklevel=1)
            return others
        left_out = f"left out the videos in its subfolders, such as {others[0]}"
        warnings.warn(f"{folder}: is read as one video of frames; {left_out}", stacklevel=1)
    return videos[:1]


def walk(tree: Tree, *, with_clips: bool = False) -> Iterator[Folder]:
    """Yield the root and the folders below it, without hidden ones and those of our own copies.

    The clips that self-training has cut out of videos are such copies, unless ``with_clips``.
    """
    waiting, visited = [""], set()
    while waiting:
        path = waiting.pop()
        place = os.path.realpath(tree.local / path) if tree.local else path
        if place in visited:  # a link has led back to it
            continue
        visited.add(place)
        try:
            folder = Folder(tree, path)
        except PermissionError:
            if not path:
                raise
            warnings.warn(f"{tree.where(path)}: left out, for lack of permission to list it", stacklevel=1)
            continue
        if path and folder.has_clips and not with_clips:
            continue
        yield folder
        waiting += [folder.path_of(name) for name in folder.subfolders[::-1] if not folder.has_copies(name)]


class Folder:
    """What one folder holds, without hidden files and our results. All lists are of names."""

    def __init__(self, tree: Tree, path: str) -> None:
        self.tree, self.path = tree, path
        files, folders = tree.entries(path)
        self.files = {name for name in files if not name.startswith(".")}
        self.subfolders = sorted((name for name in folders if not name.startswith(".")), key=natural_order)

    def path_of(self, name: str) -> str:
        return f"{self.path}/{name}" if self.path else name

    def has_copies(self, subfolder: str) -> bool:
        """Whether a subfolder holds only copies or extracts of videos that lie elsewhere."""
        if subfolder == UPLOADS and self.path:  # they are videos only of the app's own study
            return PROJECT in self.files or fnmatch(self.path.rpartition("/")[2], HOMES)
        return any(fnmatch(subfolder, pattern) for pattern in EXTRACTS)

    @property
    def has_clips(self) -> bool:
        """Whether ``self-train label`` has written it."""
        return "settings.json" in self.files and {"films", "train"} <= set(self.subfolders)

    @property
    def is_video(self) -> bool:
        """Whether the folder is itself a video, of which each file is a frame."""
        return not self.videos and self.has_series

    @property
    def has_series(self) -> bool:
        """Whether its frames are several, and are more than a collection of images."""
        return may_be_series(self.images) if self.frames is self.images else len(self.frames) > 1

    @cached_property
    def videos(self) -> list[str]:
        """The files that are videos by themselves, in natural order."""
        stacks, _ = self._stacks_and_images
        loops, _ = self._loops_and_stills
        return sorted([*self._video_files, *stacks, *loops], key=natural_order)

    @property
    def images(self) -> list[str]:
        """The image files of one frame, in no order."""
        return self._stacks_and_images[1]

    @property
    def frames(self) -> list[str]:
        """The images or the DICOM files of one frame, whichever are more, in no order."""
        _, stills = self._loops_and_stills
        return max(self.images, stills, key=len)

    @cached_property
    def _video_files(self) -> list[str]:
        names = [name for name in self.files if ending_of(name) in VIDEO_ENDINGS]
        names = [name for name in names if not is_named_as_result(name, self.files.__contains__)]
        names = [name for name in names if not may_be_dicom(name) or self._count(name) == 0]  # IMG.264
        if self.tree.local is None:  # each would have to be fetched
            return names
        return [name for name in names if not is_marked_as_drawn(self.tree.local / self.path_of(name))]

    @cached_property
    def _stacks_and_images(self) -> tuple[list[str], list[str]]:
        names = [name for name in self.files if ending_of(name) in PICTURE_ENDINGS]
        names = sorted(name for name in names if not is_named_as_result(name, self.files.__contains__))
        names = pictures_among(names, has_videos=bool(self._video_files))
        doubtful = [name for name in names if ending_of(name) in STACK_ENDINGS]
        if not doubtful:
            return [], names
        # The two ends of a series speak for the thousands of frames between them.
        if may_be_series(doubtful) and self._count(doubtful[0]) == 1 == self._count(doubtful[-1]):
            return [], names
        if self.tree.local and is_one_ome_video(self.tree.local / self.path, names):
            return [], names
        stacks, _ = self._by_length(doubtful)
        return stacks, sorted(set(names) - set(stacks))

    @cached_property
    def _loops_and_stills(self) -> tuple[list[str], list[str]]:
        return self._by_length(list(filter(may_be_dicom, self.files)))

    def _by_length(self, names: list[str]) -> tuple[list[str], list[str]]:
        """The files of several frames, and those of one. A damaged one counts among the more numerous."""
        counts = {name: self._count(name) for name in names}
        long = [name for name, count in counts.items() if count is not None and count > 1]
        single = [name for name, count in counts.items() if count == 1]
        damaged = [name for name, count in counts.items() if count is None]
        return (long, single + damaged) if len(single) > len(long) else (long + damaged, single)

    def _count(self, name: str) -> int | None:
        """How many frames an image or a file that may be DICOM has; None if it cannot be read."""
        ending = ending_of(name)
        is_certain = ending in PICTURE_ENDINGS | DICOM_ENDINGS

        def count(file: Path) -> int | None:
            with suppress(ValueError):
                if ending in PICTURE_ENDINGS:
                    return count_pages(file)
                return count_dicom_frames(file) if is_certain or is_dicom(file) else 0
            return None

        with suppress(FileNotFoundError, PermissionError):
            return self.tree.load(self.path_of(name), count)
        return None if is_certain else 0
