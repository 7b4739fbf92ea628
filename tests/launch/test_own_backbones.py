"""A researcher's backbone trains rightly, or is refused before the run with what to change."""

import os
import subprocess
import sys
from pathlib import Path

import preflight
import pytest
import torch
from own_backbones import (
    AlwaysNoisy,
    Counting,
    GatedNeighbour,
    InterpolatedPyramid,
    MergingAdapter,
    Plain,
    Published,
    declare,
)
from small_net import SMALL_MODEL
from torch import nn

from retracker import train
from retracker.checkpoint import build_net, load
from retracker.checkpoint.building import is_stock
from retracker.configuration import compose_config, config_dir, to_dict
from retracker.launch import DATE
from retracker.launch.backbone_check import check_backbone, check_own_backbone, warn_of_new_batch_norms
from retracker.launch.memory import Mixture
from retracker.models.backbones.backbone import check_interface
from retracker.models.backbones.cnn import CnnBody, CnnFpn

SHORT_RUN = [
    *("+experiment=tracking", "+debug=fast", "finish=false", "trainer.limit_val_batches=0", *SMALL_MODEL),
    *("trainer.accelerator=cpu", "data.train.synthetic.num_frames=3", "data.train.synthetic.size=64"),
]
ONE_VALIDATION = ["total_steps=1", "trainer.limit_val_batches=1", "data.val.num_frames=2", "data.val.size=64"]
FAULTS = {
    "subclass of": nn.Identity,
    "a number for each level": lambda: Plain(offsets=(4.0,)),
    "coarse to fine": lambda: Plain(strides=(4, 8)),
    "lazy layers": lambda: Plain(nn.LazyConv2d(8, 1)),
    "states the channels": lambda: Plain(channels=(16, 16)),
    "stride 16 has 56 cells": lambda: Plain(strides=(16, 4)),
    r"centred near \[4.0, 2.0\]": lambda: Plain(offsets=(0.5, 0.5)),
    r"states the offsets \[4.0, 1.0\]": lambda: CnnFpn(CnnBody("resnet34", [8, 2], [4, 1]), [8, 8]),
    "return self.pyramid": lambda: Plain(pyramid=lambda maps, _: maps),
    "own_backbones.py.*any number and size": lambda: Plain(nn.LayerNorm([8, 16, 16])),
    "only if self.training": AlwaysNoisy,
    "track_running_stats=True": lambda: Plain(nn.BatchNorm2d(8, track_running_stats=False)),
    "see the future": lambda: Plain(GatedNeighbour()),
    "changes between.seen": lambda: Plain(Counting()),
    "merge_weights=False": lambda: Plain(MergingAdapter()),
    "name no device": lambda: Plain(lambda x: x * torch.ones(8, 1, 1).cuda()),
    "backward pass": lambda: Plain(lambda x: x.sigmoid().add_(1)),
    "in bfloat16": lambda: Plain(lambda x: torch.from_numpy(x.detach().numpy())),
}


@pytest.fixture(autouse=True)
def no_charts(monkeypatch):
    """They take longer than the training."""
    monkeypatch.setattr("retracker.training.summary.CHARTS", ())


@pytest.fixture
def overrides_for(tmp_path, monkeypatch):
    def install(name):
        overrides = declare(tmp_path / "site", name)
        monkeypatch.syspath_prepend(tmp_path / "site")
        monkeypatch.setenv(DATE, "today")
        return [*SHORT_RUN, *overrides, f"paths.output_dir={tmp_path / 'run'}"]

    return install


@pytest.fixture
def published(overrides_for):
    return overrides_for("Published")


@pytest.fixture
def net(published):
    return build_net(to_dict(compose_config("train", published).model))


@pytest.mark.parametrize("advice", FAULTS)
def test_a_fault_is_refused_with_what_to_change(advice):
    torch.manual_seed(0)
    with pytest.raises(ValueError, match=advice):
        check_backbone(check_interface(FAULTS[advice]()), mixed=True)


@pytest.mark.parametrize("name", ["resnet34", "regnety_002", "mobilenetv3_small_050"])
def test_other_networks_of_timm_pass(name):
    torch.manual_seed(0)
    check_backbone(CnnFpn(CnnBody(name, [16, 4], [0.5, 0.5]), [16, 16], standardise=True), mixed=False)


def test_the_shift_of_the_usual_feature_pyramid_is_only_a_warning(caplog):
    check_backbone(InterpolatedPyramid(), mixed=False)
    assert "F.interpolate's shift" in caplog.text


