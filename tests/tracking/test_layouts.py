"""So many points on a mask, and layouts that begin in several frames."""

import pytest
import torch
from scipy.spatial import KDTree

from retracker import Dense, Grid, Mask

SIZE = (48, 64)
RADIUS = (Dense().points(*SIZE) - torch.tensor([32, 24])).norm(dim=-1).reshape(SIZE)
RING = (RADIUS > 12) & (RADIUS < 20)


@pytest.mark.parametrize("count", [1, 7, 100, int(RING.sum())])
def test_a_mask_gets_exactly_so_many_points_which_leave_no_part_of_it_bare(count):
    points = Mask(RING, num_points=count).points(*SIZE)
    assert len(points.unique(dim=0)) == count and RING[points[:, 1].long(), points[:, 0].long()].all()
    distances, _ = KDTree(points).query(Mask(RING, spacing=1).points(*SIZE))
    assert distances.max() < 1.5 * (RING.sum() / count).sqrt()


def test_points_keep_away_from_the_outline_of_a_mask():
    points = Mask(torch.ones(10, 10, dtype=torch.bool), num_points=4).points(10, 10)
    assert points.tolist() == [[2.5, 2.5], [7.5, 2.5], [2.5, 7.5], [7.5, 7.5]]


def test_a_mask_has_no_more_points_than_pixels():
    with pytest.raises(ValueError, match="each of the mask's 4 pixels, got 5"):
        Mask(RADIUS < 1, num_points=5).points(*SIZE)


@pytest.mark.parametrize(
    "layout", [Grid(2, (0, 5)), Dense(32, [0, 5]), Mask(RING, frame=range(0, 9, 5), num_points=4)]
)
def test_each_frame_of_a_layout_gets_all_its_points(layout):
    queries = layout.queries(SIZE)
    assert queries[:, 0].tolist() == [0] * 4 + [5] * 4 and layout.count(SIZE) == 8
    assert torch.equal(queries[:4, 1:], queries[4:, 1:])
