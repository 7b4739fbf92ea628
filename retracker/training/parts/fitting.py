"""What a run gives to each part: clips of its data, and Lightning's trainer."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import count, islice
from pathlib import Path
from typing import Any, Protocol

import numpy as np
from jaxtyping import UInt8

from retracker.data.augment import has_supervision, map_points
from retracker.data.stream import MAX_DRAWS, FiniteDataset, TrainingStream
from retracker.stages.tracker import ReTracker
from retracker.training.parts.trainer import Objective, Training, train_layers
from retracker.types import VideoSample

HELD_OUT_SHARE = 0.05  # of painted examples
FIRST_BLOCK = 2**32  # of the data stream that parts read: no training of a network gets so far


class Part(Protocol):
    """What a file of ``configs/part`` builds."""

    def __call__(self, net: ReTracker, fitting: Fitting) -> ReTracker: ...


@dataclass(frozen=True, kw_only=True)
class Fitting:
    """The data and the trainer of a run."""

    stream: TrainingStream
    val: FiniteDataset
    folder: Path  # for checkpoints, from which a stopped run goes on
    limit: int | None  # of any part's clips and steps
    seed: int
    make_logger: Callable[[str], Any]  # for the curves of a name
    report: Callable[[str], None]

    def limited(self, number: int) -> int:
        return number if self.limit is None else min(number, self.limit)

    def clips(self, skipped: int = 0) -> Iterator[tuple[str, VideoSample]]:
        """Without end: new clips of the training data, each with its name in ``data.train``."""
        for block in count(FIRST_BLOCK + skipped):  # clips of one block would have one length
            name, clip = self.stream.with_source(block * self.stream.block)
            assert isinstance(clip, VideoSample)
            yield name, clip

    def labelled_clips(self, number: int) -> Iterator[VideoSample]:
        """So many of those clips, with the points that have labels. Raises ValueError if none has any."""
        clips = (labelled_points(clip) for _, clip in self.clips())
        for _ in range(number):
            clip = next((clip for clip in islice(clips, MAX_DRAWS) if clip is not None), None)
            if clip is None:
                raise ValueError(f"data: {MAX_DRAWS} clips in a row have no labelled track to fit on")
            yield clip

    def held_out_clips(self, number: int) -> list[VideoSample]:
        """Up to so many clips of ``data.val``, which nothing has been trained on."""
        clips = (labelled_points(self.val[index]) for index in range(len(self.val)))
        chosen = list(islice((clip for clip in clips if clip is not None), self.limited(number)))
        if not chosen:
            raise ValueError("data.val: has no clip with a labelled track, by which a part could be judged")
        return chosen

    def learn(self, objective: Objective, training: Training) -> None:
        """Train the layers in place, going on from a checkpoint if there is one. Raises Preempted."""
        training = replace(training, steps=self.limited(training.steps))
        train_layers(
            objective, training, self.folder / objective.name, self.make_logger(objective.name), self.seed
        )


def labelled_points(clip: VideoSample) -> VideoSample | None:
    """The clip with the points that have a label after their query; None if there is no such point."""
    is_usable = has_supervision(clip).gather(0, clip.queries.frame[None])[0]
    points = is_usable.nonzero()[:, 0]
    return map_points(clip, lambda x, axis: x.index_select(axis, points)) if len(points) else None


def images_of(clip: VideoSample) -> list[UInt8[np.ndarray, "H W 3"]]:
    """The frames as OpenCV takes them."""
    return list(clip.video.permute(0, 2, 3, 1).contiguous().numpy())
