"""Matrix products and convolutions for kernels, with weights that are laid out once.

Layers compute in 16-bit integers, right to about a part in a thousand. Rows of the input and columns of the
weights are scaled to no more than the length ``NORM``, and rounded. So nothing is calibrated, and no sum can
overflow (Cauchy-Schwarz). Callers check the shapes.
"""

from typing import Any

import numpy as np
import torch

from retracker.cpu.jit import Array, inline, jit
from retracker.cpu.simd import (
    BLOCK,
    LANES,
    add_multiples,
    add_products,
    at_least,
    block_of,
    for_each_row,
    load,
    load_one,
    load_pairs,
    no_sums,
    repeat,
    store,
    store_rounded,
    to_floats,
    total,
)

NORM = 32000.0
TINY = 1e-30  # squared length of zeros
# So many rows, or Winograd tiles, are computed at once, so that they stay in the cache.
ROWS = 16
TILES = 8
# Winograd's F(4 x 4, 3 x 3) takes a quarter of a convolution's products (Lavin & Gray 2016). This is its G.
WINOGRAD = np.array([[6, 0, 0], [-4, -4, -4], [-4, 4, -4], [1, 2, 4], [1, -2, 4], [0, 0, 24]]) / 24
TILE = 4  # cells a side that it computes at once
Weights = tuple[Array, Array]
# Integers (h w), the flat index at which each row starts, its step, and in how many equal runs it lies, one
# below the other: so neighbouring cells of a convolution share their numbers.
Rows = tuple[Array, Array, Array, int]
Pair = tuple[int, int]
Geometry = tuple[Pair, Pair, Pair]  # size, stride and padding, each down and across


