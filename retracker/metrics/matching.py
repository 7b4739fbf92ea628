"""How many matches are correct, and how wrong an estimated homography is."""

from collections.abc import Sequence

import numpy as np
import torch
from jaxtyping import Bool, Float, Float64
from torch import Tensor

from retracker.types import FeaturePair

Points = Float64[np.ndarray, "_ 2"]  # px
Matches = Float64[np.ndarray, "M 2"]  # px
Errors = Float64[np.ndarray, " M"]  # px
Homography = Float64[np.ndarray, "3 3"]


def warp_points(matrix: Homography, xy: Points) -> Points:
    """Points under a homography, by plain division as in all benchmarks: also those behind the horizon."""
    moved = np.concatenate([xy, np.ones((len(xy), 1))], axis=1) @ matrix.T
    with np.errstate(divide="ignore", invalid="ignore"):
        return moved[:, :2] / moved[:, 2:]


def transfer_errors(points0: Matches, points1: Matches, truth: Homography) -> Errors:
    """How far (px of image 1) each match is from where the homography takes its first point."""
    return np.sqrt(np.square(points1 - warp_points(truth, points0)).sum(axis=1))


def matching_accuracy(errors: Errors, thresholds: Sequence[float | int]) -> list[float]:
    """The share of a pair's matches within each threshold; its mean over pairs is D2-Net's MMA."""
    return [float(np.mean(errors <= t)) if len(errors) else 0.0 for t in thresholds]


def matching_score(
    points: Sequence[Points],
    keypoints: Sequence[Points],
    truth: Homography,
    sizes: tuple[tuple[int, int], tuple[int, int]],
    thresholds: Sequence[float | int],
) -> list[float]:
    """SuperPoint's matching score: the share of keypoints in the shared view that are matched correctly.

    M = (R0 / S0 + R1 / S1) / 2, where S0 counts keypoints of image 0 that the truth takes into image 1, and
    R0 those of them with a match within the threshold (px of image 1); S1 and R1 likewise with the inverse,
    in px of image 0. ``points`` are the matched keypoints, each at most once; ``sizes`` are (height, width).
    """

    def shared(xy: Points, matrix: Homography, size: tuple[int, int]) -> Bool[np.ndarray, " N"]:
        moved, ahead = warp_points(matrix, xy), xy @ matrix[2, :2] + matrix[2, 2] > 0
        return ahead & (moved >= 0).all(axis=1) & (moved <= size[::-1]).all(axis=1)

    shares = []
    for side, matrix in ((0, truth), (1, np.linalg.inv(truth))):
        size, own, other = sizes[1 - side], points[side], points[1 - side]
        count = int(shared(keypoints[side], matrix, size).sum())
        errors = transfer_errors(own, other, matrix)[shared(own, matrix, size)]
        shares.append([int((errors <= t).sum()) / count if count else 0.0 for t in thresholds])
    return [float(share) for share in np.mean(shares, axis=0)]


def mean_corner_error(
    estimate: Homography, truth: Homography, width: float | int, height: float | int
) -> float:
    """The mean distance between an image's corners under two homographies; infinite at the horizon."""
    corners = np.array([[0, 0], [0, height], [width, 0], [width, height]], np.float64)
    distances = np.linalg.norm(warp_points(truth, corners) - warp_points(estimate, corners), axis=1)
    return float(np.mean(distances)) if np.isfinite(distances).all() else float("inf")


def mutual_accuracy(
    distance: Float[Tensor, "B K0 K1"], pair: FeaturePair, threshold: float | int
) -> Float[Tensor, " B"]:
    """The share of mutual nearest neighbours within ``threshold`` px of the truth; 0 without any.

    A keypoint that is not visible in the other image is matched wrongly (D2-Net's matching accuracy).
    """
    present = pair.features0.present[..., None] & pair.features1.present[:, None]
    distance, nothing = torch.where(present, distance, torch.inf), torch.zeros_like(present)
    forward, back = (nothing.scatter(dim, distance.argmin(dim, keepdim=True), value=True) for dim in (-1, -2))
    matched = present & forward & back
    error = (pair.moved0[:, :, None] - pair.features1.xy[:, None]).norm(dim=-1)
    correct = matched & pair.known0[..., None] & (error <= threshold)
    return correct.sum((1, 2)) / matched.sum((1, 2)).clamp(min=1)
