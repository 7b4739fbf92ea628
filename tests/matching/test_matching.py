"""Matching pairs: back and forth, in images of any shape, sampled, encoded once, dense."""

import os

import pytest
import skimage.data
import torch
from small_net import small_net

import retracker
from retracker.matching.matcher import PairMatcher, Warp, balanced_sample, corner_points, match, warp
from retracker.matching.pair import FLAT_LEVELS, SURROUNDINGS_PX, EncodedPair, ImageEncoder, textured
from retracker.media.image import write_image
from retracker.tracking.queries import grid_points, tile_centres
from retracker.tracking.video import track

PHOTO = torch.from_numpy(skimage.data.astronaut()).permute(2, 0, 1)  # 512 x 512 px


@pytest.fixture(scope="module")
def tiny():
    return retracker.load("tiny")


@pytest.fixture
def net():
    """What ``model`` is made of: a small net that calls every point visible."""
    return small_net()


@pytest.fixture
def pair(sample):
    return sample.video[0], sample.video[3]


@pytest.fixture
def encoded(model, monkeypatch):
    """A list that grows with the size of each image that the model encodes."""
    encode, seen = model.encode, []
    monkeypatch.setattr(model, "encode", lambda images: (seen.append(images.shape[-2:]), encode(images))[1])
    return seen


def test_matching_is_a_clip_of_two_frames(model, pair, tmp_path):
    points = grid_points(64, 64, 4)
    for name, image in zip("ab", pair, strict=True):
        write_image(tmp_path / f"{name}.png", image)
    found = match(model, tmp_path / "a.png", tmp_path / "b.png", grid=4, subpixel=False)
    clip = track(model, torch.stack(pair), torch.cat([torch.zeros(16, 1), points], dim=-1), subpixel=False)
    assert len(found) and torch.equal(found.points_a, points[found.index])
    assert torch.equal(found.points_b, clip.tracks[1, found.index])
    assert torch.equal(found.confidence, clip.confidence[1, found.index])


def test_a_mutual_match_of_given_points_is_a_match_that_leads_back(model, pair):
    points = grid_points(64, 64, 6)
    there = match(model, *pair, points, subpixel=False)  # what leads back is what the net says
    back = match(model, *pair[::-1], there.points_b, subpixel=False)
    apart = (back.points_b - there.points_a[back.index]).norm(dim=-1)
    limit = apart.median().item()
    mutual = match(model, *pair, points, mutual=True, round_trip_px=limit, subpixel=False)
    assert mutual.index.tolist() == there.index[back.index[apart < limit]].tolist()
    assert 0 < len(mutual) < len(there)


@pytest.mark.parametrize("places", [{"grid": 5}, {"corners": 30}])
def test_a_mutual_match_takes_points_of_both_images(model, pair, places):
    asked = places | {"mutual": True, "round_trip_px": 1e3, "rectify": False}
    forth, back = match(model, *pair, **asked), match(model, *pair[::-1], **asked)
    of_a, of_b = (corner_points(x, 30) if "corners" in places else grid_points(64, 64, 5) for x in pair)
    ours = forth.index < len(of_a)
    assert ours.any() and torch.equal(forth.points_a[ours], of_a[forth.index[ours]])
    assert (~ours).any() and torch.equal(forth.points_b[~ours], of_b[forth.index[~ours] - len(of_a)])
    here, there = (torch.cat([m.points_a, m.points_b], dim=-1) for m in (forth, back))
    assert sorted(here.tolist()) == sorted(there[:, [2, 3, 0, 1]].tolist())


@pytest.mark.parametrize(
    ("rows", "columns", "least"),  # with each image at its own scale there are half as many, or none
    [(slice(None), slice(128, 384), 30), (slice(170, 298), slice(None), 15)],
    ids=["another shape", "a narrow strip"],
)
def test_a_crop_is_matched_at_one_scale(tiny, rows, columns, least):
    found = match(tiny, PHOTO, PHOTO[:, rows, columns], grid=11, rectify=False)
    shift = torch.tensor([-(columns.start or 0.0), -(rows.start or 0.0)])
    assert ((found.points_b - found.points_a - shift).norm(dim=-1) < 4).sum() >= least


def test_the_scale_does_not_depend_on_the_points_asked_for(model, pair):
    a, b = pair[0], pair[1][:, :30]
    points = grid_points(64, 64, 5)
    together, alone = match(model, a, b, points), match(model, a, b, points[[7]])
    assert 7 in together.index and torch.equal(together.points_b[together.index == 7], alone.points_b)


