"""Weights carry their tracking settings, and files of every format version open."""

import json

import pytest
import torch
from safetensors import safe_open
from safetensors.torch import save_file

from retracker.checkpoint import (
    FORMAT_VERSION,
    build_net,
    load,
    packaged,
    read_weights,
    same_net,
    save_safetensors,
)
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.settings import config_to_train, with_settings
from retracker.configuration import compose_config, to_dict
from retracker.stages.config import SETTINGS, TrackingConfig, flatten

PACKAGED_BY_VERSION = {1: "tiny-v1", 2: "tiny-v2", 3: "tiny-v3", 4: "tiny-fast", 5: "tiny-v4"}


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


def model_of(*overrides):
    return to_dict(compose_config("train", overrides).model)


def test_a_file_states_every_setting_exactly_once(tiny, tmp_path):
    save_safetensors(tiny, tiny.config, tmp_path / "net.safetensors")
    config, _ = read_weights(tmp_path / "net.safetensors")
    names = [name for name, _ in flatten(config["tracking"])]
    names += ["visibility.threshold"] * ("visible_threshold" in config)
    assert sorted(names) == sorted(name for name in SETTINGS if not name.startswith(("dino.", "returns.")))


def test_changed_settings_come_back(tiny, tmp_path):
    changes = {"cuts.enabled": False, "visibility.threshold": 0.3}
    save_safetensors(tiny, with_settings(tiny.config, changes), tmp_path / "net.safetensors")
    assert load(tmp_path / "net.safetensors").tracking == tiny.tracking.override(changes)


def test_a_stored_setting_cannot_hide_a_later_change_of_the_threshold(tiny):
    stored = with_settings(tiny.config, {"visibility.threshold": 0.3})
    assert with_settings(stored | {"visible_threshold": 0.5})["visible_threshold"] == 0.5


@pytest.mark.parametrize("name", PACKAGED_BY_VERSION.values())
@pytest.mark.parametrize("suffix", [".safetensors", ".ckpt"])
def test_files_of_versions_1_to_5_open_with_the_default_settings(name, suffix, tmp_path):
    _, tensors = read_weights(name)
    with safe_open(packaged()[name], framework="pt") as file:
        config = json.loads(file.metadata()["config"])
    assert "tracking" not in config
    source = name
    if suffix == ".ckpt":
        source = tmp_path / "old.ckpt"
        torch.save({"net_config": config, "state_dict": {f"net.{k}": x for k, x in tensors.items()}}, source)
    stated = {
        "visibility.threshold": config["visible_threshold"],
        "patches.follow": config.get("follow_patches", False),
        "motion.enabled": config.get("motion_layers", False),
    }
    net = load(source)
    assert net.tracking == TrackingConfig().override(stated) and net.fast_cpu == config.get("int8", False)


def test_a_later_format_is_refused_by_its_version(tiny, tmp_path):
    save_safetensors(tiny, tiny.config, tmp_path / "net.safetensors")
    with safe_open(tmp_path / "net.safetensors", framework="pt") as file:
        metadata = file.metadata()
    assert json.loads(metadata["format_version"]) == FORMAT_VERSION == 16
    save_file({}, tmp_path / "later.safetensors", metadata | {"format_version": "17"})
    with pytest.raises(ValueError, match="version 17, and this ReTracker reads 1 to 16"):
        load(tmp_path / "later.safetensors")


@pytest.mark.parametrize(
    ("change", "is_same"),
    [
        ({"tracking": {"cuts": {"enabled": False}}}, True),
        ({"visible_threshold": 0.5, "confidence_shift": 1.0}, True),
        ({"fast_cpu": False}, True),
        ({"tracking": {"redetection": {"enabled": False}}}, False),  # it runs in training
        ({"detach_after": 4}, False),
    ],
)
def test_only_what_changes_training_makes_another_net(tiny, change, is_same):
    changed = with_settings(
        tiny.config | change | {"tracking": tiny.config["tracking"]}, change.get("tracking")
    )
    assert same_net(changed, tiny.config) == same_net(tiny.config, changed) == is_same


@pytest.mark.parametrize("model", ["tiny", "tiny_packaged"])
def test_a_training_inherits_the_settings_that_it_does_not_state(tiny, model):
    stored = with_settings(tiny.config, {"cuts.flash_frames": 7, "patches.rounds": 5})
    tracking = config_to_train(model_of(f"model={model}", "+model.tracking.patches.rounds=2"), stored)[
        "tracking"
    ]
    assert tracking["cuts"]["flash_frames"] == 7
    assert tracking["patches"]["rounds"] == 2


