"""A coarse matcher and a refiner that also go by what DINOv2 sees: those of ``model=dino``.

A point's token has DINOv2's channels after the CNN's, so the memory keeps both. The layers here never see
those channels, only their cosines with the frame: what is learnt of rendered clips then holds for real ones.
They all start at zero, so that step 0 is the network without them.
"""

from dataclasses import replace

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor, nn

from retracker.geometry.coords import grid_of, patch_offsets, sample
from retracker.models import ops
from retracker.models.attention import full_precision, zero_init
from retracker.models.coarse import CoarseMatcher
from retracker.models.dispatch import operator
from retracker.models.refiner import Refiner
from retracker.types import CellGrid, Estimate, FeatureLevel, FeaturePyramid, MatchLevel, TrackState

NUM_LOOKS = 2  # of a point: that of its query, and the mean of the remembered ones
RADIUS = 2  # steps: the window in which similarity is read around a place
STEP_CELLS = 1.5  # cells of one such step
NUM_FEATURES = NUM_LOOKS * ((2 * RADIUS + 1) ** 2 + 3)
HIDDEN = 64
COSINE_GAIN = 4.0  # brings differences of cosines to about unit size
LOGIT_GAIN = 10.0  # so that a few hundred steps suffice to weigh DINOv2 against the CNN


class SemanticMatcher(CoarseMatcher):
    """A cell's logit falls with its shortfall: how far DINOv2's cosine there is below the frame's best."""

    independent_points = True

    def add_layers(self) -> None:
        self.semantic_cells = nn.Parameter(torch.zeros(2, NUM_LOOKS, 1))  # of the shortfall, and its square
        self.semantic_dustbin = head(2 * NUM_LOOKS, 1)
        self.semantic_belief = head(NUM_FEATURES + 2, 2)

    def encode(self, pyramid: FeaturePyramid) -> MatchLevel:
        """The CNN's cells, with DINOv2's channels appended."""
        if pyramid.semantic is None or self.level != 0:
            raise ValueError("coarse: a SemanticMatcher needs level 0 of a backbone that has `dino`")
        target = super().encode(pyramid)
        grid = grid_of(pyramid.semantic, pyramid.height, pyramid.width)
        cells = pyramid.semantic.map[..., : grid.rows, : grid.columns]
        both = torch.cat([target.map, cells.to(target.map.dtype)], dim=1)
        return replace(target, map=both.contiguous(memory_format=torch.channels_last))

    def forward(
        self,
        token: Float[Tensor, "B N C"],
        remembered: Float[Tensor, "B N M C"],
        usable: Bool[Tensor, "B N M"],
        xy: Float[Tensor, "B N 2"],
        target: MatchLevel,
    ) -> tuple[Float[Tensor, "B N classes"], CellGrid, Estimate]:
        """As ``CoarseMatcher.forward``."""
        grid = target.grid
        own = token[..., : self.channels].contiguous(), remembered[..., : self.channels].contiguous()
        query = self._attend(*own, usable, xy, target)
        with full_precision(query):
            similarity = similarities(token, remembered, usable, target)
            cells = self._score(query, target) + self._semantic_logits(similarity)
            match = self._estimate(query, cells, grid)
            return cells, grid, judged(self.semantic_belief, match, similarity, grid)

    def classify(
        self, token: Float[Tensor, "B N C"], xy: Float[Tensor, "B N 2"], target: MatchLevel
    ) -> Float[Tensor, "B N classes"]:
        """Only the logits, for points without memory."""
        nothing = token[:, :, None][:, :, :0]
        return self(token, nothing, nothing[..., 0].bool(), xy, target)[0]

    def _semantic_logits(self, similarity: Float[Tensor, "B N looks K"]) -> Float[Tensor, "B N classes"]:
        best = similarity.amax(-1)
        shortfall = best[..., None] - similarity
        linear, square = self.semantic_cells
        cells = -LOGIT_GAIN * (shortfall * (linear + square * shortfall)).sum(-2)
        dustbin = self.semantic_dustbin(COSINE_GAIN * (torch.cat([best, similarity.mean(-1)], -1) - 0.5))
        return torch.cat([cells, dustbin], dim=-1)


