"""Tracking through frames that need not follow each other, as those that were extracted for labelling."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.matching.matcher import Matches, match
from retracker.media.agreement import CLICK_PX
from retracker.media.resizing import Size
from retracker.media.sources import Frame
from retracker.stages.visibility.cuts import differ, shared_structure, thumbnail
from retracker.tracking.clips import KeyframeTracker
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.online import AnyFrame, OnlineTracker
from retracker.types import FrameTracks, Tracks

FAR_APART = 0.65  # shared structure of two frames; fast pans stay above it
SURROUNDINGS, FAR_APART_NEARBY = 0.25, 0.8  # share of the sides around a point, and the same limit there
STILL = 4  # grey levels by which most pixels of a static camera differ at most


class JumpTracker(KeyframeTracker):
    """Tracks points from frame 0 on, and matches a frame that is far apart from the one before with frame 0.

    Points go on from their matches if these are more confident, and are hidden from there until they are
    found confidently. Points outside the frame are hidden everywhere. Where most points jump, no way leads
    back, so the matches that are kept join the ``keyframes``.
    """

    def __init__(self, tracker: OnlineTracker, keyframes: Keyframes) -> None:
        assert not keyframes.frame.any(), keyframes.frame
        super().__init__(tracker, keyframes, backward=False)
        self._lost = torch.zeros(keyframes.num_points, dtype=torch.bool)

    def step(self, t: int, frame: AnyFrame) -> None:
        assert isinstance(frame, Tensor)
        xy = self._earliest.xy
        if t == 0:
            self._first = self._before = frame
            self._asked = inside(xy, (frame.shape[-2], frame.shape[-1])).nonzero()[:, 0]
            self._column_of_id = self._asked
            self._tracker.add_queries(xy[self._asked])
        last_xy = self.row(t - 1).tracks if t else xy
        jumped = self._asked[far_apart(self._before, frame, last_xy[self._asked])]
        self._before = frame
        if len(jumped):
            self._step_across(t, frame, jumped)
        else:
            self._keep(t, self._tracker.step(frame))
        row = self.row(t)
        self._lost &= row.confidence <= self.config.cuts.return_confidence
        row.visible[self._lost] = False

    def fused_tracks(self, num_frames: int, size: Size, cuts: Sequence[int]) -> Tracks:  # noqa: ARG002
        """A cut is a jump like any other."""
        return replace(self.tracks(num_frames), reason=None)

    def _step_across(self, t: int, frame: Frame, jumped: Int[Tensor, " n"]) -> None:
        matches = match(self._tracker.model, self._first, frame, self._earliest.xy[jumped])
        matches = matches[matches.confidence > self.config.cuts.return_confidence]
        points = jumped[matches.index]
        self._lost[jumped] = True
        self._column_of_id = torch.cat([self._column_of_id, points])
        self._keep(t, step_with_matches(self._tracker, frame, matches, self._column_of_id))
        if 2 * len(jumped) >= len(self._asked):  # else the video goes on, and a limb has only moved fast
            is_kept = (self.row(t).tracks[points] - matches.points_b).norm(dim=-1) < CLICK_PX
            matched = Keyframes(xy=matches.points_b, frame=torch.full_like(points, t), point=points)
            self.keyframes = self.keyframes.map(lambda old, new: torch.cat([old, new[is_kept]]), matched)


def far_apart(
    before: UInt8[Tensor, "3 H W"], frame: UInt8[Tensor, "3 H W"], xy: Float[Tensor, "N 2"]
) -> Bool[Tensor, " N"]:
    """For which points (px) two frames do not belong together: for all if the camera has jumped, or, before a
    camera that stands still, for those whose surroundings have."""
    small = thumbnail(before), thumbnail(frame)
    apart = torch.full((len(xy),), differ(*small) or shared_structure(*small) < FAR_APART)
    if apart.any() or np.median(np.abs(small[0].astype(int) - small[1])) > STILL:
        return apart
    size = torch.tensor(frame.shape[:0:-1])
    window = (size * SURROUNDINGS).ceil()
    corners = (xy - window / 2).clamp(min=0).minimum(size - window)
    for n, (left, top, right, bottom) in enumerate(torch.cat([corners, corners + window], -1).int().tolist()):
        one, other = (thumbnail(image[:, top:bottom, left:right]) for image in (before, frame))
        apart[n] = shared_structure(one, other) < FAR_APART_NEARBY
    return apart


def step_with_matches(
    tracker: OnlineTracker, frame: UInt8[Tensor, "3 H W"], matches: Matches, rows: Int[Tensor, " ids"]
) -> FrameTracks:
    """Track a frame in which matches start as new queries. Of a point's two tracks, which have the same entry
    in ``rows``, the more confident one goes on."""
    tracker.add_queries(matches.points_b)
    found = tracker.step(frame)
    found.confidence[len(found.ids) - len(matches) :] = matches.confidence
    best = {int(rows[found.ids[i]]): i for i in found.confidence.argsort(stable=True).tolist()}
    kept = sorted(best.values())
    tracker.remove_queries(set(found.ids.tolist()) - set(found.ids[kept].tolist()))
    return found.map(lambda x: x[kept])
