"""What else tells the verifier whether a track can be trusted: look-alikes, likeness, spots and turning."""

from dataclasses import replace

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

from retracker.geometry.coords import cell_centres
from retracker.models import ops
from retracker.stages.small_objects.state import Sighting
from retracker.stages.turning.state import Turns
from retracker.stages.verifier.net import Evidence
from retracker.types import FeaturePyramid, FramePrediction, TrackState

OWN_CELLS = 1  # around a point's cell that belong to it
NEAR_CELLS = 4  # around it within which a look-alike could change places with it


def with_cues(
    evidence: Evidence,
    features: FeaturePyramid,
    network: TrackState,
    prediction: FramePrediction,
    sighting: Sighting | None,
    turns: Turns | None,
) -> Evidence:
    """Add numbers of about unit size for each point, at its last position in ``network``."""
    nothing = torch.zeros_like(network.last.xy[0]).float()
    of_spots = nothing
    if sighting is not None:
        of_spots = torch.stack([sighting.probability, sighting.leads.float()], dim=-1)
    of_turning = nothing
    if turns is not None:
        of_turning = 1 - torch.stack([turns.belief[:, 0], turns.belief.amax(-1)], dim=-1)
    cues = (rivalry(prediction, network.last.xy[0]), likeness(features, network), of_spots, of_turning)
    return replace(evidence, cues=torch.cat(cues, dim=-1)[None])


def rivalry(prediction: FramePrediction, xy: Float[Tensor, "N 2"]) -> Float[Tensor, "N 4"]:
    """By how much the place ``xy`` beats the dustbin, the cells near it and all others, and how far away the
    best of those others is."""
    grid = prediction.grid
    best, far_cell = ops.best_cells_in_rings(
        prediction.cells[..., :-1], grid, xy[None], OWN_CELLS, NEAR_CELLS
    )
    own, others = best[0, :, :1], best[0, :, 1:]
    margins = own - torch.cat([prediction.cells[0, :, -1:], others], dim=-1)
    distance = (cell_centres(grid, xy.device)[far_cell[0]] - xy).norm(dim=-1, keepdim=True) / grid.stride
    return torch.cat([(0.5 * margins).asinh(), 0.5 * distance.log1p() - 1], dim=-1)


def likeness(features: FeaturePyramid, network: TrackState) -> Float[Tensor, "N 2"]:
    """The cosine between the centre of each template and the frame, on the coarsest level and the next."""
    cosines = []
    for level, template in zip(features.levels[:2], network.templates, strict=False):
        seen = ops.sample_patches(level, network.last.xy, 0)[0, :, 0]
        cosines.append(
            F.cosine_similarity(seen.float(), template[0, :, template.shape[2] // 2].float(), dim=-1)
        )
    return 3 * torch.stack(cosines, dim=-1) - 2
