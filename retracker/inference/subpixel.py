"""Least-squares matching: points refined to a fraction of a pixel by the images themselves.

A network finds a point to about a pixel of its working size. Here the patch around the point is laid over the
other image by the affine map, and the gain and offset of its grey values, that leave the least squares (Gruen
1985, "Adaptive least squares correlation"; Lucas & Kanade 1981 only shift), from about the working size up to
full resolution. Each match is refined by itself; one whose patches do not come to fit better stays.
"""

from dataclasses import dataclass, replace
from math import log2
from typing import TypeAlias

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale
from retracker.inference.frames import GROUP_SIZE, Size, resize
from retracker.inference.kernels import LANES, Array, gather_neighbours, inline, kernel, load, store
from retracker.types import TensorStruct

RADIUS = 11  # px: patches are 23 x 23
WINDOW_DEVIATION = 6.5  # px, of the Gaussian that weighs a patch's pixels
BLUR = 0.6  # px, deviation: differences of neighbouring pixels become gradients
ROUNDS = 8  # Gauss-Newton steps at each size
DAMPING = 1e-3  # of the normal equations' diagonal (Levenberg 1944)
LONGEST_STEP = 1.0  # px
LARGEST_TURN = 0.3  # change of the affine map's entries in one step
FARTHEST = 3.5  # px of one size: a patch that moves farther has found something else
LEAST_NCC = 0.6  # of the patches in the end
LEAST_GAIN = 0.05  # of the grey values: below that the gradients say nothing
DETERMINANTS = (0.1, 6.0)  # of plausible changes of an affine map
LUMA = np.array([0.299, 0.587, 0.114], np.float32)  # Rec. 601

# A patch's pixels, row by row: their steps from its centre (px), and their weights, which sum to 1.
AREA = (2 * RADIUS + 1) ** 2
STEP_Y, STEP_X = np.mgrid[-RADIUS : RADIUS + 1, -RADIUS : RADIUS + 1].reshape(2, AREA).astype(np.float32)
WEIGHT = np.exp(-(STEP_X**2 + STEP_Y**2) / (2 * WINDOW_DEVIATION**2))
WEIGHT /= WEIGHT.sum()

Grey: TypeAlias = Float[Tensor, "_ _"]  # an image's grey values, on the CPU


@dataclass(frozen=True, kw_only=True)
class PatchAlignment(TensorStruct):
    """How patches of one image lie in another."""

    xy: Float[Tensor, "N 2"]  # px of the other image: their centres
    affine: Float[Tensor, "N 2 2"]  # from steps (x, y) px in the one to steps in the other
    better: Bool[Tensor, " N"]  # at some size they came to fit better than before
    ncc: Float[Tensor, " N"]  # normalised cross-correlation, in [-1, 1]


@dataclass(frozen=True, kw_only=True)
class Patches(TensorStruct):
    """Surroundings of points in one image, and what aligns them with another.

    The gradients are those of the patches (inverse compositional: Baker & Matthews 2004), so that most is
    computed before the other image is seen. They stay on the CPU.
    """

    values: Float[Tensor, "N P"]  # grey, without their weighted mean
    # From grey values to a shift, an affine change (both times the gain), and the gain.
    solver: Float[Tensor, "N 7 P"]


