"""Hard cuts are noticed, other changes are not, and points come back only if they are found surely."""

import cv2
import numpy as np
import pytest
import torch

from retracker.stages.visibility.cuts import CutFinder
from retracker.stages.visibility.step import visible_across_cuts
from retracker.types import Tracks


def shot(rng, power):
    """Twelve frames of a scene, over which the camera moves."""
    view = cv2.resize(rng.uniform(0, 255, (9, 16, 3)) ** power, (192, 108)).astype(np.uint8)
    return torch.stack([torch.from_numpy(view).permute(2, 0, 1).roll(3 * t, dims=-1) for t in range(12)])


def lit(video, factor, more=0):
    return (factor * video.float() + more).clamp(0, 255).to(torch.uint8)


RNG = np.random.default_rng(0)
ONE, TWO, THREE = (shot(RNG, power) for power in (1.0, 0.9, 0.8))
FILMS = {  # their parts, and their cuts
    "three shots": ([ONE, TWO, THREE], [12, 24]),
    "just before the end": ([ONE, TWO[:2]], [12]),
    "there and back": ([ONE, THREE, ONE], [12, 24]),
    "a flash": ([ONE[:5], torch.full_like(ONE[:2], 255), ONE[5:]], []),
    "other light": ([ONE[:6], lit(ONE[6:], 0.7, 20)], []),
    "a fade": ([lit(ONE, torch.linspace(1, 0, 12).view(12, 1, 1, 1))], []),
    "a fast pan": ([ONE[:1].roll(shift, dims=-1) for shift in (0, 8, 16)], []),
}


@pytest.mark.parametrize(("parts", "cuts"), FILMS.values(), ids=FILMS)
def test_hard_cuts_are_found_and_nothing_else(parts, cuts):
    finder = CutFinder()
    for frame in torch.cat(parts):
        finder.see(frame)
    assert finder.cuts == cuts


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
