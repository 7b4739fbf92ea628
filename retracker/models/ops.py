"""The network's operators: functions without parameters of their own, defined in plain PyTorch.

This is what training and GPUs run. On x86 CPUs a kernel of ``retracker/cpu/`` may run in an operator's place,
but not once the operator is edited: it then runs as it is written, with a warning. Constants reach a
kernel as arguments.

Memory traffic limits training. So in half precision a few functions take a way that moves fewer bytes, while
float32 keeps the order of its sums, and with it the tracks of released weights to the bit.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.geometry import coords
from retracker.geometry.coords import (
    cell_centres,
    indices,
    interpolate_windows,
    patch_offsets,
    vector,
    windows,
)
from retracker.models.dispatch import operator
from retracker.types import CellGrid, Estimate, FeatureLevel

VECTOR = 32  # numbers that torch computes at once on a CPU, at most
TINY_NORM = 1e-12  # torch's own limit in normalising, which only keeps zeros from being divided by zero


def product_dtype(x: Tensor) -> torch.dtype:
    """The type in which matrices are multiplied on the device of ``x``: that of autocast, or float32."""
    kind = x.device.type
    return torch.get_autocast_dtype(kind) if torch.is_autocast_enabled(kind) else torch.float32


# Images and maps.


@operator
def to_unit_range(images: UInt8[Tensor, "B 3 H W"]) -> Float[Tensor, "B 3 H W"]:
    """Bytes as floats from 0 to 1."""
    return images / 255


@operator
def grey_statistics(
    images: Float[Tensor, "B 3 H W"],
) -> tuple[Float[Tensor, "B 1 1 1"], Float[Tensor, "B 1 1 1"]]:
    """The variance and the mean of each image's grey version."""
    grey = images.contiguous().mean(1, keepdim=True)
    return torch.var_mean(grey, dim=(2, 3), correction=0, keepdim=True)


@operator
def standardise(
    images: Float[Tensor, "B C H W"],
    mean: Float[Tensor, "B 1 1 1"],
    gain: Float[Tensor, "B 1 1 1"],
    multiple: int,
) -> Float[Tensor, "B C h w"]:
    """``(images - mean) * gain``, padded with zeros to a multiple of pixels."""
    return pad_to_multiple((images.contiguous() - mean) * gain, multiple)


@operator
def normalise(x: Float[Tensor, "*B"], dim: int, min_norm: float) -> Float[Tensor, "*B"]:
    """Vectors along an axis, scaled to unit length; of half precision the result is float32."""
    if coords.is_half(x):  # a division's backward pass goes through the vectors twice as often
        norm = torch.linalg.vector_norm(x, dim=dim, keepdim=True, dtype=torch.float32)
        return x * norm.clamp(min=min_norm).reciprocal()
    return F.normalize(x, dim=dim, eps=min_norm)


@operator
def average_pool(cells: Float[Tensor, "B C H W"], side: int) -> Float[Tensor, "B C h w"]:
    """The means of square tiles, also of those that the border cuts."""
    return F.avg_pool2d(cells, side, ceil_mode=True, count_include_pad=False)


@operator
def add_upsampled(
    cells: Float[Tensor, "B C H W"], coarser: Float[Tensor, "B C h w"], factor: int | None
) -> Float[Tensor, "B C H W"]:
    """A map plus a coarser one, enlarged bilinearly: by a ``factor`` and cut to size, or else to fit."""
    height, width = cells.shape[-2:]
    size = (height, width) if factor is None else None
    enlarged = F.interpolate(coarser, size, scale_factor=factor, mode="bilinear", align_corners=False)
    return cells + enlarged[..., :height, :width]


@operator
def add_resampled(
    cells: Float[Tensor, "B C H W"], other: Float[Tensor, "B C h w"], ratio: float, shift: float
) -> Float[Tensor, "B C H W"]:
    """A map plus another that is read at its cells, as by ``resample``."""
    return cells + resample(other, cells.shape[-2:], ratio, shift)


@operator
def relu_of_sum_with_sine(
    first: Float[Tensor, "B C H W"], angles: Float[Tensor, "B C H W"], last: Float[Tensor, "B C H W"]
) -> Float[Tensor, "B C H W"]:
    """``relu(first + sin(angles) + last)``."""
    return (first + angles.sin()).add_(last).relu_()


