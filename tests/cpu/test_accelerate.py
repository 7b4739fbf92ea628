"""The accelerated network computes what the network computes, up to rounding."""

import pickle
from collections import defaultdict
from copy import deepcopy
from functools import reduce

import numba
import pytest
import torch
from skimage import data
from torch import nn
from torch.nn.utils import parametrizations, prune

from retracker import Grid, OnlineTracker, PairMatcher, load, match, track
from retracker.checkpoint import build_net
from retracker.cpu.accelerate import accelerate, can_accelerate, has_avx2, inference
from retracker.cpu.sparse import SparseMap
from retracker.geometry.coords import sample_patches
from retracker.media.resizing import resize, resize_bytes
from retracker.models import ops
from retracker.models.coarse import CoarseMatcher
from retracker.models.refiner import RefinerLevel
from retracker.types import TensorStruct

pytestmark = pytest.mark.skipif(not has_avx2(), reason="on this CPU nothing is accelerated")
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
    net = load("tiny-v4")
    coarse, middle, fine = net.refiner.levels
    coarse.mix[0], middle.mix[2] = nn.SiLU(), nn.GELU("tanh")
    net.coarse.memory_block.attention.backend = "linear"
    net.backbone.lateral.pool = nn.AvgPool2d(4, divisor_override=4)
    parametrizations.weight_norm(net.backbone.fuse4)
    prune.l1_unstructured(fine.attended, "weight", 0.5)
    net.backbone.fine = nn.Sequential(nn.Conv2d(3, 32, 6, 2, 2), nn.ReLU(), nn.Conv2d(32, 16, 3, padding=1))
    return net


NETS = [lambda: load("tiny"), odd_net, net_with_layers_of_a_user]


def encode(net, *images):
    with inference(net):
        return net.encode(*images)


def named_tensors(record, prefix=""):
    """Every tensor of nested records and tuples, by the path to it."""
    if isinstance(record, torch.Tensor):
        return {prefix: record}
    parts = vars(record).items() if isinstance(record, TensorStruct) else ()
    parts = enumerate(record) if isinstance(record, tuple) else parts
    return {path: x for name, part in parts for path, x in named_tensors(part, f"{prefix}/{name}").items()}


@pytest.mark.parametrize("make", NETS)
def test_each_step_is_that_of_the_network_for_points_inside_outside_lost_and_not_yet_born(make):
    net = make()
    fast = accelerate(net)
    xy = torch.cartesian_prod(torch.linspace(-40, 170, 7), torch.linspace(-30, 120, 5))[None]
    state, differing = None, defaultdict(list)
    for t, frame in enumerate([*VIDEO, VIDEO[0].flip(1), VIDEO[0]]):
        born = torch.arange(35)[None] % 3 == t
        with inference(fast):
            features = fast.encode(frame[None])
            actual = named_tensors(fast.step(features, state, xy, born))
        with inference(net):
            prediction, state = net.step(features, state, xy, born)
        for name, expected in named_tensors((prediction, state)).items():
            same = torch.isclose(actual[name], expected, atol=0.02, rtol=1e-3).reshape(35, -1).all(1)
            for point in (~same).nonzero()[:, 0].tolist():
                differing[t, point].append(name)
    assert len(differing) <= 2, differing  # of 245: rounding may decide between two equally good cells


def test_no_module_of_the_model_gets_another_class_or_forward():
    net = load("tiny")
    for (name, original), replica in zip(net.named_modules(), accelerate(net).modules(), strict=True):
        assert type(replica) is type(original), name
        assert "forward" not in vars(replica) or type(replica).__module__.startswith("torch.nn"), name


def test_every_layer_with_weights_of_the_packaged_network_runs_a_kernel():
    kinds = nn.Linear, nn.Conv2d, nn.LayerNorm, nn.GRUCell
    layers = {name: x for name, x in accelerate(load("tiny")).named_modules() if isinstance(x, kinds)}
    layers = {name: x for name, x in layers.items() if not name.startswith("spotter.")}  # it runs rarely
    assert [name for name, layer in layers.items() if "forward" not in vars(layer)] == []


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
    with pytest.raises(ValueError, match=f"damaged: .*{name}.*shape"):
        tracker.restore(snapshot)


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
        for x in (encode(accelerate(net.train()), images), encode(net, images))
    )
    for one, other in zip(ours, theirs, strict=True):
        assert (one - other).norm() < 0.01 * other.norm()


@torch.inference_mode()
def test_a_lamp_does_not_cost_the_dark_its_precision_and_what_hooks_keep_stays():
    net, image, kept = load("tiny"), PHOTO[None, :, :256, :256] // 16, []
    image[..., 100:106, 100:106] = 255
    ours, theirs = (encode(x, image).levels[0].map for x in (accelerate(net), net))
    assert (ours - theirs).norm() < 0.005 * theirs.norm()
    for part in (net.backbone.fuse4, net.backbone.trunk.block3):
        part.register_forward_hook(lambda _, __, x: kept.append((x, x.clone())))
    encode(accelerate(net), image)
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
    dense = net.encode(*images).levels[-1]
    fast = accelerate(net)
    with inference(fast):
        sparse = fast.encode(*images).levels[-1]
        patches = ops.sample_patches(sparse, xy, 3)
    assert isinstance(sparse.map, SparseMap) and not sparse.map.filled
    torch.testing.assert_close(patches, sample_patches(dense, xy, 3), atol=1e-3, rtol=0, equal_nan=True)


def test_the_sparse_level_reads_the_same_to_the_bit_whatever_was_read_before():
    fast = accelerate(load("tiny"))
    xy = torch.tensor([[[20.3, 31.7], [0.5, 1.0], [-9.0, 500.0]]])
    unread, read = (encode(fast, VIDEO[:1]).levels[-1] for _ in range(2))
    with inference(fast):
        ops.sample_patches(read, xy + 1.5, 3)
        assert torch.equal(ops.sample_patches(read, xy, 1), ops.sample_patches(unread, xy, 1))


@pytest.mark.parametrize(
    "use",
    [
        torch.clone,
        lambda x: torch.cat([x, x]),
        lambda x: x[0, 3],
        lambda x: x.half(),
        lambda x: torch.as_tensor(x, dtype=torch.float64),
    ],
)
def test_any_other_use_of_the_sparse_level_sees_all_its_cells(use):
    net = load("tiny")
    dense, sparse = (encode(x, VIDEO[:1]).levels[-1].map for x in (net, accelerate(net)))
    torch.testing.assert_close(use(sparse), use(dense), atol=1e-3, rtol=0)


def test_tracking_leaves_the_sparse_level_uncomputed():
    tracker = OnlineTracker(load("tiny"))
    tracker.add_queries([[30.0, 30.0]])
    frames = [tracker.encode(frame) for frame in VIDEO[:2]]
    for frame in frames:
        tracker.step(frame)
    assert not any(frame.features.levels[-1].map.filled for frame in frames)


def test_tracks_are_those_of_floats_which_a_processor_without_avx2_gives(monkeypatch):
    net, found = load("tiny"), []
    weights = deepcopy(net.state_dict())
    for net.fast_cpu, available in ((True, True), (True, False), (False, True)):
        monkeypatch.setattr("retracker.cpu.accelerate.has_avx2", lambda available=available: available)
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
    net.fast_cpu = False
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


def test_pytorch_computes_where_numba_is_switched_off(monkeypatch):
    monkeypatch.setattr(numba.config, "DISABLE_JIT", 1)
    assert not can_accelerate(load("tiny"))
