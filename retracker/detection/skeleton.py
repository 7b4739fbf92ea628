"""How the parts of a body lie to each other: a tree of the pairs whose offsets vary least."""

from dataclasses import dataclass

import numpy as np
from jaxtyping import Complex, Float, Int
from scipy.sparse.csgraph import breadth_first_order, minimum_spanning_tree

from retracker.detection.body import as_xy, known_mean

WIDENING = 1.5  # of the labels' covariance: they are few, and new videos have new postures
MIN_DEVIATION = 0.02  # body lengths
MIN_PAIRS = 3  # labels of both parts; with fewer their offset may be anything


@dataclass(frozen=True, kw_only=True)
class Skeleton:
    """A pictorial structure (Felzenszwalb and Huttenlocher 2005), in body lengths along a crop's axes."""

    links: Int[np.ndarray, "L 2"]  # parent and child; a parent is the root, or the child of an earlier link
    offsets: Float[np.ndarray, "L 2"]  # of the child from its parent
    precisions: Float[np.ndarray, "L 2 2"]

    def agreement(
        self, link: int, points: Complex[np.ndarray, "*B P K"], freedom: int
    ) -> Float[np.ndarray, "*B K K"]:
        """How well each candidate of a link's parent goes with each of its child, from 0 to 1."""
        parent, child = self.links[link]
        error = as_xy(points[..., child, None, :] - points[..., parent, :, None]) - self.offsets[link]
        squared = (error @ self.precisions[link] * error).sum(-1)
        return (1 + squared / freedom) ** (-freedom / 2 - 1)


def learn_skeleton(aligned: Complex[np.ndarray, "K P"]) -> Skeleton:
    """The skeleton of K animals whose parts are given in their crops, in body lengths."""
    num_parts = aligned.shape[1]
    means, covariances = np.zeros((num_parts, num_parts, 2)), np.zeros((num_parts, num_parts, 2, 2))
    for parent in range(num_parts):
        offsets = as_xy(aligned - aligned[:, parent, None])
        means[parent] = np.nan_to_num(known_mean(offsets))
        errors = offsets - means[parent]
        spread = WIDENING * known_mean(errors[..., None] * errors[..., None, :])
        is_known = np.isfinite(errors[..., 0]).sum(0) >= MIN_PAIRS
        covariances[parent] = np.where(is_known[:, None, None], spread, np.eye(2))
    covariances += MIN_DEVIATION**2 * np.eye(2)

    costs = np.linalg.det(covariances) ** 0.25 * (1 - np.eye(num_parts))
    order, parents = breadth_first_order(minimum_spanning_tree(costs), 0, directed=False)
    pairs = parents[order[1:]], order[1:]
    return Skeleton(
        links=np.stack(pairs, axis=-1), offsets=means[pairs], precisions=np.linalg.inv(covariances[pairs])
    )
