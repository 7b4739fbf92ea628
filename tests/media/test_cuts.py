"""Hard cuts are noticed, other changes are not, and points come back only if they are found surely."""

import cv2
import numpy as np
import pytest
import torch

from retracker.media.cuts import CutFinder, visible_across_cuts
from retracker.types import Tracks


@pytest.fixture(scope="module")
def shots():
    """Three scenes of 12 frames, over which the camera moves."""
    drawn = np.random.default_rng(0)
    views = [cv2.resize(drawn.uniform(0, 255, (9, 16, 3)) ** power, (192, 108)) for power in (1.0, 0.9, 0.8)]
    scenes = [torch.from_numpy(view.astype(np.uint8)).permute(2, 0, 1) for view in views]
    return [torch.stack([scene.roll(3 * t, dims=-1) for t in range(12)]) for scene in scenes]


def cuts_of(*parts):
    finder = CutFinder()
    for frame in torch.cat(parts):
        finder.see(frame)
    return finder.cuts


def lit(video, factor, more=0):
    return (factor * video.float() + more).clamp(0, 255).to(torch.uint8)


def test_cuts_are_found_where_they_are(shots):
    one, two, three = shots
    assert cuts_of(one, two, three) == [12, 24]
    assert cuts_of(one, two[:2]) == [12]  # also just before the end
    assert cuts_of(one, three, one) == [12, 24]


def test_flashes_fades_motion_and_changing_light_are_no_cuts(shots):
    one = shots[0]
    assert cuts_of(one) == []
    assert cuts_of(one[:5], torch.full_like(one[:2], 255), one[5:]) == []
    assert cuts_of(one[:6], lit(one[6:], 0.7, 20)) == []
    black = [lit(one[t : t + 1], share) for t, share in enumerate(np.linspace(1, 0, 12))]
    assert cuts_of(*black) == []
    assert cuts_of(one[:1], one[:1].roll(8, dims=-1), one[:1].roll(16, dims=-1)) == []


def test_a_point_comes_back_when_it_is_found_surely():
    """Four points in shots of 4, 6 and 4 frames: 0 is lost, 1 found late, 2 born last, 3 tracked back."""
    visible = torch.ones(14, 4, dtype=torch.bool)
    confidence = torch.full((14, 4), 0.4)
    confidence[6:9, 1] = 0.9
    confidence[[4, 5, 8], 0] = 0.9  # never three in a row
    confidence[5:8, 3] = 0.9
    found = Tracks(tracks=torch.zeros(14, 4, 2), visible=visible, confidence=confidence)
    births = torch.tensor([0, 3, 10, 12])
    shown = visible_across_cuts(found, births, [4, 10])
    times = [shown[:, n].nonzero()[:, 0].tolist() for n in range(4)]
    assert times[0] == [0, 1, 2, 3]
    assert times[1] == [0, 1, 2, 3, 6, 7, 8, 9]
    assert times[2] == [10, 11, 12, 13]
    assert times[3] == [4, 5, 6, 7, 10, 11, 12, 13]
    assert visible_across_cuts(found, births, []) is visible
