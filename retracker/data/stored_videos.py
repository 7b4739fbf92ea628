"""The videos and images in a storage, with the frames and the pixels that ``retracker track`` sees."""

import shutil
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
from jaxtyping import UInt8

from retracker.data.storage import Storage
from retracker.media.folders import is_one_ome_video, is_picture
from retracker.media.image import read_image, to_rgb
from retracker.media.layout import interleaved
from retracker.media.listing import Folder, walk
from retracker.media.series import find_series
from retracker.media.sources import Frame, FrameArray, FrameSource, VideoFile, open_frames, read_still
from retracker.media.video import count_frames


def load_video[T](storage: Storage, path: str, read: Callable[[FrameSource], T]) -> T:
    """Call ``read`` on the frames of a file or a folder; they are valid only during the call."""
    folder = Folder(storage, path)
    if images := frame_paths(folder):
        return read(_StoredImages(storage, path, images))
    if storage.local or not folder.frames:
        return storage.load(path, lambda local: read(open_frames(local)))
    with TemporaryDirectory(prefix="retracker-") as copy:  # only the files themselves say which comes first
        for name in folder.frames:
            storage.load(folder.path_of(name), partial(shutil.copyfile, dst=Path(copy, name)))
        return read(open_frames(copy))


def length_of(source: FrameSource) -> int:
    """The number of frames, also of a video file without an index."""
    return count_frames(source.path) if isinstance(source, VideoFile) else source.declared() or 0


def frame_paths(folder: Folder) -> list[str]:
    """The images that are the frames of a folder, in order; none if its frames are stored otherwise."""
    names, local = folder.frames, folder.tree.local
    if not names or not is_picture(Path(names[0])):
        return []
    if local and is_one_ome_video(local / folder.path, names):
        return []
    return list(map(folder.path_of, _in_order(tuple(names), folder.tree.where(folder.path))))


@lru_cache(maxsize=256)  # a long video's names take longer to order than a clip takes to decode
def _in_order(names: tuple[str, ...], where: str) -> list[str]:
    return [path.name for path in find_series(list(map(Path, names)), where)]


class _StoredImages(FrameArray):
    """Image files of which only those that are read are fetched. The storage's cache keeps their pixels."""

    def __init__(self, storage: Storage, folder: str, paths: Sequence[str]) -> None:
        super().__init__(paths)
        self.where = storage.where(folder)
        self._storage, self._paths = storage, paths
        self._size: tuple[int, ...] | None = None

    def name(self, index: int) -> str:
        return self._storage.where(self._paths[index])

    def _stored(self, number: int) -> tuple[float | None, Any]:
        pixels = self._storage.array(self._paths[number], read_still, "still")
        self._size = self._size or pixels.shape[:2]
        if pixels.shape[:2] != self._size:
            expected = f"expected a frame of {self._size} (height, width) like the others"
            raise ValueError(f"{self.name(number)}: {expected}, got {pixels.shape[:2]}")
        return None, pixels

    def _rgb(self, frame: np.ndarray) -> Frame:
        return to_rgb(frame)


def find_pictures(storage: Storage) -> dict[str, bool]:
    """The path of each image and each video in a storage, and whether it is an image.

    The images in a folder are listed one by one, as numbered photographs cannot be told from frames.
    """
    is_image: dict[str, bool] = {}
    for folder in walk(storage):
        is_image |= dict.fromkeys(map(folder.path_of, folder.images), True)
        is_image |= dict.fromkeys(map(folder.path_of, folder.videos), False)
        if folder.is_video and folder.frames is not folder.images:  # a series of DICOM
            is_image[folder.path] = False
    return dict(sorted(is_image.items(), key=lambda item: item[0].split("/")))


def read_picture(storage: Storage, path: str) -> UInt8[np.ndarray, "H W 3"]:
    """An image as RGB, which the storage's cache keeps."""
    return storage.array(path, lambda file: interleaved(read_image(file)), "image")


def read_video_frame(storage: Storage, path: str, number: int) -> UInt8[np.ndarray, "H W 3"]:
    """A frame of a video as RGB, which the storage's cache keeps if the video is one file."""

    def read(source: FrameSource) -> np.ndarray:
        return interleaved(source.read([number])[0])

    if Folder(storage, path).frames:
        return load_video(storage, path, read)
    return storage.array(path, lambda file: read(open_frames(file)), f"rgb of frame {number}")
