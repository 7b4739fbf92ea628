"""Any tracking benchmark with a gap in each video: are points found again, and left alone if they are gone?

A tracker sees the first frames of a video, in which it gets its queries, then grey frames, then the last
frames. Only these are scored.
"""

import hashlib
import json
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Any

import cv2
import torch
from jaxtyping import Bool, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import Benchmark, Scores, Tracked, size_of
from retracker.benchmarks.tracking import (
    AJ,
    AJ_RD,
    DELTA,
    LABELS,
    NATIVE,
    OA,
    UNIT,
    LongVideoBenchmark,
    TrackBenchmark,
    outcomes_of,
    score_returns,
)
from retracker.benchmarks.tracks_folder import TracksFolderBenchmark
from retracker.benchmarks.watched import RIGHT, RULES, WRONG, LabelledVideo, read_frames
from retracker.media.image import as_video
from retracker.metrics.tracks import TAPVID_NAMES, is_known, scores_where_known, share
from retracker.types import SURE_PIXELS, Queries, VideoSample

NO_GAP = "none"
GAPS = MappingProxyType(  # what the last frames are
    {
        "covered": "as they are",
        "shifted": "rolled to the right by a third of their width",
        "absent": "those of the previous video, in which every point is hidden",
    }
)
NUM_FIRST = 4
NUM_GREY = 4
NUM_LAST = 8
GREY = 110  # of 255
LAST = slice(-NUM_LAST, None)


@dataclass(frozen=True, kw_only=True)
class GapClip(VideoSample):
    """The first, the grey and the last frames of a video, with the points that the first ones show."""

    tolerance: float | None  # px of the video; None: SURE_PIXELS at 256 x 256


class GapBenchmark(LongVideoBenchmark):
    """The videos of ``source`` with a gap of ``GAPS``. Raises ValueError if they cannot have it."""

    curves = ()

    def __init__(self, source: Benchmark, gap: str) -> None:
        if not isinstance(source, TrackBenchmark):
            raise ValueError(f"gap: {source.name} has pairs of images, and only a video can have a gap")
        if isinstance(source, TracksFolderBenchmark) and not source.is_clicked_once:
            raise ValueError("gap: cannot be combined with benchmark.keyframe_every, clicks or review")
        if gap == "absent" and len(source) < 2 * source.variants:
            raise ValueError(
                f"gap=absent: needs the frames of a second video, and {source.name} has only one"
            )
        self.source = source
        self.gap = gap
        self.name = source.name
        self.title = f"{source.title}, gap={gap}"
        self.items = source.items
        self.groups = source.groups
        self.variants = source.variants
        self.lists_items = source.lists_items
        if gap == "absent":  # no position can be right
            self.columns = self.headline = (WRONG, OA)
            self.ranked_by = OA.metric
        else:
            self.columns = (RIGHT, WRONG, AJ, DELTA, OA, AJ_RD)
            self.headline = (RIGHT, WRONG, AJ)
            self.ranked_by = RIGHT.metric
        self.protocol = {
            "gap": gap,
            "category": "with a gap: not to be compared with published results",
            "frames": f"the first {NUM_FIRST}, {NUM_GREY} grey ones, and the last {NUM_LAST}",
            "last_frames": GAPS[gap],
            "input": source.protocol.get("input", NATIVE),
            "queries": "each point where it is first visible in the first frames",
            "counted_frames": "the last",
            "right": RULES["right"],
            "wrong": "reported visible" if gap == "absent" else RULES["wrong"],
            "tolerance": f"the video's own, or else {SURE_PIXELS:g} {UNIT}",
            "mean": "of the videos' values, unweighted",
            # Its rules of scoring do not hold here, but it also tells which videos and points there are.
            "source_protocol": hashlib.sha256(json.dumps(source.protocol).encode()).hexdigest()[:16],
        }

    def read(self, index: int) -> GapClip:
        clip = covered(self.source.read(index), strided=self.source.query_mode == "strided")
        if self.gap == "shifted":
            return shifted(clip)
        if self.gap == "absent":
            num_videos = len(self) // self.variants
            variant, video = divmod(index, num_videos)
            other = self.source.read(variant * num_videos + (video - 1) % num_videos)
            return absent(clip, read_frames(other, _kept_frames(other)[LAST]))
        return clip

    def scored_positions(self, item: VideoSample) -> Bool[Tensor, "T N"]:
        assert isinstance(item, GapClip)
        return super().scored_positions(_labelled_from(item, NUM_FIRST + NUM_GREY))

    def score(self, item: VideoSample, answer: Tracked) -> Scores:
        """Shares in [0, 1]; NaN if the last frames have nothing to score."""
        assert isinstance(item, GapClip)
        scored = _labelled_from(item, NUM_FIRST + NUM_GREY)
        tapvid = scores_where_known(answer, scored)
        if self.gap == "absent":
            return {WRONG.metric: _share(answer.visible, scored.labelled), OA.metric: tapvid["OA"]}

        outcome, counted = outcomes_of(item, answer), self.scored_positions(item)
        return {
            RIGHT.metric: _share(outcome.right, counted),
            WRONG.metric: _share(outcome.wrong, counted),
            **{metric: tapvid[name] for name, metric in TAPVID_NAMES.items()},
            **score_returns(_labelled_from(item, NUM_FIRST), answer),  # the grey frames are the absence
        }


