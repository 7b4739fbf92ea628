"""How a point's features would look if the image were turned: one linear map for each angle and level.

Features that were never trained to be steerable are nearly so all the same (Bökman et al. 2024, "Steerers").
So a template is turned without its image, and without encoding anything again. ``regression.py`` fits the
maps by least squares.
"""

from collections.abc import Sequence
from math import isqrt, tau

import torch
import torch.nn.functional as F
from jaxtyping import Float, Int
from torch import Tensor, nn

from retracker.geometry.coords import constant, patch_offsets
from retracker.models import ops


class Steerer(nn.Module):
    """Maps for ``num_angles`` equal steps of a full turn, clockwise in the image; they start as identities.

    ``channels`` are those of the backbone's levels, and last of the coarse matcher's; 0 for the coarsest
    levels leaves their features as they are. It is frozen. Each point has a matrix product of its own, so its
    result does not depend on how many there are.
    """

    def __init__(self, channels: Sequence[int], num_angles: int) -> None:
        super().__init__()
        if num_angles < 3:
            raise ValueError(f"steerer.num_angles: expected 3 or more, got {num_angles}")
        if not any(channels):
            raise ValueError(f"steerer.channels: expected some on at least one level, got {channels}")
        self.num_angles = num_angles
        self.maps = nn.ParameterList(torch.eye(count).repeat(num_angles, 1, 1) for count in channels)
        self.requires_grad_(requires_grad=False)

    @property
    def first_level(self) -> int:
        """The coarsest level that has maps: angles are estimated there."""
        return next(level for level, maps in enumerate(self.maps) if maps.numel())

    def forward(
        self, patches: Float[Tensor, "N P C"], level: int, angle: Int[Tensor, " N"]
    ) -> Float[Tensor, "N P C"]:
        """Square patches of one level, each turned by its own number of steps."""
        cells = torch.bmm(resampling(patches.shape[1], self.num_angles, patches.device)[angle], patches)
        return self.steer(cells, level, angle)

    def steer(
        self, cells: Float[Tensor, "N P C"], level: int, angle: Int[Tensor, " N"]
    ) -> Float[Tensor, "N P C"]:
        """Turn the features of each cell where it is; they keep their length.

        Channels beyond those of the maps, which are DINOv2's, stay as they are.
        """
        maps = self.maps[level]
        if not maps.numel():
            return cells
        own, others = cells[..., : maps.shape[-1]], cells[..., maps.shape[-1] :]
        turned = ops.with_lengths(ops.mapped(own, maps, angle), own, ops.TINY_NORM)
        return torch.cat([turned, others], dim=-1) if others.shape[-1] else turned

    def similarities(
        self, patches: Float[Tensor, "N P C"], others: Float[Tensor, "N P C"], level: int
    ) -> Float[Tensor, "N A"]:
        """The mean cosine between the cells of ``others`` and those of ``patches`` at every angle."""
        count, area, _ = patches.shape
        steered = self.at_all_angles(patches, level)
        # Turning the others' cells back costs less than turning the patch's for each angle.
        back = resampling_back(area, self.num_angles, patches.device)
        unturned = torch.bmm(back.expand(count, -1, -1), others).view_as(steered)
        lengths = (steered.norm(dim=-1) * unturned.norm(dim=-1)).clamp(min=1e-8)
        return ((steered * unturned).sum(-1) / lengths).mean(1)

    def centres(self, patches: Float[Tensor, "N P C"], level: int) -> Float[Tensor, "N A C"]:
        """The direction of each patch's centre cell at every angle."""
        centre = patches[:, patches.shape[1] // 2, None]
        return F.normalize(self.at_all_angles(centre, level)[:, 0], dim=-1)

    def at_all_angles(self, cells: Float[Tensor, "N P C"], level: int) -> Float[Tensor, "N P A C"]:
        side_by_side = self.maps[level].transpose(0, 1).flatten(1).expand(len(cells), -1, -1)
        return torch.bmm(cells, side_by_side).unflatten(-1, (self.num_angles, -1))


@constant
def turned_offsets(radius: int, num_angles: int, device: torch.device) -> Float[Tensor, "A P 2"]:
    """Where the cells of a patch go, from its centre, when it is turned by each angle."""
    angles = torch.arange(num_angles, device=device, dtype=torch.float32)[:, None] * (tau / num_angles)
    x, y = patch_offsets(radius, device).unbind(-1)
    return torch.stack([x * angles.cos() - y * angles.sin(), x * angles.sin() + y * angles.cos()], dim=-1)


@constant
def resampling(area: int, num_angles: int, device: torch.device) -> Float[Tensor, "A P P"]:
    """Bilinear weights by which each cell of a turned patch mixes those of the upright one."""
    radius = isqrt(area) // 2
    sources = turned_offsets(radius, num_angles, device)[-torch.arange(num_angles)].clamp(-radius, radius)
    distance = (sources[:, :, None] - patch_offsets(radius, device)).abs()
    return (1 - distance).clamp(min=0).prod(-1)


@constant
def resampling_back(area: int, num_angles: int, device: torch.device) -> Float[Tensor, "PA P"]:
    """The weights that turn a patch back: a row for each cell and, within that, for each angle."""
    back = resampling(area, num_angles, device)[-torch.arange(num_angles, device=device)]
    return back.transpose(0, 1).flatten(0, 1)
