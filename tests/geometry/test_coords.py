"""Half a pixel costs two points of AJ, so every convention is held against a closed form."""

from pathlib import Path

import pytest
import torch
import torch.nn.functional as F

import retracker
from retracker.geometry import coords
from retracker.types import CellGrid, FeatureLevel

HEIGHT, WIDTH = 24, 40
PACKAGE = Path(retracker.__file__).parent


def ramp():
    """An image whose two channels are the x and y of each pixel's centre: reading it gives back the point."""
    y, x = torch.meshgrid(torch.arange(HEIGHT) + 0.5, torch.arange(WIDTH) + 0.5, indexing="ij")
    return torch.stack([x, y])[None]


def points(num=50, margin=0.5):
    """Random points of an image, at least ``margin`` px from its border."""
    uniform = torch.rand(1, num, 2, generator=torch.Generator().manual_seed(0))
    return margin + uniform * (torch.tensor([WIDTH, HEIGHT]) - 2 * margin)


@pytest.mark.parametrize(
    ("kernel", "stride", "padding", "offset", "margin"),  # margin: px from the border, and from its zeros
    [(1, 1, 0, 0.5, 0.5), (4, 4, 0, 2.0, 2), (3, 2, 1, 0.5, 4)],
    ids=["pixels", "pooled: cells lie in the middle", "strided convolution: cells lie on pixels 0, 2, 4"],
)
def test_the_mean_of_a_ramp_reads_back_the_point_itself(kernel, stride, padding, offset, margin):
    cells = F.avg_pool2d(ramp(), kernel, stride, padding)
    level = FeatureLevel(map=cells, stride=float(stride), offset=offset)
    xy = points(margin=margin)
    torch.testing.assert_close(coords.sample(level, xy), xy)


def test_beyond_the_border_the_border_is_repeated():
    outside = torch.tensor([[[-9.0, 3.2], [WIDTH + 9.0, 3.2], [7.7, -1.0], [0.0, 0.0]]])
    expected = torch.tensor([[[0.5, 3.2], [WIDTH - 0.5, 3.2], [7.7, 0.5], [0.5, 0.5]]])
    torch.testing.assert_close(coords.sample_image(ramp(), outside), expected)


@pytest.mark.parametrize("new_size", [(12, 20), (48, 80), (36, 50)])
def test_resizing_moves_points_by_a_pure_ratio(new_size):
    resized = F.interpolate(ramp(), size=new_size, mode="bilinear", align_corners=False)
    xy = points(margin=4)  # away from the border, where interpolation repeats pixels
    moved = coords.rescale(xy, (HEIGHT, WIDTH), new_size)
    torch.testing.assert_close(coords.sample_image(resized, moved), xy)


def test_a_patch_is_read_row_by_row_one_cell_apart():
    level = FeatureLevel(map=F.avg_pool2d(ramp(), 2), stride=2.0, offset=1.0)
    centre = torch.tensor([[[20.3, 11.6]]])
    offsets = coords.patch_offsets(1, centre.device)
    assert offsets[:4].tolist() == [[-1, -1], [0, -1], [1, -1], [-1, 0]]
    torch.testing.assert_close(coords.sample_patches(level, centre, 1), centre[:, :, None] + 2 * offsets)


@pytest.mark.parametrize(
    "grid",
    [
        CellGrid(rows=5, columns=7, stride=8.0, offset=4.0),
        CellGrid(rows=3, columns=2, stride=16.0, offset=0.5),
    ],
)
def test_the_centre_of_a_cell_lies_in_that_cell(grid):
    centres = coords.cell_centres(grid, torch.device("cpu"))
    index, inside = coords.cell_index(grid, centres)
    assert index.tolist() == list(range(grid.rows * grid.columns)) and inside.all()
    assert centres[1].tolist() == [grid.stride + grid.offset, grid.offset]


def test_a_point_outside_the_grid_is_said_to_be_outside():
    grid = CellGrid(rows=4, columns=6, stride=8.0, offset=4.0)
    xy = torch.tensor([[-0.1, 4.0], [48.1, 4.0], [4.0, -0.1], [4.0, 32.1], [4.0, 4.0]])
    index, inside = coords.cell_index(grid, xy)
    assert inside.tolist() == [False, False, False, False, True]
    assert index.tolist() == [0, 5, 0, 18, 0]  # still a cell, so that it can be gathered


@pytest.mark.parametrize(("side", "cells"), [(32, 4), (29, 4), (28, 3), (1, 1), (900, 8)])
def test_cells_of_padding_are_not_in_the_grid(side, cells):
    """A centre on the border is out."""
    level = FeatureLevel(map=torch.zeros(1, 1, 8, 8), stride=8.0, offset=4.0)
    high, wide = coords.grid_of(level, side, 48), coords.grid_of(level, 48, side)
    assert (high.rows, high.columns) == (wide.columns, wide.rows) == (cells, 6)


def test_an_image_is_read_as_it_is_sampled_also_beyond_its_border():
    random = torch.Generator().manual_seed(0)
    image, xy = torch.rand(5, 7, generator=random), 12 * torch.rand(40, 2, generator=random) - 2
    expected = coords.sample_image(image[None, None], xy[None]).flatten()
    torch.testing.assert_close(coords.read_image(image, xy), expected)


def test_grid_sample_is_called_in_one_place():
    callers = [path for path in PACKAGE.rglob("*.py") if "grid_sample" in path.read_text("utf-8")]
    assert callers == [PACKAGE / "geometry" / "coords.py"]


def test_at_a_point_that_is_nowhere_nothing_is_read_and_all_others_are_read_as_ever():
    level = FeatureLevel(map=ramp().requires_grad_(), stride=1.0, offset=0.5)
    xy = points(20)
    lost = xy.clone()
    lost[:, 3, 1] = torch.nan
    lost.requires_grad_()
    found = coords.sample(level, lost)
    keep = [i for i in range(20) if i != 3]
    assert torch.equal(found[:, keep], coords.sample(level, xy)[:, keep]) and found[:, 3].isnan().all()
    found[:, keep].sum().backward()  # torch's own would end the process
    assert lost.grad[:, 3].eq(0).all() and level.map.grad.isfinite().all()


def test_a_constant_first_made_for_inference_is_kept_and_serves_training():
    with torch.inference_mode():
        first = coords.patch_offsets(37, torch.device("cpu"))
    scale = torch.ones(1, requires_grad=True)
    (first * scale).sum().backward()
    assert coords.patch_offsets(37, torch.device("cpu")) is first and scale.grad == 0
