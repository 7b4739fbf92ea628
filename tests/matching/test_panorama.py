"""Overlapping pictures make the view that they were cut from."""

import cv2
import numpy as np
import pytest

from retracker.matching.panorama import stitch

VIEW = cv2.resize(np.random.default_rng(0).integers(0, 255, (9, 24, 3), dtype=np.uint8), (480, 180))


def moved(x, y):
    return np.array([[1.0, 0.0, x], [0.0, 1.0, y], [0.0, 0.0, 1.0]])


def test_pictures_lie_where_they_were_cut_out():
    pictures = [VIEW[:, :200], VIEW[20:, 150:350], VIEW[:, 280:]]
    found = stitch(pictures, [moved(-150, -20), moved(-130, 20)])
    expected = VIEW.copy()
    expected[:20, 200:280] = 0  # which none of them shows
    np.testing.assert_array_equal(found, expected)


def test_a_large_panorama_is_made_smaller(monkeypatch):
    monkeypatch.setattr("retracker.matching.panorama.MAX_PIXELS", VIEW.shape[0] * VIEW.shape[1] // 4)
    assert stitch([VIEW[:, :300], VIEW[:, 200:]], [moved(-200, 0)]).shape == (90, 240, 3)


@pytest.mark.parametrize("matrix", [moved(9999, 0), [[1, 0, 0], [0, 1, 0], [-0.01, 0, 1]]])
def test_what_fits_into_no_plane_is_refused(matrix):
    with pytest.raises(ValueError, match="do not fit into one plane"):
        stitch([VIEW, VIEW], [np.array(matrix, float)])
