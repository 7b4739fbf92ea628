"""What the verifier is told of look-alikes."""

from types import SimpleNamespace

import pytest
import torch

from retracker.stages.verifier.cues import rivalry
from retracker.types import CellGrid

GRID = CellGrid(rows=12, columns=12, stride=8.0, offset=4.0)


@pytest.mark.parametrize("cell", [(6, 6), (0, 6), (11, 11)])
def test_a_lone_peak_has_no_rival_also_at_the_border(cell):
    column, row = cell
    cells = torch.ones(1, 1, 12 * 12 + 1)
    cells[..., 12 * row + column] = 9.0
    xy = torch.tensor([cell]) * GRID.stride + GRID.offset
    margins = rivalry(SimpleNamespace(cells=cells, grid=GRID), xy)[0, :3]
    torch.testing.assert_close(margins, torch.full((3,), 4.0).asinh())


def test_beyond_the_border_a_cell_is_near_only_if_the_window_reaches_it():
    cells = torch.zeros(1, 1, 12 * 12 + 1)
    cells[..., 12 * 6 + 3] = 8.0
    xy = torch.tensor([[-2, 6]]) * GRID.stride + GRID.offset
    margins = rivalry(SimpleNamespace(cells=cells, grid=GRID), xy)[0, 1:3]
    torch.testing.assert_close(margins, torch.tensor([0.0, -4.0]).asinh())
