"""Accuracy of tracks beside TAP-Vid's metrics, over long videos above all, and calibration of confidences."""

from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry.coords import scale_256
from retracker.metrics.tapvid import THRESHOLDS, compute_tapvid_metrics
from retracker.types import Prediction, VideoSample

PCK_PIXELS = (1, 3, 5)
TAPVID_SIZE = 256.0  # px: the protocol resizes frames to 256 x 256, whatever their aspect
TAPVID_NAMES = {"delta_avg": "average_pts_within_thresh", "AJ": "average_jaccard", "OA": "occlusion_accuracy"}
ABSENCES = (1, 4, 16, 64, 256)  # frames
RETURNS = (  # for protocols
    "from each return after the longest absence so far to the end; absences of "
    f"{', '.join(map(str, ABSENCES))} frames or more, averaged where there are any; "
    "also of points first seen after frame 0; ties are hits"
)
Distances = Float[np.ndarray, "T N"]  # between prediction and truth, px
Mask = Bool[np.ndarray, "T N"]
Tracks = Float[Tensor, "B T N 2"]  # px
SURE_PIXELS = 8.0  # at 256 x 256: what ``confidence`` promises


def end_point_error(tracks: Tracks, truth: Tracks, counted: Bool[Tensor, "B T N"]) -> Float[Tensor, " B"]:
    """Mean distance in pixels over the counted points of each clip; NaN if none counts."""
    return (tracks.float() - truth.float()).norm(dim=-1).where(counted, 0.0).sum((1, 2)) / counted.sum((1, 2))


def pck(tracks: Tracks, truth: Tracks, counted: Bool[Tensor, "B T N"], pixels: float) -> Float[Tensor, " B"]:
    """Share of each clip's counted points that lie closer than ``pixels``; NaN if none counts."""
    close = (tracks.float() - truth.float()).norm(dim=-1) < pixels
    return (close & counted).float().sum((1, 2)) / counted.sum((1, 2))


def redetection_jaccard(distance: Distances, said_visible: Mask, visible: Mask) -> dict[str, float]:
    """TAPNext++'s AJ_RD: Jaccard from a point's return to the end of the video, over returns and thresholds.

    A return is a visible frame after hidden ones, longer than any earlier absence of the point; one that is
    first visible after frame 0 was absent until then. Here, unlike elsewhere, a tie at a threshold is a hit.
    ``distance`` is in px at 256 x 256.

    Returns ``redetection_<d>``, over absences of d frames or more, and ``average_jaccard_redetection``, the
    mean of those; NaN without returns.
    """
    absence = absences(visible)
    longest = np.maximum.accumulate(absence, axis=0)
    before = np.concatenate([np.zeros_like(longest[:1]), longest[:-1]])
    of_thresholds = []
    for threshold in THRESHOLDS:
        correct = (distance <= threshold) & visible
        # A point that is visible, but found too far away, is both a miss and a false positive.
        wanted = visible.astype(np.int64) + (said_visible & ~correct)
        hits, total = (np.cumsum(part[::-1], axis=0)[::-1] for part in (correct & said_visible, wanted))
        of_thresholds.append(hits / np.maximum(total, 1))  # total is never 0 where a point returns
    jaccard, metrics = np.mean(of_thresholds, axis=0), {}
    for least in ABSENCES:
        chosen = jaccard[(absence > before) & (absence >= least)]
        metrics[f"redetection_{least}"] = float(chosen.mean()) if chosen.size else float("nan")
    known = [value for value in metrics.values() if not np.isnan(value)]
    return metrics | {"average_jaccard_redetection": sum(known) / len(known) if known else float("nan")}


def absences(visible: Mask) -> Int[np.ndarray, "T N"]:
    """For how many frames each point was hidden right before a frame in which it returns; elsewhere 0."""
    frame = np.arange(len(visible))[:, None]
    last_visible = np.maximum.accumulate(np.where(visible, frame, -1), axis=0)
    before = np.concatenate([np.full_like(last_visible[:1], -1), last_visible[:-1]])
    return np.where(visible, frame - 1 - before, 0)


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


def tracked(truth: VideoSample) -> Bool[Tensor, "B T N"]:
    """Visible points after their query, with a known position."""
    frame = torch.arange(truth.visible.shape[1], device=truth.visible.device)[None, :, None]
    return truth.visible & truth.located & (frame > truth.queries.frame[:, None])


def pck_scores(prediction: Prediction, truth: VideoSample) -> dict[str, Tensor]:
    """PCK and end-point error (px of this video) of each clip (B); NaN for a clip without visible points."""
    counted = tracked(truth)
    scores = {f"PCK@{k}": pck(prediction.tracks, truth.tracks, counted, float(k)) for k in PCK_PIXELS}
    return scores | {"EPE": end_point_error(prediction.tracks, truth.tracks, counted)}


def tapvid_scores(prediction: Prediction, truth: VideoSample) -> dict[str, Tensor]:
    """delta_avg, AJ and OA of each clip (B) in TAP-Vid's "first" mode; NaN for a clip without visible points.

    TAP-Vid has complete labels: points with an unknown position or visibility after their query are left out.
    """
    frame = torch.arange(truth.visible.shape[1], device=truth.visible.device)[None, :, None]
    known = truth.labelled & (truth.located | ~truth.visible) | (frame <= truth.queries.frame[:, None])
    complete = (known.all(1) & truth.labelled.any(1)).cpu()
    height, width = truth.video.shape[-2:]
    ratio = torch.tensor([TAPVID_SIZE / width, TAPVID_SIZE / height], dtype=torch.float64)
    queries = torch.cat([truth.queries.frame.cpu()[..., None], (truth.queries.xy.cpu() * ratio).flip(-1)], -1)
    visible, found_visible = (x.visible.cpu().transpose(1, 2) for x in (truth, prediction))  # B N T
    xy, found_xy = (x.tracks.detach().cpu().transpose(1, 2) * ratio for x in (truth, prediction))  # B N T 2
    clips = []
    for clip, points in enumerate(complete):
        arrays = (queries, ~visible, xy, ~found_visible, found_xy)
        asked, hidden, true, predicted_hidden, predicted = (x[clip, points].numpy()[None] for x in arrays)
        clips.append(compute_tapvid_metrics(asked, hidden, true, predicted_hidden, predicted, "first"))
    return {
        name: torch.tensor([float(scores[official][0]) for scores in clips])
        for name, official in TAPVID_NAMES.items()
    }
