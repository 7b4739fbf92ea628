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

from retracker.geometry.coords import clamped, constant, read_image, vector
from retracker.models.dispatch import operator

SCHARR = (3 / 32, 10 / 32)  # weights of the central differences beside a pixel, and of its own
BINOMIAL = (1.0, 4.0, 6.0, 4.0, 1.0)  # smooths an image before it is halved (Burt & Adelson 1983)
LEAST_WEIGHT = 1e-30  # only keeps a fit without any support from dividing by zero; it is zero then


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
    red, green, blue = image
    return (weights[0] * red).add(green, alpha=weights[1]).add(blue, alpha=weights[2])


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
    entries, identity, least, most = step_layout(limits, xy.device)
    warp = torch.cat([affine, xy[..., None]], dim=-1)
    for _ in range(rounds):
        # The patch would have to move by this change to look as the image does, so the image moves back.
        change = (solver * seen[:, None]).sum(-1)
        gain = change[:, 6:, None].clamp(min=limits.min_gain)
        step = identity.addcdiv(change[:, entries], gain).clamp(least, most)
        cofactors = torch.linalg.cross(step[:, :3], step[:, 1:])  # the last of them is the determinant
        warp = (warp[:, :, None] * (cofactors / cofactors[:, 2:, 2:])[:, None]).sum(-1)
        xy, affine = warp[..., 2], warp[..., :2]
        seen = read_patches(image, xy, affine, window)
    before, after = cross_correlation(torch.stack([at_start, seen]), values, weights)
    return xy, affine, before, after


@constant
def step_layout(limits: StepLimits, device: torch.device) -> tuple[Tensor, ...]:
    """A step as a 3 x 3 matrix: which row of the solver changes each entry, the identity, and the bounds.

    Its rows come in the order 1, 2, 0, 1, so that the cross products of neighbours are its cofactors.
    """
    rows = torch.tensor([1, 2, 0, 1], device=device)
    entries = torch.tensor([[2, 3, 0], [4, 5, 1], [6, 6, 6]], device=device)[rows]
    identity = torch.eye(3, dtype=torch.float32, device=device)[rows]
    reach = vector(device, *2 * [limits.shift], *4 * [limits.turn], 0)[entries]
    return entries, identity, identity - reach, identity + reach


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
    return read_image(masks, xy)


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
    device = points.device
    known = F.pad(torch.cat([cells.T, flow.T]), (0, 0, 1, 0), value=1.0)  # 1, x, y and the flow: 5 K
    # Each cell's term of the normal equations, 3 5 K. The ridge holds the linear part back.
    terms = diagonal(device, 0, ridge, ridge)[..., None].addcmul(known[:3, None], known)
    near_support = support * falloff(torch.hypot(*(known[1:3] - points[..., None]).unbind(1)), 1.0)
    floor = diagonal(device, LEAST_WEIGHT, LEAST_WEIGHT, LEAST_WEIGHT)[..., None]
    unknowns = diagonal(device, -1, -1, -1).expand(len(points), -1, -1)

    def errors(affine: Float[Tensor, "N 2 3"]) -> Float[Tensor, "N K"]:
        offset, along_x, along_y = affine.split(1, dim=-1)
        error = (offset - known[3:]).addcmul(along_x, known[1]).addcmul(along_y, known[2])
        return torch.hypot(*error.unbind(1))

    affine = start
    for scale in scales:
        weights = near_support * falloff(errors(affine), scale)
        equations = floor.addcmul(weights[:, None, None], terms).sum(-1)
        affine = eliminate(torch.cat([equations, unknowns], dim=1), 3).mT
    return affine, errors(affine).square()


def falloff(distance: Float[Tensor, "N K"], scale: float) -> Float[Tensor, "N K"]:
    """The weights of Geman and McClure: 1 at no distance, and a quarter at ``scale``."""
    return vector(distance.device, 1).addcmul(distance, distance, value=scale**-2) ** -2


@constant
def diagonal(device: torch.device, *numbers: float | int) -> Float[Tensor, "3 5"]:
    """Normal equations with these numbers on the diagonal, and zeros as their two right-hand sides."""
    return F.pad(vector(device, *numbers).diag(), (0, 2))


def eliminate(blocks: Float[Tensor, "N R C"], size: int) -> Float[Tensor, "N r c"]:
    """``D - C @ inverse(A) @ B`` of ``[[A, B], [C, D]]``, with a positive definite A of ``size`` rows.

    Gaussian elimination without pivoting. Unlike torch's solvers, a compiler can fuse it.
    """
    for _ in range(size):
        pivot_row = blocks[:, :1, 1:] / blocks[:, :1, :1]
        blocks = blocks[:, 1:, 1:].addcmul(blocks[:, 1:, :1], pivot_row, value=-1)
    return blocks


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
    columns, rows = clamped(places.long(), height, width).unbind(-1)
    return image[rows, columns].float()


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
    return inside.mean(-1).lerp(inside.amin(-1), 0.5) - outside


@operator
def crop_cells(
    image: UInt8[Tensor, "H W 3"], centres: Float[Tensor, "N 2"], cell: Float[Tensor, " N"], side: int
) -> Float[Tensor, "N 3 S S"]:
    """Square cells of ``cell`` pixels around each centre; the border repeats.

    A cell is the mean of four bilinear samples. Both are whole numbers, as in an image of bytes.
    """
    places = centres[:, None, None].addcmul(cell[:, None, None, None], half_cells(side, centres.device))
    samples = read_image(image.permute(2, 0, 1).float(), places).transpose(0, 1)
    return (F.avg_pool2d(samples.round(), 2) + 0.5).floor()


@constant
def half_cells(side: int, device: torch.device) -> Float[Tensor, "2S 2S 2"]:
    """The centres of the quarters of a window's cells, in cells from its centre."""
    steps = (torch.arange(2 * side, dtype=torch.float32, device=device) + 0.5 - side) / 2
    return torch.stack(torch.meshgrid(steps, steps, indexing="xy"), dim=-1)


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
    across = differences.addcmul(along[:, :, None], axis, value=-1).square().sum(2).sqrt()
    return torch.cat([along, across], dim=1).asinh()


def smooth(image: Float[Tensor, "H W"], taps: tuple[float, ...], stride: int) -> Float[Tensor, "h w"]:
    """Weighted means along rows and columns. It is no convolution, which GPUs compute with fewer digits."""
    weights = vector(image.device, *(tap / sum(taps) for tap in taps))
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
    seen: Float[Tensor, "B N P"], centred: Float[Tensor, "N P"], weights: Float[Tensor, "N P"]
) -> Float[Tensor, "B N"]:
    """Weighted and normalised, from -1 to 1; ``centred`` has a weighted mean of zero."""
    seen = seen - (weights * seen).sum(-1, keepdim=True)
    patches = torch.cat([seen, centred[None]]) * weights.sqrt()
    lengths = patches.norm(dim=-1)
    scale = (lengths[:-1] * lengths[-1]).hypot(vector(seen.device, 1e-3))  # never zero
    return (patches[:-1] * patches[-1]).sum(-1) / scale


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
