"""Relative-pose benchmarks: protocols, estimation and scores."""

import math
from abc import ABC
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from statistics import median
from typing import Any, ClassVar

import numpy as np
import torch
from jaxtyping import Float, Float64
from torch import Tensor

from retracker.benchmarks.matching import ImagePair, PairBenchmark, Resize, load_image
from retracker.benchmarks.protocol import Column, Curve, Matched, Scores, columns_at, size_of
from retracker.benchmarks.solvers import Cameras, Matrix, NoSolutionError, OpenCV, Points, PoseLib
from retracker.data.storage import Storage
from retracker.geometry.camera import relative_pose, scale_intrinsics, turn_image, turn_intrinsics, turn_pose
from retracker.geometry.coords import rescale
from retracker.metrics import pose as metrics

DEGREES = (5, 10, 20)
CURVE_DEGREES = tuple(range(1, 21))
EXACT = columns_at(DEGREES, "AUC@{}", "exact_auc_{}")
ROUNDING = 1e-2  # of a rotation's determinant: some files have few digits
CENTRE = (0.2, 0.8)  # of the image: a principal point outside belongs to an image of another size
WORST = 180.0  # degrees: the error of a failure where pairs are ranked
SEED = 0  # of samples and shuffles, for each pair
OFFICIAL_POINTS = ("indices", "frame_indices", "raster")
SolverInput = tuple[Points, Matrix]  # points and their intrinsics


@dataclass(frozen=True, kw_only=True)
class FileCamera:
    """Intrinsics as a data set's file has them."""

    intrinsics: Float64[Tensor, "3 3"]
    offset: float = 0.0  # px: 0.5 if they count from the centre of the corner pixel instead of its corner
    turns: int = 0  # quarter turns that set the stored image upright
    size: tuple[int, int] | None = None  # height and width that they are for; None: those of the image

    def resized(
        self, size: tuple[int, int], frame: tuple[float | int, float | int]
    ) -> Float64[Tensor, "3 3"]:
        """Those of the upright image of (height, width) ``size`` at another one, by SuperGlue's arithmetic.

        It scales by a pure ratio, whatever the intrinsics count from, and then turns by pixel indices. The
        ratios are those of the upright image even if it is stored on its side: they differ by its rounding.
        """
        old_size = self.size or size
        ratios = [[1 / (old / new)] for old, new in zip(old_size[::-1], frame[::-1], strict=True)]
        scaled = self.intrinsics * self.intrinsics.new_tensor([*ratios, [1]])
        height, width = frame[::-1] if self.turns % 2 else frame
        return turn_intrinsics(scaled, (height - 1, width - 1), self.turns)  # index x goes to width - 1 - x


@dataclass(frozen=True, kw_only=True)
class PosedPair(ImagePair):
    """Two upright views and the motion of the camera between them."""

    intrinsics: tuple[Float64[Tensor, "3 3"], Float64[Tensor, "3 3"]]  # to raster px of the images
    file_cameras: tuple[FileCamera, FileCamera]
    pose_0to1: Float64[Tensor, "4 4"]  # from the camera frame of view 0 to that of view 1; length unknown


# ``pixels`` of a protocol is the pixel convention of points and cameras for the solver and for precision:
#
#     exact     raster points and raster intrinsics, so that exact correspondences score 100
#     official  what the official code has for the same matches, to reproduce its numbers to the digit
#
# Official codes scale the intrinsics of the file by a pure ratio, whether they count from the corner of the
# corner pixel (MegaDepth) or from its centre (ScanNet, YFCC). LoFTR and SuperGlue combine them with pixel
# indices of the matched image, RoMa with raster points on MegaDepth and indices of its frame on ScanNet. So
# LoFTR is half a pixel off on MegaDepth, SuperGlue 0.75 px on YFCC at 1600 px, RoMa 0.25 px on ScanNet, and
# glue-factory is exact. In simulations a pair's error changed by 0.02 to 0.03 degrees in the median, and
# AUC@5 by 0.1 to 0.6 points.
#
# Not reproduced: float32 in LoFTR's and SuperGlue's cameras and poses, and RoMa's shuffling without a seed.


