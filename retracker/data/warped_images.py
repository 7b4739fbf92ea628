"""Clips from single pictures, each warped along a smooth random path: labels are exact without depth."""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor
from torch.utils.data import Dataset

from retracker.data.augment import Transform, average_pool, pixel_grid
from retracker.data.cache import DiskCache
from retracker.data.datasets.frames import VIDEOS
from retracker.data.recordings import labelled_clip
from retracker.data.storage import Storage
from retracker.data.synthetic.textures import HELD_OUT, TEXTURES, photograph
from retracker.geometry.homography import PlaneWarp, affine, thin_plate_moves, thin_plate_spline, turned
from retracker.media.image import as_video, read_frame
from retracker.media.video import count_frames, read_frames
from retracker.types import DenseFlow, VideoSample

Frames = slice | Int[Tensor, " F"]
CONTROLS = 4  # points of the spline along each side of the frame
REACH = 0.5  # of the frame's side: positions are solved for up to here beyond it
SLOPE_GRID = 33  # points per side at which the spline's gradient is checked
MAX_SLOPE = 0.5  # the spline's gradient; below 1 nothing folds
CANDIDATES = 4  # times as many points are drawn, since the picture does not fill every frame
OUTSIDE = -1e4  # px: where nothing of the picture is
IMAGES = (".png", ".jpg", ".jpeg", ".webp", ".bmp", ".tif", ".tiff", ".ppm", ".pgm")
MAX_FRAME = 200  # frames into a video: all before the one that is used must be decoded
WARPS = 2  # part of the seed: keeps these random numbers apart from the stream's


class PictureSet(ABC):
    """Numbered pictures. Reading one raises OSError or ValueError, naming the file, if it is broken."""

    names: Sequence[str]

    def __len__(self) -> int:
        return len(self.names)

    def name(self, index: int) -> str:
        return self.names[index]

    @abstractmethod
    def read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        """The picture in RGB."""


class Photographs(PictureSet):
    """The photographs of scikit-image: those ``held_out`` for matching benchmarks, or the others."""

    def __init__(self, *, held_out: bool) -> None:
        self.names = [f"scikit-image/{file}" for file in (HELD_OUT if held_out else TEXTURES)]

    def read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        picture = photograph(PurePosixPath(self.names[index]).name).permute(1, 2, 0).numpy()
        return np.rint(picture * 255).astype(np.uint8)


class PictureFolder(PictureSet):
    """Every image below ``root``. Raises ValueError if there is none."""

    def __init__(self, root: str, cache: DiskCache | None = None) -> None:
        self.storage = Storage(root, cache)
        self.names = [file for file in find_pictures(self.storage) if file.lower().endswith(IMAGES)]
        if not self.names:
            raise ValueError(f"{root}: has no image ({' '.join(IMAGES)})")

    def read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        return self.storage.array(self.names[index], read_frame, "rgb")


def find_pictures(storage: Storage, folder: str = "") -> Iterator[str]:
    """Every image and video below ``folder``."""
    for name in storage.names(folder):
        path = f"{folder}/{name}".lstrip("/")
        if name.startswith("."):
            continue
        if name.lower().endswith(IMAGES + VIDEOS):
            yield path
        elif not PurePosixPath(name).suffix or storage.names(path):
            yield from find_pictures(storage, path)


@dataclass(frozen=True, kw_only=True)
class Warping:
    """How far a picture is warped at most: each frame of a pair, or a longer clip from first to last."""

    zoom: float | int  # a frame shows between the whole of the picture's shorter side and 1 / zoom of it
    turn: float | int  # degrees
    scale: float | int  # by a factor of 1 + scale
    stretch: float | int  # of one side against the other, by a factor of 1 + stretch
    shift: float | int  # of the frame's side
    tilt: float | int  # perspective: how much smaller the border is than the middle, at most 0.3
    bend: float | int  # of the frame's side: how far the control points of a thin-plate spline are moved

    def __post_init__(self) -> None:
        if self.zoom < 1 or not 0 <= self.tilt <= 0.3:
            raise ValueError(
                f"warping: expected zoom >= 1 and tilt from 0 to 0.3, got {self.zoom} and {self.tilt}"
            )


