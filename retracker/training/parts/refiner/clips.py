"""Labelled videos as clips for the refiner: faster than they were labelled, and seen by a moving camera."""

from contextlib import suppress

from numpy.random import Generator

from retracker.data.augment import Augment, Crop, Flip, Reverse
from retracker.data.datasets.tracks_folder import PseudoLabels
from retracker.data.recordings import NoUsablePoints
from retracker.data.stream import Source
from retracker.progress import with_progress
from retracker.types import VideoSample

STRIDES = (2, 3, 4)  # the teachers saw every frame, so they knew better


class SpedUpVideos(Source):
    """Square clips of up to ``num_frames`` frames. Raises ValueError if ``root`` holds nothing of use."""

    def __init__(self, root: str, num_frames: int, size: int) -> None:
        self.videos = PseudoLabels(root, hidden=False)
        indices = with_progress(range(len(self.videos)), "checking", unit="videos")
        self.usable = [index for index in indices if has_tracks(self.videos, index)]
        if not self.usable:
            raise ValueError(f"{root}: no point of its videos is visible in two frames")
        self.num_frames = None  # short videos give shorter clips
        self.longest = num_frames
        crop = Crop(
            (size, size), zoom=(0.9, 1.4), stretch=0.15, rotation=20, pan=0.15, drift=0.2, independent=0
        )
        self.augment = Augment([crop, Flip(horizontal=0.5, vertical=0.5), Reverse(share=0.5)])

    def draw(self, rng: Generator) -> VideoSample:
        index = int(rng.choice(self.usable))
        length = self.videos.num_frames(index)
        stride = min(int(rng.choice(STRIDES)), length - 1)
        first = int(rng.integers(max(1, length - stride * (self.longest - 1))))
        return self.augment(self.videos.read(index, range(first, length, stride)[: self.longest]), rng)


def has_tracks(videos: PseudoLabels, index: int) -> bool:
    """Whether there is anything to follow. A broken file raises here, and not hours into the training."""
    with suppress(NoUsablePoints):
        videos.read(index, [0])
    visible = videos.stored(videos.clips[index].labels).masks["visible"]
    return bool((visible.sum(0) > 1).any())
