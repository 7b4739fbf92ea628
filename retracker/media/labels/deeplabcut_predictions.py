"""DeepLabCut's analysis of a whole video, as arrays: it has too many positions for an object each."""

from pathlib import Path

import numpy as np
from jaxtyping import Float

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED, hdf5_names
from retracker.media.labels.deeplabcut_layout import columns_of, sheet_of
from retracker.media.labels.formats.deeplabcut import MAX_ROWS, sheet_of_csv
from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.records import StoredVideo
from retracker.media.pandas_hdf import read_hdf
from retracker.media.text_tables import Sheet

Cells = Float[np.ndarray, "R C"]  # as in the .csv, so the first column numbers the frames


def read_predictions(path: Path) -> LabelGrid:
    """Read an .h5 or a .csv with a row for each frame. Raises ValueError if it is damaged."""
    sheet, cells = _read_h5(path) if hdf5_names(path) else _read_csv(path)
    columns = columns_of(sheet)
    frames = cells[:, 0]
    is_frame = (frames >= 0) & (frames < MAX_ROWS) & (frames == frames.round())
    if not is_frame.all():
        raise ValueError(
            f"{path}: expected a frame's number in the first column, got {frames[~is_frame][0]:g}"
        )
    distinct, counts = np.unique(frames, return_counts=True)
    if (counts > 1).any():
        raise ValueError(f"{path}: has several rows for frame {distinct[counts.argmax()]:.0f}")

    xy = cells[:, [[places["x"], places["y"]] for places in columns.values()]] + PIXEL_CENTRE
    likelihood = np.full(xy.shape[:2], np.nan)
    for n, places in enumerate(columns.values()):
        if "likelihood" in places:
            likelihood[:, n] = cells[:, places["likelihood"]]
    return LabelGrid.predicted(list(columns), StoredVideo(), frames.astype(int).tolist(), xy, likelihood)


def _read_h5(path: Path) -> tuple[Sheet, Cells]:
    try:
        values, rows, columns = read_hdf(path)
        frames = np.array(rows, float).reshape(len(values))
        headings = sheet_of(path, columns, (), 1)
    except DAMAGED as error:
        raise ValueError(f"{path}: cannot be read as a table of DeepLabCut ({error})") from error
    if "x" not in headings.names:
        raise ValueError(f"{path}: expected DeepLabCut's columns x and y")
    return headings, np.column_stack([frames, values])


def _read_csv(path: Path) -> tuple[Sheet, Cells]:
    sheet = sheet_of_csv(path)
    places = [0, *(place for axes in columns_of(sheet).values() for place in axes.values())]
    numbers = sheet.numbers(places)
    cells = np.full((len(numbers), len(sheet.names)), np.nan)
    cells[:, places] = numbers
    return sheet, cells
