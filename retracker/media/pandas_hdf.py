"""A table of numbers in pandas' "fixed" HDF5 format, without PyTables, which unpickles attributes."""

from collections.abc import Sequence
from pathlib import Path

import h5py
import numpy as np
from jaxtyping import Float

from retracker.media.files import replacing

DEEPLABCUT_KEY = "df_with_missing"  # under which DeepLabCut stores its tables
FORMAT = {"pandas_type": "frame", "pandas_version": "0.15.2", "encoding": "UTF-8", "errors": "strict"}

MultiIndex = Sequence[tuple]  # of texts, or of one whole number each
MAX_CELLS = 10**8


def write_hdf(
    path: Path,
    values: Float[np.ndarray, "R C"],
    rows: MultiIndex,
    columns: MultiIndex,
    column_levels: Sequence[str],
) -> None:
    """What ``DataFrame.to_hdf`` writes for a table whose columns have several levels of text."""
    with replacing(path) as partial, h5py.File(partial, "w") as file:
        table = file.create_group(DEEPLABCUT_KEY)
        table.attrs.update(FORMAT | {"ndim": 2, "nblocks": 1})
        _write_index(table, "axis0", columns, column_levels)
        _write_index(table, "axis1", rows, ())
        _write_index(table, "block0_items", columns, column_levels)
        table["block0_values"] = values.astype(float)
        table["block0_values"].attrs["transposed"] = 1


def read_hdf(path: Path) -> tuple[Float[np.ndarray, "R C"], MultiIndex, MultiIndex]:
    """The values, rows and columns of such a table. Raises KeyError or ValueError for any other file."""
    with h5py.File(path, "r") as file:
        [table] = file.values()
        values = table["block0_values"]
        if table.attrs["nblocks"] != 1 or values.dtype.kind != "f" or values.size > MAX_CELLS:
            raise ValueError(f"expected at most {MAX_CELLS:,} numbers of one type")
        return values[()], _read_index(table, "axis1"), _read_index(table, "block0_items")


def _read_index(table: h5py.Group, axis: str) -> MultiIndex:
    def entries(name: str) -> list:
        if table[name].dtype.kind not in "Si":  # others are pickles
            raise ValueError("expected an index of texts or of whole numbers")
        return [entry.decode() if isinstance(entry, bytes) else entry for entry in table[name][()].tolist()]

    if axis in table:
        return [(entry,) for entry in entries(axis)]
    levels = []
    for n in range(table.attrs[f"{axis}_nlevels"]):
        distinct = entries(f"{axis}_level{n}")
        levels.append([distinct[code] for code in entries(f"{axis}_label{n}")])
    return list(zip(*levels, strict=True))


def _write_index(table: h5py.Group, axis: str, entries: MultiIndex, names: Sequence[str]) -> None:
    if len(entries[0]) == 1:
        table.attrs[f"{axis}_variety"] = "regular"
        table.create_dataset(axis, data=np.ravel(entries)).attrs["kind"] = "integer"
        return
    table.attrs.update({f"{axis}_variety": "multi", f"{axis}_nlevels": len(entries[0])})
    for n, texts in enumerate(zip(*entries, strict=True)):
        distinct, codes = np.unique([text.encode() for text in texts], return_inverse=True)
        table[f"{axis}_label{n}"] = codes
        level = table.create_dataset(f"{axis}_level{n}", data=distinct)
        level.attrs["kind"] = "string"
        if names:
            level.attrs["name"] = names[n]
