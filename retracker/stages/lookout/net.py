"""A small net that notices when a clicked thing has left, and the point has stayed on the ground behind it.

It compares the colours around the query with those around the tracked position, along rays whose samples
thin out with distance. If they differ only in a blob that belonged to the query, that blob was the thing.
``step.py`` reads the rays, and ``retracker weights lookout`` trains it.
"""

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor, nn

RADII = tuple(2 ** (step / 2) for step in range(12))  # pixels at which each ray is read: 1 to 45
NUM_INNER = 4  # of those radii, which stand for the point itself
NUM_PLANES = 6
MIN_SCALE = 15.0  # length in RGB by which differences are divided, at least: noise must stay small
LARGEST = 3.0  # of a difference after that division
Rays = Float[Tensor, "N R P 3"]  # colours by radius and direction


class PointLinear(nn.Module):
    """A linear layer with a matrix product for each point, whose result does not depend on their number."""

    def __init__(self, inputs: int, outputs: int) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.randn(inputs, outputs) / inputs**0.5)
        self.bias = nn.Parameter(torch.zeros(outputs))

    def forward(self, x: Float[Tensor, "N P I"]) -> Float[Tensor, "N P O"]:
        return torch.bmm(x, self.weight.expand(len(x), -1, -1)) + self.bias


class Lookout(nn.Module):
    """Judge each ray beside the opposite one, and then all together. No tracking loss reaches it."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        inputs = 2 * NUM_PLANES * len(RADII)
        self.ray = nn.Sequential(PointLinear(inputs, dim), nn.ReLU(), PointLinear(dim, dim), nn.ReLU())
        self.whole = nn.Sequential(PointLinear(2 * dim + 1, dim), nn.ReLU(), PointLinear(dim, dim))
        self.has_left = nn.Sequential(nn.ReLU(), PointLinear(dim, 1))
        self.thing = nn.Sequential(nn.ReLU(), PointLinear(dim, len(RADII)))
        self.requires_grad_(requires_grad=False)

    def forward(self, first: Rays, present: Rays) -> tuple[Float[Tensor, " N"], Float[Tensor, "N R P"]]:
        """The logits that a thing has left the place, and that each sample of the query showed it."""
        with torch.autocast(first.device.type, enabled=False):
            rays, scale = compare(first, present)
            opposite = rays.roll(rays.shape[1] // 2, dims=1)
            tokens = self.ray(torch.cat([rays, opposite], dim=-1))
            pooled = torch.cat([tokens.mean(1), tokens.amax(1), MIN_SCALE / scale], dim=-1)
            whole = self.whole(pooled[:, None])
            return self.has_left(whole)[:, 0, 0], self.thing(tokens + whole).mT


def inner_colour(rays: Rays) -> Float[Tensor, "N 3"]:
    """The colour at the point itself."""
    return rays[:, :NUM_INNER].mean((1, 2))


def compare(first: Rays, present: Rays) -> tuple[Float[Tensor, "N P features"], Float[Tensor, "N 1"]]:
    """How each sample has changed, and how it differs from the point in either frame; and their unit.

    That unit is the change at the point, so neither colours nor contrast matter.
    """
    then, now = inner_colour(first), inner_colour(present)
    scale = (then - now).norm(dim=-1, keepdim=True).clamp(min=MIN_SCALE)
    axis = F.normalize(then - now, dim=-1)[:, None, None]
    differences = [first - present, first - then[:, None, None], present - now[:, None, None]]
    colours = torch.cat(differences, dim=1).transpose(1, 2)  # N P 3R 3
    planes = torch.cat([(colours * axis).sum(-1), colours.norm(dim=-1)], dim=-1)
    return (planes / scale[..., None]).clamp(-LARGEST, LARGEST), scale
