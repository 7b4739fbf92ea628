"""Patches of grey values hold points to a fraction of a pixel: which alignment to trust, and when to renew.

The patch around each query is aligned with every frame by an affine map that is carried from frame to frame.
So a point survives zoom and rotation, which change what the network sees of it.
"""

from collections.abc import Sequence
from dataclasses import replace

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.stages.config import TrackingConfig
from retracker.stages.frame import Births, GreyLevel
from retracker.stages.ops import determinant
from retracker.stages.patches.alignment import (
    RADIUS,
    PatchAlignment,
    Patches,
    align_patches,
    extract_patches,
    patch_ncc,
)
from retracker.stages.patches.settings import PatchConfig
from retracker.stages.patches.state import PatchState, PatchTracks
from retracker.stages.selection import RareWork, Selection, select
from retracker.types import FramePrediction, TrackState, where


def admit(
    state: PatchState | None, levels: Sequence[GreyLevel], births: Births, config: PatchConfig
) -> PatchState | None:
    """Take the patches around new points."""
    if not levels or not births.any_born:
        return state
    tracks = replace(PatchTracks.resting(births.xy), held=births.born)
    if state is None:
        state = PatchState(levels=(), tracks=tracks)
    state = replace(state, tracks=where(births.born, tracks, state.tracks))
    return take_patches(state, levels, births.xy, select(births.born), config)


def align(
    state: PatchState | None,
    levels: Sequence[GreyLevel],
    prediction: FramePrediction,
    born: Bool[Tensor, " N"],
    config: TrackingConfig,
) -> tuple[PatchAlignment, PatchState | None]:
    """Align the patches of the points that the network sees, starting at its positions.

    Followed patches are also aligned for other points, if they still fit where they were heading. Points
    whose patches do not fit stay at the network's position.
    """
    xy = prediction.xy[0].float()
    unaligned = PatchAlignment(
        xy=xy,
        affine=torch.eye(2, device=xy.device).expand(len(xy), 2, 2),
        accepted=torch.zeros_like(born),
        ncc=torch.zeros_like(xy[:, 0]),
    )
    if state is None or not levels:
        return unaligned, state

    start = unaligned
    wanted = prediction.visible[0] & ~born
    if config.patches.follow:
        start, wanted = best_start(state, levels[0], unaligned, wanted, born, config.patches)
    aligned = align_coarse_to_fine(state.levels, levels, start, wanted, config)
    aligned = replace(aligned, xy=torch.where(aligned.accepted[:, None], aligned.xy, xy))
    if config.patches.follow:
        state = replace(state, tracks=followed(state.tracks, aligned, born))
    return aligned, state


def renew(
    state: PatchState | None, levels: Sequence[GreyLevel], aligned: PatchAlignment, config: PatchConfig
) -> PatchState | None:
    """Take new patches where the old ones are certain, but have shrunk too far."""
    if state is None:
        return state
    is_due = is_certain(aligned, config) & (determinant(aligned.affine) < config.renew_area)
    if config.crop_at_border and levels:
        # A patch that leaves the frame is squeezed and shifted. A new one would keep that error.
        grey, scale = levels[0]
        height, width = grey.shape
        is_due = is_due & inside(aligned.xy * scale - RADIUS, (height - 2 * RADIUS, width - 2 * RADIUS))
    shrunk = select(is_due, RareWork.NEW_PATCH)
    return state if shrunk.is_empty else take_patches(state, levels, aligned.xy, shrunk, config)


def correct(network: TrackState, prediction: FramePrediction, aligned: PatchAlignment) -> TrackState:
    """Let the network go on from the positions of the patches."""
    moved = (aligned.xy != prediction.xy).any(-1)
    return network.moved_to(aligned.xy[None], moved)


def release(
    state: PatchState | None, aligned: PatchAlignment, xy: Float[Tensor, "N 2"], which: Bool[Tensor, " N"]
) -> tuple[PatchAlignment, PatchState | None]:
    """Put some points at ``xy``, where their patches do not hold them: those have stayed with the ground."""
    aligned = replace(
        aligned,
        xy=torch.where(which[:, None], xy, aligned.xy),
        accepted=aligned.accepted & ~which,
        ncc=aligned.ncc * ~which,
    )
    if state is None:
        return aligned, state
    return aligned, replace(state, tracks=replace(state.tracks, held=state.tracks.held & ~which))


