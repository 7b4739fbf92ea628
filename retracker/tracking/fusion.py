"""One track for each point, from the runs of its keyframes.

1. Trust: a run may leave its point in any frame, most likely where it jumps or is unsure. Whether it meets
   the other keyframes tells if it did. A two-state Markov chain gives the probability that it has not.
2. Support: runs that agree on a place add their trust.
3. Path: the best supported run of each frame, with a price for changing to a run that is elsewhere (Viterbi).
4. Blend: the runs around the path are averaged, those of nearer keyframes with more weight.
5. Doubt: where the path has to jump between two keyframes, they contradict each other, and confidence is low.

The numbers were chosen on rendered clips (``retracker.data.arena``).
"""

import math
from dataclasses import dataclass, replace
from operator import itemgetter

import torch
from jaxtyping import Bool, Float, Int
from scipy.spatial import KDTree
from torch import Tensor

from retracker.media.agreement import DOUBTFUL, same_place_px
from retracker.media.resizing import Size
from retracker.tracking.keyframes import FORWARD_LANES
from retracker.types import Reason, Tracks

# The probability that a run leaves its point in one frame: always, at confidence 0, and in a jump.
LEAVES, LEAVES_UNSURE, LEAVES_JUMPING = 0.001, 0.02, 0.4
JUMP = 1.2  # times ``same_place_px``: a change of velocity that is as likely a jump as not
RETURNS = 0.3  # the probability to come back, as a share of that to leave
STRAY_CLICK = 0.02  # the likelihood that a keyframe misleads about a run
HIDDEN_AT_KEYFRAME = 0.2  # the likelihood that a run which still has its point hides it there
HIDDEN_WEIGHT = 0.2  # of a run's support, where it hides its point
AGE_EXPONENT = 0.1  # support falls with this power of the time since a run's keyframe
SWITCH_COST = 2.0  # of changing to a run that is elsewhere, in negative log support
REFUTED = 0.3  # a run is hidden where the keyframes that follow leave it less than this share of its trust
ROUNDS = 3  # in which points that lose a place to another look for a different path
# Many positions are fused in groups of points, to save memory; in few, since each loops over all frames.
GROUP_POSITIONS, MAX_GROUPS = 2**19, 4
TINY = 1e-6  # keeps logarithms and weights finite


@dataclass(frozen=True, kw_only=True)
class Candidates(Tracks):
    """The runs of N points in their lanes (T N L): first the forward lanes, then the backward ones."""

    born: Bool[Tensor, "T N L"]  # a run starts here, at its keyframe


@dataclass(frozen=True, kw_only=True)
class Judged(Tracks):
    """Candidates (T N L), less visible and confident where keyframes refute them."""

    trust: Float[Tensor, "T N L"]  # the probability that the run still follows its point; 0: there is no run
    age: Float[Tensor, "T N L"]  # frames since its keyframe

    @property
    def weight(self) -> Float[Tensor, "T N L"]:
        return self.trust * (self.confidence + TINY) * torch.where(self.visible, 1.0, HIDDEN_WEIGHT)


