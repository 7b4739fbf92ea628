"""Matching accuracy, matching score and corner errors: by hand, and match by match."""

import cv2
import numpy as np
import pytest
import torch

from retracker.metrics import matching as metrics
from retracker.types import FeaturePair, LocalFeatures


def shift(x, y):
    return np.array([[1.0, 0.0, x], [0.0, 1.0, y], [0.0, 0.0, 1.0]])


def test_errors_are_distances_in_the_second_image_and_accuracy_their_share_within_a_threshold():
    tilted = np.array([[1.1, 0.2, 5.0], [-0.1, 0.9, 3.0], [1e-3, -2e-3, 1.0]])
    points0, points1 = np.random.default_rng(3).uniform(0, 500, (2, 50, 2))
    expected = np.linalg.norm(cv2.perspectiveTransform(points0[None], tilted)[0] - points1, axis=1)
    np.testing.assert_allclose(metrics.transfer_errors(points0, points1, tilted), expected, rtol=1e-12)
    assert metrics.matching_accuracy(np.array([0.0, 1.0, 1.5, 40.0]), (1, 2, 3.5)) == [0.5, 0.75, 0.75]
    assert metrics.matching_accuracy(np.array([np.nan, np.inf, 0.0, 0.0]), (10,)) == [0.5]
    assert metrics.matching_accuracy(np.zeros(0), (1, 3)) == [0.0, 0.0]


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
    assert metrics.mean_corner_error(estimate, np.eye(3), *size) == pytest.approx(expected, abs=1e-11)


def test_the_matching_score_is_the_mean_of_both_images():
    def score(matches, truth, sides, thresholds, unmatched=([], [])):
        """Of matches (x0, y0, x1, y1) in square images, and further keypoints of each image."""
        points = np.hsplit(np.array(matches, float).reshape(-1, 4), 2)
        keypoints = [np.append(*parts).reshape(-1, 2) for parts in zip(points, unmatched, strict=True)]
        return metrics.matching_score(points, keypoints, truth, tuple((s, s) for s in sides), thresholds)

    # To the right by 10 px, in images 20 px wide: half of each is shared, one of three matches is wrong.
    matches, unmatched = [[1, 5, 11, 5], [2, 5, 12, 5], [3, 5, 13, 9]], ([[9, 9], [15, 5]], [[2, 2]])
    assert score(matches, shift(10, 0), (20, 20), (3, 4), unmatched) == [(2 / 4 + 2 / 3) / 2, (3 / 4 + 1) / 2]
    # Twice as large: an error of 3 px of image 1 is one of 1.5 px of image 0.
    assert score([5, 5, 13, 10], np.diag([2.0, 2.0, 1.0]), (10, 20), (1, 2, 3)) == [0.0, 0.5, 1.0]
    # Within 3 px of the truth, which is 1 px outside image 1; of image 1 the keypoint is shared.
    assert score([5, 5, 9.5, 5], shift(6, 0), (10, 10), (3,)) == [0.5]
    # By plain division the unmatched keypoint would land in image 1, too, from behind the horizon.
    assert score([2, 2, 2 / 1.2, 2 / 1.2], shift(0.1, 0).T, (20, 20), (1,), ([[-30, -10]], [])) == [1.0]
    assert score([], np.eye(3), (9, 9), (3,), ([[2, 3]], [])) == [0.0]


ALL, LAST_TWO = torch.tensor([[[True, True, True]], [[False, True, True]]])


@pytest.mark.parametrize(
    ("known", "present0", "present1", "threshold", "expected"),
    [
        (ALL, ALL, ALL, 3, 0.5),  # 0-0 and 2-2: keypoint 1 would like 0, which is nearer to 0
        (ALL, ALL, ALL, 3.2, 1.0),
        (ALL, LAST_TWO, ALL, 3.2, 0.5),  # 1-0, which is wrong, and 2-2
        (~ALL, ALL, ALL, 3.2, 0.0),
        (ALL, ALL, ~ALL, 3, 0.0),
    ],
)
def test_mutual_neighbours_count_if_known_to_be_near(known, present0, present1, threshold, expected):
    distance = torch.tensor([[[0.0, 1.0, 2.0], [0.5, 3.0, 3.0], [9.0, 9.0, 1.5]]])
    xy = torch.tensor([[[10.0, 10.0], [20.0, 20.0], [30.0, 30.0]]])
    there = torch.tensor([[[10.0, 12.9], [0.0, 0.0], [30.0, 33.1]]])
    parts = {"xy": xy, "geometry": xy, "descriptors": xy, "size": torch.tensor([[50, 50]])}
    first, second = (LocalFeatures(present=present, **parts) for present in (present0, present1))
    truth = {"moved0": there, "known0": known, "moved1": there, "known1": known}
    pair = FeaturePair(features0=first, features1=second, name=("hand",), **truth)
    assert metrics.mutual_accuracy(distance, pair, threshold).item() == expected
