"""Metrics of tracks: TAP-Vid's on tensors, PCK, those of long videos, and calibration of confidences."""

from dataclasses import dataclass, replace
from operator import itemgetter

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry.coords import rescale, scale_256
from retracker.metrics.tapvid import THRESHOLDS, compute_tapvid_metrics
from retracker.types import METRIC_SIZE, SURE_PIXELS, Tracks, VideoSample, stack

PCK_PIXELS = (1, 3, 5)
TAPVID_NAMES = {"delta_avg": "average_pts_within_thresh", "AJ": "average_jaccard", "OA": "occlusion_accuracy"}
ABSENCES = (1, 4, 16, 64, 256)  # frames
RETURNS = (  # for protocols
    "from each return after the longest absence so far to the end; absences of "
    f"{', '.join(map(str, ABSENCES))} frames or more, averaged where there are any; "
    "also of points first seen after frame 0; ties are hits"
)
Distances = Float[np.ndarray, "T N"]  # between prediction and truth, px
Mask = Bool[np.ndarray, "T N"]


def at_metric_size(xy: Float[Tensor, "*B 2"], video: Tensor) -> Float[Tensor, "*B 2"]:
    """Points or distances in px of a video, in px at 256 x 256, in double precision."""
    return rescale(xy.detach().cpu().double(), (video.shape[-2], video.shape[-1]), (METRIC_SIZE, METRIC_SIZE))


def tapvid_metrics(
    truth: VideoSample, answer: Tracks, query_mode: str, points: Bool[Tensor, " N"] | slice = slice(None)
) -> dict[str, float]:
    """TAP-Vid's metrics of one clip (T N), over some of its points; NaN where nothing counts."""
    yx = at_metric_size(truth.queries.xy, truth.video).flip(-1)
    arrays = [torch.cat([truth.queries.frame.cpu()[:, None], yx], dim=-1)]
    for part in (truth, answer):  # T N -> N T
        arrays += [~part.visible.cpu().T, at_metric_size(part.tracks, truth.video).transpose(0, 1)]
    queries, occluded, tracks, pred_occluded, pred_tracks = (x[points].numpy()[None] for x in arrays)
    scores = compute_tapvid_metrics(queries, occluded, tracks, pred_occluded, pred_tracks, query_mode)
    return {name: float(value[0]) for name, value in scores.items()}


def tapvid_scores(prediction: Tracks, truth: VideoSample) -> dict[str, Tensor]:
    """delta_avg, AJ and OA of each clip (B) in TAP-Vid's "first" mode; NaN for a clip without visible points.

    TAP-Vid has complete labels: points with an unknown position or visibility after their query are left out.
    """
    known = is_known(truth) | ~after_query(truth)
    complete, clips = (known.all(1) & truth.labelled.any(1)).cpu(), []
    answers = Tracks(tracks=prediction.tracks, visible=prediction.visible, confidence=prediction.confidence)
    for clip, points in enumerate(complete):
        of_clip = itemgetter(clip)
        clips.append(tapvid_metrics(truth.map(of_clip), answers.map(of_clip), "first", points))
    return {name: torch.tensor([scores[key] for scores in clips]) for name, key in TAPVID_NAMES.items()}


def scores_where_known(prediction: Tracks, truth: VideoSample) -> dict[str, float]:
    """delta_avg, AJ, OA, PCK and end-point error of one clip (T N), wherever it has labels after a query.

    With complete labels the first three are TAP-Vid's. Unlike ``tapvid_scores``, it counts points with gaps.
    """
    known = is_known(truth)
    # Where both say "hidden", nothing is added to Jaccard or to delta.
    answer = replace(prediction, visible=prediction.visible & known)
    metrics = tapvid_metrics(replace(truth, visible=truth.visible & known), answer, "first")
    scores = {name: metrics[key] for name, key in TAPVID_NAMES.items()}
    counted = known & after_query(truth)
    scores["OA"] = share((counted & (prediction.visible == truth.visible)).numpy(), counted.numpy())
    return scores | {name: float(x) for name, x in pck_scores(stack([prediction]), stack([truth])).items()}


def is_known(clip: VideoSample) -> Bool[Tensor, "*B T N"]:
    """Where the labels say whether an answer is right."""
    return clip.labelled & (clip.located | ~clip.visible)


def pck_scores(prediction: Tracks, truth: VideoSample) -> dict[str, Tensor]:
    """PCK and end-point error (px of this video) of each clip (B); NaN for a clip without visible points."""
    counted, error = tracked(truth), (prediction.tracks.float() - truth.tracks.float()).norm(dim=-1)
    parts = {f"PCK@{px}": (error < px).float() for px in PCK_PIXELS} | {"EPE": error}
    return {name: x.where(counted, 0.0).sum((1, 2)) / counted.sum((1, 2)) for name, x in parts.items()}


def tracked(truth: VideoSample) -> Bool[Tensor, "B T N"]:
    """Visible points after their query, with a known position."""
    return truth.visible & truth.located & after_query(truth)


def after_query(truth: VideoSample) -> Bool[Tensor, "*B T N"]:
    """The frames that follow each point's query."""
    frame = torch.arange(truth.visible.shape[-2], device=truth.visible.device)
    return frame[:, None] > truth.queries.frame[..., None, :]


def redetection_scores(prediction: Tracks, truth: VideoSample) -> dict[str, float]:
    """``redetection_jaccard`` of one clip (T N), wherever its labels can tell.

    Left out are points that are hidden at their query, and what precedes the query of a point seen earlier.
    """
    frame = torch.arange(len(truth.visible))[:, None]
    before_query = frame < truth.queries.frame
    shown_at_query = (truth.visible & (frame == truth.queries.frame)).any(0)
    seen_earlier = (truth.visible & before_query).any(0)
    known = is_known(truth) & shown_at_query & ~(before_query & seen_earlier)
    distance = at_metric_size(prediction.tracks - truth.tracks, truth.video).norm(dim=-1)
    return redetection_jaccard(*(x.numpy() for x in (distance, prediction.visible, truth.visible, known)))


