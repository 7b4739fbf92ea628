"""Least-squares matching: points refined to a fraction of a pixel by the images themselves.

A network finds a point to about a pixel of its working size. Here the patch around the point is laid over the
other image by the affine map, and the gain and offset of its grey values, that leave the least squares (Gruen
1985, "Adaptive least squares correlation"; Lucas & Kanade 1981 only shift), from about the working size up to
full resolution. Each match is refined by itself; one whose patches do not come to fit better stays.
"""

from dataclasses import dataclass
from typing import TypeAlias

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.cpu.jit import Array, inline, kernel
from retracker.cpu.simd import LANES, gather_neighbours, load, store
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
