"""Reads a clip of every dataset of a training, as the training will. preflight.py prints the result."""

import warnings
from functools import partial
from typing import Any

from hydra.errors import InstantiationException
from hydra.utils import instantiate
from omegaconf import DictConfig, OmegaConf

from retracker.data.availability import VAL, describe_faults, readers_of, sources_of, unusable_sources
from retracker.host import DataFault, Outage

READERS_OF_REAL_VIDEOS = ("callbacks.real_videos", "selection")
MAX_VAL_CLIPS = 32  # that are read from files; one that cannot be read would stop the run


def check_sources(cfg: DictConfig) -> str:
    """Says what was read. Raises ValueError, which names all datasets that are missing or unreadable."""
    if "train" not in cfg.data:  # the detector's
        return "the labels are read when the run starts"
    problems = []
    if faults := unusable_sources(cfg, partial(read_clip, cfg)):
        problems.append(describe_faults(cfg, faults))
    for key in READERS_OF_REAL_VIDEOS:
        try:
            instantiate(OmegaConf.select(cfg, key), _convert_="all")  # it opens its files at once
        except InstantiationException as error:
            problems.append(f"{key}: {error.__cause__}. To train without them, add `'~{key}'`")
    if problems:
        raise ValueError(". ".join(problems))
    return f"read a clip of {', '.join(sources_of(cfg))}"


def read_clip(cfg: DictConfig, key: str, dataset: Any) -> None:
    """Read from a data module that has only this dataset. Raises ValueError if that fails."""
    name = key.removeprefix("data.train.")
    others = {each: value for each, value in cfg.data.items() if each not in ("train", "weights", "val")}
    build = instantiate(others, _partial_=True, _convert_="all")
    data = build(train={name: dataset}, weights={}, val=dataset if key == VAL else ())
    try:
        with warnings.catch_warnings(action="ignore"):  # of each corrupt sample that the stream skips
            if key == VAL:
                num_clips = MAX_VAL_CLIPS if readers_of(cfg.data.val) else 1
                for index in range(min(num_clips, len(data.val))):
                    data.val[index]
            elif cfg.data.weights.get(name, 1.0) > 0:
                data.stream[0]
    except Outage:
        raise
    except DataFault as error:
        raise ValueError(str(error).removeprefix(f"{key}: ")) from error
