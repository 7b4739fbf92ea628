"""What all tracking benchmarks share: how a tracker is run, scored with TAP-Vid's metrics, and drawn."""

from abc import ABC
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import (
    ANSWER,
    Benchmark,
    Column,
    Curve,
    Scores,
    Tracked,
    Tracker,
    as_tracked,
    columns_at,
    size_of,
    stages_in,
)
from retracker.data.datasets.frames import FrameFolders, Stored
from retracker.geometry.coords import rescale
from retracker.media.image import read_frame
from retracker.media.video_writer import DRAWN, write_video
from retracker.metrics.labelled import Outcomes, outcomes
from retracker.metrics.tapvid import THRESHOLDS
from retracker.metrics.tracks import (
    METRIC_SIZE,
    Distances,
    Mask,
    at_metric_size,
    is_known,
    redetection_scores,
    share_within,
    tapvid_metrics,
)
from retracker.types import SURE_PIXELS, Queries, VideoSample, where
from retracker.visualize.panels import draw_side_by_side, spread_evenly

UNIT = f"px at {METRIC_SIZE} x {METRIC_SIZE}"
DRAWN_POINTS = 128  # more would hide the video, and one another
DRAWN_FRAMES = 240  # of a long video
FRAMES_PER_SECOND = 12.0  # slow enough to see a point jump
NATIVE = "native"
Resolution = int | str | Sequence[int]  # px of a square, "native", or [height, width]
STRIDE = 5  # frames between strided queries
MODES = MappingProxyType(  # which queries there are, and which frames count
    {
        "first": ("each point where it is first visible", "after the query"),
        "strided": (
            f"in every {STRIDE}th frame each point that is visible there",
            "all but the query's; tracked in both time directions",
        ),
    }
)
AJ = Column("AJ", "average_jaccard")
DELTA = Column("delta_avg", "average_pts_within_thresh")
OA = Column("OA", "occlusion_accuracy")
AJ_RD = Column("AJ_RD", "average_jaccard_redetection", optional=True)
MASKS = ("visible", "labelled", "located")
LABELS = ("tracks", *MASKS)  # the fields of a sample with axes T N


class TrackBenchmark(Benchmark[VideoSample, Tracked], ABC):
    """Videos with a query (``sample.queries``) for each track, scored with TAP-Vid's metrics."""

    kind = "tracker"
    default_baselines: ClassVar[Sequence[str]] = ("stay", "lucas_kanade")
    query_mode = "first"  # or "strided": points are also tracked back in time
    columns: Sequence[Column] = (AJ, DELTA, OA, AJ_RD, *columns_at(THRESHOLDS, "<{} px", "pts_within_{}"))
    headline: Sequence[Column] = (AJ, DELTA, OA)
    curves: Sequence[Curve] = (
        Curve("visible points found within", "pts_within_{}", THRESHOLDS, UNIT),
        Curve("Jaccard", "jaccard_{}", THRESHOLDS, UNIT),
    )
    ranked_by = AJ.metric
    has_keyframes = False  # whether a track is made from several labels of its point

    def first_frame_clip(
        self, index: int, video: UInt8[Tensor, "T 3 H W"], tracks: Float[Tensor, "T N 2"], **masks: Mask
    ) -> VideoSample:
        """An item whose points are all queried in frame 0.

        ``masks`` are ``visible`` and, unless they hold everywhere, ``labelled`` and ``located``.
        """
        everywhere = np.ones_like(masks["visible"])
        labels: dict[str, Any] = {part: torch.from_numpy(masks.get(part, everywhere)) for part in MASKS}
        queries = Queries(xy=tracks[0], frame=torch.zeros(tracks.shape[1], dtype=torch.long))
        name = f"{self.name}/{self.items[index]}"
        return VideoSample(video=video, queries=queries, tracks=tracks, name=name, **labels)

    def run_method(self, method: Tracker, item: VideoSample) -> Tracked:
        """The tracks of all queries at once; strided ones are also tracked back, on the reversed video."""
        queries, length = queries_txy(item), len(item.video)
        forward = checked_answer(method(item.video, queries), item)
        if self.query_mode != "strided":
            return forward
        mirrored = torch.cat([length - 1 - queries[:, :1], queries[:, 1:]], dim=-1)
        backward = checked_answer(method(item.video.flip(0), mirrored), item).map(lambda x: x.flip(0))
        return where(torch.arange(length)[:, None] < queries[:, 0], backward, forward)

    def score(self, item: VideoSample, answer: Tracked) -> Scores:
        return score_clip(item, answer, self.query_mode) | score_returns(item, answer)

    def scored_positions(self, item: VideoSample) -> Bool[Tensor, "T N"]:
        """The positions that a tracker has to find: those labelled visible in the frames that count."""
        since_query = torch.arange(len(item.visible))[:, None] - item.queries.frame
        counted = since_query != 0 if self.query_mode == "strided" else since_query > 0
        return counted & item.visible & is_known(item)

    def arrays(self, item: VideoSample, answer: Tracked) -> Mapping[str, np.ndarray]:
        """Tracks, labels and queries (t, x, y) in px of the video that was tracked."""
        stages = stages_in(answer)
        return {
            "video_name": np.array(item.name),
            "queries": queries_txy(item).numpy(),
            **{part: getattr(answer, part).numpy() for part in ANSWER},
            "size": np.array(item.video.shape[-2:]),
            **({} if answer.reason is None else {"reason": answer.reason.numpy()}),
            "true_tracks": item.tracks.numpy(),
            "true_visible": item.visible.numpy(),
            "labelled": item.labelled.numpy(),
            "located": item.located.numpy(),
            "scored": self.scored_positions(item).numpy(),
            **({} if stages is None else {name: xy.numpy() for name, xy in vars(stages).items()}),
        }

    def picture(self, item: VideoSample, answer: Tracked, path: Path) -> Path:
        """An mp4 of prediction and ground truth side by side."""
        points = spread_evenly(item.tracks.shape[1], DRAWN_POINTS)
        parts = (answer.tracks, answer.visible, item.tracks, item.visible)
        drawn = draw_side_by_side(
            item.video, *(part[:, points] for part in parts), first_frame=item.queries.frame[points]
        )
        file = Path(f"{path}.mp4")
        write_video(file, drawn, FRAMES_PER_SECOND, comment=DRAWN)
        return file

    def independence_error(
        self, track: Callable[[VideoSample], Tracked], item: VideoSample, answer: Tracked, points: int
    ) -> float:
        """How far (px at 256 x 256) points move when each is tracked alone; infinite if visibility changes.

        By the benchmark's rules the answer for a point may not depend on other queries.
        """
        errors = [0.0]
        for n in spread_evenly(item.tracks.shape[1], points).tolist():
            alone = track(with_points(item, [n]))
            moved = at_metric_size(alone.tracks - answer.tracks[:, [n]], item.video)
            same = torch.equal(alone.visible, answer.visible[:, [n]])
            errors.append(float(moved.norm(dim=-1).max()) if same else float("inf"))
        return max(errors)


