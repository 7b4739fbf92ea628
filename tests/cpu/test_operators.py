"""Every kernel computes what its operator defines in PyTorch."""

import pytest
import torch
from operator_examples import GRID, Examples
from skimage import data

from retracker import load
from retracker.cpu.accelerate import (
    NETWORK_OPERATORS,
    TRACKER_OPERATORS,
    accelerate,
    has_avx2,
    inference,
    tracking_kernels,
)
from retracker.cpu.fingerprints import TESTED, fingerprint
from retracker.cpu.images import to_unit_range
from retracker.models import ops
from retracker.models.dispatch import using
from retracker.stages import ops as tracker_ops
from retracker.stages.motion.flow import grid_flow
from retracker.stages.patches.alignment import PatchAlignment, align_patches, extract_patches, grey
from retracker.tracking.queries import grid_points
from retracker.types import CellGrid, FeatureLevel

TOLERANCE = 5e-4  # of a result's largest number: 16-bit integers and the soft-max's exponential stay below it
KERNELS = NETWORK_OPERATORS | TRACKER_OPERATORS
LEFT, RIGHT = (torch.from_numpy(x[::2, ::2].copy()).permute(2, 0, 1) for x in data.stereo_motorcycle()[:2])
normal = Examples().normal
LARGE = CellGrid(rows=21, columns=37, stride=8.0, offset=4.0)
LEVEL = FeatureLevel(map=normal(1, 7, 3, 2), stride=2.0, offset=0.5)
# Beside the examples: other branches of the kernels, and awkward sizes.
CASES = {
    "attention to a frame": (ops.attention, normal(1, 2, 5, 32), *normal(2, 1, 2, 37, 32), None),
    "attention to one key": (ops.attention, normal(1, 1, 1, 4), *normal(2, 1, 1, 1, 4), None),
    "a full past": (
        ops.attend_to_past,
        *normal(3, 1, 2, 64),
        *normal(2, 1, 2, 12, 2, 32),
        torch.ones(1, 2, 12).bool(),
    ),
    "rotation by age": (ops.rotate, normal(1, 3, 5, 2, 32), tuple(normal(2, 5, 2, 32))),
    "rotation of short heads": (ops.rotate, normal(1, 2, 5, 8), tuple(normal(2, 1, 1, 5, 8))),
    "upsampling to fit": (ops.add_upsampled, normal(1, 17, 12, 9), normal(1, 17, 3, 5), None),
    "pooling a single cell": (ops.average_pool, normal(1, 37, 1, 2), 3),
    "normalising rows": (ops.normalise, normal(1, 5, 64), -1, 1e-12),
    "normalising zeros": (ops.normalise, torch.zeros(1, 3, 2, 2), 1, 1e-4),
    "a flat image": (ops.grey_statistics, to_unit_range(torch.full((1, 3, 40, 50), 200).byte())),
    "a photograph": (ops.grey_statistics, to_unit_range(LEFT[None])),
    "padding a narrow image": (
        ops.standardise,
        to_unit_range(LEFT[None, :, :9, :3]),
        *normal(2, 1, 1, 1, 1),
        32,
    ),
    "the best cell alone": (ops.best_cell, normal(1, 3, 35), GRID, 0),
    "a prior on many cells": (
        ops.best_cell_near,
        3 * normal(1, 50, 777),
        LARGE,
        200 * normal(1, 50, 2),
        24.0,
    ),
    "patches of one cell": (ops.sample_patches, LEVEL, 3 * normal(1, 9, 2), 0),
    "correlation of one cell": (ops.correlation, normal(1, 9, 1, 7), LEVEL, 3 * normal(1, 9, 2), 0),
    "correlation beyond the map": (ops.correlation, normal(1, 9, 36, 7), LEVEL, 3 * normal(1, 9, 2), 3),
    "shifting numbers": (ops.shift, normal(1, 4, 3), normal(1, 4), normal(1, 4, 3) > 0),
}


