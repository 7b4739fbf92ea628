"""The twin for CPUs computes what the network computes, up to rounding."""

import pickle
from copy import deepcopy
from functools import reduce

import pytest
import torch
from skimage import data
from torch import nn
from torch.nn.utils import parametrizations, prune

from retracker import Grid, OnlineTracker, PairMatcher, load, match, track
from retracker.checkpoint import build_net
from retracker.cpu import accelerate as twins
from retracker.cpu.accelerate import cpu_twin, has_avx2
from retracker.cpu.backbone import sparse_encoder
from retracker.geometry.coords import sample_patches
from retracker.media.resizing import resize, resize_bytes
from retracker.models.coarse import CoarseMatcher
from retracker.models.refiner import RefinerLevel

pytestmark = pytest.mark.skipif(not has_avx2(), reason="on this CPU there is no twin")
PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)
VIDEO = torch.stack([PHOTO[:, 50 + t : 146 + t, 130 + 3 * t : 258 + 3 * t] for t in range(5)])
POINTS = torch.tensor([[40.0, 60.0], [100.0, 90.0], [150.0, 30.0]])
ODD = {  # few sizes fill the vector registers
    "refiner": {
        "dim": 192,
        "heads": 3,
        "template_radius": 2,
        "target_radius": 1,
        "memory_size": 0,
        "peaks": False,
    },
    "memory": {"size": 0, "context": 2},
    "coarse": {"heads": 8, "pool": 5, "window": 1, "pooled_context": False},
}


def odd_net():
    tiny = load("tiny")
    torch.manual_seed(0)
    net = build_net(tiny.config | {name: tiny.config[name] | part for name, part in ODD.items()}).eval()
    net.backbone = tiny.backbone  # to an untrained one, all cells look alike
    net.coarse.load_state_dict(tiny.coarse.state_dict())
    for weight in net.refiner.parameters():
        weight.data += 0.015 * torch.randn_like(weight)
    return net


def net_with_layers_of_a_user():
    net = load("tiny")
    coarse, middle, fine = net.refiner.levels
    coarse.mix[0], middle.mix[2] = nn.SiLU(), nn.GELU("tanh")
    net.coarse.memory_block.attention.backend = "linear"
    net.backbone.lateral.pool = nn.AvgPool2d(4, divisor_override=4)
    parametrizations.weight_norm(net.backbone.fuse4)
    prune.l1_unstructured(fine.attended, "weight", 0.5)
    net.backbone.fine = nn.Sequential(nn.Conv2d(3, 32, 6, 2, 2), nn.ReLU(), nn.Conv2d(32, 16, 3, padding=1))
    return net


NETS = [lambda: load("tiny"), odd_net, net_with_layers_of_a_user]


@pytest.mark.parametrize("make", NETS)
@torch.inference_mode()
def test_each_step_is_that_of_the_network_for_points_inside_outside_lost_and_not_yet_born(make):
    net, state, others = make(), None, 0
    twin = cpu_twin(net)
    xy = torch.cartesian_prod(torch.linspace(-40, 170, 7), torch.linspace(-30, 120, 5))[None]
    for t, frame in enumerate([*VIDEO, VIDEO[0].flip(1), VIDEO[0]]):
        features, born = twin.encode(frame[None]), torch.arange(35)[None] % 3 == t
        found, (frame, state) = twin.step(features, state, xy, born), net.step(features, state, xy, born)
        ours, theirs = (
            [x[0].reshape(35, -1) for part in both for x in part.tensors()]
            for both in (found, (frame, state))
        )
        same = [torch.isclose(a, b, atol=0.02, rtol=1e-3).all(1) for a, b in zip(ours, theirs, strict=True)]
        others += int((~torch.stack(same).all(0)).sum())
    assert others <= 2  # of 245: rounding may decide between two cells that match equally well


@pytest.mark.parametrize(
    "path",
    [
        "state memory keys",
        "state memory filled",
        "state memory patches",
        "state memory tokens",
        "state token",
        "state velocity",
        "layers xy",
        "previous",
    ],
)
def test_a_damaged_snapshot_is_not_read_beyond_its_end(path):
    tracker = OnlineTracker(load("tiny"), group_size=2)
    tracker.add_queries([[30.0, 30.0]])
    tracker.step(VIDEO[0])
    snapshot, (*parents, name) = tracker.snapshot(), path.split()
    part = reduce(dict.get, parents, snapshot["groups"][0] if parents else snapshot)
    part[name] = [x[..., :1] for x in part[name]] if name == "patches" else part[name][..., :1]
    tracker.restore(snapshot)
    with pytest.raises(ValueError, match=r"shapes|dimensions"):
        tracker.step(VIDEO[1])


def test_a_users_subclass_keeps_its_method():
    class Still(RefinerLevel):
        def _motion(self, *_):
            raise KeyError("mine")

    net = load("tiny")
    net.refiner.levels[0].__class__ = Still
    with pytest.raises(KeyError, match="mine"):
        track(net, VIDEO, Grid(2))


def test_groups_in_threads_give_the_tracks_of_one_thread_and_can_be_pickled():
    found = []
    for threads in (1, 2):
        torch.set_num_threads(threads)
        tracker = OnlineTracker(load("tiny"), group_size=4)
        tracker.add_queries(Grid(3).points(96, 128))
        tracker.step(VIDEO[0])
        tracker = pickle.loads(pickle.dumps(tracker))
        found.append(torch.stack([tracker.step(frame).tracks for frame in VIDEO[1:]]))
        assert torch.get_num_threads() == threads
    assert torch.equal(*found)


