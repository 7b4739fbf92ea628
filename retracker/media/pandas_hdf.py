"""A table of numbers in pandas' HDF5 formats, without PyTables, which unpickles attributes."""

import pickletools
from collections.abc import Sequence
from pathlib import Path
from typing import Any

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
    """The values, rows and columns of a table in the format "fixed" or "table".

    Raises LookupError or ValueError for any other file.
    """
    with h5py.File(path, "r") as file:
        if len(file) != 1:
            raise ValueError(f"expected one table, got {len(file)}")
        [table] = file.values()
        if "table" in table:
            return _read_records(table["table"])
        values = table["block0_values"]
        if table.attrs["nblocks"] != 1 or values.dtype.kind != "f" or values.size > MAX_CELLS:
            raise ValueError(f"expected at most {MAX_CELLS:,} numbers of one type")
        return values[()], _read_index(table, "axis1"), _read_index(table, "block0_items")


def _read_records(table: h5py.Dataset) -> tuple[Float[np.ndarray, "R C"], MultiIndex, MultiIndex]:
    """Read the format "table", in which a row has its index and a block of values for each type."""
    index, *blocks = table.dtype.names
    if table.dtype[index].kind not in "Si" or any(
        table.dtype[block].base.kind not in "fi" for block in blocks
    ):
        raise ValueError("expected numbers, with an index of texts or of whole numbers")
    if table.size * table.dtype.itemsize > MAX_CELLS * np.dtype(float).itemsize:
        raise ValueError(f"expected at most {MAX_CELLS:,} numbers")
    columns = [column for block in blocks for column in _pickled_columns(table.attrs[f"{block}_kind"])]
    records = table[()]
    values = np.column_stack([records[block] for block in blocks])
    if values.shape[1] != len(columns):
        raise ValueError(f"expected {values.shape[1]} names of columns, got {len(columns)}")
    rows = [(entry.decode() if isinstance(entry, bytes) else entry,) for entry in records[index].tolist()]
    return values, rows, columns


def _pickled_columns(pickled: bytes) -> MultiIndex:
    columns = _pickled_list(pickled)
    if not all(isinstance(column, tuple) and set(map(type, column)) == {str} for column in columns):
        raise ValueError("expected columns with several levels of names")
    return columns


def _pickled_list(pickled: bytes) -> list:
    """Read a pickled list of texts and tuples. No unpickler sees it, so nothing in it can run."""
    stack: list[Any] = []
    marks = []
    memo = {}
    for opcode, argument, _ in pickletools.genops(bytes(pickled)):
        if opcode.name in ("UNICODE", "STRING"):
            stack.append(argument)
        elif opcode.name == "MARK":
            marks.append(len(stack))
        elif opcode.name == "TUPLE":
            start = marks.pop()
            stack[start:] = [tuple(stack[start:])]
        elif opcode.name == "PUT":
            memo[argument] = stack[-1] if stack else None
        elif opcode.name == "GET":
            stack.append(memo[argument])
        elif opcode.name not in ("LIST", "APPEND", "STOP"):  # the stack itself stands for the list
            raise ValueError("the names of its columns are pickled objects, which are not opened")
    return stack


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