@dataclass(frozen=True, kw_only=True)
class Conditions:
    """What a protocol does differently outdoors (MegaDepth, YFCC) and indoors (ScanNet)."""

    image: Resize  # what the matcher is shown
    frame: Resize | None  # in whose px the threshold is; None: in those of the matched image
    epipolar_threshold: float  # of precision, in the protocol's distance
    # What points are in the official code: "indices" of pixels of the matched image, "frame_indices" of those
    # of the frame, or "raster" px, with raster intrinsics.
    official_points: str

    def __post_init__(self) -> None:
        if self.official_points not in OFFICIAL_POINTS:
            raise ValueError(
                f"protocol: expected official_points {' or '.join(OFFICIAL_POINTS)}, "
                f"got {self.official_points}"
            )

    def solver_input(
        self, xy: Tensor, intrinsics: Tensor, camera: FileCamera, size: tuple[int, int], pixels: str
    ) -> SolverInput:
        """Raster px of an image of (height, width) ``size``, and its camera, as the solver is given them."""
        shown = self.image.size(*size)
        frame: tuple[float | int, float | int] = shown
        if self.frame is not None:  # not rounded, as no image is made at that size
            by_height, by_width = self.frame.factors(*size)
            frame = size[0] * by_height, size[1] * by_width
        if pixels == "exact" or self.official_points == "raster":
            return rescale(xy, size, frame).numpy(), scale_intrinsics(intrinsics, size, frame).numpy()
        if self.official_points == "frame_indices":
            points = rescale(xy, size, frame) - 0.5
        else:
            points = rescale(rescale(xy, size, shown) - 0.5, shown, frame)
        return points.numpy(), camera.resized(size, frame).numpy()


@dataclass(frozen=True, kw_only=True)
class PoseProtocol:
    """The rules of one preset (``protocol=``)."""

    name: str
    solver: OpenCV | PoseLib
    thresholds_px: Sequence[float | int]  # of several, the one with the best exact AUC is reported
    runs: int  # of the solver for each pair; the errors of all are pooled
    shuffle: bool  # the order of matches, before each run
    samples: int | None  # at most so many matches are used
    failure_deg: float  # the error of a pair without a pose
    distance: str  # of precision: "squared" (SuperGlue, LoFTR) or "mean" (glue-factory)
    scannet_cameras: str  # "files" (LoFTR) or "relative" (RoMa): see scannet1500.py
    pixels: str  # "exact" or "official": see above
    outdoor: Conditions
    indoor: Conditions

    def __post_init__(self) -> None:
        rules = {
            "positive thresholds_px": self.thresholds_px and min(self.thresholds_px) > 0,
            "at least one run": self.runs > 0,
            "shuffle for more than one run, which would all be the same": self.shuffle or self.runs == 1,
            "samples of at least 1 or null": self.samples is None or self.samples > 0,
            "distance squared or mean": self.distance in ("squared", "mean"),
            "scannet_cameras files or relative": self.scannet_cameras in ("files", "relative"),
            "pixels exact or official": self.pixels in ("exact", "official"),
            "failure_deg of at least 90": self.failure_deg >= 90,
        }
        broken = [rule for rule, kept in rules.items() if not kept]
        if broken:
            raise ValueError(f"protocol {self.name}: expected {', '.join(broken)}")

    @property
    def label(self) -> str:
        """Preset, solver and threshold: a number means nothing without them."""
        thresholds = ", ".join(f"{threshold:g}" for threshold in self.thresholds_px)
        best = "best of " if len(self.thresholds_px) > 1 else ""
        official = ", official pixels" if self.pixels == "official" else ""
        return f"{self.name}{official}: {self.solver.name}, {best}{thresholds} px"

    def describe(self, conditions: Conditions) -> dict[str, Any]:
        """Everything that the numbers depend on, for results.json."""
        official = {"official_points": conditions.official_points} if self.pixels == "official" else {}
        return {
            "preset": self.name,
            "pixels": self.pixels,
            **official,
            **self.solver.describe(),
            "thresholds_px": list(self.thresholds_px),
            "threshold_px_of": (conditions.frame or conditions.image).describe(),
            "matched_image": conditions.image.describe(),
            "resize_filter": conditions.image.filter,
            "runs": self.runs,
            "shuffle": self.shuffle,
            "samples": self.samples,
            "failure_deg": "inf" if math.isinf(self.failure_deg) else self.failure_deg,
            "epipolar_distance": self.distance,
            "epipolar_threshold": conditions.epipolar_threshold,
        }

    def selections(self, count: int) -> Iterator[np.ndarray]:
        """Which of ``count`` matches each run uses, and in which order."""
        random = np.random.default_rng(SEED)
        chosen = np.arange(count)
        if self.samples is not None and count > self.samples:
            chosen = random.permutation(count)[: self.samples]
        for _ in range(self.runs):
            if self.shuffle:
                chosen = random.permutation(chosen)
            yield chosen


