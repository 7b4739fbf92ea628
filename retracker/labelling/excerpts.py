"""A few model-labelled clips of a folder of videos, in memory: real video to judge a tracker by."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from math import ceil
from typing import cast

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import Tracker
from retracker.data.augment import select_points
from retracker.data.storage import Storage
from retracker.data.stored_videos import load_video
from retracker.geometry.coords import scale_256
from retracker.labelling.films import Cutting, cut_film
from retracker.labelling.labeller import Agreement, Checks, agree, as_queries, choose_points, track_both_ways
from retracker.labelling.teachers import teachers_of
from retracker.media.listing import find_videos
from retracker.media.resizing import finest_size, resize
from retracker.media.sources import FrameSource
from retracker.types import Queries, VideoSample

SEARCHED_FRAMES = 3000  # at a video's start: a long video without motion must not be decoded to its end
LEAST_POINTS = 8  # of a clip: the score of fewer would be luck


@dataclass(frozen=True, kw_only=True)
class ModelLabels:
    """The section ``model_labels`` of ``configs/selection/default.yaml``, which explains the fields."""

    root: str | None
    teachers: str
    num_points: int
    frame_step: int
    max_size: int
    checks: Checks
    agreement: Agreement

    def __post_init__(self) -> None:
        if self.root is not None:
            Storage(self.root, None)  # a missing folder is named before a training, not after it

    def clips(
        self, num_clips: int, num_frames: int, device: str, report: Callable[[str], None]
    ) -> list[VideoSample]:
        """Up to so many clips, from as many different videos as there are; the same ones each time."""
        if self.root is None or num_clips < 1:
            return []
        teachers = [cast(Tracker, teacher.method) for teacher in teachers_of(self.teachers, device)]
        rng = np.random.default_rng(0)
        clips = []
        for name, video in self.unlabelled(Storage(self.root, None), num_clips, num_frames, report):
            xy = choose_points(video, 0, self.num_points, rng)
            if len(xy) < LEAST_POINTS:
                continue
            clip = self.label(video, xy, name, teachers)
            if len(clip.queries.xy) >= LEAST_POINTS:
                clips.append(clip)
            if len(clips) == num_clips:
                break
        return clips

    def unlabelled(
        self, storage: Storage, num_clips: int, num_frames: int, report: Callable[[str], None]
    ) -> Iterator[tuple[str, UInt8[Tensor, "T 3 H W"]]]:
        """Named clips of all videos, in a shuffled order. A damaged video must not cost a run its tracker."""
        paths = sorted(find_videos(storage), key=lambda path: path.split("/"))
        for index in np.random.default_rng(0).permutation(len(paths)):
            cut = partial(self.cut, num_clips=ceil(num_clips / len(paths)), num_frames=num_frames)
            try:
                videos = load_video(storage, paths[index], cut)
            except (ValueError, OSError) as error:
                report(f"not model-labelled: {error}")
                continue
            for number, video in enumerate(videos):
                yield f"model_labels/{paths[index]}/{number}", video

    def cut(self, source: FrameSource, num_clips: int, num_frames: int) -> list[UInt8[Tensor, "T 3 H W"]]:
        """The first clips of a video in which something moves."""
        taken = islice(source.timed(), 0, SEARCHED_FRAMES, self.frame_step)
        frames = ((time, self.shrink(frame)) for time, frame in taken)
        clips = cut_film(frames, Cutting(num_frames=num_frames, stride=num_frames), border=None)
        moving = (torch.stack(list(clip)) for _, clip, why_skipped in clips if not why_skipped)
        return list(islice(moving, num_clips))

    def shrink(self, frame: UInt8[Tensor, "3 H W"]) -> UInt8[Tensor, "3 h w"]:
        _, height, width = frame.shape
        return resize(frame, finest_size((height, width), self.max_size))

    def label(
        self,
        video: UInt8[Tensor, "T 3 H W"],
        xy: Float[Tensor, "N 2"],
        name: str,
        teachers: Sequence[Tracker],
    ) -> VideoSample:
        """The clip with those points of its first frame on which the teachers agree."""
        answers = [track_both_ways(teacher, video, as_queries(0, xy), self.checks) for teacher in teachers]
        labels, _ = agree(answers, self.agreement, scale_256(video))
        queries = Queries(xy=xy, frame=torch.zeros(len(xy), dtype=torch.long))
        clip = VideoSample(video=video, queries=queries, name=name, **vars(labels))
        return select_points(clip, labels.located[0].nonzero()[:, 0])
