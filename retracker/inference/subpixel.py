"""Least-squares matching: points refined to a fraction of a pixel by the images themselves.

A network finds a point to about a pixel of its working size. Here the patch around the point is laid over the
other image by the affine map, and the gain and offset of its grey values, that leave the least squares (Gruen
1985, "Adaptive least squares correlation"; Lucas & Kanade 1981 only shift), from about the working size up to
full resolution. Each match is refined by itself; one whose patches do not come to fit better stays.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import wraps
from math import exp, log2
from typing import TypeVar

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import constant, patch_offsets, rescale, sample_affine_patches
from retracker.inference.frames import GROUP_SIZE, Size, resize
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
LUMA = (0.299, 0.587, 0.114)  # Rec. 601

T = TypeVar("T")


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
    computed before the other image is seen.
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
    grey_a: Float[Tensor, "1 1 Ha Wa"],
    grey_b: Float[Tensor, "1 1 Hb Wb"],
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


def in_full_precision(work: Callable[..., T]) -> Callable[..., T]:
    """Without autocast, whatever the network runs in: half precision cannot tell a tenth of a pixel."""

    @wraps(work)
    def exact(*args: object) -> T:
        device = next(value.device for value in args if isinstance(value, Tensor))
        with torch.autocast(device.type, enabled=False):
            return work(*args)

    return exact


@in_full_precision
def extract_patches(image: Float[Tensor, "1 1 H W"], points: Float[Tensor, "N 2"]) -> Patches:
    """The patches around points (px) of an image's ``grey`` values."""
    offsets, weight = _window(points.device)
    upright = torch.eye(2, device=points.device).expand(len(points), 2, 2)
    values, gradient_x, gradient_y = sample_affine_patches(with_gradients(image), points, upright, offsets)
    values = _centred(values, weight)
    x, y = offsets.unbind(-1)
    moves = [gradient_x, gradient_y, gradient_x * x, gradient_x * y, gradient_y * x, gradient_y * y]
    columns = torch.stack([_centred(column, weight) for column in moves] + [values], dim=-2)  # N 7 P
    normal = (columns * weight) @ columns.mT
    diagonal = normal.diagonal(dim1=-2, dim2=-1) * DAMPING + 1e-6
    return Patches(
        values=values, solver=torch.linalg.solve(normal + torch.diag_embed(diagonal), columns * weight)
    )


@in_full_precision
def align_patches(
    patches: Patches, image: Float[Tensor, "1 1 H W"], start: PatchAlignment, rounds: int = ROUNDS
) -> PatchAlignment:
    """Align patches with ``grey`` values, each from where it starts; one that does not fit better stays."""
    offsets, weight = _window(start.xy.device)
    xy, affine = start.xy, start.affine
    [now] = sample_affine_patches(image, xy, affine, offsets)
    before = _ncc(_centred(now, weight), patches.values, weight)
    for _ in range(rounds):
        change = (now[:, None] @ patches.solver.mT)[:, 0]  # as a row: eight times as fast
        change = change[:, :6] / change[:, 6:].clamp(min=LEAST_GAIN)
        turn = change[:, 2:].clamp(-LARGEST_TURN, LARGEST_TURN).unflatten(-1, (2, 2))
        shift = change[:, :2].clamp(-LONGEST_STEP, LONGEST_STEP)
        # The patch would have to move by (turn, shift) to look as the image does: so the image moves back.
        affine = affine @ _inverse(torch.eye(2, device=turn.device) + turn)
        xy = xy - (affine @ shift[..., None])[..., 0]
        [now] = sample_affine_patches(image, xy, affine, offsets)
    after = _ncc(_centred(now, weight), patches.values, weight)
    growth, (least, most) = determinant(affine) / determinant(start.affine), DETERMINANTS
    better = (after > before) & (after > LEAST_NCC) & ((xy - start.xy).norm(dim=-1) < FARTHEST)
    better &= (growth > least) & (growth < most)
    return PatchAlignment(
        xy=torch.where(better[:, None], xy, start.xy),
        affine=torch.where(better[:, None, None], affine, start.affine),
        better=better,
        ncc=torch.where(better, after, before),
    )


