"""Any folder of labelled videos, scored as their owner would: each point is clicked once, then watched.

The layout is that of the dataset ``tracks_folder``. Each subfolder is a kind of video with its own means, and
"all" is the mean of the kinds.
"""

import hashlib
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Bool
from torch import Tensor

from retracker.benchmarks.corrections import from_several_clicks, regular_keyframes
from retracker.benchmarks.protocol import Column, Scores, Tracked, Tracker, find_files, points_interact
from retracker.benchmarks.reviewer import GOAL, Reviewer
from retracker.benchmarks.tracking import AJ, DELTA, OA, checked_answer
from retracker.benchmarks.watched import (
    RIGHT,
    RULES,
    SURE_AND_WRONG,
    WRONG,
    Frames,
    LabelledVideo,
    WatchedBenchmark,
    track_keyframes,
)
from retracker.data.datasets.tracks_folder import DENSE, TracksFolder
from retracker.data.storage import Storage, npz_names
from retracker.media.sources import Window, open_frames
from retracker.metrics.labelled import outcomes
from retracker.metrics.tracks import after_query, is_known, scores_where_known
from retracker.types import Queries, VideoSample

DEFAULT_TOLERANCE = 8 / 256  # of the square root of a frame's area, as for ``confidence``
WRONG_LISTED = Column("wrong listed", "wrong_listed")
RIGHT_LISTED = Column("right listed", "right_listed", better="lower")
BY_LIST = Column("by the list", "corrections_by_list", percent=False, better="lower")
EVENLY = Column("evenly", "corrections_evenly", percent=False, better="lower")
TAPVID = tuple(replace(column, optional=True) for column in (AJ, DELTA, OA))


@dataclass(frozen=True, kw_only=True)
class Reviewed(Tracked):
    """Tracks that were left alone, their doubtful positions, and the corrections that made them right."""

    listed: Bool[Tensor, "T N"]
    by_list: int
    evenly: int