def is_certain(aligned: PatchAlignment, config: PatchConfig) -> Bool[Tensor, " N"]:
    """Which followed patches fit so well that their points are there, whatever the network says."""
    return aligned.accepted & (aligned.ncc > config.certain_ncc) & config.follow


def best_start(
    state: PatchState,
    level: GreyLevel,
    upright: PatchAlignment,
    seen: Bool[Tensor, " N"],
    born: Bool[Tensor, " N"],
    config: PatchConfig,
) -> tuple[PatchAlignment, Bool[Tensor, " N"]]:
    """The best of three starts, and which points to align: those ``seen``, and those whose patches still fit.

    The starts are the network's position with the patch ``upright``, the same with the patch as it lay in
    the last frame, and the position to which the patch was moving.
    """
    grey, scale = level
    last = state.tracks
    ahead = last.xy + last.velocity
    upright_ncc = patch_ncc(state.levels[0], grey, upright.xy * scale, upright.affine)
    turned_ncc = patch_ncc(state.levels[0], grey, upright.xy * scale, last.affine)
    ahead_ncc = patch_ncc(state.levels[0], grey, ahead * scale, last.affine)
    ahead_ncc = torch.where(last.held & ~born, ahead_ncc, -1.0)
    network_ncc = torch.maximum(upright_ncc, turned_ncc)

    wins_by_margin = ahead_ncc - config.motion_start_margin * seen > network_ncc
    wins_by_ratio = 1 - network_ncc > config.motion_start_ratio * (1 - ahead_ncc)
    ahead_wins = wins_by_margin | (wins_by_ratio & (ahead_ncc > config.in_place_ncc))
    wanted = seen | (ahead_ncc > config.keep_occluded_ncc)

    xy = torch.where((wanted & ahead_wins)[:, None], ahead, upright.xy)
    turned = ahead_wins | (turned_ncc > upright_ncc)
    affine = torch.where(turned[:, None, None], last.affine, upright.affine)
    return replace(upright, xy=xy, affine=affine), wanted


def align_coarse_to_fine(
    templates: Sequence[Patches],
    levels: Sequence[GreyLevel],
    start: PatchAlignment,
    wanted: Bool[Tensor, " N"],
    config: TrackingConfig,
) -> PatchAlignment:
    """Align at each size, starting from the last one that was accepted. ``ncc`` is that of the coarsest."""
    rules = config.patches
    rounds = rules.rounds if rules.follow else rules.upright_rounds
    best = start
    for index, (patches, (grey, scale)) in enumerate(zip(templates, levels, strict=True)):
        result = align_patches(patches, grey, replace(best, xy=best.xy * scale), rounds, config.alignment)
        fits = result.accepted
        if rules.follow:
            fits = (fits | (result.ncc > rules.in_place_ncc)) & (result.ncc > rules.min_ncc)
        fits = fits & wanted
        best = PatchAlignment(
            xy=torch.where(fits[:, None], result.xy / scale, best.xy),
            affine=torch.where(fits[:, None, None], result.affine, best.affine),
            accepted=best.accepted | fits,
            ncc=best.ncc if index else result.ncc,
        )
    return best


def followed(last: PatchTracks, aligned: PatchAlignment, born: Bool[Tensor, " N"]) -> PatchTracks:
    """Where the patches lie in this frame; one that was not found keeps its scale and rotation."""
    found_twice = aligned.accepted & last.held
    return PatchTracks(
        xy=aligned.xy,
        velocity=torch.where(found_twice[:, None], aligned.xy - last.xy, 0.0),
        affine=torch.where(aligned.accepted[:, None, None], aligned.affine, last.affine),
        held=aligned.accepted | born,
    )


def take_patches(
    state: PatchState,
    levels: Sequence[GreyLevel],
    xy: Float[Tensor, "N 2"],
    chosen: Selection,
    config: PatchConfig,
) -> PatchState:
    """From this frame on, compare the chosen points with what lies around ``xy`` in it."""
    fresh = [
        extract_patches(grey, chosen.take(xy) * scale, crop=config.crop_at_border) for grey, scale in levels
    ]
    empty = (patches.map(lambda x: x.new_zeros(len(xy), *x.shape[1:])) for patches in fresh)
    templates = tuple(old.map(chosen.put, new) for old, new in zip(state.levels or empty, fresh, strict=True))
    affine = torch.where(chosen.mask[:, None, None], torch.eye(2, device=xy.device), state.tracks.affine)
    return PatchState(levels=templates, tracks=replace(state.tracks, affine=affine))
