"""Clips made by warping a single image along a smooth random path, which gives exact labels without depth."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor
from torch.utils.data import Dataset

from retracker.data.augment import Transform, average_pool, pixel_grid
from retracker.data.cache import DiskCache
from retracker.data.recordings import labelled_clip
from retracker.data.storage import Storage
from retracker.data.stored_videos import find_pictures, length_of, load_video, read_picture, read_video_frame
from retracker.data.synthetic.textures import HELD_OUT, TEXTURES, photograph
from retracker.geometry.homography import PlaneWarp, affine, thin_plate_moves, thin_plate_spline, turned
from retracker.media.image import as_video
from retracker.types import DenseFlow, VideoSample

Frames = slice | Int[Tensor, " F"]

MAX_FRAME = 200  # only a video's first frames are used, since all before the chosen one must be decoded
WARPS = 2  # part of the seed, which keeps these random numbers independent of the data stream's
CANDIDATES = 4  # points drawn for each one that is needed, since the image does not fill every frame
OUTSIDE = -1e4  # a pixel coordinate far outside any image

# The thin-plate spline.
CONTROLS = 4  # control points per side of the frame
REACH = 0.5  # positions are solved for up to this far outside the frame, relative to its side
SLOPE_GRID = 33  # points per side at which the spline's gradient is checked
MAX_SLOPE = 0.5  # limit on that gradient; the image cannot fold while it is below 1


class PictureSet(ABC):
    """An indexed set of images. Reading a damaged one raises OSError or ValueError with its file's name."""

    names: Sequence[str]

    def __len__(self) -> int:
        return len(self.names)

    def name(self, index: int) -> str:
        return self.names[index]

    @abstractmethod
    def read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        """Read an image as RGB."""


class Photographs(PictureSet):
    """The photographs of scikit-image: either those ``held_out`` for matching benchmarks, or the others."""

    def __init__(self, *, held_out: bool) -> None:
        self.names = [f"scikit-image/{file}" for file in (HELD_OUT if held_out else TEXTURES)]

    def read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        picture = photograph(PurePosixPath(self.names[index]).name).permute(1, 2, 0).numpy()
        return np.rint(picture * 255).astype(np.uint8)


class PictureFolder(PictureSet):
    """Every image below ``root``. Raises ValueError if there is none."""

    def __init__(self, root: str, cache: DiskCache | None = None) -> None:
        self.storage = Storage(root, cache)
        self.names = [path for path, is_image in find_pictures(self.storage).items() if is_image]
        if not self.names:
            raise ValueError(f"{root}: has no image")

    def read(self, index: int) -> UInt8[np.ndarray, "H W 3"]:
        return read_picture(self.storage, self.names[index])


@dataclass(frozen=True, kw_only=True)
class Warping:
    """The limits of the random warp, for each frame of a pair or over the whole of a longer clip."""

    zoom: float | int  # a frame shows between 1 / zoom and all of the image's shorter side
    turn: float | int  # rotation in degrees
    scale: float | int  # scaling by a factor of up to 1 + scale
    stretch: float | int  # change of the aspect ratio by a factor of up to 1 + stretch
    shift: float | int  # translation, relative to the frame's side
    tilt: float | int  # perspective: how much smaller the border appears than the centre; at most 0.3
    bend: float | int  # displacement of a thin-plate spline's control points, relative to the frame's side

    def __post_init__(self) -> None:
        if self.zoom < 1 or not 0 <= self.tilt <= 0.3:
            raise ValueError(
                f"warping: expected zoom >= 1 and tilt from 0 to 0.3, got {self.zoom} and {self.tilt}"
            )


