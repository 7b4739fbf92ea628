"""ReTracker as a method of an evaluation."""

import hashlib
import shutil
from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from benchmarking import method, named_method
from torch.nn.utils import parameters_to_vector

import retracker
from retracker.benchmarks.tracking import queries_txy
from retracker.data.datasets.synthetic import Synthetic
from retracker.geometry.homography import for_indices, transform
from retracker.matching.matcher import corner_points


@pytest.fixture(scope="module")
def asked():
    clip = Synthetic(length=1, difficulty="easy", num_frames=3, num_points=24, size=96, seed=3)[0]
    return clip.video, queries_txy(clip)


def test_it_is_retracker_track_with_its_settings_however_many_points_are_tracked_at_once(small_ckpt, asked):
    tracker = method("tracker", "retracker", f"ckpt={small_ckpt}", "image_size=48", "visible_threshold=1.0")
    found = retracker.track(retracker.load(small_ckpt), *asked, image_size=48, visible_threshold=1.0)
    batched = replace(tracker, points_at_once=13)
    for answer in (tracker(*asked), batched(*asked)):
        assert all(map(torch.equal, answer.tensors(), found.tensors()[:4], strict=True))
    assert found.visible.sum() == 24 and batched(asked[0], torch.zeros(0, 3)).tracks.shape == (3, 0, 2)


def test_bfloat16_differs_a_little_and_rounds_no_position(asked):
    tracker = method("tracker", "retracker", "image_size=96")
    answer, rounded = tracker(*asked), replace(tracker, precision="bf16")(*asked)
    error = (rounded.tracks - answer.tracks).norm(dim=-1)[answer.visible]
    assert 0 < error.mean() < 0.1  # 8 bits would leave positions of 96 px half a pixel apart
    tracks = rounded.tracks[answer.visible][error > 0]
    assert tracks.dtype == torch.float32 and (tracks.bfloat16() == tracks).float().mean() < 0.05
    assert not torch.is_autocast_enabled("cpu")


def test_a_net_is_loaded_once_and_a_changed_file_again(small_ckpt, tmp_path):
    path = shutil.copy(small_ckpt, tmp_path / "copy.safetensors")
    tracker, matcher = (named_method(kind, "retracker", f"ckpt={path}") for kind in ("tracker", "matcher"))
    first = tracker.method.net()
    assert matcher.method.net() is first and tracker.settings["ckpt"] == path.name
    assert tracker.settings["sha256"] == hashlib.sha256(path.read_bytes()).hexdigest()
    shutil.copy(small_ckpt, path)
    assert tracker.method.net() is not first


def test_an_untrained_net_is_that_of_its_seed():
    tracker = method("tracker", "retracker", "ckpt=untrained", "pretrained=none")
    nets = [replace(tracker, seed=seed).net() for seed in (0, 1, 0)]
    first, other, again = (parameters_to_vector(net.parameters()) for net in nets)
    assert torch.equal(first, again) and not torch.equal(first, other)


def test_as_a_matcher_it_finds_a_known_similarity_at_corners_or_on_a_grid(small_ckpt):
    rng, size = np.random.default_rng(0), (160, 160)
    texture = sum(cv2.resize(rng.random((n, n)), size, interpolation=cv2.INTER_CUBIC) for n in (10, 20, 40))
    image = (255 * (texture - texture.min()) / np.ptp(texture)).astype(np.uint8)
    matrix = torch.tensor([[1.1, -0.1, 3.0], [0.1, 1.1, -12.0], [0, 0, 1]], dtype=torch.float64)
    moved = cv2.warpPerspective(image, for_indices(matrix).numpy(), (150, 170), borderMode=cv2.BORDER_REFLECT)
    pair = [torch.from_numpy(part).repeat(3, 1, 1) for part in (image, moved)]
    matcher = replace(method("matcher", "retracker", "image_size=128"), corners=20, rectify=False)
    found = matcher(*pair)
    error = (found.points1 - transform(matrix, found.points0)[0]).norm(dim=-1)
    for points, image in zip((found.points0, found.points1), pair, strict=True):  # corners of both images
        at_corner = (points[:, None] == corner_points(image, 20)).all(-1).any(-1)
        assert 5 < at_corner.sum() <= 20 and error[at_corner].median() < 1.5
    unfiltered = method("matcher", "retracker", "image_size=128", "match_threshold=0.12")  # by confidence
    grid = replace(unfiltered, corners=None, grid=10, both=False, rectify=False)
    returning, everything = grid(*pair), replace(grid, round_trip=None)(*pair)
    assert 30 < len(returning.points0) < len(everything.points0) <= 100
    strict = method("matcher", "retracker", f"ckpt={small_ckpt}", "match_threshold=1.0")
    assert replace(strict, corners=20)(*pair).points1.shape == (0, 2)
    with pytest.raises(ValueError, match="both: points of both images"):
        replace(matcher, round_trip=None)
