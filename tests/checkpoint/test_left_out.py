"""Files of weights that leave out an unchanged DINOv2."""

import pytest
import timm
import torch
from safetensors.torch import load_file, save_file
from small_net import SMALL_MODEL

from retracker.__main__ import main
from retracker.checkpoint import load, save_safetensors
from retracker.configuration import compose_config
from retracker.train import build_module
from retracker.training.weight_files import convert

MODEL = ["model=small", *SMALL_MODEL]
RELEASED = "vit_small_patch14_dinov2.safetensors"


@pytest.fixture
def net(tmp_path, monkeypatch):
    """A tracker with a DINOv2 of one block, which the cache holds as the released one."""

    def create(name, original=timm.create_model, **options):
        return original(name, **options | ({"depth": 1} if name.startswith("vit") else {}))

    monkeypatch.setattr(timm, "create_model", create)
    monkeypatch.setenv("RETRACKER_CACHE", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    module = build_module(compose_config("train", [*MODEL, "pretrained=none"]), fresh=True)
    save_file(module.net.backbone.dino.vit.state_dict(), RELEASED)
    save_safetensors(module.net, module.net_config, "whole.safetensors")
    assert not main(["weights", "convert", "whole.safetensors", "lean.safetensors", "--without-dinov2"])
    return module.net


@pytest.fixture
def other_release(net):
    save_file({name: x + 0.01 for name, x in net.backbone.dino.vit.state_dict().items()}, RELEASED)


def test_the_file_holds_everything_but_dinov2(net):
    assert load_file("lean.safetensors").keys() == {name for name in net.state_dict() if ".vit." not in name}


def test_it_loads_as_the_whole_net(net):
    torch.testing.assert_close(load("lean.safetensors").state_dict(), net.state_dict(), rtol=0, atol=0)


def test_a_training_starts_from_it_with_the_dinov2_that_pretrained_names(net, tmp_path):
    (tmp_path / RELEASED).rename("moved.safetensors")
    cfg = compose_config("train", [*MODEL, "ckpt=lean.safetensors", "pretrained=moved.safetensors"])
    torch.testing.assert_close(build_module(cfg, fresh=True).net.state_dict(), net.state_dict())


@pytest.mark.usefixtures("other_release")
def test_another_dinov2_is_refused():
    with pytest.raises(ValueError, match="not the DINOv2 that these weights were trained with"):
        load("lean.safetensors")


@pytest.mark.usefixtures("other_release")
def test_a_changed_dinov2_is_not_left_out(tmp_path):
    with pytest.raises(ValueError, match="cannot be left out"):
        convert("whole.safetensors", tmp_path / "new.safetensors", half=False, without_dinov2=True)


def test_weights_without_dinov2_are_refused(tmp_path):
    with pytest.raises(ValueError, match="no DINOv2 to leave out"):
        convert("tiny", tmp_path / "new.safetensors", half=False, without_dinov2=True)
