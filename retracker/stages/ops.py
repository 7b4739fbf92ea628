"""The operators of the tracker's stages, defined in plain PyTorch: patches, flow, the affine fit and spots.

On a CPU the kernels of ``retracker/cpu/`` run in their place, unless an operator is edited. Constants
reach them as arguments. Every point is computed by itself.
"""

from math import exp
from typing import NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.geometry.coords import constant, read_image, sample_image, vector
from retracker.models.dispatch import operator

SCHARR = (3 / 32, 10 / 32)  # weights of the central differences beside a pixel, and of its own
BINOMIAL = (1.0, 4.0, 6.0, 4.0, 1.0)  # smooths an image before it is halved (Burt & Adelson 1983)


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
def blur(image: Float[Tensor, "H W"], deviation: float, radius: int) -> Float[Tensor, "H W"]:
    """A Gaussian filter that is cut off beyond ``radius`` pixels; the border repeats."""
    taps = tuple(exp(-((step / deviation) ** 2) / 2) for step in range(-radius, radius + 1))
    return smooth(F.pad(image[None], [radius] * 4, mode="replicate")[0], taps, stride=1)


@operator
def image_pyramid(image: UInt8[Tensor, "H W"], num_levels: int, border: int) -> tuple[Tensor, ...]:
    """An image and its halvings, as floats, each with a mirrored border."""
    levels = [image.float()]
    for _ in range(num_levels - 1):
        levels.append(smooth(pad_mirrored(levels[-1], len(BINOMIAL) // 2), BINOMIAL, stride=2))
    return tuple(pad_mirrored(level, border) for level in levels)


@operator
def read_patches(
    image: Float[Tensor, "H W"], xy: Float[Tensor, "N 2"], affine: Float[Tensor, "N 2 2"], window: PatchWindow
) -> Float[Tensor, "N P"]:
    """Bilinearly read an image at ``xy + affine @ step``, for each step of the window; the border repeats."""
    along_x, along_y = affine[:, None].unbind(-1)  # N 1 2
    x, y = window.steps[..., None]  # P 1
    return read_image(image, xy[:, None].addcmul(along_x, x).addcmul(along_y, y))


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
    Pixels with a zero in the solver's last row, that of the gain, do not count in the correlation.
    """
    weights = F.normalize(window.weights * (solver[:, 6] != 0), p=1)
    at_start = seen = read_patches(image, xy, affine, window)
    identity = vector(xy.device, 1, 0, 0, 1).view(2, 2)
    bounds = 2 * [limits.shift] + 4 * [limits.turn]
    most = vector(xy.device, *bounds)
    least = vector(xy.device, *(-bound for bound in bounds))
    for _ in range(rounds):
        # The patch would have to move by this change to look as the image does, so the image moves back.
        change = (solver * seen[:, None]).sum(-1)
        change = change[:, :6] / change[:, 6:].clamp(min=limits.min_gain)
        shift, turn = change.clamp(least, most).split([2, 4], dim=1)
        affine = (affine[..., None] * inverse(identity + turn.unflatten(1, (2, 2)))[:, None]).sum(-2)
        xy = xy - (affine * shift[:, None]).sum(-1)
        seen = read_patches(image, xy, affine, window)
    before, after = cross_correlation(torch.stack([at_start, seen]), values, weights)
    return xy, affine, before, after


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
    extent = vector(corner.device, *source.shape[::-1]) - 2 * solver.border

    def overlaps(first: Float[Tensor, "K 2"]) -> Bool[Tensor, " K"]:
        return ((first >= -solver.window) & (first < extent)).all(-1)

    wider = read_windows(source, corner + solver.border - 1, solver.window + 2)
    window = wider[:, 1:-1, 1:-1]
    gradients = scharr_gradients(wider) * inside_image(corner, extent, solver.window)[:, None]  # K 2 S S
    structure = torch.einsum("kars,kbrs->kab", gradients, gradients)
    xx, xy, _, yy = structure.flatten(1).unbind(1)
    smaller_eigenvalue = (xx + yy - ((xx - yy) ** 2 + 4 * xy**2).sqrt()) / 2

    found = overlaps(corner) & (smaller_eigenvalue >= solver.min_texture * solver.window**2)
    inverse_structure = inverse(structure)
    moving = found
    last_step = torch.full_like(motion, torch.inf)
    for _ in range(solver.rounds):
        found = found & (overlaps(corner + motion) | ~moving)
        moving = moving & found
        difference = window - read_windows(target, corner + motion + solver.border, solver.window)
        mismatch = (gradients * difference[:, None]).sum((-2, -1))
        step = (inverse_structure * mismatch[:, None]).sum(-1)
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
    products = basis[..., None] * torch.cat([basis, flow], dim=1)[:, None]
    near_support = support * nearness

    def residuals(affine: Float[Tensor, "N 2 3"]) -> Float[Tensor, "N K"]:
        return ((affine[:, None] * basis[:, None]).sum(-1) - flow).square().sum(-1)

    affine = start
    for scale in scales:
        weights = near_support * (1 + residuals(affine) / scale**2) ** -2  # Geman-McClure
        affine = affine_fit((weights[..., None, None] * products).sum(1), ridge)
    return affine, residuals(affine)


def affine_fit(sums: Float[Tensor, "N 3 5"], ridge: float) -> Float[Tensor, "N 2 3"]:
    """Least squares, from the weighted sums of (1, x, y) times (1, x, y, flow); zero without any weight.

    The ``ridge`` holds the linear part back.
    """
    moments = sums / sums[:, :1, :1].clamp(min=1e-20)
    mean = moments[:, 0, 1:]
    mean_cell, mean_flow = mean.split(2, dim=1)
    covariances = moments[:, 1:, 1:].addcmul(mean_cell[..., None], mean[:, None], value=-1)
    spread, covariance = covariances.mT.split(2, dim=1)
    damped = spread + vector(sums.device, ridge, 0, 0, ridge).view(2, 2)
    linear = (covariance[..., None] * inverse(damped)[:, None]).sum(-2)
    offset = mean_flow - (linear * mean_cell[:, None]).sum(-1)
    return torch.cat([offset[..., None], linear], dim=-1)


@operator
def read_circles(
    image: UInt8[Tensor, "H W 3"],
    centres: Float[Tensor, "... 2"],
    radius: Float[Tensor, "..."],
    directions: Float[Tensor, "P 2"],
) -> Float[Tensor, "... P 3"]:
    """The nearest pixel in each direction on a circle around each centre; the border repeats."""
    height, width = image.shape[:2]
    places = centres[..., None, :] + radius[..., None, None] * directions
    columns, rows = places.long().unbind(-1)
    return image[rows.clamp(0, height - 1), columns.clamp(0, width - 1)].float()


@operator
def circle_changes(
    before: UInt8[Tensor, "H W 3"],
    after: UInt8[Tensor, "h w 3"],
    centres: Float[Tensor, "... 2"],
    shift: Float[Tensor, "2"],
    radius: Float[Tensor, "..."],
    directions: Float[Tensor, "P 2"],
) -> Float[Tensor, "... P"]:
    """The distances in RGB between the pixels of circles in one image, and of shifted ones in another."""
    old = read_circles(before, centres, radius, directions)
    new = read_circles(after, centres + shift, radius, directions)
    return (new - old).norm(dim=-1)


@operator
def stands_out(
    core: Float[Tensor, "*N I 3"], rim: Float[Tensor, "*N O 3"], contrast: Float[Tensor, "*N 3"], spared: int
) -> Float[Tensor, "*N"]:
    """By how much the colours of a core exceed all but ``spared`` of those around it, along ``contrast``."""
    axis = (contrast / contrast.norm(dim=-1, keepdim=True).clamp(min=1))[..., None, :]
    inside = (core * axis).sum(-1)
    outside = (rim * axis).sum(-1).topk(1 + spared).values[..., -1]
    return (inside.mean(-1) + inside.amin(-1)) / 2 - outside


@operator
def crop_cells(
    image: UInt8[Tensor, "H W 3"], centres: Float[Tensor, "N 2"], cell: Float[Tensor, " N"], side: int
) -> Float[Tensor, "N 3 S S"]:
    """Square cells of ``cell`` pixels around each centre; the border repeats.

    A cell is the mean of four bilinear samples. Both are whole numbers, as in an image of bytes.
    """
    steps = (torch.arange(2 * side, device=centres.device) + 0.5 - side) / 2
    offsets = torch.stack(torch.meshgrid(steps, steps, indexing="xy"), dim=-1)
    places = centres[:, None, None] + cell[:, None, None, None] * offsets  # N 2S 2S 2
    samples = sample_image(image.permute(2, 0, 1)[None].float(), places.reshape(1, -1, 2))
    samples = samples.reshape(len(centres), 2 * side, 2 * side, 3).permute(0, 3, 1, 2)
    return (F.avg_pool2d(samples.round(), 2) + 0.5).floor()


@operator
def colour_planes(
    after: Float[Tensor, "N 3 S S"],
    before: Float[Tensor, "N 3 S S"],
    colour: Float[Tensor, "N 3"],
    axis: Float[Tensor, "N 3"],
    gains: Float[Tensor, "N 3"],
) -> Float[Tensor, "N 6 S S"]:
    """How two windows differ from a ``colour``, and from each other, each times its gain.

    First the three differences along a unit ``axis`` in RGB, then their lengths across it; of all the asinh.
    """
    colour = colour[..., None, None]
    axis = axis[:, None, :, None, None]
    differences = torch.stack([after - colour, before - colour, after - before], dim=1)  # N 3 3 S S
    differences = differences * gains[..., None, None, None]
    along = (differences * axis).sum(2)
    across = (differences - along[:, :, None] * axis).square().sum(2).sqrt()
    return torch.cat([along, across], dim=1).asinh()


def smooth(image: Float[Tensor, "H W"], taps: tuple[float, ...], stride: int) -> Float[Tensor, "h w"]:
    """Weighted means along rows and columns. It is no convolution, which GPUs compute with fewer digits."""
    weights = vector(image.device, *taps) / sum(taps)
    across = (image.unfold(1, len(taps), stride) * weights).sum(-1)
    return (across.unfold(0, len(taps), stride) * weights).sum(-1)


def pad_mirrored(image: Float[Tensor, "H W"], border: int) -> Float[Tensor, "h w"]:
    """Unlike torch's own reflection, it takes a border that is wider than the image."""
    rows, columns = (mirrored_indices(length, border, image.device) for length in image.shape)
    return image[rows[:, None], columns]


@constant
def mirrored_indices(length: int, border: int, device: torch.device) -> Int[Tensor, " n"]:
    period = max(1, 2 * (length - 1))
    indices = torch.arange(-border, length + border, device=device) % period
    return torch.minimum(indices, period - indices)


def cross_correlation(
    seen: Float[Tensor, "*B N P"], centred: Float[Tensor, "N P"], weights: Float[Tensor, "N P"]
) -> Float[Tensor, "*B N"]:
    """Weighted and normalised, from -1 to 1; ``centred`` has a weighted mean of zero."""
    seen = seen - (weights * seen).sum(-1, keepdim=True)
    weighted = weights * seen
    energies = (weighted * seen).sum(-1) * (weights * centred**2).sum(-1)
    return (weighted * centred).sum(-1) / (energies + 1e-6).sqrt()


def read_windows(
    image: Float[Tensor, "H W"], corner: Float[Tensor, "K 2"], side: int
) -> Float[Tensor, "K S S"]:
    """Squares whose first pixels have the fractional (column, row) ``corner``."""
    centres = torch.arange(side, device=corner.device) + 0.5
    return read_image(
        image, corner[:, None, None] + torch.stack(torch.meshgrid(centres, centres, indexing="xy"), -1)
    )


def scharr_gradients(windows: Float[Tensor, "K S S"]) -> Float[Tensor, "K 2 S-2 S-2"]:
    """By sums, not by a convolution, which cuDNN may round to the ten bits of TF32."""
    side, middle = SCHARR
    dx = windows[:, :, 2:] - windows[:, :, :-2]
    dy = windows[:, 2:] - windows[:, :-2]
    along_x = side * (dx[:, :-2] + dx[:, 2:]) + middle * dx[:, 1:-1]
    along_y = side * (dy[..., :-2] + dy[..., 2:]) + middle * dy[..., 1:-1]
    return torch.stack([along_x, along_y], dim=1)


def inside_image(
    corner: Float[Tensor, "K 2"], extent: Float[Tensor, "2"], side: int
) -> Float[Tensor, "K S S"]:
    """The share of each pixel of the windows that is read from the image, and not from its border."""
    index = corner[..., None] + torch.arange(side, device=corner.device)  # K 2 S
    across, down = torch.minimum(index + 1, extent[:, None] - index).clamp(0, 1).unbind(1)
    return down[:, :, None] * across[:, None]


@operator
def determinant(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, " n"]:
    return (matrix[:, 0, 0] * matrix[:, 1, 1]).addcmul(matrix[:, 0, 1], matrix[:, 1, 0], value=-1)


def inverse(matrix: Float[Tensor, "n 2 2"]) -> Float[Tensor, "n 2 2"]:
    """Not finite where there is none; unlike ``torch.linalg.inv`` it does not wait for a GPU to say so."""
    adjugate = matrix.flip(1, 2).mT * vector(matrix.device, 1, -1, -1, 1).view(2, 2)
    return adjugate / determinant(matrix)[:, None, None]
