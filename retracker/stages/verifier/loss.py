"""What the verifier learns: whether a track is right, and where between patch and network its point lies."""

from dataclasses import dataclass

import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.stages.verifier.net import Evidence, Verifier
from retracker.types import METRIC_SIZE, SURE_PIXELS, TensorStruct

PRECISE_PIXELS = 0.1  # at 256 x 256: scale of the loss of positions


@dataclass(frozen=True, kw_only=True)
class LabelledEvidence(TensorStruct):
    """Tracks that each begin in the frame after their query."""

    evidence: Evidence
    xy: Float[Tensor, "T N 2"]  # true, as fractions of the frame's width and height
    visible: Bool[Tensor, "T N"]
    valid: Bool[Tensor, "T N"]  # labelled, and not beyond the clip's end


def verifier_loss(verifier: Verifier, batch: LabelledEvidence, max_blend: float) -> Float[Tensor, ""]:
    """Cross-entropy of being visible and close, plus the error of the positions that are."""
    xy, probability, _ = verifier(batch.evidence, None, max_blend)
    error = METRIC_SIZE * (xy / batch.evidence.extent - batch.xy).norm(dim=-1)
    correct = (batch.visible & (error < SURE_PIXELS)).float()
    entropy = F.binary_cross_entropy(probability, correct, reduction="none")
    loss = entropy + correct * (error / PRECISE_PIXELS).log1p()
    return (loss * batch.valid).sum() / batch.valid.sum().clamp(min=1)
