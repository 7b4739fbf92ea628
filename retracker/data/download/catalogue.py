"""The entries of catalogue.yaml."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import yaml


@dataclass(frozen=True, kw_only=True)
class Entry:
    """One public dataset. Only one with ``files`` and ``holds`` can be downloaded."""

    name: str
    title: str
    address: str  # what ``files`` lie below, else the page to start from
    size: str
    licence: str
    folder: str  # below data_root
    files: Sequence[str] = ()  # its archives, or their parts; on the Hugging Face hub also patterns
    holds: str = ""  # a pattern of what belongs in ``folder``, whichever folders an archive has around it
    unused: Sequence[str] = ()  # patterns of files and folders that no reader opens; they are not unpacked
    labels: Sequence[str] = ()  # the only arrays that are kept of a .npy file that has these among others
    dataset: str | None = None  # the file of configs/dataset that reads it
    settings: Mapping[str, str] = field(default_factory=dict)  # of that file
    by_hand: str = ""  # how to get what has no plain link


def read_catalogue() -> dict[str, Entry]:
    """All entries by their names."""
    entries = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text(encoding="utf-8"))
    return {name: Entry(name=name, **values) for name, values in entries.items()}
