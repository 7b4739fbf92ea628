"""FeatureBooster: released shapes and weights, masks, how it starts, and its place in the tracker."""

from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F

from retracker.checkpoint import build_net, fitted
from retracker.configuration import compose_config, to_dict
from retracker.models.descriptor import boost, build_booster, init_identity
from retracker.types import FeatureLevel, FeaturePyramid, LocalFeatures, stack

COUNTS = {
    "ORB+Boost-B": 2_612_832,
    "SIFT+Boost-F": 672_736,
    "SIFT+Boost-B": 689_248,
    "SuperPoint+Boost-F": 5_116_992,
    "SuperPoint+Boost-B": 5_116_992,
    "ALIKE+Boost-F": 1_335_104,
    "ALIKE+Boost-B": 1_351_616,
}


def booster(preset="SIFT+Boost-F", geometry=True, cross=True, attention="aft", dropout=0.0):
    torch.manual_seed(4)
    return build_booster(preset, geometry, cross, attention, dropout).eval()


def features(count, seed=3, width=128, geometry=2, size=(120, 200)):
    """Those of one image."""
    generator = torch.Generator().manual_seed(seed)
    return LocalFeatures(
        xy=torch.rand(count, 2, generator=generator) * torch.tensor(size).flip(0),
        geometry=torch.rand(count, geometry, generator=generator) * 3,
        descriptors=F.normalize(torch.randn(count, width, generator=generator), dim=-1),
        present=torch.ones(count, dtype=torch.bool),
        size=torch.tensor(size),
    )


@pytest.mark.parametrize(("name", "count"), COUNTS.items())
def test_each_preset_has_the_released_number_of_parameters_and_its_own_descriptors(name, count):
    net = booster(name.lower())
    assert sum(p.numel() for p in net.parameters()) == count
    found = boost(net, features(5, width=net.denc.channels, geometry=net.kenc.keypoint_size - 2))
    if net.binary:
        assert name.endswith("B") and found.shape == (5, 256) and found.abs().max() < 1
    else:
        torch.testing.assert_close(found.norm(dim=-1), torch.ones(5))


def papers_data_flow(state, descriptors, keypoints):
    """SIFT+Boost-F from the tensors alone, one image, as section 3 of the paper says."""

    def linear(name, x):
        return x @ state[f"{name}.weight"].T + state[f"{name}.bias"]

    def mlp(name, x, layers):
        for index in range(0, 2 * layers, 2):
            x = linear(f"{name}.{index}", x.clamp(min=0) if index else x)
        return x

    def norm(name, x):
        return F.layer_norm(x, x.shape[1:], state[f"{name}.weight"], state[f"{name}.bias"], eps=1e-6)

    x = descriptors + mlp("denc.encoder", descriptors, 3) + mlp("kenc.encoder", keypoints, 5)
    x = norm("layer_norm", x)
    for block in (f"attn_proj.layers.{index}" for index in range(4)):
        attention = f"{block}.attn"
        weights = linear(f"{attention}.key", x).exp()
        summary = (weights / weights.sum(0) * linear(f"{attention}.value", x)).sum(0)
        gated = summary / (1 + (-linear(f"{attention}.query", x)).exp())
        x = norm(f"{attention}.layer_norm", x + linear(f"{attention}.proj", gated))
        x = norm(f"{block}.ffn.layer_norm", x + mlp(f"{block}.ffn.mlp", x, 2))
    return F.normalize(linear("final_proj", x))


def test_boosting_is_the_papers_data_flow_with_the_released_names():
    net, found = booster().double(), features(7)
    found = found.map(lambda x: x.double() if x.is_floating_point() else x)
    normalised = (found.xy - torch.tensor([100.0, 60.0])) / (0.7 * 200)
    keypoints = torch.cat([normalised, found.geometry], 1)
    expected = papers_data_flow(net.state_dict(), found.descriptors, keypoints)
    # 1e-6: the soft-max over points is taken in single precision
    torch.testing.assert_close(boost(net, found), expected, atol=1e-6, rtol=1e-6)


@pytest.mark.parametrize("attention", ["aft", "mha"])
def test_images_boosted_together_and_in_any_order_are_as_one_by_one(attention):
    net = booster(attention=attention)
    several = [features(5, seed=1), features(9, seed=2, size=(300, 150)), features(0, seed=3)]
    zeros = several[1].map(torch.zeros_like)
    together = boost(net, stack([x.map(lambda a, b: torch.cat([a, b[len(a) :]]), zeros) for x in several]))
    assert together.isfinite().all()
    for one, of_batch in zip(several, together, strict=True):
        order = torch.randperm(len(one.xy), generator=torch.Generator().manual_seed(0))
        shuffled = replace(one, **{name: x[order] for name, x in vars(one).items() if name != "size"})
        torch.testing.assert_close(of_batch[order], boost(net, shuffled), atol=1e-5, rtol=1e-5)