def test_fine_tuning_keeps_the_calibration_of_its_weights_unless_it_states_another(tiny):
    stored = tiny.config | {"visible_threshold": 0.3, "confidence_scale": 0.5}
    config = config_to_train(model_of("+experiment=fine_tune", "model.confidence_scale=2.0"), stored)
    assert [str(difference) for difference in differences(config, stored)] == [
        "confidence_scale (2.0 instead of 0.5)"
    ]


def test_the_packaged_model_takes_no_switch_from_a_checkpoint(tiny):
    pruned = tiny.config | {
        "backbone": tiny.config["backbone"] | {"channels": [64, 32, 8], "stem_channels": 8}
    }
    assert differences(config_to_train(model_of("model=tiny_packaged"), pruned), tiny.config) == []


def test_an_older_command_line_can_switch_the_cpu_backend_off(tiny):
    for key in ("int8", "fast_cpu"):
        assert config_to_train(model_of(f"+model.{key}=false"), tiny.config)["fast_cpu"] is False


def test_weights_of_version_7_follow_no_dots(tiny, tmp_path):
    config, tensors = read_weights("tiny")
    del config["tracking"]["dots"], config["tracking"]["spots"]["far_enough"]
    metadata = {"format": "retracker", "format_version": "7", "config": json.dumps(config)}
    save_file(tensors, tmp_path / "older.safetensors", metadata)
    assert load(tmp_path / "older.safetensors").tracking == tiny.tracking.override({"dots.enabled": False})


def test_weights_of_version_10_neither_crop_patches_nor_hold_spots(tiny, tmp_path):
    config, tensors = read_weights("tiny")
    del config["tracking"]["patches"]["crop_at_border"], config["tracking"]["spots"]["held_ncc"]
    metadata = {"format": "retracker", "format_version": "10", "config": json.dumps(config)}
    save_file(tensors, tmp_path / "older.safetensors", metadata)
    expected = tiny.tracking.override({"patches.crop_at_border": False, "spots.held_ncc": None})
    assert load(tmp_path / "older.safetensors").tracking == expected


def test_weights_of_version_9_forget_occluders(tmp_path):
    config, tensors = read_weights("tiny")
    del config["tracking"]["motion"]["forget_occluders"]
    metadata = {"format": "retracker", "format_version": "9", "config": json.dumps(config)}
    save_file(tensors, tmp_path / "older.safetensors", metadata)
    assert load(tmp_path / "older.safetensors").tracking.motion.forget_occluders


def test_weights_of_version_8_have_no_lookout(tmp_path):
    config, tensors = read_weights("tiny")
    del config["lookout"], config["tracking"]["spots"]["departure_odds"]
    tensors = {name: x for name, x in tensors.items() if not name.startswith("lookout.")}
    metadata = {"format": "retracker", "format_version": "8", "config": json.dumps(config)}
    save_file(tensors, tmp_path / "older.safetensors", metadata)
    assert load(tmp_path / "older.safetensors").lookout is None


def test_weights_of_version_11_are_saved_again_with_the_present_paths_of_their_classes(tiny, tmp_path):
    earlier, _ = read_weights("dino-v1")
    config = tiny.config | {
        key: earlier[key] for key in ("_target_", "choice", "verifier", "steerer", "lookout")
    }
    assert config["verifier"]["_target_"] == "retracker.models.verifier.Verifier"
    save_safetensors(tiny, config, tmp_path / "net.safetensors")
    saved = load(tmp_path / "net.safetensors")
    parts = [saved.config, *(saved.config[name] for name in ("choice", "verifier", "steerer", "lookout"))]
    assert [part["_target_"].removeprefix("retracker.") for part in parts] == [
        "stages.tracker.ReTracker",
        "models.network.Choice",
        "stages.verifier.net.Verifier",
        "stages.turning.steerer.Steerer",
        "stages.lookout.net.Lookout",
    ]
    torch.testing.assert_close(saved.state_dict(), tiny.state_dict(), atol=0, rtol=0)


@pytest.mark.parametrize(
    "target", ["stages.dots.settings.DotConfig", "stages.config.flatten", "stages.config.TrackingConfig"]
)
def test_of_stages_a_file_can_name_only_nets(tiny, target):
    with pytest.raises(ValueError, match="there is no class"):
        build_net(tiny.config | {"verifier": {"_target_": f"retracker.{target}"}})


@pytest.mark.parametrize("name", ["small", "base"])
def test_weights_without_a_feature_scale_go_on_training_with_the_features_that_they_learnt_on(name):
    model = model_of(f"model={name}")
    old = model | {"coarse": {key: x for key, x in model["coarse"].items() if key != "feature_scale"}}
    assert config_to_train(model, old) == config_to_train(old, {})


def test_weights_keep_their_feature_scale_under_any_model():
    stored = config_to_train(model_of("+model.coarse.feature_scale=8.0"), {})
    assert config_to_train(model_of(), stored)["coarse"]["feature_scale"] == 8.0
