"""The .h5 and the .csv in which DeepLabCut and SLEAP save the same table, of which people edit only one."""

from pathlib import Path

import numpy as np

from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.individuals import are_several

COPYING_S = 60  # by which the times of two files may differ after they were saved or copied together
ROUNDED = 0.01  # by which a position or a score changes when it is saved with fewer digits


def edited_twin(arrays: Path, text: Path) -> Path:
    """Choose between two that differ: the .csv, which spreadsheets open, unless the .h5 is clearly later."""
    return arrays if arrays.stat().st_mtime > text.stat().st_mtime + COPYING_S else text


def are_alike(grid: LabelGrid, other: LabelGrid) -> bool:
    """Tell whether two tables have the same positions and scores, whatever their order and empty rows."""
    own, others = _filled_cells(grid), _filled_cells(other)
    return own.keys() == others.keys() and all(
        cells.shape == others[point].shape and np.allclose(cells, others[point], 0, ROUNDED, equal_nan=True)
        for point, cells in own.items()
    )


def _filled_cells(grid: LabelGrid) -> dict[tuple[str | None, str], np.ndarray]:
    """List the frame, x, y and score of each point's positions. SLEAP may make up a single animal's name."""
    order = np.argsort(grid.frames)
    frames = np.asarray(grid.frames)[order]
    is_filled = np.isfinite(grid.xy[order]).all(-1)
    points = {n: point for n, point in enumerate(grid.points) if is_filled[:, n].any()}
    has_several = are_several([point.individual for point in points.values()])
    cells = {}
    for n, point in points.items():
        rows = np.column_stack([frames, grid.xy[order, n], grid.confidence[order, n]])
        cells[point.individual if has_several else None, point.part] = rows[is_filled[:, n]]
    return cells