class PoseBenchmark(PairBenchmark[PosedPair], ABC):
    """Posed pairs, which a subclass lists and reads."""

    place: ClassVar[str] = "outdoor"  # or "indoor": which of the protocol's conditions hold
    columns = (
        *EXACT,
        Column("precision", "epipolar_precision"),
        Column("matches", "matches", percent=False),
        Column("inliers", "inliers", percent=False),
        *columns_at(DEGREES, "approx@{}", "approximate_auc_{}"),
    )
    headline = EXACT
    curves = (Curve("pairs with a pose error below", "share_below_{}", CURVE_DEGREES, "degrees"),)

    def __init__(self, name: str, title: str, protocol: PoseProtocol) -> None:
        self.name, self.title, self.rules = name, f"{title} ({protocol.label})", protocol
        self.conditions = protocol.indoor if self.place == "indoor" else protocol.outdoor
        self.resize = self.conditions.image
        self.protocol = protocol.describe(self.conditions)

    def count_pairs(self, whole: int) -> None:
        """Note the number of pairs, also in the title if some are missing."""
        self.protocol["pairs"] = len(self)
        self.is_subset = len(self) < whole
        if len(self) != whole:
            self.title += f" ({len(self)} of {whole} pairs)"

    def score(self, item: PosedPair, answer: Matched) -> Scores:
        """Pose errors in degrees of each run and threshold, and their median."""
        (points0, camera0), (points1, camera1) = self._solver_inputs(item, answer)
        errors = {
            error_key(px, run): self._errors(item, points0[chosen], points1[chosen], (camera0, camera1), px)
            for run, chosen in enumerate(self.rules.selections(len(points0)))
            for px in self.rules.thresholds_px
        }
        rotations, translations, inliers = zip(*errors.values(), strict=True)
        pose_errors = dict(zip(errors, map(max, rotations, translations, strict=True), strict=True))
        precise = self.distances(item, answer) < self.conditions.epipolar_threshold
        return {
            "pose_error": median(pose_errors.values()),
            "rotation_error": median(rotations),
            "translation_error": median(translations),
            "closeness": -min(median(pose_errors.values()), WORST),
            "solved": float(np.mean(np.array(inliers) > 0)),
            "matches": float(len(points0)),
            "inliers": float(np.mean(inliers)),
            "epipolar_precision": float(precise.mean()) if len(precise) else 0.0,  # as in all protocols
            **pose_errors,
        }

    def _errors(
        self, item: PosedPair, points0: Points, points1: Points, cameras: Cameras, threshold_px: float | int
    ) -> tuple[float, float, int]:
        """Rotation and translation error (degrees) of one run of the solver, and its number of inliers."""
        true = item.pose_0to1.numpy()
        with suppress(NoSolutionError):
            rotation, translation, inliers = self.rules.solver(points0, points1, cameras, threshold_px)
            if np.isfinite(rotation).all() and np.isfinite(translation).all():
                angle = metrics.rotation_error(rotation, true[:3, :3])
                return angle, metrics.translation_error(translation, true[:3, 3]), int(inliers.sum())
        return float(self.rules.failure_deg), float(self.rules.failure_deg), 0

    def summarise(self, scores: Sequence[Scores]) -> Scores:
        """AUCs over the pooled errors of all pairs and runs, at the best of the solver's thresholds."""
        pooled = {
            px: [pair[error_key(px, run)] for pair in scores for run in range(self.rules.runs)]
            for px in self.rules.thresholds_px
        }
        threshold = max(pooled, key=lambda px: sum(metrics.pose_auc(pooled[px])))
        errors = pooled[threshold]
        values = {f"share_below_{degrees}": metrics.share_below(errors, degrees) for degrees in CURVE_DEGREES}
        for degrees in DEGREES:
            [values[f"exact_auc_{degrees}"]] = metrics.pose_auc(errors, [degrees])
            [values[f"approximate_auc_{degrees}"]] = metrics.approximate_pose_auc(errors, [degrees])
        for metric in ("solved", "matches", "inliers", "epipolar_precision"):
            values[metric] = float(np.mean([pair[metric] for pair in scores]))
        values["median_pose_error"] = median(pair["pose_error"] for pair in scores)
        return values | {"threshold_px": float(threshold)}

    def correctness(self, item: PosedPair, answer: Matched) -> Float[Tensor, " M"]:
        allowed = self.conditions.epipolar_threshold
        distances = torch.from_numpy(self.distances(item, answer)).nan_to_num(nan=torch.inf)
        return allowed / (allowed + distances)

    def distances(self, item: PosedPair, answer: Matched) -> Float64[np.ndarray, " M"]:
        """From matches to their true epipolar lines, as precision counts it."""
        xy0, xy1 = (metrics.normalised(*view) for view in self._solver_inputs(item, answer))
        essential = metrics.essential_matrix(item.pose_0to1.numpy())
        return metrics.epipolar_distance(xy0, xy1, essential, self.rules.distance)

    def _solver_inputs(self, item: PosedPair, answer: Matched) -> list[SolverInput]:
        points = answer.points0.double(), answer.points1.double()
        views = zip(points, item.intrinsics, item.file_cameras, item.sizes, strict=True)
        return [self.conditions.solver_input(*view, self.rules.pixels) for view in views]


