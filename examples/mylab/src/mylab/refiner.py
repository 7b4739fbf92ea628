"""A refiner whose points attend to each other, as in CoTracker."""

from math import inf

import torch
import torch.nn.functional as F
from einops import rearrange
from torch import Tensor, nn

from retracker.models.attention import full_precision, mlp
from retracker.models.ops import corrected
from retracker.models.refiner import Refiner
from retracker.types import Estimate, FeaturePyramid, TrackState

HEADS = 4
REACH_PX = 64.0  # attention falls by a factor of e over this distance


class JointRefiner(Refiner):
    """After the usual iterations, each point corrects its estimate by what its neighbours have found."""

    independent_points = False

    def add_layers(self) -> None:
        self.embed_motion = nn.Linear(2, self.dim)
        self.norm = nn.LayerNorm(self.dim)
        self.query_key_value = nn.Linear(self.dim, 3 * self.dim)
        # Its last layer starts at zero, so that fine-tuning starts from the network without attention.
        self.correct = mlp(2 * self.dim, self.dim, 4)

    def forward(
        self, state: TrackState, features: FeaturePyramid, start: Estimate
    ) -> tuple[tuple[Estimate, ...], Tensor, Tensor, Tensor]:
        """As ``Refiner.forward``."""
        (*earlier, found), keys, values, token = super().forward(state, features, start)
        stride = features.levels[-1].stride
        motion = (found.xy.detach() - state.last.xy) / stride
        own = self.norm(token + self.embed_motion(motion.asinh()))  # B N D
        others = self.attend(own, state)
        with full_precision(own):  # bf16 is too coarse for positions
            change = self.correct(torch.cat([own, others], dim=-1).float())
        return (*earlier, corrected(found, change, stride)), keys, values, token

    def attend(self, tokens: Tensor, state: TrackState) -> Tensor:
        """Attention (B, N, D) to the living points, and more to those that were near in the last frame."""
        xy = state.last.xy
        distance = (xy[:, :, None] - xy[:, None]).norm(dim=-1)  # B N N
        # Each slot also sees itself, so that the soft-max is finite while no point is alive.
        slots = torch.arange(xy.shape[1], device=xy.device)
        is_seen = state.alive[:, None] | (slots[:, None] == slots)
        bias = torch.where(is_seen, -distance / REACH_PX, -inf)[:, None]
        q, k, v = rearrange(
            self.query_key_value(tokens), "b n (three h d) -> three b h n d", three=3, h=HEADS
        )
        attended = F.scaled_dot_product_attention(q, k, v, attn_mask=bias.to(q.dtype))
        return rearrange(attended, "b h n d -> b n (h d)")
