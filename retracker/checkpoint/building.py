"""Build a net from its configuration. It can name our models, the nets of stages, and declared parts."""

import importlib
import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import MappingProxyType
from typing import Any

import torch
from torch import nn

from retracker.checkpoint.packages import load_declared, parts_in
from retracker.checkpoint.pretrained import enumerate_names, load_external_weights
from retracker.models.backbones.backbone import Backbone, check_interface
from retracker.models.backbones.cnn import STOCK_CNNS
from retracker.models.backbones.dino_layouts import HUB_IDS
from retracker.stages.visibility.settings import VisibilityConfig
from retracker.targets import current_target

MODELS = "retracker.models."  # a checkpoint may name anything that is defined there,
STAGES = "retracker.stages."  # and the classes of nets there
BACKBONES = f"{MODELS}backbones."
STOCK_BACKBONES = tuple(f"{BACKBONES}{module}." for module in ("cnn", "dino", "dino_join", "xfeat"))
STOCK_NETWORKS = (*STOCK_CNNS, *HUB_IDS, "vit_small_patch16_dinov3")  # by timm's names
# What is fitted to weights after training, and its value until then.
UNCALIBRATED = MappingProxyType(
    {"visible_threshold": VisibilityConfig().threshold, "confidence_scale": 1.0, "confidence_shift": 0.0}
)


def build_net(config: Mapping, pretrained: str = "auto", cache_dir: Path | None = None) -> nn.Module:
    """Build a net from a nested mapping in which ``_target_`` names what builds it.

    Nested mappings with a ``_target_`` are built first, lists item by item; all else is passed on.
    What the configuration leaves open is ``fitted`` first. Parts that checkpoints do not hold get their
    released weights from ``pretrained``, as in ``load_backbone_weights``.
    Raises ValueError for a foreign target and for keys that the target does not take or lacks.
    """
    net = _build(fitted(config), "config")
    if not isinstance(net, nn.Module):
        raise ValueError(f"config: expected a _target_ that builds a net, got a {type(net).__name__}")
    load_external_weights(net, pretrained, cache_dir)
    return net


def build_outline(config: Mapping) -> nn.Module:
    """Build a net for its names and shapes alone, without using up random numbers.

    Stock parts get tensors without data. Other people's code may read its tensors, so it gets real ones.
    """
    with _outlining(config):
        return build_net(config, pretrained="none")


def build_backbone(config: Mapping) -> Backbone:
    """Build the outline of a backbone. Raises ValueError unless it describes its levels."""
    with _outlining(config):
        return check_interface(_build(config, "config.backbone"))


def is_stock(config: Mapping) -> bool:
    """Whether a configuration names only classes and networks that ReTracker offers, and its tests cover."""
    for part in parts_in(config):
        target = current_target(str(part["_target_"]))
        homes = STOCK_BACKBONES if target.startswith(BACKBONES) else (MODELS, STAGES)
        if not target.startswith(homes) or part.get("model_name") not in (None, *STOCK_NETWORKS):
            return False
    return True


def is_tracker(config: Mapping) -> bool:
    """Whether a configuration is that of a tracker, not of a booster or of a single part."""
    return all(isinstance(config.get(part), Mapping) for part in ("backbone", "coarse", "refiner"))


def fitted(config: Mapping) -> dict:
    """A tracker's configuration, completed with the numbers that it leaves open; others as they are.

    ``channels`` that are null become those of the level that is matched, one number of iterations becomes
    one for each level, and a calibration that is null becomes ``UNCALIBRATED``.
    """
    config = dict(config)
    if not is_tracker(config):
        return config
    config |= {key: value for key, value in UNCALIBRATED.items() if config.get(key, value) is None}
    iterations = config["refiner"].get("iterations")
    if config["coarse"].get("channels", 0) is not None and not isinstance(iterations, int):
        return config
    channels = build_backbone(config["backbone"]).channels
    level = config["coarse"].get("level")
    level = level if level in range(len(channels)) else 0  # the net refuses a wrong one
    for part in ("coarse", "descriptor"):
        config[part] = _with_channels(config.get(part), channels[level])
    if isinstance(iterations, int):
        config["refiner"] = dict(config["refiner"]) | {"iterations": [iterations] * len(channels)}
    return config


def find_target(target: object, where: str) -> Callable[..., object]:
    """The class or function that a ``_target_`` names; raises ValueError unless it is ours or declared."""
    path = current_target(str(target))
    if not path.startswith((MODELS, STAGES)):
        return load_declared(str(target), where)
    module_name, _, name = path.rpartition(".")
    try:
        factory = getattr(importlib.import_module(module_name), name, None)
    except ModuleNotFoundError as error:
        raise ValueError(f"{where}: there is no {target!r} (no module {error.name!r})") from error
    # Names that one of our modules merely imports (torch, os) are foreign, too.
    is_net = isinstance(factory, type) and issubclass(factory, nn.Module)
    homes = (MODELS, STAGES) if is_net else (MODELS,)
    if not callable(factory) or not getattr(factory, "__module__", "").startswith(homes):
        raise ValueError(f"{where}: there is no class {name!r} in {module_name}")
    return factory


@contextmanager
def _outlining(config: Mapping) -> Iterator[None]:
    with torch.random.fork_rng(devices=[]), torch.device("meta" if is_stock(config) else "cpu"):
        yield


def _with_channels(value: object, channels: int) -> object:
    """Nested mappings with ``channels`` filled in wherever it is null."""
    if not isinstance(value, Mapping):
        return value
    unset = [key for key in ("channels", "out_channels") if value.get(key, channels) is None]
    stated = {key: _with_channels(part, channels) for key, part in value.items()}
    return stated | dict.fromkeys(unset, channels)


def _build(value: Any, where: str) -> Any:
    if isinstance(value, (list, tuple)):
        return [_build(part, f"{where}[{index}]") for index, part in enumerate(value)]
    if not isinstance(value, Mapping):
        return value
    foreign = [key for key in value if str(key).startswith("_") and key != "_target_"]
    if foreign:
        raise ValueError(f"{where}: {enumerate_names(foreign)} not supported here, only _target_")
    parts = {key: _build(part, f"{where}.{key}") for key, part in value.items() if key != "_target_"}
    if "_target_" not in value:
        return parts
    target = value["_target_"]
    factory = find_target(target, where)
    signature = inspect.signature(factory).parameters.values()
    accepted = {p.name: p for p in signature if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)}
    required = {name for name, parameter in accepted.items() if parameter.default is inspect.Parameter.empty}
    if unknown := parts.keys() - accepted.keys():
        known = ", ".join(accepted)
        raise ValueError(f"{where}: {target} takes no {enumerate_names(unknown)}; it takes {known}")
    if missing := required - parts.keys():
        raise ValueError(f"{where}: {target} needs {enumerate_names(missing)}")
    return factory(**parts)
