"""The .h5 and the .csv in which DeepLabCut and SLEAP save the same table, of which people edit only one.

Spreadsheets edit the .csv, while scripts and DeepLabCut's tool for refining tracks edit the .h5. The times of
the files cannot tell which was edited, since a copy or a download changes them.
"""

import numpy as np

from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.individuals import are_several
from retracker.media.labels.sleap_predictions import NO_TRACK

ROUNDED = 0.01  # by which a position or a score changes when it is saved with fewer digits
DIFFERS = "differs from the .csv of its name; move away the one that you have not edited"


def are_alike(grid: LabelGrid, other: LabelGrid) -> bool:
    """Tell whether two tables have the same positions and scores, whatever their order and empty rows.

    SLEAP may leave the scores out of its .csv, and the instances without a track out of its .h5.
    """
    own, others = _filled_cells(grid), _filled_cells(other)
    have_scores = all(np.isfinite(one.confidence).any() for one in (grid, other))
    compared = np.s_[:, : None if have_scores else -1]
    return own.keys() == others.keys() and all(
        cells.shape == others[point].shape
        and np.allclose(cells[compared], others[point][compared], 0, ROUNDED, equal_nan=True)
        for point, cells in own.items()
    )


def _filled_cells(grid: LabelGrid) -> dict[tuple[str | None, str], np.ndarray]:
    """List the frame, x, y and score of each point's positions. SLEAP may make up a single animal's name."""
    order = np.argsort(grid.frames)
    frames = np.asarray(grid.frames)[order]
    is_filled = np.isfinite(grid.xy[order]).all(-1)
    points = {
        n: one for n, one in enumerate(grid.points) if is_filled[:, n].any() and one.individual != NO_TRACK
    }
    has_several = are_several([point.individual for point in points.values()])
    cells = {}
    for n, point in points.items():
        rows = np.column_stack([frames, grid.xy[order, n], grid.confidence[order, n]])
        cells[point.individual if has_several else None, point.part] = rows[is_filled[:, n]]
    return cells