def refine_subpixel(
    images: tuple[UInt8[Tensor, "3 Ha Wa"], UInt8[Tensor, "3 Hb Wb"]],
    ends: tuple[Float[Tensor, "N 2"], Float[Tensor, "N 2"]],
    working: tuple[Size, Size],
) -> PatchAlignment:
    """Move the second ends of matches between two images (px) to where the surroundings of the first ones fit
    best. Tracking calls ``align_patches``.

    ``working``: the sizes of both images at which the ends were found, and at which things appear about
    equally large in both.
    """
    full_a, full_b = ((image.shape[-2], image.shape[-1]) for image in images)
    growth_a, growth_b = zoom(working[0], full_a), zoom(working[1], full_b)
    found = PatchAlignment(
        xy=ends[1].float(),
        affine=torch.diag(growth_b / growth_a).expand(len(ends[1]), 2, 2),
        better=torch.zeros(len(ends[1]), dtype=torch.bool),
        ncc=torch.zeros(len(ends[1])),
    )
    if not len(found.xy):
        return found
    doublings = max(1, round(log2(max(growth_a.max().item(), growth_b.max().item()))))
    with torch.inference_mode():
        for step in range(1, doublings + 1):
            size_a, size_b = (
                _size_between(full, growth, step / doublings)
                for full, growth in ((full_a, growth_a), (full_b, growth_b))
            )
            grey_a, grey_b = grey(resize(images[0], size_a)), grey(resize(images[1], size_b))
            shrink_a, shrink_b = zoom(full_a, size_a), zoom(full_b, size_b)
            start = replace(
                found,
                xy=rescale(found.xy, full_b, size_b),
                affine=shrink_b[:, None] * found.affine / shrink_a,
            )
            aligned = _align_groups(grey_a, grey_b, rescale(ends[0].float(), full_a, size_a), start)
            found = replace(
                aligned,
                xy=rescale(aligned.xy, size_b, full_b),
                affine=aligned.affine / shrink_b[:, None] * shrink_a,
                better=found.better | aligned.better,
            )
    return found.map(torch.clone)  # ordinary tensors, which users may write into


def zoom(size: Size, other: Size) -> Float[Tensor, "2"]:
    """By how much (x, y) grow from one size to another."""
    return torch.tensor([other[1] / size[1], other[0] / size[0]])


def _size_between(full: Size, growth: Float[Tensor, "2"], share: float) -> Size:
    """The size after a ``share`` of the doublings from the working size to the full one."""
    width, height = (growth ** (share - 1)).tolist()
    return max(1, round(full[0] * height)), max(1, round(full[1] * width))


def _align_groups(
    grey_a: Grey,
    grey_b: Grey,
    points: Float[Tensor, "N 2"],
    start: PatchAlignment,
) -> PatchAlignment:
    """Align patches in groups of one size, because products of other sizes round differently."""
    count, spare = len(points), -len(points) % GROUP_SIZE
    points = F.pad(points, (0, 0, 0, spare))
    start = start.map(lambda x: F.pad(x, (0, 0) * (x.ndim - 1) + (0, spare)))
    parts = [
        align_patches(extract_patches(grey_a, points[some]), grey_b, start.map(lambda x, some=some: x[some]))
        for some in torch.arange(len(points)).split(GROUP_SIZE)
    ]
    return parts[0].map(lambda *values: torch.cat(values)[:count], *parts[1:])


@torch.autocast("cpu", enabled=False)  # half precision cannot tell a tenth of a pixel
def extract_patches(image: Grey, points: Float[Tensor, "N 2"]) -> Patches:
    """The patches around points (px) of an image's ``grey`` values."""
    wide = F.pad(image[None], (1, 1, 1, 1), mode="replicate")[0]
    gradients = (wide[1:-1, 2:] - wide[1:-1, :-2]) / 2, (wide[2:, 1:-1] - wide[:-2, 1:-1]) / 2
    values, gradient_x, gradient_y = (_upright_patches(x, points)[0] for x in (image, *gradients))
    x, y, weight = (torch.from_numpy(x) for x in (STEP_X, STEP_Y, WEIGHT))
    moves = [gradient_x, gradient_y, gradient_x * x, gradient_x * y, gradient_y * x, gradient_y * y]
    columns = torch.stack([*moves, values], dim=-2)  # N 7 P
    columns = columns - (columns * weight).sum(-1, keepdim=True)  # then damping does not pull on the mean
    normal = (columns * weight) @ columns.mT
    diagonal = normal.diagonal(dim1=-2, dim2=-1) * DAMPING + 1e-6
    solver = torch.linalg.solve(normal + torch.diag_embed(diagonal), columns * weight)
    return Patches(values=columns[:, -1].contiguous(), solver=solver.contiguous())


