"""Refuse the settings that cannot take effect, because the weights that a run starts from decide them."""

import logging
from collections.abc import Collection, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

from omegaconf import DictConfig

from retracker.checkpoint import fitted, read_torch
from retracker.checkpoint.building import is_tracker
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.pretrained import external_parts
from retracker.checkpoint.settings import with_preset_settings
from retracker.configuration import to_dict
from retracker.overrides import OF_THE_NETWORK, dotted, is_within
from retracker.training.fine_tuning import not_skipped
from retracker.training.identity import check_own_run
from retracker.training.module import NetModule
from retracker.training.optimiser_state import can_continue
from retracker.training.resume import BEGIN_ANEW
from retracker.training.run_record import changes
from retracker.training.summary import read_record

log = logging.getLogger(__name__)
# Keys that only the first start of a run reads, and the value with which each asks for nothing.
OF_THE_START: Mapping[str, object] = MappingProxyType(
    {"ckpt": None, "ckpt_skip": [], "pretrained": "auto", "tracking.layers": {}}
)
DUSTBIN = "model.coarse.dustbin_start"  # the first value of a parameter
OPTIMISATION = "module.optimisation"


def check_start(cfg: DictConfig, module: NetModule, resume: str | None, stated: Collection[str]) -> None:
    """Raise ValueError for a setting that would have no effect. ``stated``: the keys of the command line."""
    if resume is not None:
        check_own_run(cfg, Path(resume), stated)
        check_resumed(to_dict(cfg), module, Path(resume), stated)
    elif cfg.ckpt is not None:
        check_network(to_dict(cfg), module.net_config, stated, str(cfg.ckpt))


def check_resumed(config: Mapping, module: NetModule, path: Path, stated: Collection[str]) -> None:
    """Compare a configuration with the checkpoint, and with the record of its run if that lies beside it."""
    checkpoint: Any = read_torch(path, mmap=True)
    if not can_continue(module.optimisation, module.net, checkpoint):
        raise ValueError(
            f"{OPTIMISATION}.optimizer: {path} holds the moments of another kind of optimiser; choose that "
            f"one again, or {BEGIN_ANEW}"
        )
    record = read_record(path.absolute().parent.parent)
    if record is None:
        log.info("resume: all weights come from %s, whatever ckpt, ckpt_skip and pretrained say", path)
        check_network(config, module.net_config, (), str(path))
        return

    values = dict(dotted(config))
    for key, nothing in OF_THE_START.items():
        if key == "pretrained" and external_parts(module.net):  # every start loads those
            continue
        earlier = earlier_values(record, key)
        is_stated = any(is_within(each, key) for each in stated)
        if is_stated and earlier and values.get(key, nothing) not in (nothing, *earlier):
            raise ValueError(
                f"{key}={values[key]}: has no effect on the run of {path}, which began with {earlier[0]}; "
                "leave it out to resume that run, or begin another in a new paths.output_dir"
            )
    changed = changes(record["config"], config)
    check_network(config, module.net_config, changed.keys() & set(stated), str(path))
    log_changes(changed, stated, path)


def log_changes(changed: Mapping[str, list], stated: Collection[str], path: Path) -> None:
    for key, (before, after) in changed.items():
        if key in OF_THE_START:
            log.info("resume: the trained weights come from %s, whatever %s says", path, key)
        elif is_within(key, OPTIMISATION) or (key in stated and key != "resume"):
            log.info("resume: %s changes from %s to %s", key, before, after)


def earlier_values(record: Mapping, key: str) -> list[object]:
    """The values that a key has had in the starts of a run, in their order."""
    changed = [start["changed"].get("config", {}) for start in record["starts"]]
    latest = [value for name, value in dotted(record["config"]) if name == key]
    return [each[key][0] for each in changed if key in each] + latest


def check_network(config: Mapping, net_config: Mapping, stated: Collection[str], source: str) -> None:
    """Raise ValueError for a stated key that the weights overrule; log those that come from yaml files."""
    if not is_tracker(net_config):
        return
    check_preset(config, net_config, stated, source)
    overruled = overruled_keys(config, net_config)
    for key in overruled.keys() & set(stated):
        raise ValueError(f"{key}: the weights of {source} decide it ({overruled[key]}); leave it out")
    if DUSTBIN in stated and not_skipped(["coarse.dustbin_bias"], config["ckpt_skip"]):
        raise ValueError(
            f"{DUSTBIN}: {source} holds a learnt value; leave it out, or begin a new run with "
            "ckpt_skip=[coarse.dustbin_bias]"
        )
    if overruled:
        decided = ", ".join(f"{key}={value}" for key, value in overruled.items())
        log.info("the weights of %s decide %s", source, decided)


def check_parts_alone(cfg: DictConfig, net_config: Mapping, stated: Collection[str]) -> None:
    """Raise ValueError for a stated key of the network, which a run that only fits parts takes from ckpt."""
    config = to_dict(cfg)
    check_preset(config, net_config, stated, str(cfg.ckpt))
    fitted_to = with_preset_settings(net_config, config["tracking"], config["model"])
    ignored = overruled_keys(config, fitted_to).keys() - {"model.image_size"}  # the size of the clips
    for key in stated:
        if key in ignored or any(is_within(key.rpartition("@")[2], each) for each in OF_THE_NETWORK):
            raise ValueError(
                f"{key}: has no effect, because this run leaves the network of {cfg.ckpt} as it is; "
                "each part has its settings under part.NAME, which --cfg job shows"
            )


def overruled_keys(config: Mapping, net_config: Mapping) -> dict[str, object]:
    """The keys of ``model`` that have another value in the network, with that value."""
    model = dict(dotted(config["model"]))
    return {
        f"model.{difference.key}": difference.stored
        for difference in differences(fitted(config["model"]), net_config)
        if model.get(difference.key) is not None and not isinstance(difference.value, Mapping)
    }


def check_preset(config: Mapping, net_config: Mapping, stated: Collection[str], source: str) -> None:
    """Raise ValueError for a stated value of the preset ``tracking``, if the weights have their own."""
    values = dict(dotted(config))
    for section, home in (("tracking.layers.", "model."), ("tracking.settings.", "model.tracking.")):
        for key in (key for key in stated if key.startswith(section)):
            tracker = with_preset_settings(net_config, config["tracking"], config["model"])
            stronger = key.replace(section, home)
            if dict(dotted(tracker, "model.")).get(stronger, values[key]) != values[key]:
                raise ValueError(f"{key}: {source} has its own value; ++{stronger}=VALUE overrides that")
