"""Which points to track: tables of queries, grids and masks."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry import coords
from retracker.geometry.coords import inside
from retracker.media.resizing import Size, format_size
from retracker.memory import check_room
from retracker.types import Queries

LAST_FRAME = 2**31 - 1  # no video is this long, and larger numbers may overflow an integer


class Layout(ABC):
    """A pattern of query points in a ``frame`` or in several, whose positions depend on the video's size."""

    frame: int | Sequence[int]

    @property
    def frames(self) -> list[int]:
        """The frames in which the points are queried."""
        return np.atleast_1d(self.frame).tolist()

    @abstractmethod
    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        """The positions (x, y) of the points in a frame of this size, in row-major order."""

    def count(self, size: Size) -> int:
        """The number of queries, for a video whose frames have ``size`` (height, width)."""
        return len(self.points(*size)) * len(self.frames)

    def queries(self, size: Size) -> Float[Tensor, "N 3"]:
        """The queries (t, x, y), frame by frame, for a video whose frames have ``size`` (height, width)."""
        points = self.points(*size).double()
        frames = points.new_tensor(self.frames)
        return torch.column_stack([frames.repeat_interleave(len(points)), points.repeat(len(frames), 1)])


@dataclass(frozen=True)
class Grid(Layout):
    """Queries on a regular grid: the centres of ``side`` x ``side`` equal tiles of a frame.

    Attributes:
        side: Number of points per side.
        frame: The frame in which the points are queried, or several, each of which gets all points.
    """

    side: int
    frame: int | Sequence[int] = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        return grid_points(height, width, self.side)

    def count(self, size: Size) -> int:  # noqa: ARG002 -- the same at any size
        return max(0, self.side) ** 2 * len(self.frames)


@dataclass(frozen=True)
class Dense(Layout):
    """Queries at the centres of all pixels, or of every ``spacing``-th pixel in both directions.

    ``track`` takes so many points through the video in several passes, each with as many as fit into memory.

    Attributes:
        spacing: Distance between neighbouring points in pixels.
        frame: The frame in which the points are queried, or several, each of which gets all points.
    """

    spacing: int = 1
    frame: int | Sequence[int] = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        if self.spacing < 1:
            raise ValueError(f"expected a spacing of at least 1 px, got {self.spacing}")
        first = (self.spacing - 1) // 2  # the middle pixel of the first spacing x spacing block
        x = torch.arange(min(first, width - 1), width, self.spacing) + 0.5
        y = torch.arange(min(first, height - 1), height, self.spacing) + 0.5
        return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1).reshape(-1, 2)


@dataclass(frozen=True)
class Mask(Layout):
    """Queries inside a region: the points of ``Dense(spacing)`` at which a mask is not zero, or so many.

    Attributes:
        mask: An array or tensor with the size of the video's frames, (H, W).
        spacing: Distance between neighbouring points in pixels.
        frame: The frame that the mask belongs to, and in which the points are queried, or several.
        num_points: If given, exactly so many points are spread evenly over the mask, whatever the spacing.
    """

    mask: Bool[Tensor, "H W"] | Bool[np.ndarray, "H W"]
    spacing: int = 8
    frame: int | Sequence[int] = 0
    num_points: int | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "mask", own_copy(self.mask))

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        mask = checked_mask(self.mask, (height, width))
        if self.num_points is not None:
            return spread_over(mask, self.num_points)
        points = Dense(self.spacing).points(height, width)
        column, row = points.long().unbind(-1)
        points = points[mask[row, column]]
        if not len(points):
            raise ValueError(f"the mask holds none of the points that lie {self.spacing} px apart")
        return points


def spread_over(mask: Bool[Tensor, "H W"], count: int) -> Float[Tensor, "N 2"]:
    """The middle pixels of ``count`` equally large parts of a mask, in row-major order.

    Farthest point sampling would begin with the outline, where points slip onto the background.
    """
    pixels = np.argwhere(mask.cpu().numpy())
    if not 1 <= count <= len(pixels):
        raise ValueError(
            f"expected from 1 point to one for each of the mask's {len(pixels)} pixels, got {count}"
        )
    return torch.tensor(sorted(_middles(pixels, count))).flip(-1) + 0.5


