"""How far an estimated relative pose is from the true one, and matches from their epipolar lines."""

from collections.abc import Sequence

import numpy as np
from jaxtyping import Float

BIN = 5  # degrees: the steps of the approximate area
Errors = Sequence[float | int] | np.ndarray
Points = Float[np.ndarray, "N 2"]
Matrix = Float[np.ndarray, "3 3"]


def pose_auc(errors_deg: Errors, thresholds: Sequence[float | int] = (5, 10, 20)) -> list[float]:
    """The exact area under recall over error, up to each threshold and divided by it: in [0, 1].

    The curve of SuperGlue and LoFTR: straight lines from (0, 0) through (k-th smallest error, k / n), and
    flat after the last error below the threshold. A failure is an infinite error, and counts in n.
    Raises ValueError if there is no error, one is NaN or negative, or a threshold is not positive.
    """
    if not all(threshold > 0 for threshold in thresholds):
        raise ValueError(f"thresholds: expected positive degrees, got {list(thresholds)}")
    errors = np.sort(_checked(errors_deg))
    x, recall, areas = np.concatenate([[0.0], errors]), np.arange(len(errors) + 1) / len(errors), []
    for threshold in thresholds:
        below = np.searchsorted(x, threshold, side="left")  # an error of exactly the threshold is too large
        edges, heights = np.append(x[:below], threshold), np.append(recall[:below], recall[below - 1])
        areas.append(float((np.diff(edges) * (heights[1:] + heights[:-1]) / 2).sum() / threshold))
    return areas


def approximate_pose_auc(errors_deg: Errors, thresholds: Sequence[int] = (5, 10, 20)) -> list[float]:
    """The area as OANet, PDC-Net and RoMa's "mAP" have it: the mean of the shares below 5, 10, ... degrees.

    It is larger than ``pose_auc`` for the same errors: never compare one with the other.
    """
    if not all(threshold > 0 and threshold % BIN == 0 for threshold in thresholds):
        raise ValueError(f"thresholds: expected multiples of {BIN} degrees, got {list(thresholds)}")
    return [
        float(np.mean([share_below(errors_deg, edge) for edge in range(BIN, threshold + 1, BIN)]))
        for threshold in thresholds
    ]


def share_below(errors_deg: Errors, threshold: float | int) -> float:
    """The share of errors below a threshold."""
    return float(np.mean(_checked(errors_deg) < threshold))


def _checked(errors_deg: Errors) -> np.ndarray:
    errors = np.asarray(errors_deg, np.float64)
    if errors.ndim != 1 or not len(errors):
        raise ValueError(f"expected one pose error for each pair, got an array of shape {errors.shape}")
    if np.isnan(errors).any() or (errors < 0).any():
        raise ValueError("a pose error is NaN or negative; a failure is infinite")
    return errors


def rotation_error(found: Matrix, true: Matrix) -> float:
    """The angle in degrees between two rotations."""
    cosine = (np.trace(found.T @ true) - 1) / 2
    return float(np.rad2deg(np.arccos(np.clip(cosine, -1, 1))))


def translation_error(found: Float[np.ndarray, "3"], true: Float[np.ndarray, "3"]) -> float:
    """The angle in degrees between two translations, whatever their sign and length."""
    lengths = np.linalg.norm(found) * np.linalg.norm(true)
    if not lengths > 0:
        raise ValueError(f"a translation of length zero has no direction: {found.tolist()}, {true.tolist()}")
    angle = np.rad2deg(np.arccos(np.clip(found @ true / lengths, -1, 1)))
    return float(min(angle, 180 - angle))


def essential_matrix(pose_0to1: Float[np.ndarray, "4 4"]) -> Matrix:
    """The matrix E with x1^T E x0 = 0 for corresponding points: [t]_x R."""
    x, y, z = pose_0to1[:3, 3]
    return np.array([[0, -z, y], [z, 0, -x], [-y, x, 0]]) @ pose_0to1[:3, :3]


def normalised(xy: Points, intrinsics: Matrix) -> Points:
    """Pixels as coordinates of the image plane at distance 1; without skew, as every benchmark has it."""
    return (xy - intrinsics[[0, 1], [2, 2]]) / intrinsics[[0, 1], [0, 1]]


def epipolar_distance(xy0: Points, xy1: Points, essential: Matrix, kind: str) -> Float[np.ndarray, " N"]:
    """From matches of normalised points to both epipolar lines; NaN at an epipole.

    "squared" is the sum of both squared distances (SuperGlue, LoFTR), "mean" the mean of both (glue-factory).
    """
    point0, point1 = (np.concatenate([xy, np.ones_like(xy[:, :1])], -1) for xy in (xy0, xy1))
    line1, line0 = point0 @ essential.T, point1 @ essential
    product = (point1 * line1).sum(-1)  # x1^T E x0
    square1, square0 = ((line[:, :2] ** 2).sum(-1) for line in (line1, line0))  # of the lines' normals
    with np.errstate(divide="ignore", invalid="ignore"):
        if kind == "squared":
            return product**2 * (1 / square1 + 1 / square0)
        return np.abs(product) * (1 / np.sqrt(square1) + 1 / np.sqrt(square0)) / 2
