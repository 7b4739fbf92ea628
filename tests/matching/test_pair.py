"""Views that are far apart are matched with one warped onto the other."""

import pytest
import skimage.data
import torch

import retracker
from retracker.geometry.homography import affine, transform, turned
from retracker.matching.pair import warp_image
from retracker.matching.rectify import fit_homography
from retracker.tracking.queries import grid_points

SIZE = (300, 451)
ROLL, ZOOM, TILT = (2.5, 1, 1), (1.0, 0.35, 0.35), (1.5, 0.33, 0.9)  # angle, scale along x and y
PHOTO = torch.from_numpy(skimage.data.chelsea()).permute(2, 0, 1)


@pytest.fixture(scope="module")
def matcher():
    return retracker.PairMatcher(retracker.load("tiny"), image_size=192)


def about_the_middle(angle, *scale):
    middle = torch.tensor(SIZE[::-1]).double() / 2
    return affine(turned(middle.new_tensor(angle), middle.new_tensor(scale)), middle, middle)


@pytest.mark.parametrize("change", [ROLL, ZOOM, TILT])
def test_views_far_apart_are_matched_and_each_point_by_itself(matcher, change):
    truth, points = about_the_middle(*change), grid_points(*SIZE, 8)
    other = warp_image(PHOTO, truth.inverse(), SIZE)
    found = matcher.match(PHOTO, other, points)
    right = (found.points_b - transform(truth, found.points_a)[0]).norm(dim=-1) < 1
    assert right.sum() >= 35 and right.float().mean() > 0.8
    plain = retracker.PairMatcher(matcher.encoder.model, 192, rectify=False)
    assert len(plain.match(PHOTO, other, points)) < 15
    if change == ROLL:
        assert torch.equal(matcher.match(PHOTO, other, found.points_a[[9]]).points_b, found.points_b[[9]])


@pytest.mark.parametrize("lucky", [0, 1], ids=["forward", "backward"])
def test_a_homography_found_in_one_direction_serves_the_mutual_check(matcher, monkeypatch, lucky):
    truth = about_the_middle(*ROLL)
    images = PHOTO, warp_image(PHOTO, truth.inverse(), SIZE)

    def proposals(first, _second):
        return [(truth, truth.inverse())[lucky]] if torch.equal(first.image, images[lucky]) else []

    monkeypatch.setattr("retracker.matching.rectify.sift_homographies", proposals)
    found = matcher.match(*images, grid_points(*SIZE, 8), mutual=True)
    assert ((found.points_b - transform(truth, found.points_a)[0]).norm(dim=-1) < 1).sum() >= 30


@pytest.mark.parametrize(
    "other", [PHOTO.roll(9, -1), skimage.data.coffee(), PHOTO * 0], ids=["shifted", "unrelated", "black"]
)
def test_nothing_is_warped_where_it_would_not_help(matcher, other):
    assert matcher.views(matcher.encoder.open(PHOTO), matcher.encoder.open(other)).rectification is None


@pytest.mark.parametrize(("scale", "plausible"), [((2, 0.5), True), ((-1, 1), False), ((1, 0.05), False)])
def test_a_homography_neither_mirrors_nor_collapses(scale, plausible):
    points = grid_points(*SIZE, 6)
    there, _ = transform(about_the_middle(0.3, *scale), points)
    found = fit_homography(points, there.float(), SIZE, SIZE)
    assert (transform(found, points)[0] - there).abs().max() < 0.01 if plausible else found is None


def test_a_quarter_turn_moves_whole_pixels():
    turn = torch.tensor([[0.0, -1, SIZE[1]], [1, 0, 0], [0, 0, 1]]).double()
    assert torch.equal(warp_image(PHOTO, turn, SIZE[::-1]), PHOTO.rot90(1, (1, 2)))