def pad_to_multiple(image: Float[Tensor, "B C H W"], multiple: int) -> Float[Tensor, "B C h w"]:
    """Append zero rows at the bottom and zero columns at the right up to the next multiple."""
    height, width = image.shape[-2:]
    right, bottom = -width % multiple, -height % multiple
    return F.pad(image, (0, right, 0, bottom)) if right or bottom else image


def resample(
    level: Float[Tensor, "B C H W"], size: Sequence[int], ratio: float, shift: float
) -> Float[Tensor, "B C h w"]:
    """Bilinearly read a map at its cells ``ratio * i + shift``; beyond the map its border is repeated.

    A level of (stride, offset) (s, o) is read at the cells of (s', o') with ratio s'/s and shift (o' - o)/s.
    """
    rows, columns = (
        (torch.arange(count, device=level.device, dtype=torch.float32) * ratio + shift).clamp(0, side - 1)
        for count, side in zip(size, level.shape[-2:], strict=True)
    )
    if coords.is_half(level):  # a product sums gradients in float32, which picking cells would not
        down = coords.interpolation_matrix(rows, level.shape[-2]).to(level.dtype)
        across = coords.interpolation_matrix(columns, level.shape[-1]).to(level.dtype)
        return down @ level @ across.mT
    level = level.permute(0, 2, 3, 1)  # with the channels last, whole cells are picked at once
    for dim, at in ((1, rows), (2, columns)):
        last = level.shape[dim] - 1
        low = at.floor().long()
        weight = (at - low).to(level.dtype).reshape([-1, 1, 1] if dim == 1 else [-1, 1])
        high = (low + 1).clamp(max=last)
        level = torch.lerp(level.index_select(dim, low), level.index_select(dim, high), weight)
    return level.permute(0, 3, 1, 2)


# Attention.


@operator
def rotate(
    x: Float[Tensor, "*B D"], angles: tuple[Float[Tensor, "*#B D"], Float[Tensor, "*#B D"]]
) -> Float[Tensor, "*B D"]:
    """Rotate each channel of ``x`` with the one in its other half, by ``attention.rope_angles``."""
    cos, sin = (part.to(x.dtype) for part in angles)
    return x * cos + torch.cat(x.chunk(2, -1)[::-1], -1) * sin


@operator
def attention(
    q: Float[Tensor, "B h L d"],
    k: Float[Tensor, "B h S d"],
    v: Float[Tensor, "B h S d"],
    mask: Bool[Tensor, "#B #h #L S"] | None,
) -> Float[Tensor, "B h L d"]:
    """Soft-max attention; ``mask`` is True where a query may look."""
    return F.scaled_dot_product_attention(q, k, v, attn_mask=mask)


@operator
def attend_to_past(
    query: Float[Tensor, "B N D"],
    key: Float[Tensor, "B N D"],
    value: Float[Tensor, "B N D"],
    past_keys: Float[Tensor, "B N F h d"],
    past_values: Float[Tensor, "B N F h d"],
    filled: Bool[Tensor, "B N F"],
) -> Float[Tensor, "B N D"]:
    """Each point attends to its present token, and to those of its last frames that are ``filled``.

    One query and a dozen keys: products and sums take less time than starting an attention kernel.
    """
    dtype = past_keys.dtype  # named in the sums, or a GPU's autocast makes their gradients float32
    q, k, v = (x.to(dtype).unflatten(-1, past_keys.shape[-2:])[:, :, None] for x in (query, key, value))
    q = q * q.shape[-1] ** -0.5
    past = (q * past_keys).sum(-1, dtype=dtype).where(filled[..., None], -torch.inf)  # B N F h
    weight = torch.cat([(q * k).sum(-1, dtype=dtype), past], dim=2).float().softmax(2)
    weight = weight.to(dtype)[..., None]
    recalled = (weight[:, :, 1:] * past_values).sum(2, keepdim=True, dtype=dtype)
    return (weight[:, :, :1] * v + recalled).flatten(2)


# Coarse matching.


@operator
def dot_products(queries: Float[Tensor, "B N C"], cells: Float[Tensor, "B K C"]) -> Float[Tensor, "B N K"]:
    """Of every query with every cell."""
    return queries @ cells.mT


