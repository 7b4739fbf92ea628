"""The kernels that filter frames and read colours from them, for the operators of ``stages/ops.py``."""

import cv2
import numpy as np
import torch
from torch import Tensor

from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit, view


def blur(image: Tensor, deviation: float, radius: int) -> Tensor:
    size = (2 * radius + 1, 2 * radius + 1)
    return torch.from_numpy(cv2.GaussianBlur(array(image), size, deviation, borderType=cv2.BORDER_REPLICATE))


def image_pyramid(image: Tensor, num_levels: int, border: int) -> tuple[Tensor, ...]:
    levels = [np.ascontiguousarray(_bytes(image), np.float32)]
    for _ in range(num_levels - 1):
        levels.append(np.asarray(cv2.pyrDown(levels[-1])))
    framed = (cv2.copyMakeBorder(x, border, border, border, border, cv2.BORDER_REFLECT_101) for x in levels)
    return tuple(map(torch.from_numpy, framed))


def read_circles(image: Tensor, centres: Tensor, radius: Tensor, directions: Tensor) -> Tensor:
    places = view(centres)[..., None, :] + _steps(radius, directions)
    colours = _read_pixels(_colours(image), places.reshape(-1, 2))
    return torch.from_numpy(colours.reshape(*places.shape[:-1], 3))


def circle_changes(
    before: Tensor, after: Tensor, centres: Tensor, shift: Tensor, radius: Tensor, directions: Tensor
) -> Tensor:
    # NumPy adds these up: a kernel would fuse product and sum, and land in other pixels at their edges.
    steps = _steps(radius, directions)
    start = view(centres)[..., None, :]
    places = (start + steps).reshape(-1, 2)
    moved = start + view(shift) + steps
    lengths = _distances(_colours(before), _colours(after), places, moved.reshape(-1, 2))
    return torch.from_numpy(lengths.reshape(moved.shape[:-1]))


def stands_out(core: Tensor, rim: Tensor, contrast: Tensor, spared: int) -> Tensor:
    shape = contrast.shape[:-1]
    if core.shape[:-2] != shape or rim.shape[:-2] != shape:
        raise Unsupported
    are_colours = all(x.shape[-1] == 3 for x in (core, rim, contrast))
    expect(are_colours and 0 <= spared < rim.shape[-2], "circles and their colours")
    circles = (array(x).reshape(-1, x.shape[-2], 3) for x in (core, rim))
    return torch.from_numpy(_stands_out(*circles, array(contrast).reshape(-1, 3), spared).reshape(shape))


def crop_cells(image: Tensor, centres: Tensor, cell: Tensor, side: int) -> Tensor:
    pixels = _colours(image)
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    windows = np.empty((len(centres), 3, side, side), np.float32)
    for window, centre, size in zip(windows, view(centres), cell.tolist(), strict=True):
        x, y = centre - size * side / 2 + size / 4 - 0.5  # OpenCV counts from the first pixel's centre
        to_image = np.array([[size / 2, 0, x], [0, size / 2, y]])
        samples = cv2.warpAffine(pixels, to_image, (2 * side, 2 * side), None, flags, cv2.BORDER_REPLICATE)
        window[:] = cv2.split(cv2.resize(samples, (side, side), interpolation=cv2.INTER_AREA))
    return torch.from_numpy(windows)


def colour_planes(after: Tensor, before: Tensor, colour: Tensor, axis: Tensor, gains: Tensor) -> Tensor:
    windows, per_window = (array(after), array(before)), (array(colour), array(axis), array(gains))
    count, channels, height, width = after.shape
    fit = channels == 3 and before.shape == after.shape and all(x.shape == (count, 3) for x in per_window)
    expect(fit, "two windows and their colours")
    planes = _colour_planes(*(x.reshape(count, 3, height * width) for x in windows), *per_window)
    return torch.from_numpy(np.log(planes, out=planes).reshape(count, 6, height, width))


def _bytes(image: Tensor) -> Array:
    if not image.is_cpu or image.dtype != torch.uint8:
        raise Unsupported
    return np.ascontiguousarray(image.numpy())