def with_points(sample: VideoSample, points: list[int]) -> VideoSample:
    """A clip with only some of its points."""
    labels = {part: getattr(sample, part)[:, points] for part in LABELS}
    return replace(sample, queries=sample.queries.map(lambda x: x[points]), **labels)


def score_clip(sample: VideoSample, tracked: Tracked, query_mode: str = "first") -> dict[str, float]:
    """The TAP-Vid metrics of one clip, each in [0, 1]; NaN where no visible point is evaluated.

    Raises ValueError if the ground truth has gaps.
    """
    if not sample.labelled.all() or (sample.visible & ~sample.located).any():
        raise ValueError(f"{sample.name}: ground truth is incomplete, TAP-Vid metrics need all of it")
    return tapvid_metrics(sample, tracked, query_mode)


def outcomes_of(item: VideoSample, answer: Tracked) -> Outcomes:
    """What is right and wrong, by the item's own ``tolerance`` in px, or else by SURE_PIXELS at 256 x 256."""
    if (tolerance := getattr(item, "tolerance", None)) is not None:
        return outcomes(answer, item.tracks, tolerance)
    scaled = replace(answer, tracks=at_metric_size(answer.tracks, item.video))
    return outcomes(scaled, at_metric_size(item.tracks, item.video), SURE_PIXELS)


def score_returns(sample: VideoSample, tracked: Tracked) -> dict[str, float]:
    """AJ_RD of one clip, in [0, 1]; NaN if no point returns."""
    return {AJ_RD.metric: redetection_scores(tracked, sample)[AJ_RD.metric]}


def queries_txy(sample: VideoSample) -> Float[Tensor, "N 3"]:
    """The queries as (t, x, y), px; those outside the frame are moved to its border.

    TAP-Vid calls some points visible that lie just outside; a tracker may refuse those.
    """
    height, width = sample.video.shape[-2:]
    xy = sample.queries.xy.float()
    inside = torch.minimum(xy.clamp(min=0), xy.new_tensor([width, height]))
    return torch.cat([sample.queries.frame[:, None].float(), inside], dim=-1)


def checked_answer(found: Any, sample: VideoSample) -> Tracked:
    """A tracker's result on the CPU. Raises ValueError unless it is finite and shaped like the labels."""
    answer = as_tracked(found)
    shape = tuple(sample.visible.shape)
    shapes = [tuple(getattr(answer, part).shape) for part in ANSWER]
    if shapes != [(*shape, 2), shape, shape]:
        raise ValueError(
            f"{sample.name}: expected tracks {(*shape, 2)} and as many visibilities and confidences, "
            f"got {shapes[0]}, {shapes[1]} and {shapes[2]}"
        )
    if answer.visible.dtype != torch.bool:
        raise ValueError(f"{sample.name}: expected visible as true or false, got {answer.visible.dtype}")
    if not answer.tracks.isfinite().all():
        raise ValueError(f"{sample.name}: the tracker returned positions that are not finite")
    return answer


