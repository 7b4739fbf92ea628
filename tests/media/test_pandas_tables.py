"""DeepLabCut's .h5, which pandas writes in the format "table", is read without unpickling."""

import os
import pickle

import h5py
import numpy as np
import pytest
from foreign_files import columns_of, data_frame, values_of, walk, write_h5

from retracker import read_labels
from retracker.media.pandas_hdf import read_hdf

PAIR = {"ann": walk(), "bob": walk(1, 40)}


@pytest.mark.parametrize("layout", ["table", "fixed"])
def test_what_pandas_writes_is_read_back(tmp_path, layout):
    write_h5(tmp_path / "a.h5", data_frame(PAIR), layout)
    values, rows, columns = read_hdf(tmp_path / "a.h5")
    assert (values.tolist(), rows[-1], columns) == (values_of(PAIR).tolist(), (29,), columns_of(PAIR))


def test_columns_of_several_types_keep_their_names(tmp_path):
    table = data_frame(PAIR)
    table = table.astype({table.columns[1]: "int64", table.columns[3]: "float32"})
    write_h5(tmp_path / "a.h5", table)
    values, _, columns = read_hdf(tmp_path / "a.h5")
    assert values.tolist() == table[columns].to_numpy().tolist()


def test_predictions_without_their_csv_give_queries(tmp_path):
    write_h5(tmp_path / "a.h5", data_frame({"": walk()}), key="tracks")
    assert read_labels(tmp_path / "a.h5").queries[0].tolist() == [0, 18.5, 20.5]


class Hostile:
    def __init__(self, folder):
        self.folder = folder

    def __reduce__(self):
        return os.mkdir, (str(self.folder),)


@pytest.mark.parametrize("protocol", [0, 2, 4])
def test_a_hostile_pickle_runs_no_code(tmp_path, protocol):
    pickled = np.bytes_(pickle.dumps([Hostile(tmp_path / "ran")], protocol))
    with h5py.File(tmp_path / "a.h5", "w") as file:
        group = file.create_group("df_with_missing")
        group["table"] = np.zeros(2, [("index", int), ("values_block_0", float, (1,))])
        group.attrs["non_index_axes"] = group["table"].attrs["values_block_0_kind"] = pickled
    with pytest.raises(ValueError, match="pickled objects"):
        read_hdf(tmp_path / "a.h5")
    assert not (tmp_path / "ran").exists()
