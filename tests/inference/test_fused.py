"""The twin for CPUs computes what the network computes, up to rounding."""

import pickle
from threading import Event

import pytest
import torch
from skimage import data
from torch import nn
from torch.nn.utils import prune

from retracker import Grid, OnlineTracker, load, track
from retracker.checkpoint import build_net
from retracker.inference.fused import cpu_twin
from retracker.inference.int8 import TileProduct, int8_available
from retracker.inference.kernels import divided_threads
from retracker.inference.layers import Layers
from retracker.models.refiner import RefinerLevel
from retracker.models.tracker import MAX_GRAPHS

pytestmark = pytest.mark.skipif(not int8_available(), reason="this CPU has no fast 8-bit convolutions")
PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)
VIDEO = torch.stack([PHOTO[:, 50 + t : 146 + t, 130 + 3 * t : 258 + 3 * t] for t in range(5)])
ODD = {  # no size fills the vector registers
    "refiner": {
        "dim": 36,
        "heads": 3,
        "template_radius": 2,
        "target_radius": 1,
        "memory_size": 0,
        "peaks": False,
    },
    "memory": {"size": 0, "context": 2},
}


def odd_net():
    config = load("tiny").config
    torch.manual_seed(0)
    net = build_net(config | {name: config[name] | part for name, part in ODD.items()}).eval()
    for weight in net.refiner.parameters():
        weight.data += 0.03 * torch.randn_like(weight)
    return net


def net_with_layers_of_a_user():
    net = load("tiny")
    coarse, middle, fine = net.refiner.levels
    coarse.mix[0], middle.mix[2] = nn.SiLU(), nn.GELU("tanh")
    prune.l1_unstructured(fine.attended, "weight", 0.5)
    net.backbone.fine = nn.Sequential(nn.Conv2d(3, 32, 6, 2, 2), nn.ReLU(), nn.Conv2d(32, 16, 3, padding=1))
    return net


@pytest.mark.parametrize("make", [lambda: load("tiny"), odd_net, net_with_layers_of_a_user])
@torch.inference_mode()
def test_each_step_is_that_of_the_network_for_points_inside_outside_lost_and_not_yet_born(make):
    net, state = make(), None
    twin = cpu_twin(net)
    xy = torch.cartesian_prod(torch.linspace(-40, 170, 7), torch.linspace(-30, 120, 5))[None]
    for t, frame in enumerate([*VIDEO, VIDEO[0].flip(1), VIDEO[0]]):
        features, born = twin.encode(frame[None]), torch.arange(35)[None] % 3 == t
        found, (frame, state) = twin.step(features, state, xy, born), net.step(features, state, xy, born)
        for ours, theirs in zip(found, (frame, state), strict=True):
            torch.testing.assert_close(ours.tensors(), theirs.tensors(), atol=5e-3, rtol=1e-3)


@pytest.mark.parametrize("rows", [0, 1, 6])
@torch.no_grad()
def test_layers_are_torchs_and_no_row_depends_on_the_others(rows):
    layers = nn.Sequential(nn.LayerNorm(7), nn.Linear(7, 37), nn.GELU(), nn.Linear(37, 3, bias=False))
    for weight in layers.parameters():
        weight.normal_()
    x = torch.randn(9, 7)
    torch.testing.assert_close(Layers(layers)(x[:rows]), layers(x[:rows]), atol=1e-4, rtol=1e-5)
    assert torch.equal(Layers(layers)(x[:rows]), Layers(layers)(x)[:rows])


@pytest.mark.parametrize("size", [1, 2, (2, 3)])
def test_tiles_times_a_matrix_are_a_convolution(size):
    conv, x = nn.Conv2d(3, 5, size, size), torch.randn(1, 3, 7, 8)
    torch.testing.assert_close(TileProduct(conv)(x), conv(x))


@pytest.mark.parametrize("name", ["keys", "filled", "patches"])
def test_a_damaged_snapshot_is_not_read_beyond_its_end(name):
    tracker = OnlineTracker(load("tiny"), group_size=2)
    tracker.add_queries([[30.0, 30.0]])
    tracker.step(VIDEO[0])
    snapshot = tracker.snapshot()
    memory = snapshot["groups"][0]["state"]["memory"]
    memory[name] = [x[..., :5] for x in memory[name]] if name == "patches" else memory[name][..., :5]
    tracker.restore(snapshot)
    with pytest.raises(ValueError, match="shapes"):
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


def test_an_interrupt_does_not_wait_for_groups_that_have_not_begun():
    cancelled = Event()
    with pytest.raises(KeyboardInterrupt), divided_threads(1, 1, 1) as submit:
        submit(cancelled.wait, 10)
        waiting = submit(print)
        waiting.add_done_callback(lambda _: cancelled.set())
        raise KeyboardInterrupt
    assert waiting.cancelled()


def test_a_net_in_the_wrapper_of_torch_compile_is_tracked_with_and_left_whole():
    net = load("tiny")
    found = track(torch.compile(net, backend="eager"), VIDEO[:2], Grid(2))
    assert torch.equal(found.tracks, track(net, VIDEO[:2], Grid(2)).tracks)


def test_graphs_get_the_users_options_and_their_limit_in_any_thread():
    net, seen = load("tiny"), []

    def backend(graph, _, options):
        seen.append((options, torch._dynamo.config.recompile_limit))
        return graph

    net.compile(backend=backend, options={"mine": 1})
    with divided_threads(1, 1, 1) as submit:
        submit(OnlineTracker(net).encode, VIDEO[0]).result()
    assert seen == [({"mine": 1}, MAX_GRAPHS)]


@pytest.mark.parametrize("options", [{"backend": "eager"}, pytest.param({}, marks=pytest.mark.slow)])
def test_compiled_it_gives_the_same_tracks_and_is_compiled_once(options):
    net = load("tiny")
    expected = track(net, VIDEO, Grid(3))
    net.compile(frozen=True, **options)
    track(net, VIDEO[:3], Grid(3))
    with torch.compiler.set_stance("fail_on_recompile"):
        torch.testing.assert_close(track(net, VIDEO, Grid(3)).tracks, expected.tracks, atol=0.1, rtol=0)
