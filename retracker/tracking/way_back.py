"""Finished tracks are checked by tracking them back: a point that has changed places does not return.

1. Stations: a point's keyframes, and one frame in every few in which it is visible.
2. Probes: at each station the point is taken anew where it is, and tracked back past some earlier stations.
3. Vote: a station is confirmed if most of the probes that pass through it go on to a confirmed one.

This is the forward-backward error (Kalal et al. 2010) in overlapping pieces, so that time grows with the
video's length and not with its square. Hidden frames have no stations, so probes outlast any occlusion.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import replace

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.media.agreement import DOUBTFUL, same_place_px
from retracker.media.resizing import Size
from retracker.media.sources import Frame
from retracker.tracking.online import OnlineTracker
from retracker.types import Tracks, VideoTracks

SPACING = 6  # frames that share a station
REACH = 6  # earlier stations that a probe visits; about so many probes of a point are tracked at once
QUORUM = 2 / 3  # where legs meet, about half of the probes follow each of them
PROBES_AT_ONCE = 2048

Reader = Callable[[range], Iterable[tuple[int, Frame]]]  # yields the numbered frames of a span, in its order


class WayBack:
    """The check of some tracks (T N) of frames of ``size``; ``given`` marks their keyframes.

    Each pass goes through all frames once. What follows a keyframe is tracked backward, and with
    ``both_ways`` what precedes one forward; a position is confirmed if it leads to any of them.
    A pass has at most ``at_once`` probes at a time, or those of one point.
    """

    def __init__(
        self,
        tracks: Tracks,
        given: Bool[Tensor, "T N"],
        size: Size,
        *,
        both_ways: bool = True,
        at_once: int | None = None,
    ) -> None:
        self.result: Bool[Tensor, "T N"] | None = None  # of ``probe``
        self._xy = tracks.tracks.float()
        self._given = given
        self._seen = tracks.visible & inside(self._xy.flatten(0, 1), size).view_as(given)
        self._radius = same_place_px(size)
        forward = range(len(given))
        self._passes: list[tuple[slice, range, Tensor]] = []
        per_pass = max(1, min(at_once or PROBES_AT_ONCE, PROBES_AT_ONCE) // (REACH + 1))
        for start in range(0, given.shape[1], per_pass):
            points = slice(start, start + per_pass)
            for times in (forward, forward[::-1]) if both_ways else (forward,):
                starts = probe_starts(self._seen[times, points], given[times, points])
                if starts.any():
                    self._passes.append((points, times, starts))

    @property
    def steps(self) -> int:
        """How many frames are read."""
        return len(self._passes) * len(self._given)

    def confirmed(self, tracker: OnlineTracker, read: Reader) -> Bool[Tensor, "T N"] | None:
        """The positions that lead to a keyframe. None if ``read`` ends early, as it does to stop the work."""
        deque(self.probe(tracker, read), maxlen=0)
        return self.result

    def probe(self, tracker: OnlineTracker, read: Reader) -> Iterator[tuple[range, int]]:
        """``confirmed``, a frame at a time: yields its pass and its number, and then sets ``result``."""
        confirmed = self._given.clone()
        for points, times, starts in self._passes:
            given, span = self._given[times, points], times[::-1]
            meets = yield from run_probes(
                tracker, read, span, self._xy[times, points], starts, given, self._radius
            )
            if meets is None:
                return
            confirmed[times, points] |= vote(meets, starts, given)
        self.result = confirmed & self._seen


def keyframe_mask(rows: Int[Tensor, " K"], points: Int[Tensor, " K"], tracks: Tracks) -> Bool[Tensor, "T N"]:
    """Marks the keyframes that lie in the tracks' frames; tracking may have been stopped before others."""
    is_tracked = (rows >= 0) & (rows < len(tracks.visible))
    given = torch.zeros_like(tracks.visible)
    given[rows[is_tracked], points[is_tracked]] = True
    return given


def with_doubt[AnyTracks: Tracks](tracks: AnyTracks, confirmed: Bool[Tensor, "T N"]) -> AnyTracks:
    """The tracks, less confident where they are visible but not confirmed, by tracking or by a review."""
    if isinstance(tracks, VideoTracks):
        confirmed = confirmed | tracks.is_settled
    most = torch.where(tracks.visible & ~confirmed, DOUBTFUL, 1.0)
    return replace(tracks, confidence=tracks.confidence.minimum(most))


def probe_starts(seen: Bool[Tensor, "T N"], given: Bool[Tensor, "T N"]) -> Bool[Tensor, "T N"]:
    """After a point's first keyframe: where it is last seen in each few frames, and before each keyframe."""
    candidates = seen & ~given & (given.cumsum(0) > 0)
    starts = torch.zeros_like(given)
    is_covered = given.new_zeros(given.shape[1])
    for t in reversed(range(len(given))):
        starts[t] = candidates[t] & ~is_covered
        is_covered = (is_covered | starts[t]) & ~given[t] & (t % SPACING != 0)
    return starts


def run_probes(
    tracker: OnlineTracker,
    read: Reader,
    span: range,
    xy: Float[Tensor, "T N 2"],
    starts: Bool[Tensor, "T N"],
    given: Bool[Tensor, "T N"],
    radius: float,
) -> Generator[tuple[range, int], None, Bool[Tensor, "T N probes"] | None]:
    """Returns which probes are on their point's track in each row; ``span`` has the last row's frame first.

    Probe 0 of a frame is that of the next station, probe 1 that of the station after it, and so on.
    None if frames are missing.
    """
    is_station = starts | given
    next_station = is_station.cumsum(0) - is_station.long()
    birth, point = starts.flip(0).nonzero().T  # by id: in the order in which the tracker gets them
    own_station = next_station.flip(0)[birth, point]
    meets = given.new_zeros(*given.shape, REACH + 1)
    tracker.reset()
    t = len(xy)
    for number, frame in read(span):
        t -= 1
        tracker.add_queries(xy[t, starts[t]])
        found = tracker.step(frame)
        points = point[found.ids]
        passed = own_station[found.ids] - next_station[t, points]
        meets[t, points, passed] = (found.tracks - xy[t, points]).norm(dim=-1) < radius
        has_arrived = given[t, points] | (is_station[t, points] & (passed == REACH))
        tracker.remove_queries(found.ids[has_arrived])
        yield span, number
    return meets if t == 0 else None


def vote(
    meets: Bool[Tensor, "T N probes"], starts: Bool[Tensor, "T N"], given: Bool[Tensor, "T N"]
) -> Bool[Tensor, "T N"]:
    """The confirmed stations, and the frames before each in which its probe is on the track."""
    is_station = starts | given
    holds = torch.zeros_like(given)
    gets_home = meets.new_zeros(meets.shape[1:])  # the probe meets a confirmed station before this frame
    for t in range(len(given)):
        voters = meets[t, :, :REACH]  # the last probe ends here
        ayes = voters & gets_home[:, :REACH]
        holds[t] = given[t] | (ayes.any(-1) & (ayes.sum(-1) >= QUORUM * voters.sum(-1)))
        after_station = F.pad((gets_home | (meets[t] & holds[t, :, None]))[:, 1:], (0, 1))
        gets_home = torch.where(is_station[t, :, None], after_station, gets_home)

    for t in reversed(range(len(given) - 1)):
        holds[t] = torch.where(is_station[t], holds[t], holds[t + 1])
    return given | (holds & meets[..., 0])
