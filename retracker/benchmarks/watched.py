"""Videos scored as their owner would: each point is clicked once, then watched.

Trackers that work frame by frame read a video of any length in one pass.
"""

import math
from abc import ABC
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from types import MappingProxyType

import numpy as np
import torch
from jaxtyping import Bool, UInt8
from torch import Tensor

from retracker.benchmarks.corrections import PATIENCE, track_and_correct, track_from_latest
from retracker.benchmarks.failures import draw_failures, longest_failures
from retracker.benchmarks.protocol import (
    Column,
    KeyframeMethod,
    OnlineMethod,
    Scores,
    Staged,
    Tracked,
    Tracker,
    as_tracked,
    points_interact,
)
from retracker.benchmarks.tracking import (
    AJ_RD,
    DRAWN_POINTS,
    FRAMES_PER_SECOND,
    TrackBenchmark,
    checked_answer,
    queries_txy,
    score_returns,
)
from retracker.media.image import write_image
from retracker.media.sources import FrameSource
from retracker.media.video_writer import DRAWN, write_video
from retracker.metrics.labelled import SURE, WRONG_FROM, outcomes
from retracker.types import VideoSample
from retracker.visualize.panels import draw_side_by_side, spread_evenly

RIGHT = Column("right", "right")
WRONG = Column("wrong", "wrong", better="lower")
SURE_AND_WRONG = Column("sure", "sure", better="lower")
CORRECTIONS = Column("corrections", "corrections", better="lower")
RULES = MappingProxyType(
    {
        "queries": "each point where it is first labelled visible",
        "counted_frames": "those after the query in which the point is labelled visible",
        "right": "reported visible, and within the tolerance",
        "wrong": f"reported visible, and more than {WRONG_FROM:g} tolerances away",
        "sure": f"wrong, with a confidence above {SURE:g}",
        "corrections": f"a point that was not right {PATIENCE} times in a row is put on its label",
    }
)
STRETCH = 48  # frames that are drawn of a video


@dataclass(frozen=True)
class Frames:
    """A video that is decoded each time it is read, and never held whole."""

    source: FrameSource
    shape: tuple[int, int, int, int]  # as of a tensor of all frames

    def __len__(self) -> int:
        return self.shape[0]

    def __iter__(self) -> Iterator[Tensor]:
        return islice(self.source, len(self))


@dataclass(frozen=True, kw_only=True)
class LabelledVideo(VideoSample):
    """A video with the points that are visible in it at some time, each queried where it first is."""

    video: Frames  # type: ignore[assignment]  # not a tensor: users' videos are long
    tolerance: float  # pixels
    weight: float  # in the mean: one over the number of videos of its kind
    ids: tuple[int, ...] | None = None  # of the points in their file; None: 0, 1, 2, ...
    keyframes: Bool[Tensor, "T N"] | None = None  # the labels that trackers are given; None: the queries

    @property
    def counted(self) -> Bool[Tensor, "T N"]:
        """The positions that are scored: the visible ones after each query, except keyframes."""
        later = self.visible & (torch.arange(len(self.video))[:, None] > self.queries.frame)
        return later if self.keyframes is None else later & ~self.keyframes


@dataclass(frozen=True, kw_only=True)
class Watched(Staged):
    """Tracks, and the frames in which each point would have been corrected."""

    corrected: Bool[Tensor, "T N"]


