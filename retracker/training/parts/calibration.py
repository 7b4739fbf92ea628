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
from retracker.checkpoint.settings import with_settings
from retracker.metrics.tracks import after_query, is_correct
from retracker.progress import with_progress
from retracker.stages.tracker import ReTracker
from retracker.tracking.video import track
from retracker.training.parts.fitting import Fitting
from retracker.training.parts.held_out import Gain, Scores, is_better, is_known, score
from retracker.training.weight_files import reconfigured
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


@dataclass(frozen=True, kw_only=True)
class CalibrationFit:
    """The part of ``configs/part/calibration.yaml``."""

    clips: int
    held_out_clips: int

    def __call__(self, net: ReTracker, fitting: Fitting) -> ReTracker:
        clips = list(fitting.labelled_clips(fitting.limited(self.clips)))
        calibrated = calibrate(net, clips, fitting.held_out_clips(self.held_out_clips)).net
        verdict = "kept" if calibrated.config == with_settings(net.config) else "changed"
        fitting.report(
            f"calibration, {verdict}: visible_threshold {calibrated.visible_threshold}, "
            f"confidence_scale {calibrated.confidence_scale}, confidence_shift {calibrated.confidence_shift}"
        )
        return calibrated


def calibrate(net: ReTracker, clips: Sequence[VideoSample], held_out: Sequence[VideoSample]) -> Calibration:
    """Fit the confidence on ``clips``; check it, and try thresholds, on ``held_out``."""
    logits, correct = network_answers(net, clips)
    scale, shift = net.confidence_scale, net.confidence_shift
    if correct.any() and not correct.all():  # else there is nothing to fit, as after a few steps of training
        scale, shift = fit_platt(logits, correct)
    rescaled = reconfigured(net, {"confidence_scale": scale, "confidence_shift": shift})
    confidence = ConfidenceFit(
        scale=scale, shift=shift, before=score(net, held_out), after=score(rescaled, held_out)
    )
    if confidence.is_accepted:
        net = rescaled

    by_threshold = {net.visible_threshold: confidence.after if confidence.is_accepted else confidence.before}
    for value in set(THRESHOLDS) - by_threshold.keys():
        by_threshold[value] = score(reconfigured(net, {"visible_threshold": value}), held_out)
    chosen = choose_threshold(by_threshold, net.visible_threshold)
    return Calibration(
        net=reconfigured(net, {"visible_threshold": chosen}),
        confidence=confidence,
        by_threshold=dict(sorted(by_threshold.items())),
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
    for clip in with_progress(clips, "tracking", unit="clips"):
        # Without patches no later stage changes the confidence, and with a threshold cuts hide nothing.
        result = track(uncalibrated, clip.video, queries_txy(clip), subpixel=False, visible_threshold=0)
        counted = after_query(clip) & is_known(clip)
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
