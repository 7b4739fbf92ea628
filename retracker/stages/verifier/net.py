"""A recurrent network that judges each track by how well its independent estimates have agreed.

The tracker, the aligned patch and the motion layer each say where a point is. A point that has slipped onto
an occluder or a similar place soon looks right to the tracker, which remembers the new place; that the three
once disagreed still shows here. It sees no pixels. ``loss.py`` has what it learns.
"""

from dataclasses import dataclass

import torch
from jaxtyping import Bool, Float
from torch import Tensor, nn

from retracker.models.attention import zero_init
from retracker.stages.verifier.settings import VerifierConfig
from retracker.types import Estimate, TensorStruct

NUM_FEATURES = 25  # 15 distances between six positions, 4 logits, 6 others
NUM_CUES = 10  # of ``cues.py``
PRECISION = 0.1  # px: smaller distances look alike
BORDER = 4.0  # px from the frame's border within which the distance to it matters


@dataclass(frozen=True, kw_only=True)
class Evidence(TensorStruct):
    """What is known of points in T frames, px of the working size."""

    coarse: Estimate
    refined: Estimate
    aligned: Float[Tensor, "T N 2"]  # the patch's position where it fits, else the refined one
    fits: Bool[Tensor, "T N"]
    ncc: Float[Tensor, "T N"]
    previous: Float[Tensor, "T N 2"]
    velocity: Float[Tensor, "T N 2"]  # into the previous frame
    layer_xy: Float[Tensor, "T N 2"]  # these three: of the motion layers
    layer_motion: Float[Tensor, "T N 2"]
    layer_votes: Float[Tensor, "T N"]
    extent: Float[Tensor, "T N 2"]  # the frame's width and height
    cues: Float[Tensor, "T N cues"] | None = None  # for verifiers that take them

    def features(self) -> Float[Tensor, "T N F"]:
        """Numbers of about unit size, which do not depend on the direction of motion."""
        predicted = self.previous, self.previous + self.velocity, self.previous + self.layer_motion
        xy = torch.stack([self.aligned, self.layer_xy, self.refined.xy, *predicted])
        one, other = torch.triu_indices(len(xy), len(xy), 1, device=xy.device)
        steps = torch.cat([xy[one] - xy[other], (self.coarse.xy - self.aligned)[None]])
        logits = [logit for x in (self.coarse, self.refined) for logit in (x.certainty, x.occlusion)]
        features = (
            0.5 * (steps.norm(dim=-1) + PRECISION).log(),
            (0.5 * torch.stack([*logits, self.layer_votes])).asinh(),
            (torch.minimum(xy[:2], self.extent - xy[:2]).amin(-1) / BORDER).tanh(),
            torch.stack([1 + 0.5 * (1.005 - self.ncc).log(), self.fits.float()]),
        )
        return torch.cat(features).movedim(0, -1).contiguous()


class Verifier(nn.Module):
    """A GRU with a state of ``dim`` numbers for each point. It is frozen: no tracking loss reaches it.

    With ``cues`` it also hears of look-alikes, spots and turning, through a layer that starts at zero.
    """

    def __init__(self, dim: int, cues: bool = False) -> None:
        super().__init__()
        self.dim = dim
        self.embed = nn.Sequential(nn.Linear(NUM_FEATURES, dim), nn.GELU())
        self.cues = None
        if cues:
            self.cues = nn.Sequential(nn.Linear(NUM_CUES, dim), nn.GELU(), zero_init(nn.Linear(dim, dim)))
        self.gru = nn.GRUCell(dim, dim)
        self.head = nn.Sequential(nn.Linear(2 * dim, dim), nn.GELU(), nn.Linear(dim, 2))
        self.requires_grad_(requires_grad=False)

    def forward(
        self,
        evidence: Evidence,
        state: Float[Tensor, "N D"] | None = None,
        max_blend: float = VerifierConfig.max_blend,
    ) -> tuple[Float[Tensor, "T N 2"], Float[Tensor, "T N"], Float[Tensor, "N D"]]:
        """Positions between the patch's and the tracker's, the probability that the points are visible
        there, and the next state. That of a new point is zero."""
        with torch.autocast(evidence.ncc.device.type, enabled=False):
            tokens = self.embed(evidence.features())
            if self.cues is not None:
                tokens = tokens + self.cues(evidence.cues)
            states = torch.stack([state := self.gru(token, state) for token in tokens])
            blend, correct = (x.sigmoid() for x in self.head(torch.cat([tokens, states], -1)).unbind(-1))
        blend = blend * (max_blend * (1 - evidence.ncc)).clamp(0, 1)
        xy = evidence.aligned + blend[..., None] * (evidence.refined.xy - evidence.aligned)
        return xy, correct, states[-1]
