"""FlyingThings3D, with the trajectories of FlyingThings++ (PIPs) or with tracks chained from its flow.

    <root>/frames_cleanpass_webp/TRAIN/A/0000/left/0006.webp ... 0015.webp   (or frames_cleanpass/... .png)
    <root>/trajs_ad/TRAIN/A/0000/left/trajs_at_0.npz                         FlyingThings++
    <root>/optical_flow/TRAIN/A/0000/into_future/left/OpticalFlowIntoFuture_0006_L.pfm
    <root>/optical_flow/TRAIN/A/0000/into_past/left/OpticalFlowIntoPast_0006_L.pfm
    <root>/object_index/TRAIN/A/0000/left/0006.pfm

Pixel indices become raster pixels (+ 0.5); flow is a difference and stays as it is.
"""

import re
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath

import numpy as np
import torch
from jaxtyping import Bool, Float16, Float32, Int, Int32

from retracker.data import safe_pickle
from retracker.data.cache import DiskCache
from retracker.data.recordings import NoUsablePoints, Recordings, labelled_clip
from retracker.data.storage import Storage
from retracker.media.depth import read_pfm
from retracker.types import VideoSample

FRAMES = ("frames_cleanpass_webp", "frames_cleanpass")  # the first that exists
FRAME = re.compile(r"\d+\.(webp|png)")
TRAJECTORY = re.compile(r"trajs_at_(\d+)\.npz")
TRAJECTORY_FRAMES = 8
VISIBLE_ERROR = 0.5  # px of forward-backward error up to which a point is visible in both frames
OCCLUDED_ERROR = 1.0  # px from which it is occluded; in between it is unlabelled
MAX_FLOW = 1000.0  # px: where a renderer divided by a depth near 0
SMOOTH = 1.0  # px: flows of the four pixels around a point that differ by more are of two motions


class Sequences(Recordings):
    """What both readers share; a clip is a folder such as ``TRAIN/A/0000/left``."""

    clips: list[str]

    def __init__(self, root: str, cache: DiskCache | None) -> None:
        self.storage = Storage(root, cache)
        found = [name for name in FRAMES if self.storage.exists(name)]
        if not found:
            raise ValueError(f"{self.storage.where('')}: has neither {' nor '.join(FRAMES)}")
        self.images = found[0]

    def __len__(self) -> int:
        return len(self.clips)

    def scene(self, index: int) -> str:
        """The sequence, whichever side."""
        return str(PurePosixPath(self.clips[index]).parent)

    def sequences(self, folder: str, split: str) -> list[str]:
        parts = [f"{split}/{part}" for part in self.storage.names(f"{folder}/{split}")]
        return [f"{part}/{name}" for part in parts for name in self.storage.names(f"{folder}/{part}")]

    def frame_paths(self, index: int) -> list[str]:
        folder = f"{self.images}/{self.clips[index]}"
        return [f"{folder}/{name}" for name in self.storage.names(folder) if FRAME.fullmatch(name)]


class FlyingThings(Sequences):
    """FlyingThings++: 8 frames from one of three starts, with every point that is visible in all of them.

    ``trajs`` (8,N,2) are pixel indices in float16. They are exact in the first frame (whole numbers); after
    it rounding moves a coordinate by up to 0.06 px below 256, 0.13 px below 512, and 0.25 px beyond, and
    upstream followed the flow of the nearest pixel, not of the point. Upstream wrote None where it found
    fewer than 256 points: reading such a one raises NoUsablePoints. ``occluders_al`` is not used.
    """

    def __init__(self, root: str, split: str, sides: Sequence[str], cache: DiskCache | None = None) -> None:
        super().__init__(root, cache)
        files = [
            (f"{sequence}/{side}", int(match[1]))
            for sequence in self.sequences("trajs_ad", split)
            for side in sides
            for name in self.storage.names(f"trajs_ad/{sequence}/{side}")
            if (match := TRAJECTORY.fullmatch(name))
        ]
        if not files:
            expected = f"trajs_ad/{split}/<A>/<0000>/<{'|'.join(sides)}>/trajs_at_<0>.npz"
            raise ValueError(f"{root}: has no {expected}")
        self.clips, self.starts = map(list, zip(*files, strict=True))

    def num_frames(self, index: int) -> int:  # noqa: ARG002
        return TRAJECTORY_FRAMES

    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        folder, start = self.clips[index], self.starts[index]
        paths = self.frame_paths(index)[start : start + TRAJECTORY_FRAMES]
        if len(paths) != TRAJECTORY_FRAMES:
            raise ValueError(
                f"{self.storage.where(f'{self.images}/{folder}')}: expected {TRAJECTORY_FRAMES} frames from "
                f"the one of index {start} on, got {len(paths)}"
            )
        path = f"trajs_ad/{folder}/trajs_at_{start}.npz"
        trajectories = self.storage.array(path, read_trajectories, "trajs")
        if not trajectories.size:
            raise NoUsablePoints(f"{self.storage.where(path)}: holds no trajectory")
        tracks = torch.tensor(trajectories[list(frames)]).float() + 0.5
        video = self.storage.video([paths[t] for t in frames])
        visible = torch.ones(tracks.shape[:2], dtype=torch.bool)
        return labelled_clip(video, tracks, visible, name=f"flyingthings/{folder}/{start}")


