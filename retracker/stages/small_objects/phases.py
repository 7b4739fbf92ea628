"""The phases of a spot, and the rules that lead from one to another.

In each frame two estimates compete: the place to which network and patch have tracked the spot, and what the
spotter finds. The tracked place holds if it ``is_beyond_doubt`` (then the spotter does not run), if the two
agree, or if it ``is_believed`` all the same. What those rules ask depends on the spot's present phase.

    the tracked place holds, and the spot is slow         ->  AT_REST
    the tracked place holds, and the spot is seen moving  ->  WITH_NETWORK
    it does not hold, and the spotter has found the spot  ->  LED_BY_SPOTTER
    it does not hold, and the spotter has not             ->  MISSING
"""

from dataclasses import dataclass, replace
from enum import IntEnum

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.state import Spots
from retracker.types import TensorStruct, where

MIN_RADIUS = 2.0  # pixels: the network cannot place a point more precisely than that


class Phase(IntEnum):
    """Who follows a spot."""

    AT_REST = 0  # the network; the spot is slow, or part of something larger
    WITH_NETWORK = 1  # the network, though the spot moves against its background
    LED_BY_SPOTTER = 2  # the spotter, whose position is reported
    MISSING = 3  # nobody: the point is hidden, and the spotter searches for some frames


def phase_of(spots: Spots) -> Int[Tensor, " n"]:
    """The ``Phase`` of each spot after the last frame."""
    of_network = torch.where(spots.is_moving, Phase.WITH_NETWORK, Phase.AT_REST)
    of_spotter = torch.where(spots.missing == 0, Phase.LED_BY_SPOTTER, Phase.MISSING)
    return torch.where(spots.leads, of_spotter, of_network)


@dataclass(frozen=True, kw_only=True)
class TrackedPlace(TensorStruct):
    """Where network and patch have put the centres of some spots, and what is to be seen there."""

    xy: Float[Tensor, "n 2"]
    step: Float[Tensor, " n"]  # how far they have moved it against the background since the last frame
    is_confident: Bool[Tensor, " n"]
    is_present: Bool[Tensor, " n"]  # something like the spot is there
    is_new: Bool[Tensor, " n"]  # the place looked different in the last frame
    is_carried: Bool[Tensor, " n"]  # so did its surroundings: it lies on something larger that moves
    is_part: Bool[Tensor, " n"]  # the same holds of the place where they had it in the last frame
    is_vacated: Bool[Tensor, " n"]  # only with a lookout: it sees the query's background without the spot


def is_beyond_doubt(phase: Int[Tensor, " n"], place: TrackedPlace) -> Bool[Tensor, " n"]:
    """Where the tracked place holds without asking the spotter."""
    is_on_larger_object = place.is_part | (place.is_confident & place.is_carried)
    is_seen = place.is_confident & place.is_present
    holds = by_phase(
        phase,
        at_rest=is_on_larger_object | is_seen,
        with_network=is_on_larger_object | (is_seen & place.is_new),  # else it is a mark on the background
        led_or_missing=is_on_larger_object,
    )
    return holds & ~place.is_vacated


def is_believed(
    phase: Int[Tensor, " n"],
    spots: Spots,
    found: Spots,
    place: TrackedPlace,
    keeps_up: Bool[Tensor, " n"],
    config: SpotConfig,
) -> Bool[Tensor, " n"]:
    """Where the tracked place holds although the spotter has ``found`` another, or none."""
    is_unseen = found.missing > 0
    has_arrived = place.is_new & (place.is_present | (place.is_confident & keeps_up))
    has_come_to_rest = place.is_present & (found.missing > config.patience)
    keeps_pace = place.is_confident & (place.step > spots.velocity.norm(dim=-1) / 2)
    return by_phase(
        phase,
        at_rest=has_arrived | place.is_present,
        with_network=has_arrived | has_come_to_rest | (keeps_pace & is_unseen),
        led_or_missing=(has_arrived | has_come_to_rest) & is_unseen,  # else the network must catch up first
    )


def advance(
    phase: Int[Tensor, " n"],
    spots: Spots,
    found: Spots,
    place: TrackedPlace,
    is_settled: Bool[Tensor, " n"],
    camera: Float[Tensor, "2"],
    config: SpotConfig,
) -> Spots:
    """The spots in their next phase, at the tracked ``place`` or where the spotter has ``found`` them."""
    start = spots.xy + camera
    radius = spots.looks.radius.clamp(min=MIN_RADIUS)
    is_found = found.missing == 0

    # The estimates agree if they are close, and the network has come at least half of the spotter's way.
    distance = (found.xy - start).norm(dim=-1)
    is_slow = is_found & (distance < config.min_speed * radius)
    keeps_up = is_slow | (place.step > (distance / 2).maximum(config.min_speed * radius))
    is_near = (found.xy - place.xy).norm(dim=-1) < config.agreement * radius
    agrees = is_found & is_near & keeps_up

    holds = is_settled | agrees | is_believed(phase, spots, found, place, keeps_up, config)
    leads = place.is_vacated | ~holds

    # The trajectory is the spotter's wherever that leads or agrees.
    is_spotted = leads | agrees
    with_network = replace(
        found,
        xy=place.xy,
        velocity=place.xy - start,
        probability=torch.zeros_like(found.probability),
        missing=torch.zeros_like(found.missing),
    )
    spots = where(is_spotted, found, with_network)
    is_fast = spots.velocity.norm(dim=-1) > config.min_speed * spots.looks.radius
    moves_alone = place.is_present & place.is_new & ~(place.is_carried | place.is_part)
    return replace(
        spots,
        tracked_xy=torch.where((leads & is_found)[:, None], found.xy, place.xy),
        leads=leads,
        is_moving=is_fast & (is_spotted | moves_alone),
    )


def by_phase(
    phase: Int[Tensor, " n"],
    *,
    at_rest: Bool[Tensor, " n"],
    with_network: Bool[Tensor, " n"],
    led_or_missing: Bool[Tensor, " n"],
) -> Bool[Tensor, " n"]:
    """For each spot, the answer of the rule for its phase."""
    return torch.stack([at_rest, with_network, led_or_missing, led_or_missing]).gather(0, phase[None])[0]