def error_key(threshold_px: float | int, run: int) -> str:
    """The score that holds a pair's pose error of one run at one threshold."""
    return f"pose_error_{threshold_px:g}px_run{run + 1}"


def load_pair(
    storage: Storage,
    paths: Sequence[str],
    cameras: Sequence[FileCamera],
    pose_0to1: Float64[np.ndarray, "4 4"],
    name: str,
    source: str,
) -> PosedPair:
    """A pair from its files, both images upright; ``pose_0to1`` is that of the stored images' cameras.

    Raises ValueError, naming the ``source`` of cameras and pose, if they cannot be right.
    """
    check_pose(pose_0to1, f"{source}: {name}")
    images, intrinsics, turned = [], [], []
    for path, camera in zip(paths, cameras, strict=True):
        image = load_image(storage, path)
        size, raster = camera.size or size_of(image), camera.intrinsics.clone()
        raster[:2, 2] += camera.offset
        (x, y), (height, width) = raster[:2, 2].tolist(), size
        if not (CENTRE[0] < x / width < CENTRE[1] and CENTRE[0] < y / height < CENTRE[1]):
            raise ValueError(
                f"{source}: {name}: the camera's centre ({x:g}, {y:g}) is no centre of {width} x {height} "
                f"px; expected {storage.where(path)} at its original size"
            )
        raster = scale_intrinsics(raster, size, size_of(image))
        images.append(turn_image(image, camera.turns))
        intrinsics.append(turn_intrinsics(raster, size_of(image), camera.turns))
        turned.append(turn_pose(torch.eye(4, dtype=torch.float64), camera.turns))
    return PosedPair(
        images=(images[0], images[1]),
        intrinsics=(intrinsics[0], intrinsics[1]),
        file_cameras=(cameras[0], cameras[1]),
        pose_0to1=relative_pose(turned[0], turned[1] @ torch.from_numpy(pose_0to1)),
        name=name,
    )


def check_pose(pose: Float64[np.ndarray, "4 4"], where: str) -> None:
    """Raise ValueError, saying ``where``, for a pose that is not rigid, or has no baseline."""
    homogeneous = np.isfinite(pose).all() and np.allclose(pose[3], [0, 0, 0, 1])
    if not homogeneous or abs(np.linalg.det(pose[:3, :3]) - 1) > ROUNDING:
        raise ValueError(f"{where}: expected a rigid pose, 4 x 4, got {pose.tolist()}")
    if not pose[:3, 3].any():
        raise ValueError(f"{where}: both views are taken from one place: there is no direction to find")
