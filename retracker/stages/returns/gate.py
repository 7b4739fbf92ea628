"""A small network that says whether a place far from the expected one is the lost point.

It sees no pixels and no features, only how well things agree. Thresholds on the same numbers put animals on
their neighbours: whether a match is good enough depends on how many other places are nearly as good.
"""

from dataclasses import dataclass

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from retracker.geometry.coords import inside
from retracker.stages.frame import EncodedFrame
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.returns.search import Proposal, cosines, describe
from retracker.stages.returns.state import Returns
from retracker.types import FramePrediction, TensorStruct

NUM_PROPOSAL_CUES = 29
NUM_START_CUES = 16
LONG_GONE = 8  # frames; longer absences look alike, so that short clips can teach all of them
MARGIN = 0.05  # of cosines: a difference that matters


@dataclass(frozen=True, kw_only=True)
class Attempt(TensorStruct):
    """What is known of the second starts of some points."""

    slots: Int[Tensor, " n"]
    is_tried: Bool[Tensor, " n"]  # other slots may be computed with them
    xy: Float[Tensor, "n 2"]  # where network and patch have ended, in pixels of the working size
    proposal_cues: Float[Tensor, "n cues"]
    start_cues: Float[Tensor, "n more"]


class Gate(nn.Module):
    """Two perceptrons of width ``dim``. It is frozen: no tracking loss reaches it."""

    def __init__(self, dim: int) -> None:
        super().__init__()
        self.screening = perceptron(NUM_PROPOSAL_CUES, dim)
        self.judging = perceptron(NUM_PROPOSAL_CUES + NUM_START_CUES, dim)
        self.requires_grad_(requires_grad=False)

    def screen(self, proposal_cues: Float[Tensor, "n cues"]) -> Float[Tensor, " n"]:
        """The logit that a second start from a proposal will find the point."""
        return self.screening(proposal_cues)[:, 0]

    def forward(self, attempt: Attempt) -> Float[Tensor, " n"]:
        """The logit that the point is visible where its second start has ended."""
        return self.judging(torch.cat([attempt.proposal_cues, attempt.start_cues], dim=1))[:, 0]


def perceptron(num_cues: int, dim: int) -> nn.Sequential:
    return nn.Sequential(
        nn.Linear(num_cues, dim), nn.GELU(), nn.Linear(dim, dim), nn.GELU(), nn.Linear(dim, 1)
    )


def proposal_cues(
    frame: EncodedFrame, known: Returns, proposal: Proposal, first: Float[Tensor, "n 2"], of_first: Tensor
) -> Float[Tensor, "n cues"]:
    """Numbers of about unit size. ``first`` is where the first start has ended, ``of_first`` its ``fit``."""
    scores = torch.stack([proposal.score, proposal.rival_score, proposal.mean_score], dim=1)
    others = torch.stack([proposal.rival_score, known.likeness[:, 0], known.likeness[:, -1]], dim=1)
    cues = (
        nearness(torch.cat([scores, known.likeness], dim=1)),
        margin(proposal.score[:, None] - others),
        resemblance(frame, known, proposal.xy),
        resemblance(frame, known, first)[:, :3],
        of_first,
        distance(proposal.xy, first),
        known.lost_frames.clamp(max=LONG_GONE).float()[:, None] / LONG_GONE,
        inside(first, frame.net_size).float()[:, None],
        border(proposal.xy, frame),
    )
    return torch.cat(cues, dim=1)


def start_cues(
    frame: EncodedFrame,
    known: Returns,
    prediction: FramePrediction,
    aligned: PatchAlignment,
    proposed: Float[Tensor, "n 2"],
    first: Float[Tensor, "n 2"],
) -> Float[Tensor, "n more"]:
    """The same of a second start from ``proposed``."""
    cues = (
        fit(prediction, aligned),
        resemblance(frame, known, aligned.xy),
        distance(aligned.xy, proposed),
        distance(aligned.xy, first),
        distance(aligned.xy, prediction.refined[0].xy[0]),
    )
    return torch.cat(cues, dim=1)


def fit(prediction: FramePrediction, aligned: PatchAlignment) -> Float[Tensor, "n 7"]:
    """What network and patch say of a start."""
    estimates = prediction.coarse, prediction.refined[-1]
    logits = torch.stack(
        [x[0] for estimate in estimates for x in (estimate.certainty, estimate.occlusion)], 1
    )
    of_patch = torch.stack([nearness(aligned.ncc), aligned.accepted.float()], dim=1)
    return torch.cat([logits.float() / 4, of_patch, distance(aligned.xy, prediction.xy[0])], dim=1)


def resemblance(frame: EncodedFrame, known: Returns, xy: Float[Tensor, "n 2"]) -> Float[Tensor, "n 6"]:
    """How like its query a place is, and by how much that beats the query's look-alikes: the match back."""
    values = cosines(known.descriptors, describe(frame, xy[:, None]))
    return torch.cat([nearness(values[:, 0]), margin(values[:, 0] - values[:, 1:].amax(1))], dim=1)


def nearness(cosine: Tensor) -> Tensor:
    """A cosine on a scale on which 0.9 and 0.99 are far apart."""
    return -1 - (1.02 - cosine).log()


def margin(difference: Tensor) -> Tensor:
    return difference.sign() * (difference.abs() / MARGIN).log1p()


def distance(one: Float[Tensor, "n 2"], other: Float[Tensor, "n 2"]) -> Float[Tensor, "n 1"]:
    return (one - other).norm(dim=1, keepdim=True).log1p() / 2 - 1


def border(xy: Float[Tensor, "n 2"], frame: EncodedFrame) -> Float[Tensor, "n 1"]:
    """1 at the frame's border, where the cells around a place are not its own, and 0 from 32 pixels on."""
    height, width = frame.net_size
    room = torch.minimum(xy.amin(1), torch.minimum(width - xy[:, 0], height - xy[:, 1]))
    return (1 - room[:, None] / 32).clamp(0, 1)