@operator
def best_cell(
    scores: Float[Tensor, "B N K"], grid: CellGrid, window: int
) -> tuple[Float[Tensor, "B N 2"], Float[Tensor, "B N"], Float[Tensor, "B N"]]:
    """Where each point's best cell lies, its score, and the log-sum-exp of all scores.

    The position, in pixels, is the expectation under the soft-max of the cells within ``window`` of the best.
    """
    highest, best = scores.max(-1)
    cells = cell_centres(replace(grid, stride=1.0, offset=0.0), scores.device)  # (column, row)
    around = cells[best][:, :, None] + patch_offsets(window, scores.device)  # B N P 2
    index, inside = coords.nearest_index(grid, around.long())
    near = scores.gather(-1, index).where(inside, -torch.inf)
    xy = (near.softmax(-1)[..., None] * cell_centres(grid, scores.device)[index]).sum(-2)
    return xy, highest, scores.logsumexp(-1)


@operator
def best_cell_near(
    scores: Float[Tensor, "B N K"], grid: CellGrid, xy: Float[Tensor, "B N 2"], scale: float
) -> Int[Tensor, "B N"]:
    """The index of each point's best cell under a Student's t prior of ``scale`` pixels around ``xy``."""
    side = max(grid.rows, grid.columns)
    # The cells on the diagonal of a square grid have the x of every column, and the y of every row.
    diagonal = cell_centres(replace(grid, rows=side, columns=side), scores.device)[:: side + 1]
    across, down = ((diagonal - xy[..., None, :]) / scale).square().unbind(-1)
    spread = ((1 + across[..., None, : grid.columns]) + down[..., : grid.rows, None]).flatten(-2)
    return scores.sub(spread.log(), alpha=2).argmax(-1)


@operator
def best_cells_in_rings(
    scores: Float[Tensor, "B N K"], grid: CellGrid, xy: Float[Tensor, "B N 2"], inner: int, outer: int
) -> tuple[Float[Tensor, "B N 3"], Int[Tensor, "B N"]]:
    """The best scores of three rings around ``xy``, and the index of the best cell in the last.

    The rings reach ``inner`` cells along each axis, ``outer`` cells, and everywhere; the last two score 0 at
    least. Where the first two leave the grid, its border stands in.
    """
    cell = ((xy - grid.offset) / grid.stride).round().nan_to_num()[..., None, :]
    limits = vector(xy.device, 0), vector(xy.device, grid.columns - 1, grid.rows - 1)
    steps = indices(xy.device, 0, max(grid.rows, grid.columns))[:, None]

    def square(centre: Tensor, reach: int) -> Bool[Tensor, "B N K"]:
        low, high = (centre + vector(xy.device, -reach, reach)[:, None]).clamp(*limits).split(1, dim=-2)
        across, down = (steps.clamp(low, high) == steps).unbind(-1)
        return (down[..., : grid.rows, None] & across[..., None, : grid.columns]).flatten(-2)

    is_near = square(cell, outer)
    is_own = square(cell.clamp(*limits), inner) & is_near
    own = scores.where(is_own, -torch.inf).amax(-1)
    near = scores.where(is_near ^ is_own, 0.0).amax(-1)
    far, index = scores.masked_fill(is_near, 0.0).max(-1)
    return torch.stack([own, near, far], dim=-1), index


# Refinement and memory.


@operator
def sample_patches(level: FeatureLevel, xy: Float[Tensor, "B N 2"], radius: int) -> Float[Tensor, "B N P C"]:
    """Bilinearly read a square patch of cells around each of the pixels ``xy``."""
    return coords.sample_patches(level, xy, radius)


@operator
def stack_patches(
    template: Float[Tensor, "B N P C"], held: Float[Tensor, "B N M P C"]
) -> Float[Tensor, "B N Q C"]:
    """The cells of each point's template, then of its remembered patches, laid out for ``correlation``."""
    patches = torch.cat([template[:, :, None], held], dim=2).flatten(2, 3)
    return patches if coords.is_half(patches) else patches.mT.contiguous().mT  # which suits CPUs


@operator
def correlation(
    patches: Float[Tensor, "B N P C"], level: FeatureLevel, xy: Float[Tensor, "B N 2"], radius: int
) -> Float[Tensor, "B N volume"]:
    """Every cell of some patches against every cell of the square patch of a frame around the pixel ``xy``.

    Ordered by the frame's cells, row by row, then by ``P``. Whole cells are correlated, and the results
    interpolated: the same as correlating interpolated cells, with fewer numbers to interpolate.
    """
    around, fraction = windows(level, xy, radius)
    products = (around.flatten(2, 3) @ patches.mT).unflatten(2, around.shape[2:4])
    return interpolate_windows(products, fraction).flatten(2)


