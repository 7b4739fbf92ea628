"""Templates turn with their points, so that an animal is still recognised when it has turned round.

The network compares each frame with the query as it first looked. Here that look is kept upright, beside a
running mean of later looks that are turned back. The network gets their blend at the angle that fits best.
The first look always keeps its share, which bounds the drift.
"""

from dataclasses import replace
from math import isqrt

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry.coords import cell_centres, grid_of, inside
from retracker.models import ops
from retracker.models.memory import emptied
from retracker.models.network import visible_probability
from retracker.stages.frame import Births
from retracker.stages.selection import RareWork, Selection, select
from retracker.stages.turning.settings import TurningConfig
from retracker.stages.turning.state import Looks, Turns
from retracker.stages.turning.steerer import Steerer, turned_offsets
from retracker.types import FeaturePyramid, TrackState, where

NUM_CANDIDATES = 16  # cells of a frame at which a lost point's whole template is tried
# Lost points that are searched at once, times the numbers in a map of the steerer: each candidate copies one.
SEARCHED_AT_ONCE = 256 * 64**2
OUT_OF_REACH = 10.0  # what a cell beyond a point's reach loses: more than any sum of cosines


def turn(
    steerer: Steerer | None,
    features: FeaturePyramid,
    state: Turns | None,
    network: TrackState,
    births: Births,
    config: TurningConfig,
) -> tuple[Turns | None, TrackState]:
    """Estimate each point's angle in this frame, and give the network its templates for the next."""
    if steerer is None or not config.enabled:
        return None, network
    state = admit(steerer, state, network, births)
    radius = isqrt(network.templates[0].shape[2]) // 2
    probability = visible_probability(network.last)[0].float()
    look = ops.sample_patches(features.levels[steerer.first_level], network.last.xy, radius)[0].float()
    cosines = (state.centres * look[:, look.shape[1] // 2, None]).sum(-1)  # of the centre cell, N A
    has_changed = (cosines[:, 0] < config.min_likeness) & (probability > config.lost_probability)
    in_doubt = may_be_turned(state, cosines, probability, config)
    chosen = select((in_doubt | has_changed) & ~births.born)
    if chosen.is_empty:
        return state, network

    with torch.autocast(look.device.type, enabled=False):
        turns = state.map(chosen.take)
        xy = chosen.take(network.last.xy[0])
        probability = chosen.take(probability)
        fits = fit_of_angles(steerer, turns, chosen.take(look), chosen.take(cosines), chosen.take(in_doubt))
        turns = estimate_angles(turns, fits, probability, config)
        turns = renew(steerer, features, turns, xy, probability > config.renew_probability, config)
        turns, xy = search(steerer, features, turns, xy, chosen.is_wanted, config)
        turned = at_angles(steerer, blend(turns, config), turns.belief.argmax(-1))
    return forget(with_turns(state, chosen, turns), with_templates(network, chosen, turned, xy), config)


def admit(steerer: Steerer, state: Turns | None, network: TrackState, births: Births) -> Turns:
    """New points are upright, and have only their first look."""
    if state is not None and not births.any_born:
        return state
    first = (*(template[0].float() for template in network.templates), network.token[0, :, None].float())
    with torch.autocast(first[0].device.type, enabled=False):
        centres = steerer.centres(first[steerer.first_level], steerer.first_level)
    never = torch.zeros_like(births.born, dtype=torch.long)
    belief = F.one_hot(never, steerer.num_angles).float()
    fresh = Turns(
        first=first, mean=first, centres=centres, belief=belief, turned_frames=never, lost_frames=never
    )
    return fresh if state is None else where(births.born, fresh, state)


def may_be_turned(
    turns: Turns, cosines: Float[Tensor, "N A"], probability: Float[Tensor, " N"], config: TurningConfig
) -> Bool[Tensor, " N"]:
    """Points that are turned, or whose centre cell fits clearly better at another angle."""
    fits_turned = cosines.amax(-1) - cosines[:, 0] > config.min_gain
    is_turned = (turns.belief.argmax(-1) != 0) | (turns.turned_frames >= config.turned_frames)
    return is_turned | (fits_turned & (probability > config.lost_probability))


def fit_of_angles(
    steerer: Steerer,
    turns: Turns,
    look: Float[Tensor, "n P C"],
    cosines: Float[Tensor, "n A"],
    in_doubt: Bool[Tensor, " n"],
) -> Float[Tensor, "n A"]:
    """How well the first look fits at each angle: by the centre's ``cosines``, in doubt by the whole patch.

    The mean has no part in it: it was turned back by estimated angles, and would confirm their errors.
    """
    doubtful = select(in_doubt)
    if doubtful.is_empty:
        return cosines
    level = steerer.first_level
    first = doubtful.take(turns.first[level])
    return doubtful.put(cosines, steerer.similarities(first, doubtful.take(look), level))


def estimate_angles(
    turns: Turns, fits: Float[Tensor, "n A"], probability: Float[Tensor, " n"], config: TurningConfig
) -> Turns:
    """One step of a Bayes filter over the angles. A lost point that has never turned is upright again."""
    upright = F.one_hot(torch.zeros_like(turns.turned_frames), fits.shape[1])
    belief = turns.belief
    neighbours = (belief.roll(1, -1) + belief.roll(-1, -1)) / 2
    prior = belief.lerp(neighbours, config.step_probability) + config.leap_probability
    bonus = config.upright_bonus * (turns.turned_frames < config.turned_frames)
    fits = fits + bonus[:, None] * upright
    trust = probability.clamp(min=config.lost_probability)[:, None]
    belief = (prior.log() + config.sharpness * trust * fits).softmax(-1)

    is_lost = probability < config.lost_probability
    is_seen_turned = (belief.argmax(-1) != 0) & (probability > config.renew_probability)
    turned_frames = turns.turned_frames + is_seen_turned
    belief = torch.where((is_lost & (turned_frames < config.turned_frames))[:, None], upright, belief)
    lost_frames = (turns.lost_frames + 1) * is_lost
    return replace(turns, belief=belief, turned_frames=turned_frames, lost_frames=lost_frames)


def renew(
    steerer: Steerer,
    features: FeaturePyramid,
    turns: Turns,
    xy: Float[Tensor, "n 2"],
    is_found: Bool[Tensor, " n"],
    config: TurningConfig,
) -> Turns:
    """Move the mean towards the present look, turned back. What surrounds a moving animal averages out."""
    assert features.matching is not None
    angle = turns.belief.argmax(-1)
    rate = config.renew_rate * is_found[:, None, None]
    tilted = select(angle != 0)
    means = []
    for index, (level, mean) in enumerate(
        zip((*features.levels, features.matching), turns.mean, strict=True)
    ):
        radius = isqrt(mean.shape[1]) // 2
        look = ops.sample_patches(level, xy[None], radius)[0].float()
        if not tilted.is_empty:
            offsets = turned_offsets(radius, steerer.num_angles, xy.device)[tilted.take(angle)]
            places = tilted.take(xy)[:, None] + level.stride * offsets
            cells = ops.sample_patches(level, places.flatten(0, 1)[None], 0).float()
            cells = cells.view(-1, *mean.shape[1:])
            look = tilted.put(look, steerer.steer(cells, index, -tilted.take(angle)))
        means.append(mean.lerp(look, rate))
    return replace(turns, mean=tuple(means))


def at_angles(steerer: Steerer, looks: Looks, angle: Int[Tensor, " n"]) -> list[Tensor]:
    """Upright looks, turned. Most points that have changed are still upright, and cost nothing here."""
    tilted = select(angle != 0)
    if tilted.is_empty:
        return list(looks)
    return [
        tilted.put(patches, steerer(tilted.take(patches), level, tilted.take(angle)))
        for level, patches in enumerate(looks)
    ]


def search(
    steerer: Steerer,
    features: FeaturePyramid,
    turns: Turns,
    xy: Float[Tensor, "n 2"],
    allowed: Bool[Tensor, " n"],
    config: TurningConfig,
) -> tuple[Turns, Float[Tensor, "n 2"]]:
    """Move lost points that are known to turn to the best place that they can have reached, at any angle.

    The network judges that place in the next frames.
    """
    is_due = (turns.lost_frames > 0) & (turns.lost_frames % config.search_every == 0)
    is_due = is_due & (turns.turned_frames >= config.turned_frames)
    if select(is_due).is_empty:
        return turns, xy
    wanted = allowed & is_due & inside(xy, (features.height, features.width))
    map_size = steerer.maps[steerer.first_level][0].numel()
    for part in select(wanted, RareWork.TURNED_SEARCH).parts(max(1, SEARCHED_AT_ONCE // map_size)):
        lost = turns.map(part.take)
        reach = config.search_speed * lost.lost_frames
        found, angle = best_places(steerer, features, blend(lost, config), part.take(xy), reach, config)
        belief = (F.one_hot(angle, steerer.num_angles) + 1 / steerer.num_angles) / 2
        turns = replace(turns, belief=part.put(turns.belief, belief))
        xy = part.put(xy, found)
    return turns, xy


def best_places(
    steerer: Steerer,
    features: FeaturePyramid,
    looks: Looks,
    xy: Float[Tensor, "n 2"],
    reach: Float[Tensor, " n"],  # cells
    config: TurningConfig,
) -> tuple[Float[Tensor, "n 2"], Int[Tensor, " n"]]:
    """The centre of each look proposes cells and angles; its patches on two levels choose among them."""
    first = steerer.first_level
    level = features.levels[first]
    grid = grid_of(level, features.height, features.width)
    cells = level.map[0, :, : grid.rows, : grid.columns].flatten(1).float()
    count, area, _ = looks[first].shape
    cosine, angles = torch.bmm(steerer.centres(looks[first], first), cells.expand(count, -1, -1)).max(1)
    centres = cell_centres(grid, xy.device)
    distance = (centres - xy[:, None]).norm(dim=-1) / level.stride
    penalty = OUT_OF_REACH * (distance > reach[:, None])
    proposed = (cosine - penalty).topk(min(NUM_CANDIDATES, cosine.shape[1])).indices  # n K
    places = centres[proposed]
    angles = angles.gather(1, proposed)

    score = -(config.distance_cost * distance.log1p() + penalty).gather(1, proposed)
    for index, level in enumerate(features.levels[first : first + 2], first):
        seen = ops.sample_patches(level, places.flatten(0, 1)[None], isqrt(area) // 2)[0].float()
        turned = steerer(looks[index].repeat_interleave(proposed.shape[1], 0), index, angles.flatten())
        score = score + F.cosine_similarity(turned, seen, dim=-1).mean(-1).view_as(score)
    points = torch.arange(count, device=xy.device)
    best = score.argmax(1)
    return places[points, best], angles[points, best]


def forget(turns: Turns, network: TrackState, config: TurningConfig) -> tuple[Turns, TrackState]:
    """Points that turn and stay lost fall back on their first look.

    With a memory that fits no more, the network would call them hidden even where they are found again.
    """
    if config.forget_frames is None:
        return turns, network
    is_stale = (turns.lost_frames >= config.forget_frames) & (turns.turned_frames >= config.turned_frames)
    if select(is_stale).is_empty:
        return turns, network
    rate = config.forget_rate * is_stale[:, None, None]
    means = tuple(mean + rate * (first - mean) for first, mean in zip(turns.first, turns.mean, strict=True))
    return replace(turns, mean=means), replace(network, memory=emptied(network.memory, is_stale[None]))


def blend(turns: Turns, config: TurningConfig) -> Looks:
    """The upright templates: between the first look and the mean of the later ones."""
    return tuple(
        ops.with_lengths(first.lerp(mean, config.mean_share), first, ops.TINY_NORM)
        for first, mean in zip(turns.first, turns.mean, strict=True)
    )


def with_turns(state: Turns, chosen: Selection, turns: Turns) -> Turns:
    """The state with the ``turns`` of the chosen points. Their first looks never change."""
    return replace(
        state,
        mean=tuple(map(chosen.put, state.mean, turns.mean, strict=True)),
        belief=chosen.put(state.belief, turns.belief),
        turned_frames=chosen.put(state.turned_frames, turns.turned_frames),
        lost_frames=chosen.put(state.lost_frames, turns.lost_frames),
    )


def with_templates(
    network: TrackState, chosen: Selection, turned: list[Tensor], xy: Float[Tensor, "n 2"]
) -> TrackState:
    """The network's state with other templates and positions for the chosen points."""

    def replaced(old: Tensor, new: Tensor) -> Tensor:
        return chosen.put(old, new[None], dim=1)

    *patches, token = turned
    return replace(
        network,
        templates=tuple(replaced(old, new) for old, new in zip(network.templates, patches, strict=True)),
        token=replaced(network.token, token[:, 0]),
        last=replace(network.last, xy=replaced(network.last.xy, xy)),
    )
