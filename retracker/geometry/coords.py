"""Pixel coordinates, and reading feature maps at them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache, wraps
from math import ceil, sqrt
from typing import Any, cast

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.types import CellGrid, FeatureLevel

_held: ContextVar[list[Any] | None] = ContextVar("held", default=None)


def constant[Make: Callable](make: Make) -> Make:
    """Keep the tensors that a function makes of sizes and a device: each frame would make hundreds anew.

    Nobody may write into them.
    """
    kept = lru_cache(maxsize=256)(torch.inference_mode(mode=False)(make))  # fit for training, too

    @wraps(make)
    def get(*sizes: Any, **named: Any) -> Any:
        if torch.compiler.is_compiling() or (held := _held.get()) is None:
            return (make if is_traced() else kept)(*sizes, **named)
        held.append(kept(*sizes, **named))
        return held[-1]

    return cast(Make, get)


@contextmanager
def holding_constants() -> Iterator[list[Any]]:
    """Collect the constants that a block uses: a graph of it reads their memory after the cache has let go.

    They are the kept ones also in a trace, so the block must have run before, without one.
    """
    held: list[Any] = []
    token = _held.set(held)
    try:
        yield held
    finally:
        _held.reset(token)


def is_traced() -> bool:
    """Whether operators are being recorded or counted. Tracing has tensors of its own, without numbers."""
    return torch.compiler.is_compiling() or torch._C._len_torch_dispatch_stack() > 0


def can_read(values: Tensor) -> bool:
    """Whether Python may branch on values: a GPU would make it wait, and a trace would keep the branch."""
    return values.is_cpu and not is_traced()


def is_half(values: Tensor) -> bool:
    """Whether values are in half precision, of either kind."""
    return values.dtype in (torch.bfloat16, torch.float16)


@constant
def vector(device: torch.device, *numbers: float | int) -> Float[Tensor, " n"]:
    return torch.tensor(numbers, dtype=torch.float32, device=device)


@constant
def integers(device: torch.device, *numbers: int) -> Int[Tensor, " n"]:
    return torch.tensor(numbers, dtype=torch.long, device=device)


@constant
def indices(device: torch.device, start: int, stop: int) -> Int[Tensor, " n"]:
    return torch.arange(start, stop, device=device)


def clamped(cells: Int[Tensor, "*B 2"], rows: int, columns: int) -> Int[Tensor, "*B 2"]:
    """The nearest (column, row) that a grid has."""
    return cells.clamp(integers(cells.device, 0), integers(cells.device, columns - 1, rows - 1))


def sample(level: FeatureLevel, xy: Float[Tensor, "B N 2"]) -> Float[Tensor, "B N C"]:
    """Bilinearly read a feature level at pixels ``xy``; beyond the map its border is repeated.

    What is read at NaN is NaN: torch's own backward pass on CPUs would take it for an index, and crash.
    """
    height, width = level.map.shape[-2:]
    known = xy.nan_to_num() if torch.is_grad_enabled() else xy
    # In half cells from the map's corner, then from -1 to 1.
    halves = vector(xy.device, 1).addcdiv(known.float() - level.offset, vector(xy.device, level.stride / 2))
    grid = vector(xy.device, -1).addcdiv(halves, vector(xy.device, width, height))
    values = _bilinear(level.map, grid[:, :, None].to(level.map.dtype))
    found = values.squeeze(-1).transpose(1, 2)  # B C N 1 -> B N C
    return found.masked_fill(xy.isnan().any(-1, keepdim=True), torch.nan)


def sample_image(image: Float[Tensor, "B C H W"], xy: Float[Tensor, "B N 2"]) -> Float[Tensor, "B N C"]:
    """Bilinearly read an image (or any map of its size) at raster pixels ``xy``; the border is repeated."""
    return sample(FeatureLevel(map=image, stride=1.0, offset=0.5), xy)


def read_image(image: Float[Tensor, "*C H W"], xy: Float[Tensor, "*B 2"]) -> Float[Tensor, "..."]:
    """As ``sample_image`` with fewer operators: NaN reads the border, and must not be differentiated.

    Channels, if there are any, come first in the result, too.
    """
    *channels, height, width = image.shape
    grid = torch.addcmul(vector(xy.device, -1), xy, vector(xy.device, 2 / width, 2 / height))
    values = _bilinear(image.reshape(1, -1, height, width), grid.reshape(1, 1, -1, 2))
    return values.view((*channels, *xy.shape[:-1]))


def _bilinear(maps: Float[Tensor, "B C H W"], grid: Float[Tensor, "B h w 2"]) -> Float[Tensor, "B C h w"]:
    """The outer edges of the maps lie at -1 and 1."""
    return F.grid_sample(maps, grid, padding_mode="border", align_corners=False)


@constant
def patch_offsets(radius: int, device: torch.device, stride: float = 1.0) -> Float[Tensor, "P 2"]:
    """The (x, y) offsets, row by row, of a square patch of ``2 * radius + 1`` cells of a ``stride``."""
    steps = torch.arange(-radius, radius + 1, device=device, dtype=torch.float32) * stride
    y, x = torch.meshgrid(steps, steps, indexing="ij")
    return torch.stack([x, y], dim=-1).reshape(-1, 2)


def sample_patches(level: FeatureLevel, xy: Float[Tensor, "B N 2"], radius: int) -> Float[Tensor, "B N P C"]:
    """Read a square patch of cells, one cell apart, centred on each of the pixels ``xy``."""
    around = xy[:, :, None] + patch_offsets(radius, xy.device, level.stride)  # B N P 2
    return sample(level, around.flatten(1, 2)).unflatten(1, around.shape[1:3])


def windows(
    level: FeatureLevel, xy: Float[Tensor, "B N 2"], radius: int
) -> tuple[Float[Tensor, "B N side side C"], Float[Tensor, "B N 2"]]:
    """The whole cells, ``2 * radius + 2`` a side, between which ``sample_patches`` interpolates, unweighted.

    Patch entry (i, j) lies between window entries i and i + 1 down, j and j + 1 across: by the returned
    (x, y) in [0, 1) of the way, the same for all entries. Rows first; beyond the map its border is repeated.
    """
    cell = (xy.float() - level.offset) / level.stride
    corner = cell.floor()
    height, width = level.map.shape[-2:]
    steps = indices(xy.device, -radius, radius + 2)[:, None]
    column, row = clamped(corner.long()[:, :, None] + steps, height, width).unbind(-1)  # B N side
    row = row.add(indices(xy.device, 0, len(xy))[:, None, None], alpha=height)  # of all frames' rows
    place = column[..., None, :].add(row[..., None], alpha=width)
    cells = level.map.permute(0, 2, 3, 1).flatten(0, 2)  # of channels-last maps a view
    found = cells.index_select(0, place.flatten())
    return found.unflatten(0, place.shape), cell - corner


def interpolate_windows(
    cells: Float[Tensor, "B N side side C"], fraction: Float[Tensor, "B N 2"]
) -> Float[Tensor, "B N side-1 side-1 C"]:
    """Patches from ``windows``, or from anything that is linear in their cells."""
    if is_half(cells):  # one product: the backward pass of each slice below fills a whole window
        side = cells.shape[2]
        at = fraction[..., None] + torch.arange(side - 1, device=cells.device)
        across, down = interpolation_matrix(at, side).to(cells.dtype).unbind(2)  # B N side-1 side
        matrix = down[:, :, :, None, :, None] * across[:, :, None, :, None, :]
        patches = matrix.flatten(4).flatten(2, 3) @ cells.flatten(2, 3)
        return patches.unflatten(2, (side - 1, side - 1))
    across, down = fraction[..., None, None, None].to(cells.dtype).unbind(2)
    cells = torch.lerp(cells[:, :, :-1], cells[:, :, 1:], down)
    return torch.lerp(cells[:, :, :, :-1], cells[:, :, :, 1:], across)


def interpolation_matrix(at: Float[Tensor, "*B"], num_cells: int) -> Float[Tensor, "*B cells"]:
    """The weights of a row of cells that read it linearly ``at`` places between its first and last index."""
    return (1 - (at[..., None] - torch.arange(num_cells, device=at.device)).abs()).clamp(min=0)


@constant
def cell_centres(grid: CellGrid, device: torch.device) -> Float[Tensor, "K 2"]:
    """The centres of the cells of a grid, row by row, in pixels."""
    y, x = torch.meshgrid(
        torch.arange(grid.rows, device=device), torch.arange(grid.columns, device=device), indexing="ij"
    )
    return torch.stack([x, y], dim=-1).reshape(-1, 2).float() * grid.stride + grid.offset


def cell_index(grid: CellGrid, xy: Float[Tensor, "*B 2"]) -> tuple[Tensor, Bool[Tensor, "*B"]]:
    """The cell nearest to each point (``Int[*B]``, row by row), and whether the point is in the grid."""
    return nearest_index(grid, ((xy - grid.offset) / grid.stride).round().long())


def nearest_index(grid: CellGrid, cells: Int[Tensor, "*B 2"]) -> tuple[Int[Tensor, "*B"], Bool[Tensor, "*B"]]:
    """As ``cell_index``, for cells by their (column, row)."""
    nearest = clamped(cells, grid.rows, grid.columns)
    column, row = nearest.unbind(-1)
    return column.add(row, alpha=grid.columns), (nearest == cells).all(-1)


def grid_of(level: FeatureLevel, height: int, width: int) -> CellGrid:
    """The cells of a level whose centres lie inside a frame of the given size; the rest is padding."""
    # A centre on the border is outside.
    rows, columns = (max(1, ceil((side - level.offset) / level.stride)) for side in (height, width))
    return CellGrid(
        rows=min(rows, level.map.shape[-2]),
        columns=min(columns, level.map.shape[-1]),
        stride=level.stride,
        offset=level.offset,
    )


def rescale(
    xy: Float[Tensor, "*B 2"], size: tuple[int, int], new_size: tuple[float | int, float | int]
) -> Float[Tensor, "*B 2"]:
    """Points (x, y) in raster px of an image of ``size``, in raster px of it resized to ``new_size``.

    Both sizes are (height, width) in px, or whatever else points are to be measured in: a pure ratio.
    """
    (height, width), (new_height, new_width) = size, new_size
    return xy * xy.new_tensor([new_width / width, new_height / height])


def scale_factors(
    size: tuple[int, int], new_size: tuple[int, int], device: torch.device
) -> Float[Tensor, "2"]:
    """The factors by which x and y grow from ``size`` to ``new_size``, as a ``constant`` of a device."""
    (height, width), (new_height, new_width) = size, new_size
    return vector(device, new_width / width, new_height / height)


def scale_256(video: Tensor) -> float:
    """Pixels of a video or image per pixel of a 256 x 256 one (by area), TAP-Vid's unit of errors."""
    return sqrt(video.shape[-2] * video.shape[-1]) / 256


def inside(xy: Float[Tensor, "N 2"], size: tuple[int, int]) -> Bool[Tensor, " N"]:
    """Which points lie in an image of this size, borders included."""
    height, width = size
    return ((xy >= 0) & (xy <= vector(xy.device, width, height))).all(-1)


def tile_centres(size: tuple[int, int], rows: int, columns: int) -> Float[Tensor, "rows columns 2"]:
    """The centres of ``rows`` x ``columns`` equal tiles of an image."""
    height, width = size
    x = (torch.arange(columns) + 0.5) * width / columns
    y = (torch.arange(rows) + 0.5) * height / rows
    return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1)