class TracksFolderBenchmark(WatchedBenchmark):
    """Raises FileNotFoundError or ValueError if ``root`` is no local folder with labelled videos."""

    lists_items = True
    columns: Sequence[Column] = (*WatchedBenchmark.columns, *TAPVID)

    def __init__(  # noqa: PLR0913 -- the keys of its yaml
        self,
        name: str,
        root: str,
        needs: Sequence[str],
        tolerance: float | int | None,
        keyframe_every: int | None = None,
        min_distance: float | int | None = None,
        clicks: int = 1,
        *,
        review: bool = False,
    ) -> None:
        if "://" in root:
            raise ValueError(f"{name}: expected a folder on this computer, got {root}")
        folder = Path(root, name) if find_files(Storage(root, None), needs) else Path(root)
        self.clips = TracksFolder(str(folder))
        self.tolerance = None if tolerance is None else checked_tolerance(tolerance, "benchmark.tolerance")
        self.name = name
        self.title = f"{folder.resolve().name}: percent of the labelled positions"
        self.items = [clip.folder for clip in self.clips.clips]
        kinds = [self.clips.scene(index) for index in range(len(self.items))]
        self.groups = kinds if len(set(kinds)) > 1 else ()
        videos_of_kind = Counter(kinds)
        self.weights = [1 / videos_of_kind[kind] for kind in kinds]
        self.protocol = {
            **RULES,
            "mean": "of the videos of each subfolder, and then of the subfolders",
            "files": self._files_digest(),
            "default_tolerance_px": self.tolerance,
        }
        self.keyframe_every = keyframe_every
        if keyframe_every is not None:
            self._give_keyframes(keyframe_every, min_distance)
        elif min_distance is not None:
            raise ValueError("benchmark.min_distance: needs benchmark.keyframe_every")
        if isinstance(clicks, bool) or not isinstance(clicks, int) or clicks < 1:
            raise ValueError(f"benchmark.clicks: expected a whole number of 1 or more, got {clicks!r}")
        self.clicks = clicks
        if clicks > 1:
            self._click_several_times()
        self.review = review
        self.has_keyframes = review or keyframe_every is not None
        if review:
            self._follow_the_list()

    @property
    def is_clicked_once(self) -> bool:
        """Whether trackers are given no other label of a point than its first."""
        return not self.has_keyframes and self.clicks == 1

    def _follow_the_list(self) -> None:
        if self.keyframe_every is not None or self.clicks > 1:
            raise ValueError("benchmark.review: cannot be combined with keyframe_every or clicks")
        self.columns = self.headline = (RIGHT, WRONG_LISTED, RIGHT_LISTED, BY_LIST, EVENLY)
        self.title += f", and corrections until {GOAL:.0%} are right"
        self.protocol["corrections"] = (
            f"keyframes that are added until {GOAL:.0%} are right: one by one in the first doubtful stretch, "
            "or at even distances"
        )

    def _click_several_times(self) -> None:
        """A score depends much on the frame of the click, and the mean over several less."""
        if self.keyframe_every is not None:
            raise ValueError("benchmark.clicks: cannot be combined with benchmark.keyframe_every")
        self.title += f", {self.clicks} separate clicks for each point"
        self.protocol["queries"] = (
            f"each point {self.clicks} times, spread evenly over the first half of its visible labels; "
            "each is tracked by itself"
        )

    def _give_keyframes(self, every: int, min_distance: float | int | None) -> None:
        """Nobody watches then, so there are no corrections."""
        if not isinstance(every, int) or every < 2:
            raise ValueError(f"benchmark.keyframe_every: expected 2 or more frames, got {every!r}")
        if min_distance is not None:
            self.min_distance = checked_tolerance(min_distance, "benchmark.min_distance")
        self.columns = self.headline = (RIGHT, WRONG, SURE_AND_WRONG)
        self.title += f", with a keyframe every {every} frames"
        del self.protocol["corrections"]
        self.protocol |= {
            "queries": f"each point where it is first labelled visible, and again every {every} frames",
            "counted_frames": "those after the first query in which it is labelled visible, but not given",
            "min_distance_px": self.min_distance,
        }

    def read(self, index: int) -> LabelledVideo:
        clip, storage = self.clips.clips[index], self.clips.storage
        _, stored = self.clips.unread(index)
        masks = self.clips.meaning(stored.masks)
        known = [mask for mask in (masks.labelled, masks.located) if mask is not None]
        has_position = np.isfinite(stored.tracks).all(-1)
        visible = torch.from_numpy(np.all([masks.visible, has_position, *known], axis=0))
        hidden = torch.from_numpy(
            ~masks.visible if masks.labelled is None else ~masks.visible & masks.labelled
        )
        points = visible.any(0).nonzero()[:, 0]
        if not len(points):
            raise ValueError(f"{storage.where(clip.labels)}: no point is labelled visible in any frame")
        visible = from_several_clicks(visible[:, points], self.clicks)
        points = points.repeat_interleave(self.clicks)
        tracks = torch.from_numpy(stored.tracks.astype(np.float32))[:, points].nan_to_num(0, 0, 0)
        first = visible.int().argmax(0)

        source = open_frames(storage.where(clip.images), Window(end=len(tracks)))
        return LabelledVideo(
            video=Frames(source, (len(tracks), 3, *source.size())),
            queries=Queries(xy=tracks[first, torch.arange(len(first))], frame=first),
            tracks=tracks,
            visible=visible,
            labelled=visible | hidden[:, points],
            located=visible,
            name=f"{self.name}/{clip.folder}",
            tolerance=self._tolerance_of(clip.labels, source.size()),
            weight=self.weights[index],
            ids=tuple(points.tolist()),
            keyframes=None
            if self.keyframe_every is None
            else regular_keyframes(visible, self.keyframe_every),
        )

    def run_method(self, method: Tracker, item: VideoSample) -> Tracked:
        if not self.review:
            return super().run_method(method, item)
        assert isinstance(item, LabelledVideo)
        if points_interact(method):
            raise ValueError("benchmark.review: tracks each corrected point alone, and these points interact")
        reviewer = Reviewer(item, lambda part: checked_answer(track_keyframes(method, part, None), part))
        return Reviewed(
            **vars(reviewer.left_alone()),
            listed=reviewer.listed_at_first(),
            by_list=reviewer.corrections_by_list(),
            evenly=reviewer.corrections_at_even_distances(),
        )

    def score(self, item: VideoSample, answer: Tracked) -> Scores:
        scores = super().score(item, answer)
        if not self.has_keyframes:
            return {**scores, **tapvid_if_dense(item, answer)}
        if not isinstance(answer, Reviewed):
            return scores
        assert isinstance(item, LabelledVideo)
        result = outcomes(answer, item.tracks, item.tolerance)
        return {
            **scores,
            WRONG_LISTED.metric: float(answer.listed[item.counted & result.wrong].double().mean()),
            RIGHT_LISTED.metric: float(answer.listed[item.counted & result.right].double().mean()),
            BY_LIST.metric: float(answer.by_list),
            EVENLY.metric: float(answer.evenly),
        }

    def _tolerance_of(self, labels: str, size: tuple[int, int]) -> float:
        storage = self.clips.storage
        if "tolerance" in storage.load(labels, npz_names):
            (stored,) = storage.arrays(labels, ["tolerance"])
            return checked_tolerance(np.squeeze(stored).tolist(), f"{storage.where(labels)}: tolerance")
        return self.tolerance or DEFAULT_TOLERANCE * math.sqrt(size[0] * size[1])

    def _files_digest(self) -> str:
        """It changes with any label or video, so that edited files are evaluated again."""
        paths = [
            Path(self.clips.storage.where(x)) for clip in self.clips.clips for x in (clip.labels, clip.images)
        ]
        versions = [(path.name, path.stat().st_size, path.stat().st_mtime_ns) for path in paths]
        return hashlib.sha256(repr(versions).encode()).hexdigest()[:16]


def tapvid_if_dense(item: VideoSample, answer: Tracked) -> Scores:
    """AJ, delta_avg and OA of the labelled positions; NaN if those are too few to stand for the video."""
    is_dense = is_known(item)[after_query(item)].double().mean() >= DENSE
    scores = scores_where_known(answer, item) if is_dense else {}
    return {column.metric: scores.get(column.heading, math.nan) for column in TAPVID}


def checked_tolerance(value: object, where: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 < value < math.inf:
        raise ValueError(f"{where}: expected one number of pixels above 0, got {value!r}")
    return float(value)
