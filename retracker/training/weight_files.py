"""Reading, copying and converting the weights of a tracker."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytorch_lightning as pl
from torch import Tensor, nn

from retracker.checkpoint import (
    FORMAT_VERSION,
    PREFIX,
    build_net,
    load,
    read_weights,
    save_safetensors,
    write_atomically,
)
from retracker.checkpoint.packages import packages_of
from retracker.checkpoint.pretrained import external_parts
from retracker.checkpoint.settings import with_settings
from retracker.devices import net_device
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker


def load_tracker(source: str | Path) -> ReTracker:
    """The tracker of a file or a packaged name; raises ValueError if it holds another kind of net."""
    return check_tracker(load(source), str(source))


def reconfigured(net: ReTracker, changes: Mapping) -> ReTracker:
    """A copy of a net with other values for some keys of its configuration, and the same tensors."""
    return rebuilt(net, with_settings(net.config) | dict(changes), net.state_dict())


def with_part(net: ReTracker, name: str, part: Mapping | None) -> ReTracker:
    """A copy of a tracker with a new, untrained part of this configuration; with None, without the part."""
    kept = {key: tensor for key, tensor in net.state_dict().items() if not key.startswith(f"{name}.")}
    return rebuilt(net, with_settings(net.config) | {name: part}, kept)


def with_part_of(net: ReTracker, name: str, source: str) -> ReTracker:
    """A copy of a tracker with a part of other weights. Raises ValueError if those lack it."""
    config, tensors = read_weights(source)
    if not config.get(name):
        raise ValueError(f"{source}: has no {name} to take")
    part = {key: tensor for key, tensor in tensors.items() if key.startswith(f"{name}.")}
    return rebuilt(net, with_settings(net.config | {name: config[name]}), net.state_dict() | part)


def rebuilt(net: nn.Module, config: dict, tensors: Mapping[str, Tensor]) -> ReTracker:
    """The tracker of a configuration with these tensors, on the device of ``net``; other tensors are new.

    It reads no file: what checkpoints do not hold, such as a frozen DINOv2, is taken from ``net``.
    """
    copy = check_tracker(build_net(config, pretrained="none"))
    for part, original in zip(external_parts(copy), external_parts(net), strict=True):
        part.module.load_state_dict(original.module.state_dict())
    copy.load_state_dict(copy.state_dict() | dict(tensors))
    copy.config = config
    return copy.eval().to(net_device(net))


def convert(source: str | Path, target: Path, *, half: bool, without_dinov2: bool = False) -> None:
    """Write ``target`` in the format of its suffix. Raises ValueError for another suffix, or a bad source."""
    if target.suffix not in (".safetensors", ".ckpt"):
        raise ValueError(f"{target}: expected a name that ends in .safetensors or .ckpt")
    if half and target.suffix == ".ckpt":
        raise ValueError("--half goes with .safetensors: a training goes on in float32")
    if without_dinov2 and target.suffix == ".ckpt":
        raise ValueError("--without-dinov2 goes with .safetensors")
    net: Any = load(source)  # a tracker or a booster
    if target.suffix == ".safetensors":
        save_safetensors(net, net.config, target, half=half, without_dinov2=without_dinov2)
        return
    # What a training run would have written of this net, without optimiser and progress.
    checkpoint = {
        "state_dict": {f"{PREFIX}{name}": tensor for name, tensor in net.state_dict().items()},
        "net_config": with_settings(net.config),
        "packages": packages_of(net.config),
        "format_version": FORMAT_VERSION,
        "pytorch-lightning_version": pl.__version__,
    }
    write_atomically(checkpoint, target)
