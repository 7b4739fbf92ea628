"""Why a labelled position is not right: the last stage that still had the point tells where it was lost."""

from collections import Counter
from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import TypedDict

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.benchmarks.protocol import Staged, Tracked
from retracker.benchmarks.tracking import outcomes_of
from retracker.metrics.tracks import ABSENCES
from retracker.types import VideoSample

NOT_SCORED = -1
WRONG = "wrong"  # counted beside the causes, as in ``Outcomes``: reported visible, and far away
OCCLUSIONS = (0, *ABSENCES)  # frames at which the bins begin
TIMES = tuple(2**power for power in range(12))


class Cause(IntEnum):
    """What became of a position that is labelled visible. Saved predictions store these numbers."""

    RIGHT = 0
    COARSE_WRONG = 1
    NOT_CHOSEN = 2
    DRIFTED = 3
    SPOILT = 4
    HIDDEN = 5

    @property
    def key(self) -> str:
        """Its name in files."""
        return self.name.lower()

    @property
    def words(self) -> str:
        """Its name in tables."""
        return (
            "right",
            "the coarse match was wrong",
            "the coarse match was right, but not chosen",
            "refinement drifted",
            "a later stage spoilt it",
            "in place, but called hidden",
        )[self]


Counts = dict[str, int]  # positions by ``Cause.key``, and those that are WRONG


class Diagnosis(TypedDict):
    """The counts of one video or of several, as results.json has them. Bins are named by their start."""

    positions: Counts
    by_occlusion: dict[str, Counts]
    by_time: dict[str, Counts]


def causes_of(item: VideoSample, answer: Staged, scored: Bool[Tensor, "T N"]) -> Int[Tensor, "T N"]:
    """The ``Cause`` of each position that is ``scored``, and NOT_SCORED elsewhere."""
    stages = answer.stages
    assert stages is not None

    def is_in_place(xy: Float[Tensor, "T N 2"]) -> Bool[Tensor, "T N"]:
        return outcomes_of(item, Tracked(tracks=xy, visible=scored)).right

    def is_good_start(xy: Float[Tensor, "T N 2"]) -> Bool[Tensor, "T N"]:
        """A match cannot be held to a tolerance that is finer than its cells."""
        return is_in_place(xy) | (((xy - item.tracks) / stages.cell_size).norm(dim=-1) <= 1)

    causes = torch.full(scored.shape, Cause.COARSE_WRONG, dtype=torch.int8)
    for had_the_point, cause in (  # in the order of the pipeline, so that the last one counts
        (is_good_start(stages.coarse), Cause.NOT_CHOSEN),
        (is_good_start(stages.start), Cause.DRIFTED),
        (is_in_place(stages.refined), Cause.SPOILT),
        (is_in_place(stages.aligned), Cause.SPOILT),
        (is_in_place(stages.redetected), Cause.SPOILT),
        (is_in_place(answer.tracks), Cause.HIDDEN),
        (is_in_place(answer.tracks) & answer.visible, Cause.RIGHT),
    ):
        causes[had_the_point] = cause
    return causes.masked_fill(~scored, NOT_SCORED)


def diagnose(item: VideoSample, answer: Staged, causes: Int[Tensor, "T N"]) -> Diagnosis:
    """Count the causes of a video: in all, by the occlusion before, and by the time since the query."""
    scored, is_wrong = causes != NOT_SCORED, outcomes_of(item, answer).wrong

    def count(chosen: Bool[Tensor, "T N"]) -> Counts:
        counts = causes[chosen].bincount(minlength=len(Cause)).tolist()
        return {cause.key: counts[cause] for cause in Cause} | {WRONG: int(is_wrong[chosen].sum())}

    def count_by(frames: Int[Tensor, "T N"], starts: tuple[int, ...]) -> dict[str, Counts]:
        bins = torch.bucketize(frames, torch.tensor(starts), right=True) - 1
        return {str(starts[n]): count(scored & (bins == n)) for n in bins[scored].unique().tolist()}

    since_query = torch.arange(len(causes))[:, None] - item.queries.frame
    return Diagnosis(
        positions=count(scored),
        by_occlusion=count_by(longest_occlusion(item), OCCLUSIONS),
        by_time=count_by(since_query.abs(), TIMES),
    )


def longest_occlusion(item: VideoSample) -> Int[Tensor, "T N"]:
    """The most frames in a row in which a point was labelled hidden, on its way from the query to each frame.

    Frames without a label neither lengthen an occlusion nor end it.
    """

    def longest_so_far(hidden: Bool[Tensor, "T N"], shown: Bool[Tensor, "T N"]) -> Int[Tensor, "T N"]:
        total = hidden.cumsum(0)
        return (total - (total * shown).cummax(0).values).cummax(0).values

    since_query = torch.arange(len(item.visible))[:, None] - item.queries.frame
    hidden, shown = item.labelled & ~item.visible, item.labelled & item.visible
    forward = longest_so_far(hidden & (since_query > 0), shown)
    backward = longest_so_far((hidden & (since_query < 0)).flip(0), shown.flip(0)).flip(0)
    return forward + backward


def pooled(diagnoses: Iterable[Diagnosis]) -> Diagnosis:
    """The sum of several videos' counts."""
    videos = list(diagnoses)

    def total(parts: Iterable[Counts]) -> Counts:
        counts: Counter[str] = Counter()
        for part in parts:
            counts.update(part)
        return dict(counts)

    def total_by(parts: list[dict[str, Counts]]) -> dict[str, Counts]:
        starts = sorted({start for part in parts for start in part}, key=int)
        return {start: total(part[start] for part in parts if start in part) for start in starts}

    return Diagnosis(
        positions=total(video["positions"] for video in videos),
        by_occlusion=total_by([video["by_occlusion"] for video in videos]),
        by_time=total_by([video["by_time"] for video in videos]),
    )


def num_positions(counts: Counts) -> int:
    return sum(counts[cause.key] for cause in Cause)


def percentages(counts: Counts) -> dict[Cause, float]:
    """Each cause's share with one decimal, rounded by largest remainders so that all add up to 100."""
    total = num_positions(counts)
    if not total:
        return dict.fromkeys(Cause, torch.nan)
    tenths = {cause: divmod(1000 * counts[cause.key], total) for cause in Cause}
    missing = 1000 - sum(whole for whole, _ in tenths.values())
    rounded_up = sorted(Cause, key=lambda cause: -tenths[cause][1])[:missing]
    return {cause: (whole + (cause in rounded_up)) / 10 for cause, (whole, _) in tenths.items()}


def worst_videos(videos: Mapping[str, Diagnosis]) -> dict[Cause, str]:
    """For each cause of errors that occurs, the video that loses most positions to it."""
    worst = {}
    for cause in list(Cause)[1:]:
        counts = {name: video["positions"][cause.key] for name, video in videos.items()}
        if any(counts.values()):
            worst[cause] = max(counts, key=counts.__getitem__)
    return worst