@operator
def volume_embedding(weight: Float[Tensor, "M PS D"], template_area: int) -> Callable[[Tensor], Tensor]:
    """The linear layer for volumes in the order of ``correlation``, from a weight for each of M patches."""
    matrix = rearrange(weight.to(product_dtype(weight)), "m (p s) d -> (s m p) d", p=template_area)
    return lambda volume: volume @ matrix


@operator
def peak_features(
    scores: Float[Tensor, "B N M S"], sharpness: float, epsilon: float, gains: tuple[float, float]
) -> Float[Tensor, "B N features"]:
    """M correlation maps of S cells, standardised, and their soft-max; each of the two times its gain.

    Where there is little contrast all cosines are near 1, and a linear layer hardly sees which is largest.
    """
    standard = F.layer_norm(scores.float(), scores.shape[-1:], eps=epsilon)
    peaked = (sharpness * standard).softmax(-1)
    return (torch.stack([standard, peaked], dim=-2) * vector(scores.device, *gains)[:, None]).flatten(2)


@operator
def motion_features(
    estimate: Estimate,
    last: Estimate,
    velocity: Float[Tensor, "B N 2"],
    stride: float,
    num_bands: int,
    reach: float,
) -> Float[Tensor, "B N features"]:
    """``fourier`` features of the step since ``last``, the velocity and their difference, in cells of a
    ``stride``; then the probabilities of certainty and occlusion of both estimates."""
    moved = estimate.xy - last.xy
    steps = torch.stack([moved, velocity, moved - velocity], dim=-2) / stride
    logits = torch.stack([estimate.certainty, estimate.occlusion, last.certainty, last.occlusion], dim=-1)
    return torch.cat([fourier(steps, num_bands, reach).flatten(2), logits.sigmoid()], dim=-1)


@operator
def corrected(estimate: Estimate, change: Float[Tensor, "B N 4"], stride: float) -> Estimate:
    """An estimate plus a change of x and y, in cells of a ``stride``, and of its two logits."""
    return Estimate(
        xy=estimate.xy + stride * change[..., :2],
        certainty=estimate.certainty + change[..., 2],
        occlusion=estimate.occlusion + change[..., 3],
    )


@operator
def probability(logit: Float[Tensor, "*B N"]) -> Float[Tensor, "*B N"]:
    """The sigmoid, rounded alike for all points: CPUs use other code for what does not fill their vectors."""
    count = logit.shape[-1]
    return F.pad(logit, (0, -count % VECTOR)).sigmoid()[..., :count]


@operator
def with_lengths(
    x: Float[Tensor, "N P C"], like: Float[Tensor, "N P C"], min_norm: float
) -> Float[Tensor, "N P C"]:
    """Vectors with the directions of ``x`` and the lengths of ``like``."""
    return F.normalize(x, dim=-1, eps=min_norm) * like.norm(dim=-1, keepdim=True)


@operator
def mapped(
    rows: Float[Tensor, "N P C"], maps: Float[Tensor, "A C D"], choice: Int[Tensor, " N"]
) -> Float[Tensor, "N P D"]:
    """Each point's rows times the matrix of its ``choice``."""
    return torch.bmm(rows, maps[choice])


def fourier(x: Float[Tensor, "*B A"], num_bands: int, reach: float) -> Float[Tensor, "*B features"]:
    """Sines and cosines of displacements, clamped to ``reach``; wavelengths of 2, 4, 8 ... units."""
    bands = vector(x.device, *(torch.pi / 2**band for band in range(num_bands)))
    angle = x.float().clamp(-reach, reach)[..., None] * bands
    return torch.cat([angle.sin(), angle.cos()], dim=-1).flatten(-2)


@operator
def shift(ring: Tensor, new: Tensor, moves: Bool[Tensor, "B N M"]) -> Tensor:
    """Let slot 0 take ``new`` and every slot m take slot m - 1, where ``moves``; others stay. (B N M ...)"""
    both = torch.cat([new[:, :, None], ring], dim=2).flatten(0, 2)
    slots = indices(ring.device, 0, len(both)).view(*ring.shape[:2], ring.shape[2] + 1)[..., 1:]
    return both.index_select(0, slots.add(moves, alpha=-1).flatten()).view(ring.shape)  # faster than where
