"""Pseudo-labels from the consensus of several trackers ("teachers"), each checked for cycle consistency.

A teacher tracks a point from its query to both ends of the clip, and back from the last frame in which it is
visible. Only the part of a track that leads back to the query is verified.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import Tracked, Tracker
from retracker.data.recordings import in_frame
from retracker.geometry.coords import scale_256
from retracker.types import TensorStruct, stack, where

# Why a position is kept or rejected; the first that applies counts.
VERDICTS = {
    "kept": "labelled",
    "short": "the point is confirmed in too few frames",
    "unseen": "no teacher sees the point",
    "no way back": "tracked back, it does not return",
    "too few": "too few teachers confirm it",
    "disputed": "teachers disagree",
}


@dataclass(frozen=True, kw_only=True)
class Agreement:
    """How many teachers must agree on a position, and in how many frames."""

    agree_px: float  # at 256 scale: maximum distance from the median of the verified teachers
    quorum: int  # so many must be that close; and they must outnumber the verified ones that are not
    least_frames: int  # a point labelled in fewer frames, its query included, is left out

    def __post_init__(self) -> None:
        if self.agree_px <= 0 or self.quorum < 1 or self.least_frames < 2:
            raise ValueError(
                "expected agreement within more than 0 px, a quorum of at least 1 and 2 frames or more, "
                f"got {self.agree_px}, {self.quorum} and {self.least_frames}"
            )


@dataclass(frozen=True, kw_only=True)
class Checks:
    """Thresholds of the cycle-consistency check."""

    cycle_px: float  # at 256 scale: maximum distance between the forward and the backward track
    confidence: float  # minimum for a point to count as visible
    attempts: int  # backward passes; each retry starts from half as far

    def __post_init__(self) -> None:
        if self.cycle_px <= 0 or not 0 <= self.confidence <= 1 or self.attempts < 1:
            raise ValueError(
                "expected a cycle error above 0 px, a confidence in [0, 1] and at least 1 attempt, "
                f"got {self.cycle_px}, {self.confidence} and {self.attempts}"
            )


@dataclass(frozen=True, kw_only=True)
class Labels(TensorStruct):
    """Pseudo-labels of a clip, as in a VideoSample; located points are visible."""

    tracks: Float[Tensor, "T N 2"]  # px; 0 where not located
    visible: Bool[Tensor, "T N"]
    labelled: Bool[Tensor, "T N"]
    located: Bool[Tensor, "T N"]


@dataclass(frozen=True, kw_only=True)
class TeacherTracks(TensorStruct):
    """One teacher's answer for every point and frame."""

    tracks: Float[Tensor, "*K T N 2"]  # px; the query in its own frame
    visible: Bool[Tensor, "*K T N"]  # with enough confidence, and inside the frame
    verified: Bool[Tensor, "*K T N"]  # visible, and confirmed by a backward pass
    hidden: Bool[Tensor, "*K T N"]  # in both directions of a consistent cycle


def agree(teachers: Sequence[TeacherTracks], rule: Agreement, scale: float) -> tuple[Labels, dict[str, int]]:
    """The labels of all points, and how many of the T x N positions have each of the VERDICTS.

    ``scale`` is px of the clip per px at 256 scale. Rejected points are located in no frame.
    """
    found = stack(teachers)
    verified, tracks = found.verified, found.tracks.float()  # K T N
    median = tracks.masked_fill(~verified[..., None], torch.nan).nanquantile(0.5, dim=0)
    near = verified & ((tracks - median).norm(dim=-1) <= rule.agree_px * scale)
    votes, num_verified = near.sum(0), verified.sum(0)
    located = (votes >= rule.quorum) & (votes > num_verified - votes)
    mean = (tracks * near[..., None]).sum(0) / votes.clamp(min=1)[..., None]
    kept = located & (located.sum(0) >= rule.least_frames)
    # Hidden only between two labelled frames: after the last one a point may be lost.
    since = kept.int().cummax(0).values > 0
    until = kept.int().flip(0).cummax(0).values.flip(0) > 0
    hidden = (found.hidden.sum(0) >= rule.quorum) & (num_verified == 0) & since & until & ~kept
    verdicts = (kept, located, ~found.visible.any(0), num_verified == 0, num_verified < rule.quorum)
    first = torch.stack([*verdicts, torch.ones_like(kept)]).int().argmax(0)
    labels = Labels(
        tracks=torch.where(kept[..., None], mean, 0.0), visible=kept, labelled=kept | hidden, located=kept
    )
    counts = first.flatten().bincount(minlength=len(VERDICTS)).tolist()
    return labels, dict(zip(VERDICTS, counts, strict=True))


