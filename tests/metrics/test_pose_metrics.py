"""Pose errors and their areas, epipolar distances: computed by hand."""

import math

import cv2
import numpy as np
import pytest

from retracker.metrics import pose
from retracker.metrics.pose import approximate_pose_auc, pose_auc


@pytest.mark.parametrize(
    ("errors", "thresholds", "expected"),
    [
        ([8, 1, 30, 3], (5, 10, 20), [0.375, 0.55, 0.65]),
        ([0.0], (5, 10, 20), [1.0, 1.0, 1.0]),
        ([math.inf], (5, 10, 20), [0.0, 0.0, 0.0]),
        ([5.0], (5,), [0.0]),  # exactly the threshold is too large
        ([1.0, math.inf], (5,), [(0.25 + 4 * 0.5) / 5]),  # a failure counts among the pairs
        ([1.0, 90.0], (5,), [(0.25 + 4 * 0.5) / 5]),
    ],
)
def test_areas_are_those_computed_by_hand(errors, thresholds, expected):
    assert pose_auc(errors, thresholds=thresholds) == pytest.approx(expected, abs=1e-15)
    assert approximate_pose_auc([8, 1, 30, 3]) == [0.5, 0.625, 0.6875]
    assert pose.share_below([1.0, 2.0, 3.0, math.inf], 2) == 0.25


def test_invalid_errors_and_thresholds_are_refused():
    for errors in ([math.nan], [1.0, math.nan], [-1.0], [], np.ones((1, 1))):
        for area in (pose_auc, approximate_pose_auc):
            with pytest.raises(ValueError, match="pose error"):
                area(errors)
    with pytest.raises(ValueError, match="positive degrees"):
        pose_auc([1.0], [0])
    with pytest.raises(ValueError, match="multiples of 5"):
        approximate_pose_auc([1.0], [3])


@pytest.mark.parametrize("angle", [0.0, 0.5, 40.0, 179.0])
def test_a_rotation_error_is_the_angle_between_two_rotations(angle):
    axis, start = np.random.default_rng(0).standard_normal((2, 3))
    turn = cv2.Rodrigues(np.deg2rad(angle) * axis / np.linalg.norm(axis))[0]
    start = cv2.Rodrigues(start)[0]
    assert pose.rotation_error(start @ turn, start) == pytest.approx(angle, abs=1e-5)


def test_a_translation_has_neither_sign_nor_length():
    east, leaning = np.array([2.0, 0, 0]), np.array([math.cos(math.pi / 6), math.sin(math.pi / 6), 0])
    assert pose.translation_error(leaning, east) == pytest.approx(30)
    assert pose.translation_error(-3 * leaning, east) == pytest.approx(30)
    with pytest.raises(ValueError, match="no direction"):
        pose.translation_error(np.zeros(3), np.ones(3))


def test_a_step_to_the_side_has_level_lines():
    """x1^T E x0 = y0 - y1 or its opposite, both lines have normals of length 1: 0.3^2 + 0.3^2, and 0.3."""
    essential, xy0, xy1 = pose.essential_matrix(np.eye(4) + np.eye(4, k=3)), [[0.1, 0.2]], [[-0.4, 0.5]]
    for kind, expected in (("squared", 0.18), ("mean", 0.3)):
        assert pose.epipolar_distance(*np.array([xy0, xy1]), essential, kind) == pytest.approx([expected])
    camera = np.array([[100.0, 0, 32], [0, 200, 24], [0, 0, 1]])
    assert pose.normalised(np.array([[42.0, 34.0]]), camera).tolist() == [[0.1, 0.05]]
