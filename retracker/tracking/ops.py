"""The operators of the tracker's stages, defined in plain PyTorch: patch alignment, flow and the affine fit.

On a CPU the kernels of ``retracker/cpu/`` run in their place, unless an operator is edited. Constants
reach them as arguments. Every point is computed by itself.
"""

from typing import NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import sample_image
from retracker.models.dispatch import operator

SCHARR = ((-3.0, 0.0, 3.0), (-10.0, 0.0, 10.0), (-3.0, 0.0, 3.0))  # 32 times the gradient along x


class PatchWindow(NamedTuple):
    """The pixels of a patch."""

    steps: Float[Tensor, "2 P"]  # x and y from its centre
    weights: Float[Tensor, " P"]  # they sum to 1


class StepLimits(NamedTuple):
    """How far one Gauss-Newton step of a patch may go."""

    shift: float  # pixels
    turn: float  # change of each entry of the affine map
    min_gain: float  # of the grey values, by which the step is divided


class FlowSolver(NamedTuple):
    """The settings of Lucas-Kanade."""

    window: int  # pixels a side
    border: int  # pixels that were added around each image
    rounds: int
    shortest_step: float  # pixels; after a shorter one a window has converged
    min_texture: float  # the smaller eigenvalue of a window's mean structure tensor


@operator
def luma(image: UInt8[Tensor, "3 H W"], weights: tuple[float, float, float]) -> Float[Tensor, "H W"]:
    """The weighted sum of red, green and blue."""
    red, green, blue = image.float()
    return weights[0] * red + weights[1] * green + weights[2] * blue


@operator
def read_patches(
    image: Float[Tensor, "H W"], xy: Float[Tensor, "N 2"], affine: Float[Tensor, "N 2 2"], window: PatchWindow
) -> Float[Tensor, "N P"]:
    """Bilinearly read an image at ``xy + affine @ step``, for each step of the window; the border repeats."""
    places = xy[:, None] + (affine[..., None] * window.steps).sum(-2).mT  # N P 2
    return read(image, places)


@operator
def align_patches(  # noqa: PLR0913 -- the patches (2), the image, the start (2), and the solver's settings (3)
    values: Float[Tensor, "N P"],
    solver: Float[Tensor, "N 7 P"],
    image: Float[Tensor, "H W"],
    xy: Float[Tensor, "N 2"],
    affine: Float[Tensor, "N 2 2"],
    window: PatchWindow,
    limits: StepLimits,
    rounds: int,
) -> tuple[Float[Tensor, "N 2"], Float[Tensor, "N 2 2"], Float[Tensor, " N"], Float[Tensor, " N"]]:
    """Inverse compositional Gauss-Newton steps (Baker & Matthews 2004) of patches in an image.

    Returns where they end, their affine maps, and their normalised cross-correlation before and after.
    """
    seen = read_patches(image, xy, affine, window)
    before = cross_correlation(seen, values, window.weights)
    for _ in range(rounds):
        # The patch would have to move by this change to look as the image does, so the image moves back.
        change = (solver * seen[:, None]).sum(-1)
        change = change[:, :6] / change[:, 6:].clamp(min=limits.min_gain)
        shift = change[:, :2].clamp(-limits.shift, limits.shift)
        turn = change[:, 2:].clamp(-limits.turn, limits.turn).unflatten(1, (2, 2))
        affine = (affine[..., None] * inverse(torch.eye(2, device=xy.device) + turn)[:, None]).sum(-2)
        xy = xy - (affine * shift[:, None]).sum(-1)
        seen = read_patches(image, xy, affine, window)
    return xy, affine, before, cross_correlation(seen, values, window.weights)


@operator
def lucas_kanade(
    source: list[Tensor], target: list[Tensor], xy: Float[Tensor, "K 2"], solver: FlowSolver
) -> Float[Tensor, "K 2"]:
    """Where points of one pyramid of images lie in another, coarse to fine; NaN where they are not found."""
    motion = torch.zeros_like(xy)
    for level in reversed(range(len(source))):
        corner = (xy - 0.5) / 2**level - (solver.window - 1) / 2
        motion, found = refine_motion(source[level], target[level], corner, 2 * motion, solver)
    return torch.where(found[:, None], xy + motion, torch.nan)


def refine_motion(
    source: Float[Tensor, "H W"],
    target: Float[Tensor, "H W"],
    corner: Float[Tensor, "K 2"],
    motion: Float[Tensor, "K 2"],
    solver: FlowSolver,
) -> tuple[Float[Tensor, "K 2"], Bool[Tensor, " K"]]:
    """Refine the motion of square windows from one image to another; also returns which were found.

    ``corner`` is the (column, row) of each window's first pixel, counted without the border.
    """
    extent = corner.new_tensor(source.shape[::-1]) - 2 * solver.border

    def overlaps(first: Float[Tensor, "K 2"]) -> Bool[Tensor, " K"]:
        return ((first >= -solver.window) & (first < extent)).all(-1)

    wider = read_windows(source, corner + solver.border - 1, solver.window + 2)
    window = wider[:, 1:-1, 1:-1]
    gradients = scharr_gradients(wider) * inside_image(corner, extent, solver.window)[:, None]  # K 2 S S
    structure = torch.einsum("kars,kbrs->kab", gradients, gradients)
    xx, xy, _, yy = structure.flatten(1).unbind(1)
    smaller_eigenvalue = (xx + yy - ((xx - yy) ** 2 + 4 * xy**2).sqrt()) / 2

    found = overlaps(corner) & (smaller_eigenvalue >= solver.min_texture * solver.window**2)
    moving = found
    last_step = torch.full_like(motion, torch.inf)
    for _ in range(solver.rounds):
        found = found & (overlaps(corner + motion) | ~moving)
        moving = moving & found
        difference = window - read_windows(target, corner + motion + solver.border, solver.window)
        mismatch = (gradients * difference[:, None]).sum((-2, -1))
        step = (inverse(structure) * mismatch[:, None]).sum(-1)
        # A window that swings back and forth ends in the middle.
        swings = (step + last_step).abs().amax(-1) < solver.shortest_step / 3
        motion = torch.where(moving[:, None], motion + torch.where(swings[:, None], step / 2, step), motion)
        moving = moving & ~swings & (step.norm(dim=-1) > solver.shortest_step)
        last_step = step
    return motion, found


