"""The formats of labels. Each file here is one, and is found by its ``FORMAT``."""

import importlib
import pkgutil
import re
from pathlib import Path

from retracker.media.files import existing_file
from retracker.media.labels.containers import HDF5, ZIP, names_in, starts_with
from retracker.media.labels.individuals import named
from retracker.media.labels.records import LabelFile, LabelFormat, LabelledVideo, TableReader, UnknownFormat
from retracker.media.text_tables import NoTable, open_sheet

FORMATS: tuple[LabelFormat, ...] = tuple(
    importlib.import_module(f"{__name__}.{module.name}").FORMAT for module in pkgutil.iter_modules(__path__)
)
ENDINGS = tuple(sorted({".tsv", *(ending for one in FORMATS for ending in one.endings)}))


def read_label_file(path: Path, video: LabelledVideo) -> LabelFile | None:
    """The labels of any file or project; None for a table that is of none of the programs.

    Raises FileNotFoundError, or ValueError if the file is damaged or is no table.
    """
    try:
        for read in filter(None, (one.read for one in FORMATS)):
            if (file := read(path, video)) is not None:
                return named(file)
    except UnknownFormat as error:
        raise unknown_format(str(error)) from error
    if path.is_dir():
        return None
    if starts_with(existing_file(path), (HDF5, ZIP)):
        raise _unknown_container(path)
    try:
        found = open_sheet(path, _table_reader)
    except NoTable as error:
        raise unknown_format(str(error)) from error
    if found is None:
        return None
    sheet, read_table = found
    return named(read_table(sheet, video))


def unknown_format(cause: str, *, has_tables: bool = True) -> ValueError:
    """The refusal of a file or a folder that no format reads, with the list of those that are read."""
    titles = sorted((one.title or " ".join(one.endings) for one in FORMATS), key=str.casefold)
    titles += ["tables with the columns t, x, y and name"] if has_tables else []
    return ValueError(f"{cause}. These formats are read: {', '.join(titles)}")


def _unknown_container(path: Path) -> ValueError:
    if any(re.fullmatch(r"(.*/)?annotations/.*\.json", name) for name in names_in(path)):
        return ValueError(f"{path}: is a packed export of CVAT or COCO; unpack it, and give its folder")
    return unknown_format(f"{path}: holds no labels in a known format")


def _table_reader(header: list[str], above: list[list[str]]) -> TableReader | None:
    readers = (one.table_reader(header, above) for one in FORMATS if one.table_reader)
    return next(filter(None, readers), None)
