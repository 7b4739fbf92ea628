"""Least-squares matching: points refined to a fraction of a pixel by the images themselves.

A network finds a point to about a pixel of its working size. Here the patch around the point is laid over the
other image by the affine map, and the gain and offset of its grey values, that leave the least squares (Gruen
1985, "Adaptive least squares correlation"; Lucas & Kanade 1981 only shift). Each patch is aligned by itself;
one that does not come to fit better stays where it started.
"""

from dataclasses import dataclass

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import constant, inside
from retracker.models.dispatch import operator
from retracker.stages import ops
from retracker.stages.ops import PatchWindow, StepLimits, determinant
from retracker.stages.patches.settings import AlignmentConfig
from retracker.stages.selection import rows_at_once
from retracker.types import TensorStruct

RADIUS = 11  # pixels: patches are 23 x 23
WINDOW_DEVIATION = 6.5  # pixels, of the Gaussian that weighs a patch's pixels
BLUR = 0.6  # pixels, deviation: differences of neighbouring pixels become gradients
ROUNDS = 8  # Gauss-Newton steps, unless the caller knows a better start
DAMPING = 1e-3  # of the normal equations' diagonal (Levenberg 1944)
STEP_LIMITS = StepLimits(shift=1.0, turn=0.3, min_gain=0.05)
LUMA = (0.299, 0.587, 0.114)  # Rec. 601
SOLVED_AT_ONCE = 8  # patches on a CPU, always as many: products of other sizes round differently

type Grey = Float[Tensor, "_ _"]  # an image's grey values


@dataclass(frozen=True, kw_only=True)
class PatchAlignment(TensorStruct):
    """How patches of one image lie in another."""

    xy: Float[Tensor, "N 2"]  # their centres, in pixels of the other image
    affine: Float[Tensor, "N 2 2"]  # from steps (x, y) in the one to steps in the other
    accepted: Bool[Tensor, " N"]  # False: the patch did not come to fit, and stayed where it started
    ncc: Float[Tensor, " N"]  # normalised cross-correlation, from -1 to 1


@dataclass(frozen=True, kw_only=True)
class Patches(TensorStruct):
    """Surroundings of points in one image, and what aligns them with another.

    The gradients are those of the patches (inverse compositional: Baker & Matthews 2004), so that most is
    computed before the other image is seen.
    """

    values: Float[Tensor, "N P"]  # grey, without their weighted mean
    # From grey values to a shift, an affine change (both times the gain), and the gain. Pixels that were
    # cropped have zeros here, and do not count in the correlation either. A flat patch may have some, too.
    solver: Float[Tensor, "N 7 P"]


def grey(image: UInt8[Tensor, "3 H W"]) -> Grey:
    """Grey values from 0 to 255, a little blurred."""
    return ops.blur(ops.luma(image, LUMA), BLUR, round(3 * BLUR))


def extract_patches(image: Grey, points: Float[Tensor, "N 2"], *, crop: bool = False) -> Patches:
    """The patches around points of an image's ``grey`` values. Without ``crop`` its border repeats."""
    window = patch_window(image.device)
    padded = F.pad(image[None], (1, 1, 1, 1), mode="replicate")[0]
    gradient_x = (padded[1:-1, 2:] - padded[1:-1, :-2]) / 2
    gradient_y = (padded[2:, 1:-1] - padded[:-2, 1:-1]) / 2

    count = len(points)
    at_once = rows_at_once(image, steady=SOLVED_AT_ONCE, most=count)
    points = F.pad(points, (0, 0, 0, -count % at_once))
    upright = torch.eye(2, device=points.device).expand(len(points), 2, 2)
    samples = torch.stack(
        [ops.read_patches(x, points, upright, window) for x in (image, gradient_x, gradient_y)]
    )
    weights = weights_inside(image, points, window) if crop else window.weights.expand(len(points), -1)
    with torch.autocast(image.device.type, enabled=False):  # half precision cannot tell a tenth of a pixel
        first, *others = map(solve, samples.split(at_once, dim=1), weights.split(at_once), strict=True)
    return first.map(lambda *parts: torch.cat(parts)[:count], *others)