class SemanticRefiner(Refiner):
    """DINOv2's similarity around the start enters the first token, and that at the result its certainty."""

    independent_points = True

    def add_layers(self) -> None:
        self.semantic_token = head(NUM_FEATURES, self.dim)
        self.semantic_belief = head(NUM_FEATURES + 2, 2)

    def forward(
        self, state: TrackState, features: FeaturePyramid, start: Estimate
    ) -> tuple[tuple[Estimate, ...], Float[Tensor, "B N L D"], Float[Tensor, "B N L D"], Tensor]:
        """As ``Refiner.forward``."""
        target = features.matching
        assert target is not None
        with full_precision(start.xy):
            similarity = similarities(state.token, state.memory.tokens, state.memory.gate > 0, target)
            above = self.semantic_token(around(similarity, target.grid, start.xy))
        (*earlier, last), keys, values, token = self.refine(state, features, start, above)
        with full_precision(start.xy):
            last = judged(self.semantic_belief, last, similarity, target.grid)
        return (*earlier, last), keys, values, token


def similarities(
    token: Float[Tensor, "B N C"],
    remembered: Float[Tensor, "B N M C"],
    usable: Bool[Tensor, "B N M"],
    target: MatchLevel,
) -> Float[Tensor, "B N looks K"]:
    """The cosines, in DINOv2's channels, between each point's looks and all cells of a frame."""
    first_channel = target.directions.shape[-1]
    first = token[..., first_channel:].float()
    recent = (remembered[..., first_channel:].float() * usable[..., None]).sum(2)
    recent = torch.where(usable.any(-1, keepdim=True), recent, first)
    looks = F.normalize(torch.stack([first, recent], dim=2), dim=-1)
    cells = target.map[:, first_channel:].flatten(2).mT.float().contiguous()
    return ops.dot_products(looks.flatten(1, 2), cells).unflatten(1, (-1, NUM_LOOKS))


@operator  # so that replay can answer from a recording
def around(
    similarity: Float[Tensor, "B N looks K"], grid: CellGrid, xy: Float[Tensor, "B N 2"]
) -> Float[Tensor, "B N features"]:
    """The similarity at ``xy`` (px), and how its surroundings, the best cell and the mean differ from it."""
    offsets = STEP_CELLS * grid.stride * patch_offsets(RADIUS, xy.device)
    places = xy.detach().float().flatten(0, 1)[:, None] + offsets
    maps = similarity.flatten(0, 1).unflatten(-1, (grid.rows, grid.columns))  # each point has its own
    window = sample(FeatureLevel(map=maps, stride=grid.stride, offset=grid.offset), places)
    window = window.mT.unflatten(0, similarity.shape[:2])  # B N looks P
    centre = window[..., window.shape[-1] // 2, None]
    others = torch.cat([window, similarity.amax(-1, keepdim=True), similarity.mean(-1, keepdim=True)], -1)
    return COSINE_GAIN * torch.cat([centre - 0.5, others - centre], dim=-1).flatten(2)


def judged(
    belief: nn.Module, estimate: Estimate, similarity: Float[Tensor, "B N looks K"], grid: CellGrid
) -> Estimate:
    """The estimate, with certainty and occlusion corrected by the similarity where it lies."""
    logits = torch.stack([estimate.certainty, estimate.occlusion], dim=-1).float()
    features = torch.cat([around(similarity, grid, estimate.xy), (0.5 * logits.detach()).asinh()], dim=-1)
    certainty, occlusion = (logits + belief(features)).unbind(-1)
    return replace(estimate, certainty=certainty, occlusion=occlusion)


def head(inputs: int, outputs: int) -> nn.Sequential:
    return nn.Sequential(nn.Linear(inputs, HIDDEN), nn.GELU(), zero_init(nn.Linear(HIDDEN, outputs)))
