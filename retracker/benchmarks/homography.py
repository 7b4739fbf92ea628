"""Homography benchmarks: protocols, estimation and scores."""

from abc import ABC
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import isnan, nan
from statistics import mean, median
from types import MappingProxyType
from typing import Any

import numpy as np
import torch
from jaxtyping import Float, Float64
from torch import Tensor

from retracker.benchmarks.matching import ImagePair, PairBenchmark, Resize
from retracker.benchmarks.protocol import Column, Curve, Matched, Scores, Summary, columns_at
from retracker.benchmarks.solvers import (
    Matrix,
    NoSolutionError,
    OpenCVHomography,
    Points,
    PoseLibHomography,
    direct_linear,
)
from retracker.geometry.homography import for_indices, from_indices
from retracker.metrics import matching as metrics
from retracker.metrics.pose import pose_auc

MMA_PX = tuple(range(1, 11))
SHOWN_PX = (1, 3, 5)  # of MMA and matching score
CORRECT_PX = 3.0  # what pictures accept
FAR_PX = 10.0  # where pairs are ranked, larger errors are equally bad
SEED = 0  # of samples, for each pair
ORIGINS = MappingProxyType({"indices": 0.5, "raster": 0.0})  # where (0, 0) lies, in raster px
FAILURES = MappingProxyType({"infinite": np.zeros((3, 3)), "origin": np.diag([0.0, 0.0, 1.0])})


@dataclass(frozen=True, kw_only=True)
class PlanePair(ImagePair):
    """Two images of a plane."""

    homography: Float64[Tensor, "3 3"]  # from raster px of image 0 to raster px of image 1


@dataclass(frozen=True, kw_only=True)
class HomographyProtocol:
    """The rules of one preset (``protocol=``).

    ``official_points`` says what homographies in files and the estimator's points count:

      indices  (0, 0) is the centre of the corner pixel, corners are up to (width - 1, height - 1): D2-Net,
               RoMa, and those who reproduced LoFTR's numbers
      raster   (0, 0) is its corner, corners are up to (width, height): glue-factory, which thus reads the
               files half a pixel away from all others

    The first is right for HPatches: on OpenCV's graffiti pair, whose homography is one of its forerunners,
    SIFT agrees with it within 1 px 351 times, and with the second 314 times.
    """

    name: str
    image: Resize  # what the matcher is shown; its px are those of all errors, unless unit_side is given
    official_points: str
    max_matches: int | None  # that the estimator is given
    choice: str  # "surest" or "random": which of more than those
    solver: OpenCVHomography | PoseLibHomography
    threshold_px: float
    unit_side: int | None  # threshold and corner errors are px of image 1 as if this were its short side
    failure: str  # a pair without homography is "infinite"ly wrong, or has all corners at the "origin" (RoMa)
    auc_px: Sequence[int]
    linear: bool  # also score the weighted linear fit to all matches (glue-factory)

    def __post_init__(self) -> None:
        known = self.official_points in ORIGINS and self.failure in FAILURES
        sides = [number for number in (self.max_matches, self.unit_side) if number is not None]
        positive = all(number > 0 for number in (self.threshold_px, *self.auc_px, *sides))
        if not known or self.choice not in ("surest", "random") or not positive or not self.auc_px:
            raise ValueError(
                f"protocol {self.name}: official_points is {' or '.join(ORIGINS)}, choice surest or random, "
                f"failure {' or '.join(FAILURES)}, px and counts are positive; got {self}"
            )

    def describe(self) -> dict[str, Any]:
        """Everything that the numbers depend on; json."""
        unit = f"image 1, its short side taken for {self.unit_side}"
        return {
            "preset": self.name,
            **self.solver.describe(),
            "threshold_px": self.threshold_px,
            "px_of": unit if self.unit_side else "image 1 as matched",
            "matched_image": self.image.describe(),
            "official_points": self.official_points,
            "max_matches": self.max_matches,
            "choice": self.choice,
            "failure": self.failure,
            "auc_px": list(self.auc_px),
            "linear": self.linear,
        }

    def truth(self, matrix: Float64[Tensor, "3 3"]) -> Float64[Tensor, "3 3"]:
        """The homography of a file, in raster px."""
        return from_indices(matrix) if self.official_points == "indices" else matrix

    def selection(self, confidence: Float64[np.ndarray, " M"]) -> np.ndarray:
        """Which matches the estimator is given, in their own order unless they are drawn."""
        count = len(confidence)
        if self.max_matches is None or count <= self.max_matches:
            return np.arange(count)
        if self.choice == "random":
            return np.random.default_rng(SEED).permutation(count)[: self.max_matches]
        return np.sort(np.argsort(-confidence, kind="stable")[: self.max_matches])