@dataclass(eq=False)
class WarpedImages(Dataset[VideoSample]):
    """``length`` clips of square frames, the n-th a pure function of the seed, n and the files' names.

        <root>/**/*.jpg  *.png ...  *.mp4 ...     (of a video, one frame is used)

    The two frames of a pair are each warped on their own; a longer clip starts with the picture as it is.
    ``looks`` may change colours. Raises ValueError if there is no picture under ``root``; reading raises
    OSError or ValueError, naming the file, and NoUsablePoints where no point is ever visible.
    """

    root: str
    length: int
    num_frames: int
    num_points: int
    size: int
    seed: int
    warping: Warping
    looks: Transform
    dense_flow: bool
    cache: DiskCache | None = None

    def __post_init__(self) -> None:
        if min(self.length, self.num_frames - 1, self.num_points, self.size) < 1:
            raise ValueError(
                "warped images need a length, num_points and size of at least 1 and 2 frames, "
                f"got {self.length}, {self.num_points}, {self.size} and {self.num_frames}"
            )
        self.storage = Storage(self.root, self.cache)
        self.files = list(find_pictures(self.storage))
        if not self.files:
            raise ValueError(
                f"{self.root}: has no image ({' '.join(IMAGES)}) and no video ({' '.join(VIDEOS)})"
            )

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < self.length:
            raise IndexError(f"clip {index} of {self.length} clips of warped images")
        rng = np.random.default_rng((self.seed, index, 0, WARPS))
        path = self.files[rng.integers(len(self.files))]
        if path.lower().endswith(IMAGES):
            picture = self.storage.array(path, read_frame, "rgb")
        else:
            frame = int(rng.integers(min(MAX_FRAME, self.storage.load(path, count_frames))))

            def decode(file: Path) -> np.ndarray:
                return read_frames(file, [frame])[0].permute(1, 2, 0).contiguous().numpy()

            picture = self.storage.array(path, decode, f"rgb of frame {frame}")
        warped = sample_warp(picture, self.num_frames, self.warping, rng)
        tracks, located = warped.sample_tracks(self.num_points, rng)
        video, name = warped.render(self.size), f"warped_images/{path}#{index}"
        sample = labelled_clip(video, tracks * self.size, located, located=located, name=name)
        return self.looks(replace(sample, flow=warped.flow(self.size) if self.dense_flow else None), rng)


@dataclass(frozen=True)
class WarpedPicture:
    """A picture as T square frames show it. Positions run from 0 to 1 in a frame, in px in the picture."""

    picture: UInt8[np.ndarray, "H W 3"]
    warp: PlaneWarp  # from each frame to the picture

    def to_picture(
        self, frames: Frames, xy: Float[Tensor, "*#F N 2"]
    ) -> tuple[Float[Tensor, "F N 2"], Bool[Tensor, "F N"]]:
        """Where points of some frames lie in the picture, and whether they do."""
        source, ahead = self._select(frames).source(xy)
        return source, ahead & ((source >= 0) & (source < source.new_tensor(self.picture.shape[1::-1]))).all(
            -1
        )

    def to_frames(
        self, frames: Frames, source: Float[Tensor, "*#F N 2"]
    ) -> tuple[Float[Tensor, "F N 2"], Bool[Tensor, "F N"]]:
        """Where points of the picture lie in some frames, and whether that is known: not far outside."""
        xy, found = self._select(frames).find(source)
        return xy, found & ((xy > -REACH) & (xy < 1 + REACH)).all(-1)

    def sample_tracks(
        self, num_points: int, rng: np.random.Generator
    ) -> tuple[Float[Tensor, "T N 2"], Bool[Tensor, "T N"]]:
        """Tracks of random points of random frames, and where their positions are known."""
        num = CANDIDATES * num_points
        frames = torch.from_numpy(rng.integers(len(self.warp.homography), size=num))
        source, inside = self.to_picture(frames, torch.from_numpy(rng.uniform(0, 1, (num, 1, 2))))
        return self.to_frames(slice(None), source[inside][:num_points])

    def render(self, size: int) -> UInt8[Tensor, "T 3 size size"]:
        """The frames, each resampled once; beyond the picture they are black."""
        # Single precision is enough here (1e-3 px), and twice as fast.
        source, ahead = self.warp.map(Tensor.float).source((pixel_grid(size, size).double() / size).float())
        cell = max(1, round(float(source[0].diff(dim=0)[: size - 1].norm(dim=-1).median())))
        smaller = average_pool(self.picture, cell, cell)
        maps = torch.where(ahead[..., None], source / cell - 0.5, OUTSIDE).reshape(-1, size, size, 2).numpy()
        return as_video([cv2.remap(smaller, positions, None, cv2.INTER_LINEAR) for positions in maps])

    def flow(self, size: int) -> DenseFlow:
        """The flow of every pixel of frame 0 that shows the picture; one that leaves a frame is absent."""
        start = pixel_grid(size, size).double() / size
        source, in_picture = self.to_picture(slice(0, 1), start)
        xy, found = self.to_frames(slice(1, None), source)
        xy, known = torch.cat([start[None], xy]), torch.cat([in_picture, found & in_picture])  # T P
        valid = known & ((xy >= 0) & (xy < 1)).all(-1)
        displacement = (torch.where(valid[..., None], xy - start, 0.0) * size).float()
        return DenseFlow(
            displacement=displacement.reshape(-1, size, size, 2),
            valid=valid.reshape(-1, size, size),
            absent=(known & ~valid).reshape(-1, size, size),
        )

    def _select(self, frames: Frames) -> PlaneWarp:
        return replace(self.warp, spline=self.warp.spline[frames], homography=self.warp.homography[frames])