def align_patches(
    patches: Patches, image: Grey, start: PatchAlignment, rounds: int = ROUNDS
) -> PatchAlignment:
    """Align patches with ``grey`` values, each from where it starts; one that does not fit better stays."""
    xy, affine, better, ncc = _align(start.xy, start.affine, patches.values, patches.solver, image, rounds)
    return PatchAlignment(xy=xy, affine=affine, better=better, ncc=ncc)


def patch_ncc(
    patches: Patches, image: Grey, xy: Float[Tensor, "N 2"], affine: Float[Tensor, "N 2 2"]
) -> Float[Tensor, " N"]:
    """How well patches fit ``grey`` values at ``xy`` (px), each laid there by an affine map."""
    return _align(xy, affine, patches.values, patches.solver, image, 0)[3]


def determinant(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, " n"]:
    return matrix[:, 0, 0] * matrix[:, 1, 1] - matrix[:, 0, 1] * matrix[:, 1, 0]


def grey(image: UInt8[Tensor, "3 H W"]) -> Grey:
    """Grey values (0 to 255), a little blurred."""
    (luma,) = _luma(image.cpu().permute(1, 2, 0))
    side = 2 * round(3 * BLUR) + 1
    return torch.from_numpy(
        cv2.GaussianBlur(luma.numpy(), (side, side), BLUR, borderType=cv2.BORDER_REPLICATE)
    )


@kernel
def _luma(pixels: Array) -> tuple[Array]:
    flat, luma = pixels.ravel(), np.empty(pixels.shape[:2], np.float32)
    out = luma.ravel()
    for i in range(len(out)):
        out[i] = LUMA[0] * flat[3 * i] + LUMA[1] * flat[3 * i + 1] + LUMA[2] * flat[3 * i + 2]
    return (luma,)


@kernel
def _align(
    start: Array, start_affine: Array, values: Array, solver: Array, image: Array, rounds: int
) -> tuple[Array, Array, Array, Array]:
    """Gauss-Newton steps of each patch: the fields of a ``PatchAlignment``."""
    xy, affine, count = start.copy(), start_affine.copy(), len(start)
    if values.shape != (count, AREA) or solver.shape != (count, 7, AREA) or affine.shape != (count, 2, 2):
        raise ValueError("the patches do not have the shapes of this version, or are not one for each point")
    better, ncc, image = np.empty(count, np.bool_), np.empty(count, np.float32), _widened(image)
    seen, change = np.empty(AREA, np.float32), np.empty(7, np.float32)
    for n in range(count):
        _read_patch(image, xy[n], affine[n], seen)
        ncc[n] = _ncc(seen, values[n])
        for _ in range(rounds):
            for i in range(7):
                change[i] = _dot(solver[n, i], seen)
            _move_back(xy[n], affine[n], change)
            _read_patch(image, xy[n], affine[n], seen)
        after = np.float32(_ncc(seen, values[n])) if rounds else ncc[n]
        growth = _determinant(affine[n]) / _determinant(start_affine[n])
        near = np.hypot(xy[n, 0] - start[n, 0], xy[n, 1] - start[n, 1]) < FARTHEST
        better[n] = after > max(ncc[n], LEAST_NCC) and near and DETERMINANTS[0] < growth < DETERMINANTS[1]
        if better[n]:
            ncc[n] = after
        else:
            for axis in range(2):
                xy[n, axis] = start[n, axis]
                affine[n, axis, 0], affine[n, axis, 1] = start_affine[n, axis, 0], start_affine[n, axis, 1]
    return xy, affine, better, ncc


@inline
def _determinant(matrix: Array) -> np.float32:
    return matrix[0, 0] * matrix[1, 1] - matrix[0, 1] * matrix[1, 0]