def test_a_net_in_the_wrapper_of_torch_compile_is_tracked_with_and_left_whole():
    net = load("tiny")
    found = track(torch.compile(net, backend="eager"), VIDEO[:2], Grid(2))
    assert torch.equal(found.tracks, track(net, VIDEO[:2], Grid(2)).tracks)


def test_compiling_leaves_it_as_it_is():
    net = load("tiny")
    expected = track(net, VIDEO, Grid(3))
    net.compile(frozen=True)
    with torch.compiler.set_stance("fail_on_recompile"):
        assert torch.equal(track(net, VIDEO, Grid(3)).tracks, expected.tracks)


@pytest.mark.parametrize("make", [lambda: load("tiny-v3"), *NETS])
@torch.inference_mode()
def test_its_features_are_the_networks_even_if_that_is_set_to_train(make):
    net, images = make(), VIDEO[:1, :, :83, :107]
    ours, theirs = (
        [
            x.levels[0].map,
            x.levels[1].map,
            x.matching.map,
            x.matching.directions,
            *sum(x.matching.contexts, ()),
        ]
        for x in (cpu_twin(net.train()).encode(images), net.encode(images))
    )
    for one, other in zip(ours, theirs, strict=True):
        assert (one - other).norm() < 0.01 * other.norm()


@torch.inference_mode()
def test_a_lamp_does_not_cost_the_dark_its_precision_and_what_hooks_keep_stays():
    net, image, kept = load("tiny"), PHOTO[None, :, :256, :256] // 16, []
    image[..., 100:106, 100:106] = 255
    ours, theirs = (x.encode(image).levels[0].map for x in (cpu_twin(net), net))
    assert (ours - theirs).norm() < 0.005 * theirs.norm()
    for part in (net.backbone.fuse4, net.backbone.trunk.block3):
        part.register_forward_hook(lambda _, __, x: kept.append((x, x.clone())))
    cpu_twin(net).encode(image)
    assert len(kept) == 2 and all(torch.equal(*pair) for pair in kept)


def tracker_at_frame_1(net):
    tracker = OnlineTracker(net, group_size=3, subpixel=False)
    tracker.add_queries(POINTS)
    tracker.step(PHOTO[:, 50:200, 130:330])
    return tracker, PHOTO[:, 52:202, 135:335]


@pytest.mark.parametrize(
    "frame", [PHOTO, PHOTO.contiguous(), PHOTO.contiguous().mT, PHOTO[0].expand(3, -1, -1)]
)
def test_resizing_is_right_to_a_grey_level(frame):
    for size, image in resize_bytes(frame, {(512, 512), (100, 333), (600, 640)}).items():
        assert (image.int() - resize(frame, size).int()).abs().max() <= (size != (512, 512))
        assert image.untyped_storage().data_ptr() != frame.untyped_storage().data_ptr()


@pytest.mark.parametrize(("size", "larger"), [((50, 71), None), ((50, 70), (75, 105)), ((32, 32), (33, 33))])
@torch.no_grad()
def test_the_sparse_level_reads_as_the_dense_one_also_beyond_its_border(size, larger):
    net, images = load("tiny"), [resize(PHOTO, size)[None]]
    images += [resize(PHOTO, larger)[None], larger[0] / size[0]] if larger else []
    xy = (torch.cartesian_prod(*[torch.linspace(-0.5, 1.5, 17)] * 2) * torch.tensor(size[::-1]))[None]
    xy[0, 0] = torch.nan
    dense, sparse = (
        net.encode(*images),
        sparse_encoder(net.backbone, net.coarse)(*images),
    )
    for one, other in zip((*dense.levels, dense.matching), (*sparse.levels, sparse.matching), strict=True):
        torch.testing.assert_close(
            sample_patches(other, xy, 3), sample_patches(one, xy, 3), atol=1e-3, rtol=0, equal_nan=True
        )


def test_tracks_are_those_of_floats_which_a_processor_without_avx2_gives(monkeypatch):
    net, found = load("tiny"), []
    weights = deepcopy(net.state_dict())
    for net.int8, available in ((True, True), (True, False), (False, True)):
        monkeypatch.setattr(twins, "has_avx2", lambda available=available: available)
        tracker, frame = tracker_at_frame_1(net)
        found.append(tracker.step(frame).tracks)
    assert 0 < (found[0] - found[2]).abs().max() < 0.03 and torch.equal(found[1], found[2])
    assert (found[0] - POINTS + torch.tensor([5, 2])).abs().max() < 1
    torch.testing.assert_close(net.state_dict(), weights, atol=0, rtol=0)


def test_matches_are_those_of_floats_and_the_same_in_threads_and_under_autocast():
    net, pair, options = load("tiny"), (VIDEO[0], VIDEO[4]), {"grid": 11, "subpixel": False}
    matcher = PairMatcher(net, 128, rectify=False)
    found = matcher.match(*pair, **options)
    torch.set_num_threads(2)
    with torch.autocast("cpu", torch.bfloat16):
        assert torch.equal(matcher.match(*pair, **options).points_b, found.points_b)
    net.int8 = False
    expected = match(net, *pair, image_size=128, rectify=False, **options)
    assert len(found.index) > 90 and 0 < (found.points_b - expected.points_b).abs().max() < 0.1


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


def test_a_finest_level_that_is_matched_is_dense():
    net = load("tiny")
    net.coarse = CoarseMatcher(16, level=2, heads=1, blocks=0, pool=8, window=1, backend="full")
    features = OnlineTracker(net, image_size=32, subpixel=False).encode(PHOTO).features
    assert features.matching.map.shape == (1, 16, 16, 16)
