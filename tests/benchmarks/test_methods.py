"""ReTracker as a method of an evaluation."""

import hashlib
import shutil
from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from benchmarking import configured, method
from hydra.errors import InstantiationException

import retracker
from retracker.benchmarks.peer_nets import device_of
from retracker.benchmarks.tracking import queries_txy
from retracker.checkpoint import resolve, save_safetensors
from retracker.commands.methods import settings_of
from retracker.data.datasets.synthetic import Synthetic
from retracker.inference.matching import corner_points
from retracker.models.descriptor import build_booster

PARTS = ("tracks", "visible", "confidence")


@pytest.fixture(scope="module")
def tracker():
    return method("tracker", "retracker")


@pytest.fixture(scope="module")
def clip():
    return Synthetic(length=1, difficulty="easy", num_frames=3, num_points=24, size=96, seed=3)[0]


@pytest.fixture(scope="module")
def answer(tracker, clip):
    return tracker(clip.video, queries_txy(clip))


def test_it_is_retracker_track_however_many_points_are_tracked_at_once(tracker, clip, answer):
    found = retracker.track(retracker.load("tiny"), clip.video, queries_txy(clip))
    batched = replace(tracker, points_at_once=13)(clip.video, queries_txy(clip))
    for name in PARTS:
        assert torch.equal(getattr(answer, name), getattr(found, name))
        assert torch.equal(getattr(answer, name), getattr(batched, name))
    assert replace(tracker, points_at_once=7)(clip.video, torch.zeros(0, 3)).tracks.shape == (3, 0, 2)


def test_bfloat16_differs_a_little_and_rounds_no_position(tracker, clip, answer):
    rounded = replace(tracker, precision="bf16")(clip.video, queries_txy(clip))
    error = (rounded.tracks - answer.tracks).norm(dim=-1)[answer.visible]
    assert 0 < error.mean() < 0.1  # 8 bits would leave positions of 96 px half a pixel apart
    tracks = rounded.tracks[answer.visible][error > 0]
    assert tracks.dtype == torch.float32 and (tracks.bfloat16() == tracks).float().mean() < 0.05
    assert not torch.is_autocast_enabled("cpu")


def test_image_size_and_thresholds_reach_the_net(tracker, clip, answer):
    smaller = replace(tracker, image_size=128)(clip.video, queries_txy(clip))
    error = (smaller.tracks - answer.tracks).norm(dim=-1)[answer.visible]
    assert error.max() > 0 and error.median() < 1
    strict = replace(tracker, visible_threshold=1.0)(clip.video, queries_txy(clip))
    assert torch.equal(strict.tracks, answer.tracks) and strict.visible.sum() == len(queries_txy(clip))
    assert method("tracker", "retracker", "visible_threshold=0.3").visible_threshold == 0.3
    assert method("matcher", "retracker", "match_threshold=0.3").match_threshold == 0.3


def test_a_net_is_loaded_once_and_a_changed_file_anew(tracker, tmp_path):
    assert method("tracker", "retracker").net() is tracker.net() is method("matcher", "retracker").net()
    path = tmp_path / "copy.safetensors"
    shutil.copy(resolve("tiny"), path)
    copy = method("tracker", "retracker", f"ckpt={path}")
    first = copy.net()
    shutil.copy(resolve("tiny"), path)
    assert copy.net() is not first
    settings = settings_of(configured("tracker=retracker", f"ckpt={path}").tracker)
    assert settings["ckpt"] == path.name
    assert settings["sha256"] == hashlib.sha256(path.read_bytes()).hexdigest()


def test_an_untrained_net_is_that_of_its_seed():
    options = ("ckpt=untrained", "pretrained=none")
    first, again, other = (
        torch.nn.utils.parameters_to_vector(
            method("tracker", "retracker", *options, f"seed={seed}").net().parameters()
        )
        for seed in (1, 1, 2)
    )
    assert torch.equal(first, again) and not torch.equal(first, other)


@pytest.mark.parametrize("kind", ["tracker", "matcher"])
def test_a_booster_is_no_method(kind, tmp_path):
    switches = {"keypoint_encoder": True, "cross_boosting": True, "attention": "aft", "dropout": 0.0}
    config = {"_target_": "retracker.models.descriptor.build_booster", "preset": "ORB+Boost-B", **switches}
    save_safetensors(build_booster("ORB+Boost-B", **switches), config, tmp_path / "orb.safetensors")
    with pytest.raises(InstantiationException) as refused:
        method(kind, "retracker", f"ckpt={tmp_path / 'orb.safetensors'}")
    assert "orb.safetensors: expected a net that follows points" in str(refused.value.__cause__)


def test_each_process_has_its_own_gpu(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 2)
    assert device_of("auto") == torch.device("cuda:0")
    monkeypatch.setenv("LOCAL_RANK", "3")
    assert device_of("auto") == torch.device("cuda:1")
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    assert device_of("auto") == device_of("cpu") == torch.device("cpu")


@pytest.fixture(scope="module")
def pair():
    """A texture and what a similarity makes of it, as (3,H,W), with the 2 x 3 matrix in raster pixels."""
    rng = np.random.default_rng(0)
    texture = sum(
        cv2.resize(rng.random((n, n)), (160, 160), interpolation=cv2.INTER_CUBIC) for n in (10, 20, 40)
    )
    image = (255 * (texture - texture.min()) / np.ptp(texture)).astype(np.uint8)
    matrix, shift = np.array([[1.1, -0.1, 3.0], [0.1, 1.1, -12.0]]), np.eye(3)
    shift[:2, 2] = 0.5  # from indices of pixels to raster
    indices = np.linalg.inv(shift) @ np.vstack([matrix, [0, 0, 1]]) @ shift
    moved = cv2.warpAffine(image, indices[:2], (150, 170), borderMode=cv2.BORDER_REFLECT)
    image0, image1 = (torch.from_numpy(part).expand(3, -1, -1).contiguous() for part in (image, moved))
    return image0, image1, torch.from_numpy(matrix)


def errors(found, matrix):
    return (found.points1 - (found.points0.double() @ matrix[:, :2].T + matrix[:, 2])).norm(dim=-1)


def test_as_a_matcher_it_finds_a_known_similarity(pair):
    grid = ("matcher.method.corners=null", "matcher.method.grid=10", "matcher.method.both=false")
    matcher, (image0, image1, matrix) = replace(method("matcher", "retracker", *grid), rectify=False), pair
    found, everything = matcher(image0, image1), replace(matcher, round_trip=None)(image0, image1)
    assert errors(found, matrix).median() < 1.5
    assert 30 < len(found.points0) < len(everything.points0) <= 100  # without those that do not return
    strict = replace(matcher, match_threshold=1.0)
    assert strict(image0, image1).points1.shape == (0, 2)
    with pytest.raises(ValueError, match="both: points of both images"):
        replace(matcher, both=True, round_trip=None)


def test_as_a_matcher_it_looks_for_corners_of_both_images(pair):
    matcher, (image0, image1, matrix) = method("matcher", "retracker", "matcher.method.corners=20"), pair
    matcher = replace(matcher, image_size=128)
    of_one, of_both = replace(matcher, both=False)(image0, image1), matcher(image0, image1)
    count = len(of_one.points0)
    assert torch.equal(of_both.points0[:count], of_one.points0)
    for points, image in ((of_one.points0, image0), (of_both.points1[count:], image1)):
        corners = corner_points(image, 20)
        assert 5 < len(points) <= 20 and all((corners == point).all(-1).any() for point in points)
    assert errors(of_both, matrix)[count:].median() < 1.5