@operator
def sample_masks(masks: Float[Tensor, "N rows columns"], xy: Float[Tensor, "K 2"]) -> Float[Tensor, "N K"]:
    """Bilinearly read every mask at the same places, in cells from its corner; the border repeats."""
    return sample_image(masks[None], xy[None])[0].T


@operator
def fit_affine_flow(
    points: Float[Tensor, "N 2"],
    cells: Float[Tensor, "K 2"],
    flow: Float[Tensor, "K 2"],
    support: Float[Tensor, "N K"],
    start: Float[Tensor, "N 2 3"],
    scales: tuple[float, ...],
    ridge: float,
) -> tuple[Float[Tensor, "N 2 3"], Float[Tensor, "N K"]]:
    """For each point, the affine flow ``affine @ (1, x, y)`` of the cells that support it, and its residuals.

    Iteratively reweighted least squares from ``start`` on, with one round for each scale of the residuals.
    A cell at a distance of 1 from the point counts a quarter. Residuals are squared, in the flow's unit.
    """
    nearness = (1 + (cells - points[:, None]).square().sum(-1)) ** -2
    basis = F.pad(cells, (1, 0), value=1.0)

    def residuals(affine: Float[Tensor, "N 2 3"]) -> Float[Tensor, "N K"]:
        return ((affine[:, None] * basis[:, None]).sum(-1) - flow).square().sum(-1)

    affine = start
    for scale in scales:
        robustness = (1 + residuals(affine) / scale**2) ** -2  # Geman-McClure
        affine = weighted_affine_fit(cells, flow, support * nearness * robustness, ridge)
    return affine, residuals(affine)


def weighted_affine_fit(
    cells: Float[Tensor, "K 2"], flow: Float[Tensor, "K 2"], weights: Float[Tensor, "N K"], ridge: float
) -> Float[Tensor, "N 2 3"]:
    """Least squares, with a ridge on the linear part; zero without any weight."""
    weights = weights / weights.sum(-1, keepdim=True).clamp(min=1e-20)
    mean_cell = (weights[..., None] * cells).sum(1)
    mean_flow = (weights[..., None] * flow).sum(1)
    centred = cells - mean_cell[:, None]  # N K 2
    weighted = (weights[..., None] * centred)[:, :, None]  # N K 1 2
    spread = (centred[..., None] * weighted).sum(1) + ridge * torch.eye(2, device=cells.device)
    covariance = (flow[..., None] * weighted).sum(1)
    linear = (covariance[..., None] * inverse(spread)[:, None]).sum(-2)
    offset = mean_flow - (linear * mean_cell[:, None]).sum(-1)
    return torch.cat([offset[..., None], linear], dim=-1)


def cross_correlation(
    seen: Float[Tensor, "N P"], centred: Float[Tensor, "N P"], weights: Float[Tensor, " P"]
) -> Float[Tensor, " N"]:
    """Weighted and normalised, from -1 to 1; ``centred`` has a weighted mean of zero."""
    seen = seen - (weights * seen).sum(-1, keepdim=True)
    energies = (weights * seen**2).sum(-1) * (weights * centred**2).sum(-1)
    return (weights * seen * centred).sum(-1) / (energies + 1e-6).sqrt()


def read(image: Float[Tensor, "H W"], xy: Float[Tensor, "*B 2"]) -> Float[Tensor, "*B"]:
    return sample_image(image[None, None], xy.reshape(1, -1, 2)).reshape(xy.shape[:-1])


def read_windows(
    image: Float[Tensor, "H W"], corner: Float[Tensor, "K 2"], side: int
) -> Float[Tensor, "K S S"]:
    """Squares whose first pixels have the fractional (column, row) ``corner``."""
    centres = torch.arange(side, device=corner.device) + 0.5
    return read(
        image, corner[:, None, None] + torch.stack(torch.meshgrid(centres, centres, indexing="xy"), -1)
    )


def scharr_gradients(windows: Float[Tensor, "K S S"]) -> Float[Tensor, "K 2 S-2 S-2"]:
    along_x = windows.new_tensor(SCHARR) / 32
    return F.conv2d(windows[:, None], torch.stack([along_x, along_x.T])[:, None])


def inside_image(
    corner: Float[Tensor, "K 2"], extent: Float[Tensor, "2"], side: int
) -> Float[Tensor, "K S S"]:
    """The share of each pixel of the windows that is read from the image, and not from its border."""
    index = corner[..., None] + torch.arange(side, device=corner.device)  # K 2 S
    across, down = torch.minimum(index + 1, extent[:, None] - index).clamp(0, 1).unbind(1)
    return down[:, :, None] * across[:, None]


@operator
def determinant(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, " n"]:
    return matrix[:, 0, 0] * matrix[:, 1, 1] - matrix[:, 0, 1] * matrix[:, 1, 0]


def inverse(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, "n 2 2"]:
    """Not finite where there is none; unlike ``torch.linalg.inv`` it does not wait for a GPU to say so."""
    a, b, c, d = matrix.flatten(1).unbind(1)
    return torch.stack([d, -b, -c, a], dim=1).unflatten(1, (2, 2)) / determinant(matrix)[:, None, None]
