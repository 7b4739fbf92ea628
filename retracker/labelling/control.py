"""Measure pseudo-labels against the true tracks of rendered clips, after each filter of the labeller."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import cast

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.benchmarks.protocol import NamedMethod, Tracker
from retracker.data.datasets.synthetic import Synthetic
from retracker.geometry.coords import scale_256
from retracker.labelling.labeller import Agreement, Checks, agree, as_queries, track_both_ways
from retracker.types import VideoSample

SEED = 27182818  # far from that of any training run, and of the clips that thresholds are fitted on
SIZE = 256  # pixels, of the rendered clips
WITHIN = (1.0, 2.0, 4.0, 8.0)  # pixels at 256 x 256

# Counts of a filter: its labels, those of the right kind (visible or occluded), those within each distance
# of the truth, and how many labels there could be.
Tally = Int[Tensor, " K"]


def control_clips(difficulty: str, num_clips: int, num_frames: int, num_points: int) -> Synthetic:
    """Rendered clips that no network has been trained on."""
    return Synthetic(num_clips, difficulty, num_frames, num_points, SIZE, SEED)


def tally_clips(
    clips: Synthetic,
    teachers: Sequence[NamedMethod],
    checks: Checks,
    rule: Agreement,
    progress: Callable[[], None],
) -> dict[str, Tally]:
    """The sum of ``tally_clip`` over clips; ``progress`` is called after each."""
    totals: dict[str, Tally] = {}
    for index in range(len(clips)):
        for name, tally in tally_clip(clips[index], teachers, checks, rule).items():
            totals[name] = totals.get(name, 0) + tally
        progress()
    return totals


def tally_clip(
    sample: VideoSample, teachers: Sequence[NamedMethod], checks: Checks, rule: Agreement
) -> dict[str, Tally]:
    """The counts of each filter: every teacher before and after its cycle check, then every quorum."""
    queries = as_queries(sample.queries.frame, sample.queries.xy)
    scale = scale_256(sample.video)
    counted = torch.arange(len(sample.video))[:, None] != sample.queries.frame
    visible = sample.visible & counted
    occluded = ~sample.visible

    def tally_visible(tracks: Float[Tensor, "T N 2"], labelled: Bool[Tensor, "T N"]) -> Tally:
        distance = (tracks - sample.tracks).norm(dim=-1) / scale
        close = [labelled & visible & (distance < limit) for limit in WITHIN]
        return torch.stack([labelled & counted, labelled & visible, *close, visible]).sum((1, 2))

    def tally_occluded(labelled: Bool[Tensor, "T N"]) -> Tally:
        no_positions = [0] * len(WITHIN)
        return torch.tensor([labelled.sum(), (labelled & occluded).sum(), *no_positions, occluded.sum()])

    answers = {
        teacher.name: track_both_ways(cast(Tracker, teacher.method), sample.video, queries, checks)
        for teacher in teachers
    }
    tallies = {}
    for name, answer in answers.items():
        tallies[f"{name}: seen"] = tally_visible(answer.tracks, answer.visible)
        tallies[f"{name}: and back"] = tally_visible(answer.tracks, answer.verified)
    for quorum in range(1, len(teachers) + 1):
        labels, _ = agree(list(answers.values()), replace(rule, quorum=quorum), scale)
        tallies[f"quorum {quorum}"] = tally_visible(labels.tracks, labels.located)
        tallies[f"quorum {quorum}: hidden"] = tally_occluded(labels.labelled & ~labels.visible)
    return tallies
