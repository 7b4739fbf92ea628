"""TAP-Vid's annotated videos: DAVIS, RGB-Stacking, Kinetics and RoboTAP, in their native resolution.

    <root>[/tapvid_davis]/tapvid_davis.pkl                   a dict of name -> video
    <root>[/tapvid_rgb_stacking]/tapvid_rgb_stacking.pkl     a list of videos
    <root>[/tapvid_kinetics]/0000_of_0010.pkl ...            a list or a dict each; frames are JPEG files
    <root>[/robotap]/robotap_split0.pkl ...                  a dict each

A video is a dict of video (T,H,W,3) uint8 or T JPEG files, points (N,T,2) and occluded (N,T). Points are
raster in [0, 1]: (1, 1) is the lower right corner, so that they are multiplied by (W, H) and nothing else.
The script that writes Kinetics' files subtracts half a pixel, which the official evaluation leaves so, as we
do. Occluded points have no position. The pickles hold gigabytes: they are memory-mapped, and only the
requested frames are read.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float64, UInt8
from torch import Tensor

from retracker.data.cache import DiskCache
from retracker.data.recordings import Recordings, labelled_clip
from retracker.data.safe_pickle import load_mapped, release_pages
from retracker.data.storage import Storage
from retracker.media.image import decode_frame
from retracker.types import VideoSample

FILES = {  # of each set: its usual folder, and the pattern of its file names
    "davis": ("tapvid_davis", r"tapvid_davis\.pkl"),
    "rgb_stacking": ("tapvid_rgb_stacking", r"tapvid_rgb_stacking\.pkl"),
    "kinetics": ("tapvid_kinetics", r"\d{4}_of_\d{4}\.pkl"),
    "robotap": ("robotap", r"robotap_split\d+\.pkl"),
}
RESIDENT_FRAMES = 32  # of a mapped file, before their pages are released


@dataclass(frozen=True)
class Video:
    """Where one video is stored."""

    file: str
    key: str | int
    num_frames: int


@dataclass(frozen=True)
class Annotated:
    """Some frames of a video, and their labels as the file has them."""

    video: UInt8[Tensor, "T 3 H W"]
    points: Float64[np.ndarray, "T N 2"]  # raster, in [0, 1] within the frame; where hidden, anything
    hidden: Bool[np.ndarray, "T N"]


class TapVid(Recordings):
    """The videos of one of the sets, in the order of its files. Raises ValueError if it has none.

    The constructor opens every file to count its videos.
    """

    def __init__(self, root: str, subset: str, cache: DiskCache | None = None) -> None:
        if subset not in FILES:
            raise ValueError(f"tapvid: expected as subset one of {', '.join(FILES)}, got {subset!r}")
        self.storage, self.subset = Storage(root, cache), subset
        folder, pattern = FILES[subset]
        for top in (f"{folder}/", ""):
            self.files = [top + name for name in self.storage.names(top) if re.fullmatch(pattern, name)]
            if self.files:
                break
        else:
            like = pattern.replace(r"\d{4}", "0000").replace(r"\d+", "0").replace("\\", "")
            raise ValueError(f"{root}: expected files like {like} in it, or in its folder {folder}")
        listings = [self.storage.load(file, partial(_list_videos, file=file)) for file in self.files]
        self.videos = [video for videos in listings for video in videos]

    def __len__(self) -> int:
        return len(self.videos)

    def num_frames(self, index: int) -> int:
        return self.videos[index].num_frames

    def title(self, index: int) -> str:
        """The name of a video, or its file and number if it has none."""
        video = self.videos[index]
        return video.key if isinstance(video.key, str) else f"{Path(video.file).stem}/{video.key:04d}"

    def where(self, index: int) -> str:
        """File and video, for messages."""
        video = self.videos[index]
        return f"{self.storage.where(video.file)}: video {video.key!r}"

    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        found, name = self.annotated(index, frames), f"tapvid/{self.subset}/{self.title(index)}"
        height, width = found.video.shape[-2:]
        tracks, visible = (
            torch.from_numpy(found.points * [width, height]).float(),
            torch.from_numpy(~found.hidden),
        )
        return labelled_clip(found.video, tracks, visible, located=visible, name=name)

    def annotated(
        self, index: int, frames: Sequence[int], fit: Callable[[np.ndarray], np.ndarray] | None = None
    ) -> Annotated:
        """The given frames, each resized by ``fit`` as soon as it is read, with their labels as stored."""
        video = self.videos[index]
        read = partial(_read_video, key=video.key, frames=list(frames), fit=fit)
        return self.storage.load(video.file, read)


def _list_videos(path: Path, file: str) -> list[Video]:
    videos = load_mapped(path)
    if not isinstance(videos, dict | list):
        raise ValueError(f"{path}: expected a dict or list of videos, got a {type(videos).__name__}")
    keys = list(videos) if isinstance(videos, dict) else range(len(videos))
    if not all(isinstance(key, str | int) for key in keys):
        raise ValueError(f"{path}: expected names of videos, got a {type(next(iter(keys))).__name__}")
    return [Video(file, key, len(_parts(path, videos, key)[0])) for key in keys]


def _read_video(path: Path, key: str | int, frames: list[int], fit: Callable | None) -> Annotated:
    stored, points, occluded = _parts(path, load_mapped(path), key)
    hidden = occluded[:, frames].T
    if not np.isin(hidden, (0, 1)).all():
        raise ValueError(f"{path}: video {key!r}: expected 0 or 1 in occluded")
    for number, t in enumerate(frames):
        frame = _decoded(stored[t], f"{path}: frame {t} of video {key!r}")
        shown = frame if fit is None else fit(frame)
        if number == 0:
            shape, video = frame.shape, np.empty((len(frames), 3, *shown.shape[:2]), np.uint8)
        if frame.shape != shape:
            raise ValueError(f"{path}: video {key!r} has frames of more than one size")
        cv2.split(shown, list(video[number]))  # a third of the time of numpy's copy
        if isinstance(stored, np.ndarray) and (number + 1) % RESIDENT_FRAMES == 0:
            release_pages(stored)
    points = points[:, frames].swapaxes(0, 1).astype(np.float64)
    return Annotated(video=torch.from_numpy(video), points=points, hidden=hidden.astype(bool))


def _decoded(frame: Any, where: str) -> UInt8[np.ndarray, "H W 3"]:
    if isinstance(frame, bytes | bytearray | memoryview):
        frame = decode_frame(bytes(frame), where)
    if not isinstance(frame, np.ndarray) or frame.dtype != np.uint8 or frame.shape[2:] != (3,):
        raise ValueError(f"{where}: expected uint8 of (height, width, 3), or a JPEG file")
    if not frame.size:
        raise ValueError(f"{where} has no pixel, its shape is {frame.shape}")
    return frame


def _parts(path: Path, videos: Any, key: str | int) -> tuple[Any, np.ndarray, np.ndarray]:
    """Frames, points and occlusion of a video, still memory-mapped."""
    try:
        video, points, occluded = (videos[key][name] for name in ("video", "points", "occluded"))
        lengths = {len(video), points.shape[1], occluded.shape[1]}
        numbers = points.dtype.kind in "fiu" and occluded.dtype.kind in "bfiu"
    except (AttributeError, IndexError, KeyError, TypeError) as error:
        raise ValueError(f"{path}: video {key!r} is no dict of video, points and occluded") from error
    if not len(video) or points.shape != (*occluded.shape, 2) or len(lengths) != 1 or not numbers:
        found = f"points {points.shape} of {points.dtype} and occluded {occluded.shape} of {occluded.dtype}"
        raise ValueError(f"{path}: video {key!r} has {len(video)} frames, but {found}")
    return video, points, occluded
