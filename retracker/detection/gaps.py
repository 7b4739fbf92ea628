"""Spread the correction that a look brings over the frames before it, so that it leaves no trace."""

import numpy as np
from jaxtyping import Bool, Inexact
from scipy.ndimage import gaussian_filter1d

ROUNDING = 3.0  # frames: the deviation of the Gaussian that rounds off the corners between two gaps


def spread_over_gaps(
    jumps: Inexact[np.ndarray, "steps A P"], looked: Bool[np.ndarray, "T A"]
) -> Inexact[np.ndarray, "T A P"]:
    """Compute what to add to a signal, so that its jumps at the ends of gaps become smooth slopes.

    ``jumps[t]`` lies between frames t and t + 1. Only the corrections are smoothed, never the motion itself.
    """
    stairs = np.zeros((len(looked), *jumps.shape[1:]), jumps.dtype)
    slopes = np.zeros_like(stairs)
    for animal, own in enumerate(looked.T):
        looks = np.flatnonzero(own)
        for start, end in zip(np.append(0, looks), looks, strict=False):
            if end - start > 1:
                stairs[end, animal] = jumps[end - 1, animal]
                slopes[start + 1 : end + 1, animal] = jumps[end - 1, animal] / (end - start)
    # Straight slopes alone would still change the velocity at each look.
    return gaussian_filter1d(slopes.cumsum(0), ROUNDING, axis=0, mode="nearest") - stairs.cumsum(0)
