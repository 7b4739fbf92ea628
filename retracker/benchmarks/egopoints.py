"""EgoPoints as its authors evaluate it: hand-annotated points in kitchens that leave the view and return.

Delta is measured where a position was annotated, at two sets of thresholds. Other metrics measure whether the
tracker places a point inside the frame where it is in view, and outside where it is not, and how many
positions it finds after the point was last out of view. As in the official code, that last metric counts the
tracker's positions from the last frame in which it rightly placed the point outside, but divides by the
positions after the point was last out of view, so that it may exceed 1.

A metric without anything to measure is undefined and the video left out of its mean; officially a delta
counts as 0.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import torch
from jaxtyping import Bool
from torch import Tensor

from retracker.benchmarks import tracking
from retracker.benchmarks.protocol import Column, Curve, Tracked, columns_at, locate
from retracker.data.datasets.egopoints import EgoPoints
from retracker.data.datasets.frames import to_bool
from retracker.metrics.tapvid import THRESHOLDS
from retracker.metrics.tracks import Distances, Mask, median_trajectory_error, share, share_within
from retracker.types import VideoSample

PUBLISHED_VIDEOS = 517
STAR = (8, 16, 24)  # px: the thresholds of delta* and of re-identification
VIEW = (384, 512)  # px, height and width: the frame in which re-identification is measured
DELTA = Column("delta_avg", "delta_avg")
DELTA_STAR = Column("delta*", "delta_star")
REIDENTIFIED = Column("ReID delta", "delta_reidentified")


@dataclass(frozen=True, kw_only=True)
class EgoClip(VideoSample):
    """A video whose points are ``located`` where a position was annotated, ``labelled`` where visibility was.

    Where a point is out of view and its position unknown, its track lies beside the frame.
    """

    out_of_view: Bool[Tensor, "*B T N"]
    occluded: Bool[Tensor, "*B T N"]


class EgoPointsBenchmark(tracking.LongVideoBenchmark):
    """All videos below a folder; errors in px at 256 x 256, but those of re-identification at 384 x 512."""

    columns = (
        DELTA,
        DELTA_STAR,
        REIDENTIFIED,
        Column("IVA", "in_view_accuracy"),
        Column("OOVA", "out_of_view_accuracy"),
        tracking.OA,
        Column("MTE px", "median_error", percent=False, better="lower"),
        tracking.AJ_RD,
        *columns_at(THRESHOLDS, "<{} px", "pts_within_{}_avg"),
    )
    headline = (DELTA, DELTA_STAR, REIDENTIFIED, tracking.OA)
    curves = (Curve("annotated positions found within", "pts_within_{}_avg", THRESHOLDS, tracking.UNIT),)
    ranked_by = DELTA.metric

    def __init__(self, name: str, root: str, needs: Sequence[str], resolution: tracking.Resolution) -> None:
        self.name, self.resolution = name, tracking.parse_resolution(resolution)
        self.title = f"EgoPoints, {tracking.size_text(self.resolution)}"
        storage, labels = locate(root, needs, self.title)
        self.clips = EgoPoints(storage.where("/".join(labels.split("/")[:-2])))
        self.items = [clip.folder for clip in self.clips.clips]
        self.is_subset = len(self) < PUBLISHED_VIDEOS
        self.protocol = {
            "sequences": len(self.clips),
            "frames": "all",
            "input": tracking.size_text(self.resolution),
            "resize": "OpenCV, bilinear",
            "queries": "each point where it is in frame 0",
            "points": "all",
            "metric_unit": f"x: W/{tracking.METRIC_SIZE} px, y: H/{tracking.METRIC_SIZE} px",
            "thresholds": list(THRESHOLDS),
            "thresholds_star": list(STAR),
            "inequality": "strict",
            "evaluated_frames": "all but frame 0; OA and MTE: all",
            "delta_avg": "over annotated positions",
            "IVA": "annotated or occluded points that are taken to be in 0 <= x <= W, 0 <= y <= H",
            "OOVA": "points out of view that are taken to be outside of it",
            "ReID": f"positions after the point was last out of view, px at {tracking.size_text(VIEW)}; "
            "the tracker's count from where it last rightly took the point to be out of view",
            "OA": "where visibility was annotated",
            "MTE": "median over annotated frames, mean over points",
            "undefined": "a metric without anything to measure it on is undefined (official delta: 0)",
        }

    def read(self, index: int) -> EgoClip:
        video, native, stored = tracking.load_video(self.clips, index, self.resolution)
        masks = {name: to_bool(mask) for name, mask in stored.masks.items()}
        finite = np.isfinite(stored.tracks).all(-1)
        located = masks["valids"] & finite
        tracks = tracking.resized_tracks(np.where(finite[..., None], stored.tracks, 0), native, video)
        labels = {"visible": masks["visibs"], "labelled": masks["vis_valids"], "located": located}
        clip = self.first_frame_clip(index, video, tracks, **labels)
        outside, occluded = (torch.from_numpy(masks[name]) for name in ("out_of_view", "occluded"))
        beside = tracks.new_tensor([-video.shape[-1], -video.shape[-2]])
        placed = torch.where((outside & ~clip.located)[..., None], beside, tracks)
        return EgoClip(**vars(replace(clip, tracks=placed)), out_of_view=outside, occluded=occluded)

    def score(self, item: VideoSample, answer: Tracked) -> dict[str, float]:
        """Shares in [0, 1] and an error in px."""
        assert isinstance(item, EgoClip)
        height, width = item.video.shape[-2:]
        distance = tracking.position_errors(item, answer)
        valid, known, outside = (part.numpy() for part in (item.located, item.labelled, item.out_of_view))
        star = [share_within(distance[1:], valid[1:], t) for t in STAR]
        correct = (answer.visible == item.visible).numpy()
        x, y = answer.tracks.numpy().transpose(2, 0, 1)
        placed_inside = (x >= 0) & (x <= width) & (y >= 0) & (y <= height)  # T N
        in_view = valid[1:].astype(int) + item.occluded.numpy()[1:]  # 2 where both are, as officially
        in_px = tracking.position_errors(item, answer, (width / VIEW[1], height / VIEW[0]))
        return {
            **tracking.deltas(distance[1:], valid[1:], "avg"),
            "delta_star": sum(star) / len(star),
            "delta_reidentified": _reidentified(in_px, valid, outside, outside & ~placed_inside),
            "in_view_accuracy": share(in_view * placed_inside[1:], in_view),
            "out_of_view_accuracy": share((outside & ~placed_inside)[1:], outside[1:]),
            "occlusion_accuracy": share(correct & known, known),
            "median_error": median_trajectory_error(distance, valid),
            **tracking.score_returns(item, answer),
        }


def _reidentified(distance: Distances, valid: Mask, outside: Mask, found_outside: Mask) -> float:
    if not outside[1:].any():
        return float("nan")
    wanted = (valid & (_frames_since_last(outside) > 0))[1:]
    tracked = _frames_since_last(found_outside & (np.arange(len(valid)) > 0)[:, None]) >= 0
    shares = [share((valid & tracked & (distance < t))[1:], wanted) for t in STAR]
    return sum(shares) / len(shares)


def _frames_since_last(mask: Mask) -> np.ndarray:
    """How many frames ago each point's mask was set for the last time; negative before, and if never."""
    length = len(mask)
    last = np.where(mask.any(0), length - 1 - mask[::-1].argmax(0), 2 * length)
    return np.arange(length)[:, None] - last
