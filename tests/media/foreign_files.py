"""Results of DeepLabCut and SLEAP, written by the libraries with which these programs write them."""

import csv
import pickle
import warnings

import numpy as np
import pytest

SCORER = "DLC_resnet50_open-fieldJan5shuffle1_50000"
PARTS = ("antenna", "bäck", "tail")  # in the order that sleap-io gives the columns of a .csv
NUM_FRAMES = 30


def walk(step=2.0, y=20.0):
    """Give the x, y and likelihood of an animal that walks to the right, (T, P, 3)."""
    x = 10 + step * np.arange(NUM_FRAMES)[:, None] + [8, 0, -8]
    return np.dstack(np.broadcast_arrays(x, y, 0.9))


def columns_of(animals):
    """A single animal has the name "", and the individual ``single`` has landmarks."""
    return [
        (SCORER, *filter(None, [name]), part, axis)
        for name in animals
        for part in (("a", "b", "c") if name == "single" else PARTS)
        for axis in ("x", "y", "likelihood")
    ]


def levels_of(animals):
    return ["scorer", *([] if "" in animals else ["individuals"]), "bodyparts", "coords"]


def values_of(animals):
    return np.hstack([cells.reshape(len(cells), -1) for cells in animals.values()])


def data_frame(animals):
    pandas = pytest.importorskip("pandas")
    columns = pandas.MultiIndex.from_tuples(columns_of(animals), names=levels_of(animals))
    return pandas.DataFrame(values_of(animals), columns=columns)


def write_h5(path, table, layout="table", key="df_with_missing"):
    pytest.importorskip("tables")
    with warnings.catch_warnings(action="ignore"):  # PyTables warns of its own pickles
        table.to_hdf(path, key=key, format=layout, mode="w")


def write_csv(path, animals):
    """Write what pandas writes, also where it is not installed."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w", newline="", encoding="utf-8") as file:
        table = csv.writer(file)
        table.writerows(zip(levels_of(animals), *columns_of(animals), strict=True))
        for t, row in enumerate(values_of(animals).tolist()):
            table.writerow([t, *("" if np.isnan(cell) else cell for cell in row)])


def write_metadata(path, size, crop=None, engine="tensorflow", protocol=5, **more):
    """Write DeepLabCut's _meta.pickle. ``crop`` is the left, right, top and bottom."""
    height, width = size
    left, right, top, bottom = crop or (0, width, 0, height)
    stated = {
        "nframes": NUM_FRAMES,
        "cropping": bool(crop),
        "cropping_parameters": [left, right, top, bottom],
    }
    if engine == "pytorch":
        seen = min(right, width) - left, min(bottom, height) - top
        stated |= {"pytorch-config": {}, "frame_dimensions": seen}
    else:
        stated |= {"DLC-model-config file": {}, "frame_dimensions": size}
    path.write_bytes(pickle.dumps({"data": stated | more}, protocol))


def sleap_labels(animals, video="mouse1.mp4"):
    """An animal whose name is "" or a number has no track. Frames without an animal are left out."""
    io = pytest.importorskip("sleap_io")
    skeleton = io.Skeleton(list(PARTS))
    source = io.Video(video, open_backend=False)
    tracks = {name: io.Track(name) for name in animals if name and isinstance(name, str)}
    frames = []
    for t in range(NUM_FRAMES):
        instances = [
            io.PredictedInstance.from_numpy(
                cells[t, :, :2], skeleton, point_scores=cells[t, :, 2], score=1.0, track=tracks.get(name)
            )
            for name, cells in animals.items()
            if np.isfinite(cells[t, :, :2]).any()
        ]
        frames += [io.LabeledFrame(source, t, instances)] if instances else []
    return io.Labels(frames)


def write_sleap(path, labels, **options):
    io = pytest.importorskip("sleap_io")
    path.parent.mkdir(parents=True, exist_ok=True)
    {".slp": io.save_slp, ".h5": io.save_analysis_h5, ".csv": io.save_csv}[path.suffix](
        labels, str(path), **options
    )
