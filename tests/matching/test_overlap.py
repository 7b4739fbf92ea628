"""The verdict on whether two images overlap."""

import pytest
import skimage.data
import torch

import retracker
from retracker.matching.ransac import NoGeometryError
from retracker.media.image import write_image

ASTRONAUT = torch.from_numpy(skimage.data.astronaut()).permute(2, 0, 1)[:, ::2, ::2]  # 256 x 256 pixels
COFFEE = torch.from_numpy(skimage.data.coffee()).permute(2, 0, 1)[:, ::2, :400:2]
OVERLAPPING = {
    "narrow overlap": (ASTRONAUT[..., :140], ASTRONAUT[..., -140:]),
    "small images": (ASTRONAUT[:, 20:68, 90:138], ASTRONAUT[:, 26:74, 98:146]),
}


@pytest.fixture(scope="module")
def tiny():
    return retracker.load("tiny")


@pytest.mark.parametrize("other", [COFFEE, torch.zeros_like(COFFEE)], ids=["photograph", "black"])
def test_unrelated_images_do_not_overlap_even_if_every_match_is_kept(tiny, other):
    matcher = retracker.PairMatcher(tiny, 192, match_threshold=0, rectify=False)
    with pytest.raises(NoGeometryError, match="do not seem to overlap"):
        matcher.check_overlap(ASTRONAUT, other)


@pytest.mark.parametrize("case", OVERLAPPING)
def test_parts_of_one_image_overlap_even_if_no_match_is_kept(tiny, case):
    retracker.PairMatcher(tiny, 192, match_threshold=1, rectify=False).check_overlap(*OVERLAPPING[case])


def test_the_check_changes_no_match(tiny, tmp_path):
    paths = tmp_path / "a.png", tmp_path / "b.png"
    write_image(paths[0], ASTRONAUT)
    write_image(paths[1], ASTRONAUT.rot90(1, (1, 2)))
    matcher = retracker.PairMatcher(tiny, 128)
    before = matcher.match(*paths, grid=6)
    matcher.check_overlap(*paths)
    assert torch.equal(matcher.match(*paths, grid=6).points_b, before.points_b)
