"""FeatureBooster's loss (CVPR 2023): rank matches first, and never worse than the original descriptors do."""

from dataclasses import dataclass
from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn
from torch.autograd import Function

from retracker.losses.tracking import clip_mean
from retracker.types import FeaturePair

FARTHEST = 4.0  # of two unit vectors: 2 - 2 a.b


@dataclass(frozen=True, kw_only=True)
class Ranking:
    """How well the queries of both images of each pair find their matches in the other."""

    boosted: Float[Tensor, "B K"]  # average precision; K: the keypoints of image 0, then those of image 1
    original: Float[Tensor, "B K"]
    counted: Bool[Tensor, "B K"]  # has a match


class BoosterLoss(nn.Module):
    """FastAP of the boosted descriptors, and how far it falls behind that of the original ones.

    Matches lie within ``near`` px (along each axis) of where a keypoint is in the other image, all that is
    beyond ``far`` px is no match, and what is between counts for nothing. The more ``bins``, the finer the
    differences of distance that count.
    """

    def __init__(self, near: float | int, far: float | int, bins: int, boost_weight: float | int) -> None:
        super().__init__()
        if not 0 < near <= far or bins < 1 or boost_weight < 0:
            raise ValueError(
                f"loss: expected 0 < near <= far, bins >= 1 and boost_weight >= 0, "
                f"got {near}, {far}, {bins} and {boost_weight}"
            )
        self.near, self.far, self.bins, self.boost_weight = near, far, bins, boost_weight

    def forward(
        self,
        boosted0: Float[Tensor, "B K0 E"],
        boosted1: Float[Tensor, "B K1 E"],
        pair: FeaturePair,
        *,
        binary: bool,
    ) -> tuple[Float[Tensor, ""], dict[str, Float[Tensor, ""]]]:
        """The loss and its terms: L = mean(1 - AP) + weight mean(ReLU(AP_original / AP - 1)).

        ``binary`` descriptors are compared by their signs, others have unit length. Means are over the
        queries of a pair that have a match, then over pairs.
        """
        ranking = self.rank(boosted0, boosted1, pair, binary=binary)
        behind = F.relu(ranking.original / torch.where(ranking.counted, ranking.boosted, 1.0) - 1)
        ap, boost = clip_mean(1 - ranking.boosted, ranking.counted), clip_mean(behind, ranking.counted)
        return ap + self.boost_weight * boost, {"ap": ap, "boost": boost}

    def rank(
        self,
        boosted0: Float[Tensor, "B K0 E"],
        boosted1: Float[Tensor, "B K1 E"],
        pair: FeaturePair,
        *,
        binary: bool,
    ) -> Ranking:
        """Average precision, boosted and original, in both directions."""
        distance, original = boosted_distance(boosted0, boosted1, binary=binary), original_distance(pair)
        largest = boosted0.shape[-1] if binary else FARTHEST
        sides = []
        for boosted, raw, moved, queried, other in (
            (distance, original, pair.moved0, pair.known0 & pair.features0.present, pair.features1),
            (distance.mT, original.mT, pair.moved1, pair.known1 & pair.features1.present, pair.features0),
        ):
            apart = (moved[:, :, None] - other.xy[:, None]).abs().amax(-1)  # B N M
            compared = queried[..., None] & other.present[:, None]
            positive, negative = compared & (apart <= self.near), compared & (apart >= self.far)
            precision = fast_ap(boosted.contiguous(), positive, negative, largest, self.bins)
            baseline = fast_ap(raw.contiguous(), positive, negative, FARTHEST, self.bins)
            sides.append((precision, baseline, positive.any(-1)))
        precision, baseline, counted = (torch.cat(both, dim=-1) for both in zip(*sides, strict=True))
        return Ranking(boosted=precision, original=baseline, counted=counted)


def boosted_distance(
    a: Float[Tensor, "B N D"], b: Float[Tensor, "B M D"], *, binary: bool
) -> Float[Tensor, "B N M"]:
    """Of binary descriptors the number of signs that differ; of unit vectors the squared distance."""
    return (a.shape[-1] - signs(a) @ signs(b).mT) / 2 if binary else 2 - 2 * (a @ b.mT)


