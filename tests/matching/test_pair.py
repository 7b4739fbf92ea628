"""Views that are far apart are matched with one warped onto the other."""

import cv2
import pytest
import skimage.data
import torch

import retracker
from retracker.geometry.homography import affine, transform, turned
from retracker.matching.pair import warp_image
from retracker.matching.proposals import SiftPair, agreement, fit_affine, fit_homography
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

    def proposals(sift):
        return [(truth, truth.inverse())[lucky]] if torch.equal(sift._first.image, images[lucky]) else []

    monkeypatch.setattr(SiftPair, "homographies", proposals)
    monkeypatch.setattr("retracker.matching.rectify.PARTS_TRIED", 0)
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


@pytest.fixture(scope="module")
def two_planes(matcher):
    """Two photographs side by side, turned against each other: the images, their matches, and the errors."""
    left, right = (
        torch.from_numpy(photo[20:220, 130:330]).permute(2, 0, 1)
        for photo in (skimage.data.astronaut(), skimage.data.chelsea())
    )
    images = torch.cat([left, right], -1), torch.cat([left.rot90(1, (1, 2)), right.rot90(-1, (1, 2))], -1)
    matches = matcher.match(*images, grid=10)
    x, y = matches.points_a.T
    truth = torch.where(x < 200, torch.stack([y, 200 - x]), torch.stack([400 - y, x - 200])).T
    return images, matches, (matches.points_b - truth).norm(dim=-1)


@pytest.mark.parametrize("plane", [0, 1])
def test_planes_that_share_no_homography_are_each_matched(two_planes, plane):
    _, matches, error = two_planes
    assert (error[matches.points_a[:, 0] // 200 == plane] < 1).sum() >= 35  # of 50


@pytest.mark.parametrize("point", [0, -1])
def test_a_point_takes_the_same_warp_without_the_others(matcher, two_planes, point):
    images, matches, _ = two_planes
    assert torch.equal(matcher.match(*images, matches.points_a[[point]]).points_b, matches.points_b[[point]])


@pytest.mark.parametrize(
    ("change", "reach", "agree"), [(2j, 11.0, True), (-2j, 11.0, False), (1j, 11.0, False), (2j, 9.0, False)]
)
def test_neighbours_agree_if_their_line_turns_and_grows_as_their_keypoints(change, reach, agree):
    ends = torch.tensor([[[0.0, 0], [10, 0]], [[5, 5], [5, 25]]])
    assert agreement(ends, torch.tensor([2j, change]), reach).tolist() == [[True, agree], [agree, True]]


def test_matches_on_a_line_give_a_similarity():
    ends = torch.tensor([[[0.0, 0], [1, 0], [3, 0]], [[5, 5], [5, 7], [5, 11]]])
    torch.testing.assert_close(fit_affine(ends), torch.tensor([[0, -2, 5], [2, 0, 5], [0, 0, 1]]).double())


@pytest.mark.parametrize("blur", [0.1, 2.0])
def test_a_still_background_is_matched_beside_a_rich_texture_that_turns(matcher, blur):
    gravel = torch.from_numpy(skimage.data.gravel()[:300, :300]).expand(3, -1, -1)
    strip = cv2.GaussianBlur(skimage.data.chelsea()[:, 150:300], (0, 0), blur)
    still = torch.from_numpy(strip).permute(2, 0, 1)
    images = (torch.cat([still, gravel.rot90(turns, (1, 2))], -1) for turns in (0, 1))
    matches = matcher.match(*images, grid_points(300, 120, 6))
    assert ((matches.points_b - matches.points_a).norm(dim=-1) < 1).sum() >= 33  # of 36


def test_sift_proposes_the_same_whatever_the_default_dtype(matcher):
    views = matcher.encoder.open(PHOTO), matcher.encoder.open(PHOTO.rot90(1, (1, 2)))
    usual = next(SiftPair(*views).homographies())
    torch.set_default_dtype(torch.float64)
    try:
        proposed = next(SiftPair(*views).homographies())
    finally:
        torch.set_default_dtype(torch.float32)
    torch.testing.assert_close(proposed, usual, atol=0.01, rtol=0)  # positions round differently


def test_a_quarter_turn_moves_whole_pixels():
    turn = torch.tensor([[0.0, -1, SIZE[1]], [1, 0, 0], [0, 0, 1]]).double()
    assert torch.equal(warp_image(PHOTO, turn, SIZE[::-1]), PHOTO.rot90(1, (1, 2)))
