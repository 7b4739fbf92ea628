"""Matches, warps and what the coarse matcher believes, as pictures."""

import torch

from retracker.types import CellGrid
from retracker.visualize.drawing import GAP_PX
from retracker.visualize.matches import (
    INLIER,
    OUTLIER,
    draw_heat_map,
    draw_match_errors,
    draw_matches,
    draw_point_maps,
    draw_verified,
    draw_warp,
    readable,
    readable_height,
)

GREY = torch.full((3, 100, 100), 60, dtype=torch.uint8)
SLIVER, POINT = torch.zeros(3, 960, 4, dtype=torch.uint8), torch.zeros(1, 2)


def colour_at(picture, x, y):
    return tuple(picture[:, y, x].tolist())


def test_inliers_are_green_and_others_red():
    points = torch.tensor([[20.5, 20.5], [80.5, 70.5]])
    picture = draw_verified(GREY, GREY, points, points, torch.tensor([False, True]), geometry="homography")
    assert colour_at(picture, 20, 20) == OUTLIER
    assert colour_at(picture, 80, 70) == colour_at(picture, 80 + 100 + GAP_PX, 70) == INLIER
    nothing = draw_verified(GREY, GREY, points[:0], points[:0], torch.zeros(0).bool(), geometry="homography")
    assert nothing.shape == picture.shape


def test_lines_join_images_of_any_size_green_for_sure_matches_and_right_ones():
    points, wide = torch.tensor([[10.0, 10.0]]).expand(300, -1), torch.zeros(3, 40, 120, dtype=torch.uint8)
    for sure, (more, less) in {1.0: (1, 0), 0.0: (0, 1)}.items():
        picture = draw_matches(GREY, wide, points, points, torch.full((300,), sure), max_lines=20)
        errors = draw_match_errors(GREY, GREY, points, points, points + 9 * (1 - sure), max_lines=20)
        for drawn, x, y in ((picture, 50, 10), (errors, 200, 40)):
            assert drawn[more, y, x] > drawn[less, y, x] + 40
    assert draw_matches(SLIVER, SLIVER, POINT, POINT, torch.ones(1)).shape[2] == 2 * 4 + GAP_PX
    assert draw_matches(GREY, GREY, POINT[:0], POINT[:0], torch.ones(0)).shape[1] > 100


def test_small_large_and_wide_images_are_brought_to_a_readable_size():
    small, large, wide = (torch.zeros(3, *s, dtype=torch.uint8) for s in ((20, 30), (3000, 2000), (90, 900)))
    assert readable_height(small, small) == 360 and readable_height(small, large) == 960
    shown, moved = readable(small, torch.tensor([[15.0, 10.0], [30.0, 20.0]]), 400)
    assert shown.shape == (3, 400, 600) and moved.tolist() == [[300.0, 200.0], [600.0, 400.0]]
    assert readable(wide, POINT, 400)[0].shape == (3, 80, 800)


def test_a_warp_shows_what_it_found_as_far_as_it_is_certain():
    a, b = torch.zeros(3, 60, 80, dtype=torch.uint8), torch.zeros(3, 30, 40, dtype=torch.uint8)
    b[0, :, 20:] = 240  # the right half is red
    y, x = torch.meshgrid(torch.arange(60) + 0.5, torch.arange(80) + 0.5, indexing="ij")
    certainty = (y < 30).float()
    picture = draw_warp(a, b, torch.stack([x / 2, y / 2], dim=-1), certainty)  # b is a at half the size
    start = 80 + GAP_PX  # of the second panel
    found = [colour_at(picture, start + column, row) for column, row in ((70, 10), (10, 10), (70, 50))]
    assert found == [(240, 0, 0), (0, 0, 0), (40, 40, 40)]
    sure, unsure = (sum(colour_at(picture, 2 * start + 40, row)) for row in (10, 50))
    assert sure > 500 and unsure < 30
    assert draw_warp(SLIVER, SLIVER, torch.zeros(960, 4, 2), torch.ones(960, 4)).shape[1] > 960


def test_a_map_is_coloured_where_it_is_known():
    values = torch.tensor([[0.0, 1.0], [torch.nan, 0.5]])
    picture = draw_point_maps(GREY, {"certainty": values, "again": values}).int()
    low, high, unknown = picture[:, 50, 50], picture[:, 50, 350], picture[:, 300, 50]
    assert high.sum() > low.sum() + 100 and unknown.amax() == unknown.amin()


def test_the_heat_is_where_the_cell_is():
    grid, cells = CellGrid(rows=10, columns=12, stride=8.0, offset=3.5), torch.zeros(120)
    cells[4 * 12 + 7] = 12.0  # its centre lies at (59.5, 35.5)
    away = torch.tensor([5.0, 70.0])
    picture = draw_heat_map(torch.zeros(3, 80, 96, dtype=torch.uint8), cells, grid, 0.25, away, away)
    zoom = picture.shape[2] // 96
    warmth = picture[0, : 60 * zoom].float()  # above the marks
    row, column = divmod(int(warmth.argmax()), warmth.shape[1])
    assert abs((column + 0.5) / zoom - 59.5) < 1.5 and abs((row + 0.5) / zoom - 35.5) < 1.5
