"""Draw the parts that a net has found towards the labelled postures, as far as the net is known to err.

Points along a tongue or a lip have no mark of their own, and slide along its contour. It is the posterior
mean of a factor analysis, in which the net's error on held-out labels is the noise.
"""

from dataclasses import dataclass

import numpy as np
from jaxtyping import Complex, Float

from retracker.detection.body import Body, as_complex, as_xy, known_mean
from retracker.detection.decoding import CHUNK, Candidates, closeness
from retracker.detection.keyframes import Positions
from retracker.detection.report import Report

MAX_MODES = 12
OWN_SHARE = 0.3  # of a part's variance, by which it may leave the modes: labels are few, and postures many
MIN_DEVIATION = 0.01  # body lengths, likewise
# Of the held-out distance, for each of x and y: the net learnt from fewer labels and steps before that test.
NOISE_SHARE = 0.5
NOVEL = 3.0  # standard deviations, beyond which a part has left the labelled postures
REACH = 4.0  # times that noise, within which candidates are of one place


@dataclass(frozen=True, kw_only=True)
class Postures:
    """How the labelled bodies vary, in body lengths along a crop's axes."""

    mean: Float[np.ndarray, "P 2"]
    modes: Float[np.ndarray, "M P 2"]  # principal components, each as long as its standard deviation
    noise: float  # the standard deviation of the net's error

    def nearest(self, found: Positions, candidates: Candidates) -> Positions:
        """Give the likeliest true positions. The less sure a part is, the more the others say of it.

        Candidates that lie within the net's error of a position are no rivals, and add to its confidence.
        """
        points, confidence = found[0].copy(), found[1].copy()
        for start in range(0, len(points), CHUNK):
            rows = np.s_[start : start + CHUNK]
            chunk = candidates[rows]
            centre, axis = chunk.centre[..., None], chunk.axis[..., None]
            offsets = as_xy((points[rows] - centre) / axis) - self.mean
            on_body = as_complex(self.mean + self._posterior(offsets, confidence[rows]))
            points[rows] = centre + axis * on_body
            support = chunk.probability * closeness(chunk.on_body - on_body[..., None], REACH * self.noise)
            confidence[rows] = np.maximum(confidence[rows], support.sum(-1))
        return points, confidence

    def _posterior(
        self, offsets: Float[np.ndarray, "T A P 2"], confidence: Float[np.ndarray, "T A P"]
    ) -> Float[np.ndarray, "T A P 2"]:
        """A part that lies far from what the others say has a new posture, and is left free."""
        own = OWN_SHARE * (self.modes**2).sum(0) + MIN_DEVIATION**2
        usual = own + self.noise**2 / confidence[..., None].clip(1e-6)
        misfit = offsets - self._shared(offsets, usual)
        novelty = ((misfit**2).sum(-1) - NOVEL**2 * usual.mean(-1)).clip(0)[..., None]
        shared = self._shared(offsets, usual + novelty)
        return shared + (own + novelty) / (usual + novelty) * (offsets - shared)

    def _shared(
        self, offsets: Float[np.ndarray, "T A P 2"], variance: Float[np.ndarray, "T A P 2"]
    ) -> Float[np.ndarray, "T A P 2"]:
        """Fit the modes to offsets that have this variance beside them."""
        modes = self.modes.reshape(len(self.modes), -1)
        weighted = modes / variance.reshape(*offsets.shape[:2], 1, -1)  # T A M 2P
        information = np.eye(len(modes)) + weighted @ modes.T
        factors = np.linalg.solve(information, weighted @ offsets.reshape(*offsets.shape[:2], -1, 1))
        return (factors[..., 0] @ modes).reshape(offsets.shape)


def learn_postures(
    animals: Complex[np.ndarray, "K P"], body: Body, report: Report | None, earlier: Postures | None = None
) -> Postures | None:
    """Those of a subject that is always seen from one side; None if the net's error is not known.

    A net that goes on from an ``earlier`` one errs no more: its report is only of the new, hard frames.
    """
    noises = [] if earlier is None else [earlier.noise]
    if report is not None and report.usual_px is not None:
        noises.append(NOISE_SHARE * report.usual_px / (body.length * abs(body.turn)))
    if not noises:
        return None
    aligned = as_xy(np.array([body.pose_of(one).to_crop(one) for one in animals]) / body.length)
    aligned[np.isnan(aligned).any(-1)] = np.nan
    mean = np.nan_to_num(known_mean(aligned))
    counts = np.isfinite(aligned).sum(0).clip(1)
    offsets = np.nan_to_num(aligned - mean) / np.sqrt(counts)
    _, deviations, directions = np.linalg.svd(offsets.reshape(len(offsets), -1), full_matrices=False)
    return Postures(
        mean=mean,
        modes=(deviations[:, None] * directions)[:MAX_MODES].reshape(-1, *mean.shape),
        noise=min(noises),
    )