def test_a_layer_that_would_not_be_saved_is_refused(overrides_for):
    with pytest.raises(ValueError, match="nn.ModuleList"):
        check_own_backbone(compose_config("train", overrides_for("Unregistered")))


def test_a_constructor_that_names_a_gpu_is_refused_with_its_line(overrides_for):
    with pytest.raises(ValueError, match="own_backbones.py.*name no device"):
        check_own_backbone(compose_config("train", overrides_for("TiedToGpu")))


def test_new_batch_norms_are_named_before_a_run(overrides_for, caplog):
    check_own_backbone(compose_config("train", overrides_for("NewBatchNorm")))
    assert "GroupNorm: between" in caplog.text


@pytest.mark.parametrize("pretrained", [True, False])
def test_the_batch_norms_of_a_released_network_are_new_only_without_its_weights(pretrained, caplog):
    warn_of_new_batch_norms(CnnFpn(CnnBody("resnet18", [4, 2], [0.5, 0.5]), [8, 8]), pretrained=pretrained)
    assert ("GroupNorm" in caplog.text) != pretrained


def test_statistics_that_a_constructor_has_loaded_get_no_warning(caplog):
    norm = nn.BatchNorm2d(8)
    norm.running_var.fill_(0.3)
    warn_of_new_batch_norms(Plain(norm), pretrained=False)
    assert not caplog.text


def test_unused_parameters_are_named(caplog):
    check_backbone(Published(), mixed=False)
    assert "head.bias, head.weight" in caplog.text


@pytest.mark.parametrize("command", [train.main, preflight.main])
def test_a_faulty_backbone_stops_a_command_with_one_line(command, overrides_for, capsys):
    assert command(overrides_for("AlwaysNoisy")) == 2
    assert capsys.readouterr().err.startswith("error: backbone AlwaysNoisy: in eval mode")


@pytest.mark.parametrize("name", sorted(path.stem for path in config_dir().glob("backbone/*.yaml")))
def test_our_own_backbones_need_no_trial(name):
    assert is_stock(to_dict(compose_config("train", [f"backbone@model.backbone={name}"]).model))


def test_a_new_net_has_dropout_but_frozen_statistics(net):
    assert [layer.training for layer in net.backbone.between] == [False, False, True]


def test_an_overridden_train_cannot_unfreeze_statistics(net):
    assert [layer.training for layer in net.eval().train().backbone.between] == [False, False, True]


def test_what_an_overridden_train_freezes_is_frozen_from_the_start(net):
    assert not net.backbone.fine.bias.requires_grad


def test_what_a_constructor_puts_into_eval_mode_stays_in_it(net):
    assert not net.backbone.head.training


def test_what_a_backbone_caches_in_one_validation_is_cleared_for_the_next(overrides_for):
    trainer = train.train(compose_config("train", [*overrides_for("CachingInEval"), *ONE_VALIDATION]))
    assert trainer.lightning_module.net.backbone.table is None


def test_a_validation_leaves_each_layer_in_its_mode(published):
    trainer = train.train(compose_config("train", [*published, *ONE_VALIDATION]))
    backbone = trainer.lightning_module.net.backbone
    assert [layer.training for layer in (*backbone.between, backbone.head)] == [False, False, True, False]


def test_the_cost_of_a_backbone_that_reads_its_tensors_is_counted(published):
    [cost] = Mixture(compose_config("train", published)).costs
    assert cost.encode.backward.flops > 0


def test_a_resumed_run_repeats_its_dropout(published, tmp_path):
    train.main([*published, f"paths.output_dir={tmp_path / 'unbroken'}"])
    train.main([*published, "trainer.max_steps=2"])
    train.main([*published, "resume=auto"])
    resumed, unbroken = (load(tmp_path / run / "checkpoints/last.ckpt") for run in ("run", "unbroken"))
    torch.testing.assert_close(resumed.state_dict(), unbroken.state_dict(), rtol=0, atol=0)


@pytest.mark.slow
def test_two_processes_train_a_backbone_with_unused_parameters(published, tmp_path):
    paths = os.pathsep.join([str(tmp_path / "site"), str(Path(__file__).parents[1])])
    options = ["trainer.devices=2", "trainer.strategy=ddp", "recompute.encode=2", "global_batch=4"]
    command = [sys.executable, "-m", "retracker.train", *published, *options]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": paths, "OMP_NUM_THREADS": "1"}, check=True)
