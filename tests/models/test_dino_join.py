"""model=dino: it starts as the packaged weights, learns beside DINOv2, and is saved without DINOv2."""

from copy import deepcopy

import pytest
import timm
import torch
from safetensors.torch import load_file, save_file

from retracker.checkpoint import build_net, load, read_weights, save_safetensors
from retracker.checkpoint.settings import config_to_train
from retracker.configuration import compose_config, to_dict
from retracker.release.files import reconfigured
from retracker.training.fine_tuning import start_from

VIT = "vit_small_patch14_dinov2"


@pytest.fixture(autouse=True)
def released(tmp_path, monkeypatch):
    """The weights of a transformer with one block, in the cache."""

    def create(name, original=timm.create_model, **options):
        return original(name, **options, depth=1)

    monkeypatch.setattr(timm, "create_model", create)
    monkeypatch.setenv("RETRACKER_CACHE", str(tmp_path))
    torch.manual_seed(0)
    state = timm.create_model(VIT).state_dict()
    save_file(state, tmp_path / f"{VIT}.safetensors")
    return state


@pytest.fixture
def dino():
    model = to_dict(compose_config("train", ["+experiment=fine_tune", "model=dino"]).model)
    config = config_to_train(model, read_weights("tiny")[0])
    net = build_net(config)
    start_from(net, model, "tiny", skip=[])
    net.config = config
    return net.eval()


@pytest.fixture
def trained(dino):
    torch.nn.init.normal_(dino.backbone.dino.to_map.weight, std=0.1)
    return dino


@torch.no_grad()
def test_it_starts_as_exactly_the_network_tiny(dino, batch):
    found, expected = (net(batch.video[:, :3], batch.queries) for net in (dino, load("tiny")))
    assert torch.equal(found.tracks, expected.tracks) and torch.equal(found.confidence, expected.confidence)


def test_the_connection_learns_and_the_transformer_does_not(trained, sample):
    coarse = trained.train().backbone(sample.video[:1] / 255).levels[0].map
    (coarse * torch.randn_like(coarse)).sum().backward()
    learning = {
        name for name, x in trained.backbone.dino.named_parameters() if x.grad is not None and x.grad.any()
    }
    assert learning == {f"{x}.{y}" for x in ("from_tokens", "from_map", "to_map") for y in ("weight", "bias")}


@torch.no_grad()
def test_its_file_lacks_the_transformer_and_loads_as_the_same_net(trained, sample, tmp_path):
    save_safetensors(trained, trained.config, tmp_path / "net.safetensors")
    assert not any(".vit." in key for key in load_file(tmp_path / "net.safetensors"))
    images = sample.video[:1, :, :50] / 255
    expected = trained.backbone(images).levels[0].map
    assert not torch.allclose(expected, load("tiny").backbone(images).levels[0].map, atol=1e-3)
    for net in (load(tmp_path / "net.safetensors"), reconfigured(trained, {}), deepcopy(trained)):
        assert torch.equal(net.backbone(images).levels[0].map, expected)


def test_pretrained_names_the_transformers_weights(dino, released, tmp_path):
    other = {key: value + 1 for key, value in released.items()}
    save_file(other, tmp_path / "mine.safetensors")
    net = build_net(dino.config, pretrained=str(tmp_path / "mine.safetensors"))
    torch.testing.assert_close(dict(net.backbone.dino.body.vit.state_dict()), other)
