"""The names of points are drawn: in any script, inside the picture, and clear of one another."""

import numpy as np
import pytest
import torch

from retracker.results import TrackResult
from retracker.results.rendering import painter_of
from retracker.visualize.names import add_names
from retracker.visualize.tracks import TrackStyle

RED, GREEN, BLUE = 255.0 * np.eye(3)


def written(names, xy, colours):
    canvas = np.zeros((120, 160, 3), np.uint8)
    add_names(canvas, names, np.array(xy, float), np.array(colours), 14, 4.0)
    return canvas


def ink(canvas):
    """The number of pixels of each pure colour."""
    return (canvas > 200).sum((0, 1))


@pytest.mark.parametrize("count", [1, 3, 30])
def test_a_name_is_drawn_however_many_points_there_are(count):
    xy, seen = torch.rand(1, count, 2, generator=torch.Generator().manual_seed(0)), torch.ones(1, count)
    pictures = []
    for name in ("nose", "tail"):
        names = (name, *[""] * (count - 1))
        result = TrackResult(tracks=200 * xy, visible=seen.bool(), confidence=seen, names=names)
        pictures.append(painter_of(result, TrackStyle(), result).draw(torch.zeros(3, 256, 256).byte(), 0))
    assert not torch.equal(*pictures)


@pytest.mark.parametrize("names", [("ä", "ł"), ("нос", "ухо"), ("αβ", "γδ"), ("אף", "גב")])
def test_other_letters_are_not_all_drawn_as_the_same_box(names):
    assert not np.array_equal(*(written([name], [[80, 60]], [RED]) for name in names))


def test_a_name_that_no_font_has_is_warned_of():
    with pytest.warns(UserWarning, match="no installed font"):
        written(["a\U0010fffd"], [[80, 60]], [RED])


def test_names_of_points_in_one_place_do_not_cover_one_another():
    alone = ink(written(["left paw"], [[80, 60]], [RED]))[0]
    together = ink(written(["left paw"] * 3, [[80, 60]] * 3, [RED, GREEN, BLUE]))
    assert (together >= alone).all()  # more with a line to its point


@pytest.mark.parametrize("corner", [[0, 0], [160, 0], [0, 120], [160, 120]])
def test_a_name_in_a_corner_is_whole(corner):
    assert ink(written(["tail"], [corner], [RED]))[0] >= ink(written(["tail"], [[80, 60]], [RED]))[0] > 0


@pytest.mark.parametrize("name", ["l" * 5000, "two\nlines"])
def test_an_unwieldy_name_is_drawn_on_one_line(name):
    assert 0 < (written([name], [[5, 60]], [RED]) > 200).any((1, 2)).sum() <= 14
