"""The robust estimators of two-view benchmarks: relative poses and homographies from correspondences.

Each is called with the points of both images, their cameras if it looks for a pose, and a threshold, and
raises NoSolutionError if there is none. ``describe`` names all else that its results depend on, for json.
"""

import importlib
import importlib.util
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

import cv2
import numpy as np
from jaxtyping import Bool, Float64

from retracker.metrics.pose import normalised

METHODS = MappingProxyType({"RANSAC": cv2.RANSAC, "USAC_MAGSAC": cv2.USAC_MAGSAC})
UNSCORED = np.finfo(np.float64).max  # PoseLib's score of no model
Points = Float64[np.ndarray, "M 2"]
Matrix = Float64[np.ndarray, "3 3"]
Cameras = tuple[Matrix, Matrix]  # the intrinsics of both views
Inliers = Bool[np.ndarray, " M"]
Pose = tuple[Matrix, Float64[np.ndarray, "3"], Inliers]  # x1 = R x0 + t in camera frames, t up to scale


class NoSolutionError(ValueError):
    """Correspondences that no model was found for: they count as a failure."""


# The focal length that normalises a threshold in px. SuperGlue's and LoFTR's code takes fx of view 0
# and fy of view 1, each twice; RoMa, DKM and glue-factory average all four focal lengths.
FOCALS: Mapping[str, Callable[[Matrix, Matrix], float]] = MappingProxyType(
    {
        "mean_focal": lambda a, b: float(np.mean([a[0, 0], a[1, 1], b[0, 0], b[1, 1]])),
        "first_x_second_y": lambda a, b: float(np.mean([a[0, 0], b[1, 1], a[0, 0], b[1, 1]])),
    }
)


@dataclass(frozen=True, kw_only=True)
class OpenCV:
    """cv2's five-point RANSAC on normalised points; of its poses, the one with most inliers in front."""

    method: str  # of METHODS
    focal: str  # of FOCALS
    confidence: float

    def __post_init__(self) -> None:
        if self.method not in METHODS or self.focal not in FOCALS or not 0 < self.confidence < 1:
            raise ValueError(
                f"solver: expected method {' or '.join(METHODS)}, focal {' or '.join(FOCALS)} and a "
                f"confidence between 0 and 1, got {self}"
            )

    @property
    def name(self) -> str:
        return f"OpenCV {self.method}"

    def describe(self) -> Mapping[str, Any]:
        return {"solver": self.name, "confidence": self.confidence, "threshold_divided_by": self.focal}

    def __call__(self, points0: Points, points1: Points, cameras: Cameras, threshold_px: float) -> Pose:
        check_count(points0, 5)
        xy0, xy1 = normalised(points0, cameras[0]), normalised(points1, cameras[1])
        threshold = threshold_px / FOCALS[self.focal](*cameras)
        best, most = None, 0
        with suppress(cv2.error):  # of degenerate points
            essentials, mask = cv2.findEssentialMat(
                xy0, xy1, np.eye(3), method=METHODS[self.method], prob=self.confidence, threshold=threshold
            )
            # Five points have up to ten solutions. As in the official codes, recoverPose narrows the mask
            # from one to the next, and ignores points beyond 50 baselines: they pass 1e9 as that limit, but
            # cv2 takes it for the array to put R in.
            for essential in [] if essentials is None else essentials.reshape(-1, 3, 3):
                count, rotation, translation, _ = cv2.recoverPose(essential, xy0, xy1, np.eye(3), mask=mask)
                if count > most:
                    most, best = count, (rotation, translation[:, 0], mask.ravel() > 0)
        if best is None:
            raise NoSolutionError("no essential matrix with a point in front of both cameras")
        return best


@dataclass(frozen=True, kw_only=True)
class LORansac:
    """LO-RANSAC of the package ``poselib``, with its own refinement."""

    options: Mapping[str, Any]  # of its RANSAC, beside the threshold

    name = "PoseLib"

    def __post_init__(self) -> None:
        if importlib.util.find_spec("poselib") is None:
            raise ValueError("this protocol solves with poselib, which is not installed: pip install poselib")

    def describe(self) -> Mapping[str, Any]:
        return {"solver": self.name, "options": dict(self.options)}


