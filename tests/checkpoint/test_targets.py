"""Stored checkpoints and configurations name classes by the paths of their own release."""

import pkgutil
import re

import pytest
from omegaconf import OmegaConf
from torch.nn import Identity

import retracker
from retracker.benchmarks.methods import load_method
from retracker.benchmarks.protocol import NamedMethod
from retracker.checkpoint import build_net, same_net
from retracker.configuration import compose_config, config_dir, to_dict, upgraded
from retracker.earlier_keys import LATER_KEYS
from retracker.finishing import fingerprint
from retracker.stages.tracker import ReTracker
from retracker.targets import MOVED_TARGETS, current_target, with_current_targets
from retracker.train import build_module, will_finish

OLD, NEW = "retracker.data.crop.Crop", "retracker.data.augment.Crop"


def test_every_row_leads_to_a_definition():
    for path in MOVED_TARGETS.values():
        found = pkgutil.resolve_name(f"retracker.{path}")
        assert f"{found.__module__}.{found.__name__}" == f"retracker.{path}"


def test_the_packaged_configurations_name_present_paths():
    texts = [path.read_text("utf-8") for path in config_dir().rglob("*.yaml")]
    named = {name for text in texts for name in re.findall(r"retracker\.([\w.]+)", text)}
    assert named and not named & MOVED_TARGETS.keys()


@pytest.mark.parametrize("target", [NEW, "data.crop.Crop", "mylab.data.crop.Crop"])
def test_other_targets_stay(target):
    assert current_target(target) == target


def test_targets_are_found_in_lists_and_other_values_stay():
    stored = {"steps": [{"_target_": OLD}], "name": OLD}
    assert with_current_targets(stored) == {"steps": [{"_target_": NEW}], "name": OLD}
    assert stored["steps"] == [{"_target_": OLD}]


def test_a_stored_network_builds_and_equals_the_one_with_present_paths():
    stored = retracker.load("tiny-v1").config
    assert stored["_target_"] == "retracker.models.tracker.ReTracker"
    assert type(build_net(stored)) is ReTracker
    assert same_net(with_current_targets(stored), stored)


def test_the_parts_of_a_run_keep_their_folder_though_lookout_and_gate_have_moved():
    cfg, net = OmegaConf.create({"model": {}, "data": {}}), Identity()
    stored = {
        "lookout": {"_target_": "retracker.legacy.lookout.net.Lookout"},
        "gate": {"_target_": "retracker.stages.redetection.gate.Gate"},
    }
    for net.config in (stored, with_current_targets(stored)):
        assert fingerprint(cfg, net) == "312188c3"


def test_a_saved_configuration_keeps_its_interpolations():
    cfg = upgraded(OmegaConf.create({"size": 1, "crop": {"_target_": OLD, "size": "${size}"}}))
    cfg.size = 2
    assert cfg.crop == {"_target_": NEW, "size": 2}


def test_a_saved_training_gets_the_keys_that_its_release_lacked():
    saved = to_dict(compose_config("train", ["pretrained=none"]))
    for key in LATER_KEYS:
        del saved[key]
    saved["model"] |= {"follow_patches": False, "motion_layers": True, "int8": True}
    cfg = upgraded(OmegaConf.create(saved))
    net = build_module(cfg, fresh=True).net
    assert (net.tracking.patches.follow, net.tracking.motion.enabled, net.fast_cpu) == (False, True, True)
    assert not will_finish(cfg, net) and not net.choice.redetect


def test_the_recorded_command_of_a_run_composes():
    cfg = compose_config("train", ["+callbacks.trace._target_=retracker.training.trace.StreamTrace"])
    assert cfg.callbacks.trace._target_ == "retracker.training.callbacks.StreamTrace"


def test_a_stored_tracker_of_a_benchmark_builds():
    stored = OmegaConf.load(config_dir() / "tracker/stay.yaml")
    stored._target_ = "retracker.benchmarks.protocol.Contestant"
    assert isinstance(load_method(stored), NamedMethod)
