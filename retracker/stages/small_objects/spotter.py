"""A small CNN that finds a ball, a bead or a fish's head again by its colour, its size and its motion.

Around a small thing the tracker's features describe mostly the ground. This net sees a window of two frames,
scaled to the thing's size and expressed relative to its colour, so it has nothing else to hold on to.
``windows.py`` cuts the windows, and ``loss.py`` has what it learns.
"""

from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.geometry.coords import constant
from retracker.types import TensorStruct

NUM_PLANES = 6  # likeness to the spot's colour and difference of hue: in both frames, and of their change
NUM_PRIORS = 6
COASTING = 0.6  # of its speed that a missing spot is taken to keep from frame to frame: it may have been hit


@dataclass(frozen=True, kw_only=True)
class SpotWindow(TensorStruct):
    """A square of cells around the place to which a spot was moving."""

    planes: Float[Tensor, "B C S S"]
    velocity: Float[Tensor, "B 2"]  # cells per frame; 0 if it is not known
    has_velocity: Float[Tensor, " B"]  # 1 or 0
    missing: Float[Tensor, " B"]  # frames since the spot was last seen, not counting this one

    def priors(self) -> Float[Tensor, "B P S S"]:
        """How far each cell is from where the spot is expected, and from where it was."""
        steps, from_expected = window_cells(self.planes.shape[-1], self.planes.device)
        speed = self.velocity.norm(dim=-1)[:, None, None]
        missing = self.missing[:, None, None]
        travelled = (self.velocity * coasted(self.missing[:, None]))[..., None, None]
        from_last = ((steps + travelled[:, 0]).square() + (steps[:, None] + travelled[:, 1]).square()).sqrt()
        priors = (
            from_expected.log1p() - 2,
            (from_expected / (1 + 0.25 * speed) / (1 + missing)).log1p() - 1,
            from_last.log1p() - 2,
            speed.log1p() - 1,
            missing.log1p(),
            self.has_velocity[:, None, None],
        )
        return torch.stack(torch.broadcast_tensors(*priors), dim=1)


class Spotter(nn.Module):
    """Classify a spot into one cell of its window, or into a dustbin. No tracking loss reaches it."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.look = nn.Sequential(
            nn.Conv2d(NUM_PLANES, dim, 3, padding=1),
            nn.ReLU(),
            nn.Conv2d(dim, dim, 3, padding=2, dilation=2),
            nn.ReLU(),
        )
        self.surroundings = nn.Sequential(nn.Conv2d(dim, dim, 3, padding=5, dilation=5), nn.ReLU())
        self.head = nn.Sequential(nn.Conv2d(dim + NUM_PRIORS, dim, 1), nn.ReLU(), nn.Conv2d(dim, 1, 1))
        self.requires_grad_(requires_grad=False)

    def forward(self, window: SpotWindow) -> Float[Tensor, "B classes"]:
        """Logits of the cells, row by row, and last of the dustbin: the spot is not to be seen here."""
        with torch.autocast(window.planes.device.type, enabled=False):
            look = self.look(window.planes.contiguous(memory_format=torch.channels_last))
            look = look + self.surroundings(look)
            priors = window.priors().contiguous(memory_format=torch.channels_last)
            cells = self.head(torch.cat([look, priors], dim=1)).flatten(1)
        return torch.cat([cells, torch.zeros_like(cells[:, :1])], dim=1)


def coasted[Frames: (Tensor, float)](missing: Frames) -> Frames:
    """How far a spot is expected from where it was last seen, in steps of the speed that it had there."""
    return (1 - COASTING ** (1 + missing)) / (1 - COASTING)


@constant
def window_cells(side: int, device: torch.device) -> tuple[Float[Tensor, " S"], Float[Tensor, "S S"]]:
    """How far a window's rows and columns are from its centre, and how far its cells."""
    steps = torch.arange(side, device=device, dtype=torch.float32) + 0.5 - side / 2
    return steps, (steps.square() + steps[:, None].square()).sqrt()