def signs(x: Float[Tensor, "*B D"]) -> Float[Tensor, "*B D"]:
    """-1 or 1; 0 counts as positive. The straight-through gradient is 2: a bit is worth 0 or 1."""
    return torch.where(x >= 0, 1.0, -1.0).to(x.dtype) + 2 * (x - x.detach())


def original_distance(pair: FeaturePair) -> Float[Tensor, "B K0 K1"]:
    """2 - 2 cos of the original descriptors. Of bits that is proportional to their Hamming distance."""
    first, second = (F.normalize(x.descriptors.float(), dim=-1) for x in (pair.features0, pair.features1))
    return boosted_distance(first, second, binary=False).detach()


def fast_ap(
    distance: Float[Tensor, "*B N M"],
    positive: Bool[Tensor, "*B N M"],
    negative: Bool[Tensor, "*B N M"],
    largest: float | int,
    bins: int,
) -> Float[Tensor, "*B N"]:
    """FastAP (Cakir et al., CVPR 2019): how well each of N queries ranks its positives before its negatives.

    Distances from 0 to ``largest`` are soft-assigned to the two nearest of ``bins`` + 1 equidistant centres:
    AP = 1 / N+ sum_z h+_z H+_z / H_z, with h+ the histogram of positives, H+ and H those of positives and of
    all, summed up to z. What is neither positive nor negative is left out; a query without positives has 0.
    """
    scaled = (distance * (bins / largest)).clamp(0, bins)
    positives, counted = SoftHistograms.apply(scaled, positive, positive | negative, bins)  # *B N bins + 1
    before, all_before = positives.cumsum(-1), counted.cumsum(-1)
    found = (positives > 0) & (before > 0)
    share = torch.where(found, before / torch.where(found, all_before, 1.0), 0.0)
    precision = (positives * share).sum(-1) / positive.sum(-1).clamp(min=1)
    return precision.clamp(max=1)


class SoftHistograms(Function):
    """Soft histograms of two selections of distances, the first of them sparse.

    Only the distances are kept for the backward pass: autograd would keep them once for each bin.
    """

    @staticmethod
    def forward(
        ctx: Any,
        scaled: Float[Tensor, "*B N M"],
        first: Bool[Tensor, "*B N M"],
        second: Bool[Tensor, "*B N M"],
        bins: int,
    ) -> tuple[Float[Tensor, "*B N centres"], Float[Tensor, "*B N centres"]]:
        ctx.save_for_backward(scaled, first, second)
        below, above = _shares(scaled, bins)
        above = torch.where(second, above, 0.0)
        empty = scaled.new_zeros(*scaled.shape[:-1], bins + 1)
        of_second = empty.scatter_add(-1, below, second.to(scaled.dtype) - above)
        of_second.scatter_add_(-1, below + 1, above)
        *query, _ = chosen = first.nonzero(as_tuple=True)
        below, above = _shares(scaled[chosen], bins)
        of_first = empty.index_put((*query, below), 1 - above, accumulate=True)
        return of_first.index_put_((*query, below + 1), above, accumulate=True), of_second

    @staticmethod
    def backward(
        ctx: Any, of_first: Float[Tensor, "*B N centres"], of_second: Float[Tensor, "*B N centres"]
    ) -> tuple[Float[Tensor, "*B N M"], None, None, None]:
        scaled, first, second = ctx.saved_tensors
        below, _ = _shares(scaled, of_first.shape[-1] - 1)
        slope = of_second.diff(dim=-1).gather(-1, below) * second
        return slope + of_first.diff(dim=-1).gather(-1, below) * first, None, None, None


def _shares(scaled: Float[Tensor, "*S"], bins: int) -> tuple[Int[Tensor, "*S"], Float[Tensor, "*S"]]:
    """The bin below each distance (in bins), and the weight of the one above it."""
    below = scaled.long().clamp(max=bins - 1)
    return below, scaled - below