def pack(matrices: Array, bias: Array) -> Weights:
    """Matrices (M K D) as int16 (M panels pairs LANES 2); their columns' steps and biases (M 2 width).

    The width is D, or ``LANES`` if that is more. Here and in all loops, the last lanes overlap those before.
    """
    count, depth, columns = matrices.shape
    width = max(columns, LANES)
    shape = count, -(-width // LANES), -(-depth // 2), LANES, 2
    # Torch's memory is aligned with the cache's lines.
    panels = torch.zeros(shape, dtype=torch.int16, device="cpu").numpy()
    factors = np.zeros((count, 2, width), np.float32)
    factors[:, 0, :columns] = np.sqrt(np.einsum("mkd,mkd->md", matrices, matrices) + TINY) / NORM
    factors[:, 1, :columns] = bias
    _round_into(np.ascontiguousarray(matrices), factors, panels)
    return panels, factors


@jit
def _round_into(matrices: Array, factors: Array, panels: Array) -> None:
    for m in range(len(panels)):
        for panel in range(panels.shape[1]):
            first = min(panel * LANES, factors.shape[2] - LANES)
            for k in range(matrices.shape[1]):
                for lane in range(min(LANES, matrices.shape[2])):
                    d = np.uintp(first + lane)
                    panels[m, panel, k // 2, lane, k % 2] = np.rint(matrices[m, k, d] / factors[m, 0, d])


def pack_tiles(weight: Array, bias: Array) -> Weights:
    """A kernel (3 3 C D) for ``convolve_tiles``: a matrix for each of 6 x 6 places."""
    matrices = np.einsum("pk,kn->pn", np.kron(WINOGRAD, WINOGRAD).astype(np.float32), weight.reshape(9, -1))
    # What is added at (1, 1) reaches all cells of a tile unchanged.
    return pack(matrices.reshape(36, *weight.shape[2:]), np.outer(np.arange(36) == 6 + 1, bias))


@jit
def linear(rows: Array, weights: Weights, out: Array) -> None:
    """Rows of ``LANES`` numbers or more times a matrix, into ``out``; no result depends on other rows."""
    integers, starts, steps = _buffers(ROWS, rows.shape[1])
    for first in range(0, len(rows), ROWS):
        some = rows[first : first + ROWS]
        _quantise(some, integers, steps, np.intp(0))
        _multiply((integers, starts, steps, np.intp(1)), len(some), weights, out, first, -np.inf)


@jit
def convolve(
    image: Array, weights: Weights, geometry: Geometry, least: float, out: Array, rows: Pair
) -> None:
    """Convolve an image (H W C) that is padded with zeros, into a range of ``rows`` of ``out`` (h w width).

    No result is below ``least``. Each row of the kernel has an even number of weights, the last of which may
    be a spare zero.
    """
    height, width, channels = image.shape
    columns = out.shape[1]
    size, stride, padding = geometry
    lines = image.reshape(height, width * channels)
    apart = stride[1] * channels  # numbers from one cell's window to the next
    integers = np.empty((size[0], (ROWS - 1) * apart + size[1] * channels + 1), np.int16)
    starts = multiples(ROWS, apart)
    steps = np.empty(ROWS, np.float32)
    for row in range(rows[0], rows[1]):
        for column in range(0, columns, ROWS):
            top, left = row * stride[0] - padding[0], column * apart - padding[1] * channels
            # Only neighbours share a step: with one for the image, a lamp would cost the dark its precision.
            steps[:] = _quantise_window(lines, top, left, integers)
            count = min(ROWS, columns - column)
            _multiply((integers, starts, steps, size[0]), count, weights, out, row * columns + column, least)


@jit
def convolve_tiles(image: Array, weights: Weights, least: float, out: Array, tiles: Array) -> None:
    """``convolve`` with a kernel of 3 x 3 and a padding of 1, for ``LANES`` channels or more.

    It computes some ``tiles``, which are counted row by row.
    """
    _, width, channels = image.shape
    across = (width + 3) // 4
    half = np.empty(36 * LANES, np.float32)  # a tile that is transformed along one axis
    tile = np.empty((36, channels), np.float32)
    products = np.empty((TILES, 36, out.shape[2]), np.float32)
    integers, starts, steps = _buffers(TILES * 36, channels)
    for first in range(0, len(tiles), TILES):
        count = min(TILES, len(tiles) - first)
        for n in range(count):
            number = tiles[first + n]
            _read_tile(image, number // across * 4 - 1, number % across * 4 - 1, half, tile)
            _quantise(tile, integers, steps, 36 * n)
        _multiply((integers, starts, steps, np.intp(1)), count, weights, products, np.intp(0), -np.inf)
        for n in range(count):
            number = tiles[first + n]
            _write_tile(products, n, half, out, number // across * 4, number % across * 4, least)


@inline
def _buffers(rows: int, depth: int) -> tuple[Array, Array, Array]:
    """For rows of integers, where they start, and their steps."""
    depth += depth % 2
    return np.zeros((rows, depth), np.int16), multiples(rows, depth), np.empty(rows, np.float32)


@inline
def multiples(count: int, step: int) -> Array:
    numbers = np.empty(count, np.intp)
    for n in range(count):
        numbers[n] = n * step
    return numbers


@inline
def _quantise_window(lines: Array, top: int, left: int, out: Array) -> np.float32:
    """Numbers from a corner on as integers, into ``out``; zeros beyond the lines. Returns their step."""
    width = lines.shape[1]
    rows = range(max(0, -top), min(len(out), len(lines) - top))
    first, end = max(0, -left), min(out.shape[1], width - left)
    if len(rows) < len(out) or end - first < out.shape[1]:
        out[:] = 0
    if end - first < LANES:  # no vector fits
        return _quantise_slowly(lines, top, left, out)
    squares = repeat(TINY)
    for i in rows:
        squares += _squares(lines, (top + i) * width + left + first, end - first)
    step = np.sqrt(total(squares)) * np.float32(1 / NORM)
    for i in rows:
        _round(lines, (top + i) * width + left + first, end - first, step, out, i * out.shape[1] + first)
    return step


@inline
def _quantise_slowly(lines: Array, top: int, left: int, out: Array) -> np.float32:
    rows = range(max(0, -top), min(len(out), len(lines) - top))
    columns = range(max(0, -left), min(out.shape[1], lines.shape[1] - left))
    squares = TINY
    for i in rows:
        for k in columns:
            squares += lines[top + i, left + k] ** 2
    step = np.float32(np.sqrt(squares) / NORM)
    for i in rows:
        for k in columns:
            out[i, k] = np.rint(lines[top + i, left + k] / step)
    return step


@inline
def _quantise(rows: Array, out: Array, steps: Array, first: int) -> None:
    """Rows as integers, into those of ``out`` from the ``first`` on, and the step of each."""
    count, depth = rows.shape
    for n in range(count):  # a loop of its own, so that nothing waits for the root
        squares = _squares(rows, n * depth, depth)
        steps[np.uintp(first + n)] = np.sqrt(total(squares)) * np.float32(1 / NORM)
    for n in range(count):
        _round(rows, n * depth, depth, steps[np.uintp(first + n)], out, (first + n) * out.shape[1])


@inline
def _squares(x: Array, start: int, count: int) -> Any:
    squares = repeat(TINY)
    for k in range(0, count, LANES):
        lanes = load(x, start + min(k, count - LANES))
        squares += lanes * lanes
    return squares


@inline
def _round(x: Array, start: int, count: int, step: np.float32, out: Array, at: int) -> None:
    gain = np.float32(1) / step
    for first in range(0, count, LANES):
        k = min(first, count - LANES)
        store_rounded(out, at + k, gain * load(x, start + k))


@inline
def _multiply(rows: Rows, count: int, weights: Weights, out: Array, first: int, least: float) -> None:
    """``count`` rows for each matrix, which take turns; into those of ``out`` from the ``first`` on."""
    integers, starts, steps, runs = rows
    panels, factors = weights
    matrices, number, pairs, _, _ = panels.shape
    width = factors.shape[2]
    length = pairs // runs
    for m in range(matrices):
        last = (count - 1) * matrices + m
        for panel in range(number):
            column = min(panel * LANES, width - LANES)
            start = (m * number + panel) * pairs * 2 * LANES
            for top in range(m, last + 1, BLOCK * matrices):
                block = block_of(starts, top, matrices, last)
                sums = no_sums()
                for run in range(runs):
                    for k in range(length):
                        lanes = load_pairs(panels, start + 2 * (run * length + k) * LANES)
                        sums = add_products(sums, lanes, integers, block, run * integers.shape[1] + 2 * k)
                step = load(factors, 2 * m * width + column)
                bias = load(factors, (2 * m + 1) * width + column)
                for n in range(BLOCK):
                    row = min(top + n * matrices, last)
                    products = to_floats(sums[n]) * step * load_one(steps, row) + bias
                    store(out, (first + row) * width + column, at_least(products, least))


@inline
def _read_tile(image: Array, top: int, left: int, half: Array, out: Array) -> None:
    """Winograd's transform of 6 x 6 cells, into ``out`` (36 C): down the columns, then along the rows."""
    height, width, channels = image.shape
    for first in range(0, channels, LANES):
        c = min(first, channels - LANES)
        for j in range(6):
            at = (top * width + left + j) * channels + c
            line = width * channels
            if 0 <= top <= height - 6 and 0 <= left + j < width:
                cells = _six(image, at, line)
            else:
                for i in range(6):
                    inside = 0 <= top + i < height and 0 <= left + j < width
                    store(half, (6 * i + j) * LANES, load(image, at + i * line) if inside else repeat(0))
                cells = _six(half, j * LANES, 6 * LANES)
            _transform(cells, half, j * LANES, 6 * LANES)
        for i in range(6):
            _transform(_six(half, 6 * i * LANES, LANES), out, 6 * i * channels + c, channels)


@inline
def _write_tile(products: Array, n: int, half: Array, out: Array, top: int, left: int, least: float) -> None:
    """The 4 x 4 cells of a tile's products, as far as they lie in the image ``out``."""
    height, width, channels = out.shape
    for first in range(0, channels, LANES):
        c = min(first, channels - LANES)
        for j in range(6):
            cells = _transform_back(_six(products, (36 * n + j) * channels + c, 6 * channels))
            for i in range(4):
                store(half, (6 * i + j) * LANES, cells[i])
        for i in range(min(4, height - top)):
            cells = _transform_back(_six(half, 6 * i * LANES, LANES))
            for j in range(4):
                if left + j < width:
                    store(out, ((top + i) * width + left + j) * channels + c, at_least(cells[j], least))


@inline
def _six(x: Array, at: int, step: int) -> tuple[Any, ...]:
    a, b, c = load(x, at), load(x, at + step), load(x, at + 2 * step)
    return a, b, c, load(x, at + 3 * step), load(x, at + 4 * step), load(x, at + 5 * step)


@inline
def _transform(six: tuple[Any, ...], out: Array, at: int, step: int) -> None:
    """The product with Winograd's transposed B."""
    a, b, c, d, e, f = six
    even, odd = e - 4 * c, d - 4 * b
    outer, inner = e - c, d - b
    store(out, at, 4 * (a - c) + outer)
    store(out, at + step, even + odd)
    store(out, at + 2 * step, even - odd)
    store(out, at + 3 * step, outer + 2 * inner)
    store(out, at + 4 * step, outer - 2 * inner)
    store(out, at + 5 * step, f - d - 4 * inner)


@inline
def _transform_back(six: tuple[Any, ...]) -> tuple[Any, ...]:
    """That with the transposed A."""
    a, b, c, d, e, f = six
    return a + (b + c) + (d + e), b - c + 2 * (d - e), b + c + 4 * (d + e), b - c + 8 * (d - e) + f


def panels_of(matrix: Array, bias: Array) -> Array:
    """A matrix (K D) and its bias (D) for ``matmul``."""
    both = np.pad(np.vstack([matrix, bias]), ((0, 0), (0, -len(bias) % LANES)))
    return np.ascontiguousarray(both.reshape(len(both), -1, LANES).transpose(1, 0, 2))


@inline
def lay_out(columns: Array, first: int, panels: Array) -> None:
    """Write columns (D K) into the panels of ``matmul``, from the ``first`` on."""
    for d in range(len(columns)):
        panel, lane = np.uintp((first + d) // LANES), np.uintp((first + d) % LANES)
        for k in range(columns.shape[1]):
            panels[panel, k, lane] = columns[d, k]


@inline
def dot_products(rows: Array, columns: Array, spare: int = 0) -> Array:
    """Those of rows (L, K or more) with columns (D K), in floats: (L, D + spare or more)."""
    panels = np.zeros((-(-(len(columns) + spare) // LANES), columns.shape[1] + 1, LANES), np.float32)
    lay_out(columns, np.intp(0), panels)
    out = np.empty((len(rows), len(panels) * LANES), np.float32)
    matmul(rows, multiples(len(rows), rows.shape[1]), 1, panels, out)
    return out


@inline
def matmul(x: Array, starts: Array, runs: int, panels: Array, out: Array) -> None:
    """``out = rows @ matrix + bias`` in floats; each of the ``panels`` has ``LANES`` columns, the bias last.

    The rows lie in ``x`` (h w), each from one of the flat indices ``starts`` on, in ``runs`` equal pieces one
    below the other: so a convolution reads its image in place.
    """
    last = len(starts) - 1
    depth = panels.shape[1] - 1
    length = depth // runs
    for column in range(0, len(panels) * LANES, LANES):
        panel = column * (depth + 1)
        for top in range(0, last + 1, BLOCK):
            block = block_of(starts, top, 1, last)
            sums = for_each_row(load(panels, panel + depth * LANES))
            for run in range(runs):
                for k in range(length):
                    lanes = load(panels, panel + (run * length + k) * LANES)
                    sums = add_multiples(sums, lanes, x, block, run * x.shape[1] + k)
            for n in range(BLOCK):
                store(out, min(top + n, last) * out.shape[1] + column, sums[n])
