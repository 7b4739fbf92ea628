"""The tracking settings that weights carry: how they are stored, and how a training inherits them."""

from collections.abc import Mapping

from retracker.checkpoint.building import UNCALIBRATED, fitted, is_tracker
from retracker.checkpoint.migrations import (
    with_feature_scale_of,
    with_layers_of,
    with_pyramid_of,
)
from retracker.checkpoint.registers import with_variant_of_stored
from retracker.stages.config import (
    Overrides,
    TrackingConfig,
    flatten,
)
from retracker.targets import with_current_targets

THRESHOLD = "visibility.threshold"  # which is the network's ``visible_threshold``
# Older weights have these off only because they came first. A run switches them on, as its verifier needs.
LACKED_BY_OLDER_WEIGHTS = ("patches.follow", "motion.enabled")


def with_settings(config: Mapping, changes: Overrides = None) -> dict:
    """A tracker's configuration as files store it, with some settings changed; others as they are.

    Its section ``tracking`` is complete, so that later defaults cannot change these weights. Only the
    threshold of visibility is stored beside it, as ``visible_threshold``.

        save_safetensors(net, with_settings(net.config, {"cuts.enabled": False}), "mine.safetensors")
    """
    if not is_tracker(config):
        return dict(config)
    current: dict = with_current_targets(config)
    settings = dict(flatten(config.get("tracking")))
    settings |= flatten(changes.to_dict() if isinstance(changes, TrackingConfig) else changes)
    complete = TrackingConfig().override(settings).to_stored()
    threshold = complete["visibility"].pop("threshold")
    if THRESHOLD in settings:
        current["visible_threshold"] = threshold
    return current | {"tracking": complete}


def with_preset(model: Mapping, preset: Mapping) -> dict:
    """The configuration of a new network, completed by a preset of ``configs/tracking``."""
    if not is_tracker(model):
        return dict(model)
    layers = {part: switches | model[part] for part, switches in preset["layers"].items()}
    settings = dict(flatten(preset["settings"])) | dict(flatten(model.get("tracking")))
    return dict(model) | layers | {"tracking": settings}


def with_preset_settings(config: Mapping, preset: Mapping, model: Mapping) -> dict:
    """A trained network's configuration with the settings of a preset, where its own are the defaults.

    What the run's ``model`` states goes before both.
    """
    defaults = dict(flatten(TrackingConfig().to_dict()))
    own = {name: x for name, x in flatten(with_settings(config)["tracking"]) if x != defaults[name]}
    own |= dict.fromkeys(LACKED_BY_OLDER_WEIGHTS, True)
    stated = dict(flatten(model.get("tracking")))
    return with_settings(config, dict(flatten(preset["settings"])) | own | stated)


def with_fitted_parts_of(model: Mapping, stored: Mapping) -> dict:
    """A configuration without the fitted parts or cues that the weights lack: training makes none."""
    parts = ("steerer", "spotter", "lookout", "gate")
    lacking = [part for part in parts if model.get(part) and not stored.get(part)]
    if model.get("gate") and model["backbone"].get("dino") and not stored.get("backbone", {}).get("dino"):
        lacking.append("gate")  # it has never seen DINOv2's cosines
    model = dict(model) | dict.fromkeys(lacking)
    if model.get("verifier") and stored.get("verifier") and "cues" not in stored["verifier"]:
        model["verifier"] = {key: value for key, value in model["verifier"].items() if key != "cues"}
    return model


def config_to_train(model: Mapping, stored: Mapping) -> dict:
    """The configuration of a net that starts or resumes from weights with the configuration ``stored``.

    What ``model`` states counts. The weights supply the tracking settings that it does not mention, and the
    calibration where it says null. They also decide what their backbone computes, and its scale.
    ``stored`` is empty if there are no such weights.
    """
    if not is_tracker(model):
        return dict(model)
    stored = with_settings(stored)
    model = with_pyramid_of(with_variant_of_stored(model, stored), stored)
    model = with_feature_scale_of(model, stored)
    model = with_fitted_parts_of(model, stored)
    calibration = {key: stored.get(key) for key in UNCALIBRATED if key in model and model[key] is None}
    config = fitted(dict(model) | calibration | {"tracking": stored.get("tracking")})
    return with_settings(with_layers_of(config, stored), model.get("tracking"))