def redetection_jaccard(
    distance: Distances, pred_visible: Mask, visible: Mask, known: Mask | None = None
) -> dict[str, float]:
    """TAPNext++'s AJ_RD: Jaccard from a point's return to the end of the video, over returns and thresholds.

    A return is a visible frame after hidden ones, longer than any earlier absence of the point; one that is
    first visible after frame 0 was absent until then. Here, unlike elsewhere, a tie at a threshold is a hit.
    ``distance`` is in px at 256 x 256. Frames that are not ``known`` are not scored and lengthen no absence.

    Returns ``redetection_<d>``, over absences of d frames or more, and ``average_jaccard_redetection``, the
    mean of those; NaN without returns.
    """
    known = np.ones_like(visible) if known is None else known
    visible, pred_visible = visible & known, pred_visible & known
    # For how many frames each point was hidden right before a frame in which it returns; elsewhere 0.
    num_hidden = np.cumsum(known & ~visible, axis=0)
    absence = np.where(visible, num_hidden - _largest_before(np.where(visible, num_hidden, 0)), 0)
    is_return = absence > _largest_before(absence)
    of_thresholds = []
    for threshold in THRESHOLDS:
        correct = (distance <= threshold) & visible
        # A point that is visible, but found too far away, is both a miss and a false positive.
        wanted = visible.astype(np.int64) + (pred_visible & ~correct)
        hits, total = (np.cumsum(part[::-1], axis=0)[::-1] for part in (correct & pred_visible, wanted))
        of_thresholds.append(hits / np.maximum(total, 1))  # total is never 0 where a point returns
    jaccard, metrics = np.mean(of_thresholds, axis=0), {}
    for least in ABSENCES:
        chosen = jaccard[is_return & (absence >= least)]
        metrics[f"redetection_{least}"] = float(chosen.mean()) if chosen.size else float("nan")
    values = [value for value in metrics.values() if not np.isnan(value)]
    return metrics | {"average_jaccard_redetection": sum(values) / len(values) if values else float("nan")}


def _largest_before(values: Int[np.ndarray, "T N"]) -> Int[np.ndarray, "T N"]:
    """The largest value of all earlier frames; 0 in frame 0."""
    return np.concatenate([np.zeros_like(values[:1]), np.maximum.accumulate(values, axis=0)[:-1]])


def share_within(distance: Distances, counted: Mask, threshold: float | int) -> float:
    """The share of counted positions closer to the truth than ``threshold``; NaN if none counts.

    (The official functions add 1e-6 to the number that count, and so return 0 instead of NaN.)
    """
    return share((distance < threshold) & counted, counted)


def share(hits: np.ndarray, total: np.ndarray) -> float:
    """The sum of ``hits`` over that of ``total``; NaN if that is 0."""
    count = int(total.sum())
    return int(hits.sum()) / count if count else float("nan")


def survival(distance: Distances, counted: Mask, threshold: float | int) -> float:
    """The share of frames, over all points, before a counted position is first off by over ``threshold``."""
    lost = np.logical_or.accumulate((distance > threshold) & counted, axis=0)
    return float((~lost).mean()) if lost.size else float("nan")


def median_trajectory_error(distance: Distances, counted: Mask) -> float:
    """The median error of each point over its counted frames, averaged over the points that have any.

    (Officially a single point without such a frame makes all of it NaN.)
    """
    medians = [float(np.median(distance[counted[:, n], n])) for n in np.flatnonzero(counted.any(0))]
    return sum(medians) / len(medians) if medians else float("nan")


@dataclass(frozen=True, kw_only=True)
class Reliability:
    """Answers in bins of equal width by their confidence; 0 where a bin is empty."""

    confidence: Float[Tensor, " bins"]  # mean
    accuracy: Float[Tensor, " bins"]  # share of correct answers
    count: Int[Tensor, " bins"]

    @property
    def error(self) -> float:
        """The expected calibration error (Naeini et al. 2015): the mean gap, weighted by bins' counts."""
        return float(((self.confidence - self.accuracy).abs() * self.count).sum() / self.count.sum())


def reliability(confidence: Float[Tensor, " M"], truth: Bool[Tensor, " M"], num_bins: int) -> Reliability:
    """How often answers of each confidence are correct."""
    if not len(confidence):
        raise ValueError("calibration: expected at least one answer, got none")
    index = (confidence * num_bins).long().clamp(max=num_bins - 1)

    def total(values: Tensor) -> Tensor:
        return torch.zeros(num_bins, dtype=torch.float64).index_add(0, index, values.double())

    count = total(torch.ones_like(confidence))
    filled = count.clamp(min=1)
    return Reliability(
        confidence=total(confidence) / filled, accuracy=total(truth) / filled, count=count.long()
    )


def brier(confidence: Float[Tensor, " M"], truth: Bool[Tensor, " M"]) -> float:
    """The mean squared difference between confidence and truth (0 or 1)."""
    return float((confidence.double() - truth.double()).square().mean())


def is_correct(sample: VideoSample, tracks: Float[Tensor, "T N 2"]) -> Bool[Tensor, "T N"]:
    """Whether each point is visible and found within the promised distance."""
    reach = SURE_PIXELS * scale_256(sample.video)
    return sample.visible & ((tracks - sample.tracks).norm(dim=-1) < reach)