@pytest.mark.parametrize(
    ("size", "sizes"),
    [
        ((64, 64), {(64, 64)}),
        ((128, 128), {(64, 64), (128, 128)}),  # twice the pixels: more is to be seen, or the same in more
        ((64, 32), {(91, 45), (64, 32)}),
        ((1000, 1000), {(64, 64), (128, 128)}),  # no more than twice the side
    ],
)
def test_another_image_is_tried_at_its_own_size_and_at_the_same_scale(model, encoded, size, sizes):
    encoder = ImageEncoder(model, None, kept_images=0)
    views = [encoder.open(torch.zeros(3, *each, dtype=torch.uint8)) for each in ((64, 64), size)]
    EncodedPair(encoder, *views)
    assert set(encoded[1:]) == sizes and len(encoded) == 1 + len(sizes)


def test_only_what_has_texture_is_matched(model, pair):
    grey = torch.full((3, 64, 64), 128, dtype=torch.uint8)
    grey[:, ::2] += 1  # as a JPEG leaves it
    for a, b in ((grey, grey), (grey, pair[0]), (pair[0], grey)):
        assert len(match(model, a, b, grid=4)) == 0
    half = pair[0].clone()
    half[:, :, :40] = 90
    found = match(model, half, half, grid_points(64, 64, 8))
    assert (found.points_a[:, 0] > 40 - SURROUNDINGS_PX).all() and len(found)
    frame = torch.full((3, 100, 120), 50, dtype=torch.uint8)
    frame[1, 40, 60] = 53  # one pixel in one channel
    seen, reach = textured(frame), SURROUNDINGS_PX
    assert seen.sum() == (2 * reach + 1) ** 2 and seen[40 - reach, 60 + reach]
    frame[1, 40, 60] = 50 + FLAT_LEVELS
    assert not textured(frame).any()


def test_images_smaller_than_a_few_cells_can_be_matched(model, pair):
    for height, width in ((5, 7), (1, 1)):
        found = match(model, pair[0], pair[1][:, :height, :width], grid=3)
        assert ((found.points_b >= 0) & (found.points_b <= torch.tensor([width, height]))).all()


def test_corners_are_the_corners_of_what_is_drawn_strongest_first():
    image = torch.zeros(3, 60, 80, dtype=torch.uint8)
    image[:, 20:40, 30:60] = 255
    found = corner_points(image, 10)
    true = torch.tensor([[30.0, 20.0], [60.0, 20.0], [30.0, 40.0], [60.0, 40.0]])
    assert len(found) == 4 and torch.cdist(found, true).min(dim=1).values.max() < 1.5  # a pixel off at most
    assert torch.equal(corner_points(image, 2), found[:2])
    assert corner_points(torch.full((3, 60, 80), 9, dtype=torch.uint8), 10).shape == (0, 2)


@pytest.mark.parametrize("mutual", [False, True])
def test_a_threshold_decides_what_is_matched_and_moves_no_match(model, pair, mutual):
    a, b = pair[0], pair[1][:, :40]  # of another shape: there are several scales
    points = [[20.0, 20.0], [30.0, 12.0], [12.0, 30.0], [40.0, 20.0]]
    asked = {"points": points, "mutual": mutual, "round_trip_px": 100, "rectify": not mutual}
    model.visible_threshold = 2.0
    every, own = match(model, a, b, match_threshold=0, **asked), match(model, a, b, **asked)
    assert len(every) > 0 == len(match(model, a, b, match_threshold=1, **asked))
    assert torch.equal(every.points_b[torch.isin(every.index, own.index)], own.points_b)
    model.match_threshold = -1.0  # the lower one of the net's counts
    assert torch.equal(match(model, a, b, **asked).points_b, every.points_b)
    model.match_threshold = 2.0
    assert len(match(model, a, b, **asked)) == 0


def test_a_match_needs_the_confidence_that_the_weights_ask_for(model, pair):
    model.match_threshold = 0.0
    every = match(model, *pair, grid=4, rectify=False)
    model.match_confidence = every.confidence.median().item()
    kept = match(model, *pair, grid=4, rectify=False)
    assert torch.equal(kept.index, every.index[every.confidence >= model.match_confidence])


@pytest.mark.parametrize("options", [{"match_threshold": 0}, {"mutual": True, "round_trip_px": 100}])
def test_a_given_threshold_or_a_mutual_check_takes_the_place_of_that_confidence(model, pair, options):
    model.match_threshold = 0.0
    model.match_confidence = 1.0
    assert len(match(model, *pair, grid=4, rectify=False, **options))


