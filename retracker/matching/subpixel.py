"""Subpixel refinement of matches: patch alignment from the working size up to full resolution."""

from dataclasses import replace
from math import log2

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.cpu.accelerate import tracking_kernels
from retracker.geometry.coords import rescale
from retracker.media.resizing import Size, resize, zoom
from retracker.stages.patches.alignment import PatchAlignment, align_patches, extract_patches, grey


def refine_subpixel(
    images: tuple[UInt8[Tensor, "3 Ha Wa"], UInt8[Tensor, "3 Hb Wb"]],
    ends: tuple[Float[Tensor, "N 2"], Float[Tensor, "N 2"]],
    working: tuple[Size, Size],
) -> PatchAlignment:
    """Move each match in the second image to where the patch around its end in the first image fits best.

    ``ends`` are in pixels of the two ``images``. ``working`` holds the sizes at which the matches were found,
    where objects appear about equally large in both images. From there, the patches are aligned once for
    each doubling of the resolution.
    """
    image_a, image_b = (image.cpu() for image in images)
    points_a, points_b = (points.float() for points in ends)
    full_a, full_b = ((image.shape[-2], image.shape[-1]) for image in images)
    growth_a = zoom(working[0], full_a)
    growth_b = zoom(working[1], full_b)
    estimate = PatchAlignment(
        xy=points_b,
        affine=torch.diag(growth_b / growth_a).expand(len(points_b), 2, 2),
        accepted=torch.zeros(len(points_b), dtype=torch.bool),
        ncc=torch.zeros(len(points_b)),
    )
    if not len(points_b):
        return estimate

    num_levels = max(1, round(log2(max(growth_a.max().item(), growth_b.max().item()))))
    with torch.inference_mode(), tracking_kernels():
        for level in range(1, num_levels + 1):
            size_a = _size_between(full_a, growth_a, level / num_levels)
            size_b = _size_between(full_b, growth_b, level / num_levels)
            grey_a = grey(resize(image_a, size_a))
            grey_b = grey(resize(image_b, size_b))

            # Convert the estimate to this level's pixels, align it, and convert it back.
            shrink_a = zoom(full_a, size_a)
            shrink_b = zoom(full_b, size_b)
            start = replace(
                estimate,
                xy=rescale(estimate.xy, full_b, size_b),
                affine=shrink_b[:, None] * estimate.affine / shrink_a,
            )
            patches = extract_patches(grey_a, rescale(points_a, full_a, size_a))
            aligned = align_patches(patches, grey_b, start)
            estimate = replace(
                aligned,
                xy=rescale(aligned.xy, size_b, full_b),
                affine=aligned.affine / shrink_b[:, None] * shrink_a,
                accepted=estimate.accepted | aligned.accepted,
            )
    return estimate.map(torch.clone)  # clones of inference tensors are ordinary ones, which users can modify


def _size_between(full: Size, growth: Float[Tensor, "2"], share: float) -> Size:
    """Interpolate geometrically between the working size (``share`` 0) and the full size (``share`` 1)."""
    scale_x, scale_y = (growth ** (share - 1)).tolist()
    height, width = full
    return max(1, round(height * scale_y)), max(1, round(width * scale_x))
