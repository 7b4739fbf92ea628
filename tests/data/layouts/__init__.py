"""Small trees in the exact layout of each public data set, written from rendered clips whose truth is known.

``test_contract.py`` runs every ``Layout`` that a module of this package defines.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from hydra.errors import InstantiationException
from hydra.utils import instantiate
from omegaconf import OmegaConf
from torch.utils.data import Dataset

from layouts.truth import Truth
from retracker.configuration import config_dir
from retracker.types import VideoSample


@dataclass(frozen=True, kw_only=True)
class Layout:
    """How one data set is written and opened, and how well its labels survive the format."""

    config: str  # of configs/dataset
    write: Callable[[Path, list[Truth]], None]  # a root; recording i is truth i
    open: Callable[[Path], Dataset]
    a_file: Callable[[Path], Path]  # a file that recording 0 needs, for breaking it
    tolerance: float = 0.0  # px, between the reader's tracks and the truth
    lossless: bool = True  # frames come back bit for bit
    # Where the format does not hold the truth's own points: the truth of those that were read instead.
    truth_of: Callable[[Truth, VideoSample], Truth] = lambda truth, _: truth


def open_config(config, root, cache=None, **settings):
    """The data set of configs/dataset/<config>.yaml."""
    yaml = OmegaConf.merge(OmegaConf.load(config_dir() / "dataset" / f"{config}.yaml"), settings)
    yaml.root, yaml.cache = str(root), None
    try:
        return instantiate(yaml, cache=cache)
    except InstantiationException as error:
        raise error.__cause__ from None


def configured(config, write, a_file, settings=None, **more):
    """The layout of a data set that is opened by its yaml."""
    return Layout(
        config=config,
        write=write,
        open=lambda root: open_config(config, root, **settings or {}),
        a_file=lambda root: root / a_file,
        **more,
    )
