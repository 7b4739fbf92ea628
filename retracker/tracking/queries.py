"""Which points to track: tables of queries, grids and masks."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.media.resizing import (
    Size,
    format_size,
)
from retracker.types import (
    Queries,
)

LAST_FRAME = 2**31 - 1  # no film is that long, and what is larger may not fit in an integer


def grid_points(height: int, width: int, count: int) -> Float[Tensor, "N 2"]:
    """The centres of ``count`` x ``count`` equal tiles of an image, row by row, in raster px."""
    if count < 1:
        raise ValueError(f"expected a grid of at least 1 point a side, got {count}")
    return tile_centres((height, width), count, count).reshape(-1, 2)


def tile_centres(size: Size, rows: int, columns: int) -> Float[Tensor, "rows columns 2"]:
    """The centres of rows x columns equal tiles of an image, in raster px."""
    height, width = size
    x = (torch.arange(columns) + 0.5) * width / columns
    y = (torch.arange(rows) + 0.5) * height / rows
    return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1)


def inside(xy: Float[Tensor, "N 2"], size: Size) -> Bool[Tensor, " N"]:
    """Which points lie in an image of that size, its borders included."""
    return ((xy >= 0) & (xy <= xy.new_tensor([size[1], size[0]]))).all(-1)


def check_inside(points: Float[Tensor, "N 2"], size: Size | None, ids: Sequence[int] | None = None) -> None:
    """Raise ValueError naming the first point that is not finite or, if the size is known, outside."""
    finite = points.isfinite().all(-1)
    wrong = ~(finite if size is None else finite & inside(points, size))
    if wrong.any():
        index = int(wrong.int().argmax())
        x, y = points[index].tolist()
        query = f"query {index if ids is None else ids[index]} at ({x:g}, {y:g})"
        if size is None or not finite[index]:
            raise ValueError(f"{query}: expected finite x and y")
        raise ValueError(f"{query} lies outside the frame of {format_size(size)}")


class Layout(ABC):
    """Points of one ``frame`` that depend on its size."""

    frame: int

    @abstractmethod
    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        """The points of a frame of that size, raster px."""

    def queries(self, size: Size) -> Float[Tensor, "N 3"]:
        """The points as (t, x, y)."""
        points = self.points(*size).double()
        return torch.cat([torch.full_like(points[:, :1], self.frame), points], dim=-1)


@dataclass(frozen=True)
class Grid(Layout):
    """The centres of ``side`` x ``side`` equal tiles."""

    side: int
    frame: int = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        return grid_points(height, width, self.side)


@dataclass(frozen=True)
class Dense(Layout):
    """The centre of every ``spacing``-th pixel of every ``spacing``-th row; 1: all pixels.

    So many points take memory: see ``points_per_chunk`` of ``track``.
    """

    spacing: int = 1
    frame: int = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        if self.spacing < 1:
            raise ValueError(f"expected a spacing of at least 1 px, got {self.spacing}")
        first = (self.spacing - 1) // 2  # as far from one border as from the other
        x, y = (torch.arange(min(first, side - 1), side, self.spacing) + 0.5 for side in (width, height))
        return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1).reshape(-1, 2)


@dataclass(frozen=True)
class Mask(Layout):
    """Those of ``Dense`` points that lie where a mask of the frame (H, W) is not 0."""

    mask: Bool[Tensor, "H W"] | Bool[np.ndarray, "H W"]
    spacing: int = 8
    frame: int = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        mask = torch.as_tensor((self.mask if isinstance(self.mask, Tensor) else np.asarray(self.mask)) != 0)
        if mask.shape != (height, width):
            found = (
                format_size((len(mask), mask.shape[1])) if mask.ndim == 2 else f"shape {tuple(mask.shape)}"
            )
            raise ValueError(f"expected a mask of the frame's {format_size((height, width))}, got {found}")
        points = Dense(self.spacing).points(height, width)
        column, row = points.long().unbind(-1)
        points = points[mask[row, column]]
        if not len(points):
            raise ValueError(f"the mask holds none of the points that lie {self.spacing} px apart")
        return points


def parse_queries(queries: Tensor | np.ndarray | Sequence | Layout, size: Size) -> Queries:
    """Queries (N, 3) = (t, x, y), or a layout of them, in frames of ``size``.

    Raises ValueError naming which of them is wrong, and how.
    """
    if isinstance(queries, Layout):
        queries = queries.queries(size)
    table = torch.as_tensor(np.array(queries) if isinstance(queries, np.ndarray) else queries)
    if table.ndim != 2 or table.shape[1] != 3:
        raise ValueError(f"expected queries of shape (N, 3) = (t, x, y), got {tuple(table.shape)}")
    table = table.detach().cpu().double()
    frame = table[:, 0]
    wrong = ~((frame >= 0) & (frame <= LAST_FRAME) & (frame % 1 == 0))  # so is NaN
    if wrong.any():
        index = int(wrong.int().argmax())
        got = f"{frame[index]:g}"
        raise ValueError(f"query {index}: expected a whole frame number from 0 to {LAST_FRAME}, got {got}")
    check_inside(table[:, 1:].float(), size)
    return Queries(xy=table[:, 1:].float(), frame=frame.long())
