"""Small things that move against their ground are followed by the spotter where the network loses them.

The network stays behind when a ball leaves, because what surrounds the ball is still there. So a query that
is a spot is watched: when its place changes and the ground around does not, the spotter looks for it along
its course. The spotter leads until the network agrees with it again. All this happens in pixels of the
colour image, and the spotter runs only for spots that move. ``departures.py`` catches what this misses:
things that creep away, are faint, or were clicked on a line.
"""

from dataclasses import dataclass, replace
from operator import itemgetter

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import inside, patch_offsets, scale_factors
from retracker.legacy.lookout import step as departures
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.selection import Selection, batches, select, wait_for_slots
from retracker.stages.small_objects import windows
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.spotter import Spotter, SpotWindow, coasted
from retracker.stages.small_objects.state import Sighting, Spots
from retracker.stages.small_objects.windows import Change, Colours, FramePair
from retracker.stages.tracker import ReTracker
from retracker.types import where

SIDE = 48  # cells of the window around a spot whose course is known
WIDE_SIDE = 96  # and around one that has just set out, or has vanished
MIN_RADIUS = 2.0  # pixels: the network cannot place a point more precisely than that
PEAK_RADIUS = 2  # cells around the best one whose probability counts for it
OVERLAP = 2.0  # radii within which two places of a spot overlap
WINDOWS_AT_ONCE = 64  # on a GPU; a CPU takes one at a time, since batches of other sizes round differently


@dataclass(frozen=True, kw_only=True)
class TrackedPlace:
    """Where network and patch have put the centres of some spots, and what is to be seen there."""

    xy: Float[Tensor, "n 2"]
    step: Float[Tensor, " n"]  # how far they have moved it against the ground since the last frame
    is_confident: Bool[Tensor, " n"]
    is_present: Bool[Tensor, " n"]  # something like the spot is there
    is_new: Bool[Tensor, " n"]  # the place looked different in the last frame
    is_carried: Bool[Tensor, " n"]  # so did its surroundings: it lies on something larger that moves
    is_vacated: Bool[Tensor, " n"]  # the lookout sees the ground of the query there, without the spot


def follow(
    net: ReTracker,
    frame: EncodedFrame,
    state: Spots | None,
    tracked: PatchAlignment,
    confidence: Float[Tensor, " N"],
    births: Births,
    config: SpotConfig,
) -> tuple[Sighting | None, Spots | None]:
    """Check where network and patches have ``tracked`` the spots that move. None: none was looked at."""
    if net.spotter is None or frame.colours is None or not config.enabled:
        return None, None
    scale = scale_factors(frame.net_size, (frame.colours.shape[0], frame.colours.shape[1]), tracked.xy.device)
    xy = tracked.xy * scale
    camera = torch.zeros_like(scale) if frame.flow is None else windows.camera_motion(frame.flow) * scale
    if state is not None and state.origin is not None:
        state = replace(state, origin=replace(state.origin, xy=state.origin.xy + camera))
    state = admit(state, frame.colours, xy, births, has_lookout=net.lookout is not None)
    if frame.previous_colours is None:
        return None, state

    is_vacated = torch.zeros_like(births.born)
    if net.lookout is not None:
        state, is_vacated = departures.watch(net.lookout, frame.colours, state, xy, scale, config)
    centres = xy - state.looks.offset
    velocity = (centres - state.xy - camera) * ~births.born[:, None]
    with_network = replace(state, xy=centres, tracked_xy=centres, velocity=velocity)
    is_spot = (state.looks.isolation > config.min_isolation) & ~births.born
    if select(is_spot).is_empty:
        return None, with_network

    frames = FramePair(frame.previous_colours, frame.colours, camera)
    left_behind = windows.change(frames, state.xy, state.looks)
    has_moved = has_left(frames, state, left_behind, is_spot & ~is_intact(tracked, config), config)
    moving = select(has_moved | (is_spot & (state.leads | state.is_moving | is_vacated)))
    if moving.is_empty:
        return None, with_network

    spots = replace(state, origin=None).map(moving.take)  # origins are large, and a chase does not read them
    place = examine(
        frames, spots, moving.take(centres), moving.take(confidence), moving.take(is_vacated), config
    )
    spots = chase(
        net.spotter, frames, spots, place, left_behind.map(moving.take), moving.take(moving.mask), config
    )
    is_paused = state.is_moving & is_unchanged(state, left_behind, config)
    state = with_courses(with_network, moving, spots)
    probability = state.probability * moving.mask
    sighting = Sighting(
        xy=(state.xy + state.looks.offset) / scale,
        leads=state.leads,
        is_elsewhere=state.leads & (state.missing == 0),
        probability=probability,
        is_found=probability > config.found_probability,
        is_paused=is_paused,
    )
    return sighting, state


