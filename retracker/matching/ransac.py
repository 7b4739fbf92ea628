"""Geometric verification: fitting a homography, fundamental or essential matrix to matches with RANSAC.

The estimators come from OpenCV and PoseLib. Inliers are counted here, in the same way for all of them: by the
transfer error of a homography, or by the Sampson distance (Hartley and Zisserman, Multiple View Geometry,
section 11.4.3). The benchmarks use their own solvers, as their protocols prescribe.
"""

import importlib
import importlib.util
from collections.abc import Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Float64
from torch import Tensor

from retracker.defaults import usual_defaults
from retracker.types import TensorStruct

# Minimal samples. Any matches of this number fit some matrix exactly, so only further inliers are evidence.
SAMPLE_SIZE = MappingProxyType({"homography": 4, "fundamental": 7, "essential": 5})
OPENCV = MappingProxyType({"magsac": cv2.USAC_MAGSAC, "ransac": cv2.RANSAC})
SOLVERS = (*OPENCV, "poselib")
THRESHOLD_PX = 3.0
CONFIDENCE = 0.9999
MAX_ITERATIONS = 10_000
MIN_SCALE = 1e-12  # a homography with a smaller last entry sends the image's corner to infinity
UNSCORED = np.finfo(np.float64).max  # PoseLib's score on failure; its matrix is then uninitialised memory

Points = Float64[np.ndarray, "M 2"]
Matrix = Float64[np.ndarray, "3 3"]
Camera = Sequence[float | int]  # fx, fy, cx, cy in pixels; the upper-left pixel's centre is (0.5, 0.5)


class NoGeometryError(ValueError):
    """The images do not overlap, there are too few matches, or no geometry fits them."""


@dataclass(frozen=True, kw_only=True)
class Geometry(TensorStruct):
    """A two-view geometry and the matches that agree with it.

    Attributes:
        kind: "homography", "fundamental" or "essential".
        matrix: A homography maps pixels of image a to image b, and its last entry is 1. The other kinds have
            norm 1 and satisfy ``b^T matrix a = 0``, with a and b in pixels for a fundamental matrix and in
            normalised camera coordinates for an essential matrix.
        inliers: Which matches agree with the geometry, (M,).
        solver: The estimator that was used.
        threshold_px: The inlier threshold in pixels.
        rotation: For an essential matrix, the rotation in ``x_b = rotation @ x_a + translation``; else None.
        translation: For an essential matrix, the direction of that translation as a unit vector; else None.
    """

    kind: str
    matrix: Float64[Tensor, "3 3"]
    inliers: Bool[Tensor, " M"]
    solver: str
    threshold_px: float
    rotation: Float64[Tensor, "3 3"] | None = None
    translation: Float64[Tensor, "3"] | None = None

    @property
    def num_inliers(self) -> int:
        """The number of matches that agree with the geometry."""
        return int(self.inliers.sum())

    @property
    def description(self) -> str:
        """The kind of geometry and the method that estimated it, as text."""
        noun = "homography" if self.kind == "homography" else f"{self.kind} matrix"
        return f"{noun}, {self.solver}, {self.threshold_px:g} px"

    def __repr__(self) -> str:
        return f"<Geometry: {self.num_inliers} inliers of {len(self.inliers)} matches ({self.description})>"


