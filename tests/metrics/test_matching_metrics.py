"""Matching accuracy, matching score and corner errors: by hand, and match by match."""

import numpy as np
import pytest
import torch

from retracker.metrics.matching import (
    corners_of,
    matching_accuracy,
    matching_score,
    mean_corner_error,
    mutual_accuracy,
    mutual_nearest,
    transfer_errors,
    warp_points,
)
from retracker.types import FeaturePair, LocalFeatures

TILTED = np.array([[1.1, 0.2, 5.0], [-0.1, 0.9, 3.0], [1e-3, -2e-3, 1.0]])


def shift(x, y):
    return np.array([[1.0, 0.0, x], [0.0, 1.0, y], [0.0, 0.0, 1.0]])


def moved(matrix, x, y):
    u, v, w = matrix @ [x, y, 1.0]
    return u / w, v / w, w


@pytest.mark.parametrize(
    ("errors", "thresholds", "expected"),
    [
        ([0.0, 1.0, 1.5, 40.0], (1, 2, 3.5), [0.5, 0.75, 0.75]),  # right at the threshold counts
        ([], (1, 3), [0.0, 0.0]),
        ([np.nan, np.inf, 0.0, 0.0], (10,), [0.5]),
    ],
)
def test_accuracy_is_the_share_within_a_threshold(errors, thresholds, expected):
    assert matching_accuracy(np.array(errors), thresholds) == expected


def test_errors_are_distances_in_the_second_image():
    rng = np.random.default_rng(3)
    points0, points1 = rng.uniform(0, 500, (2, 50, 2))
    places = [moved(TILTED, *xy)[:2] for xy in points0]
    np.testing.assert_allclose(warp_points(TILTED, points0), places, rtol=1e-14)
    expected = [np.hypot(x - u, y - v) for (x, y), (u, v) in zip(places, points1, strict=True)]
    np.testing.assert_allclose(transfer_errors(points0, points1, TILTED), expected, rtol=1e-12)


@pytest.mark.parametrize(
    ("estimate", "size", "expected"),
    [
        (shift(3.0, 4.0), (640, 480), 5.0),
        (np.diag([2.0, 2.0, 1.0]), (3, 4), 3.0),  # moves (0,0), (0,4), (3,0), (3,4) by 0, 4, 3, 5
        (-7.5 * np.eye(3), (640, 480), 0.0),  # a homography has no scale of its own
        (np.diag([0.0, 0.0, 1.0]), (3, 4), 3.0),  # what RoMa takes for a failure
        (np.zeros((3, 3)), (3, 4), np.inf),
        (np.array([[1.0, 0.0, 0.0], [0.0, 1.0, 0.0], [-1 / 3, 0.0, 1.0]]), (3, 4), np.inf),  # to the horizon
    ],
)
def test_a_corner_error_is_how_far_corners_are_apart(estimate, size, expected):
    assert mean_corner_error(estimate, np.eye(3), corners_of(*size)) == pytest.approx(expected, abs=1e-11)


KEYPOINTS = np.array([[1.0, 5.0], [2.0, 5.0], [3.0, 5.0]])
MOVED = KEYPOINTS + [[10.0, 0.0], [10.0, 0.0], [10.0, 4.0]]
TILT = np.array([[1.0, 0.0, 0.0], [0.0, 1.0, 0.0], [0.1, 0.0, 1.0]])


@pytest.mark.parametrize(
    ("points", "keypoints", "truth", "sizes", "thresholds", "expected"),
    [
        # To the right by 10 px, in images 20 px wide: half of each is shared, one of three matches is wrong.
        (
            (KEYPOINTS, MOVED),
            (np.concatenate([KEYPOINTS, [[9.0, 9.0], [15.0, 5.0]]]), np.concatenate([MOVED, [[2.0, 2.0]]])),
            shift(10.0, 0.0),
            ((10, 20), (10, 20)),
            (3, 4),
            [(2 / 4 + 2 / 3) / 2, (3 / 4 + 3 / 3) / 2],
        ),
        # Twice as large: an error of 3 px of image 1 is one of 1.5 px of image 0.
        (
            ([[5.0, 5.0]], [[13.0, 10.0]]),
            ([[5.0, 5.0]], [[13.0, 10.0]]),
            np.diag([2.0, 2.0, 1.0]),
            ((10, 10), (20, 20)),
            (1, 2, 3),
            [0.0, 0.5, 1.0],
        ),
        # Within 3 px of the truth, which is 1 px outside image 1; of image 1 the keypoint is shared.
        (
            ([[5.0, 5.0]], [[9.5, 5.0]]),
            ([[5.0, 5.0]], [[9.5, 5.0]]),
            shift(6.0, 0.0),
            ((10, 10), (10, 10)),
            (3,),
            [0.5],
        ),
        # By plain division the second keypoint would land in image 1, too, from behind the horizon.
        (
            ([[2.0, 2.0]], [[2.0 / 1.2, 2.0 / 1.2]]),
            ([[2.0, 2.0], [-30.0, -10.0]], [[2.0 / 1.2, 2.0 / 1.2]]),
            TILT,
            ((20, 20), (20, 20)),
            (1,),
            [1.0],
        ),
        ([np.zeros((0, 2))] * 2, ([[2.0, 3.0]], np.zeros((0, 2))), np.eye(3), ((9, 9), (9, 9)), (3,), [0.0]),
    ],
)
def test_the_matching_score_is_the_mean_of_both_images(points, keypoints, truth, sizes, thresholds, expected):
    points, keypoints = ([np.asarray(xy, np.float64) for xy in both] for both in (points, keypoints))
    assert matching_score(points, keypoints, truth, sizes, thresholds) == expected


# Mutual neighbours of descriptors whose keypoints are known in the other image

DISTANCE = torch.tensor([[[0.0, 1.0, 2.0], [0.5, 3.0, 3.0], [9.0, 9.0, 1.5]]])
ALL = torch.ones(1, 3, dtype=torch.bool)


def test_neighbours_are_mutual_among_those_that_count():
    # Row 1 would like column 0, which is nearer to row 0.
    assert mutual_nearest(DISTANCE, ALL, ALL)[0].nonzero().tolist() == [[0, 0], [2, 2]]
    without_first = torch.tensor([[False, True, True]])
    assert mutual_nearest(DISTANCE, without_first, ALL)[0].nonzero().tolist() == [[1, 0], [2, 2]]


@pytest.mark.parametrize(
    ("known", "present", "threshold", "expected"),
    [(ALL, ALL, 3, 0.5), (ALL, ALL, 3.2, 1.0), (~ALL, ALL, 3.2, 0.0), (ALL, ~ALL, 3, 0.0)],
)
def test_matches_count_within_the_threshold_and_where_the_truth_is_known(known, present, threshold, expected):
    xy = torch.tensor([[[10.0, 10.0], [20.0, 20.0], [30.0, 30.0]]])
    there = torch.tensor([[[10.0, 12.9], [0.0, 0.0], [30.0, 33.1]]])
    parts = {"geometry": torch.zeros(1, 3, 1), "descriptors": torch.zeros(1, 3, 4)}
    features0, features1 = (
        LocalFeatures(xy=xy, present=here, size=torch.tensor([[50, 50]]), **parts) for here in (ALL, present)
    )
    pair = FeaturePair(
        features0=features0,
        features1=features1,
        moved0=there,
        known0=known,
        moved1=there,
        known1=known,
        name=("hand",),
    )
    assert mutual_accuracy(DISTANCE, pair, threshold).item() == expected