def align_patches(
    patches: Patches,
    image: Grey,
    start: PatchAlignment,
    rounds: int = ROUNDS,
    config: AlignmentConfig = AlignmentConfig(),
) -> PatchAlignment:
    """Align patches with ``grey`` values, each from where it starts; one that does not fit better stays."""
    window = patch_window(image.device)
    xy, affine, before, after = ops.align_patches(
        patches.values, patches.solver, image, start.xy, start.affine, window, STEP_LIMITS, rounds
    )
    area_change = determinant(affine) / determinant(start.affine)
    plausible = (config.min_area_change < area_change) & (area_change < config.max_area_change)
    near = (xy - start.xy).norm(dim=-1) < config.max_shift
    accepted = (after > before.clamp(min=config.min_ncc)) & near & plausible
    return PatchAlignment(
        xy=torch.where(accepted[:, None], xy, start.xy),
        affine=torch.where(accepted[:, None, None], affine, start.affine),
        accepted=accepted,
        ncc=torch.where(accepted, after, before),
    )


def patch_ncc(
    patches: Patches, image: Grey, xy: Float[Tensor, "N 2"], affine: Float[Tensor, "N 2 2"]
) -> Float[Tensor, " N"]:
    """How well patches fit ``grey`` values at ``xy``, each laid there by an affine map."""
    window = patch_window(image.device)
    _, _, ncc, _ = ops.align_patches(
        patches.values, patches.solver, image, xy, affine, window, STEP_LIMITS, 0
    )
    return ncc


def weights_inside(image: Grey, points: Float[Tensor, "N 2"], window: PatchWindow) -> Float[Tensor, "N P"]:
    """The window's weights around each point, shared among the pixels that lie in the image."""
    height, width = image.shape
    pixels = points[:, None] + window.steps.T
    is_inside = inside(pixels.flatten(0, 1), (height, width)).view(len(points), -1)
    return F.normalize(window.weights * is_inside, p=1)


def solve(samples: Float[Tensor, "3 n P"], weights: Float[Tensor, "n P"]) -> Patches:
    """Solve the normal equations of some patches once, for whatever image they will be aligned with."""
    values, gradient_x, gradient_y = samples
    x, y = patch_window(samples.device).steps
    moves = [gradient_x, gradient_y, gradient_x * x, gradient_x * y, gradient_y * x, gradient_y * y]
    columns = torch.stack([*moves, values], dim=-2)  # n 7 P
    # Damping must not pull on the mean.
    columns = columns - (columns * weights[:, None]).sum(-1, keepdim=True)
    weighted = columns * weights[:, None]
    normal = weighted @ columns.mT
    damping = normal.diagonal(dim1=-2, dim2=-1) * DAMPING + 1e-6
    solver = solve_definite(normal + torch.diag_embed(damping), weighted)
    return Patches(values=columns[:, -1], solver=solver.contiguous())


@operator
def solve_definite(matrix: Float[Tensor, "n K K"], right: Float[Tensor, "n K P"]) -> Float[Tensor, "n K P"]:
    """Solve equations whose matrices are positive definite, so that there is no failure to ask about."""
    return torch.linalg.solve_ex(matrix, right).result


@constant
def patch_window(device: torch.device) -> PatchWindow:
    """The pixels of a patch, row by row, with Gaussian weights."""
    y, x = np.mgrid[-RADIUS : RADIUS + 1, -RADIUS : RADIUS + 1].reshape(2, -1).astype(np.float32)
    weights = np.exp(-(x**2 + y**2) / (2 * WINDOW_DEVIATION**2))
    return PatchWindow(
        steps=torch.tensor(np.stack([x, y]), device=device),
        weights=torch.tensor(weights / weights.sum(), device=device),
    )