def test_a_file_is_encoded_once_until_others_came_or_it_changed(model, sample, tmp_path, encoded):
    paths = [tmp_path / f"{index}.png" for index in range(3)]
    for path, frame in zip(paths, sample.video, strict=False):
        write_image(path, frame)
    matcher = PairMatcher(model, kept_images=2, rectify=False)
    first, again = (matcher.match(paths[0], paths[1], grid=2, mutual=True) for _ in range(2))
    assert len(encoded) == 2 and torch.equal(first.points_b, again.points_b)
    matcher.match(paths[0], paths[2], grid=2)
    assert len(encoded) == 3  # which put out the one that was not asked for longest
    matcher.encoder.encode(matcher.encoder.open(paths[1]), (64, 64))
    assert len(encoded) == 4
    write_image(paths[0], sample.video[5])
    os.utime(paths[0], ns=(1, 1))
    assert torch.equal(matcher.encoder.open(paths[0]).image, sample.video[5])


def test_a_sample_takes_certain_matches_that_spread_over_the_scene():
    rng = torch.Generator().manual_seed(0)
    crowd = 0.5 + 0.02 * torch.rand(1800, 4, generator=rng)
    spread = torch.rand(200, 2, generator=rng).repeat(1, 2)
    certainty = torch.ones(2000)
    certainty[::2] = 1e-4
    chosen = balanced_sample(torch.cat([crowd, spread]), certainty, num=100, seed=3)
    assert len(chosen.unique()) == 100 and (certainty[chosen] == 1).all()
    # Of 400 drawn some 40 come from where a tenth of the matches is spread; most of them stay.
    assert (chosen >= 1800).float().mean() > 0.25
    line = torch.rand(300, 1, generator=rng).expand(300, 4)  # on which all have neighbours
    ends = torch.cat([line, torch.tensor([[0.05, 0.95, 0.95, 0.05]])])
    assert all(300 not in balanced_sample(ends, torch.ones(301), num=150, seed=seed) for seed in range(5))


def test_a_sample_is_a_function_of_its_seed(model, pair):
    matcher = PairMatcher(model, rectify=False)
    found = [matcher.match(*pair, grid=8, num=20, seed=seed).index.tolist() for seed in (4, 4, 5)]
    assert found[0] == found[1] == sorted(found[0]) != found[2] and len(found[2]) == 20
    assert balanced_sample(torch.rand(5, 4), torch.rand(5), num=5, seed=0).tolist() == [0, 1, 2, 3, 4]


def made_warp(flow, certainty):
    start = tile_centres((40, 80), *certainty.shape)
    return Warp(positions=start + flow, certainty=certainty, size_a=(40, 80), size_b=(40, 80))


def test_a_warp_of_one_flow_keeps_it_at_every_size():
    moved = made_warp(torch.tensor([3.0, -2.0]), torch.full((4, 4), 0.5))
    assert moved.start[0, 0].tolist() == [10.0, 5.0] and moved.start[3, 3].tolist() == [70.0, 35.0]
    for size in ((40, 80), (3, 5), (100, 20)):
        dense = moved.resized(*size)
        torch.testing.assert_close(dense.flow, torch.tensor([3.0, -2.0]).expand(*size, 2), atol=1e-4, rtol=0)
        torch.testing.assert_close(dense.certainty, torch.full(size, 0.5))


def test_a_warp_between_two_tiles_is_halfway_unless_one_is_unknown():
    flow = torch.tensor([[[0.0, 0.0], [8.0, 4.0]]])
    for certainty, expected in ((torch.ones(1, 2), [4.0, 2.0]), (torch.tensor([[1.0, 0.0]]), [0.0, 0.0])):
        dense = made_warp(flow, certainty).resized(1, 3)
        torch.testing.assert_close(dense.flow[0, 1], torch.tensor(expected), atol=2e-3, rtol=0)
        assert dense.certainty[0, 1] == certainty.mean()


def test_a_warp_stays_on_its_own_image_and_is_uncertain_without_texture(tiny, model, pair):
    found = warp(tiny, PHOTO, PHOTO, grid=8, image_size=128)
    sure = found.certainty > 0.5
    assert sure.float().mean() > 0.9 and found.flow[sure].norm(dim=-1).median() < 2
    found = warp(model, pair[0], torch.full((3, 50, 70), 9, dtype=torch.uint8), grid=4)
    assert (found.certainty == 0).all() and found.positions.isfinite().all()
    assert (found.size_a, found.size_b) == ((64, 64), (50, 70))
    every, none = (warp(model, *pair, grid=4, match_threshold=limit) for limit in (0, 1))
    assert torch.equal(every.positions, none.positions)
    assert every.certainty.any() and not none.certainty.any()
