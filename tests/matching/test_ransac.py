"""The geometry that matches agree on, by every estimator alike."""

import numpy as np
import pytest
import torch

from retracker.matching.ransac import SAMPLE_SIZE, SOLVERS, NoGeometryError, verify

CAMERA_A, CAMERA_B = (500.0, 510.0, 320.0, 240.0), (600.0, 600.0, 300.0, 250.0)
NUM, NUM_WRONG = 150, 45


@pytest.fixture(scope="module")
def plane():
    """Matches by a homography, the first of them wrong, and the homography."""
    rng = np.random.default_rng(0)
    matrix = np.array([[1.1, 0.1, 5], [-0.05, 0.9, 20], [1e-4, 2e-4, 1]])
    a = rng.uniform(0, 500, (NUM, 2))
    there = np.concatenate([a, np.ones((NUM, 1))], axis=1) @ matrix.T
    b = there[:, :2] / there[:, 2:]
    b[:NUM_WRONG] += rng.uniform(20, 200, (NUM_WRONG, 2))
    return torch.tensor(a).float(), torch.tensor(b).float(), torch.tensor(matrix)


@pytest.fixture(scope="module")
def scene():
    """Matches of points in space, the first of them wrong, and the motion from camera a to camera b."""
    rng = np.random.default_rng(1)
    cos, sin = np.cos(0.2), np.sin(0.2)
    rotation, translation = np.array([[cos, 0, sin], [0, 1, 0], [-sin, 0, cos]]), np.array([1.0, 0.1, 0.2])
    points = rng.uniform([-2, -2, 4], [2, 2, 8], (NUM, 3))
    a = points[:, :2] / points[:, 2:] * CAMERA_A[:2] + CAMERA_A[2:]
    moved = points @ rotation.T + translation
    b = moved[:, :2] / moved[:, 2:] * CAMERA_B[:2] + CAMERA_B[2:]
    b[:NUM_WRONG, 1] += rng.choice([-1, 1], NUM_WRONG) * rng.uniform(20, 200, NUM_WRONG)  # off their lines
    direction = translation / np.linalg.norm(translation)
    return torch.tensor(a).float(), torch.tensor(b).float(), torch.tensor(rotation), torch.tensor(direction)


@pytest.mark.parametrize("solver", SOLVERS)
def test_each_geometry_is_found_among_wrong_matches(plane, scene, solver):
    a, b, matrix = plane
    found = verify(a, b, "homography", solver)
    torch.testing.assert_close(found.matrix, matrix, atol=5e-3, rtol=1e-3)
    assert found.inliers.tolist() == [False] * NUM_WRONG + [True] * (NUM - NUM_WRONG)
    assert (found.num_inliers, found.solver, found.kind) == (NUM - NUM_WRONG, solver, "homography")
    assert torch.equal(verify(a, b, "homography", solver).matrix, found.matrix)

    a, b, rotation, direction = scene
    found = verify(a, b, "essential", solver, 1.0, (CAMERA_A, CAMERA_B))
    torch.testing.assert_close(found.rotation, rotation, atol=1e-3, rtol=0)
    torch.testing.assert_close(found.translation, direction, atol=2e-3, rtol=0)
    assert found.inliers[NUM_WRONG:].all() and found.inliers[:NUM_WRONG].sum() <= 3
    cross = torch.linalg.cross(found.translation.expand(3, 3), torch.eye(3).double()).T
    torch.testing.assert_close(found.matrix, cross @ found.rotation / 2**0.5)  # an essential's length

    found = verify(a, b, "fundamental", solver)
    one = torch.ones(NUM, 1, dtype=torch.float64)
    lines = torch.cat([a.double(), one], dim=-1) @ found.matrix.T
    off = (torch.cat([b.double(), one], dim=-1) * lines).sum(-1).abs() / lines[:, :2].norm(dim=-1)
    assert off[NUM_WRONG:].median() < 0.1 and found.rotation is found.translation is None
    assert found.inliers[NUM_WRONG:].float().mean() > 0.95 and found.inliers[:NUM_WRONG].sum() <= 5


@pytest.mark.parametrize("kind", SAMPLE_SIZE)
@pytest.mark.parametrize("solver", SOLVERS)
def test_too_few_matches_give_no_geometry(kind, solver):
    few = 100 * torch.rand(SAMPLE_SIZE[kind], 2, generator=torch.Generator().manual_seed(0))
    with pytest.raises(NoGeometryError, match=f"{len(few)} matches, expected at least {len(few) + 1}"):
        verify(few, few + 3, kind, solver, 3.0, (CAMERA_A, CAMERA_B))
    if kind == "homography":  # one place; PoseLib sees a motion in it, as in any two bundles of rays
        one = torch.full((20, 2), 7.0)
        with pytest.raises(NoGeometryError):
            verify(one, one, kind, solver)
