"""Refine matches between two images to a fraction of a pixel, from the working size up to full resolution."""

from dataclasses import replace
from math import log2

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale
from retracker.media.resizing import Size, resize, zoom
from retracker.tracking.alignment import (
    Grey,
    PatchAlignment,
    align_patches,
    extract_patches,
    grey,
)
from retracker.tracking.groups import GROUP_SIZE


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
