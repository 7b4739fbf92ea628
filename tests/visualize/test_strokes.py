"""Painting only around the strokes gives the picture that painting everywhere does."""

import numpy as np
import pytest

from retracker.visualize import strokes
from retracker.visualize.drawing import Layer


@pytest.mark.parametrize(("count", "radius"), [(0, 3.0), (40, 2.6), (12, 13.0), (500, 3.0)])
def test_the_tiles_leave_no_trace(count, radius, monkeypatch):
    rng = np.random.default_rng(0)
    image = rng.integers(0, 256, (301, 403, 3), np.uint8)
    places = rng.uniform(-30, 430, (count, 2))
    colours = rng.uniform(0, 255, (count, 3))
    layer = Layer(*image.shape[:2])
    layer.lines(places[:, None] + rng.normal(0, 9, (count, 2, 2)), radius / 3, 0.7, colours, rim=0.6)
    layer.points(places, rng.random(count) < 0.5, colours, radius, "ring")
    in_tiles = layer.onto(image)
    monkeypatch.setattr(strokes, "TILE_PX", 1000)
    np.testing.assert_array_equal(in_tiles, layer.onto(image))