def admit(
    state: Spots | None, image: Colours, xy: Float[Tensor, "N 2"], births: Births, has_lookout: bool
) -> Spots:
    """Describe the new points."""
    if state is not None and not len(births.slots):
        return state
    new = Selection(births.born, births.slots)
    looks = windows.describe(image, new.take(xy))
    looks = looks.map(lambda x: new.put(x.new_zeros(len(xy), *x.shape[1:]), x))
    never = torch.zeros_like(births.born)
    fresh = Spots(
        looks=looks,
        xy=xy - looks.offset,
        tracked_xy=xy - looks.offset,
        velocity=torch.zeros_like(xy),
        probability=torch.zeros_like(xy[:, 0]),
        is_moving=never,
        leads=never,
        missing=never.long(),
        origin=departures.origins(image, xy, new) if has_lookout else None,
    )
    return fresh if state is None else where(births.born, fresh, state)


def with_courses(state: Spots, chosen: Selection, spots: Spots) -> Spots:
    """The state with the courses of the chosen ``spots``. A chase changes neither looks nor origins."""
    return replace(
        state,
        xy=chosen.put(state.xy, spots.xy),
        tracked_xy=chosen.put(state.tracked_xy, spots.tracked_xy),
        velocity=chosen.put(state.velocity, spots.velocity),
        probability=chosen.put(state.probability, spots.probability),
        is_moving=chosen.put(state.is_moving, spots.is_moving),
        leads=chosen.put(state.leads, spots.leads),
        missing=chosen.put(state.missing, spots.missing),
    )


def is_intact(patches: PatchAlignment, config: SpotConfig) -> Bool[Tensor, " N"]:
    """Which patches fit so well that their spots must still be in them."""
    if config.held_ncc is None:
        return torch.zeros_like(patches.accepted)
    return patches.accepted & (patches.ncc > config.held_ncc)


def is_unchanged(spots: Spots, left_behind: Change, config: SpotConfig) -> Bool[Tensor, " N"]:
    """Which spots were seen in the last frame, at a place that looks the same in this one."""
    return (spots.missing == 0) & (left_behind.own < config.repeat_change)


def has_left(
    frames: FramePair, spots: Spots, left_behind: Change, is_spot: Bool[Tensor, " N"], config: SpotConfig
) -> Bool[Tensor, " N"]:
    """Which spots were at their place in the last frame, and have moved against the ground since."""
    has_moved = (
        is_spot & (left_behind.own > config.min_change) & (left_behind.around < config.max_ground_change)
    )
    if select(has_moved).is_empty:
        return has_moved
    return has_moved & (windows.presence(frames.before, spots.xy, spots.looks) > config.min_presence)


def examine(
    frames: FramePair,
    spots: Spots,
    xy: Float[Tensor, "n 2"],
    confidence: Float[Tensor, " n"],
    is_vacated: Bool[Tensor, " n"],
    config: SpotConfig,
) -> TrackedPlace:
    change = windows.change(frames, xy - frames.camera, spots.looks)
    return TrackedPlace(
        xy=xy,
        step=(xy - spots.tracked_xy - frames.camera).norm(dim=-1),
        is_confident=confidence > config.trust_confidence,
        is_present=windows.presence(frames.after, xy, spots.looks) > config.min_presence,
        is_new=change.own > config.min_change,
        is_carried=change.around > config.max_ground_change,
        is_vacated=is_vacated,
    )


