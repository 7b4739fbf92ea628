"""The one place that decides ``visible`` and ``confidence``, and why a point is hidden (``Reason``).

A point is visible if the network sees it, its patch is certain or the spotter finds it, unless the verifier
vetoes it or its spot has left. In ``track`` it is also hidden behind a hard cut, until it is found again with
confidence. ``settings.py`` has the numbers.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.media.resizing import Size
from retracker.models.network import above_threshold
from retracker.models.ops import probability
from retracker.stages.config import TrackingConfig
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.patches.step import is_certain
from retracker.stages.small_objects.state import Sighting
from retracker.stages.verifier.step import Verdict
from retracker.stages.visibility.settings import CutConfig
from retracker.types import FramePrediction, Reason, Tracks

LEAST_CONFIDENCE = 1e-6  # of a point that is tracked: 0 says that it is not


def decide(
    prediction: FramePrediction,
    aligned: PatchAlignment,
    verdict: Verdict | None,
    born: Bool[Tensor, " N"],
    size: Size,
    config: TrackingConfig,
    sighting: Sighting | None = None,
) -> Tracks:
    """What is reported of one frame, from the network's prediction, the patches, spotter and verifier."""
    rules = config.visibility
    threshold = rules.threshold if rules.report_threshold is None else rules.report_threshold
    estimate = prediction.refined[-1]

    # The network sees a point if sigmoid(certainty) * (1 - sigmoid(occlusion)) exceeds the threshold.
    found = born | above_threshold(estimate, threshold)[0]
    # A certain patch finds it, too, unless the caller asks for more confidence than a patch gives.
    if rules.report_threshold is None or rules.report_threshold < rules.patch_confidence:
        found = found | is_certain(aligned, config.patches)

    xy = aligned.xy
    confidence = confidence_before_verifier(prediction, aligned, config)
    vetoed = torch.zeros_like(found)
    if verdict is not None:
        # The verifier may only veto: on real video, points that it alone calls visible are mostly hidden.
        veto = threshold * rules.veto_odds / (1 + threshold * (rules.veto_odds - 1))
        vetoed = ~(verdict.probability >= veto)
        xy = verdict.xy
    if sighting is not None:
        # The spotter finds a point, too. Where it leads, the others speak of another place, and do not count.
        spotted = sighting.is_found & (sighting.probability > threshold)
        found = (found & ~sighting.leads) | spotted | (threshold == 0)
        # The verifier would take a repeated frame for a point that has stayed behind.
        vetoed = vetoed & ~(sighting.leads | (spotted & sighting.is_paused))
        xy = torch.where(sighting.is_elsewhere[:, None], sighting.xy, xy)
        confidence = torch.where(sighting.leads, LEAST_CONFIDENCE, confidence).maximum(sighting.probability)
    if verdict is not None:
        confidence = (confidence + verdict.probability) / 2
    visible = found & ~vetoed

    occluded = probability(estimate.occlusion)[0] > rules.occluded_probability
    reason = first_that_holds(
        (visible, Reason.VISIBLE),
        (found, Reason.VETOED),
        (~inside(xy, size), Reason.OUTSIDE),
        (occluded, Reason.OCCLUDED),
        otherwise=Reason.LOST,
    )
    return Tracks(tracks=xy, visible=visible, confidence=confidence, reason=reason)


def is_seen(
    reported: Tracks,
    prediction: FramePrediction,
    aligned: PatchAlignment,
    verdict: Verdict | None,
    born: Bool[Tensor, " N"],
    config: TrackingConfig,
    sighting: Sighting | None,
) -> Bool[Tensor, " N"]:
    """Which points are visible by the weights' own threshold. That of a caller must not move any point."""
    if config.visibility.report_threshold is None:
        return reported.visible
    own = replace(config, visibility=replace(config.visibility, report_threshold=None))
    any_size = (1, 1)  # it only names the reasons
    return decide(prediction, aligned, verdict, born, any_size, own, sighting).visible


def confidence_before_verifier(
    prediction: FramePrediction, aligned: PatchAlignment, config: TrackingConfig
) -> Float[Tensor, " N"]:
    """The network's calibrated certainty, raised where the patch is certain. Motion layers go by this."""
    of_patch = is_certain(aligned, config.patches) * config.visibility.patch_confidence
    return torch.maximum(prediction.confidence[0].float(), of_patch)


def not_tracked(xy: Float[Tensor, "N 2"]) -> Tracks:
    """What is reported of a frame in which points were not tracked: they rest at ``xy``, hidden."""
    confidence = xy.new_zeros(len(xy))
    reason = torch.full_like(confidence, Reason.NOT_TRACKED, dtype=torch.uint8)
    return Tracks(tracks=xy, visible=confidence.bool(), confidence=confidence, reason=reason)


def hide_behind_cuts(
    tracks: Tracks, births: Int[Tensor, " N"], cuts: Sequence[int], config: TrackingConfig
) -> Tracks:
    """The tracks (T N) of a whole video, with the points that ``visible_across_cuts`` hides marked so."""
    assert tracks.reason is not None
    if not config.cuts.enabled or config.visibility.report_threshold is not None:
        return tracks
    visible = visible_across_cuts(tracks, births, cuts, config.cuts)
    return replace(
        tracks, visible=visible, reason=tracks.reason.masked_fill(tracks.visible & ~visible, Reason.CUT)
    )


def visible_across_cuts(
    found: Tracks, births: Int[Tensor, " N"], cuts: Sequence[int], config: CutConfig = CutConfig()
) -> Bool[Tensor, "T N"]:
    """Hide points in other shots than their query's until they are confidently found again.

    Points that are tracked backward enter a shot at its end.
    """
    if not cuts:
        return found.visible
    shots = []
    for start, end in pairwise([0, *cuts, len(found.visible)]):
        visible = found.visible[start:end]
        confident = visible & (found.confidence[start:end] > config.return_confidence)
        back_from_start = from_first_run(confident, config.return_frames)
        back_from_end = from_first_run(confident.flip(0), config.return_frames).flip(0)
        shots.append(visible & (back_from_start | (births >= start)) & (back_from_end | (births < end)))
    return torch.cat(shots)


def from_first_run(confident: Bool[Tensor, "T N"], length: int) -> Bool[Tensor, "T N"]:
    """True from the start of the first run of so many confident frames."""
    starts = torch.zeros_like(confident)
    if len(confident) >= length:
        starts[: len(confident) - length + 1] = confident.unfold(0, length, 1).all(-1)
    return starts.int().cummax(0).values.bool()


def first_that_holds(*cases: tuple[Bool[Tensor, " N"], Reason], otherwise: Reason) -> UInt8[Tensor, " N"]:
    """For each point, the reason of the first case that applies to it."""
    reasons = torch.full_like(cases[0][0], otherwise, dtype=torch.uint8)
    for applies, reason in reversed(cases):
        reasons = reasons.masked_fill(applies, reason)
    return reasons
