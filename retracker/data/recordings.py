"""Interfaces of data sets: ``Recordings`` for videos with tracks, ``Pairs`` for posed views with depth."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Float32, Float64, Int, UInt8
from torch import Tensor
from torch.utils.data import Dataset

from retracker.data.storage import Storage
from retracker.geometry.camera import relative_pose, resize_depth
from retracker.media.depth import MILLIMETRE, read_depth_h5, read_depth_png
from retracker.media.image import image_size, read_frame
from retracker.types import PairSample, Queries, VideoSample

FARTHEST = 1e5  # px: a position beyond this results from a division by a depth near 0
DEPTH_EDGE = 0.03  # depth is not interpolated between pixels that differ by more than this share


class NoUsablePoints(ValueError):
    """The files are valid, but this sample has no points to train on: draw another."""


class Recordings(Dataset[VideoSample], ABC):
    """A data set of videos with tracks; ``self[i]`` is the whole i-th recording with all its points.

    The constructor lists file names and reads nothing. Reading raises OSError or ValueError, naming the file,
    for one that is missing or broken, and NoUsablePoints where no point is ever visible.
    """

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def num_frames(self, index: int) -> int:
        """The number of frames of a recording."""

    @abstractmethod
    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        """The given frames of a recording, in that order, with every point that is visible in one of them."""

    def label_spans(self, index: int) -> Int[np.ndarray, "S 2"] | None:  # noqa: ARG002
        """If labels are sparse: each frame in which a point is visible, with the next that has a label of it.

        Clips of such a recording are laid across these spans. None if any run of frames will do. Raises
        NoUsablePoints if there is no span.
        """
        return None

    def scene(self, index: int) -> str:
        """Recordings of one scene share its probability of being drawn."""
        return str(index)

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < len(self):
            raise IndexError(f"recording {index} of a dataset of {len(self)}")
        return self.read(index, range(self.num_frames(index)))


def frames_across(span: Sequence[int], num_frames: int, stride: int) -> list[int]:
    """Evenly spaced frames that start at a span's first and include its last; they may pass the video's end.

    They are about ``stride`` apart, or as much further as the span needs.
    """
    first, last = span
    num_steps = max(1, min(round((last - first) / stride), num_frames - 1))
    return [int(first + round(step * (last - first) / num_steps)) for step in range(num_frames)]


def labelled_clip(
    video: UInt8[Tensor, "T 3 H W"],
    tracks: Float[Tensor, "T N 2"],
    visible: Bool[Tensor, "T N"],
    *,
    labelled: Bool[Tensor, "T N"] | None = None,
    located: Bool[Tensor, "T N"] | None = None,
    name: str,
) -> VideoSample:
    """A consistent sample from raw labels (raster px); each point is queried where it is first visible.

    Infinite or huge positions are set to 0 and not located. A point is visible only where it is located,
    labelled and inside the frame. Points that are never visible are dropped; raises NoUsablePoints if none
    remains, ValueError if the shapes do not agree.
    """
    if tracks.shape[:1] != video.shape[:1] or visible.shape != tracks.shape[:2]:
        found = f"tracks {tuple(tracks.shape)} and visibility {tuple(visible.shape)}"
        raise ValueError(f"{name}: {len(video)} frames, but {found}")
    labelled = torch.ones_like(visible) if labelled is None else labelled
    located = torch.ones_like(visible) if located is None else located
    located = located & (tracks.abs() < FARTHEST).all(-1)  # False for inf and nan
    tracks = torch.where(located[..., None], tracks, 0.0).float()
    labelled = labelled & (located | ~visible)  # "visible" without a position says nothing
    visible = visible & located & labelled & in_frame(tracks, video)
    ever = visible.any(0)
    if not ever.any():
        raise NoUsablePoints(f"{name}: no point is visible in any of these {len(video)} frames")
    tracks, visible = tracks[:, ever], visible[:, ever]
    first = earliest(visible)
    return VideoSample(
        video=video,
        queries=Queries(xy=positions_at(tracks, first), frame=first),
        tracks=tracks,
        visible=visible,
        labelled=labelled[:, ever],
        located=located[:, ever],
        name=name,
    )


def positions_at(tracks: Float[Tensor, "T N 2"], frame: Int[Tensor, " N"]) -> Float[Tensor, "N 2"]:
    """The position of each point in its ``frame``."""
    return tracks[frame, torch.arange(len(frame))]


def earliest(mask: Bool[Tensor, "T N"]) -> Int[Tensor, " N"]:
    """The first frame in which each point's mask is set (0 if it never is)."""
    return torch.from_numpy(mask.numpy().argmax(0))  # ten times as fast as torch's


def in_frame(xy: Float[Tensor, "*B 2"], video: UInt8[Tensor, "T 3 H W"]) -> Bool[Tensor, "*B"]:
    """Whether points lie inside the frames of a clip."""
    size = xy.new_tensor([video.shape[-1], video.shape[-2]])
    return ((xy >= 0) & (xy < size)).all(-1)