class PoseLib(LORansac):
    """Relative poses; the threshold is in px of both images."""

    def __call__(self, points0: Points, points1: Points, cameras: Cameras, threshold_px: float) -> Pose:
        check_count(points0, 5)
        pinholes = [
            {"model": "PINHOLE", "width": -1, "height": -1, "params": [k[0, 0], k[1, 1], k[0, 2], k[1, 2]]}
            for k in cameras
        ]
        settings = {"max_epipolar_error": threshold_px, **self.options}
        poselib = importlib.import_module("poselib")
        pose, found = poselib.estimate_relative_pose(points0, points1, *pinholes, settings)
        if pose is None or not found["num_inliers"] or not np.any(pose.t):
            raise NoSolutionError("poselib found no inlier")
        return pose.R, pose.t, np.array(found["inliers"], bool)


@dataclass(frozen=True, kw_only=True)
class OpenCVHomography:
    """cv2's RANSAC for homographies; the threshold is the distance in image 1."""

    confidence: float
    max_iterations: int

    name = "OpenCV RANSAC"

    def __post_init__(self) -> None:
        if not 0 < self.confidence < 1 or self.max_iterations < 1:
            raise ValueError(
                f"homography solver: expected a confidence between 0 and 1 and at least one iteration, "
                f"got {self}"
            )

    def describe(self) -> Mapping[str, Any]:
        return {"solver": self.name, "confidence": self.confidence, "max_iterations": self.max_iterations}

    def __call__(self, points0: Points, points1: Points, threshold_px: float) -> tuple[Matrix, Inliers]:
        check_count(points0, 4)
        options: dict[str, Any] = {"maxIters": self.max_iterations, "confidence": self.confidence}
        with suppress(cv2.error):  # of degenerate points
            matrix, mask = cv2.findHomography(points0, points1, cv2.RANSAC, threshold_px, **options)
            if matrix is not None:
                return matrix, mask.ravel() > 0
        raise NoSolutionError("cv2 found no homography")


class PoseLibHomography(LORansac):
    """Homographies; the threshold is in px of image 1."""

    def __call__(self, points0: Points, points1: Points, threshold_px: float) -> tuple[Matrix, Inliers]:
        settings = {"max_reproj_error": threshold_px, **self.options}
        matrix, found = importlib.import_module("poselib").estimate_homography(points0, points1, settings)
        # If no sample had a model (all points on a line), it refines whatever lay in memory, even the result
        # of the pair before; the score is still the initial one then.
        if not found["num_inliers"] or found["model_score"] >= UNSCORED:
            raise NoSolutionError("poselib found no inlier")
        return matrix, np.array(found["inliers"], bool)


def direct_linear(points0: Points, points1: Points, weights: Float64[np.ndarray, " M"]) -> Matrix:
    """The homography of the weighted direct linear transform: least squares over all matches, wrong ones too.

    It is glue-factory's second estimator, which measures how good the confidences are, in kornia's earlier
    version, where the normalisation is not weighted. Raises NoSolutionError for fewer than four matches with
    a weight, or if all points of an image coincide.
    """
    check_count(points0[weights > 0], 4)
    centring0, centring1 = _centring(points0), _centring(points1)
    xy0, xy1 = (xy * to[0, 0] + to[:2, 2] for xy, to in ((points0, centring0), (points1, centring1)))
    p = np.concatenate([xy0, np.ones((len(xy0), 1))], axis=1)  # M 3
    rows_x = np.concatenate([p, 0 * p, -xy1[:, :1] * p], axis=1)  # M 9: h1 p - x' h3 p = 0
    rows_y = np.concatenate([0 * p, p, -xy1[:, 1:] * p], axis=1)
    rows = np.concatenate([rows_x, rows_y]) * np.sqrt(np.tile(np.maximum(weights, 0), 2))[:, None]
    _, vectors = np.linalg.eigh(rows.T @ rows)
    return np.linalg.inv(centring1) @ vectors[:, 0].reshape(3, 3) @ centring0


def _centring(points: Points) -> Matrix:
    """Hartley's normalisation: the mean to the origin, the mean distance from it to the square root of 2."""
    mean = points.mean(axis=0)
    distance = np.linalg.norm(points - mean, axis=1).mean()
    if not distance > 0:
        raise NoSolutionError("all points of an image coincide")
    scale = np.sqrt(2) / distance
    return np.array([[scale, 0, -scale * mean[0]], [0, scale, -scale * mean[1]], [0, 0, 1]])


def check_count(points: Points, least: int) -> None:
    """Raise NoSolutionError for too few points to fit a model to."""
    if len(points) < least:
        raise NoSolutionError(f"{len(points)} correspondences")