def chase(
    spotter: Spotter,
    frames: FramePair,
    spots: Spots,
    place: TrackedPlace,
    left_behind: Change,
    wanted: Bool[Tensor, " n"],
    config: SpotConfig,
) -> Spots:
    """Look for the ``wanted`` spots that are in doubt; decide between that and the network's ``place``."""
    has_spot = place.is_present & place.is_new
    is_part = (left_behind.around > config.max_ground_change) & ~spots.leads  # of something larger that moves
    is_on_spot = (has_spot | (place.is_present & ~spots.is_moving)) & ~spots.leads
    is_settled = (is_part | (place.is_confident & (place.is_carried | is_on_spot))) & ~place.is_vacated
    is_gone = place.is_vacated & ~spots.leads  # from where it was held until this frame
    found = search(spotter, frames, spots, left_behind, wanted & ~is_settled, is_gone, config)
    radius = spots.looks.radius.clamp(min=MIN_RADIUS)
    start = spots.xy + frames.camera
    distance = (found.xy - start).norm(dim=-1)
    is_slow = (found.missing == 0) & (distance < config.min_speed * radius)
    keeps_up = is_slow | (place.step > (distance / 2).maximum(config.min_speed * radius))
    is_near = (found.xy - place.xy).norm(dim=-1) < config.agreement * radius
    agrees = (found.missing == 0) & is_near & keeps_up
    leads = place.is_vacated | ~(is_settled | agrees | is_believed(spots, found, place, keeps_up, config))

    with_network = replace(
        found,
        xy=place.xy,
        velocity=place.xy - start,
        probability=torch.zeros_like(found.probability),
        missing=torch.zeros_like(found.missing),
    )
    is_spotted = leads | agrees
    spots = where(is_spotted, found, with_network)
    is_fast = spots.velocity.norm(dim=-1) > config.min_speed * spots.looks.radius
    return replace(
        spots,
        tracked_xy=torch.where((leads & (found.missing == 0))[:, None], found.xy, place.xy),
        leads=leads,
        is_moving=is_fast & (is_spotted | (has_spot & ~place.is_carried & ~is_part)),
    )


def is_believed(
    spots: Spots, found: Spots, place: TrackedPlace, keeps_up: Bool[Tensor, " n"], config: SpotConfig
) -> Bool[Tensor, " n"]:
    """Where the network's place holds against what the spotter has ``found``, or has not."""
    may_rest = ~(spots.leads | spots.is_moving) | (found.missing > config.patience)
    is_on_spot = place.is_present & (place.is_new | may_rest)  # and not on a mark on the ground
    keeps_pace = spots.is_moving & ~spots.leads & (place.step > spots.velocity.norm(dim=-1) / 2)
    moves_along = place.is_confident & ((place.is_new & keeps_up) | (keeps_pace & (found.missing > 0)))
    is_outrun = spots.leads & (found.missing == 0)  # then the network has to catch up first
    return (is_on_spot | moves_along) & ~is_outrun


def search(
    spotter: Spotter,
    frames: FramePair,
    spots: Spots,
    left_behind: Change,
    wanted: Bool[Tensor, " n"],
    is_gone: Bool[Tensor, " n"],
    config: SpotConfig,
) -> Spots:
    """The spots where the spotter finds them; a missing one is where it was last seen, moved with the ground.

    One whose place has not changed is still there, and keeps its velocity: videos repeat frames.
    That does not hold for one that the lookout says ``is_gone``: it may have crept away.
    """
    if select(wanted).is_empty:
        return replace(spots, missing=spots.missing + 1)
    has_stayed = wanted & is_unchanged(spots, left_behind, config) & ~is_gone
    start = spots.xy + frames.camera
    patience = torch.where(spots.is_moving, config.patience, config.patience_at_rest)
    is_sought = wanted & ~has_stayed & (spots.missing <= patience)
    xy, probability = locate_all(spotter, frames, spots, is_sought, config)
    probability = torch.where(has_stayed, config.rest_decay * spots.probability, probability)

    has_arrived = is_arrival(frames, spots, xy, left_behind, is_gone, config)
    height, width, _ = frames.after.shape
    is_in_frame = inside(xy, (height, width))  # beyond it the border repeats, and looks like a streak
    is_found = has_stayed | (has_arrived & is_in_frame & (probability > config.found_probability))
    has_moved = (is_found & ~has_stayed)[:, None]
    return replace(
        spots,
        xy=torch.where(has_moved, xy, start),
        velocity=torch.where(has_moved, (xy - start) / (1 + spots.missing[:, None]), spots.velocity),
        probability=probability * is_found,
        missing=(spots.missing + 1) * ~is_found,
    )