@usual_defaults()
def verify(
    points_a: Float[Tensor, "M 2"],
    points_b: Float[Tensor, "M 2"],
    kind: str,
    solver: str = "magsac",
    threshold_px: float | int = THRESHOLD_PX,
    cameras: tuple[Camera, Camera] | None = None,
) -> Geometry:
    """Fit a two-view geometry to matches with RANSAC, and find its inliers. The result is deterministic.

    The wrong matches of unrelated images often agree on a geometry, too, and their positions do not give them
    away. If the images may be unrelated, call ``PairMatcher.check_overlap`` first.

    Args:
        points_a: Positions (x, y) in pixels of image a, (M, 2).
        points_b: The corresponding positions in image b, (M, 2).
        kind: "homography", "fundamental" or "essential".
        solver: "magsac" or "ransac" from OpenCV, or "poselib" if PoseLib is installed.
        threshold_px: The inlier threshold in pixels: on the transfer error for a homography, and on the
            Sampson distance otherwise.
        cameras: The intrinsics (fx, fy, cx, cy) of both images. Required for an essential matrix.

    Returns:
        The matrix and its inliers, and for an essential matrix the relative pose.

    Raises:
        NoGeometryError: If there are too few matches, or no geometry fits them. It is a ValueError.
        ValueError: If an option is invalid, the cameras are missing, or the solver is not installed.
    """
    check_options(kind, solver, threshold_px, cameras)
    a, b = (points.detach().cpu().double().numpy() for points in (points_a, points_b))
    threshold = float(threshold_px)
    minimal = SAMPLE_SIZE[kind]
    if len(a) <= minimal:
        expected = f"expected at least {minimal + 1}: any {minimal} agree on one"
        raise NoGeometryError(f"{len(a)} matches, {expected}")

    rotation = translation = None
    try:
        if kind == "essential" and cameras is not None:
            rotation, translation = _pose(a, b, cameras, solver, threshold)
            matrix = _essential_of(rotation, translation)
            residuals = _sampson_distance(_fundamental_of(matrix, cameras), a, b)
        else:
            matrix = _matrix(a, b, kind, solver, threshold)
            residuals = (_transfer_error if kind == "homography" else _sampson_distance)(matrix, a, b)
    except cv2.error as error:  # OpenCV raises this for degenerate matches
        raise NoGeometryError(f"OpenCV: {' '.join(str(error.err).split())}") from error

    inliers = residuals < threshold
    if inliers.sum() <= minimal:
        raise NoGeometryError(f"{len(a)} matches agree on no {kind} geometry")
    scale = matrix[2, 2] if kind == "homography" else np.linalg.norm(matrix)
    return Geometry(
        kind=kind,
        matrix=torch.from_numpy(matrix / scale),
        inliers=torch.from_numpy(inliers),
        solver=solver,
        threshold_px=threshold,
        rotation=None if rotation is None else torch.from_numpy(rotation),
        translation=None if translation is None else torch.from_numpy(translation),
    )


def check_options(
    kind: str, solver: str, threshold_px: float | int, cameras: tuple[Camera, Camera] | None
) -> None:
    """Raise ValueError for options that ``verify`` does not accept."""
    if kind not in SAMPLE_SIZE:
        raise ValueError(f"geometry: expected one of {', '.join(SAMPLE_SIZE)}, got {kind!r}")
    if solver not in SOLVERS:
        raise ValueError(f"solver: expected one of {', '.join(SOLVERS)}, got {solver!r}")
    if not 0 < threshold_px < np.inf:
        raise ValueError(f"threshold: expected a positive number of px, got {threshold_px:g}")
    if solver == "poselib" and importlib.util.find_spec("poselib") is None:
        raise ValueError("solver: poselib is not installed (pip install poselib); magsac and ransac are")
    if kind == "essential" and cameras is None:
        raise ValueError("an essential matrix needs the cameras of both images (fx, fy, cx, cy)")
    for camera in cameras or ():
        if len(camera) != 4 or not np.isfinite(camera).all() or min(camera[:2]) <= 0:
            raise ValueError(f"camera: expected fx,fy,cx,cy in px, fx and fy positive, got {list(camera)}")


def _matrix(a: Points, b: Points, kind: str, solver: str, threshold: float) -> Matrix:
    """Estimate a homography or a fundamental matrix."""
    if solver == "poselib" and kind == "homography":
        matrix = _poselib("estimate_homography", a, b, {"max_reproj_error": threshold})
    elif solver == "poselib":
        matrix = _poselib("estimate_fundamental", a, b, {"max_epipolar_error": threshold})
    elif kind == "homography":
        matrix, _ = cv2.findHomography(
            a, b, OPENCV[solver], threshold, maxIters=MAX_ITERATIONS, confidence=CONFIDENCE
        )
    else:
        matrix, _ = cv2.findFundamentalMat(a, b, OPENCV[solver], threshold, CONFIDENCE, MAX_ITERATIONS)
    # OpenCV returns None on failure, and may stack up to three solutions.
    matrix = np.zeros((3, 3)) if matrix is None else np.array(matrix[:3], np.float64)
    unbounded = kind == "homography" and abs(matrix[2, 2]) < MIN_SCALE
    if not np.isfinite(matrix).all() or not matrix.any() or unbounded:
        raise NoGeometryError("the matches agree on no geometry")
    return matrix


