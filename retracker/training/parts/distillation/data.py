"""What the student learns on: crops of the run's clips for its backbone, and the clips for its tracker."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.media.resizing import resize, working_size
from retracker.types import VideoSample

CUT_SHARE = 0.3  # of the clips end in an unrelated frame
CROP_SIZE = 128  # pixels
CROPS_PER_STEP = 2
# A clip takes longer to make than many steps of the backbone, so its images are kept and used often.
FRAMES_PER_IMAGE = 6
NUM_IMAGES_KEPT = 600
STEPS_PER_IMAGE = 16


def draw_crops(clips: Iterator[VideoSample], rng: np.random.Generator) -> Iterator[Float[Tensor, "B 3 H W"]]:
    """Crops, in [0, 1], of frames of the clips at various sizes."""
    images: list[Tensor] = []
    for frame in (frame for clip in clips for frame in clip.video[::FRAMES_PER_IMAGE]):
        _, height, width = frame.shape
        image_size = min((height * width) ** 0.5, rng.uniform(2 * CROP_SIZE, 4 * CROP_SIZE))
        height, width = working_size(height, width, image_size)
        images.append(resize(frame, (max(CROP_SIZE, height), max(CROP_SIZE, width))).clone())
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


def with_some_cuts(clips: Iterator[VideoSample], rng: np.random.Generator) -> Iterator[VideoSample]:
    """The clips, some of which end in a frame of the one before."""
    unrelated_frame = None
    for clip in clips:
        if unrelated_frame is not None and rng.random() < CUT_SHARE:
            yield with_cut(clip, unrelated_frame)
        else:
            yield clip
        unrelated_frame = clip.video[0]


def with_cut(clip: VideoSample, frame: UInt8[Tensor, "3 h w"]) -> VideoSample:
    """The clip, then an unrelated frame, in which none of its points is visible."""
    height, width = clip.video.shape[-2:]
    return replace(
        clip,
        video=torch.cat([clip.video, resize(frame, (height, width))[None]]),
        tracks=torch.cat([clip.tracks, clip.tracks[-1:]]),
        visible=F.pad(clip.visible, (0, 0, 0, 1)),
        labelled=torch.cat([clip.labelled, clip.labelled.any(0, keepdim=True)]),
        located=F.pad(clip.located, (0, 0, 0, 1)),
        flow=None,
        noise=None,
    )