def tapvid_protocol(query_mode: str) -> dict[str, str]:
    """The rules of TAP-Vid in words. Raises ValueError for an unknown mode."""
    if query_mode not in MODES:
        raise ValueError(f"query_mode: expected one of {', '.join(MODES)}, got {query_mode!r}")
    queries, counted_frames = MODES[query_mode]
    return {
        "query_mode": query_mode,
        "queries": queries,
        "counted_frames": counted_frames,
        "queries_outside": "asked for on the border",
        "metric_raster": f"{METRIC_SIZE} x {METRIC_SIZE}",
        "thresholds_px": ", ".join(map(str, THRESHOLDS)),
        "inequality": "strict",
        "visibility": "the tracker's own",
        "mean": "of the videos' values, unweighted",
    }


def parse_resolution(resolution: Resolution) -> tuple[int, int] | None:
    """Height and width, or None for the frames' own. Raises ValueError for anything else."""
    if resolution == NATIVE:
        return None
    sides = [resolution, resolution] if isinstance(resolution, int) else [*resolution]
    if len(sides) != 2 or not all(isinstance(side, int) and side > 0 for side in sides):
        raise ValueError(
            f"resolution: expected {NATIVE}, [height, width] or a square's side in px, got {resolution!r}"
        )
    return int(sides[0]), int(sides[1])


def size_text(size: tuple[int, int] | None) -> str:
    """A frame size for titles and protocols."""
    return NATIVE if size is None else f"{size[0]} x {size[1]}"


class LongVideoBenchmark(TrackBenchmark, ABC):
    """Points of frame 0, tracked to the end of a long video."""

    def run_method(self, method: Tracker, item: VideoSample) -> Tracked:
        """The tracks of all points; a video may have none."""
        if item.tracks.shape[1]:
            return super().run_method(method, item)
        return Tracked(tracks=item.tracks, visible=item.visible, confidence=item.visible.float())

    def picture(self, item: VideoSample, answer: Tracked, path: Path) -> Path:
        """An mp4 of a few hundred frames: a second copy of all would not fit in memory."""
        frames = torch.from_numpy(evenly(len(item.video), DRAWN_FRAMES))
        parts = {name: getattr(item, name)[frames] for name in ("video", *LABELS)}
        return super().picture(replace(item, **parts), answer.map(lambda x: x[frames]), path)


def load_video(
    clips: FrameFolders, index: int, resolution: tuple[int, int] | None
) -> tuple[UInt8[Tensor, "T 3 H W"], tuple[int, int], Stored]:
    """The frames of a recording at a resolution, their stored height and width, and the labels."""
    paths, stored = clips.unread(index)
    if not paths:
        raise ValueError(f"{clips.storage.where(clips.clips[index].images)}: has no frame")
    height, width = clips.storage.array(paths[0], read_frame, "rgb").shape[:2]
    size, resize = resolution or (height, width), None
    if size != (height, width):  # as the official evaluators do it
        resize = partial(cv2.resize, dsize=size[::-1], interpolation=cv2.INTER_LINEAR)
    return clips.storage.video(paths, resize), (height, width), stored


def resized_tracks(
    tracks: Float[np.ndarray, "T N 2"], native: tuple[int, int], video: UInt8[Tensor, "T 3 H W"]
) -> Float[Tensor, "T N 2"]:
    """Tracks in px of stored frames (height, width), in px of the resized video."""
    return rescale(torch.from_numpy(tracks.astype(np.float32)), native, size_of(video))


def evenly(length: int, count: int) -> Int[np.ndarray, " n"]:
    """``count`` indices (or all) at even steps, rounded down as in the official evaluators."""
    return np.linspace(0, length - 1, min(length, count)).astype(np.int64)


def position_errors(item: VideoSample, answer: Tracked, unit: tuple[float, float] | None = None) -> Distances:
    """Errors at 256 x 256, or in units of ``unit`` (x, y) px; infinite where the truth has no position.

    In single precision and in the official order of operations, so that ties at a threshold agree.
    """
    height, width = size_of(item.video)
    scale = torch.tensor(unit or (width / METRIC_SIZE, height / METRIC_SIZE))
    distance = torch.linalg.vector_norm(answer.tracks.float() / scale - item.tracks / scale, dim=-1)
    return distance.masked_fill(~item.located, torch.inf).numpy()


def deltas(distance: Distances, counted: Mask, which: str) -> dict[str, float]:
    """``delta_<which>``, and the shares at TAP-Vid's thresholds that it is the mean of."""
    shares = {f"pts_within_{t}_{which}": share_within(distance, counted, t) for t in THRESHOLDS}
    return {f"delta_{which}": sum(shares.values()) / len(shares), **shares}