def track_both_ways(
    teacher: Tracker, video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"], checks: Checks
) -> TeacherTracks:
    """Let a teacher track queries (t, x, y) to both ends of a clip, and check its answer."""
    times, birth, xy = torch.arange(len(video))[:, None], queries[:, 0].long(), queries[:, 1:]
    ahead = _track_checked(teacher, video, birth, xy, checks)
    back = _track_checked(teacher, video.flip(0), len(video) - 1 - birth, xy, checks)
    merged = where(times < birth, back.map(lambda x: x.flip(0)), ahead)
    own = times == birth
    return TeacherTracks(
        tracks=torch.where(own[..., None], xy.float(), merged.tracks),
        visible=merged.visible | own,
        # A query alone confirms nothing.
        verified=torch.where(own, (merged.verified & ~own).any(0), merged.verified),
        hidden=merged.hidden & ~own,
    )


def _track_checked(
    teacher: Tracker, video: Tensor, birth: Tensor, xy: Tensor, checks: Checks
) -> TeacherTracks:
    """From each query to the end of the video; frames before the query mean nothing."""
    found, times = teacher(video, as_queries(birth, xy)), torch.arange(len(video))[:, None]
    confident = found.visible & (found.confidence >= checks.confidence)
    visible = confident & in_frame(found.tracks, video) & (times > birth)
    verified, hidden = torch.zeros_like(visible), torch.zeros_like(visible)
    tolerance = checks.cycle_px * scale_256(video)
    turn = _last(visible)  # where each backward pass begins; -1: nowhere, or no more
    for _ in range(checks.attempts):
        n = (turn >= 0).nonzero()[:, 0]  # the points that are tracked back
        if not len(n):
            break
        first, last, points = birth[n], turn[n], torch.arange(len(n))
        back = _track_back(teacher, video, last, found.tracks[last, n], int(first.min()))
        returned = (back.tracks[first, points] - xy[n]).norm(dim=-1) <= tolerance
        returned &= back.visible[first, points]
        between = (times > first) & (times <= last) & returned
        close = (back.tracks - found.tracks[:, n]).norm(dim=-1) <= tolerance
        verified[:, n] |= between & visible[:, n] & close
        hidden[:, n] |= between & ~visible[:, n] & ~back.visible
        halfway = first + (last - first) // 2
        turn[n] = torch.where(returned, -1, _last(visible[:, n] & (times <= halfway)))
    return TeacherTracks(tracks=found.tracks, visible=visible, verified=verified, hidden=hidden)


def _track_back(teacher: Tracker, video: Tensor, frame: Tensor, xy: Tensor, start: int) -> Tracked:
    """Track points backward from their frames to frame ``start``; other frames are filled with zeros."""
    stop = int(frame.max()) + 1
    found = teacher(video[start:stop].flip(0), as_queries(stop - 1 - frame, xy))
    return found.map(lambda x: F.pad(x.flip(0), (0, 0) * (x.ndim - 1) + (start, len(video) - stop)))


def as_queries(frame: Int[Tensor, " N"] | int, xy: Float[Tensor, "N 2"]) -> Float[Tensor, "N 3"]:
    """Rows (t, x, y), as trackers take them."""
    return torch.cat([torch.as_tensor(frame).to(xy).expand(len(xy))[:, None], xy], dim=-1)


def _last(mask: Bool[Tensor, "T N"]) -> Int[Tensor, " N"]:
    """The last frame in which each point's mask is set; -1 for none."""
    return torch.where(mask, torch.arange(len(mask))[:, None], -1).amax(0)