def fuse(
    candidates: Candidates, size: Size, min_distance: float | None, exclusive: Bool[Tensor, " N"]
) -> Tracks:
    """The tracks (T N). Of the ``exclusive`` points, no two are visible within ``min_distance`` pixels,
    unless both are at their keyframes."""
    radius = same_place_px(size)
    if min_distance is None:
        num_frames, num_points, _ = candidates.born.shape
        step = max(GROUP_POSITIONS // num_frames, math.ceil(num_points / MAX_GROUPS))
        places = [(slice(None), slice(start, start + step)) for start in range(0, num_points, step)]
        first, *others = (fuse_independently(candidates.map(itemgetter(place)), radius) for place in places)
        return first.map(lambda *parts: torch.cat(parts, dim=1), *others)

    runs = judge(candidates, radius)
    tracks, trust = blend(runs, best_path(runs, radius), radius)
    at_keyframe = candidates.born.any(-1)
    for rounds_left in reversed(range(ROUNDS)):
        displaced = displaced_points(tracks, trust, at_keyframe, exclusive, min_distance)
        if not rounds_left or not displaced.any():
            break
        taken = (runs.tracks - tracks.tracks[:, :, None]).norm(dim=-1) < min_distance
        runs = hide(runs, displaced[..., None] & taken)
        tracks, trust = blend(runs, best_path(runs, radius), radius)
    return hide(tracks, displaced)


def fuse_independently(candidates: Candidates, radius: float) -> Tracks:
    runs = judge(candidates, radius)
    return blend(runs, best_path(runs, radius), radius)[0]


def judge(candidates: Candidates, radius: float) -> Judged:
    """Compare each run with its own past, and with the keyframes that it passes."""
    lane = candidates.born.int().argmax(-1)
    given = at_lane(candidates.tracks, lane)
    meets = nearness(candidates.tracks - given[:, :, None], radius)
    at_keyframe = candidates.born.any(-1, keepdim=True) & (candidates.reason != Reason.NOT_TRACKED)
    if_following = STRAY_CLICK + torch.maximum(meets, HIDDEN_AT_KEYFRAME * ~candidates.visible)
    odds = torch.where(at_keyframe, if_following / (STRAY_CLICK + 1 - meets), 1.0)

    runs = candidates.map(in_order_of_tracking)
    before, after = follow_probability(leave_probability(runs, radius), in_order_of_tracking(odds), runs.born)
    time = torch.arange(len(odds))[:, None, None]
    age = time - (time * runs.born).cummax(0).values

    credit = in_order_of_tracking(after / before).clamp(max=1)
    judged = Judged(
        tracks=candidates.tracks,
        visible=candidates.visible,
        confidence=candidates.confidence * credit,
        reason=candidates.reason,
        trust=in_order_of_tracking(after) * (candidates.reason != Reason.NOT_TRACKED),
        age=in_order_of_tracking(age).float(),
    )
    refuted = hide(judged, credit < REFUTED)
    return replace(refuted, confidence=judged.confidence)


def in_order_of_tracking(values: Tensor) -> Tensor:
    """Reverse time in the backward lanes of (T N L ...); doing so twice changes nothing."""
    return torch.cat([values[:, :, :FORWARD_LANES], values[:, :, FORWARD_LANES:].flip(0)], dim=2)


def leave_probability(runs: Candidates, radius: float) -> Float[Tensor, "T N L"]:
    """How likely a run is to lose its point on the way into each frame."""
    velocity = runs.tracks.diff(dim=0, prepend=runs.tracks[:1]) * ~runs.born[..., None]
    # The velocity before last counts, too: else the frame after a jump would look like another jump.
    steady = torch.zeros_like(runs.confidence)
    for frames_ago in (1, 2):
        earlier = velocity.roll(frames_ago, dims=0)
        earlier[:frames_ago] = 0
        usual = JUMP * radius + earlier.norm(dim=-1, keepdim=True)  # fast things swerve more
        steady = torch.maximum(steady, nearness((velocity - earlier) / usual, 1.0))
    return LEAVES + LEAVES_UNSURE * (1 - runs.confidence) + LEAVES_JUMPING * (1 - steady)


def follow_probability(
    leaves: Float[Tensor, "T N L"], odds: Float[Tensor, "T N L"], born: Bool[Tensor, "T N L"]
) -> tuple[Float[Tensor, "T N L"], Float[Tensor, "T N L"]]:
    """The probability that a run follows its point: given the keyframes so far, and given all of them.

    This is the forward-backward algorithm; ``odds`` is each frame's likelihood ratio.
    """
    stays = torch.where(born, 1.0, 1 - leaves)
    returns = torch.where(born, 1.0, RETURNS * leaves)
    filtered = torch.ones_like(leaves)
    following = filtered[0]
    for t in range(len(leaves)):
        expected = torch.lerp(returns[t], stays[t], following)
        following = filtered[t] = expected * odds[t] / (expected * odds[t] + 1 - expected)

    later_odds = torch.ones_like(leaves)
    for t in range(len(leaves) - 1, 0, -1):
        ahead = later_odds[t] * odds[t]
        later_odds[t - 1] = (stays[t] * ahead + 1 - stays[t]) / (returns[t] * ahead + 1 - returns[t])
    smoothed = filtered * later_odds / (filtered * later_odds + (1 - filtered))
    return filtered, smoothed


def best_path(runs: Judged, radius: float) -> Int[Tensor, "T N"]:
    """The lane to follow in each frame."""
    weight = runs.weight / (1 + runs.age) ** AGE_EXPONENT
    support = torch.zeros_like(weight)
    for lane in range(weight.shape[-1]):
        support += weight[..., lane, None] * nearness(runs.tracks - runs.tracks[:, :, lane, None], radius)
    starts = (runs.age == 0) & (runs.trust > 0)
    allowed = torch.where(starts.any(-1, keepdim=True), starts, runs.trust > 0)
    allowed |= ~allowed.any(-1, keepdim=True)
    cost = torch.where(allowed, -(support + TINY).log(), torch.inf)

    total = cost[0]
    came_from = torch.zeros_like(cost, dtype=torch.uint8)
    for t in range(1, len(cost)):
        # Runs begin and end, so two may meet in only one of the two frames.
        places = runs.tracks[t - 1 : t + 1]
        meet = nearness(places[:, :, :, None] - places[:, :, None], radius).amax(0)  # N to from
        best, came_from[t] = (total[:, None] + SWITCH_COST * (1 - meet)).min(-1)
        total = best - best.amin(-1, keepdim=True) + cost[t]

    path = torch.zeros(cost.shape[:2], dtype=torch.long)
    path[-1] = total.argmin(-1)
    for t in range(len(cost) - 1, 0, -1):
        path[t - 1] = came_from[t].gather(-1, path[t, :, None])[:, 0]
    return path


def blend(runs: Judged, path: Int[Tensor, "T N"], radius: float) -> tuple[Tracks, Float[Tensor, "T N"]]:
    """The tracks along a path, and their trust. At a keyframe they are exactly the keyframe."""
    assert runs.reason is not None
    chosen = at_lane(runs.tracks, path)
    offsets = runs.tracks - chosen[:, :, None]
    agrees = (offsets.norm(dim=-1) < 2 * radius) & (runs.trust > 0)
    # Between two runs of equal weight this interpolates linearly, so that a track has no step at a keyframe.
    weight = agrees * runs.weight / runs.age.clamp(min=1)
    shift = (weight[..., None] * offsets).sum(2) / weight.sum(2, keepdim=True).clamp(min=TINY**3)
    at_keyframe = at_lane(runs.age, path) == 0

    visible = (agrees & runs.visible).any(-1)
    most = torch.where(contradicted(runs, path, visible, radius), DOUBTFUL, 1.0)
    tracks = Tracks(
        tracks=torch.where(at_keyframe[..., None], chosen, chosen + shift),
        visible=visible,
        confidence=(agrees * runs.confidence).amax(-1).minimum(most),
        reason=at_lane(runs.reason, path).masked_fill(visible, Reason.VISIBLE),
    )
    return tracks, (agrees * runs.trust).amax(-1)


def contradicted(
    runs: Judged, path: Int[Tensor, "T N"], visible: Bool[Tensor, "T N"], radius: float
) -> Bool[Tensor, "T N"]:
    """The frames between two keyframes, if the path changes there, in full view, to a run that is elsewhere.

    Nothing tells in which frame the jump belongs, so all of them are in doubt.
    """
    steps = at_lane(runs.tracks, path).diff(dim=0).norm(dim=-1)
    jumps = visible[:-1] & visible[1:] & (steps > 2 * radius)
    left, joined = path[:-1], path[1:]
    for frames in (slice(None, -1), slice(1, None)):  # runs begin and end, so they may meet in only one
        places, trust = runs.tracks[frames], runs.trust[frames]
        is_near = (at_lane(places, left) - at_lane(places, joined)).norm(dim=-1) < 2 * radius
        jumps &= ~(is_near & (at_lane(trust, left) > 0) & (at_lane(trust, joined) > 0))

    at_keyframe = ((runs.age == 0) & (runs.trust > 0)).any(-1)
    interval = at_keyframe.cumsum(0)
    num_jumps = torch.zeros(len(path) + 1, path.shape[1]).scatter_add(0, interval[:-1], jumps.float())
    is_between = ~at_keyframe & (interval > 0) & (interval < interval[-1])
    return is_between & (num_jumps.gather(0, interval) > 0)


def displaced_points(
    tracks: Tracks,
    trust: Float[Tensor, "T N"],
    at_keyframe: Bool[Tensor, "T N"],
    exclusive: Bool[Tensor, " N"],
    min_distance: float,
) -> Bool[Tensor, "T N"]:
    """The visible points that are too near a more trusted one, which keeps its place."""
    displaced = torch.zeros_like(tracks.visible)
    for t, claim in enumerate(trust + at_keyframe):
        ranked = claim.argsort(descending=True, stable=True)
        ranked = ranked[(tracks.visible[t] & exclusive)[ranked]]
        given = at_keyframe[t, ranked].tolist()
        places = tracks.tracks[t, ranked].numpy()
        tree = KDTree(places)
        losers: set[int] = set()
        for rank in (tree.query_ball_point(places, min_distance, return_length=True) > 1).nonzero()[0]:
            if rank not in losers:
                near = tree.query_ball_point(places[rank], min_distance)
                losers.update(other for other in near if other > rank and not given[other])
        displaced[t, ranked[list(losers)]] = True
    return displaced


def hide[AnyTracks: Tracks](tracks: AnyTracks, mask: Bool[Tensor, "*shape"]) -> AnyTracks:
    """Visible points become lost where the mask holds, with hardly any confidence: 0 means not tracked."""
    assert tracks.reason is not None
    lost = mask & tracks.visible
    return replace(
        tracks,
        visible=tracks.visible & ~lost,
        confidence=tracks.confidence.masked_fill(lost, TINY),
        reason=tracks.reason.masked_fill(lost, Reason.LOST),
    )


def nearness(offsets: Float[Tensor, "*shape 2"], radius: float) -> Float[Tensor, "*shape"]:
    """1 at the same place, a half at a distance of ``radius``, and soon after next to nothing."""
    return 1 / (1 + (offsets.square().sum(-1) / radius**2).square())


def at_lane(values: Tensor, lane: Int[Tensor, "T N"]) -> Tensor:
    """The entries (T N ...) of one lane of (T N L ...) for each frame and point."""
    num_frames, num_points = lane.shape
    return values[torch.arange(num_frames)[:, None], torch.arange(num_points), lane]
