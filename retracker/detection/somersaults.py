"""Hide an animal that seems to turn half round and back. A half-covered rump passes for a head."""

from dataclasses import replace

import numpy as np
from jaxtyping import Bool
from scipy.ndimage import uniform_filter1d

from retracker.detection.decoding import Candidates

REACH = 12  # frames before and after one, whose headings it is compared with
OPPOSED = -0.5  # mean cosine with these, below which it is reversed
FAINT = 0.75  # of their mean probability. An animal that is seen as clearly has turned, as in a time lapse.


def without_somersaults(candidates: Candidates) -> Candidates:
    """Take reversed animals as not seen. Like others that are lost, they rest where they were last."""
    is_reversed = _reversed(candidates)
    if not is_reversed.any():
        return candidates
    num_frames, num_animals = is_reversed.shape
    rows = np.where(is_reversed, np.argmin(is_reversed, axis=0), np.arange(num_frames)[:, None])
    resting = candidates[np.maximum.accumulate(rows), np.arange(num_animals)]
    resting.probability[is_reversed] = 0
    resting.carried[is_reversed] = np.nan
    resting.carried[1:][is_reversed[:-1]] = np.nan
    return replace(resting, looked=candidates.looked)


def _reversed(candidates: Candidates) -> Bool[np.ndarray, "T A"]:
    def around(values: np.ndarray) -> np.ndarray:
        return uniform_filter1d(values, 2 * REACH + 1, axis=0, mode="constant")

    probability = candidates.probability[..., 0].mean(-1, dtype=float)
    is_seen = probability > 0
    heading = np.exp(1j * np.angle(candidates.axis).astype(float))
    total = around(probability)
    is_opposed = (heading.conj() * around(probability * heading)).real < OPPOSED * total
    is_faint = probability * around(is_seen.astype(float)) < FAINT * total
    return is_seen & is_opposed & is_faint
