"""Tracking through a layer's film, which needs no napari: coordinates, frames, and the points' order."""

import numpy as np
import pytest
import skimage.data
import torch

from retracker.checkpoint import load
from retracker.napari.tracking import (
    LayerFrames,
    to_keyframes,
    to_xy,
    to_yx,
    track_keyframes,
    track_points,
)
from retracker.tracking.jumps import far_apart
from retracker.tracking.video import check, track


def follow(model, video, xy, numbers, progress=lambda *_: None, stop=lambda: False, **options):
    return track_points(model, LayerFrames(video), xy, numbers, progress, stop, **options)


def test_whole_numbers_are_centres_of_pixels_in_napari_and_corners_here():
    points = np.array([[7.0, 0.0, 0.0], [7.0, 10.25, 99.5]])  # frame, y, x
    xy = to_xy(points)
    assert xy.tolist() == [[0.5, 0.5], [100.0, 10.75]]
    assert to_yx(xy).tolist() == points[:, 1:].tolist()


class Blocks:
    """As a dask array: frames in blocks, each slice of which costs the reading of whole blocks."""

    dask = True
    chunks = ((3, 4, 1), (2,), (2,))

    def __init__(self):
        self.frames, self.read = np.arange(8 * 4, dtype=np.uint8).reshape(8, 2, 2), []

    def __len__(self):
        return len(self.frames)

    def __getitem__(self, part):
        self.read.append((part.start, part.stop))
        return self.frames[part]


@pytest.mark.parametrize("order", [range(8), range(7, -1, -1)])
def test_each_block_of_a_film_is_read_once(order):
    film = Blocks()
    frames = LayerFrames(film)
    for number in order:
        assert np.array_equal(frames[number], film.frames[number])
    assert sorted(film.read) == [(0, 3), (3, 7), (7, 8)]


@pytest.mark.parametrize("backward", [False, True])
def test_points_are_followed_as_by_track(model, film, backward):
    numbers = range(3, -1, -1) if backward else range(1, 5)
    xy = torch.tensor([[20.5, 30.0], [40.0, 11.25]])
    expected = track(model, film[list(numbers)], torch.cat([torch.zeros(2, 1), xy], dim=-1))
    found = follow(model, film, xy, numbers)
    for name in ("tracks", "visible", "confidence"):
        assert torch.equal(getattr(found, name), getattr(expected, name))


def test_points_are_checked_as_by_check(model, film):
    xy = torch.tensor([[20.5, 30.0], [40.0, 11.25], [3.0, 60.0]])
    expected = check(model, film, track(model, film, torch.cat([torch.zeros(3, 1), xy], dim=-1)))
    reports = []
    found = follow(model, film, xy, range(5), lambda *n: reports.append(n), check=True)
    assert torch.equal(found.confidence, expected.confidence)
    assert reports == [(done, 10) for done in range(1, 11)]


def test_points_with_keyframes_are_checked_as_by_check(model, film):
    given = np.array([[1, 30.0, 20.0], [4, 8.0, 50.0]])  # frame, y, x
    keyframes = to_keyframes(given, np.array([0, 0]))
    queries = torch.column_stack([keyframes.frame - 1, keyframes.xy])
    plain = track(model, film[1:], queries, names=["nose", "nose"])
    found = track_keyframes(
        model, LayerFrames(film), keyframes, range(1, 5), lambda *_: None, lambda: False, check=True
    )
    assert torch.equal(found.confidence, check(model, film[1:], plain).confidence)


def test_a_check_does_not_doubt_points_for_a_jump_of_the_camera():
    net, photo = load("tiny"), skimage.data.astronaut()[::2, ::2]
    net.image_size, turned = 192, photo[::-1, ::-1]
    film = np.stack([photo, np.roll(photo, 2, axis=1), turned, np.roll(turned, 3, axis=1)])
    xy = torch.tensor([[102.0, 51.0], [84.0, 174.0]])
    plain, checked = (follow(net, film, xy, range(4), check=wanted) for wanted in (False, True))
    assert checked.visible.all()
    assert torch.equal(checked.confidence, plain.confidence)


def test_frames_that_do_not_belong_together_are_matched_and_tracked_on():
    net, photo = load("tiny"), skimage.data.astronaut()[::2, ::2]
    net.image_size, turned = 192, photo[::-1, ::-1]
    film = np.stack([photo, turned, np.roll(turned, 3, axis=1), skimage.data.coffee()[:256, :256], photo])
    xy = torch.tensor([[-1.0, 0.0], [102.0, 51.0], [84.0, 174.0], [150.0, 170.0]])
    found = follow(net, film, xy, range(5))
    assert found.visible.sum(1).tolist() == [3, 3, 3, 0, 3]
    truth = torch.stack([256 - xy, 256 - xy + torch.tensor([3, 0]), xy])
    assert (found.tracks[[1, 2, 4]] - truth)[:, 1:].abs().max() < 1


def test_before_a_static_camera_only_points_on_what_has_jumped_are_matched():
    photo = torch.from_numpy(skimage.data.astronaut()).permute(2, 0, 1)
    other, xy = photo.clone(), torch.tensor([[220.0, 120.0], [400.0, 511.0]])
    other[:, 40:200, 140:300] = photo[:, 300:460, 100:260]
    assert far_apart(photo, other, xy).tolist() == [True, False]
    assert not far_apart(photo, photo.roll(5, -1), xy).any()


def test_grey_films_of_16_bits_are_tracked_as_those_of_8(model, film):
    full = film[..., 0].copy()
    full[:, 0, 0], full[:, 0, 1] = 0, 255  # else the range of values is not known to be that of 8 bits
    xy = torch.tensor([[20.5, 30.0]])
    one, other = (follow(model, video, xy, range(2)) for video in (full, full * np.uint16(257)))
    assert torch.equal(one.tracks, other.tracks)


def test_tracking_stops_when_asked_and_points_outside_stay_hidden(model, film):
    xy = torch.tensor([[-3.0, 5.0], [20.0, 20.0], [torch.nan, 0.0]])
    reports = []
    found = follow(model, film, xy, range(4, -1, -1), lambda *n: reports.append(n), lambda: len(reports) == 2)
    assert reports == [(1, 5), (2, 5)]
    assert found.visible.tolist()[0] == [False, True, False]
    assert not found.visible[1, [0, 2]].any()
    assert found.tracks[0, 1].tolist() == [20.0, 20.0]
    assert len(follow(model, film, xy, range(3), stop=lambda: True).tracks) == 0
