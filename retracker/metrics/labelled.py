"""Scores of tracks as the owner of a video sees them: right, or wrong without saying so."""

from dataclasses import dataclass

from jaxtyping import Bool, Float
from torch import Tensor

from retracker.types import TensorStruct, Tracks

WRONG_FROM = 2.0  # tolerances. Between one and two, the label is as much in doubt as the track.
SURE = 0.9  # confidence


@dataclass(frozen=True, kw_only=True)
class Outcomes(TensorStruct):
    """What became of each labelled position. A hidden point is neither right nor wrong."""

    right: Bool[Tensor, "*T N"]  # reported visible, and within the tolerance
    wrong: Bool[Tensor, "*T N"]  # reported visible, and far away
    sure: Bool[Tensor, "*T N"]  # wrong, with a high confidence


def outcomes(tracked: Tracks, labels: Float[Tensor, "*T N 2"], tolerance: float) -> Outcomes:
    """Compare tracks with labels; all are in pixels of the video."""
    error = (tracked.tracks - labels).norm(dim=-1)
    wrong = tracked.visible & (error > WRONG_FROM * tolerance)
    return Outcomes(
        right=tracked.visible & (error <= tolerance), wrong=wrong, sure=wrong & (tracked.confidence > SURE)
    )
