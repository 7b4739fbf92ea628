"""Geometric verification: a homography, fundamental or essential matrix, and its inliers.

The estimators are OpenCV's and PoseLib's; inliers are counted here, alike for all: by the transfer error of
a homography, or by the Sampson distance (Hartley and Zisserman, Multiple View Geometry, section 11.4.3).
Benchmarks have solvers of their own, as their protocols prescribe.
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

from retracker.types import TensorStruct

# Minimal samples: any so many matches fit a matrix of the kind, so only more are evidence.
SAMPLE_SIZE = MappingProxyType({"homography": 4, "fundamental": 7, "essential": 5})
OPENCV = MappingProxyType({"magsac": cv2.USAC_MAGSAC, "ransac": cv2.RANSAC})
SOLVERS = (*OPENCV, "poselib")
THRESHOLD_PX = 3.0
CONFIDENCE = 0.9999
MAX_ITERATIONS = 10_000
MIN_SCALE = 1e-12  # a homography's last entry, which is made 1: less sends the image's corner to infinity
UNSCORED = np.finfo(np.float64).max  # PoseLib's score of no model, whose matrix is uninitialised memory

Points = Float64[np.ndarray, "M 2"]
Matrix = Float64[np.ndarray, "3 3"]
Camera = Sequence[float | int]  # fx, fy, cx, cy in raster px: the upper-left pixel's centre is (0.5, 0.5)


class NoGeometryError(ValueError):
    """No geometry fits the matches, or they are too few."""


@dataclass(frozen=True, kw_only=True)
class Geometry(TensorStruct):
    """A two-view geometry and its inliers.

    A homography takes points of image a to image b; for the others b^T matrix a = 0, a and b in raster px, or
    for an essential matrix in normalised camera coordinates.
    """

    kind: str
    matrix: Float64[Tensor, "3 3"]  # a homography's last entry is 1; of the others the length is 1
    inliers: Bool[Tensor, " M"]
    solver: str
    threshold_px: float
    rotation: Float64[Tensor, "3 3"] | None = None  # of an essential matrix: x_b = rotation x_a + translation
    translation: Float64[Tensor, "3"] | None = None  # of length 1

    @property
    def num_inliers(self) -> int:
        return int(self.inliers.sum())


def verify(
    points_a: Float[Tensor, "M 2"],
    points_b: Float[Tensor, "M 2"],
    kind: str,
    solver: str = "magsac",
    threshold_px: float | int = THRESHOLD_PX,
    cameras: tuple[Camera, Camera] | None = None,
) -> Geometry:
    """The geometry of ``kind`` that most matches (raster px) agree on; the same matches give the same answer.

    ``solver`` is ``magsac`` or ``ransac`` (OpenCV) or ``poselib``. An essential matrix needs both cameras.
    Raises NoGeometryError where there is none, and ValueError for an unknown kind or solver, cameras that are
    missing, or PoseLib that is not installed.
    """
    check_options(kind, solver, threshold_px, cameras)
    a, b = (points.detach().cpu().double().numpy() for points in (points_a, points_b))
    sample, threshold = SAMPLE_SIZE[kind], float(threshold_px)
    if len(a) <= sample:
        raise NoGeometryError(f"{len(a)} matches, expected at least {sample + 1}: any {sample} agree on one")
    rotation = translation = None
    try:
        if kind == "essential" and cameras is not None:
            rotation, translation = _pose(a, b, cameras, solver, threshold)
            x, y, z = translation
            matrix = np.array([[0, -z, y], [z, 0, -x], [-y, x, 0]]) @ rotation
            intrinsics = [[[fx, 0, cx], [0, fy, cy], [0, 0, 1]] for fx, fy, cx, cy in cameras]
            to_a, to_b = np.linalg.inv(np.array(intrinsics, np.float64))
            residuals = _sampson_distance(to_b.T @ matrix @ to_a, a, b)
        else:
            matrix = _matrix(a, b, kind, solver, threshold)
            residuals = (_transfer_error if kind == "homography" else _sampson_distance)(matrix, a, b)
    except cv2.error as error:  # OpenCV's complaint about matches that allow no answer
        raise NoGeometryError(f"OpenCV: {' '.join(str(error.err).split())}") from error
    inliers = residuals < threshold
    if inliers.sum() <= sample:
        raise NoGeometryError(f"{len(a)} matches agree on no {kind} geometry")
    return Geometry(
        kind=kind,
        matrix=torch.from_numpy(matrix / (matrix[2, 2] if kind == "homography" else np.linalg.norm(matrix))),
        inliers=torch.from_numpy(inliers),
        solver=solver,
        threshold_px=threshold,
        rotation=None if rotation is None else torch.from_numpy(rotation),
        translation=None if translation is None else torch.from_numpy(translation),
    )


def check_options(
    kind: str, solver: str, threshold_px: float | int, cameras: tuple[Camera, Camera] | None
) -> None:
    """Raise ValueError, in one sentence, for arguments that ``verify`` refuses."""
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
    """A homography or a fundamental matrix."""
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
    matrix = np.zeros((3, 3)) if matrix is None else np.array(matrix[:3], np.float64)  # it may hold three
    unbounded = kind == "homography" and abs(matrix[2, 2]) < MIN_SCALE
    if not np.isfinite(matrix).all() or not matrix.any() or unbounded:
        raise NoGeometryError("the matches agree on no geometry")
    return matrix


def _pose(
    a: Points, b: Points, cameras: tuple[Camera, Camera], solver: str, threshold: float
) -> tuple[Matrix, Float64[np.ndarray, "3"]]:
    """Rotation and direction of the motion from camera a to camera b."""
    if solver == "poselib":
        models = [{"model": "PINHOLE", "width": -1, "height": -1, "params": list(c)} for c in cameras]
        pose = _poselib("estimate_relative_pose", a, b, *models, {"max_epipolar_error": threshold})
        rotation, translation = np.array(pose.R), np.array(pose.t)
    else:
        a, b = ((xy - c[2:]) / c[:2] for xy, c in zip((a, b), map(np.array, cameras), strict=True))
        eye, focal = np.eye(3), float(np.mean([c[:2] for c in cameras]))
        essentials, mask = cv2.findEssentialMat(
            a, b, eye, OPENCV[solver], CONFIDENCE, threshold / focal, maxIters=MAX_ITERATIONS
        )
        # Five points have several: that with the most inliers in front of both cameras.
        blocks = () if essentials is None else np.split(essentials, len(essentials) // 3)
        poses = [cv2.recoverPose(block, a, b, eye, mask=mask.copy()) for block in blocks]
        count, rotation, translation, _ = max(poses, key=lambda pose: pose[0], default=(0, eye, eye, None))
        if not count:
            raise NoGeometryError("no essential matrix with a point in front of both cameras")
        translation = translation[:, 0]
    length = np.linalg.norm(translation)
    if not (np.isfinite(rotation).all() and 0 < length < np.inf):
        raise NoGeometryError("no motion of the camera was found")
    return rotation, translation / length


def _poselib(name: str, *arguments: object) -> Any:
    """The model that a function of PoseLib estimates."""
    estimate, found = getattr(importlib.import_module("poselib"), name)(*arguments)
    if not found["num_inliers"] or found.get("model_score", 0.0) >= UNSCORED:
        raise NoGeometryError("the matches agree on no geometry")
    return estimate


def _transfer_error(matrix: Matrix, a: Points, b: Points) -> Float64[np.ndarray, " M"]:
    """The distance of each transferred point from its match, px of image b; infinite behind the horizon."""
    moved = np.insert(a, 2, 1.0, axis=1) @ matrix.T
    ahead = moved[:, 2] * np.sign(np.median(moved[:, 2])) > 0  # a matrix and its negative are the same map
    depth = np.where(ahead, moved[:, 2], 1.0)
    return np.where(ahead, np.linalg.norm(moved[:, :2] / depth[:, None] - b, axis=1), np.inf)


def _sampson_distance(matrix: Matrix, a: Points, b: Points) -> Float64[np.ndarray, " M"]:
    """First-order distance of each match from the nearest one that fulfils b^T matrix a = 0, px."""
    a, b = np.insert(a, 2, 1.0, axis=1), np.insert(b, 2, 1.0, axis=1)
    line_b, line_a = a @ matrix.T, b @ matrix
    slope = np.sqrt((line_a[:, :2] ** 2).sum(axis=1) + (line_b[:, :2] ** 2).sum(axis=1))
    return np.abs((b * line_b).sum(axis=1)) / np.maximum(slope, np.finfo(np.float64).tiny)
