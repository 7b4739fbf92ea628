"""What checkpoints of older format versions need. Nowhere else is a switch guessed from a checkpoint.

``model=tiny ckpt=tiny`` names two different networks, and has always meant the checkpoint's layers with the
configuration's other values. ``model=tiny_packaged`` states every switch, and gets nothing from here.
"""

from collections.abc import Mapping

from retracker.checkpoint.building import is_tracker
from retracker.earlier_keys import EARLIER_SWITCHES, with_switches
from retracker.targets import current_target, with_current_targets

# Switches that files of format versions 2 to 5 added, by the part that has them.
OPTIONAL_LAYERS = (
    ("backbone", "lateral"),
    ("backbone", "separate_fine"),
    ("backbone", "patch_stem"),
    ("refiner", "peaks"),
    ("choice", "redetect"),
    ("coarse", "pooled_context"),
)
# What model=small and model=base state since version 7.
WITH_STANDARDISE = (
    ("backbone", "standardise"),
    ("coarse", "dustbin_start"),
    ("refiner", "peaks"),
    ("refiner", "centred"),
)
DEFAULT_ITERATIONS = 2  # of configs/model/tiny.yaml: other numbers are the user's, and stay


def migrated_weights(config: Mapping) -> dict:
    """The configuration in a file of weights, with today's keys. A switch that it lacks was off."""
    if not is_tracker(config):
        return dict(config)
    return with_switches(config, {key: bool(config.get(key)) for key in EARLIER_SWITCHES})


def states_every_switch(config: Mapping) -> bool:
    """Whether a configuration leaves nothing to guess."""
    return "fast_cpu" in config and all(layer in config.get(part, {}) for part, layer in OPTIONAL_LAYERS)


def with_layers_of(config: Mapping, stored: Mapping) -> dict:
    """A configuration with the optional layers of a ``stored`` one, unless it mentions them itself."""
    if states_every_switch(config):
        return dict(config)
    config = dict(with_current_targets(config))
    backend = {"fast_cpu": True} if stored.get("fast_cpu") else {}
    for part, layer in OPTIONAL_LAYERS:
        stated_part = config.get(part, {})
        stored_part = stored.get(part, {})
        if not stored_part.get(layer) or stated_part.get("_target_") != stored_part.get("_target_"):
            continue
        config[part] = {layer: True, **stated_part}
        if layer == "separate_fine":  # such a backbone may have been pruned
            config[part]["channels"] = stored_part["channels"]
        if layer == "patch_stem":  # distilled
            config[part]["stem_channels"] = stored_part["stem_channels"]
        if layer == "pooled_context" and layer not in stated_part:  # distilled
            config[part]["pool"] = stored_part["pool"]
            if set(config["refiner"]["iterations"]) == {DEFAULT_ITERATIONS}:
                config["refiner"] = config["refiner"] | {"iterations": stored["refiner"]["iterations"]}
    return backend | config


def with_pyramid_of(config: Mapping, stored: Mapping) -> dict:
    """A configuration for weights whose pyramid was trained without ``standardise``, as before version 7.

    Their layers mean nothing with it, so it is taken out even though the configuration states it.
    """
    config = dict(config)
    backbone = config["backbone"]
    stored_backbone = stored.get("backbone", {})
    if not backbone.get("standardise") or stored_backbone.get("standardise") or not stored_backbone:
        return config
    if current_target(stored_backbone["_target_"]) != current_target(backbone["_target_"]):
        return config
    for part, key in WITH_STANDARDISE:
        config[part] = {name: value for name, value in config[part].items() if name != key}
        if key in stored[part]:
            config[part][key] = stored[part][key]
    return config


def with_feature_scale_of(config: Mapping, stored: Mapping) -> dict:
    """A configuration with the ``coarse.feature_scale`` of trained weights: none, before version 13."""
    if "coarse" not in stored:
        return dict(config)
    coarse = {key: value for key, value in config["coarse"].items() if key != "feature_scale"}
    if "feature_scale" in stored["coarse"]:
        coarse["feature_scale"] = stored["coarse"]["feature_scale"]
    return {**config, "coarse": coarse}


def monitored_the_same(state: Mapping, monitor: str) -> bool:
    """Whether the best value in the ``state`` of a checkpoint callback is of the metric ``monitor``.

    Before version 6 the state does not name its metric, which cannot have been one of the pipeline.
    """
    if "monitor" in state:
        return state["monitor"] == monitor
    return not monitor.startswith("val/pipeline_")
