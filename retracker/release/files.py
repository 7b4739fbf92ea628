"""Reading, copying and converting the weights that the steps of a release work on."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytorch_lightning as pl

from retracker.checkpoint import FORMAT_VERSION, PREFIX, build_net, load, save_safetensors, write_atomically
from retracker.checkpoint.settings import with_settings
from retracker.devices import net_device
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker


def load_tracker(source: str | Path) -> ReTracker:
    """The tracker of a file or a packaged name; raises ValueError if it holds another kind of net."""
    return check_tracker(load(source), str(source))


def reconfigured(net: ReTracker, changes: Mapping) -> ReTracker:
    """A copy of a net with other values for some keys of its configuration, and the same tensors."""
    config = with_settings(net.config) | dict(changes)
    copy = check_tracker(build_net(config)).eval().to(net_device(net))
    copy.load_state_dict(net.state_dict())
    copy.config = config
    return copy


def with_part(net: ReTracker, name: str, part: Mapping | None) -> ReTracker:
    """A copy of a tracker with a new, untrained part of this configuration; with None, without the part."""
    config = with_settings(net.config) | {name: part}
    copy = check_tracker(build_net(config)).eval().to(net_device(net))
    kept = {key: tensor for key, tensor in net.state_dict().items() if not key.startswith(f"{name}.")}
    copy.load_state_dict(copy.state_dict() | kept)
    copy.config = config
    return copy


def convert(source: str | Path, target: Path, *, half: bool) -> None:
    """Write ``target`` in the format of its suffix. Raises ValueError for another suffix, or a bad source."""
    if target.suffix not in (".safetensors", ".ckpt"):
        raise ValueError(f"{target}: expected a name that ends in .safetensors or .ckpt")
    if half and target.suffix == ".ckpt":
        raise ValueError("--half goes with .safetensors: a training goes on in float32")
    net: Any = load(source)  # a tracker or a booster
    if target.suffix == ".safetensors":
        save_safetensors(net, net.config, target, half=half)
        return
    # What a training run would have written of this net, without optimiser and progress.
    checkpoint = {
        "state_dict": {f"{PREFIX}{name}": tensor for name, tensor in net.state_dict().items()},
        "net_config": with_settings(net.config),
        "format_version": FORMAT_VERSION,
        "pytorch-lightning_version": pl.__version__,
    }
    write_atomically(checkpoint, target)
