"""The loss of tracking: a weighted sum of terms, each a pure function of a prediction and the truth."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from math import isqrt
from types import MappingProxyType

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from retracker.geometry.coords import cell_index, scale_256, vector
from retracker.types import SURE_PIXELS, CellGrid, DenseFlow, Prediction, VideoSample, dataset_number

Term = Callable[[Prediction, VideoSample], Tensor]


class TrackingLoss(nn.Module):
    """Combine named terms. A term with an entry in ``starts`` has weight zero until that optimiser step; with
    one in ``ramps`` its weight then rises linearly over so many steps."""

    def __init__(
        self,
        terms: Mapping[str, Term],
        weights: Mapping[str, float],
        starts: Mapping[str, int],
        ramps: Mapping[str, int] = MappingProxyType({}),
    ) -> None:
        super().__init__()
        unknown = sorted((weights.keys() ^ terms.keys()) | ((starts.keys() | ramps.keys()) - terms.keys()))
        if unknown:
            raise ValueError(
                f"loss: terms are {', '.join(sorted(terms))}, with a weight each; see {', '.join(unknown)}"
            )
        if min(ramps.values(), default=0) < 0:
            raise ValueError(f"loss: ramps are numbers of steps, 0 or more, got {dict(ramps)}")
        self.terms, self.weights = dict(terms), dict(weights)
        self.starts, self.ramps = dict(starts), dict(ramps)

    def forward(
        self, prediction: Prediction, truth: VideoSample, step: Int[Tensor, ""] | int
    ) -> tuple[Float[Tensor, ""], dict[str, Float[Tensor, ""]]]:
        """The loss to minimise at optimiser step ``step``, and its terms before weighting."""
        terms = {name: term(prediction, truth) for name, term in self.terms.items()}
        total = truth.tracks.new_zeros(())
        for name, value in terms.items():
            # Also with weight 0: every parameter then has a gradient in every step, on every rank.
            total = total + self.weight(name, step) * value
        return total, terms

    def weight(self, name: str, step: Int[Tensor, ""] | int) -> Float[Tensor, ""] | float:
        """The weight of a term at a step. A graph is given the step as a tensor: it would keep a number."""
        if name not in self.starts and name not in self.ramps:
            return self.weights[name]
        passed = torch.as_tensor(step) - self.starts.get(name, 0)
        return self.weights[name] * ((passed + 1) / (self.ramps.get(name, 0) + 1)).clamp(0, 1)


def coarse_focal(
    prediction: Prediction, truth: VideoSample, gamma: float, negative_weight: float
) -> Float[Tensor, ""]:
    """Coarse matching: focal loss over cells and dustbin. Visible and hidden points are averaged apart."""
    cells = torch.stack([frame.cells for frame in prediction.frames], dim=1)
    loss, in_cell = cell_focal(cells, prediction.frames[0].grid, truth.tracks, truth.visible, gamma)
    known = supervised(prediction) & truth.labelled
    positive = clip_mean(loss, known & in_cell & truth.located)
    return positive + negative_weight * clip_mean(loss, known & ~truth.visible)


def anchor_focal(
    prediction: Prediction,
    truth: VideoSample,
    gamma: float | int,
    negative_weight: float | int,
    hardest: float | int,
) -> Float[Tensor, ""]:
    """Coarse matching of a grid of extra points, which dense flow puts into a cell or into the dustbin.

    Visible and absent ones are averaged apart. Of each only the share ``hardest`` with the largest loss
    counts, and no more absent than visible ones, unless a clip has none. Zero without anchors or flow.
    """
    if not 0 < hardest <= 1:
        raise ValueError(f"anchors: hardest is a share above 0 and up to 1, got {hardest}")
    terms = []
    for t, frame in enumerate(prediction.frames):
        if t == 0 or frame.anchor_cells is None or truth.flow is None:
            continue
        xy, known, absent = follow_flow(truth.flow, anchor_grid(truth, frame.anchor_cells.shape[1]), t)
        values, visible = cell_focal(frame.anchor_cells, frame.grid, xy, known, gamma)
        positive = largest(values, visible, hardest, visible.shape[-1])
        limit = torch.where(visible.any(-1), positive.sum(-1), visible.shape[-1])
        negative = largest(values, absent, hardest, limit)
        terms.append(clip_mean(values, positive) + negative_weight * clip_mean(values, negative))
    return torch.stack(terms).mean() if terms else truth.tracks.new_zeros(())


def refined_huber(  # noqa: PLR0913 -- a yaml's keys, one for one
    prediction: Prediction,
    truth: VideoSample,
    decay: float,
    beta: float,
    occluded_weight: float,
    max_error: float,
    margin: float,
    outlier: float | None = None,
) -> Float[Tensor, ""]:
    """Refinement: smooth L1 of every iteration's distance from the truth.

    The last level counts most, each before it ``decay`` times the next. ``beta`` and ``max_error`` are px at
    256 scale: where the loss turns from square to linear, and beyond which an estimate is for the coarse
    matcher to correct. Points more than ``margin`` frame sizes outside the frame are ignored. From
    about ``outlier`` px on the loss grows only logarithmically, so that lost points do not drown the others.
    """
    size = vector(truth.tracks.device, *truth.video.shape[:-3:-1])  # width, height
    near = ((truth.tracks >= -margin * size) & (truth.tracks <= (1 + margin) * size)).all(-1)
    counted = supervised(prediction) & truth.located & near
    importance = torch.where(truth.visible, 1.0, occluded_weight)
    levels = prediction.frames[0].levels  # of each iteration; those of a level count alike
    weights = [decay ** (levels[-1] - level) for level in levels]
    total = truth.tracks.new_zeros(())
    for i, weight in enumerate(weights):
        xy = torch.stack([frame.refined[i].xy.float() for frame in prediction.frames], dim=1)
        error = (xy - truth.tracks).norm(dim=-1) / scale_256(truth.video)
        values = F.smooth_l1_loss(error, torch.zeros_like(error), reduction="none", beta=beta)
        values = values if outlier is None else outlier * (values / outlier).log1p()
        total = total + weight * clip_mean(importance * values, counted & (error.detach() < max_error))
    return total / sum(weights)


def dense_flow(prediction: Prediction, truth: VideoSample, beta: float) -> Float[Tensor, ""]:
    """Smooth L1 (px) of where the pixels around a query of frame 0 went, as seen from the point itself.

    Zero where the net has no dense head or the clip no flow.
    """
    terms = []
    for t, frame in enumerate(prediction.frames):
        if frame.dense is None or frame.dense_offsets is None:
            continue
        if truth.flow is None:  # a gradient of zero, not none: DDP waits for every parameter
            terms.append(0 * frame.dense.float().sum())
            continue
        around = truth.queries.xy[:, :, None] + frame.dense_offsets  # B N P 2
        xy, known, _ = follow_flow(truth.flow, around.flatten(1, 2), t)
        target = xy.unflatten(1, around.shape[1:3]) - truth.tracks[:, t, :, None]
        error = (frame.dense.float() - target).norm(dim=-1)
        values = F.smooth_l1_loss(error, torch.zeros_like(error), reduction="none", beta=beta)
        counted = frame.supervised & truth.located[:, t] & (truth.queries.frame == 0)
        terms.append(clip_mean(values, counted[..., None] & known.unflatten(1, around.shape[1:3])))
    return torch.stack(terms).mean() if terms else truth.tracks.new_zeros(())


def occlusion_bce(prediction: Prediction, truth: VideoSample) -> Float[Tensor, ""]:
    """Binary cross-entropy of the occlusion logits where visibility is known; all estimates count alike."""
    logits = all_estimates(prediction, "occlusion")
    hidden = (~truth.visible).float()[..., None].expand_as(logits)  # B T N E
    values = F.binary_cross_entropy_with_logits(logits, hidden, reduction="none").mean(-1)
    return clip_mean(values, supervised(prediction) & truth.labelled)


def confidence_bce(prediction: Prediction, truth: VideoSample) -> Float[Tensor, ""]:
    """Binary cross-entropy of the certainty logits against "visible and close"; all estimates count alike."""
    error = (all_estimates(prediction, "xy").detach() - truth.tracks[..., None, :]).norm(dim=-1)  # B T N E
    found = (error < SURE_PIXELS * scale_256(truth.video)) & truth.visible[..., None]
    logits = all_estimates(prediction, "certainty")
    values = F.binary_cross_entropy_with_logits(logits, found.float(), reduction="none").mean(-1)
    known = truth.labelled & (truth.located | ~truth.visible)  # a hidden point is not found, wherever it is
    return clip_mean(values, supervised(prediction) & known)


def where_exact(
    prediction: Prediction, truth: VideoSample, term: Term, taught: Sequence[str]
) -> Float[Tensor, ""]:
    """A term without the visibility labels of the data sets ``taught``, which are pseudo-labelled.

    Teachers label what they see, so a student would learn that every point is visible and found. CoTracker3
    (Karaev et al., 2024) learns no visibility from pseudo-labels either.
    """
    assert truth.dataset is not None, "the batch was not made by collate_clips"
    labelled = truth.labelled
    for name in taught:
        labelled = labelled & (truth.dataset != dataset_number(name))[:, None, None]
    return term(prediction, replace(truth, labelled=labelled))


def all_estimates(prediction: Prediction, field: str) -> Float[Tensor, "B T N E *rest"]:
    """A field of the coarse estimate and of every refined one, in all frames."""
    frames = prediction.frames
    values = [getattr(x, field).float() for frame in frames for x in (frame.coarse, *frame.refined)]
    return torch.stack(values, dim=1).unflatten(1, (len(frames), -1)).movedim(2, 3).contiguous()


def supervised(prediction: Prediction) -> Bool[Tensor, "B T N"]:
    """Where the loss counts at all: points born before the frame at hand."""
    return torch.stack([frame.supervised for frame in prediction.frames], dim=1)


def clip_mean(values: Float[Tensor, " B *rest"], counted: Bool[Tensor, " B *rest"]) -> Float[Tensor, ""]:
    """Mean over what counts in each clip, then over all clips; a clip in which nothing counts adds zero.

    Not one mean over the batch: it would weigh clips differently on one process than on two.
    """
    axes = tuple(range(1, values.ndim))
    total = values.float().where(counted, 0.0).sum(axes)
    return (total / counted.sum(axes).clamp(min=1)).mean()


def cell_focal(
    logits: Float[Tensor, "*B N classes"],
    grid: CellGrid,
    xy: Float[Tensor, "*B N 2"],
    visible: Bool[Tensor, "*B N"],
    gamma: float | int,
) -> tuple[Float[Tensor, "*B N"], Bool[Tensor, "*B N"]]:
    """The focal loss (Lin et al. 2017, eq. 4) against each point's cell or the dustbin; which have a cell."""
    cell, inside = cell_index(grid, xy)
    target = torch.where(visible & inside, cell, grid.rows * grid.columns)
    log_p = logits.float().log_softmax(-1).gather(-1, target[..., None])[..., 0]
    return -((1 - log_p.exp()) ** gamma) * log_p, visible & inside