def is_arrival(
    frames: FramePair,
    spots: Spots,
    xy: Float[Tensor, "n 2"],
    left_behind: Change,
    is_gone: Bool[Tensor, " n"],
    config: SpotConfig,
) -> Bool[Tensor, " n"]:
    """Whether what the spotter sees at ``xy`` is the spot, and not a mark on the ground.

    A mark looks as it did in the last frame; so does a spot that was there already. Beside a place that has
    just been vacated, that test fails both ways: a mark was uncovered at once, and a spot has crept there.
    """
    radii = (xy - (spots.xy + frames.camera)).norm(dim=-1) / spots.looks.radius
    was_there = (radii < 1) & (spots.missing == 0)
    has_changed = windows.change(frames, xy - frames.camera, spots.looks).own > config.min_change
    is_beside = is_gone & (radii < OVERLAP)
    return torch.where(is_beside, left_behind.own < config.min_change, was_there | has_changed)


def locate_all(
    spotter: Spotter, frames: FramePair, spots: Spots, wanted: Bool[Tensor, " n"], config: SpotConfig
) -> tuple[Float[Tensor, "n 2"], Float[Tensor, " n"]]:
    """``locate`` the wanted spots, each in the window that it needs. The others have probability 0."""
    xy = spots.xy + frames.camera
    probability = torch.zeros_like(spots.probability)
    speed = (spots.velocity / spots.looks.cell[:, None]).norm(dim=-1)
    is_steady = spots.is_moving & (spots.missing == 0)
    is_large = SIDE * spots.looks.cell > config.far_enough
    is_near = (is_steady | is_large) & (speed < SIDE / 8)
    near, far = wait_for_slots(wanted & is_near, wanted & ~is_near)
    for side, slots in ((SIDE, near), (WIDE_SIDE, far)):
        for batch in batches(slots, 1 if xy.is_cpu else WINDOWS_AT_ONCE):
            xy[batch], probability[batch] = locate(spotter, frames, spots.map(itemgetter(batch)), side)
    return xy, probability


def locate(
    spotter: Spotter, frames: FramePair, spots: Spots, side: int
) -> tuple[Float[Tensor, "n 2"], Float[Tensor, " n"]]:
    """The most probable place of each spot along its course, and its probability."""
    cell = spots.looks.cell[:, None]
    expected = spots.xy + frames.camera + spots.velocity * coasted(spots.missing[:, None])
    window = SpotWindow(
        planes=windows.cut_planes(frames, expected, spots.looks, side),
        velocity=spots.velocity / cell,
        has_velocity=spots.velocity.any(-1).float(),
        missing=spots.missing.float(),
    )
    cells = spotter(window).softmax(-1)[:, :-1]

    best = cells.max(-1).indices
    steps = patch_offsets(PEAK_RADIUS, cells.device)
    best_xy = torch.stack([best % side, best // side], dim=-1)
    around = best_xy[:, None] + steps.long()  # n P 2
    column, row = around.clamp(0, side - 1).unbind(-1)
    peak = cells.gather(1, row * side + column) * ((around >= 0) & (around < side)).all(-1)
    probability = peak.sum(-1)
    shift = (peak[..., None] * steps).sum(1) / probability.clamp(min=1e-9)[:, None]
    return expected + (best_xy + 0.5 - side / 2 + shift) * cell, probability
