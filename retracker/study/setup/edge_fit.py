"""Fitting a similarity to matched edges, and how far they settle it.

Arenas have long edges and few corners. A match slides along its edge, so only its error across the edge
counts ("point to line", as in ICP), which OpenCV's estimators do not offer. Lengths are in pixels of a
background.
"""

import numpy as np
from jaxtyping import Bool, Complex, Float
from scipy.linalg import eigh

from retracker.study.setup.edges import Edges
from retracker.study.setup.placements import Similarity

INLIER_PX = 2.0  # leaves room for a lens that distorts, and for a camera that has tilted a little
ALONG_WEIGHT = 0.05  # of an error along the edge: enough to settle only what the edges leave open
NUM_SAMPLES = 300  # of RANSAC; if 40 % of the matches agree, the chance to miss them is below 1 in 1,000
SAMPLE_SIZE = 4  # a similarity has four unknowns, and an edge fixes one
NUM_REFITS = 5  # of reweighted least squares, which has settled by then
NORMAL_ERROR = 0.15  # radians, at most
USUAL_MOVE = np.array([0.2, 0.2, 200, 200])  # of a factor and a shift: all that is known without any edge


def consensus(matches: Edges) -> Similarity | None:
    """Find the similarity that most of the matches agree with (RANSAC); None if they are too few."""
    if len(matches.start) < 2 * SAMPLE_SIZE:
        return None

    # Solve for the way back, so that the errors are linear, and lie in the image whose normals are known.
    rows = np.stack(
        [_rows(matches.end, matches.normal), ALONG_WEIGHT * _rows(matches.end, 1j * matches.normal)]
    )
    targets = matches.start / matches.normal
    targets = np.stack([targets.real, ALONG_WEIGHT * targets.imag])
    products = np.einsum("dni,dnj->nij", rows, rows)
    moments = np.einsum("dni,dn->ni", rows, targets)

    def support(solutions: Float[np.ndarray, "*S 4"]) -> Float[np.ndarray, "*S N"]:
        """Tukey's biweight of each match's error across its edge."""
        error = (solutions @ rows[0].T - targets[0]) / INLIER_PX
        return matches.weight * np.maximum(1 - error**2, 0) ** 2

    rng = np.random.default_rng(0)  # a video is placed alike in every table
    chances = matches.weight / matches.votes
    samples = rng.choice(len(chances), (NUM_SAMPLES, SAMPLE_SIZE), p=chances)
    solutions = (np.linalg.pinv(products[samples].sum(1)) @ moments[samples].sum(1)[..., None])[..., 0]
    solution = solutions[support(solutions).sum(1).argmax()]
    for _ in range(NUM_REFITS):
        weight = support(solution)
        solution = np.linalg.pinv(np.tensordot(weight, products, 1)) @ (weight @ moments)
    back = Similarity(complex(*solution[:2]), complex(*solution[2:]))
    return back.inverse() if back.zoom else None


def agreeing(matches: Edges, motion: Similarity) -> Bool[np.ndarray, " N"]:
    return matches.across(motion, matches.end) < INLIER_PX


def uncertainty_px(inliers: Edges, places: Complex[np.ndarray, " K"], radius: float) -> float:
    """Find the largest standard error of some places and of a radius, if that of a clear edge is one pixel.

    It is large if the edges are few, lie close together as on an animal, or leave a move open, as the rim of
    a round pool leaves its turn.
    """
    rows = _rows(inliers.start, inliers.normal)
    along = _rows(inliers.start, 1j * inliers.normal)
    prior = np.diag(USUAL_MOVE**-2.0)
    information = rows.T @ (inliers.weight[:, None] * rows)
    total = information + along.T @ (inliers.weight[:, None] * along) + prior

    # A move along the edges crosses them a little, too, since their normals are noisy. That tells nothing.
    shares, moves = eigh(information, total)
    settled = (total @ moves) * np.sqrt(np.where(shares > NORMAL_ERROR**2, shares, 0))
    covariance = np.linalg.inv(settled @ settled.T + prior)
    ones = np.ones_like(places)
    wanted = np.vstack([_rows(places, ones), _rows(places, 1j * ones), [radius, 0, 0, 0]])
    return float(np.einsum("ni,ij,nj->n", wanted, covariance, wanted).max() ** 0.5)


def _rows(
    places: Complex[np.ndarray, " N"], direction: Complex[np.ndarray, " N"]
) -> Float[np.ndarray, "N 4"]:
    """How far the places move in these directions with each part of a similarity's factor and shift."""
    ones = np.ones_like(places)
    return (np.stack([places, 1j * places, ones, 1j * ones], axis=-1) / direction[:, None]).real
