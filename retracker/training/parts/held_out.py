"""Judge a change to weights on clips that nothing is trained on, through the whole pipeline.

Rendered clips are easier than real video, and tell visible from occluded points more clearly. A small gain on
them may be a loss elsewhere, above all one that comes from hiding more points. So a change must raise AJ by
more than the noise between clips, and must not lower occlusion accuracy.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from math import inf, sqrt

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.benchmarks.tracking import queries_txy
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.sprites import Sprites
from retracker.metrics.tracks import TAPVID_NAMES, after_query, brier, is_correct, scores_where_known
from retracker.metrics.tracks import is_known as is_known
from retracker.progress import with_progress
from retracker.stages.tracker import ReTracker
from retracker.tracking.video import track
from retracker.types import Tracks, VideoSample

KINDS = ("easy", "medium", "hard", "sprites")  # three difficulties of rooms, and layered sprites
NUM_FRAMES = 32
NUM_POINTS = 64
STANDARD_ERRORS = 2.0  # by which a gain must exceed zero; chance does that in one of 40 trials
SMALLEST_GAIN = 0.2  # of AJ, in percent: with few clips the standard error may be small by chance


@dataclass(frozen=True, kw_only=True)
class Scores:
    """How a tracker did on C clips, which have M answers after their queries; TAP-Vid's in percent."""

    jaccard: Float[Tensor, " C"]
    delta: Float[Tensor, " C"]
    occlusion_accuracy: Float[Tensor, " C"]
    brier: Float[Tensor, " C"]  # of the confidence; lower is better
    confidence: Float[Tensor, " M"]
    correct: Bool[Tensor, " M"]  # visible and close, as the confidence promises


@dataclass(frozen=True)
class Gain:
    """The mean of a difference over clips, and its standard error."""

    mean: float
    error: float

    @classmethod
    def of(cls, differences: Float[Tensor, " C"]) -> Gain:
        """Clips without a score do not count."""
        known = differences[differences.isfinite()]
        error = float(known.std()) / sqrt(len(known)) if len(known) > 1 else inf
        return cls(float(known.mean()), error)

    @property
    def is_clear(self) -> bool:
        return self.mean > STANDARD_ERRORS * self.error

    def __str__(self) -> str:
        return f"{self.mean:+.2f}" + ("" if self.error == inf else f" ± {self.error:.2f}")


def is_better(new: Scores, old: Scores) -> bool:
    """Whether AJ is clearly higher on the same clips, and occlusion accuracy is not lower."""
    jaccard = Gain.of(new.jaccard - old.jaccard)
    accuracy = Gain.of(new.occlusion_accuracy - old.occlusion_accuracy)
    return jaccard.is_clear and jaccard.mean >= SMALLEST_GAIN and accuracy.mean >= 0


def describe_change(new: Scores, old: Scores) -> str:
    """The gains in AJ and in occlusion accuracy, with their standard errors."""
    jaccard = Gain.of(new.jaccard - old.jaccard)
    accuracy = Gain.of(new.occlusion_accuracy - old.occlusion_accuracy)
    clips = "one held-out clip" if len(new.jaccard) == 1 else f"{len(new.jaccard)} held-out clips"
    return f"AJ {jaccard}, OA {accuracy} on {clips}"


def render_clips(num_each: int, seed: int) -> list[VideoSample]:
    """``num_each`` clips of each of the ``KINDS``, one kind after the other."""
    shared = {"length": num_each, "num_frames": NUM_FRAMES, "num_points": NUM_POINTS, "seed": seed}
    datasets = [
        Sprites(None, size=384, pace=[0.3, 2.0], **shared)
        if kind == "sprites"
        else Synthetic(difficulty=kind, size=256, **shared)
        for kind in KINDS
    ]
    jobs = [(dataset, index) for dataset in datasets for index in range(num_each)]
    return [dataset[index] for dataset, index in with_progress(jobs, "rendering", unit="clips")]


def score(net: ReTracker, clips: Sequence[VideoSample]) -> Scores:
    """Track the clips as users would."""
    rows = []
    confidences = []
    outcomes = []
    for clip in with_progress(clips, "tracking", unit="clips"):
        result = track(net, clip.video, queries_txy(clip))
        counted = after_query(clip) & is_known(clip)
        confidences.append(result.confidence[counted])
        outcomes.append(is_correct(clip, result.tracks)[counted])
        tracks = Tracks(tracks=result.tracks, visible=result.visible, confidence=result.confidence)
        rows.append(scores_where_known(tracks, clip))
    percent = {name: 100 * torch.tensor([row[name] for row in rows]) for name in TAPVID_NAMES}
    return Scores(
        jaccard=percent["AJ"],
        delta=percent["delta_avg"],
        occlusion_accuracy=percent["OA"],
        brier=torch.tensor([brier(*answers) for answers in zip(confidences, outcomes, strict=True)]),
        confidence=torch.cat(confidences),
        correct=torch.cat(outcomes),
    )