@pytest.mark.parametrize("key", ["descriptors", "xy", "geometry"])
def test_what_is_not_finite_is_refused_unless_it_is_padding(key):
    found, broken = features(4), features(4)
    getattr(broken, key)[2, 0] = torch.nan
    with pytest.raises(ValueError, match=f"{key} of 1 of 4 keypoints are not finite"):
        boost(booster(), broken)
    there = torch.tensor([True, True, False, True])
    for net in (booster(), booster(attention="mha")):
        sound, other = (boost(net, replace(x, present=there)) for x in (found, broken))
        torch.testing.assert_close(other, sound)


def test_features_of_another_detector_are_refused():
    with pytest.raises(ValueError, match="descriptors of 128 numbers, as this booster reads, got 256"):
        boost(booster(), features(3, width=256))
    with pytest.raises(ValueError, match="expected 2 numbers of geometry per keypoint, .* got 1"):
        boost(booster(), features(3, geometry=1))


@pytest.mark.parametrize(
    ("switch", "missing", "seen"),
    [
        ({}, (), (True, True)),
        ({"geometry": False}, ("kenc.",), (False, True)),
        ({"cross": False}, ("attn_proj.", "layer_norm."), (True, False)),
    ],
)
def test_what_is_ablated_is_left_out_and_not_seen(switch, missing, seen):
    """``seen``: whether a descriptor depends on its geometry, and on the other descriptors."""
    net, found = booster(**switch), features(5)
    names = {name for name in booster().state_dict() if not name.startswith(missing or "-")}
    assert set(net.state_dict()) == names
    changed = found.descriptors.clone()
    changed[0] += 1
    others = replace(found, geometry=found.geometry + 1), replace(found, descriptors=changed)
    assert tuple(not torch.allclose(boost(net, x)[1:], boost(net, found)[1:]) for x in others) == seen


@pytest.mark.parametrize("switches", [{}, {"attention": "mha"}, {"cross": False}, {"geometry": False}])
def test_initialised_as_identity_a_booster_returns_its_input_and_all_of_it_learns(switches):
    net = booster("ORB+Boost-B", **switches)
    init_identity(net)
    bits = torch.randint(2, (2, 9, 256)) * 2.0 - 1
    assert torch.equal(net(bits, torch.randn(2, 9, 4), None) >= 0, bits > 0)
    optimiser = torch.optim.SGD(net.parameters(), lr=0.1)
    for _ in range(2):  # the first step moves the layers that start at zero
        (net(torch.randn(1, 9, 256), torch.randn(1, 9, 4), None) * torch.randn(9, 256)).sum().backward()
        optimiser.step()
    assert [name for name, p in net.named_parameters() if not p.grad.any()] == []


def test_initialised_as_identity_float_descriptors_are_normalised_over_their_channels():
    net, descriptors = booster(), F.normalize(torch.rand(1, 7, 128), dim=-1)
    init_identity(net)
    expected = F.normalize(descriptors - descriptors.mean(-1, keepdim=True), dim=-1)
    # LayerNorm's epsilon is 1e-6; descriptors of unit length have a variance of about 2e-3.
    torch.testing.assert_close(net(descriptors, torch.randn(1, 7, 4), None), expected, atol=1e-3, rtol=0)


def test_the_grid_booster_starts_as_identity_and_ignores_padded_cells():
    cfg = compose_config("train", ["descriptor@model.descriptor=booster"])
    net = build_net(fitted(to_dict(cfg.model))["descriptor"])

    def boosted(cells, width):
        levels = (FeatureLevel(map=cells, stride=8.0, offset=4.0),)
        return net(FeaturePyramid(levels=levels, height=32, width=width)).levels[0].map[..., :3]

    cells = F.normalize(torch.randn(1, 64, 4, 4), dim=1)
    torch.testing.assert_close(boosted(cells, 32), cells[..., :3])
    torch.nn.init.normal_(net.booster.final_proj.weight)
    changed = torch.cat([cells[..., :3], cells[..., 3:].flip(1)], -1)
    torch.testing.assert_close(boosted(changed, 24), boosted(cells, 24))
    assert not torch.allclose(boosted(cells, 32), boosted(cells, 24))