class FlyingThingsFlow(Sequences):
    """Whole sequences (10 frames), with tracks chained from the flow to both ends, while it is consistent.

    Points start on a grid of every ``spacing``-th pixel in every ``every``-th frame. Where a chain ends
    because the point goes behind something or out of the frame, that one position is located and labelled;
    what comes after is unknown. Any window reads the flow of the whole sequence.
    """

    def __init__(
        self,
        root: str,
        split: str,
        sides: Sequence[str],
        spacing: int,
        every: int,
        cache: DiskCache | None = None,
    ) -> None:
        if spacing < 1 or every < 1:
            raise ValueError(f"{root}: spacing and every must be at least 1, got {spacing} and {every}")
        super().__init__(root, cache)
        self.spacing, self.every = spacing, every
        self.clips = [
            f"{sequence}/{side}"
            for sequence in self.sequences(self.images, split)
            for side in self.storage.names(f"{self.images}/{sequence}")
            if side in sides
        ]
        if not self.clips:
            raise ValueError(f"{root}: has no {self.images}/{split}/<A>/<0000>/<{'|'.join(sides)}>")

    def num_frames(self, index: int) -> int:
        return len(self.frame_paths(index))

    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        folder, paths = self.clips[index], self.frame_paths(index)
        video = self.storage.video([paths[t] for t in frames])
        numbers = [PurePosixPath(path).stem for path in paths]  # 0006 ... 0015
        sequence, side = folder.rsplit("/", 1)

        def stack(names: list[str], decode: Callable[[Path], np.ndarray]) -> np.ndarray:
            images = [self.storage.array(name, decode, decode.__name__) for name in names]
            for name, image in zip(names, images, strict=True):
                if image.shape[:2] != video.shape[-2:]:
                    raise ValueError(
                        f"{self.storage.where(name)}: expected {tuple(video.shape[-2:])} (height, width) as "
                        f"the frames have, got {image.shape[:2]}"
                    )
            return np.stack(images)

        flow = f"optical_flow/{sequence}/into_{{}}/{side}/OpticalFlowInto{{}}_{{}}_{side[0].upper()}.pfm"
        forward = stack([flow.format("future", "Future", number) for number in numbers[:-1]], read_flow)
        backward = stack([flow.format("past", "Past", number) for number in numbers[1:]], read_flow)
        objects = stack([f"object_index/{folder}/{number}.pfm" for number in numbers], read_objects)
        points = grid(objects.shape[1:], self.spacing)
        starts = range(0, len(paths), self.every)
        xy, birth = np.tile(points, (len(starts), 1)), np.repeat(starts, len(points))
        tracks, masks = chain_flow(forward, backward, objects, xy, birth)
        visible, labelled, located = torch.from_numpy(masks[:, list(frames)])
        window, name = torch.from_numpy(tracks[list(frames)]), f"flyingthings_flow/{folder}"
        return labelled_clip(video, window, visible, labelled=labelled, located=located, name=name)


def read_trajectories(path: Path) -> Float16[np.ndarray, "T N 2"]:
    """The array ``trajs`` of a file of FlyingThings++, of no points where it holds None."""
    arrays = safe_pickle.load(path)
    found = arrays.get("trajs", 0) if isinstance(arrays, dict) else 0
    if found is None:
        return np.zeros((TRAJECTORY_FRAMES, 0, 2), np.float16)
    shape = np.shape(found)
    if len(shape) != 3 or (shape[0], shape[2]) != (TRAJECTORY_FRAMES, 2):
        raise ValueError(f"{path}: expected trajs of shape ({TRAJECTORY_FRAMES}, N, 2), got {shape}")
    return found.astype(np.float16, copy=False)


def read_flow(path: Path) -> Float32[np.ndarray, "H W 2"]:
    """Flow is stored as a colour image with an unused third channel."""
    image = read_pfm(path)
    if image.ndim != 3:
        raise ValueError(f"{path}: expected flow (a colour image), got a grey one")
    return np.ascontiguousarray(image[..., :2])


def read_objects(path: Path) -> Int32[np.ndarray, "H W"]:
    """Which object each pixel shows, stored as a float."""
    image = read_pfm(path)
    if image.ndim != 2 or not (np.abs(image) < 2**24).all():  # False for nan
        raise ValueError(f"{path}: expected object indices (a grey image of whole numbers)")
    return image.astype(np.int32)


