"""Which points have stayed on the ground that a small thing has left, and what that thing looked like.

One frame cannot tell a shuttle from the line behind it, but the ground that it uncovers can. So as long as
the network holds a point at its origin, the lookout compares that place with the query. Pixels are
those of the colour image.
"""

from dataclasses import replace
from math import log, pi

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import constant, vector
from retracker.models.ops import probability
from retracker.stages.lookout.net import NUM_INNER, RADII, Lookout, Rays, inner_colour
from retracker.stages.lookout.state import Origins
from retracker.stages.selection import Selection, rows_at_once, select
from retracker.stages.small_objects import windows
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.state import Spots
from retracker.stages.small_objects.windows import Colours, SpotLooks
from retracker.types import where

ISOLATION = 0.7  # of its contrast, by which a thing stands out from an even ground on nearly all sides


def origins(image: Colours, xy: Float[Tensor, "N 2"], new: Selection) -> Origins:
    """The places of the new points' queries."""
    rays = read_rays(image, new.take(xy)).byte()
    return Origins(rays=new.put(rays.new_zeros(len(xy), *rays.shape[1:]), rays), xy=xy, is_watched=new.mask)


def watch(
    lookout: Lookout,
    image: Colours,
    spots: Spots,
    xy: Float[Tensor, "N 2"],
    scale: Float[Tensor, "2"],  # pixels per pixel of the working size
    config: SpotConfig,
) -> tuple[Spots, Bool[Tensor, " N"]]:
    """Which points lie, at ``xy``, on an origin that a thing has left. Their spots become that thing."""
    assert spots.origin is not None
    is_at_origin = ((xy - spots.origin.xy) / scale).norm(dim=-1) < config.max_slip
    nobody = torch.zeros_like(is_at_origin)
    watched = select(is_at_origin & spots.origin.is_watched)
    if watched.is_empty:
        return spots, nobody

    # Few samples rule out nearly all points.
    first = watched.take(spots.origin.rays[:, :NUM_INNER]).float()
    change = inner_change(first, read_rays(image, watched.take(xy), RADII[:NUM_INNER]))
    changed = select(watched.put(nobody, change > config.min_departure))
    if changed.is_empty:
        return spots, nobody

    first = changed.take(spots.origin.rays).float()
    present = read_rays(image, changed.take(xy))
    asked = select(is_suspect(first, present, config))
    if asked.is_empty:
        return spots, nobody

    has_left, looks = changed.take(nobody), spots.looks.map(changed.take)
    for part in asked.parts(rows_at_once(xy, steady=1, most=len(xy))):
        then, now = part.take(first), part.take(present)
        logit, thing = lookout(then, now)
        is_believed = logit > log(config.departure_odds)
        if not select(is_believed).is_empty:
            covered = probability(thing.flatten()[None]).view(thing.shape)
            looks = looks.map(part.put, describe(then, now, covered, config))
            has_left = part.put(has_left, is_believed)
    is_vacated = changed.put(nobody, has_left)
    is_described = is_vacated & ~spots.leads  # the spotter keeps to what it is following
    if select(is_described).is_empty:
        return spots, is_vacated
    looks = spots.looks.map(changed.put, looks)
    return with_looks(spots, where(is_described, looks, spots.looks)), is_vacated


def read_rays(image: Colours, xy: Float[Tensor, "N 2"], radii: tuple[float, ...] = RADII) -> Rays:
    centres = xy[:, None].expand(-1, len(radii), -1)
    return windows.circle(image, centres, vector(xy.device, *radii))


def inner_change(first: Rays, present: Rays) -> Float[Tensor, " N"]:
    """By how much each point itself differs from its query, as a length in RGB."""
    return (inner_colour(first) - inner_colour(present)).norm(dim=-1)


def is_suspect(first: Rays, present: Rays, config: SpotConfig) -> Bool[Tensor, " N"]:
    """Where the point has changed, and some circle around it has not. The lookout judges only these."""
    change = inner_change(first, present)
    circle_change = (first - present)[:, NUM_INNER:].norm(dim=-1).mean(-1).amin(-1)
    return (change > config.min_departure) & (circle_change < config.max_circle_change * change)


def describe(first: Rays, present: Rays, thing: Float[Tensor, "N R P"], config: SpotConfig) -> SpotLooks:
    """A thing as the disc of its area. ``thing`` says how much of each sample it covered at the query."""
    offsets, areas = samples(first.device)
    covered = (thing.square() * areas)[..., None]
    core = covered * thing[..., None].square()
    contrast = weighted_mean(first - present, core)
    radius = (covered.sum((1, 2, 3)) / pi).sqrt()
    return SpotLooks(
        colour=weighted_mean(first, core),
        contrast=contrast,
        radius=radius.clamp(windows.RADII[0], windows.RADII[-1]),
        offset=-weighted_mean(offsets, covered),
        # However faint it is, it counts as a spot.
        isolation=(ISOLATION * contrast.norm(dim=-1)).clamp(min=config.min_isolation + 1),
    )


def with_looks(spots: Spots, looks: SpotLooks) -> Spots:
    """The spots with other looks. Their centres move, so that their points stay where they are."""
    shift = spots.looks.offset - looks.offset
    return replace(spots, looks=looks, xy=spots.xy + shift, tracked_xy=spots.tracked_xy + shift)


def weighted_mean(
    values: Float[Tensor, "*N R P C"], weights: Float[Tensor, "n R P 1"]
) -> Float[Tensor, "n C"]:
    return (weights * values).sum((1, 2)) / weights.sum((1, 2)).clamp(min=1e-9)


@constant
def samples(device: torch.device) -> tuple[Float[Tensor, "R P 2"], Float[Tensor, "R 1"]]:
    """Where the samples of the rays lie, and for what area each stands."""
    radii = vector(device, *RADII)[:, None]
    discs = pi * radii.square() * (RADII[1] / RADII[0])  # each reaches halfway to the next radius
    rings = discs.diff(dim=0, prepend=torch.zeros_like(discs[:1]))
    return radii[..., None] * windows.directions(device), rings / windows.NUM_DIRECTIONS