@dataclass(eq=False)
class WarpedImages(Dataset[VideoSample]):
    """A dataset of ``length`` square clips, each determined by the seed, its index and the file names.

        <root>/**/*.jpg  *.png ...  *.mp4 ...     (one frame of each video is used)

    The two frames of a pair are warped independently; a longer clip starts with the unwarped image. ``looks``
    is a photometric augmentation. Raises ValueError if there is no image below ``root``. Reading a clip
    raises OSError or ValueError for a damaged file, and NoUsablePoints if no point is ever visible.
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
        self._is_image = find_pictures(self.storage)
        self.files = list(self._is_image)
        if not self.files:
            raise ValueError(f"{self.root}: has no image and no video")

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < self.length:
            raise IndexError(f"clip {index} of {self.length} clips of warped images")
        rng = np.random.default_rng((self.seed, index, 0, WARPS))
        path = self.files[rng.integers(len(self.files))]
        warped = sample_warp(self._read(path, rng), self.num_frames, self.warping, rng)
        tracks, located = warped.sample_tracks(self.num_points, rng)
        video = warped.render(self.size)
        name = f"warped_images/{path}#{index}"
        sample = labelled_clip(video, tracks * self.size, located, located=located, name=name)
        flow = warped.flow(self.size) if self.dense_flow else None
        return self.looks(replace(sample, flow=flow), rng)

    def _read(self, path: str, rng: np.random.Generator) -> UInt8[np.ndarray, "H W 3"]:
        """Read an image, or a random frame of a video."""
        if self._is_image[path]:
            return read_picture(self.storage, path)
        frame = int(rng.integers(min(MAX_FRAME, load_video(self.storage, path, length_of))))
        return read_video_frame(self.storage, path, frame)


@dataclass(frozen=True)
class WarpedPicture:
    """An image seen in T square frames. Positions are from 0 to 1 in a frame, and in pixels in the image."""

    picture: UInt8[np.ndarray, "H W 3"]
    warp: PlaneWarp  # from each frame to the image

    def to_picture(
        self, frames: Frames, xy: Float[Tensor, "*#F N 2"]
    ) -> tuple[Float[Tensor, "F N 2"], Bool[Tensor, "F N"]]:
        """Map points of some frames to the image, and say which of them lie inside it."""
        source, in_front = self._select(frames).source(xy)
        height, width = self.picture.shape[:2]
        inside = ((source >= 0) & (source < source.new_tensor([width, height]))).all(-1)
        return source, in_front & inside

    def to_frames(
        self, frames: Frames, source: Float[Tensor, "*#F N 2"]
    ) -> tuple[Float[Tensor, "F N 2"], Bool[Tensor, "F N"]]:
        """Map points of the image to some frames, and say which could be located: not those far outside."""
        xy, solved = self._select(frames).find(source)
        return xy, solved & ((xy > -REACH) & (xy < 1 + REACH)).all(-1)

    def sample_tracks(
        self, num_points: int, rng: np.random.Generator
    ) -> tuple[Float[Tensor, "T N 2"], Bool[Tensor, "T N"]]:
        """Draw random points in random frames, and return their tracks and where those are known."""
        num_candidates = CANDIDATES * num_points
        frames = torch.from_numpy(rng.integers(len(self.warp.homography), size=num_candidates))
        xy = torch.from_numpy(rng.uniform(0, 1, (num_candidates, 1, 2)))
        source, inside = self.to_picture(frames, xy)
        return self.to_frames(slice(None), source[inside][:num_points])

    def render(self, size: int) -> UInt8[Tensor, "T 3 size size"]:
        """Render the frames, each with a single resampling. They are black outside the image."""
        grid = pixel_grid(size, size).double() / size
        # Single precision is accurate to about 0.001 pixels here, and twice as fast.
        source, in_front = self.warp.map(Tensor.float).source(grid.float())

        # Against aliasing, first pool the image by the distance between neighbouring samples.
        spacing = source[0].diff(dim=0)[: size - 1].norm(dim=-1).median()
        cell = max(1, round(float(spacing)))
        pooled = average_pool(self.picture, cell, cell)
        indices = torch.where(in_front[..., None], source / cell - 0.5, OUTSIDE)
        maps = indices.reshape(-1, size, size, 2).numpy()
        return as_video([cv2.remap(pooled, positions, None, cv2.INTER_LINEAR) for positions in maps])

    def flow(self, size: int) -> DenseFlow:
        """The flow of each pixel of frame 0 that shows the image. One that leaves the frame is ``absent``."""
        start = pixel_grid(size, size).double() / size
        source, in_picture = self.to_picture(slice(0, 1), start)
        later_xy, located = self.to_frames(slice(1, None), source)
        xy = torch.cat([start[None], later_xy])  # T P 2
        known = torch.cat([in_picture, located & in_picture])  # T P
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
    """Draw a random homography and thin-plate spline for each frame of a clip made from an image."""
    # The square of the image that an unwarped frame shows.
    extent = torch.tensor(picture.shape[1::-1], dtype=torch.float64)
    side = extent.min() / warping.zoom ** rng.uniform(0, 1)
    centre = extent / 2 + (extent - side) / 2 * torch.from_numpy(rng.uniform(-1, 1, 2))
    to_image = affine(torch.eye(2, dtype=torch.float64) * side, torch.zeros(2, dtype=torch.float64), centre)

    control_axis = torch.linspace(0, 1, CONTROLS, dtype=torch.float64)
    controls = torch.cartesian_prod(control_axis, control_axis)
    bends = path(num_frames, 2 * len(controls), rng).unflatten(1, (-1, 2)) * warping.bend
    spline = thin_plate_spline(controls, bends)

    # Weaken the spline if its gradient comes close to 1, at which the image would fold over.
    probe_axis = torch.linspace(-REACH, 1 + REACH, SLOPE_GRID, dtype=torch.float64)
    _, slope = thin_plate_moves(torch.cartesian_prod(probe_axis, probe_axis), controls, spline)  # T P 2 2
    steepest = slope.flatten(2).norm(dim=-1).max()
    spline = spline * (MAX_SLOPE / steepest).clamp(max=1)

    homography = to_image @ homographies(path(num_frames, 7, rng), warping)
    return WarpedPicture(picture, PlaneWarp(centres=controls, spline=spline, homography=homography))


def path(num_frames: int, num: int, rng: np.random.Generator) -> Float[Tensor, "T num"]:
    """Draw ``num`` amounts of warping for each frame, from about -1 to 1.

    The two frames of a pair are independent. In a longer clip, each amount follows a parabola that starts at
    0 and passes through random values in the middle and at the end.
    """
    values = rng.uniform(-1, 1, (2, num))
    if num_frames == 2:
        return torch.from_numpy(values)
    middle, end = values
    time = np.linspace(0, 1, num_frames)[:, None]
    return torch.from_numpy(4 * time * (1 - time) * middle + time * (2 * time - 1) * end)


def homographies(amounts: Float[Tensor, "T 7"], warping: Warping) -> Float[Tensor, "T 3 3"]:
    """Compose homographies from amounts of rotation, scale, stretch, shift (x, y) and tilt (x, y).

    They act around the centre of a frame, and return coordinates whose origin is that centre.
    """
    angle = amounts[:, 0] * np.deg2rad(warping.turn)
    log_scale = amounts[:, 1] * np.log1p(warping.scale)
    log_stretch = amounts[:, 2] * np.log1p(warping.stretch) / 2
    shift = amounts[:, 3:5] * warping.shift
    tilt = amounts[:, 5:] * warping.tilt

    origin = torch.zeros(2, dtype=torch.float64)
    centring = affine(torch.eye(2, dtype=torch.float64), origin + 0.5, origin)
    perspective = torch.eye(3, dtype=torch.float64).repeat(len(amounts), 1, 1)
    perspective[:, 2, :2] = tilt
    factors = torch.stack([log_scale + log_stretch, log_scale - log_stretch], -1).exp()
    return affine(turned(angle, factors), origin, shift) @ perspective @ centring
