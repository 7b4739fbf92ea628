"""The candidates for a label's video or image below a folder to which it was moved."""

import os
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from pathlib import Path, PureWindowsPath

from retracker.media.files import folded
from retracker.media.folders import is_result, is_video, own_pictures_in, pictures_in
from retracker.media.image import TiffPages
from retracker.media.labels.formats.deeplabcut import LABELED_DATA
from retracker.media.labels.pairings import folded_parts
from retracker.media.labels.records import EXTRACTED_FRAME, LabelledVideo, folder_of, stem_of
from retracker.media.stills import Stills
from retracker.media.tracked_images import checksum_of


class SearchedFolder:
    """A folder with its subfolders, which are listed once. None stands for a folder without files."""

    def __init__(self, root: Path | None) -> None:
        self.root = root
        # For each name that was asked for:
        self._by_checksum: dict[str, dict[str, Path]] = {}
        self._videos: dict[str, list[LabelledVideo]] = {}

    def videos(self, name: str) -> list[LabelledVideo]:
        """List the videos of a name, whatever their endings. A folder of frames is a video, too."""
        if name not in self._videos:
            paths = self._by_stem.get(folded(name), ())
            self._videos[name] = [LabelledVideo(path) for path in paths if _is_recording(path)]
        return self._videos[name]

    def files(self, stored: str) -> list[LabelledVideo]:
        """List the images or packages that may have had a path on another machine."""
        files = self._named(PureWindowsPath(stored).name)
        if EXTRACTED_FRAME.fullmatch(stem_of(stored)):  # each video of a project has images of these names
            folder = folded(folder_of(stored))
            is_of_project = LABELED_DATA in folded_parts(stored)
            files = [
                file
                for file in files
                if folded(file.parent.name) == folder or not (is_of_project or LABELED_DATA in file.parts)
            ]
        return list(map(LabelledVideo, files))

    def image(self, name: str, checksum: str) -> Path | None:
        """Find an image by its name and its contents."""
        if name not in self._by_checksum:
            self._by_checksum[name] = {checksum_of(file): file for file in reversed(self._named(name))}
        return self._by_checksum[name].get(checksum)

    def holds(self, video: LabelledVideo) -> bool:
        """Tell whether a file lies below this folder, with or without following links."""
        if self.root is None or video.path is None:
            return False
        is_seen_below = Path(os.path.abspath(video.path)).is_relative_to(os.path.abspath(self.root))
        return is_seen_below or video.path.resolve().is_relative_to(self.root.resolve())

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
        if self.root is None or not own_pictures_in(self.root) or self.video_files:
            return None
        return LabelledVideo(self.root, in_memory=Stills(self.root))

    def _named(self, name: str) -> list[Path]:
        """List all files of a name, whatever its capitals."""
        paths = self._by_stem.get(folded(stem_of(name)), ())
        return [path for path in paths if folded(path.name) == folded(name) and path.is_file()]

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
            by_stem[folded(os.path.basename(os.path.abspath(folder)))].append(Path(folder))
            for name in _visible(files):
                if os.path.exists(path := Path(folder, name)):
                    by_stem[folded(path.stem)].append(path)
        return dict(by_stem)


def _is_stack(image: Path) -> bool:
    with suppress(ValueError, OSError):
        return LabelledVideo(image).is_tiff and len(TiffPages(image, as_image=True)) > 1
    return False


def _is_recording(path: Path) -> bool:
    """Tell a video, or a folder of frames, from our drawings and from the frames that DeepLabCut extracts."""
    if path.is_dir():
        return any(not EXTRACTED_FRAME.fullmatch(image.stem) for image in pictures_in(path))
    return (is_video(path) or LabelledVideo(path).is_tiff) and not is_result(path)


def _visible(names: Iterable[str]) -> list[str]:
    return sorted(name for name in names if not name.startswith("."))
