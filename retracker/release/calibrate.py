"""Fit a tracker's confidence and its visible threshold. Each changes only if the pipeline clearly gains.

Neither is a mere matter of reporting. Confidence decides when a point follows its motion layer; the threshold
decides which patches are aligned and where the verifier vetoes. So every candidate tracks the clips anew.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.benchmarks.tracking import queries_txy
from retracker.metrics.tracks import after_query, is_correct
from retracker.release.files import reconfigured
from retracker.release.held_out import Gain, Scores, is_better, progress, score
from retracker.stages.tracker import ReTracker
from retracker.tracking.video import track
from retracker.types import VideoSample

SEED = 31415926  # of the clips; far from any training run's
THRESHOLDS = (0.05, 0.12, 0.2, 0.3, 0.4)
LOGIT_EPSILON = 1e-6  # float32 confidences closer than this to 0 or 1 have lost their logit


@dataclass(frozen=True, kw_only=True)
class ConfidenceFit:
    """Scale and shift of the certainty logit, and the scores without and with them on other clips."""

    scale: float
    shift: float
    before: Scores
    after: Scores

    @property
    def is_accepted(self) -> bool:
        """Whether the confidence is clearly more accurate, and the tracks are not clearly worse."""
        jaccard_loss = Gain.of(self.before.jaccard - self.after.jaccard)
        accuracy_loss = Gain.of(self.before.occlusion_accuracy - self.after.occlusion_accuracy)
        is_worse = jaccard_loss.is_clear or accuracy_loss.is_clear
        return Gain.of(self.before.brier - self.after.brier).is_clear and not is_worse


@dataclass(frozen=True, kw_only=True)
class Calibration:
    """The calibrated net, and the evidence for its values."""

    net: ReTracker
    confidence: ConfidenceFit
    by_threshold: Mapping[float, Scores]


def calibrate(net: ReTracker, clips: Sequence[VideoSample]) -> Calibration:
    """Fit the confidence on every second clip and check it on the others; then try thresholds on all."""
    scale, shift = fit_platt(*network_answers(net, clips[::2]))
    rescaled = reconfigured(net, {"confidence_scale": scale, "confidence_shift": shift})
    confidence = ConfidenceFit(
        scale=scale, shift=shift, before=score(net, clips[1::2]), after=score(rescaled, clips[1::2])
    )
    if confidence.is_accepted:
        net = rescaled
    thresholds = sorted({*THRESHOLDS, net.visible_threshold})
    by_threshold = {
        value: score(reconfigured(net, {"visible_threshold": value}), clips) for value in thresholds
    }
    chosen = choose_threshold(by_threshold, net.visible_threshold)
    return Calibration(
        net=reconfigured(net, {"visible_threshold": chosen}), confidence=confidence, by_threshold=by_threshold
    )


def choose_threshold(by_threshold: Mapping[float, Scores], current: float) -> float:
    """The threshold with the highest AJ among those that are better than the current one, else that one."""
    better = [value for value, scores in by_threshold.items() if is_better(scores, by_threshold[current])]
    return max(better, key=lambda value: float(by_threshold[value].jaccard.nanmean()), default=current)


def network_answers(
    net: ReTracker, clips: Sequence[VideoSample]
) -> tuple[Float[Tensor, " M"], Bool[Tensor, " M"]]:
    """The network's certainty logits after each query, and whether it was right."""
    uncalibrated = reconfigured(net, {"confidence_scale": 1.0, "confidence_shift": 0.0})
    logits = []
    outcomes = []
    for clip in progress(clips, "tracking"):
        # Without patches no later stage changes the confidence, and with a threshold cuts hide nothing.
        result = track(uncalibrated, clip.video, queries_txy(clip), subpixel=False, visible_threshold=0)
        counted = after_query(clip)
        logits.append(result.confidence[counted].double().logit(LOGIT_EPSILON))
        outcomes.append(is_correct(clip, result.tracks)[counted])
    return torch.cat(logits), torch.cat(outcomes)


def fit_platt(logits: Float[Tensor, " M"], correct: Bool[Tensor, " M"]) -> tuple[float, float]:
    """Scale and shift of the logits with the least cross-entropy: logistic regression (Platt 1999)."""
    if correct.all() or not correct.any():
        raise ValueError(
            "confidence cannot be fitted: on these clips the net is always right, or always wrong"
        )
    parameters = torch.tensor([1.0, 0.0], dtype=torch.float64, requires_grad=True)
    solver = torch.optim.LBFGS([parameters], max_iter=100, line_search_fn="strong_wolfe")

    def cross_entropy() -> Tensor:
        solver.zero_grad()
        loss = F.binary_cross_entropy_with_logits(parameters[0] * logits + parameters[1], correct.to(logits))
        loss.backward()
        return loss

    solver.step(cross_entropy)
    scale, shift = (round(value, 4) for value in parameters.tolist())
    return scale, shift