@dataclass(frozen=True, kw_only=True)
class PosedView:
    """One posed view, at the size it is used in."""

    image: UInt8[np.ndarray, "H W 3"]  # RGB
    depth: Float32[np.ndarray, "H W"]  # along the optical axis, in the unit of the pose; 0 where unknown
    intrinsics: Float64[Tensor, "3 3"]  # to raster px of ``image``
    pose: Float64[Tensor, "4 4"]  # world -> camera


class Pairs(Dataset[PairSample], ABC):
    """A data set of posed pairs; ``self[i]`` is the i-th, each view's long side resized to ``size`` px.

    Cameras are float64, for poses of large scenes; depth is float32. Reading raises OSError or ValueError,
    naming the file, for one that is missing or broken, and NoUsablePoints where a pose is not finite or no
    depth is known.
    """

    def __init__(self, size: int) -> None:
        if not isinstance(size, int) or size < 2:
            raise ValueError(f"size: expected a whole number of px, at least 2, got {size}")
        self.size = size

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def scene(self, index: int) -> str:
        """The scene that a pair shows: pairs are balanced by it, and those of two scenes have no match."""

    @abstractmethod
    def view(self, index: int, side: int) -> PosedView:
        """View 0 or view 1 of a pair."""

    @abstractmethod
    def name(self, index: int) -> str:
        """A name that identifies the pair."""

    def __getitem__(self, index: int) -> PairSample:
        if not 0 <= index < len(self):
            raise IndexError(f"pair {index} of a dataset of {len(self)}")
        view0, view1 = self.view(index, 0), self.view(index, 1)
        if not (view0.depth.any() and view1.depth.any()):
            raise NoUsablePoints(f"{self.name(index)}: no depth is known")
        return self._sample(view0, view1, self.name(index))

    def negative(self, index: int, other: int) -> PairSample:
        """View 0 of a pair with view 1 of a pair of another scene; without a relative pose or depth1."""
        if self.scene(index) == self.scene(other):
            raise ValueError(f"pairs {index} and {other} both show {self.scene(index)}")
        name = f"{self.name(index)}-not-{self.name(other)}"
        pair = self._sample(self.view(index, 0), self.view(other, 1), name)
        return replace(
            pair, depth1=torch.zeros_like(pair.depth1), pose_0to1=torch.eye(4, dtype=torch.float64)
        )

    def _sample(self, view0: PosedView, view1: PosedView, name: str) -> PairSample:
        if not (view0.pose.isfinite().all() and view1.pose.isfinite().all()):
            raise NoUsablePoints(f"{name}: a pose is not finite")

        def padded(values: np.ndarray) -> Tensor:
            """The values in the upper-left corner of a square of zeros."""
            frame = np.zeros((self.size, self.size, *values.shape[2:]), values.dtype)
            frame[: values.shape[0], : values.shape[1]] = values
            return torch.from_numpy(frame)

        return PairSample(
            image0=padded(view0.image).permute(2, 0, 1).contiguous(),
            image1=padded(view1.image).permute(2, 0, 1).contiguous(),
            size0=torch.tensor(view0.depth.shape),
            size1=torch.tensor(view1.depth.shape),
            depth0=padded(view0.depth),
            depth1=padded(view1.depth),
            intrinsics0=view0.intrinsics,
            intrinsics1=view1.intrinsics,
            pose_0to1=relative_pose(view0.pose, view1.pose),
            name=name,
        )


def read_size(storage: Storage, path: str) -> tuple[int, int]:
    """Height and width of an image as it is stored."""
    height, width = storage.array(path, lambda file: np.array(image_size(file), np.int64), "size").tolist()
    return height, width


def read_view(
    storage: Storage, image_path: str, depth_path: str, size: int
) -> tuple[UInt8[np.ndarray, "H W 3"], Float32[np.ndarray, "H W"]]:
    """An image and its depth map, with their long side resized to ``size``; the cache keeps that size."""

    def resized_image(file: Path) -> np.ndarray:
        image = read_frame(file)
        height, width = (max(1, round(side * (size / max(image.shape[:2])))) for side in image.shape[:2])
        method = cv2.INTER_AREA if width < image.shape[1] else cv2.INTER_CUBIC  # only AREA does not alias
        return cv2.resize(image, (width, height), interpolation=method)

    def resized_depth(file: Path) -> np.ndarray:
        return resize_depth(torch.from_numpy(read_depth(file)), height, width, DEPTH_EDGE).numpy()

    image = storage.array(image_path, resized_image, f"long side {size}")
    height, width = image.shape[:2]
    return image, storage.array(depth_path, resized_depth, f"depth {height} x {width}")


def read_depth(path: Path) -> Float32[np.ndarray, "H W"]:
    """Depth in the unit of the poses: .h5 as it is stored, .png from millimetres."""
    return read_depth_png(path, MILLIMETRE) if path.suffix == ".png" else read_depth_h5(path, "depth")


def subsample_pairs(pairs: np.ndarray, limit: int | None) -> np.ndarray:
    """At most ``limit`` evenly spaced rows of an index of pairs; None: all."""
    if limit is None or len(pairs) <= limit:
        return pairs
    return pairs[np.linspace(0, len(pairs) - 1, limit).astype(int)]