def _pose(
    a: Points, b: Points, cameras: tuple[Camera, Camera], solver: str, threshold: float
) -> tuple[Matrix, Float64[np.ndarray, "3"]]:
    """Estimate the rotation and the direction of the translation from camera a to camera b."""
    if solver == "poselib":
        models = [{"model": "PINHOLE", "width": -1, "height": -1, "params": list(each)} for each in cameras]
        pose = _poselib("estimate_relative_pose", a, b, *models, {"max_epipolar_error": threshold})
        rotation, translation = np.array(pose.R), np.array(pose.t)
    else:
        rotation, translation = _opencv_pose(a, b, cameras, solver, threshold)
    length = np.linalg.norm(translation)
    if not (np.isfinite(rotation).all() and 0 < length < np.inf):
        raise NoGeometryError("no motion of the camera was found")
    return rotation, translation / length


def _opencv_pose(
    a: Points, b: Points, cameras: tuple[Camera, Camera], solver: str, threshold: float
) -> tuple[Matrix, Float64[np.ndarray, "3"]]:
    """Estimate the relative pose with OpenCV, in normalised camera coordinates."""
    camera_a, camera_b = map(np.array, cameras)
    a = (a - camera_a[2:]) / camera_a[:2]
    b = (b - camera_b[2:]) / camera_b[:2]
    focal_length = float(np.mean([camera[:2] for camera in cameras]))
    identity = np.eye(3)
    essentials, mask = cv2.findEssentialMat(
        a, b, identity, OPENCV[solver], CONFIDENCE, threshold / focal_length, maxIters=MAX_ITERATIONS
    )

    # The five-point solver may stack several solutions: take that with most inliers in front of both cameras.
    solutions = () if essentials is None else np.split(essentials, len(essentials) // 3)
    poses = [cv2.recoverPose(essential, a, b, identity, mask=mask.copy()) for essential in solutions]
    if not any(num_in_front for num_in_front, *_ in poses):
        raise NoGeometryError("no essential matrix with a point in front of both cameras")
    _, rotation, translation, _ = max(poses, key=lambda pose: pose[0])
    return rotation, translation[:, 0]


def _poselib(name: str, *arguments: object) -> Any:
    """Call an estimator of PoseLib, and return its model."""
    estimator = getattr(importlib.import_module("poselib"), name)
    model, statistics = estimator(*arguments)
    if not statistics["num_inliers"] or statistics.get("model_score", 0.0) >= UNSCORED:
        raise NoGeometryError("the matches agree on no geometry")
    return model


def _essential_of(rotation: Matrix, translation: Float64[np.ndarray, "3"]) -> Matrix:
    """The essential matrix of a relative pose."""
    x, y, z = translation
    return np.array([[0, -z, y], [z, 0, -x], [-y, x, 0]]) @ rotation


def _fundamental_of(essential: Matrix, cameras: tuple[Camera, Camera]) -> Matrix:
    """The fundamental matrix, which relates pixels, of an essential matrix."""
    intrinsics = [[[fx, 0, cx], [0, fy, cy], [0, 0, 1]] for fx, fy, cx, cy in cameras]
    inverse_a, inverse_b = np.linalg.inv(np.array(intrinsics, np.float64))
    return inverse_b.T @ essential @ inverse_a


def _transfer_error(matrix: Matrix, a: Points, b: Points) -> Float64[np.ndarray, " M"]:
    """The distance in pixels of image b from each mapped point to its match; infinite behind the camera."""
    mapped = np.insert(a, 2, 1.0, axis=1) @ matrix.T
    # A homography and its negative are the same map, so the side with most points counts as the front.
    in_front = mapped[:, 2] * np.sign(np.median(mapped[:, 2])) > 0
    depth = np.where(in_front, mapped[:, 2], 1.0)
    distance = np.linalg.norm(mapped[:, :2] / depth[:, None] - b, axis=1)
    return np.where(in_front, distance, np.inf)


def _sampson_distance(matrix: Matrix, a: Points, b: Points) -> Float64[np.ndarray, " M"]:
    """The first-order distance in pixels from each match to the nearest one with ``b^T matrix a = 0``."""
    a = np.insert(a, 2, 1.0, axis=1)
    b = np.insert(b, 2, 1.0, axis=1)
    line_in_b = a @ matrix.T
    line_in_a = b @ matrix
    algebraic_error = np.abs((b * line_in_b).sum(axis=1))
    gradient_norm = np.sqrt((line_in_a[:, :2] ** 2).sum(axis=1) + (line_in_b[:, :2] ** 2).sum(axis=1))
    return algebraic_error / np.maximum(gradient_norm, np.finfo(np.float64).tiny)