def _middles(pixels: Int[np.ndarray, "P 2"], count: int) -> list[list[int]]:
    """Cut a region across its longer side, until there is a part for each point."""
    if count == 1:
        return [pixels[np.square(pixels - pixels.mean(0)).sum(1).argmin()].tolist()]
    pixels = pixels[pixels[:, np.ptp(pixels, axis=0).argmax()].argsort(stable=True)]
    half = count // 2
    cut = len(pixels) * half // count
    return _middles(pixels[:cut], half) + _middles(pixels[cut:], count - half)


def own_copy(mask: Any) -> Any:
    """A copy, since callers refill one array with the mask of each video in turn."""
    return mask.detach().clone() if isinstance(mask, Tensor) else np.array(mask)


def checked_mask(values: Any, size: Size) -> Bool[Tensor, "H W"]:
    """Where an array is not zero. Raises ValueError unless it has the frames' size."""
    mask = torch.as_tensor((values if isinstance(values, Tensor) else np.asarray(values)) != 0)
    if mask.shape != size:
        got = format_size((len(mask), mask.shape[1])) if mask.ndim == 2 else f"shape {tuple(mask.shape)}"
        raise ValueError(f"expected a mask of the frame's {format_size(size)}, got {got}")
    return mask


def parse_queries(queries: Tensor | np.ndarray | Sequence | Layout, size: Size) -> Queries:
    """Convert a table of queries (t, x, y), or a layout, for a video whose frames have ``size``.

    Raises ValueError that names the first invalid query, and for positions that run from 0 to 1.
    """
    is_layout = isinstance(queries, Layout)
    if isinstance(queries, Layout):
        queries = queries.queries(size)
    if isinstance(queries, np.ndarray):
        queries = np.array(queries)  # the array may be read-only, or have negative strides
    table = torch.as_tensor(queries)
    if table.ndim != 2 or table.shape[1] != 3:
        raise ValueError(f"expected queries of shape (N, 3) = (t, x, y), got {tuple(table.shape)}")
    table = table.detach().cpu().double()

    frame = table[:, 0]
    invalid = ~((frame >= 0) & (frame <= LAST_FRAME) & (frame % 1 == 0))  # also catches NaN
    if invalid.any():
        index = int(invalid.int().argmax())
        got = f"{frame[index]:g}"
        raise ValueError(f"query {index}: expected a whole frame number from 0 to {LAST_FRAME}, got {got}")
    xy = table[:, 1:].float()
    check_inside(xy, size)
    if not is_layout and inside(xy, (1, 1)).all() and (xy != xy[:1]).any():
        problem = f"all {len(xy)} queries lie in the first pixel, as if their positions ran from 0 to 1"
        raise ValueError(f"{problem}; multiply x by the width, {size[1]}, and y by the height, {size[0]}")
    return Queries(xy=xy, frame=frame.long())


def grid_points(height: int, width: int, count: int) -> Float[Tensor, "N 2"]:
    """The centres of ``count`` x ``count`` equal tiles of an image, in row-major order."""
    if count < 1:
        raise ValueError(f"expected a grid of at least 1 point a side, got {count}")
    return tile_centres((height, width), count, count).reshape(-1, 2)


def tile_centres(size: Size, rows: int, columns: int) -> Float[Tensor, "rows columns 2"]:
    """The centres of ``rows`` x ``columns`` equal tiles of an image, if there is memory for so many."""
    check_room(rows * columns, None)
    return coords.tile_centres(size, rows, columns)


def check_inside(points: Float[Tensor, "N 2"], size: Size | None, ids: Sequence[int] | None = None) -> None:
    """Raise ValueError for the first point that is not finite or, if the size is known, lies outside."""
    finite = points.isfinite().all(-1)
    valid = finite if size is None else finite & inside(points, size)
    if valid.all():
        return
    index = int(valid.int().argmin())
    x, y = points[index].tolist()
    query = f"query {index if ids is None else ids[index]} at ({x:g}, {y:g})"
    if size is None or not finite[index]:
        raise ValueError(f"{query}: expected finite x and y")
    raise ValueError(f"{query} lies outside the frame of {format_size(size)}")
