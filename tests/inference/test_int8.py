"""8-bit convolutions give nearly what floats give, and change no promise of tracking."""

from copy import deepcopy
from functools import partial

import pytest
import torch
from skimage import data
from torch import nn

from retracker import OnlineTracker, load
from retracker.geometry.coords import sample_patches
from retracker.inference import fused, int8
from retracker.inference.frames import resize
from retracker.inference.sparse import encode_coarser, sparse_encoder
from retracker.models.coarse import CoarseMatcher

needs_int8 = pytest.mark.skipif(not int8.int8_available(), reason="this CPU has no fast 8-bit convolutions")
PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)
POINTS = torch.tensor([[40.0, 60.0], [100.0, 90.0], [150.0, 30.0]])


def tracker_at_frame_1(net):
    tracker = OnlineTracker(net, group_size=3, subpixel=False)
    tracker.add_queries(POINTS)
    tracker.step(PHOTO[:, 50:200, 130:330])
    return tracker, PHOTO[:, 52:202, 135:335]


@needs_int8
@pytest.mark.parametrize(("least", "most"), [(0, 1), (-300, 20), (0, 0), (-2, -1), (5, 6)])
def test_a_convolution_is_right_to_a_few_percent_at_any_range(least, most):
    torch.manual_seed(0)
    conv, x = nn.Conv2d(16, 8, 3, stride=2, padding=1), torch.rand(1, 16, 9, 11)
    quantised = int8.Int8Conv(conv)
    quantised(x - 0.5)  # the range of one frame is not kept for the next
    x = least + (most - least) * x
    assert (quantised(x) - conv(x)).norm() < 0.03 * conv(x).norm()


@pytest.mark.parametrize("frame", [PHOTO, PHOTO.contiguous(), PHOTO[0].expand(3, -1, -1)])
def test_resizing_is_right_to_a_grey_level(frame):
    for size, image in int8.resize_int8(frame, {(512, 512), (100, 333), (600, 640)}).items():
        assert (image.int() - resize(frame, size).int()).abs().max() <= (size != (512, 512))


@pytest.mark.parametrize(("size", "larger"), [((50, 71), None), ((50, 70), (75, 105)), ((32, 32), (33, 33))])
@torch.no_grad()
def test_the_sparse_level_reads_as_the_dense_one_also_beyond_its_border(size, larger):
    net, images = load("tiny"), [resize(PHOTO, size)[None]]
    images += [resize(PHOTO, larger)[None], larger[0] / size[0]] if larger else []
    xy = (torch.cartesian_prod(*[torch.linspace(-0.5, 1.5, 17)] * 2) * torch.tensor(size[::-1]))[None]
    xy[0, 0] = torch.nan
    dense, sparse = (
        net.encode(*images),
        sparse_encoder(net.backbone, partial(encode_coarser, net.backbone, net.coarse))(*images),
    )
    for one, other in zip((*dense.levels, dense.matching), (*sparse.levels, sparse.matching), strict=True):
        torch.testing.assert_close(
            sample_patches(other, xy, 3), sample_patches(one, xy, 3), atol=1e-3, rtol=0, equal_nan=True
        )


@needs_int8
def test_tracks_are_those_of_floats_which_a_processor_without_8_bits_gives(monkeypatch):
    net, found = load("tiny"), []
    weights = deepcopy(net.state_dict())
    for net.int8, available in ((True, True), (True, False), (False, True)):
        monkeypatch.setattr(fused, "int8_available", lambda available=available: available)
        tracker, frame = tracker_at_frame_1(net)
        found.append(tracker.step(frame).tracks)
    assert 0 < (found[0] - found[2]).abs().max() < 0.3 and torch.equal(found[1], found[2])
    assert (found[0] - POINTS + torch.tensor([5, 2])).abs().max() < 1
    torch.testing.assert_close(net.state_dict(), weights, atol=0, rtol=0)


def test_a_tracker_that_is_reset_sees_changed_weights():
    net = load("tiny")
    tracker, frame = tracker_at_frame_1(net)
    net.backbone.fuse4.weight.data.neg_()
    tracker.reset()
    found, expected = (each.encode(frame).features for each in (tracker, OnlineTracker(net, subpixel=False)))
    assert torch.equal(found.levels[1].map, expected.levels[1].map)


def test_a_tracker_can_be_copied_and_run_in_half_precision():
    net = load("tiny")
    tracker, frame = tracker_at_frame_1(net)
    other = deepcopy(tracker)
    expected = tracker.step(frame).tracks
    assert torch.equal(other.step(frame).tracks, expected)
    with torch.autocast("cpu", torch.bfloat16):
        tracker, frame = tracker_at_frame_1(net)
        torch.testing.assert_close(tracker.step(frame).tracks, expected, atol=0.5, rtol=0)
        torch.testing.assert_close(other.step(frame).tracks, expected, atol=0.5, rtol=0)  # begun without it
    torch.testing.assert_close(tracker.step(frame).tracks, expected, atol=0.5, rtol=0)


@needs_int8
def test_a_finest_level_that_is_matched_is_dense():
    net = load("tiny")
    net.coarse = CoarseMatcher(16, level=2, heads=1, blocks=0, pool=8, window=1, backend="full")
    features = OnlineTracker(net, image_size=32, subpixel=False).encode(PHOTO).features
    assert features.matching.map.shape == (1, 16, 16, 16)
