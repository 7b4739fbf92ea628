"""With DINOv2 in every fourth frame, the app gives the tracks that the whole video would."""

import pytest
import torch
from small_net import small_dino_net

from retracker import track

pytestmark = pytest.mark.usefixtures("shallow")


@pytest.fixture
def net():
    return small_dino_net(every=4)


@pytest.mark.parametrize("backward", [False, True])
def test_a_point_of_a_later_frame_has_the_track_that_python_gives(net, clip, page, backward):
    page.add(2, [60, 40])
    page.track(backward=backward)
    expected = track(net, clip, [[2, 60, 40]], backward=backward)
    assert torch.equal(page.tracks().tracks, expected.tracks)
