"""On a GPU no tensor is left on the CPU: found without one, by tensors that only pretend to be there.

Backward passes need a real device. Left out is what runs on the CPU alone: rendering, augmentations, metrics
in NumPy.
"""

from contextlib import contextmanager
from dataclasses import replace

import pytest
import torch
from hydra.utils import instantiate
from torch import nn
from torch._subclasses import FakeTensorMode
from torch.utils._python_dispatch import TorchDispatchMode

from retracker import OnlineTracker, load
from retracker.checkpoint import build_net
from retracker.configuration import compose_config, to_dict
from retracker.cpu.accelerate import tracking_kernels
from retracker.data.datasets.synthetic import Synthetic
from retracker.losses.booster import BoosterLoss, boosted_distance
from retracker.losses.tracking import anchor_grid
from retracker.metrics.matching import mutual_accuracy
from retracker.metrics.tracks import pck_scores
from retracker.models.descriptor import booster_inputs, build_booster
from retracker.stages import pipeline
from retracker.stages.frame import Births
from retracker.stages.motion.flow import grid_flow
from retracker.stages.state import GroupState
from retracker.stages.verifier.net import Evidence, Verifier
from retracker.types import Estimate, FeaturePair, LocalFeatures, Noise, stack

aten = torch.ops.aten
GPU = {"cuda"}


class Reads(TorchDispatchMode):
    """What code reads off the device, which holds no numbers: always ``value``. Selections take all."""

    def __init__(self, value):
        super().__init__()
        self.value = value

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        if function is aten._local_scalar_dense.default:
            dtype = args[0].dtype
            return (bool if dtype == torch.bool else float if dtype.is_floating_point else int)(self.value)
        if function is aten.nonzero.default:
            return args[0].new_zeros(args[0].numel(), args[0].ndim, dtype=torch.long)
        return function(*args, **(kwargs or {}))


@contextmanager
def gpu(read):
    with FakeTensorMode(), Reads(read):
        yield


def moved(x):
    return torch.empty_strided(x.shape, x.stride(), dtype=x.dtype, device="cuda")


def moved_net(net):
    """As ``net.to("cuda")``: what is neither parameter nor buffer stays where it is."""
    for module in net.modules():
        for name, x in module._parameters.items():
            if x is not None:
                module._parameters[name] = nn.Parameter(moved(x), requires_grad=x.requires_grad)
        module._buffers |= {name: moved(x) for name, x in module._buffers.items() if x is not None}
    return net


def devices(*tensors):
    return {x.device.type for x in tensors}


@pytest.mark.parametrize(
    ("read", "overrides"),
    [
        (False, ["model.refiner.dense=true", "descriptor@model.descriptor=booster"]),
        (True, ["backbone@model.backbone=resnet18_fpn", "model.coarse.backend=linear"]),
        (True, ["backbone@model.backbone=dinov2_small", "model.coarse.position=sine"]),
    ],
)
def test_tracking_its_loss_and_its_scores(read, overrides):
    config = compose_config("train", overrides)
    loss = instantiate(config.module.loss, _convert_="all")
    truth = stack([Synthetic(1, "easy", num_frames=2, num_points=4, size=32, seed=0, dense_flow=True)[0]])
    noise = Noise(choice=torch.rand(1, 2, 4), jitter=torch.rand(1, 2, 4, 2), drop=torch.rand(1, 2, 4))
    with torch.device("meta"):
        net = build_net(to_dict(config.model))
    with gpu(read):
        net, truth, noise = moved_net(net), truth.map(moved), noise.map(moved)
        found = net(truth.video, truth.queries, anchor_grid(truth, 4), noise, truth.visible)
        total, terms = loss(found, truth, 0)
        assert devices(*found.tensors(), total, *terms.values(), *pck_scores(found, truth).values()) == GPU


@pytest.mark.parametrize("read", [False, True])  # both branches, where they depend on a number
@pytest.mark.parametrize("preset", ["SIFT+Boost-F", "ORB+Boost-B"])
def test_boosting_its_loss_and_its_scores(preset, read):
    loss = BoosterLoss(near=3, far=15, bins=10, boost_weight=10)
    net = build_booster(preset, keypoint_encoder=True, cross_boosting=True, attention="aft", dropout=0.0)
    xy, known = torch.zeros(2, 5, 2), torch.ones(2, 5, dtype=torch.bool)
    descriptors, size = torch.zeros(2, 5, net.denc.channels), torch.ones(2, 2, dtype=torch.long)
    features = LocalFeatures(xy=xy, geometry=xy, descriptors=descriptors, present=known, size=size)
    ways = {"moved0": xy, "known0": known, "moved1": xy, "known1": known}
    pair = FeaturePair(features0=features, features1=features, name=("a", "b"), **ways)
    with gpu(read):
        net, pair = moved_net(net), pair.map(moved)
        boosted = net(*booster_inputs(pair.features0))
        total, _ = loss(boosted, boosted, pair, binary=net.binary)
        distance = boosted_distance(boosted, boosted, binary=net.binary)
        assert devices(total, mutual_accuracy(distance, pair, 3)) == GPU


def test_verifier():
    net, xy = Verifier(8), torch.zeros(1, 3, 2)
    with gpu(read=True):
        net, xy = moved_net(net), moved(xy)
        score = xy.sum(-1)
        found = Estimate(xy=xy, certainty=score, occlusion=score)
        places = dict.fromkeys(("aligned", "previous", "velocity", "layer_xy", "layer_motion", "extent"), xy)
        evidence = Evidence(
            coarse=found, refined=found, fits=score > 0, ncc=score, layer_votes=score, **places
        )
        assert devices(*net(evidence)) == GPU


def test_the_whole_pipeline():
    net = load("tiny")
    tracker = OnlineTracker(net, image_size=32)
    frame = tracker.encode(torch.zeros(3, 32, 32, dtype=torch.uint8))
    flow = grid_flow(frame.flow_image, frame.flow_image)
    births = Births(xy=torch.zeros(2, 2), born=torch.ones(2, dtype=torch.bool), any_born=True)
    with gpu(read=True), torch.no_grad(), tracking_kernels():
        net, births = moved_net(net), births.map(moved)
        frame = replace(
            frame,
            features=net.encode(moved(torch.empty(1, 3, 32, 32, dtype=torch.uint8))),
            grey_levels=[tuple(map(moved, level)) for level in frame.grey_levels],
            flow=flow.map(moved),
            colours=moved(frame.colours),
            previous_colours=moved(frame.colours),
        )
        state = GroupState()
        for _ in range(2):
            tracks, state = pipeline.step(net, frame, state, births, net.tracking)
        assert state.verifier is not None
        assert devices(*tracks.tensors(), *state.tensors()) == GPU