def chain_flow(
    forward: Float32[np.ndarray, "S H W 2"],
    backward: Float32[np.ndarray, "S H W 2"],
    objects: Int32[np.ndarray, "T H W"],
    xy: Float32[np.ndarray, "N 2"],
    birth: Int[np.ndarray, " N"],
) -> tuple[Float32[np.ndarray, "T N 2"], Bool[np.ndarray, "3 T N"]]:
    """Follow points that are visible at ``xy`` (raster px) of frame ``birth`` to both ends of the clip.

    ``forward[t]`` is the flow from frame t to t + 1, ``backward[t]`` that from t + 1 to t. It must be the
    true motion of what each pixel shows, also where it goes behind something: rendered, not estimated.
    Returns tracks, and masks: visible, labelled and located.
    """
    num_frames, num_points = len(objects), len(xy)
    tracks = np.zeros((num_frames, num_points, 2), np.float32)
    masks = np.zeros((3, num_frames, num_points), bool)
    tracks[birth, np.arange(num_points)] = xy
    masks[:, birth, np.arange(num_points)] = True
    ahead = [(t, t + 1, forward[t], backward[t]) for t in range(num_frames - 1)]
    back = [(t + 1, t, backward[t], forward[t]) for t in reversed(range(num_frames - 1))]
    for now, then, flow, return_flow in [*ahead, *back]:
        # Away from the frame of birth, and visible points only: behind an occlusion all is unknown.
        active = masks[0, now] & ((then > birth) if then > now else (then < birth))
        found = _step(tracks[now, active], flow, return_flow, objects[now], objects[then])
        tracks[then, active], masks[:, then, active] = found
    return tracks, masks


def _step(
    xy: Float32[np.ndarray, "N 2"],
    flow: Float32[np.ndarray, "H W 2"],
    return_flow: Float32[np.ndarray, "H W 2"],
    objects: Int32[np.ndarray, "H W"],
    next_objects: Int32[np.ndarray, "H W"],
) -> tuple[Float32[np.ndarray, "N 2"], Bool[np.ndarray, "3 N"]]:
    """Where visible points are one frame on, and whether each is visible, labelled and located there."""
    own = objects.reshape(-1)[corners(xy, objects.shape)[0]]  # 4 N
    motion, smooth = interpolate(flow, xy)
    reliable = smooth & (own == own[0]).all(0)
    moved = np.where(reliable[:, None], xy + motion, 0)
    inside = ((moved >= 0) & (moved < objects.shape[::-1])).all(-1)
    same = next_objects.reshape(-1)[corners(moved, objects.shape)[0]] == own[0]  # 4 N
    error = np.linalg.norm(motion + interpolate(return_flow, moved)[0], axis=-1)
    visible = same.all(0) & (error < VISIBLE_ERROR)
    hidden = ~same.any(0) | (same.all(0) & (error > OCCLUDED_ERROR))
    return moved, reliable & np.stack([inside & visible, ~inside | visible | hidden, reliable])


def interpolate(
    flow: Float32[np.ndarray, "H W 2"], xy: Float32[np.ndarray, "N 2"]
) -> tuple[Float32[np.ndarray, "N 2"], Bool[np.ndarray, " N"]]:
    """Flow at the points, and whether the four pixels around each have a similar, plausible flow."""
    index, weight = corners(xy, flow.shape[:2])
    four = flow.reshape(-1, 2)[index]  # 4 N 2
    with np.errstate(invalid="ignore"):  # inf - inf
        alike = (np.ptp(four, axis=0) < SMOOTH) & (np.abs(four) < MAX_FLOW).all(0)  # False for nan
        return (four * weight[..., None]).sum(0), alike.all(-1)


def corners(
    xy: Float32[np.ndarray, "N 2"], size: tuple[int, int]
) -> tuple[Int[np.ndarray, "4 N"], Float32[np.ndarray, "4 N"]]:
    """The four pixels whose centres enclose each point, as indices of the flattened image, and their weights.

    ``xy`` is in raster px. The border repeats beyond an image; a neighbour of weight 0 is not used.
    """
    limit = np.array(size[::-1]) - 1
    corner = np.clip(xy - 0.5, 0, limit)
    low = corner.astype(np.int64)  # N 2
    share = (corner - low).astype(np.float32)
    high = np.where(share > 0, low + 1, low)
    columns = np.stack([low[:, 0], high[:, 0]] * 2)  # 4 N
    rows = np.stack([low[:, 1], low[:, 1], high[:, 1], high[:, 1]])
    across = np.stack([1 - share[:, 0], share[:, 0]] * 2)
    down = np.stack([1 - share[:, 1], 1 - share[:, 1], share[:, 1], share[:, 1]])
    return rows * size[1] + columns, across * down


def grid(size: tuple[int, int], spacing: int) -> Float32[np.ndarray, "N 2"]:
    """The centres of every ``spacing``-th pixel of an image of that height and width, raster px."""
    x, y = np.meshgrid(*[np.arange(spacing // 2, length, spacing) for length in size[::-1]])
    return np.stack([x, y], axis=-1).reshape(-1, 2).astype(np.float32) + 0.5
