"""Fixed validation clips from real data sets."""

from abc import ABC, abstractmethod
from collections.abc import Sequence

import numpy as np
import torch
from torch.utils.data import Dataset

from retracker.data.augment import ResizeFrames, has_supervision, place_queries, select_points
from retracker.data.recordings import NoUsablePoints, Pairs, Recordings, frames_across
from retracker.data.supervision import query_points, supervised_clip
from retracker.types import VideoSample


class FixedClips(Dataset[VideoSample], ABC):
    """Up to ``num_clips`` evenly spaced clips; an item without usable points is replaced by the next."""

    def __init__(self, num_items: int, **numbers: int) -> None:
        if min(numbers.values()) < 1:
            found = ", ".join(f"{name}={number}" for name, number in numbers.items())
            raise ValueError(f"excerpts: each number must be at least 1, got {found}")
        self.num_items, self.num_clips = num_items, min(numbers["num_clips"], num_items)

    @abstractmethod
    def clip(self, item: int) -> VideoSample:
        """The clip of one item; may raise NoUsablePoints."""

    def __len__(self) -> int:
        return self.num_clips

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < len(self):
            raise IndexError(f"clip {index} of {len(self)}")
        for step in range(self.num_items):
            try:
                return self.clip((index * self.num_items // len(self) + step) % self.num_items)
            except NoUsablePoints as error:
                reason = error
        raise NoUsablePoints(f"nothing to learn from in {self.num_items} items, the last one: {reason}")


class Excerpts(FixedClips):
    """The first ``num_frames`` of every ``stride``-th frame of recordings, resized to (height, width)
    ``size``, with ``num_points`` points that are queried where they are first visible.

    Where labels are sparse, a clip starts at the first label and includes the next."""

    def __init__(
        self,
        recordings: Recordings,
        num_clips: int,
        num_frames: int,
        stride: int,
        num_points: int,
        size: Sequence[int],
    ) -> None:
        numbers = {"num_frames": num_frames, "stride": stride, "num_points": num_points}
        super().__init__(len(recordings), num_clips=num_clips, **numbers)
        self.recordings, self.num_points, self.resize = recordings, num_points, ResizeFrames(size)
        self.frames = range(0, num_frames * stride, stride)

    def clip(self, item: int) -> VideoSample:
        length = self.recordings.num_frames(item)
        frames: Sequence[int] = self.frames
        if (spans := self.recordings.label_spans(item)) is not None:
            frames = frames_across(spans[0].tolist(), len(self.frames), self.frames.step)
        clip = self.recordings.read(item, [frame for frame in frames if frame < length])
        usable = has_supervision(clip).any(0).nonzero()[:, 0]
        if len(usable) == 0:
            raise NoUsablePoints(f"{clip.name}: no point is visible before a frame with labels")
        rng = np.random.default_rng(item)
        chosen = np.sort(rng.permutation(len(usable))[: self.num_points])
        return place_queries(self.resize(select_points(clip, usable[torch.from_numpy(chosen)]), rng))


class PairExcerpts(FixedClips):
    """Posed pairs as clips of two frames."""

    def __init__(self, pairs: Pairs, num_clips: int, num_points: int, *, dense: bool) -> None:
        super().__init__(len(pairs), num_clips=num_clips, num_points=num_points)
        self.pairs, self.num_points, self.dense = pairs, num_points, dense

    def clip(self, item: int) -> VideoSample:
        pair = self.pairs[item]
        xy = query_points(pair, self.num_points, np.random.default_rng(item))
        return supervised_clip(pair, xy, dense=self.dense)