@in_full_precision
def patch_ncc(
    patches: Patches,
    image: Float[Tensor, "1 1 H W"],
    xy: Float[Tensor, "N 2"],
    affine: Float[Tensor, "N 2 2"],
) -> Float[Tensor, " N"]:
    """How well patches fit ``grey`` values at ``xy`` (px), each laid there by an affine map."""
    offsets, weight = _window(xy.device)
    [now] = sample_affine_patches(image, xy, affine, offsets)
    return _ncc(_centred(now, weight), patches.values, weight)


def determinant(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, " n"]:
    return matrix[:, 0, 0] * matrix[:, 1, 1] - matrix[:, 0, 1] * matrix[:, 1, 0]


def _inverse(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, "n 2 2"]:
    """Of matrices near the identity."""
    adjugate = torch.stack([matrix[:, 1, 1], -matrix[:, 0, 1], -matrix[:, 1, 0], matrix[:, 0, 0]], dim=-1)
    return adjugate.unflatten(-1, (2, 2)) / determinant(matrix)[:, None, None]


@constant
def _window(device: torch.device) -> tuple[Float[Tensor, "P 2"], Float[Tensor, " P"]]:
    """Where a patch's pixels are, as steps (x, y) px from its centre, and their weights, which sum to 1."""
    offsets = patch_offsets(RADIUS, device)
    weight = (-offsets.square().sum(-1) / (2 * WINDOW_DEVIATION**2)).exp()
    return offsets, weight / weight.sum()


def _ncc(
    one: Float[Tensor, "n P"], other: Float[Tensor, "n P"], weight: Float[Tensor, " P"]
) -> Float[Tensor, " n"]:
    """Weighted normalised cross-correlation of centred grey values, in [-1, 1]."""
    weighted = one * weight
    energy = (weighted * one).sum(-1) * (other * weight * other).sum(-1)
    return (weighted * other).sum(-1) / (energy + 1e-6).sqrt()


def _centred(values: Float[Tensor, "n P"], weight: Float[Tensor, " P"]) -> Float[Tensor, "n P"]:
    """Without their weighted mean: then damping does not pull on it."""
    return values - (values * weight).sum(-1, keepdim=True)


@in_full_precision
def grey(image: UInt8[Tensor, "3 H W"]) -> Float[Tensor, "1 1 H W"]:
    """Grey values (0 to 255), a little blurred."""
    reach = round(3 * BLUR)
    red, green, blue = image.to(torch.float32, memory_format=torch.contiguous_format)
    luma = (LUMA[0] * red).add_(green, alpha=LUMA[1]).add_(blue, alpha=LUMA[2])
    wide = F.pad(luma[None, None], (reach, reach, reach, reach), mode="replicate")
    weights = [exp(-(step**2) / (2 * BLUR**2)) for step in range(-reach, reach + 1)]
    # Sums of shifted images: with a single channel, a convolution takes several times as long.
    for dim, length in ((-1, image.shape[-1]), (-2, image.shape[-2])):
        first, *shifted = (wide.narrow(dim, i, length) for i in range(len(weights)))
        wide = first * (weights[0] / sum(weights))
        for part, weight in zip(shifted, weights[1:], strict=True):
            wide.add_(part, alpha=weight / sum(weights))
    return wide


@in_full_precision
def with_gradients(grey: Float[Tensor, "1 1 H W"]) -> Float[Tensor, "1 3 H W"]:
    """Grey values and their gradients along x and y, per px."""
    wide = F.pad(grey, (1, 1, 1, 1), mode="replicate")
    gradient_x = (wide[..., 1:-1, 2:] - wide[..., 1:-1, :-2]) / 2
    gradient_y = (wide[..., 2:, 1:-1] - wide[..., :-2, 1:-1]) / 2
    return torch.cat([grey, gradient_x, gradient_y], dim=1)
