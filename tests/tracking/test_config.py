"""Thresholds can be overridden by name, mistakes are refused, and every stage listens to its settings."""

import re
from pathlib import Path

import numpy as np
import pytest

import retracker
from retracker import TrackingConfig, load
from retracker.checkpoint import build_net
from retracker.checkpoint.settings import with_settings
from retracker.configuration import compose_config, to_dict
from retracker.stages.config import SETTINGS
from retracker.tracking.online import warn_once

DEFAULT = TrackingConfig()


def test_dotted_names_and_nested_mappings_mean_the_same():
    dotted = DEFAULT.override({"motion.tolerance": 2})
    assert dotted.motion.tolerance == 2
    assert dotted == DEFAULT.override({"motion": {"tolerance": 2}})


def test_stored_values_give_the_configuration_back():
    changed = DEFAULT.override({"cuts.enabled": False, "visibility.report_threshold": 0.5})
    assert DEFAULT.override(changed.to_dict()) == changed


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"verifer.enabled": False}, "no such setting; did you mean verifier.enabled?"),
        ({"verifier": False}, "no such setting; did you mean verifier.enabled?"),
        ({"verifier.enabled": "no"}, "expected true or false, got 'no'"),
        ({"patches.min_ncc": 2}, "expected a number from -1 to 1, got 2"),
        ({"patches.min_ncc": float("nan")}, "got nan"),
        ({"patches.rounds": 2.5}, "expected a whole number"),
        ({"motion.reach": 0}, "expected a number of 0.01 or more"),
        ({"motion.reach": None}, "got None"),
        ("verifier.enabled=false", "expected settings by name"),
    ],
)
def test_a_mistake_is_named(changes, message):
    with pytest.raises(ValueError, match=re.escape(message)):
        DEFAULT.override(changes)


@pytest.mark.parametrize("name", SETTINGS)
def test_every_setting_has_a_reader(name):
    package = Path(retracker.__file__).parent
    files = [path for room in ("stages", "tracking", "models") for path in (package / room).rglob("*.py")]
    code = "".join(path.read_text() for path in files if path.name not in ("config.py", "settings.py"))
    assert re.search(rf"\.{name.split('.')[1]}\b", code)


def test_the_threshold_of_a_network_is_its_setting():
    net = load("tiny")
    net.visible_threshold = 0.3
    assert net.tracking.visibility.threshold == 0.3


def test_a_threshold_from_numpy_can_be_stored():
    net = load("tiny")
    net.visible_threshold = np.float32(0.5)
    assert DEFAULT.override(net.tracking.to_dict()).visibility.threshold == 0.5


def test_training_takes_settings_without_a_plus():
    config = compose_config("train", ["model.tracking.redetection.prior_cells=5"])
    assert build_net(to_dict(config.model)).choice.redetection.prior_cells == 5


def test_stored_settings_leave_the_threshold_of_the_network_its_say():
    config = with_settings(load("tiny-v1").config) | {"visible_threshold": 0.7}
    assert build_net(config).tracking.visibility.threshold == 0.7


def test_switching_off_what_other_stages_need_is_said_once(caplog):
    warn_once.cache_clear()
    for _ in range(2):
        retracker.OnlineTracker(load("tiny"), config={"motion.enabled": False, "verifier.enabled": False})
    assert caplog.messages == ["these stages need one that is switched off, and do nothing: spots"]
