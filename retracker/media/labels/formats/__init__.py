"""The formats of labels. Each file here is one, and is found by its ``FORMAT``."""

import importlib
import pkgutil
from pathlib import Path

from retracker.media.files import existing_file
from retracker.media.labels.containers import HDF5, ZIP, starts_with
from retracker.media.labels.individuals import named
from retracker.media.labels.records import LabelFile, LabelFormat, LabelledVideo, TableReader
from retracker.media.text_tables import open_sheet

FORMATS: tuple[LabelFormat, ...] = tuple(
    importlib.import_module(f"{__name__}.{module.name}").FORMAT for module in pkgutil.iter_modules(__path__)
)
ENDINGS = tuple(sorted({".tsv", *(ending for one in FORMATS for ending in one.endings)}))


def read_label_file(path: Path, video: LabelledVideo) -> LabelFile | None:
    """The labels of any file or project; None for a table that is of none of the programs.

    Raises FileNotFoundError, or ValueError if the file is damaged or is no table.
    """
    for read in filter(None, (one.read for one in FORMATS)):
        if (file := read(path, video)) is not None:
            return named(file)
    if path.is_dir():
        return None
    if starts_with(existing_file(path), HDF5):
        raise ValueError(f"{path}: expected labels of SLEAP or DeepLabCut in this HDF5 file")
    if starts_with(path, ZIP):
        raise ValueError(f"{path}: expected selections of Fiji (.roi) or a project of Tracker (.trk) in it")
    if (found := open_sheet(path, _table_reader)) is None:
        return None
    sheet, read_table = found
    return named(read_table(sheet, video))


def _table_reader(header: list[str], above: list[list[str]]) -> TableReader | None:
    readers = (one.table_reader(header, above) for one in FORMATS if one.table_reader)
    return next(filter(None, readers), None)
