"""A folder of videos without labels, for what learns from a teacher or from painted objects."""

from collections import deque
from collections.abc import Sequence

import torch
from numpy.random import Generator

from retracker.data.recordings import NoUsablePoints
from retracker.data.stream import Source, reading_sample
from retracker.media.listing import videos_below
from retracker.media.resizing import resize
from retracker.media.sources import Window, open_frames
from retracker.types import Queries, VideoSample


class UnlabelledVideos(Source):
    """Clips of up to ``num_frames`` frames, with random queries in the first.

    A clip starts no later than in frame ``latest_start``, and its shorter side has at most ``short_side``
    pixels. Raises ValueError if ``root`` holds no video.
    """

    def __init__(
        self,
        root: str,
        num_frames: int,
        strides: Sequence[int],
        latest_start: int,
        short_side: int,
        num_points: int,
    ) -> None:
        self.paths = videos_below(root)
        if not self.paths:
            raise ValueError(f"{root}: holds no video")
        self.num_frames = None  # short videos give shorter clips
        self.longest = num_frames
        self.strides = strides
        self.latest_start = latest_start
        self.short_side = short_side
        self.num_points = num_points

    def draw(self, rng: Generator) -> VideoSample:
        index = int(rng.integers(len(self.paths)))
        stride = int(rng.choice(self.strides))
        end = int(rng.integers(self.latest_start + 1)) + stride * self.longest
        with reading_sample(index):
            frames = deque(open_frames(self.paths[index], Window(end=end, stride=stride)), self.longest)
        if len(frames) < 2:
            raise NoUsablePoints(f"{self.paths[index]}: is too short")
        _, height, width = frames[0].shape
        scale = min(1.0, self.short_side / min(height, width))
        height, width = round(scale * height), round(scale * width)

        xy = torch.from_numpy(rng.random((self.num_points, 2)) * (width, height)).float()
        unknown = torch.zeros(len(frames), self.num_points, dtype=torch.bool)
        return VideoSample(
            video=torch.stack([resize(frame, (height, width)) for frame in frames]),
            queries=Queries(xy=xy, frame=torch.zeros(self.num_points, dtype=torch.long)),
            tracks=xy.repeat(len(frames), 1, 1),
            visible=unknown,
            labelled=unknown,
            located=unknown,
            name=f"videos/{self.paths[index].name}",
        )
