"""One frame of the stage: find the spots that move, and decide between network and spotter for each."""

from dataclasses import replace

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import scale_factors
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.lookout import step as lookout
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.selection import Selection, select
from retracker.stages.small_objects import windows
from retracker.stages.small_objects.phases import Phase, TrackedPlace, advance, is_beyond_doubt, phase_of
from retracker.stages.small_objects.search import is_unchanged, search
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.spotter import Spotter
from retracker.stages.small_objects.state import Sighting, Spots
from retracker.stages.small_objects.windows import Change, Colours, FramePair
from retracker.stages.tracker import ReTracker
from retracker.types import where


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
    if net.lookout is not None:  # of older weights
        state, is_vacated = lookout.watch(net.lookout, frame.colours, state, xy, scale, config)

    # Nearly all points are no spots, or are spots at rest whose place has not changed.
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
    last_place = left_behind.map(moving.take)
    place = examine(
        frames,
        spots,
        last_place,
        moving.take(centres),
        moving.take(confidence),
        moving.take(is_vacated),
        config,
    )
    spots = chase(net.spotter, frames, spots, place, last_place, moving.is_wanted, config)
    is_paused = state.is_moving & is_unchanged(state, left_behind, config)
    state = with_courses(with_network, moving, spots)
    return sighting_of(state, moving.mask, is_paused, scale, config), state


def sighting_of(
    spots: Spots,
    was_chased: Bool[Tensor, " N"],
    is_paused: Bool[Tensor, " N"],
    scale: Float[Tensor, "2"],
    config: SpotConfig,
) -> Sighting:
    """What the stage says of each point, in pixels of the working size."""
    probability = spots.probability * was_chased
    return Sighting(
        xy=(spots.xy + spots.looks.offset) / scale,
        leads=spots.leads,
        is_elsewhere=phase_of(spots) == Phase.LED_BY_SPOTTER,
        probability=probability,
        is_found=probability > config.found_probability,
        is_paused=is_paused,
    )


def examine(
    frames: FramePair,
    spots: Spots,
    left_behind: Change,
    xy: Float[Tensor, "n 2"],
    confidence: Float[Tensor, " n"],
    is_vacated: Bool[Tensor, " n"],
    config: SpotConfig,
) -> TrackedPlace:
    """What is to be seen at the tracked centres ``xy``."""
    change = windows.change(frames, xy - frames.camera, spots.looks)
    return TrackedPlace(
        xy=xy,
        step=(xy - spots.tracked_xy - frames.camera).norm(dim=-1),
        is_confident=confidence > config.trust_confidence,
        is_present=windows.presence(frames.after, xy, spots.looks) > config.min_presence,
        is_new=change.own > config.min_change,
        is_carried=change.around > config.max_ground_change,
        is_part=(left_behind.around > config.max_ground_change) & ~spots.leads,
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
    """Look for the ``wanted`` spots whose tracked ``place`` is in doubt, and lead all to their next phase."""
    phase = phase_of(spots)
    is_settled = is_beyond_doubt(phase, place)
    is_gone = place.is_vacated & ~spots.leads  # from where it was held until this frame
    found = search(spotter, frames, spots, left_behind, wanted & ~is_settled, is_gone, config)
    return advance(phase, spots, found, place, is_settled, frames.camera, config)


def admit(
    state: Spots | None, image: Colours, xy: Float[Tensor, "N 2"], births: Births, has_lookout: bool
) -> Spots:
    """Describe the new points."""
    if state is not None and not births.any_born:
        return state
    new = select(births.born)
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
        origin=lookout.origins(image, xy, new) if has_lookout else None,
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
