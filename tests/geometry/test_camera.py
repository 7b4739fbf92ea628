"""Cameras and depth maps, against cases worked out by hand."""

from functools import partial

import numpy as np
import pytest
import torch

from retracker.geometry import camera

double = partial(torch.tensor, dtype=torch.float64)
CAMERA = double([[100, 0, 50], [0, 100, 40], [0, 0, 1]])
# About the optical axis: what is on the right comes down.
QUARTER_TURN = double([[0, -1, 0, 0], [1, 0, 0, 0], [0, 0, 1, 0], [0, 0, 0, 1]])


def moved(x=0.0, y=0.0, z=0.0):
    return double([[1, 0, 0, x], [0, 1, 0, y], [0, 0, 1, z], [0, 0, 0, 1]])


@pytest.mark.parametrize(
    ("pose", "xy", "depth", "expected"),
    [
        (moved(), (50.0, 40.0), 4.0, (50.0, 40.0)),
        (moved(x=-0.5), (60.0, 30.0), 4.0, (60.0 - 100 * 0.5 / 4, 30.0)),  # a step to the right
        (QUARTER_TURN, (60.0, 40.0), 2.0, (50.0, 50.0)),
    ],
)
def test_where_a_point_is_seen_from_another_pose(pose, xy, depth, expected):
    point = camera.unproject(double([xy]), double([depth]), CAMERA)
    found, still = camera.project(camera.rigid_transform(pose, point), CAMERA)
    torch.testing.assert_close(found, double([expected]))
    assert still.tolist() == [depth]


def test_the_relative_pose_leads_from_one_camera_to_the_other():
    first, second = moved(x=1.0, z=2.0) @ QUARTER_TURN, QUARTER_TURN @ moved(y=3.0)
    world = double([[0.3, -0.2, 5.0]])
    there = camera.rigid_transform(camera.relative_pose(first, second), camera.rigid_transform(first, world))
    torch.testing.assert_close(there, camera.rigid_transform(second, world))
    torch.testing.assert_close(camera.invert(first) @ first, moved())


def test_a_resized_image_sees_the_same_at_a_pure_ratio():
    points = double([[0.5, -0.25, 3.0]])
    xy, _ = camera.project(points, CAMERA)
    resized, _ = camera.project(points, camera.scale_intrinsics(CAMERA, (80, 100), (40, 300)))
    torch.testing.assert_close(resized, xy * double([3.0, 0.5]))


def plane(height, width, slant=(0.004, 0.002), nearest=0.2):
    """Inverse depth is linear in the image: the depth map of a plane, at pixel centres."""
    rows, columns = torch.arange(height, dtype=torch.float64), torch.arange(width, dtype=torch.float64)
    y, x = torch.meshgrid(rows + 0.5, columns + 0.5, indexing="ij")
    return 1 / (nearest + slant[0] * x + slant[1] * y)


def test_depth_of_a_plane_is_exact_between_pixels_and_up_to_the_border():
    xy = torch.rand(500, 2, generator=torch.Generator().manual_seed(1), dtype=torch.float64)
    xy = torch.cat([xy * torch.tensor([30.0, 20.0]), torch.tensor([[0.0, 0.0], [29.999, 19.999]])])
    reading = camera.sample_depth(plane(20, 30), xy)
    assert reading.known.all() and reading.smooth(0.05).all()
    torch.testing.assert_close(reading.depth, 1 / (0.2 + 0.004 * xy[:, 0] + 0.002 * xy[:, 1]))


def test_a_plane_stays_a_plane_at_any_size():
    for height, width in ((10, 15), (7, 41), (40, 60)):
        resized = camera.resize_depth(plane(20, 30), height, width, 0.05)
        expected = plane(height, width, (0.004 * 30 / width, 0.002 * 20 / height))
        torch.testing.assert_close(resized, expected)


@pytest.mark.parametrize(
    ("xy", "depth", "known", "smooth"),
    [
        ((0.5, 0.5), 1.0, True, True),  # at the centre of a pixel only that one counts
        ((1.5, 1.5), 9.0, True, True),
        ((1.0, 0.5), None, True, False),  # across an edge
        ((1.0, 1.0), None, False, False),  # beside an unknown pixel
        ((1.5, 1.0), 9.0, True, True),
    ],
)
def test_depth_is_told_where_it_means_something(xy, depth, known, smooth):
    pixels = double([[1.0, 9.0], [0.0, 9.0]])
    reading = camera.sample_depth(pixels, double([xy]))
    assert (reading.known.item(), reading.smooth(0.05).item()) == (known, smooth)
    assert depth is None or reading.depth.item() == depth


def test_edges_and_holes_become_unknown_in_another_size():
    depth = torch.ones(4, 4, dtype=torch.float64)
    depth[:, 3], depth[0, 0] = 2.0, 0.0
    assert camera.resize_depth(depth, 2, 2, 0.05).tolist() == [[0.0, 0.0], [1.0, 0.0]]


@pytest.mark.parametrize("shape", [(1, 1), (1, 4), (3, 1)])
def test_maps_of_a_single_row_or_column_can_be_read(shape):
    resized = camera.resize_depth(torch.full(shape, 3.0), 5, 6, 0.05)
    torch.testing.assert_close(resized, torch.full((5, 6), 3.0))


@pytest.mark.parametrize("turns", range(5))
def test_what_a_camera_sees_stays_on_its_pixel_when_the_image_is_turned(turns):
    # Each pixel is told by its colour; its centre is where the camera sees the point that it shows.
    image = torch.arange(40 * 60).reshape(1, 40, 60) % 251
    turned = camera.turn_image(image.to(torch.uint8), turns)[0]
    assert np.array_equal(turned.numpy(), np.rot90(image[0].numpy(), turns))
    pose, intrinsics = camera.turn_pose(moved(), turns), camera.turn_intrinsics(CAMERA, (40, 60), turns)
    for x, y in ((0, 0), (59, 0), (7, 33), (59, 39)):
        ray = torch.linalg.inv(CAMERA) @ double([x + 0.5, y + 0.5, 1.0]) * 3
        (there,), depth = camera.project(camera.rigid_transform(pose, ray[None]), intrinsics)
        column, row = (there - 0.5).round().long().tolist()
        torch.testing.assert_close(there, double([column + 0.5, row + 0.5]))
        assert turned[row, column] == image[0, y, x]
        assert depth.tolist() == pytest.approx([3.0])