def _colours(image: Tensor) -> Array:
    pixels = _bytes(image)
    expect(pixels.ndim == 3 and pixels.shape[2] == 3 and pixels.size > 0, "an image and its channels")
    return pixels


def _steps(radius: Tensor, directions: Tensor) -> Array:
    return view(radius)[..., None, None] * view(directions)


@jit
def _read_pixels(image: Array, places: Array) -> Array:
    colours = np.empty((len(places), 3), np.float32)
    for n in range(len(places)):
        row, column = _pixel(image, places[n, 0], places[n, 1])
        for channel in range(3):
            colours[n, channel] = image[row, column, channel]
    return colours


@jit
def _distances(before: Array, after: Array, places: Array, moved: Array) -> Array:
    lengths = np.empty(len(places), np.float32)
    for n in range(len(places)):
        row, column = _pixel(before, places[n, 0], places[n, 1])
        new_row, new_column = _pixel(after, moved[n, 0], moved[n, 1])
        squares = np.float32(0)
        for channel in range(3):
            change = np.float32(after[new_row, new_column, channel]) - np.float32(
                before[row, column, channel]
            )
            squares += change * change
        lengths[n] = np.sqrt(squares)
    return lengths


@jit
def _stands_out(core: Array, rim: Array, contrast: Array, spared: int) -> Array:
    margins = np.empty(len(core), np.float32)
    highest = np.empty(1 + spared, np.float32)  # of the rim, in falling order
    for n in range(len(core)):
        total = np.float32(0)
        least = np.float32(np.inf)
        for k in range(core.shape[1]):
            inside = _dot(core[n, k], contrast[n])
            total += inside
            least = min(least, inside)
        highest[:] = -np.inf
        for k in range(rim.shape[1]):
            outside = _dot(rim[n, k], contrast[n])
            for rank in range(len(highest)):
                highest[rank], outside = max(highest[rank], outside), min(highest[rank], outside)
        length = max(np.sqrt(_dot(contrast[n], contrast[n])), np.float32(1))
        margins[n] = ((total / core.shape[1] + least) / 2 - highest[spared]) / length
    return margins


@inline
def _dot(one: Array, other: Array) -> np.float32:
    return one[0] * other[0] + one[1] * other[1] + one[2] * other[2]


@jit
def _colour_planes(after: Array, before: Array, colour: Array, axis: Array, gains: Array) -> Array:
    """All but the logarithm of asinh, for which NumPy has vector instructions."""
    planes = np.empty((len(after), 6, after.shape[2]), np.float32)
    plain = np.empty_like(after[0])
    for n in range(len(after)):
        for channel in range(3):
            plain[channel] = colour[n, channel]
        _split(after[n], plain, axis[n], gains[n, 0], planes[n, 0], planes[n, 3])
        _split(before[n], plain, axis[n], gains[n, 1], planes[n, 1], planes[n, 4])
        _split(after[n], before[n], axis[n], gains[n, 2], planes[n, 2], planes[n, 5])
    return planes


@inline
def _split(one: Array, other: Array, axis: Array, gain: np.float32, along: Array, across: Array) -> None:
    x, y, z = axis[0], axis[1], axis[2]
    for k in range(len(along)):
        red, green, blue = one[0, k] - other[0, k], one[1, k] - other[1, k], one[2, k] - other[2, k]
        share = red * x + green * y + blue * z
        red, green, blue = red - share * x, green - share * y, blue - share * z
        along[k] = _exp_of_asinh(gain * share)
        across[k] = _exp_of_asinh(gain * np.sqrt(red * red + green * green + blue * blue))


@inline
def _exp_of_asinh(x: np.float32) -> np.float32:
    return x + np.sqrt(x * x + np.float32(1))


@inline
def _pixel(image: Array, x: np.float32, y: np.float32) -> tuple[int, int]:
    """The row and the column nearest to a place; NaN is in the first."""
    row = int(min(y, image.shape[0] - 1)) if y > 0 else 0
    column = int(min(x, image.shape[1] - 1)) if x > 0 else 0
    return row, column
