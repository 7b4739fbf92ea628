"""Finds all datasets of a training that cannot be used, and says how to get them or to do without them."""

import shlex
from collections.abc import Callable, Mapping
from pathlib import PurePath
from types import MappingProxyType
from typing import Any

from hydra.errors import InstantiationException
from hydra.utils import get_object, instantiate
from omegaconf import DictConfig, ListConfig, OmegaConf

from retracker.data.download.catalogue import read_catalogue

VAL = "data.val"
# What each makes clips of. These are names, so that --help need not wait for torch.
SAMPLERS = MappingProxyType(
    {"data.window": "retracker.data.recordings.Recordings", "data.pairing": "retracker.data.recordings.Pairs"}
)


def sources_of(cfg: DictConfig) -> dict[str, DictConfig]:
    """The configuration of each dataset by its key, such as data.train.kubric or data.val."""
    return {f"data.train.{name}": source for name, source in cfg.data.train.items()} | {VAL: cfg.data.val}


def idle_samplers(cfg: DictConfig) -> list[str]:
    """Those of data.window and data.pairing for which no dataset of a training has recordings or pairs."""
    try:
        classes = [get_object(source._target_) for source in cfg.data.train.values()]
    except AttributeError, ImportError:  # building the data names that mistake
        return []
    if not all(isinstance(each, type) for each in classes):  # a function may return any kind
        return []
    kinds = {key: get_object(name) for key, name in SAMPLERS.items()}
    return [key for key, kind in kinds.items() if not any(issubclass(each, kind) for each in classes)]


def unusable_sources(cfg: DictConfig, read: Callable[[str, Any], None] | None = None) -> dict[str, str]:
    """What is wrong with each dataset that cannot be opened, or for which ``read(key, dataset)`` raises."""
    faults = {}
    for key, source in sources_of(cfg).items():
        try:
            dataset = instantiate(source, _convert_="all")
            if read is not None:
                read(key, dataset)
        except (InstantiationException, OSError, ValueError) as error:
            cause = error.__cause__ if isinstance(error, InstantiationException) else None
            faults[key] = " ".join(str(cause or error).split())
    return faults


def readers_of(source: Any) -> list[DictConfig]:
    """The parts of a dataset's configuration that have a ``root`` to read; none if it is rendered."""
    if OmegaConf.is_dict(source) and source.get("root") is not None:
        return [source]
    if OmegaConf.is_dict(source):
        return readers_of(list(source.values()))
    if isinstance(source, list | ListConfig):
        return [reader for part in source for reader in readers_of(part)]
    return []


def describe_faults(cfg: DictConfig, faults: Mapping[str, str]) -> str:
    """One line with all faults, the command that downloads the datasets, and overrides that omit them."""
    listed = "; ".join(f"{key}: {reason}" for key, reason in faults.items())
    sentences = [listed, f"Datasets are expected in {cfg.data_root}: set data_root=<folder or URL>"]
    names = download_names(cfg, faults)
    if names and "://" not in str(cfg.data_root):
        command = ["retracker", "data", "download", *names, f"data_root={cfg.data_root}"]
        sentences.append(f"To get them, run `{shlex.join(command)}`")
    replacing = f", in place of any other override of {VAL}," if VAL in faults else ""
    sentences.append(f"To train without them, add{replacing} `{shlex.join(overrides_without(cfg, faults))}`")
    return ". ".join(sentences)


def download_names(cfg: DictConfig, faults: Mapping[str, str]) -> list[str]:
    """The names by which ``retracker data download`` knows these datasets."""
    sources = sources_of(cfg)
    entries = read_catalogue().values()
    names = []
    for reader in readers_of([sources[key] for key in faults]):
        fitting = [
            entry.name
            for entry in entries
            if PurePath(str(cfg.data_root), PurePath(entry.folder).parts[0]) == PurePath(str(reader.root))
            and all(reader.get(key) == value for key, value in entry.settings.items())
        ]
        names += fitting[:1]
    return list(dict.fromkeys(names))


def overrides_without(cfg: DictConfig, faults: Mapping[str, str]) -> list[str]:
    """Overrides that remove these datasets. Rendered data replace data.val, or the last to train on."""
    overrides = []
    remaining_weight = 0.0
    for name in cfg.data.train:
        if f"data.train.{name}" not in faults:
            remaining_weight += cfg.data.weights.get(name, 1.0)
            continue
        overrides.append(f"~data.train.{name}")
        if name in cfg.data.weights:
            overrides.append(f"~data.weights.{name}")

    if "extractor" in cfg.data:  # a booster's
        group, train, val = "views", "photographs", "photographs_held_out"
    elif "pairs" in cfg.data.val or cfg.data.val.get("num_frames") == 2:
        group, train, val = "dataset", "synthetic_posed", "synthetic_posed_val"
    else:
        group, train, val = "dataset", "synthetic_mix", "synthetic_short_full"
    if not remaining_weight:
        overrides.append(f"+{group}@data.train.{train}={train}")
    if VAL in faults:
        overrides.append(f"{group}@{VAL}={val}")
    return overrides