class WatchedBenchmark(TrackBenchmark, ABC):
    """Its items are ``LabelledVideo``."""

    default_baselines = ("lucas_kanade_plain",)
    headline: Sequence[Column] = (RIGHT, WRONG, SURE_AND_WRONG, CORRECTIONS)
    columns: Sequence[Column] = (*headline, AJ_RD)
    curves = ()
    ranked_by = RIGHT.metric
    min_distance: float | None = None  # pixels between points, for trackers that are given keyframes

    def run_method(self, method: Tracker, item: VideoSample) -> Tracked:
        """Only a tracker that works frame by frame can be corrected."""
        assert isinstance(item, LabelledVideo)
        if item.keyframes is not None:
            return checked_answer(track_keyframes(method, item, self.min_distance), item)
        if not isinstance(method, OnlineMethod):
            return checked_answer(method(torch.stack(list(item.video)), queries_txy(item)), item)
        # A correction must not reach the points that are left alone.
        with (
            method.online() as stream,
            method.online() if points_interact(method) else nullcontext() as other,
        ):
            tracks, corrected = track_and_correct(
                stream, item.video, item.tracks, item.visible, item.tolerance, other
            )
        return Watched(**vars(checked_answer(tracks, item)), corrected=corrected)

    def scored_positions(self, item: VideoSample) -> Bool[Tensor, "T N"]:
        assert isinstance(item, LabelledVideo)
        return item.counted

    def score(self, item: VideoSample, answer: Tracked) -> Scores:
        assert isinstance(item, LabelledVideo)
        counted = item.counted
        events = vars(outcomes(answer, item.tracks, item.tolerance))
        shares = {name: float(happened[counted].double().mean()) for name, happened in events.items()}
        corrections = (
            float(answer.corrected[counted].double().mean()) if isinstance(answer, Watched) else math.nan
        )
        return {
            **shares,
            CORRECTIONS.metric: corrections,
            **score_returns(item, answer),
            "weight": item.weight,
        }

    def summarise(self, scores: Sequence[Scores]) -> Scores:
        """Weighted means, so that each kind counts alike however many videos it has."""
        means = {}
        for column in self.columns:
            known = [each for each in scores if not math.isnan(each[column.metric])]
            values = [each[column.metric] for each in known]
            weights = [each["weight"] for each in known]
            means[column.metric] = float(np.average(values, weights=weights)) if known else math.nan
        return means

    def picture(self, item: VideoSample, answer: Tracked, path: Path) -> Path:
        """An mp4 of the worst stretch, with prediction and labels side by side.

        Beside it goes a sheet with close-ups of the longest failures, if there are any.
        """
        assert isinstance(item, LabelledVideo)
        missed = item.counted & ~outcomes(answer, item.tracks, item.tolerance).right
        ids = list(item.ids or range(item.tracks.shape[1]))
        if failures := longest_failures(missed, item.visible, ids):
            sheet = draw_failures(item.video.source, failures, answer, item.tracks, item.tolerance, ids)
            write_image(Path(f"{path}_failures.png"), sheet)

        frames = worst_stretch(item, answer)
        points = spread_evenly(item.tracks.shape[1], DRAWN_POINTS)
        parts = (answer.tracks, answer.visible, item.tracks, item.visible)
        drawn = draw_side_by_side(
            item.video.source.read(frames),
            *(part[frames.start : frames.stop, points] for part in parts),
            first_frame=(item.queries.frame[points] - frames.start).clamp(min=0),
        )
        file = Path(f"{path}_frames_{frames.start}-{frames.stop - 1}.mp4")
        write_video(file, drawn, FRAMES_PER_SECOND, comment=DRAWN)
        return file


def read_frames(sample: VideoSample, frames: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
    """Some frames of any benchmark's item."""
    video: Tensor | Frames = sample.video
    return video.source.read(frames) if isinstance(video, Frames) else video[list(frames)]


def track_keyframes(method: Tracker, item: LabelledVideo, min_distance: float | None) -> Tracked:
    """The tracks of a method that is given all keyframes. One that cannot join them starts anew at each."""
    assert item.keyframes is not None
    num_frames, _, height, width = item.video.shape
    clicks = item.tracks.clamp(min=0).minimum(item.tracks.new_tensor([width, height]))
    point, frame = item.keyframes.T.nonzero().T
    queries = torch.column_stack([frame, clicks[frame, point]])
    if isinstance(method, KeyframeMethod):
        names = [str(n) for n in point.tolist()]
        return method.with_keyframes(item.video.source, queries, names, min_distance)
    if isinstance(method, OnlineMethod):
        with method.online() as stream:
            return track_from_latest(stream, item.video, clicks, item.keyframes)

    counts = item.keyframes.sum(0)
    latest = counts.cumsum(0) - counts + (item.keyframes.cumsum(0) - 1).clamp(min=0)  # T N: which query
    answer = as_tracked(method(torch.stack(list(item.video)), queries))
    rows = torch.arange(num_frames)[:, None]
    return answer.map(lambda values: values[rows, latest])


def worst_stretch(item: LabelledVideo, answer: Tracked) -> range:
    """The frames in which most is lost against the frames before them: where tracks go wrong.

    A point that is lost for good would otherwise make the video's end its worst part, and show no cause.
    """
    result = outcomes(answer, item.tracks, item.tolerance)
    harm = (((~result.right).int() + result.wrong.int()) * item.counted).sum(1)
    length = min(STRETCH, len(harm))
    before = length // 4  # frames that show the points while they are still right
    windows = harm.unfold(0, length, 1).float()
    rise = windows[:, before:].mean(1) - windows[:, : max(1, before)].mean(1)
    start = int(rise.argmax())
    return range(start, start + length)
