"""Write a table of numbers in pandas' "fixed" HDF5 format, which DeepLabCut reads, without PyTables."""

from collections.abc import Sequence
from pathlib import Path

import h5py
import numpy as np
from jaxtyping import Float

from retracker.media.files import replacing

DEEPLABCUT_KEY = "df_with_missing"  # under which DeepLabCut stores its tables
FORMAT = {"pandas_type": "frame", "pandas_version": "0.15.2", "encoding": "UTF-8", "errors": "strict"}

MultiIndex = Sequence[tuple[str, ...]]


def write_hdf(
    path: Path,
    values: Float[np.ndarray, "R C"],
    rows: MultiIndex,
    columns: MultiIndex,
    column_levels: Sequence[str],
) -> None:
    """What ``DataFrame.to_hdf`` writes for a table whose rows and columns have several levels of text."""
    with replacing(path) as partial, h5py.File(partial, "w") as file:
        table = file.create_group(DEEPLABCUT_KEY)
        table.attrs.update(FORMAT | {"ndim": 2, "nblocks": 1})
        _write_index(table, "axis0", columns, column_levels)
        _write_index(table, "axis1", rows, ())
        _write_index(table, "block0_items", columns, column_levels)
        table["block0_values"] = values.astype(float)
        table["block0_values"].attrs["transposed"] = 1


def _write_index(table: h5py.Group, axis: str, entries: MultiIndex, names: Sequence[str]) -> None:
    table.attrs.update({f"{axis}_variety": "multi", f"{axis}_nlevels": len(entries[0])})
    for n, texts in enumerate(zip(*entries, strict=True)):
        distinct, codes = np.unique([text.encode() for text in texts], return_inverse=True)
        table[f"{axis}_label{n}"] = codes
        level = table.create_dataset(f"{axis}_level{n}", data=distinct)
        level.attrs["kind"] = "string"
        if names:
            level.attrs["name"] = names[n]
