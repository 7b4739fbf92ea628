"""The confidences of the positions that a person's answer has settled, which ``settled`` marks."""

import numpy as np
from jaxtyping import Bool, Float

APPROVED = 0.95  # of a visible position: sure, but less so than what the person has placed
DISMISSED = 0.0009  # of a hidden one: below all that a detector gives, and not the 0 of an untracked frame
EARLIER_APPROVED, EARLIER_DISMISSED = np.float32(0.8999), np.float32(0.0009)


def from_earlier_marks(
    visible: Bool[np.ndarray, "*shape"], confidence: Float[np.ndarray, "*shape"]
) -> tuple[Bool[np.ndarray, "*shape"], Float[np.ndarray, "*shape"]]:
    """Give ``settled`` and the present confidences to a file that marks answers by two exact confidences."""
    settled = confidence == np.where(visible, EARLIER_APPROVED, EARLIER_DISMISSED)
    return settled, np.where(settled & visible, np.float32(APPROVED), confidence)
