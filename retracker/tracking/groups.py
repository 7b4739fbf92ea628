"""Groups of points: the network finds them, and patches of grey values hold them to a fraction of a pixel.

The patch around each query is aligned with every frame by an affine map that is carried from frame to frame.
So a point survives zoom and rotation, which change what the network sees of it. A lost point is looked
for where its motion layer has taken it (``motion_layers.py``). In the end a verifier weighs all three
(``models/verifier.py``).
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.models.tracker import ReTracker, above_threshold
from retracker.models.verifier import Evidence
from retracker.tracking.alignment import (
    PatchAlignment,
    Patches,
    align_patches,
    determinant,
    extract_patches,
    patch_ncc,
)
from retracker.tracking.flow import GridFlow
from retracker.tracking.motion_layers import SURE, LayerMotion, MotionLayers
from retracker.types import FeaturePyramid, FramePrediction, FrameTracks, TensorStruct, TrackState, where

# Points treated at once, always as many: users ask for hundreds, and empty slots cost as much as taken ones.
GROUP_SIZE = 104

ROUNDS = 3  # of alignment per frame and size, from where the patch lay in the last frame
UPRIGHT_ROUNDS = 6  # from an upright patch
BETTER = 0.25  # NCC by which a patch's own motion must beat the network's position to replace it
IN_PLACE = 0.93  # NCC at which a patch counts as found, even if alignment cannot improve on its start
CLOSER = 3.0  # above IN_PLACE, the predicted position also wins if its 1 - NCC is this many times smaller
LEAST_NCC = 0.8  # at which a patch knows better than the network where its point is
HELD = 0.8  # NCC at which a point stays with its patch though the network calls it occluded
CERTAIN = 0.9  # NCC at which it is visible, too
CERTAIN_CONFIDENCE = 0.9  # of such a point
SHRUNK = 0.5  # of its first area, from where a patch says too little: it is taken anew
RETAKEN = 8  # patches that are taken anew at once
LOST_CONFIDENCE = 0.35  # below which a point moves with its layer
GreyLevel = tuple[Tensor, Tensor]  # a frame's grey values, and its (x, y) px for each of the working size


@dataclass(frozen=True, kw_only=True)
class PatchTracks(TensorStruct):
    """Where the patches lay in the last frame, px of the working size."""

    xy: Float[Tensor, "G 2"]
    velocity: Float[Tensor, "G 2"]
    affine: Float[Tensor, "G 2 2"]  # from the patch as it was taken
    held: Bool[Tensor, " G"]  # whether the patch was found there

    @classmethod
    def resting(cls, xy: Float[Tensor, "G 2"]) -> "PatchTracks":
        """Upright patches without motion, not found yet."""
        upright = torch.eye(2, device=xy.device).repeat(len(xy), 1, 1)
        held = torch.zeros(len(xy), dtype=torch.bool, device=xy.device)
        return cls(xy=xy, velocity=torch.zeros_like(xy), affine=upright, held=held)


class PointGroup:
    """A fixed number of slots for points, in px of the working size, and what is remembered of each point.

    The network always sees groups of the same size, whoever else is tracked: matrix products round
    differently for different sizes, and a point's track must not depend on its company.
    """

    def __init__(self, size: int, net: ReTracker) -> None:
        self._net = net
        self.ids: list[int | None] = [None] * size
        self._births: dict[int, Tensor] = {}  # slot -> where its point starts in the next frame
        self.state: TrackState | None = None
        self.patches: tuple[Patches, ...] = ()  # of grey values around each point, at each size
        self.patch_tracks: PatchTracks | None = None
        self.layers: MotionLayers | None = None
        self.verifier_state: Tensor | None = None

    def add(self, key: int, xy: Float[Tensor, "2"]) -> None:
        """Let a point start at ``xy`` in the next frame, in a free slot."""
        slot = self.ids.index(None)
        self.ids[slot], self._births[slot] = key, xy

    def step(
        self,
        features: FeaturePyramid,
        grey_levels: Sequence[GreyLevel],
        flow: GridFlow | None,
        visible_threshold: float | int | None,
    ) -> FrameTracks:
        """Advance by one frame; returns the points of the slots that are taken, slot by slot.

        With the frame's ``grey_levels``, the coarsest first, patches are aligned with it. Where one fits, its
        position replaces the network's, which goes on from there. ``flow`` is that since the previous frame.
        """
        start, born = self._queries(features.levels[0].map.device)
        before, shrunk = self.state, torch.zeros_like(born)
        layers = None if flow is None or before is None else self._move_lost_points(before, flow)
        frame, self.state = self._net.step(features, self.state, start[None], born[None])
        tracks, confidence = frame.xy[0].float(), frame.confidence[0].float()
        threshold = self._net.visible_threshold if visible_threshold is None else visible_threshold
        visible = born | above_threshold(frame.refined[-1], threshold)[0]
        if grey_levels:
            self._start_patches(grey_levels, start, born)
            aligned = self._align_patches(grey_levels, tracks, frame.visible[0] & ~born, born)
            self.state = self.state.moved_to(aligned.xy[None], (aligned.xy != tracks).any(-1)[None])
            tracks = aligned.xy
            if self._net.follow_patches:
                self._remember(aligned, born)
                certain = aligned.better & (aligned.ncc > CERTAIN)
                shrunk = certain & (determinant(aligned.affine) < SHRUNK)
                confidence = torch.maximum(confidence, certain * CERTAIN_CONFIDENCE)
                visible = visible | (certain & ((visible_threshold or 0) < CERTAIN_CONFIDENCE))
        if layers is not None and before is not None:
            self._update_layers(layers, before, tracks, confidence, born)
            if self._net.verifier is not None:
                tracks, correct = self._verify(before, frame, aligned, layers, born)
                # It may only veto: on real video, points that it alone calls visible are mostly hidden.
                visible, confidence = visible & (correct >= threshold), (confidence + correct) / 2
        elif grey_levels and self._net.motion_layers:
            self.layers = MotionLayers.unknown(tracks)
        self._births = {}
        found = self._taken(tracks, visible, confidence)
        if shrunk.any():  # asked last: the host has waited for this frame already
            self._take_patches(grey_levels, aligned.xy, shrunk.nonzero()[:, 0], RETAKEN)
        return found

    def _taken(self, tracks: Tensor, visible: Tensor, confidence: Tensor) -> FrameTracks:
        """The results of the slots that hold a point, on the CPU."""
        taken = [slot for slot, key in enumerate(self.ids) if key is not None]
        return FrameTracks(
            tracks=tracks.cpu()[taken],
            visible=visible.cpu()[taken],
            confidence=confidence.cpu()[taken],
            ids=torch.tensor([self.ids[slot] for slot in taken]),
        )

    def _queries(self, device: torch.device) -> tuple[Float[Tensor, "G 2"], Bool[Tensor, " G"]]:
        """Where new points start, and in which slots."""
        start = torch.zeros(len(self.ids), 2)
        born = torch.zeros(len(self.ids), dtype=torch.bool)
        for slot, xy in self._births.items():
            start[slot], born[slot] = xy, True
        return start.to(device), born.to(device)

    def _move_lost_points(self, state: TrackState, flow: GridFlow) -> LayerMotion:
        """Let the search for lost points start where their layers are in the new frame."""
        layers = self.layers
        assert layers is not None
        moved = LayerMotion(layers, flow)
        lost = (layers.reliable & (layers.confidence < LOST_CONFIDENCE))[:, None]
        last = replace(state.last, xy=torch.where(lost, moved.xy, state.last.xy))
        self.state = replace(state, last=last, velocity=state.velocity * ~lost)
        return moved

    def _update_layers(
        self,
        moved: LayerMotion,
        before: TrackState,
        xy: Float[Tensor, "G 2"],
        confidence: Float[Tensor, " G"],
        born: Bool[Tensor, " G"],
    ) -> None:
        """Update the layers, and keep occluders out of the network's memory."""
        assert self.state is not None
        motion = xy - before.last.xy[0]
        self.layers = where(born, MotionLayers.unknown(xy), moved.update(xy, motion, confidence))
        # An uncertain point that leaves its layer is most often dragged along by what covers it.
        dragged = moved.layers.reliable & (confidence < SURE) & ~moved.agrees(motion)
        memory, slots = self.state.memory, dragged.nonzero()[:, 0]
        unwritten = replace(before.memory, keys=memory.keys, values=memory.values, filled=memory.filled)
        if len(slots):  # in place, as only a few of the many numbers change
            memory.map(
                lambda new, old: (
                    new if new is old else new.index_copy_(1, slots, old[:, slots].to(new.dtype))
                ),
                unwritten,
            )

    def _verify(
        self,
        before: TrackState,
        frame: FramePrediction,
        aligned: PatchAlignment,
        moved: LayerMotion,
        born: Bool[Tensor, " G"],
    ) -> tuple[Float[Tensor, "G 2"], Float[Tensor, " G"]]:
        """The positions to report, and the probability that they are right. Neither is fed back."""
        assert self._net.verifier is not None and self.layers is not None
        evidence = Evidence(
            coarse=frame.coarse,
            refined=frame.refined[-1],
            aligned=aligned.xy[None],
            fits=aligned.better[None],
            ncc=aligned.ncc[None],
            previous=before.last.xy,
            velocity=before.velocity,
            layer_xy=moved.xy[None],
            layer_motion=moved.motion[None],
            layer_votes=self.layers.votes[None],
            extent=moved.extent.expand_as(frame.xy),
        )
        xy, correct, state = self._net.verifier(evidence, self.verifier_state)
        self.verifier_state = state.masked_fill(born[:, None], 0.0)
        return xy[0], correct[0].masked_fill(born, 1.0)

    def _start_patches(
        self, levels: Sequence[GreyLevel], xy: Float[Tensor, "G 2"], born: Bool[Tensor, " G"]
    ) -> None:
        """Hold new points by what is around them."""
        if not self._births:
            return
        fresh = replace(PatchTracks.resting(xy), held=born)
        self.patch_tracks = fresh if self.patch_tracks is None else where(born, fresh, self.patch_tracks)
        self._take_patches(levels, xy, torch.tensor(list(self._births), device=xy.device), len(xy))

    def _take_patches(
        self, levels: Sequence[GreyLevel], xy: Float[Tensor, "G 2"], slots: Int[Tensor, " n"], at_once: int
    ) -> None:
        """Compare the points of some slots from now on with what is around them in this frame.

        Always ``at_once`` together: products of other sizes round differently.
        """
        assert self.patch_tracks is not None
        affine = self.patch_tracks.affine.clone()
        affine[slots] = torch.eye(2, device=xy.device)
        self.patch_tracks = replace(self.patch_tracks, affine=affine)
        for some in torch.cat([slots, slots[:1].expand(-len(slots) % at_once)]).cpu().split(at_once):
            fresh = tuple(extract_patches(values, xy[some] * scale) for values, scale in levels)
            old = self.patches or tuple(
                patches.map(lambda x: x.new_zeros(len(xy), *x.shape[1:])) for patches in fresh
            )
            self.patches = tuple(
                kept.map(lambda x, new, some=some: x.index_copy(0, some, new), patches)
                for kept, patches in zip(old, fresh, strict=True)
            )

    def _align_patches(
        self,
        levels: Sequence[GreyLevel],
        found: Float[Tensor, "G 2"],
        visible: Bool[Tensor, " G"],
        born: Bool[Tensor, " G"],
    ) -> PatchAlignment:
        """Align the patches of ``visible`` points, starting at the network's positions ``found``.

        With ``follow_patches``, hidden points are aligned, too, if their patch still fits where it was
        heading. Points whose patches do not fit stay where they were found. ``ncc`` is of the coarsest size.
        """
        upright = torch.eye(2, device=found.device).expand(len(found), 2, 2)
        start = PatchAlignment(xy=found, affine=upright, better=visible, ncc=torch.zeros_like(found[:, 0]))
        to_align, rounds, least = visible, UPRIGHT_ROUNDS, 0.0
        if self._net.follow_patches:
            start, to_align = self._best_start(levels[0], start, visible, born)
            rounds, least = ROUNDS, LEAST_NCC
        xy, affine, ncc, better = start.xy, start.affine, start.ncc, torch.zeros_like(born)
        for level, (patches, (values, scale)) in enumerate(zip(self.patches, levels, strict=True)):
            result = align_patches(patches, values, replace(start, xy=xy * scale, affine=affine), rounds)
            in_place = self._net.follow_patches & (result.ncc > IN_PLACE)
            fits = to_align & (result.better | in_place) & (result.ncc > least)
            xy = torch.where(fits[:, None], result.xy / scale, xy)
            affine = torch.where(fits[:, None, None], result.affine, affine)
            better, ncc = better | fits, ncc if level else result.ncc
        return PatchAlignment(
            xy=torch.where(better[:, None], xy, found), affine=affine, better=better, ncc=ncc
        )

    def _remember(self, found: PatchAlignment, born: Bool[Tensor, " G"]) -> None:
        """Where the patches lie in this frame; what was not found there keeps its scale and rotation."""
        last = self.patch_tracks
        assert last is not None
        self.patch_tracks = PatchTracks(
            xy=found.xy,
            velocity=torch.where((found.better & last.held)[:, None], found.xy - last.xy, 0.0),
            affine=torch.where(found.better[:, None, None], found.affine, last.affine),
            held=found.better | born,
        )

    def _best_start(
        self,
        level: GreyLevel,
        start: PatchAlignment,
        visible: Bool[Tensor, " G"],
        born: Bool[Tensor, " G"],
    ) -> tuple[PatchAlignment, Bool[Tensor, " G"]]:
        """The best of three starts, and which points to align: those visible, or whose patches still fit.

        The starts are the network's position with the patch upright, the same with the patch as it lay in
        the last frame, and the position to which the patch was moving.
        """
        last, (values, scale) = self.patch_tracks, level
        assert last is not None
        ahead = last.xy + last.velocity
        starts = ((start.xy, start.affine), (start.xy, last.affine), (ahead, last.affine))
        here, turned, moved = (patch_ncc(self.patches[0], values, xy * scale, map_) for xy, map_ in starts)
        moved = torch.where(last.held & ~born, moved, -1.0)
        to_align = visible | (moved > HELD)
        leads = moved - BETTER * visible > torch.maximum(here, turned)
        leads |= (moved > IN_PLACE) & (1 - torch.maximum(here, turned) > CLOSER * (1 - moved))
        xy = torch.where((to_align & leads)[:, None], ahead, start.xy)
        affine = torch.where((leads | (turned > here))[:, None, None], last.affine, start.affine)
        return replace(start, xy=xy, affine=affine), to_align
