"""Base of the data sets that store a folder of frames and a file of labels per recording."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Bool, Shaped, UInt8
from torch import Tensor

from retracker.data.recordings import Recordings, labelled_clip
from retracker.data.storage import Storage
from retracker.data.stored_videos import frame_paths, length_of, load_video
from retracker.media.listing import Folder
from retracker.types import VideoSample

ARCHIVES = (".tar.gz", ".tgz", ".tar", ".zip")
DEPTH = 4  # folders down to a recording: a split or version, a chunk, an archive's name, and its own
LISTINGS = 16  # in parallel: a network file system answers many as fast as one


@dataclass(frozen=True)
class Clip:
    """The paths of one recording, relative to the root."""

    folder: str
    images: str  # the folder of its frames, or a video file
    labels: str  # the file of its labels


@dataclass(frozen=True, kw_only=True)
class Stored:
    """Labels as stored, frames first; they may be memory-mapped."""

    tracks: np.ndarray  # T N 2, raster px, any float
    masks: dict[str, np.ndarray]  # T N each, of any numeric type


@dataclass(frozen=True, kw_only=True)
class Meaning:
    """Visibility, and where it and the position are known; None: everywhere."""

    visible: Bool[np.ndarray, "T N"]
    labelled: Bool[np.ndarray, "T N"] | None = None
    located: Bool[np.ndarray, "T N"] | None = None


class FrameFolders(Recordings, ABC):
    """Recordings with labels in a file each. Only the requested frames and their labels are read.

    Reading raises ValueError if labels and frames differ in number, or arrays in shape.
    """

    is_published = False  # if so, its frames are known to be upright and of 8 bits

    def __init__(self, name: str, storage: Storage, clips: list[Clip]) -> None:
        self.name, self.storage, self.clips = name, storage, clips

    @abstractmethod
    def stored(self, path: str) -> Stored:
        """The labels of all frames, from their file."""

    def meaning(self, masks: dict[str, np.ndarray]) -> Meaning:
        """Convert the stored masks of a window; by default they are named as the fields of ``Meaning``."""
        return Meaning(**{name: to_bool(mask) for name, mask in masks.items()})

    def __len__(self) -> int:
        return len(self.clips)

    def num_frames(self, index: int) -> int:
        return load_video(self.storage, self.clips[index].images, length_of)

    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        wanted, clip = list(frames), self.clips[index]
        images, stored = self.unread(index)
        masks = vars(self.meaning({name: mask[wanted] for name, mask in stored.masks.items()}))
        return labelled_clip(
            self._video(clip, images, wanted),
            torch.from_numpy(stored.tracks[wanted].astype(np.float32)),
            **{name: torch.from_numpy(mask) for name, mask in masks.items() if mask is not None},
            name=f"{self.name}/{clip.folder}",
        )

    def _video(self, clip: Clip, images: list[str], frames: list[int]) -> UInt8[Tensor, "T 3 H W"]:
        """Published images are decoded as their benchmarks do it, which is also twice as fast for JPEG."""
        if images and self.is_published:
            return self.storage.video([images[t] for t in frames])
        return load_video(self.storage, clip.images, lambda source: source.read(frames))

    def unread(self, index: int) -> tuple[list[str], Stored]:
        """The paths of a recording's frames (none of a video file), and its labels as they are stored."""
        clip = self.clips[index]
        images = frame_paths(Folder(self.storage, clip.images))
        stored, where = self.stored(clip.labels), self.storage.where(clip.labels)
        arrays, shape = {"tracks": stored.tracks} | stored.masks, stored.tracks.shape
        fits = shape[2:] == (2,) and {mask.shape for mask in stored.masks.values()} == {shape[:2]}
        if not fits or any(array.dtype.kind not in "biuf" for array in arrays.values()):
            found = ", ".join(f"{name} {array.shape} of {array.dtype}" for name, array in arrays.items())
            expected = "tracks of (frames, points, 2) and masks of (frames, points), all numbers"
            raise ValueError(f"{where}: expected {expected}, got {found}")
        num_frames = len(images) or self.num_frames(index)
        if shape[0] != num_frames:
            folder = self.storage.where(clip.images)
            raise ValueError(f"{where}: labels of {shape[0]} frames, but {folder} has {num_frames}")
        return images, stored


def find_clips(
    storage: Storage,
    top: str,
    as_clip: Callable[[str, tuple[str, ...]], Clip | None],
    expected: str,
    without: Collection[str] = (),
) -> list[Clip]:
    """The recordings in ``top`` and the folders below it: ``as_clip`` gets each folder and its listing.

    Folders with a name in ``without`` are not searched. Raises ValueError, naming what was ``expected``, if
    nothing is found.
    """
    clips, folders = [], [top]
    with ThreadPoolExecutor(LISTINGS) as pool:
        for _ in range(DEPTH + 1):
            below: list[str] = []
            for folder, entries in zip(folders, pool.map(storage.entries, folders), strict=True):
                clip = as_clip(folder, tuple(sorted([*entries.files, *entries.folders])))
                if clip is None:
                    below += [f"{folder}/{name}".lstrip("/") for name in entries.folders if name[0] != "."]
                else:
                    clips.append(clip)
            folders = [folder for folder in below if folder.rpartition("/")[2] not in without]
    if not clips:
        archives = [name for name in storage.names(top) if name.endswith(ARCHIVES)]
        also = f"; it has archives such as {archives[0]}: unpack them first" if archives else ""
        raise ValueError(f"{storage.where(top)}: expected {expected}, found none{also}")
    return sorted(clips, key=lambda clip: clip.folder)


def beside(images: str, *labels: str) -> Callable[[str, tuple[str, ...]], Clip | None]:
    """For ``find_clips``: matches a folder ``images`` next to the first existing file of ``labels``."""

    def as_clip(folder: str, names: tuple[str, ...]) -> Clip | None:
        found = [label for label in labels if label in names]
        if images not in names or not found:
            return None
        return Clip(folder, f"{folder}/{images}".lstrip("/"), f"{folder}/{found[0]}".lstrip("/"))

    return as_clip


def to_bool(mask: Shaped[np.ndarray, "T N"]) -> Bool[np.ndarray, "T N"]:
    """A boolean mask from one of any numeric type."""
    return mask > 0.5