def assert_same(actual, expected):
    """Up to the rounding of the kernels, for each part of a result by itself."""
    parts = zip(*(x if isinstance(x, tuple) else (x,) for x in (actual, expected)), strict=True)
    for one, other in parts:
        tolerance = TOLERANCE * float(other.nan_to_num().abs().max()) if other.is_floating_point() else 0
        torch.testing.assert_close(one, other, atol=tolerance, rtol=0, equal_nan=True)


def test_the_fingerprints_are_those_of_the_operators():
    """If this fails, make the operator's kernel compute the same, and only then copy its new fingerprint."""
    assert {operator.__name__: fingerprint(operator) for operator in KERNELS} == TESTED


def test_comments_and_annotations_are_no_edit():
    def first():
        def halve(x):
            return x / 2

        return halve

    def second():
        def halve(x: float) -> float:
            """Half of it."""
            return x / 2  # exactly

        return halve

    assert fingerprint(first()) == fingerprint(second())


def test_a_batch_of_frames_runs_in_pytorch():
    scores, xy = normal(2, 3, 35), normal(2, 3, 2)
    with inference(accelerate(load("tiny"))):
        actual = ops.best_cell_near(scores, GRID, xy, 9.0)
    assert torch.equal(actual, ops.best_cell_near(scores, GRID, xy, 9.0))


def test_every_operator_has_a_kernel():
    operators = {
        value
        for module in (ops, tracker_ops)
        for value in vars(module).values()
        if getattr(getattr(value, "__code__", None), "co_name", "") == "dispatch"
    }
    assert operators == KERNELS.keys()


@pytest.mark.parametrize("operator", KERNELS, ids=lambda operator: operator.__name__)
def test_a_kernel_agrees_with_its_operator_on_the_example(operator):
    examples = Examples()
    arguments = examples.of(operator)
    actual, expected = (examples.result(operator, f(*arguments)) for f in (KERNELS[operator], operator))
    assert_same(actual, expected)


@pytest.mark.parametrize("case", CASES)
def test_a_kernel_agrees_with_its_operator_in_other_cases(case):
    operator, *arguments = CASES[case]
    assert_same(KERNELS[operator](*arguments), operator(*arguments))


@pytest.mark.skipif(not has_avx2(), reason="on this CPU nothing is accelerated")
@pytest.mark.parametrize(("ratio", "shift"), [(0.4, -0.3), (0.5, -0.46875), (0.25, 0.0)])
def test_resampling_rounds_as_in_the_releases_that_ran_it_in_pytorch(ratio, shift):
    arguments = normal(1, 64, 13, 9), normal(1, 64, 5, 4), ratio, shift
    assert torch.equal(KERNELS[ops.add_resampled](*arguments), ops.add_resampled(*arguments))


def test_the_flow_between_two_photographs_is_that_of_the_operator():
    frames = [grey(image).round().byte() for image in (LEFT, RIGHT)]
    expected = grid_flow(*frames)
    with tracking_kernels():
        actual = grid_flow(*frames)
    assert expected.weight.mean() > 0.5
    # In a few windows, rounding decides whether another step is taken.
    assert ((actual.motion - expected.motion).norm(dim=-1) < 0.01).float().mean() > 0.97


def test_patches_in_a_photograph_are_aligned_as_by_the_operator():
    def align():
        image = grey(LEFT)
        return align_patches(extract_patches(image, points), image, start)

    points = grid_points(*LEFT.shape[1:], 8)
    upright = torch.eye(2).expand(64, 2, 2)
    start = PatchAlignment(
        xy=points + 0.8, affine=upright, accepted=torch.zeros(64).bool(), ncc=torch.zeros(64)
    )
    expected = align()
    with tracking_kernels():
        actual = align()
    assert expected.accepted.float().mean() > 0.9
    torch.testing.assert_close(vars(actual), vars(expected), atol=1e-3, rtol=0)


def test_a_kernel_is_used_only_inside_its_block():
    with using({ops.to_unit_range: lambda _: "kernel"}):
        assert ops.to_unit_range(LEFT[None]) == "kernel"
    assert torch.equal(ops.to_unit_range(LEFT[None]), LEFT[None] / 255)
