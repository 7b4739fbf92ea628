"""Score trackers on held-out clips: by tracking forward and back, and against the pseudo-labels."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import cast

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.benchmarks.protocol import NamedMethod, Tracker
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.geometry.coords import scale_256
from retracker.labelling.labeller import as_queries, cycle
from retracker.matching.matcher import grid_points
from retracker.types import VideoSample

# The names of the shares of positions near their label, and their distances in pixels at 256 x 256.
NEAR_LABEL = {f"<{limit:g} px of label %": limit for limit in (1.0, 2.0, 4.0)}


def spread_evenly(num_clips: int, limit: int) -> list[int]:
    """The indices of at most ``limit`` clips, from the first to the last."""
    return torch.linspace(0, num_clips - 1, min(limit, num_clips)).round().long().tolist()


def score_trackers(
    trackers: Sequence[NamedMethod],
    clips: TracksFolder,
    indices: Sequence[int],
    grid: int,
    progress: Callable[[], None],
) -> dict[str, dict[str, float]]:
    """The mean scores of each tracker on some clips; ``progress`` is called for each clip and tracker."""
    clip_scores: dict[str, list[dict[str, float]]] = defaultdict(list)
    for index in indices:
        sample = clips[index]
        for tracker in trackers:
            clip_scores[tracker.name].append(measure(tracker, sample, grid))
            progress()
    return {name: mean_scores(scores) for name, scores in clip_scores.items()}


def measure(tracker: NamedMethod, sample: VideoSample, grid: int) -> dict[str, float]:
    """One clip's scores: of ``grid`` x ``grid`` points tracked forward and back, and those of NEAR_LABEL."""
    method = cast(Tracker, tracker.method)
    height, width = sample.video.shape[-2:]
    scores = cycle(method, sample.video, grid_points(height, width, grid)).scores()
    distances = distances_from_labels(method, sample)
    near = {name: 100 * (distances < limit).float().mean().item() for name, limit in NEAR_LABEL.items()}
    return scores | near


def distances_from_labels(method: Tracker, sample: VideoSample) -> Float[Tensor, " K"]:
    """How far a tracker is from each labelled position after a query, in pixels at 256 x 256."""
    tracked = method(sample.video, as_queries(sample.queries.frame, sample.queries.xy))
    after_query = torch.arange(len(sample.video))[:, None] > sample.queries.frame
    distance = (tracked.tracks - sample.tracks).norm(dim=-1) / scale_256(sample.video)
    return distance[sample.located & after_query]


def mean_scores(clips: Sequence[dict[str, float]]) -> dict[str, float]:
    """The mean of each score over the clips in which it is defined."""
    scores = torch.tensor([list(clip.values()) for clip in clips], dtype=torch.float64)
    return {name: column.nanmean().item() for name, column in zip(clips[0], scores.T, strict=True)}