def sample_warp(
    picture: UInt8[np.ndarray, "H W 3"], num_frames: int, warping: Warping, rng: np.random.Generator
) -> WarpedPicture:
    """A picture under a random homography and thin-plate spline in each frame."""
    size = torch.tensor(picture.shape[1::-1], dtype=torch.float64)
    side = size.min() / warping.zoom ** rng.uniform(0, 1)  # what a frame shows when nothing is warped
    centre = size / 2 + (size - side) / 2 * torch.from_numpy(rng.uniform(-1, 1, 2))
    steps = torch.linspace(0, 1, CONTROLS, dtype=torch.float64)
    centres = torch.cartesian_prod(steps, steps)
    bends = path(num_frames, 2 * len(centres), rng).unflatten(1, (-1, 2)) * warping.bend
    spline = thin_plate_spline(centres, bends)
    # Weaker where its gradient could reach 1, at which the picture would fold over.
    steps = torch.linspace(-REACH, 1 + REACH, SLOPE_GRID, dtype=torch.float64)
    _, slope = thin_plate_moves(torch.cartesian_prod(steps, steps), centres, spline)  # T P 2 2
    spline = spline * (MAX_SLOPE / slope.flatten(2).norm(dim=-1).max()).clamp(max=1)
    placed = affine(torch.eye(2, dtype=torch.float64) * side, torch.zeros(2, dtype=torch.float64), centre)
    homography = placed @ homographies(path(num_frames, 7, rng), warping)
    return WarpedPicture(picture, PlaneWarp(centres=centres, spline=spline, homography=homography))


def path(num_frames: int, num: int, rng: np.random.Generator) -> Float[Tensor, "T num"]:
    """Amounts from -1 to 1: independent ones for a pair, else a parabola from 0 through two drawn values."""
    drawn = rng.uniform(-1, 1, (2, num))
    if num_frames == 2:
        return torch.from_numpy(drawn)
    time = np.linspace(0, 1, num_frames)[:, None]
    return torch.from_numpy(4 * time * (1 - time) * drawn[0] + time * (2 * time - 1) * drawn[1])


def homographies(amounts: Float[Tensor, "T 7"], warping: Warping) -> Float[Tensor, "T 3 3"]:
    """Rotation, scale, stretch, shift (2) and tilt (2) about a frame's middle, which is (0, 0) afterwards."""
    turn, scale, stretch, *_ = amounts.unbind(-1)
    scale, stretch = scale * np.log1p(warping.scale), stretch * np.log1p(warping.stretch) / 2
    factors = torch.stack([scale + stretch, scale - stretch], -1).exp()
    linear = turned(turn * np.deg2rad(warping.turn), factors)
    half = torch.full((2,), 0.5, dtype=torch.float64)
    middle = affine(torch.eye(2, dtype=torch.float64), half, torch.zeros_like(half))
    tilted = torch.eye(3, dtype=torch.float64).repeat(len(amounts), 1, 1)
    tilted[:, 2, :2] = amounts[:, 5:] * warping.tilt
    return affine(linear, torch.zeros_like(half), amounts[:, 3:5] * warping.shift) @ tilted @ middle
