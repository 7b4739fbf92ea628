"""What the student learns on: crops for its backbone, and clips for its tracker."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import count, islice
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.data.datasets.synthetic import Synthetic
from retracker.data.sprites import Sprites
from retracker.media.resizing import resize, working_size
from retracker.media.sources import videos_in
from retracker.media.video import iterate_video
from retracker.types import Queries

ENDLESS = 2**30  # clips
NUM_POINTS = 104
NUM_FRAMES = 24
VIDEO_SHARE = 0.2  # of the clips are cut from the user's videos, if there are any
CUT_SHARE = 0.3  # of the clips end in an unrelated frame
CROP_SIZE = 128  # pixels
CROPS_PER_STEP = 2
# An image takes longer to make than a step of the backbone, so each is kept and used often.
NUM_IMAGES_KEPT = 600
STEPS_PER_IMAGE = 16


@dataclass(frozen=True)
class Clip:
    """Frames and queries in pixels; a rendered clip also has the true tracks."""

    video: UInt8[Tensor, "T 3 H W"]
    queries: Queries
    tracks: Float[Tensor, "T N 2"] | None = None
    visible: Bool[Tensor, "T N"] | None = None


def draw_crops(folder: str | None, seed: int) -> Iterator[Float[Tensor, "B 3 H W"]]:
    """Without end: crops, in [0, 1], of frames of the videos in ``folder``, of sprites and of rooms."""
    videos = videos_in(folder) if folder else []
    rng = np.random.default_rng(seed)
    shared = {"length": ENDLESS, "num_frames": 2, "num_points": 1, "size": 2 * CROP_SIZE, "seed": seed}
    rendered = (Sprites(folder, pace=[0.4, 2.5], **shared), Synthetic(difficulty="hard", **shared))
    images: list[Tensor] = []
    for index in count():
        if videos and index % 2:
            path = videos[rng.integers(len(videos))]
            *_, frame = islice(iterate_video(path), int(rng.integers(1, 30)))
            image_size = rng.uniform(2 * CROP_SIZE, 4 * CROP_SIZE)
            height, width = working_size(frame.shape[1], frame.shape[2], image_size)
            images.append(resize(frame, (max(CROP_SIZE, height), max(CROP_SIZE, width))))
        else:
            images.append(rendered[index // 2 % 2][index].video[-1])
        del images[:-NUM_IMAGES_KEPT]
        for _ in range(STEPS_PER_IMAGE):
            chosen = rng.integers(len(images), size=CROPS_PER_STEP)
            yield torch.stack([random_crop(images[i], rng) for i in chosen]) / 255


def random_crop(image: UInt8[Tensor, "3 H W"], rng: np.random.Generator) -> UInt8[Tensor, "3 h w"]:
    """A square of the image, mirrored and transposed at random."""
    top, left = (rng.integers(side - CROP_SIZE + 1) for side in image.shape[1:])
    crop = image[:, top : top + CROP_SIZE, left : left + CROP_SIZE]
    crop = crop.flip([axis for axis in (1, 2) if rng.random() < 0.5])
    return crop.mT if rng.random() < 0.5 else crop


def draw_clips(folder: str | None, seed: int, rng: np.random.Generator) -> Iterator[Clip]:
    """Without end: parts of the videos in ``folder``, sprites, rooms, and pairs of distant views."""
    videos = videos_in(folder) if folder else []
    shared = {"length": ENDLESS, "num_points": NUM_POINTS, "seed": seed}
    sprites = Sprites(folder, num_frames=NUM_FRAMES, size=480, pace=[0.4, 2.5], **shared)
    rooms = Synthetic(difficulty="hard", num_frames=NUM_FRAMES, size=256, **shared)
    sprite_pairs = Sprites(folder, num_frames=2, size=320, pace=[6.0, 25.0], **shared)
    room_pairs = Synthetic(difficulty="hard", num_frames=2, size=256, frame_stride=12.0, **shared)
    rendered = (sprites,) * 4 + (rooms,) * 3 + (sprite_pairs,) * 8 + (room_pairs,) * 8
    unrelated_frame = None
    for index in count():
        if videos and rng.random() < VIDEO_SHARE:
            clip = video_clip(videos[rng.integers(len(videos))], rng)
        else:
            sample = rendered[rng.integers(len(rendered))][index]
            clip = Clip(sample.video, sample.queries, sample.tracks, sample.visible)
        if unrelated_frame is not None and rng.random() < CUT_SHARE:
            yield with_cut(clip, unrelated_frame)
        else:
            yield clip
        unrelated_frame = clip.video[0]


def with_cut(clip: Clip, frame: UInt8[Tensor, "3 h w"]) -> Clip:
    """The clip, then an unrelated frame, in which none of its points is visible."""
    height, width = clip.video.shape[-2:]
    video = torch.cat([clip.video, resize(frame, (height, width))[None]])
    if clip.tracks is None or clip.visible is None:
        return replace(clip, video=video)
    tracks = torch.cat([clip.tracks, clip.tracks[-1:]])
    visible = F.pad(clip.visible, (0, 0, 0, 1))
    return Clip(video, clip.queries, tracks, visible)


def video_clip(path: Path, rng: np.random.Generator) -> Clip:
    """Frames at a random pace, forward or backward, maybe mirrored; random points of the first."""
    start = rng.integers(20)
    stride = rng.choice([1, 2, 3, 5])
    frames = list(islice(iterate_video(path), start + stride * NUM_FRAMES))
    video = torch.stack(frames[::-stride][:NUM_FRAMES])
    video = video.flip([axis for axis in (0, 3) if rng.random() < 0.5])
    height, width = video.shape[-2:]
    xy = torch.from_numpy(rng.random((NUM_POINTS, 2)) * (width, height)).float()
    return Clip(video, Queries(xy=xy, frame=torch.zeros(NUM_POINTS, dtype=torch.long)))