class PlaneBenchmark(PairBenchmark[PlanePair], ABC):
    """Pairs under known homographies, which a subclass lists and reads.

    The matching score is undefined for a method without keypoints.
    """

    curves = (
        Curve("matches within (MMA)", "mma_{}", MMA_PX, "px of the matched images"),
        Curve("homographies with a corner error within", "corners_within_{}", MMA_PX, "px"),
    )

    def __init__(self, name: str, title: str, protocol: HomographyProtocol) -> None:
        self.name, self.rules, self.resize = name, protocol, protocol.image
        self.title = f"{title} ({protocol.name}: {protocol.solver.name}, {protocol.threshold_px:g} px)"
        self.protocol = {
            **protocol.describe(),
            "mma": "of all matches, in px of the matched images",
            "matching_score": "right matches by keypoints of the shared view, mean of both images",
        }
        exact = columns_at(protocol.auc_px, "AUC@{} px", "exact_auc_{}px")
        shares = columns_at(SHOWN_PX, "MMA@{}", "mma_{}")
        linear = protocol.auc_px if protocol.linear else ()
        self.headline = (*exact, *shares[1:2])
        self.columns = (
            *exact,
            *shares,
            Column("M.score@3", "matching_score_3"),
            *(Column(word, word, percent=False) for word in ("matches", "inliers")),
            *columns_at(linear, "DLT AUC@{} px", "linear_exact_auc_{}px"),
        )

    def score(self, item: PlanePair, answer: Matched) -> Scores:
        """The corner error in px, how close to none that is in [0, 1], and the shares of correct matches."""
        (points0, points1, *keypoints), truth, sizes = self._as_matched(item, answer)
        errors = self._corner_errors(points0, points1, answer.confidence.double().numpy(), truth, sizes)
        shares = metrics.matching_accuracy(metrics.transfer_errors(points0, points1, truth.numpy()), MMA_PX)
        scores = [nan] * len(SHOWN_PX)
        if keypoints:
            scores = metrics.matching_score((points0, points1), keypoints, truth.numpy(), sizes, SHOWN_PX)
        return {
            **errors,
            "closeness": 1 - min(errors["corner_error"], FAR_PX) / FAR_PX,
            "matches": float(len(answer.points0)),
            **{f"mma_{px}": share for px, share in zip(MMA_PX, shares, strict=True)},
            **{f"matching_score_{px}": score for px, score in zip(SHOWN_PX, scores, strict=True)},
        }

    def summarise(self, scores: Mapping[str, Scores]) -> Summary:
        """Areas over the corner errors of all pairs, and means."""
        names = next(iter(scores.values()))
        of_pairs = {name: [of_pair[name] for of_pair in scores.values()] for name in names}
        values: dict[str, float] = {"median_corner_error": median(of_pairs["corner_error"])}
        undefined: dict[str, Sequence[str]] = {}
        for prefix in ("", "linear_") if self.rules.linear else ("",):
            for px in self.rules.auc_px:
                [values[f"{prefix}exact_auc_{px}px"]] = pose_auc(of_pairs[f"{prefix}corner_error"], [px])
        for px in MMA_PX:
            values[f"corners_within_{px}"] = float(np.mean(np.array(of_pairs["corner_error"]) <= px))
        shares = [*(f"mma_{px}" for px in MMA_PX), *(f"matching_score_{px}" for px in SHOWN_PX)]
        for metric in ("matches", "inliers", "closeness", *shares):
            known = [value for value in of_pairs[metric] if not isnan(value)]
            values[metric] = mean(known) if known else nan
            if len(known) < len(scores):
                undefined[metric] = [name for name, of_pair in scores.items() if isnan(of_pair[metric])]
        return Summary(values=values, undefined=undefined)

    def correctness(self, item: PlanePair, answer: Matched) -> Float[Tensor, " M"]:
        (points0, points1, *_), truth, _ = self._as_matched(item, answer)
        errors = torch.from_numpy(metrics.transfer_errors(points0, points1, truth.numpy()))
        return CORRECT_PX / (CORRECT_PX + errors.nan_to_num(nan=torch.inf))

    def _as_matched(
        self, item: PlanePair, answer: Matched
    ) -> tuple[list[Points], Float64[Tensor, "3 3"], tuple[tuple[int, int], tuple[int, int]]]:
        """Points and keypoints (if there are any) of both images, homography and sizes (height, width):
        in raster px of what the matcher saw."""
        size0, size1 = (self.resize.size(*size) for size in item.sizes)
        scale0, scale1 = (
            torch.tensor([new[1] / old[1], new[0] / old[0], 1.0], dtype=torch.float64)
            for old, new in zip(item.sizes, (size0, size1), strict=True)
        )
        parts = [(answer.points0, scale0), (answer.points1, scale1)]
        if answer.keypoints0 is not None and answer.keypoints1 is not None:
            parts += [(answer.keypoints0, scale0), (answer.keypoints1, scale1)]
        points = [(xy.double() * scale[:2]).numpy() for xy, scale in parts]
        return points, scale1.diag() @ item.homography @ (1 / scale0).diag(), (size0, size1)

    def _corner_errors(
        self,
        points0: Points,
        points1: Points,
        confidence: Float64[np.ndarray, " M"],
        truth: Float64[Tensor, "3 3"],
        sizes: tuple[tuple[int, int], tuple[int, int]],
    ) -> dict[str, float]:
        """The mean corner error in px and the number of inliers, in the pixels of the official code."""
        rules = self.rules
        origin = ORIGINS[rules.official_points]
        points0, points1 = points0 - origin, points1 - origin
        true: Matrix = (for_indices(truth) if rules.official_points == "indices" else truth).numpy()
        corners = metrics.corners_of(sizes[0][1] - 2 * origin, sizes[0][0] - 2 * origin)
        unit = min(sizes[1]) / rules.unit_side if rules.unit_side else 1.0
        chosen = rules.selection(confidence)
        try:
            matrix, inliers = rules.solver(points0[chosen], points1[chosen], rules.threshold_px * unit)
        except NoSolutionError:
            matrix, inliers = FAILURES[rules.failure], np.zeros(0, bool)
        error = metrics.mean_corner_error(matrix, true, corners) / unit
        errors = {"corner_error": error, "inliers": float(inliers.sum())}
        if rules.linear:
            try:
                matrix = direct_linear(points0, points1, confidence)
            except NoSolutionError:
                matrix = FAILURES[rules.failure]
            errors["linear_corner_error"] = metrics.mean_corner_error(matrix, true, corners) / unit
        return errors
