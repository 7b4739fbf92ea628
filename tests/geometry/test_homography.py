"""Homographies and thin-plate splines, against autograd and cases worked out by hand."""

from functools import partial

import torch
from torch.autograd import functional

from retracker.geometry.homography import (
    PlaneWarp,
    affine,
    for_indices,
    from_indices,
    jacobian,
    thin_plate,
    thin_plate_moves,
    thin_plate_spline,
    transform,
    turned,
)

double = partial(torch.tensor, dtype=torch.float64)
TILTED = double([[1.1, 0.2, 5.0], [-0.1, 0.9, 3.0], [1e-3, -2e-3, 1.0]])
STEP = torch.linspace(0, 1, 4, dtype=torch.float64)
CENTRES = torch.cartesian_prod(STEP, STEP)
POINTS = double([[0.5, 0.5], [20.0, 7.0], [63.0, 47.5]])
MOVES = 0.04 * torch.randn(3, 16, 2, dtype=torch.float64, generator=torch.Generator().manual_seed(0))
SPLINE = thin_plate_spline(CENTRES, MOVES)
PLACES = torch.rand(3, 200, 2, dtype=torch.float64, generator=torch.Generator().manual_seed(1)) * 1.6 - 0.3


def test_a_point_is_divided_by_its_depth_and_goes_nowhere_from_the_horizon_on():
    there, ahead = transform(TILTED, torch.tensor([[10.0, 20.0], [0.0, 500.0], [0.0, 1600.0]]))
    depth = 1 + 0.01 - 0.04
    torch.testing.assert_close(there[0], double([11 + 4 + 5, -1 + 18 + 3]) / depth)
    assert ahead.tolist() == [True, False, False] and not there[1:].any()


def test_the_inverse_brings_points_back_and_batches_broadcast():
    matrices = torch.stack([TILTED, torch.eye(3, dtype=torch.float64)])
    there, _ = transform(matrices, POINTS)
    back, _ = transform(torch.linalg.inv(matrices), there)
    assert there.shape == (2, 3, 2)
    torch.testing.assert_close(back, POINTS.expand(2, 3, 2))


def test_the_jacobian_is_that_of_autograd():
    ours = jacobian(TILTED, POINTS)
    for point, one in zip(POINTS, ours, strict=True):
        theirs = functional.jacobian(lambda xy: transform(TILTED, xy[None])[0][0], point)
        torch.testing.assert_close(one, theirs)


def test_an_affine_map_takes_the_source_to_the_target_and_steps_by_its_linear_part():
    linear = torch.tensor([[2.0, 1.0], [0.0, 3.0]])
    matrix = affine(linear, torch.tensor([4.0, 5.0]), torch.tensor([[10.0, 20.0], [0.0, 0.0]]))
    there, _ = transform(matrix, torch.tensor([[4.0, 5.0], [5.0, 5.0], [4.0, 6.0]]))
    assert there.tolist() == [[[10, 20], [12, 20], [11, 23]], [[0, 0], [2, 0], [1, 3]]]


def test_a_quarter_turn_is_clockwise_on_the_screen_and_after_the_scaling():
    linear = turned(torch.tensor(torch.pi / 2), torch.tensor([2.0, 3.0]))
    torch.testing.assert_close(linear, torch.tensor([[0.0, -3.0], [2.0, 0.0]]))  # right (x) turns down (y)


def test_pixel_indices_are_raster_coordinates_less_a_half():
    halved = affine(torch.eye(2) / 2, torch.zeros(2), torch.zeros(2))
    there, _ = transform(for_indices(halved), torch.tensor([[0.0, 1.0]]))
    assert there.tolist() == [[-0.25, 0.25]]  # the centre (.5, 1.5) goes to (.25, .75)
    torch.testing.assert_close(for_indices(from_indices(TILTED)), TILTED)


def test_a_spline_takes_the_given_values_at_its_centres_and_is_straight_where_they_are():
    values = torch.rand(16, 2, dtype=torch.float64)
    torch.testing.assert_close(thin_plate(CENTRES, CENTRES) @ thin_plate_spline(CENTRES, values), values)
    line = CENTRES @ double([[1.0, 2.0], [3.0, -1.0]]) + 5
    coefficients = thin_plate_spline(CENTRES, line)
    torch.testing.assert_close(coefficients[:16], torch.zeros_like(coefficients[:16]))
    torch.testing.assert_close(coefficients[16:], double([[5, 5], [1, 2], [3, -1]]))


def test_the_slope_is_that_of_autograd():
    value, ours = thin_plate_moves(PLACES, CENTRES, SPLINE)
    torch.testing.assert_close(value, thin_plate(PLACES, CENTRES) @ SPLINE)
    theirs = functional.jacobian(lambda xy: (thin_plate(xy[None], CENTRES) @ SPLINE[1])[0], PLACES[1, 7])
    torch.testing.assert_close(ours[1, 7], theirs)
    assert thin_plate_moves(CENTRES, CENTRES, SPLINE)[1].isfinite().all()


def test_what_is_found_is_seen_there():
    tilted = double([[300.0, 40.0, 20.0], [-50.0, 280.0, 30.0], [0.1, -0.2, 1.0]])
    warp = PlaneWarp(centres=CENTRES, spline=SPLINE, homography=tilted.repeat(3, 1, 1))
    source, ahead = warp.source(PLACES)
    back, found = warp.find(source)
    assert ahead.all() and found.all()
    torch.testing.assert_close(back, PLACES, atol=1e-7, rtol=0)


def test_what_lies_behind_the_horizon_is_not_found():
    tilted = double([[1.0, 0.0, 0.0], [0.0, 1.0, 0.0], [0.0, 2.0, 1.0]])
    warp = PlaneWarp(centres=CENTRES, spline=SPLINE[0], homography=tilted)
    back, found = warp.find(double([[0.2, 0.2], [0.2, 0.7]]))  # y' < 1/2 ahead
    assert found.tolist() == [True, False] and back.isfinite().all()
    _, ahead = warp.source(double([[0.2, 0.2], [0.2, -5.0]]))
    assert ahead.tolist() == [True, False]
