"""Packaged weights keep their tracks: stored snapshots and published figures rest on them."""

import cv2
import numpy as np
import pytest
import torch
from skimage import data

from retracker import load, track

SIZE = 160
THROW = np.array([[20.5 + 20 * t, 130.5 - 25 * t + 2 * t**2] for t in range(6)])
QUERIES = [[0, *THROW[0]], [0, 70.0, 50.0], [1, 105.0, 95.0]]
# The last frame's positions in release 0.3.0; only `tiny` can follow the ball.
EXPECTED = {
    "tiny": [[120.65, 55.49], [64.49, 56.25], [105.42, 88.85]],
    "tiny-v4": [[64.6, 56.17], [105.43, 88.85]],
    "tiny-v3": [[64.63, 56.17], [105.43, 88.85]],
    "tiny-fast": [[64.64, 56.17], [105.43, 88.85]],
    "tiny-v2": [[64.46, 56.26], [105.42, 88.85]],
    "tiny-v1": [[64.46, 56.26], [105.42, 88.85]],
}
TOLERANCE = 0.1  # pixels: processors round differently, and only x86 tracks in 16-bit integers


def frame(t):
    """A ball flies over a photograph that turns and shrinks."""
    photo = (0.6 * cv2.resize(data.coffee(), (SIZE, SIZE), interpolation=cv2.INTER_AREA)).astype(np.uint8)
    motion = cv2.getRotationMatrix2D((SIZE / 2, SIZE / 2), 3 * t, 0.98**t)
    image = cv2.warpAffine(photo, motion, (SIZE, SIZE), borderMode=cv2.BORDER_REFLECT)
    return cv2.circle(image, THROW[t].astype(int).tolist(), 3, (255, 255, 255), -1, cv2.LINE_AA)


@pytest.mark.parametrize("name", EXPECTED)
def test_the_tracks_are_those_of_the_release(name):
    expected = torch.tensor(EXPECTED[name])
    result = track(load(name), [frame(t) for t in range(len(THROW))], QUERIES[-len(expected) :])
    torch.testing.assert_close(result.tracks[-1], expected, atol=TOLERANCE, rtol=0)
