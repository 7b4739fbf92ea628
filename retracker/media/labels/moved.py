"""Finding the videos and images of labels below a folder to which they were moved."""

import os
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import Path, PureWindowsPath
from typing import NamedTuple, TypeVar
from unicodedata import normalize

from retracker.media.folders import is_result, is_video, own_pictures_in, pictures_in, videos_below
from retracker.media.image import TiffPages
from retracker.media.labels.formats.deeplabcut import LABELED_DATA
from retracker.media.labels.records import EXTRACTED_FRAME, LabelledVideo, StoredVideo, stem_of
from retracker.media.labels.video_names import are_of_one_series
from retracker.media.stills import Stills
from retracker.media.tracked_images import checksum_of

Wanted = TypeVar("Wanted")
# Of a file with what is looked for: whether its folders allow it, and then the more the better.
Likeness = tuple[int, ...]


class Match(NamedTuple):
    """What a search gives for one video or image."""

    file: Path | None
    namesakes: tuple[Path, ...] = ()  # without a file: those that it may be


class SearchedFolder:
    """A folder with its subfolders, which are listed once. None stands for a folder without files."""

    def __init__(self, root: Path | None) -> None:
        self.root = root
        self._by_checksum: dict[str, dict[str, Path]] = {}  # for each name that was asked for

    def videos(self, wanted: Collection[StoredVideo]) -> dict[StoredVideo, Match]:
        """Find videos by their names, whatever their endings. A folder of frames is a video, too."""
        return _matched({video: self._videos_like(video) for video in wanted}, lambda video: video.path)

    def files(self, wanted: Collection[str]) -> dict[str, Match]:
        """Find images or packages by their paths on another machine."""
        return _matched({path: self._files_like(path) for path in wanted}, str)

    def image(self, name: str, checksum: str) -> Path | None:
        """Find an image by its name and its contents."""
        if name not in self._by_checksum:
            self._by_checksum[name] = {checksum_of(file): file for file in reversed(self._named(name))}
        return self._by_checksum[name].get(checksum)

    def holds(self, path: Path) -> bool:
        """Tell whether a path lies below this folder, with or without following links."""
        if self.root is None:
            return False
        is_seen_below = Path(os.path.abspath(path)).is_relative_to(os.path.abspath(self.root))
        return is_seen_below or path.resolve().is_relative_to(self.root.resolve())

    def may_replace(self, file: Path, namesake: Path) -> bool:
        """Tell whether a file below this folder may be the one that once lay in another's place."""
        folders = (one.resolve().parent.name for one in (file, namesake))
        return file.name == namesake.name and not self.holds(file) and not are_of_one_series(*folders)

    @cached_property
    def video_files(self) -> list[Path]:
        """All video files but those on which tracks are drawn."""
        paths = (path for namesakes in self._by_stem.values() for path in namesakes)
        return [path for path in paths if is_video(path) and path.is_file() and not is_result(path)]

    @cached_property
    def is_of_videos(self) -> bool:
        """Whether the folder is itself no video of frames. One of videos may have their thumbnails."""
        if self.root is None:
            return False
        images = pictures_in(self.root)
        is_one_video = any(".ome." in image.name.lower() for image in images) or len(images) == 1
        if images and not is_one_video and all(map(_is_stack, images)):
            return True
        return not images or len(images) <= len(self.video_files)

    @cached_property
    def photographs(self) -> LabelledVideo | None:
        """The folder's images as stills, unless it has none, or has videos."""
        if self.root is None or not own_pictures_in(self.root) or any(videos_below(self.root)):
            return None
        return LabelledVideo(self.root, in_memory=Stills(self.root))

    def _named(self, name: str) -> list[Path]:
        """List all files of a name, whatever its capitals."""
        paths = self._by_stem.get(_plain(stem_of(name)), ())
        return [path for path in paths if _plain(path.name) == _plain(name) and path.is_file()]

    def _videos_like(self, video: StoredVideo) -> dict[Path, Likeness]:
        ending = PureWindowsPath(video.path).suffix.lower()
        likeness: dict[Path, Likeness] = {}
        for path in self._by_stem.get(_plain(video.name), ()):
            has_ending = path.suffix.lower() == ending
            if path.is_dir():
                is_candidate = not ending and _holds_frames(path)
            else:
                is_candidate = (is_video(path) or LabelledVideo(path).is_tiff) and not is_result(path)
            is_copy = is_candidate and video.num_bytes == path.stat().st_size
            is_other_file = has_ending and video.num_bytes is not None and not is_copy
            if is_candidate and not is_other_file:
                may_be_own, num_shared = self._compare_folders(video.path, path)
                likeness[path] = may_be_own or is_copy, is_copy, num_shared, has_ending, path.is_file()
        return likeness

    def _files_like(self, stored: str) -> dict[Path, Likeness]:
        name = PureWindowsPath(stored).name
        is_numbered = EXTRACTED_FRAME.fullmatch(stem_of(name))  # each video of a project has such images
        likeness: dict[Path, Likeness] = {}
        for path in self._named(name):
            may_be_own, num_shared = self._compare_folders(stored, path)
            is_extracted = is_numbered and LABELED_DATA in (*_folders_above(stored), *path.absolute().parts)
            if num_shared or not is_extracted:
                likeness[path] = may_be_own, num_shared
        return likeness

    def _compare_folders(self, stored: str, path: Path) -> tuple[bool, int]:
        """Tell whether the folders of two namesakes allow that they are one, and count those that end alike.

        Below the root, day1/top/video.mp4 is not day2/top/video.mp4.
        """
        depth = len(path.parts) - len((self.root or path).parts) - 1
        pairs = list(zip(_folders_above(stored), _folders_above(os.path.abspath(path)), strict=False))
        for num_shared, (one, other) in enumerate(pairs):
            if one != other:
                return num_shared >= depth or not are_of_one_series(one, other), num_shared
        return True, len(pairs)

    @cached_property
    def _by_stem(self) -> dict[str, list[Path]]:
        """The files by their names without ending, and the folders by their names."""
        by_stem = defaultdict(list)
        seen = set()
        for folder, folders, files in os.walk(self.root, followlinks=True) if self.root else ():
            if (place := os.path.realpath(folder)) in seen:  # a link leads back to it
                folders.clear()
                continue
            seen.add(place)
            folders[:] = _visible(folders)
            by_stem[_plain(os.path.basename(os.path.abspath(folder)))].append(Path(folder))
            for name in _visible(files):
                if os.path.exists(path := Path(folder, name)):
                    by_stem[_plain(path.stem)].append(path)
        return dict(by_stem)


