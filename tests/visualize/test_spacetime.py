"""The block of space and time: what is where, what hides what, and paths that run from sheet to sheet."""

from math import cos, radians, sin

import cv2
import numpy as np
import pytest
import torch

from retracker.visualize.spacetime import DISTANCE, TILT, TURNS, SpaceTime
from retracker.visualize.tracks import TrackPainter, TrackStyle

HEIGHT, WIDTH, FRAMES = 60, 80, 9
COLOURS = ((200, 40, 40), (40, 200, 40), (40, 40, 200))


def block(tracks=None, visible=None, times=(0, 4, 8), turn=40.0, first=None, **style):
    """Three sheets of one colour each, and by default no point at all."""
    tracks = torch.zeros(FRAMES, 0, 2) if tracks is None else tracks
    visible = torch.ones(tracks.shape[:2], dtype=torch.bool) if visible is None else visible
    painter = TrackPainter(tracks, visible, first, TrackStyle(trail=None, dimming=0.0, **style))
    sheets = torch.tensor(COLOURS[: len(times)], dtype=torch.uint8)[:, :, None, None]
    turns = turn if isinstance(turn, tuple) else (turn, turn)
    return SpaceTime(painter, sheets.expand(-1, -1, HEIGHT, WIDTH), times, turns, 400)


def still(x=40.0, y=10.0):
    return torch.tensor([x, y]).expand(FRAMES, 1, 2).clone()


def where(scene, turn, x, y, frame):
    """The pixel (column, row) that shows raster px (x, y) of a frame."""
    places, _ = scene.project(np.array([[x, y]], float), np.array([frame]), turn)
    return np.floor(places[0]).astype(int).tolist()


@pytest.mark.parametrize("turn", [0.0, 60.0])
def test_the_projection_is_as_worked_out_by_hand(turn):
    """The block's centre, the right edge of the middle frame, and the centre of the last one."""
    scene, yaw, tilt = block(), radians(turn), radians(TILT)
    xy, scale = scene.project(np.array([[40.0, 30], [80, 30], [40, 30]]), np.array([4, 4, 8]), turn)
    across, along = np.array([[0, cos(yaw) / 2, sin(yaw)], [0, -sin(yaw) / 2, cos(yaw)]])
    np.testing.assert_allclose(scale, DISTANCE / (DISTANCE + along * cos(tilt)))
    np.testing.assert_allclose((xy - xy[0]).T / scene._zoom, scale * [across, -along * sin(tilt)], atol=1e-12)


@pytest.mark.parametrize("turn", [0.0, 40.0, 75.0])
def test_nearer_sheets_hide_farther_ones(turn):
    """Of places on the last sheet: each shows the nearest of the sheets that lie over it."""
    scene = block(turn=turn)
    picture, found = scene.draw(turn), set()
    corners = ((0, 0), (WIDTH, 0), (WIDTH, HEIGHT), (0, HEIGHT))
    rims = [np.array([where(scene, turn, x, y, t) for x, y in corners], np.float32) for t in (0, 4, 8)]
    for x, y in [(x, y) for x in range(3, WIDTH, 7) for y in range(3, HEIGHT, 7)]:
        column, row = where(scene, turn, x, y, 8)
        depths = [cv2.pointPolygonTest(rim, (column, row), measureDist=True) for rim in rims]
        if min(map(abs, depths)) > 3:
            nearest = [depth > 0 for depth in depths].index(True)
            assert tuple(picture[:, row, column].tolist()) == COLOURS[nearest]
            found.add(nearest)
    assert 2 in found and (0 in found or turn >= 40)


def test_the_whole_block_is_in_every_picture_of_a_film_and_all_have_one_size():
    scene = block(turn=TURNS)
    high, wide = scene.size
    assert max(high, wide) == 400 and high % 2 == wide % 2 == 0
    for turn in (TURNS[0], 40.0, TURNS[1]):
        picture = scene.draw(turn)
        border = torch.cat([picture[:, 0], picture[:, -1], picture[:, :, 0], picture[:, :, -1]], dim=1)
        assert picture.shape == (3, high, wide) and (border == 255).all() and (picture < 255).any()


def test_paths_run_between_sheets_faint_where_hidden_and_not_before_birth():
    def middle(path, **how):
        """The colour halfway between two sheets, seen so far from the side that nothing is before it."""
        scene = block(path, turn=70.0, **how)
        column, row = where(scene, 70.0, 40, 10, 2)
        return scene.draw(70.0)[:, row, column].tolist()

    never = torch.zeros(FRAMES, 1, dtype=torch.bool)
    seen, empty, faint = middle(still()), middle(None), middle(still(), visible=never)
    assert empty == [255, 255, 255] and max(seen) - min(seen) > 100 and sum(seen) < sum(faint) < sum(empty)
    assert middle(still(), visible=never, hidden="skip") == empty
    assert middle(still(), visible=never, hidden="dot") == seen
    assert middle(still(), first=torch.tensor([4])) == empty


@pytest.mark.parametrize("place", [(40.0, -8.0), (5000.0, 10.0), (float("nan"), 10.0), (40.0, float("inf"))])
def test_places_beside_the_frame_are_not_drawn(place):
    for seen in (True, False):
        visible = torch.full((FRAMES, 1), seen)
        outside = block(still(*place), visible=visible, colour="motion", legend=False).draw(40.0)
        assert torch.equal(outside, block().draw(40.0))


def test_a_sheet_hides_the_paths_behind_it_and_not_those_before():
    empty, with_path = (block(path, turn=15.0).draw(15.0) for path in (None, still(70.0, 30.0)))
    changed = (with_path != empty).any(0)
    for frame, sheet, is_seen in ((1, 0, False), (3, 1, True)):
        column, row = where(block(turn=15.0), 15.0, 70, 30, frame)
        assert tuple(empty[:, row, column].tolist()) == COLOURS[sheet] and changed[row, column] == is_seen