@inline
def _move_back(xy: Array, affine: Array, change: Array) -> None:
    """The patch would have to move by ``change`` to look as the image does: so the image moves back."""
    for i in range(6):
        most = LONGEST_STEP if i < 2 else LARGEST_TURN
        change[i] = min(max(change[i] / max(change[6], LEAST_GAIN), -most), most)
    a, b, c, d = 1 + change[2], change[3], change[4], 1 + change[5]
    for axis in range(2):  # each row of the map, times the inverse of ((a, b), (c, d))
        x, y = affine[axis, 0] / (a * d - b * c), affine[axis, 1] / (a * d - b * c)
        affine[axis, 0], affine[axis, 1] = x * d - y * c, y * a - x * b
        xy[axis] -= affine[axis, 0] * change[0] + affine[axis, 1] * change[1]


@kernel
def _upright_patches(image: Array, xy: Array) -> tuple[Array]:
    patches, upright = np.empty((len(xy), AREA), np.float32), np.zeros((2, 2), np.float32)
    upright[0, 0] = upright[1, 1] = 1
    image = _widened(image)
    for n in range(len(xy)):
        _read_patch(image, xy[n], upright, patches[n])
    return (patches,)


@inline
def _widened(image: Array) -> Array:
    """For ``_read_patch``, which reads two columns."""
    return image if image.shape[1] > 1 else image.ravel().repeat(2).reshape(-1, 2)


@inline
def _read_patch(image: Array, xy: Array, affine: Array, out: Array) -> None:
    """Bilinearly read an image at ``xy + affine @ step`` (px), into ``out``; its border is repeated."""
    height, width = image.shape
    zero, right, bottom = np.float32(0), np.float32(width - 1), np.float32(height - 1)
    last_column, last_row = np.float32(width - 2), np.float32(max(0, height - 2))  # with a neighbour
    centre_x, centre_y = np.float32(xy[0] - 0.5), np.float32(xy[1] - 0.5)  # as indices
    a, b, c, d = affine[0, 0], affine[0, 1], affine[1, 0], affine[1, 1]
    index, across, down = np.empty(AREA, np.int32), np.empty(AREA, np.float32), np.empty(AREA, np.float32)
    for p in range(AREA):
        x, y = centre_x + (a * STEP_X[p] + b * STEP_Y[p]), centre_y + (c * STEP_X[p] + d * STEP_Y[p])
        x, y = min(x if x > 0 else zero, right), min(y if y > 0 else zero, bottom)  # NaN, too, stays inside
        column, row = np.int32(min(x, last_column)), np.int32(min(y, last_row))
        index[p], across[p], down[p] = (
            row * np.int32(width) + column,
            x - np.float32(column),
            y - np.float32(row),
        )
    for first in range(0, AREA, LANES):
        p = min(first, AREA - LANES)
        left, beside = gather_neighbours(image, 0, index, p)
        upper = left + load(across, p) * (beside - left)
        left, beside = gather_neighbours(image, width * (height > 1), index, p)
        lower = left + load(across, p) * (beside - left)
        store(out, p, upper + load(down, p) * (lower - upper))


@inline
def _ncc(seen: Array, centred: Array) -> float:
    """Weighted normalised cross-correlation of grey values with ``centred`` ones, in [-1, 1]."""
    mean = _dot(seen, WEIGHT)
    product = energy = other_energy = np.float32(0)
    for p in range(AREA):
        value = seen[p] - mean
        product += WEIGHT[p] * value * centred[p]
        energy += WEIGHT[p] * value * value
        other_energy += WEIGHT[p] * centred[p] * centred[p]
    return product / np.sqrt(energy * other_energy + 1e-6)


@inline
def _dot(one: Array, other: Array) -> np.float32:
    total = np.float32(0)
    for p in range(AREA):
        total += one[p] * other[p]
    return total
