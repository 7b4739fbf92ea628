"""Homography benchmarks: protocols, estimation and scores."""

from abc import ABC
from collections.abc import Sequence
from contextlib import suppress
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
from retracker.benchmarks.protocol import Column, Curve, Matched, Scores, columns_at
from retracker.benchmarks.solvers import NoSolutionError, OpenCVHomography, PoseLibHomography, direct_linear
from retracker.geometry.homography import for_indices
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
        """Everything that the numbers depend on, for results.json."""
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
        """The corner error in px, its closeness to zero in [0, 1], and the shares of correct matches."""
        (points0, points1, *keypoints), truth, sizes = self._as_matched(item, answer)
        # Homographies are estimated and compared in the pixel convention of the official code.
        rules, confidence = self.rules, answer.confidence.double().numpy()
        origin, failure = ORIGINS[rules.official_points], FAILURES[rules.failure]
        xy0, xy1, chosen = points0 - origin, points1 - origin, rules.selection(confidence)
        true = (for_indices(truth) if rules.official_points == "indices" else truth).numpy()
        height, width = (side - 2 * origin for side in sizes[0])
        unit = min(sizes[1]) / rules.unit_side if rules.unit_side else 1.0
        robust, inliers, linear = failure, np.zeros(0, bool), failure
        with suppress(NoSolutionError):
            robust, inliers = rules.solver(xy0[chosen], xy1[chosen], rules.threshold_px * unit)
        error = metrics.mean_corner_error(robust, true, width, height) / unit
        scores = {"corner_error": error, "inliers": float(inliers.sum())}
        if rules.linear:
            with suppress(NoSolutionError):
                linear = direct_linear(xy0, xy1, confidence)
            scores["linear_corner_error"] = metrics.mean_corner_error(linear, true, width, height) / unit

        shares = metrics.matching_accuracy(metrics.transfer_errors(points0, points1, truth.numpy()), MMA_PX)
        matched = [nan] * len(SHOWN_PX)
        if keypoints:
            matched = metrics.matching_score((points0, points1), keypoints, truth.numpy(), sizes, SHOWN_PX)
        return scores | {
            "closeness": 1 - min(error, FAR_PX) / FAR_PX,
            "matches": float(len(points0)),
            **{f"mma_{px}": share for px, share in zip(MMA_PX, shares, strict=True)},
            **{f"matching_score_{px}": share for px, share in zip(SHOWN_PX, matched, strict=True)},
        }

    def summarise(self, scores: Sequence[Scores]) -> Scores:
        """AUCs over the corner errors of all pairs, and means."""
        of_pairs = {name: [pair[name] for pair in scores] for name in scores[0]}
        values = {"median_corner_error": median(of_pairs["corner_error"])}
        for prefix in ("", "linear_") if self.rules.linear else ("",):
            for px in self.rules.auc_px:
                [values[f"{prefix}exact_auc_{px}px"]] = pose_auc(of_pairs[f"{prefix}corner_error"], [px])
        for px in MMA_PX:
            values[f"corners_within_{px}"] = float(np.mean(np.array(of_pairs["corner_error"]) <= px))
        shares = [name for name in of_pairs if name.startswith(("mma_", "matching_score_"))]
        for metric in ("matches", "inliers", "closeness", *shares):
            values[metric] = mean([value for value in of_pairs[metric] if not isnan(value)] or [nan])
        return values

    def correctness(self, item: PlanePair, answer: Matched) -> Float[Tensor, " M"]:
        (points0, points1, *_), truth, _ = self._as_matched(item, answer)
        errors = torch.from_numpy(metrics.transfer_errors(points0, points1, truth.numpy()))
        return CORRECT_PX / (CORRECT_PX + errors.nan_to_num(nan=torch.inf))

    def _as_matched(
        self, item: PlanePair, answer: Matched
    ) -> tuple[list[metrics.Points], Float64[Tensor, "3 3"], tuple[tuple[int, int], tuple[int, int]]]:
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
