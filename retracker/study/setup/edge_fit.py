"""Fitting a placement to matched edges, and judging whether it can be trusted.

Arenas have long edges and few corners. A match slides along its edge, so only its error across the edge
counts ("point to line", as in ICP), which OpenCV's estimators do not offer. Lengths are in pixels of a
background.
"""

from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Bool, Complex, Float

from retracker.study.setup.placements import Placement

# Fitting.
INLIER_PX = 2.0  # leaves room for a lens that distorts, and for a camera that has tilted a little
CLEAR_GRADIENT = 4.0  # grey levels a pixel; noise shifts fainter edges, so they count for less
ALONG_WEIGHT = 0.05  # of an error along the edge: enough to settle only what the edges leave open
NUM_SAMPLES = 300  # of RANSAC; if 40 % of the matches agree, the chance to miss them is below 1 in 1,000
SAMPLE_SIZE = 4  # a similarity has four unknowns, and an edge fixes one
NUM_REFITS = 5  # of reweighted least squares, which has settled by then

# Judging. Edges are counted by their weights.
NUM_NEAR = 120  # the nearest edges that are heard at least: thrice those of an animal that rests in a zone
MIN_KEPT = 0.9  # of the votes near the setup; noise costs the whole picture's fit fewer, and a push more
MIN_FOUND = 1 / 3  # share of the edges in view; another arena shares less, and other bedding leaves more
MIN_AGREEING = 0.5  # share of the matches near the setup: the majority
MAX_TURN_DEG = 22.5  # beyond it, a maze of eight arms fits as well when it is turned the other way
STILL_PX = 1.0  # compression and changes of light shift edges by less
MAX_LEVERAGE = 2.0  # by how much an error of the edges may grow towards the corners of the picture


@dataclass(frozen=True, kw_only=True)
class Edges:
    """Points on the edges of one background, and where they lie in another. Places are x + iy."""

    start: Complex[np.ndarray, " N"]
    gradient: Complex[np.ndarray, " N"]  # of the brightness at the start
    end: Complex[np.ndarray, " N"]  # NaN: not found

    def __getitem__(self, chosen: np.ndarray) -> Edges:
        return Edges(start=self.start[chosen], gradient=self.gradient[chosen], end=self.end[chosen])

    @property
    def is_found(self) -> Bool[np.ndarray, " N"]:
        return np.isfinite(self.end)

    @property
    def weight(self) -> Float[np.ndarray, " N"]:
        return np.minimum(abs(self.gradient) / CLEAR_GRADIENT, 1) ** 2

    @property
    def votes(self) -> float:
        return float(self.weight.sum())

    @property
    def normal(self) -> Complex[np.ndarray, " N"]:
        return self.gradient / abs(self.gradient)

    def across(self, placement: Placement, places: Complex[np.ndarray, " N"]) -> Float[np.ndarray, " N"]:
        """How far these places lie beside the edges, once those are placed."""
        return (
            abs(((places - placement(self.start)) / (self.normal * placement.factor)).real) * placement.zoom
        )

    def agree_with(self, placement: Placement) -> Bool[np.ndarray, " N"]:
        return self.across(placement, self.end) < INLIER_PX

    def votes_for(self, placement: Placement) -> float:
        return self[self.agree_with(placement)].votes


def trusted_placement(
    edges: Edges,
    near: Complex[np.ndarray, " K"],
    extents: Complex[np.ndarray, " 2"],
    unmoved: list[Placement],
) -> Placement | None:
    """The placement of the edges around ``near``, or None if it is doubtful.

    ``extents`` are width + i height of both backgrounds. If the edges cannot tell the fit from one of the
    ``unmoved`` placements, that one is returned.
    """
    matches = edges[edges.is_found]
    nearby = _nearest(matches, near)
    placement = consensus(matches)
    local = consensus(nearby)
    if placement is None or local is None:
        return None

    # The whole picture fits more precisely, and alike for all zones. But the arena may have been pushed.
    if nearby.votes_for(local) <= MIN_AGREEING * nearby.votes:  # as on fresh bedding, which tells nothing
        nearby = matches
    elif nearby.votes_for(placement) < MIN_KEPT * nearby.votes_for(local):
        placement = local
        matches = nearby

    in_view = edges[is_inside(placement(edges.start), extents[1])]
    is_same_scene = in_view[in_view.is_found].votes > MIN_FOUND * in_view.votes
    has_majority = nearby.votes_for(placement) > MIN_AGREEING * nearby.votes
    if not (is_same_scene and has_majority and abs(placement.turn_deg) < MAX_TURN_DEG):
        return None

    inliers = matches[matches.agree_with(placement)]
    for candidate in unmoved:
        if inliers.across(candidate, placement(inliers.start)).max() < STILL_PX:
            return candidate
    return placement if _leverage(inliers, extents[0]) < MAX_LEVERAGE else None


def consensus(matches: Edges) -> Placement | None:
    """The similarity that most of the matches agree with (RANSAC); None if they are too few."""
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
    back = Placement(complex(*solution[:2]), complex(*solution[2:]))
    return back.inverse() if back.zoom else None


def is_inside(places: Complex[np.ndarray, " N"], extent: complex) -> Bool[np.ndarray, " N"]:
    return (places.real > 0) & (places.real < extent.real) & (places.imag > 0) & (places.imag < extent.imag)


def as_xy(places: Complex[np.ndarray, " N"]) -> Float[np.ndarray, "N 2"]:
    return np.stack([places.real, places.imag], axis=-1).astype(np.float32)


def _nearest(matches: Edges, near: Complex[np.ndarray, " K"]) -> Edges:
    """The matches within the convex hull of ``near`` and, if those are few, the nearest around it."""
    if not len(near):
        return matches
    hull = cv2.convexHull(as_xy(near))
    points = as_xy(matches.start).tolist()
    distance = np.array([-cv2.pointPolygonTest(hull, xy, measureDist=True) for xy in points])
    order = distance.argsort(kind="stable")
    return matches[order[(distance[order] <= 0) | (matches.weight[order].cumsum() <= NUM_NEAR)]]


def _leverage(inliers: Edges, extent: complex) -> float:
    """The largest standard error at the picture's corners, if that of a clear edge is one pixel.

    It is large if the edges are few, lie close together as on an animal, or leave a move open, as the rim of
    a round pool leaves its turn.
    """
    rows = _rows(inliers.start, inliers.normal)
    information = rows.T @ (inliers.weight[:, None] * rows)
    if np.linalg.matrix_rank(information) < len(information):
        return np.inf
    corners = np.array([0, extent.real, 1j * extent.imag, extent])
    at_corners = _rows(corners, np.ones_like(corners))
    at_corners = np.concatenate([at_corners, _rows(corners, np.full_like(corners, 1j))])
    return float(np.einsum("ni,ij,nj->n", at_corners, np.linalg.inv(information), at_corners).max() ** 0.5)


def _rows(
    places: Complex[np.ndarray, " N"], direction: Complex[np.ndarray, " N"]
) -> Float[np.ndarray, "N 4"]:
    """How far the places move in these directions with each part of a similarity's factor and shift."""
    ones = np.ones_like(places)
    return (np.stack([places, 1j * places, ones, 1j * ones], axis=-1) / direction[:, None]).real
