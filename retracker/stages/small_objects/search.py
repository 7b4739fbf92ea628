"""Look for spots with the spotter, each in a window around the place to which it was moving."""

from dataclasses import replace

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import inside, patch_offsets
from retracker.stages.selection import RareWork, rows_at_once, select
from retracker.stages.small_objects import windows
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.spotter import Spotter, SpotWindow, coasted
from retracker.stages.small_objects.state import Spots
from retracker.stages.small_objects.windows import Change, FramePair

SIDE = 48  # cells of the window around a spot whose course is known
WIDE_SIDE = 96  # and around one that has just set out, or has vanished
PEAK_RADIUS = 2  # cells around the best one whose probability counts for it
OVERLAP = 2.0  # radii within which two places of a spot overlap
WINDOWS_AT_ONCE = 64  # at most, which limits their memory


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


def is_unchanged(spots: Spots, left_behind: Change, config: SpotConfig) -> Bool[Tensor, " N"]:
    """Which spots were seen in the last frame, at a place that looks the same in this one."""
    return (spots.missing == 0) & (left_behind.own < config.repeat_change)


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
    near = select(wanted & is_near, RareWork.NEAR_WINDOW)
    wide = select(wanted & ~is_near, RareWork.WIDE_WINDOW)
    for side, chosen in ((SIDE, near), (WIDE_SIDE, wide)):
        for part in chosen.parts(rows_at_once(xy, steady=1, most=WINDOWS_AT_ONCE)):
            found_xy, found_probability = locate(spotter, frames, spots.map(part.take), side)
            xy = part.put(xy, found_xy)
            probability = part.put(probability, found_probability)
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
