"""The keys of configurations that earlier releases have saved. Commands read them before torch is loaded."""

from collections.abc import Mapping
from copy import deepcopy

from retracker.targets import with_current_targets

# Keys of a tracker's configuration that have become tracking settings.
EARLIER_SWITCHES = {"follow_patches": ("patches", "follow"), "motion_layers": ("motion", "enabled")}
# Keys of a training that a saved configuration may lack, with the values that do what its release did.
LATER_KEYS = {
    "attention": "auto",
    "cache_tokens": False,
    "check_backbone": True,
    "ckpt_skip": [],
    "finish": False,
    "gpu_memory_gb": None,
    "target_batch": None,
    "tracking": {"layers": {}, "settings": {}, "borrowed": {}},
    "train_network": True,
    "train_only": [],
}


def migrated_run(config: Mapping) -> dict:
    """A whole configuration, which an earlier release may have saved, with today's classes and keys."""
    current: dict = with_current_targets(config)
    model = current.get("model")
    if isinstance(model, Mapping):  # every model had both switches on, as the defaults now have
        current["model"] = with_switches(
            model, {key: False for key in EARLIER_SWITCHES if model.get(key) is False}
        )
    if "total_steps" in current:  # of a training
        current |= {key: deepcopy(value) for key, value in LATER_KEYS.items() if key not in current}
    return current


def as_hashed(config: Mapping) -> dict:
    """A tracker's configuration as it counts for stored results, which would else all seem outdated."""
    hashed = deepcopy(dict(config))
    tracking = hashed.pop("tracking", None) or {}
    for key, (stage, setting) in EARLIER_SWITCHES.items():
        if setting in tracking.get(stage, {}):
            hashed[key] = tracking[stage].pop(setting)
    stated = {stage: settings for stage, settings in tracking.items() if settings}
    return hashed | ({"tracking": stated} if stated else {})


def with_switches(config: Mapping, switches: Mapping[str, bool]) -> dict:
    """Replace the earlier keys of a tracker. Its section ``tracking`` goes before ``switches``."""
    current = {key: value for key, value in config.items() if key not in (*EARLIER_SWITCHES, "int8")}
    if "int8" in config:  # of versions 4 and 5
        current["fast_cpu"] = config["int8"] or config.get("fast_cpu", False)
    for key, is_on in switches.items():
        stage, setting = EARLIER_SWITCHES[key]
        tracking = current.get("tracking") or {}
        current["tracking"] = {**tracking, stage: {setting: is_on, **tracking.get(stage, {})}}
    return current
