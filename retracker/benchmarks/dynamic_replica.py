"""Dynamic Replica as CoTracker evaluates it: the first 300 frames of each sequence of the valid split.

The tracker sees frames as stored; every point is queried in frame 0, also if it is hidden there. Differences
from the official evaluator:

* A point outside the frame in frame 0 is queried on the border; the official one queries outside.
* It draws 256 points anew in each run, without a fixed seed; ``choose: even`` takes every n-th point,
  ``choose: random`` is one such draw. As there, points that are rarely visible are left out afterwards.
* A video without hidden points has no delta on hidden points and is left out of its mean; officially it
  counts as 0.
"""

from collections.abc import Sequence

import numpy as np
import torch

from retracker.benchmarks import tracking
from retracker.benchmarks.protocol import Column, Curve, Tracked, columns_at, locate
from retracker.data.datasets.dynamic_replica import DynamicReplica
from retracker.metrics.tapvid import THRESHOLDS
from retracker.metrics.tracks import survival
from retracker.types import VideoSample

CAMERA = "left"
PUBLISHED_VIDEOS = 20
PUBLISHED_FRAMES = 300
PUBLISHED_POINTS = 256
RARELY = 10  # frames: a point that is visible in no more is left out
LOST = 50  # in units of the metric: a point that is farther off has not survived
CHOICES = ("even", "random")
GROUPS = {"visible": "visible points", "occluded": "hidden points", "all": "all points"}
VISIBLE = Column("delta_vis", "delta_visible")
OCCLUDED = Column("delta_occ", "delta_occluded")
SURVIVAL = Column("survival", "survival_50")


class DynamicReplicaBenchmark(tracking.LongVideoBenchmark):
    """The sequences of one split. Errors are in 255ths of width - 1 and height - 1, after the first frame in
    which the point is visible."""

    title = "Dynamic Replica"
    columns = (
        VISIBLE,
        OCCLUDED,
        Column("delta_all", "delta_all"),
        SURVIVAL,
        tracking.AJ_RD,
        *columns_at(THRESHOLDS, "<{} px", "pts_within_{}_visible"),
    )
    headline = (VISIBLE, OCCLUDED, SURVIVAL)
    curves = tuple(
        Curve(f"{points} found within", f"pts_within_{{}}_{which}", THRESHOLDS, "255ths of the frame")
        for which, points in GROUPS.items()
    )
    ranked_by = VISIBLE.metric

    def __init__(
        self, name: str, root: str, needs: Sequence[str], frames: int, points: int, choose: str
    ) -> None:
        if choose not in CHOICES:
            raise ValueError(f"choose: expected {' or '.join(CHOICES)}, got {choose!r}")
        self.name, self.frames, self.points, self.choose = name, frames, points, choose
        storage, index = locate(root, needs, self.title)
        *top, split, _ = index.split("/")
        self.sequences = DynamicReplica(storage.where("/".join(top)), split, CAMERA)
        self.items = [film.name for film in self.sequences.films]
        lacks_videos = len(self) < PUBLISHED_VIDEOS
        self.is_subset = lacks_videos or frames < PUBLISHED_FRAMES or points < PUBLISHED_POINTS
        self.protocol = {
            "split": split,
            "camera": CAMERA,
            "sequences": f"{len(self)} of {self.sequences.num_listed}",
            "frames": f"the first {frames}",
            "input": "native",
            "queries": "each point where it is in frame 0",
            "queries_outside": "asked for on the border (official: outside)",
            "points": f"{points}, choice: {choose} (official: random, seed not fixed); of those, the ones "
            f"visible in more than {RARELY} frames",
            "visible": "as stored, and 0 <= x <= W-1 and 0 <= y <= H-1",
            "metric_unit": "x: (W-1)/255 px, y: (H-1)/255 px",
            "thresholds": list(THRESHOLDS),
            "inequality": "strict",
            "evaluated_frames": "after the first in which the point is visible",
            "survival": f"mean over frames and points until a visible point is more than {LOST} off",
            "undefined": "delta of a group without frames is undefined (official: 0)",
        }

    def read(self, index: int) -> VideoSample:
        frames = range(min(self.frames, self.sequences.num_frames(index)))
        video, stored = self.sequences.stored(index, frames)  # T N 3: x, y, visible
        if self.choose == "even":
            chosen = tracking.evenly(stored.shape[1], self.points)
        else:
            draw = torch.randperm(stored.shape[1], generator=torch.Generator().manual_seed(0))
            chosen = draw[: self.points].numpy()
        stored = stored[:, chosen]
        located = np.isfinite(stored[..., :2]).all(-1)
        tracks = np.where(located[..., None], stored[..., :2], 0).astype(np.float32)
        last = np.array([video.shape[-1] - 1, video.shape[-2] - 1])
        inside = ((tracks >= 0) & (tracks <= last)).all(-1)
        visible = (stored[..., 2] > 0.5) & located & inside
        often = visible.sum(0) > RARELY
        visible, located, tracks = visible[:, often], located[:, often], tracks[:, often]
        return self.first_frame_clip(index, video, torch.from_numpy(tracks), visible=visible, located=located)

    def score(self, item: VideoSample, answer: Tracked) -> dict[str, float]:
        """Shares in [0, 1]."""
        height, width = item.video.shape[-2:]
        distance = tracking.position_errors(item, answer, ((width - 1) / 255, (height - 1) / 255))
        visible = item.visible.numpy()
        begun = np.arange(len(visible))[:, None] > visible.argmax(0)
        scores = {SURVIVAL.metric: survival(distance, visible, LOST)}
        for which, counted in (("visible", visible), ("occluded", ~visible), ("all", np.ones_like(visible))):
            scores |= tracking.deltas(distance, counted & begun, which)
        return scores | tracking.score_returns(item, answer)
