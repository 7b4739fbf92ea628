"""Released weights: where they are looked for, how they are fitted, and what a user is told."""

from functools import partial
from unittest.mock import Mock

import pytest
import safetensors.torch
import timm
import torch
from kornia.feature.xfeat import XFeatModel
from torch import nn

from retracker.checkpoint import pretrained
from retracker.checkpoint.pretrained import load_backbone_weights
from retracker.models.backbones.backbone import Backbone, WeightTarget
from retracker.models.backbones.cnn import CnnBody, CnnFpn
from retracker.models.backbones.dino import Dino, DinoBody
from retracker.models.backbones.xfeat import XFeat

VIT = "vit_small_patch14_reg4_dinov2"


@pytest.fixture
def xfeat():
    return XFeat(channels=[64, 16, 8], stem_channels=8, frozen=True)


def test_none_keeps_random_weights_and_a_file_is_read_without_the_heads_we_leave_out(tmp_path, xfeat):
    released, weight = XFeatModel(), xfeat.trunk.block4[0].layer[0].weight
    before = weight.clone()
    assert "random" in load_backbone_weights(xfeat, "none", None) and torch.equal(weight, before)
    torch.save({"state_dict": released.state_dict()}, tmp_path / "mine.pt")
    told = load_backbone_weights(xfeat, str(tmp_path / "mine.pt"), None)
    assert "xfeat" in told and "mine.pt" in told and torch.equal(weight, released.block4[0].layer[0].weight)
    safetensors.torch.save_file(released.state_dict(), tmp_path / "xfeat.safetensors")
    net = nn.ModuleDict({"backbone": xfeat})  # a net hands over its backbone
    assert "xfeat.safetensors" in load_backbone_weights(net, str(tmp_path), None)


def test_auto_without_package_takes_the_cache_and_else_warns(tmp_path, monkeypatch, xfeat):
    monkeypatch.setattr(pretrained.importlib.util, "find_spec", lambda _: None)
    with pytest.warns(UserWarning, match="xfeat: starting from random weights"):
        assert "random" in load_backbone_weights(xfeat, "auto", tmp_path)
    torch.save(XFeatModel().state_dict(), tmp_path / "xfeat.pt")
    assert str(tmp_path) in load_backbone_weights(xfeat, "auto", tmp_path)


def test_an_unreachable_hub_is_one_sentence_with_the_ways_out(tmp_path, monkeypatch):
    monkeypatch.setattr(pretrained, "hf_hub_download", Mock(side_effect=ConnectionError("no network")))
    net = CnnFpn(CnnBody("resnet18", [4], [0.5]), channels=[8])
    with pytest.raises(FileNotFoundError, match=r"no weights for resnet18: .*pretrained=none") as caught:
        load_backbone_weights(net, "auto", tmp_path)
    assert "\n" not in str(caught.value)


def test_a_classifier_of_the_same_name_fits_the_cut_network(tmp_path):
    whole = CnnBody("vgg11_bn", [8, 4, 2], [4.0, 2.0, 1.0])
    state = {k.replace("features_", "features."): v for k, v in whole.network.state_dict().items()}
    torch.save(state | {"head.fc.weight": torch.zeros(10, 512)}, tmp_path / "vgg11_bn.pth")
    net = CnnFpn(CnnBody("vgg11_bn", [4, 2], [2.0, 1.0]), channels=[8, 8])
    load_backbone_weights(net, str(tmp_path), None)
    assert torch.equal(net.body.network.features_0.weight, whole.network.features_0.weight)


def test_the_key_names_of_the_dinov2_repository_fit(tmp_path, monkeypatch):
    monkeypatch.setattr(timm, "create_model", partial(timm.create_model, depth=1))
    net = Dino(DinoBody(VIT, grid_scale=1, residual_channels=0))
    ours = {key: torch.randn_like(value) for key, value in net.body.vit.state_dict().items()}
    own_position = torch.randn(1, 1, 384)
    theirs = {key: value for key, value in ours.items() if key != "reg_token"}
    theirs |= {
        "register_tokens": ours["reg_token"],
        "cls_token": ours["cls_token"] - own_position,
        "pos_embed": torch.cat([own_position, ours["pos_embed"]], 1),
        "mask_token": torch.zeros(1, 384),
    }
    torch.save(theirs, tmp_path / f"{VIT}.pth")
    load_backbone_weights(net, "auto", tmp_path)
    torch.testing.assert_close(dict(net.body.vit.state_dict()), ours)


def test_two_parts_need_a_folder_with_both(tmp_path):
    parts = [WeightTarget(name=name, module=nn.Linear(2, n), convert=dict) for n, name in enumerate("ab", 2)]
    net = Mock(Backbone, weight_targets=lambda: parts)
    for part in parts:
        torch.save(part.module.state_dict(), tmp_path / f"{part.name}.pth")
    assert load_backbone_weights(net, str(tmp_path), None).count(".pth") == 2
    with pytest.raises(ValueError, match="2 parts"):
        load_backbone_weights(net, str(tmp_path / "a.pth"), None)
    (tmp_path / "b.pth").unlink()
    with pytest.raises(FileNotFoundError, match="expected b with one of"):
        load_backbone_weights(net, str(tmp_path), None)


def test_what_does_not_fit_is_refused_by_name(tmp_path, xfeat):
    torch.save(nn.Linear(2, 2).state_dict(), tmp_path / "other.pt")
    torch.save([1, 2], tmp_path / "list.pt")
    (tmp_path / "cut.pt").write_bytes(b"PK\x03\x04 truncated")
    for net, file, error, message in (
        (xfeat, "missing.pt", FileNotFoundError, "no such file"),
        (xfeat, "other.pt", ValueError, r"expected weights of xfeat: it lacks .*; it also has bias, weight"),
        (xfeat, "list.pt", ValueError, "expected a state dict"),
        (xfeat, "cut.pt", ValueError, "not a whole torch file"),
        (nn.Linear(2, 2), "other.pt", ValueError, "expected a backbone"),
    ):
        with pytest.raises(error, match=message):
            load_backbone_weights(net, str(tmp_path / file), None)