def _matched(
    likeness: Mapping[Wanted, Mapping[Path, Likeness]], path_of: Callable[[Wanted], str]
) -> dict[Wanted, Match]:
    """Pair a file with what is wanted if each is more like the other than anything else is."""
    claims: dict[Path, dict[str, Likeness]] = defaultdict(dict)
    for wanted, files in likeness.items():
        for file, value in files.items():
            claims[file][path_of(wanted)] = value
    owners = {file: _best(claimants) for file, claimants in claims.items()}

    matches = {}
    for wanted, files in likeness.items():
        best = [file for file in _best(files) if path_of(wanted) in owners[file]]
        is_single = len({file.resolve() for file in best}) == 1
        is_certain = is_single and len(owners[best[0]]) == 1 and files[best[0]][0]
        matches[wanted] = Match(best[0]) if is_certain else Match(None, tuple(best))
    return matches


def _best(likeness: Mapping[Wanted, Likeness]) -> list[Wanted]:
    most = max(likeness.values(), default=())
    return [one for one, value in likeness.items() if value == most]


def _is_stack(image: Path) -> bool:
    with suppress(ValueError, OSError):
        return LabelledVideo(image).is_tiff and len(TiffPages(image, as_image=True)) > 1
    return False


def _holds_frames(folder: Path) -> bool:
    """Whether it has images, and not only those that DeepLabCut extracted from a video."""
    return any(not EXTRACTED_FRAME.fullmatch(image.stem) for image in pictures_in(folder))


def _folders_above(path: str) -> list[str]:
    return _plain(path).replace("\\", "/").split("/")[-2::-1]


def _plain(name: str) -> str:
    return normalize("NFC", name).casefold()


def _visible(names: Iterable[str]) -> list[str]:
    return sorted(name for name in names if not name.startswith("."))