def anchor_grid(truth: VideoSample, num: int) -> Float[Tensor, "B A 2"]:
    """``num`` (a square number) points spread evenly over frame 0, in px."""
    side = isqrt(num)
    if side * side != num:
        raise ValueError(f"anchors form a square grid: their number must be a square, not {num}")
    height, width = truth.video.shape[-2:]
    step = (torch.arange(side, device=truth.tracks.device) + 0.5) / side
    y, x = torch.meshgrid(step * height, step * width, indexing="ij")
    return torch.stack([x, y], dim=-1).reshape(1, -1, 2).expand(len(truth.video), -1, -1)


def largest(
    values: Float[Tensor, "B A"],
    among: Bool[Tensor, "B A"],
    share: float | int,
    limit: Int[Tensor, " B"] | int,
) -> Bool[Tensor, "B A"]:
    """The share of some values that are largest in each clip: at least one, at most ``limit``."""
    num = (among.sum(-1) * share).round().long().clamp(min=1)
    num = num.clamp(max=limit)
    order = values.detach().masked_fill(~among, float("-inf")).argsort(dim=-1, descending=True, stable=True)
    return among & (order.argsort(dim=-1) < num[:, None])


def follow_flow(
    flow: DenseFlow, xy: Float[Tensor, "B N 2"], t: int
) -> tuple[Float[Tensor, "B N 2"], Bool[Tensor, "B N"], Bool[Tensor, "B N"]]:
    """Where points of frame 0 are in frame t; whether that is known; whether they are known to be absent.

    They move with the pixel they lie in: displacements on both sides of an edge must not be interpolated.
    """
    height, width = flow.valid.shape[-2:]
    limit = vector(xy.device, width, height)
    inside = ((xy >= 0) & (xy < limit)).all(-1)
    column, row = torch.minimum(xy.floor().clamp(min=0), limit - 1).long().unbind(-1)
    pixel = (torch.arange(len(xy), device=xy.device)[:, None], t, row, column)
    return xy + flow.displacement[pixel], inside & flow.valid[pixel], inside & flow.absent[pixel]