def covered(sample: VideoSample, *, strided: bool = False) -> GapClip:
    """A video with grey frames in place of its middle. Raises ValueError if it is too short."""
    frames = _kept_frames(sample)
    shown = (sample.visible & is_known(sample))[frames[:NUM_FIRST]]
    is_queried = shown.any(0)
    if strided:  # a track is listed once for each of its queries
        is_queried &= sample.queries.frame < NUM_FIRST
    labels = {part: getattr(sample, part)[frames][:, is_queried] for part in LABELS}
    first = shown[:, is_queried].int().argmax(0)

    def with_gap(values: Tensor, fill: int) -> Tensor:
        gap = values.new_full((NUM_GREY, *values.shape[1:]), fill)
        return torch.cat([values[:NUM_FIRST], gap, values[LAST]])

    return GapClip(
        video=with_gap(read_frames(sample, frames), GREY),
        queries=Queries(xy=labels["tracks"][first, torch.arange(len(first))], frame=first),
        tracks=with_gap(labels["tracks"], 0),
        visible=with_gap(labels["visible"], fill=False),
        labelled=with_gap(labels["labelled"], fill=True),
        located=with_gap(labels["located"], fill=False),
        name=sample.name,
        tolerance=sample.tolerance if isinstance(sample, LabelledVideo) else None,
    )


def shifted(clip: GapClip) -> GapClip:
    """The last frames and their labels moved to the right; what leaves there enters at the left."""
    width = clip.video.shape[-1]
    shift = width // 3
    x, y = clip.tracks[LAST].unbind(-1)
    tracks = torch.stack([(x + shift) % width, y], dim=-1)
    return _with_last(clip, video=clip.video[LAST].roll(shift, -1), tracks=tracks)


def absent(clip: GapClip, other: UInt8[Tensor, "T 3 H W"]) -> GapClip:
    """The last frames replaced by ``other``, which show none of the points."""
    height, width = size_of(clip.video)
    video = as_video([cv2.resize(frame, (width, height)) for frame in other.permute(0, 2, 3, 1).numpy()])
    nowhere = torch.zeros_like(clip.visible[LAST])
    return _with_last(clip, video=video, visible=nowhere, labelled=~nowhere, located=nowhere)


def _with_last(clip: GapClip, **parts: Tensor) -> GapClip:
    """A clip in which these fields have other values in the last frames."""
    joined: dict[str, Any] = {
        name: torch.cat([getattr(clip, name)[:-NUM_LAST], last]) for name, last in parts.items()
    }
    return replace(clip, **joined)


def _kept_frames(sample: VideoSample) -> list[int]:
    """The first and the last frames of the stretch that has labels. Raises ValueError if they overlap."""
    labelled = sample.labelled.any(1).nonzero()[:, 0].tolist()
    span = range(labelled[0], labelled[-1] + 1) if labelled else range(len(sample.video))
    if len(span) < NUM_FIRST + NUM_LAST:
        raise ValueError(
            f"{sample.name}: a gap needs labels that span {NUM_FIRST + NUM_LAST} frames or more, "
            f"got {len(span)}"
        )
    return [*span[:NUM_FIRST], *span[LAST]]


def _labelled_from(clip: GapClip, start: int) -> GapClip:
    """A clip without the labels before a frame."""
    return replace(clip, labelled=clip.labelled & (torch.arange(len(clip.video))[:, None] >= start))


def _share(hits: Bool[Tensor, "T N"], counted: Bool[Tensor, "T N"]) -> float:
    return share((hits & counted).numpy(), counted.numpy())
