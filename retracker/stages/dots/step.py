"""Dots that are too small for the network, such as markers in X-ray films, are followed at full resolution.

At the working size such a dot is a pixel or two, so network and patch go with what lies around it, and slip
off where that moves otherwise. A query that is a clean dot is therefore also followed from peak to peak of a
blob filter. Only the reported position changes, and only while the tracker itself is on no dot.
Pixels are those of the finest grey level.
"""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import constant, patch_offsets
from retracker.stages import ops
from retracker.stages.dots.settings import DotConfig
from retracker.stages.dots.state import Dots
from retracker.stages.frame import Births, GreyLevel
from retracker.stages.selection import RareWork, select
from retracker.types import TensorStruct, Tracks, where

# The filter works on a grid, and all these are steps of that.
RADIUS = 3  # of the ring that a place is compared with
RING = ((RADIUS, 0), (0, RADIUS), (2, 2), (2, -2))  # one of each two opposite places
AT_PLACE = 2  # within which a dot is at a click, or at the tracker's position
ON_COURSE = 4  # within which it is where it was heading
SURROUNDINGS = 8  # within which nothing else may look much like it


@dataclass(frozen=True, kw_only=True)
class Peak(TensorStruct):
    """The place most like a dot, near each of some places."""

    xy: Float[Tensor, "N 2"]
    contrast: Float[Tensor, " N"]  # grey levels
    clutter: Float[Tensor, " N"]  # the highest contrast around it


@dataclass(frozen=True)
class BlobFilter:
    """Finds dots in a frame. A ``sign`` is 1 for a bright one, and -1 for a dark one."""

    grey: Float[Tensor, "H W"]
    step: Float[Tensor, ""]  # pixels

    def contrasts(
        self, xy: Float[Tensor, "N 2"], sign: Float[Tensor, " N"], reach: int
    ) -> Float[Tensor, "N P"]:
        """By how much each place around ``xy`` exceeds the mean of two opposite ones on its ring, at least.

        So a slope counts for nothing, and nor does an edge or a line.
        """
        side = 2 * reach + 1
        spacing = (self.step * torch.eye(2, device=xy.device)).expand(len(xy), 2, 2)
        values = ops.read_patches(self.grey, xy, spacing, square_window(reach + RADIUS, xy.device))
        values = sign[:, None, None] * values.view(-1, side + 2 * RADIUS, side + 2 * RADIUS)

        def shifted(x: int, y: int) -> Tensor:
            return values[:, RADIUS + y : RADIUS + y + side, RADIUS + x : RADIUS + x + side]

        pairs = torch.stack([shifted(x, y) + shifted(-x, -y) for x, y in RING])
        return (shifted(0, 0) - pairs.amax(0) / 2).flatten(1)

    def peak(self, xy: Float[Tensor, "N 2"], sign: Float[Tensor, " N"], reach: int) -> Peak:
        """The highest contrast within ``reach`` steps of ``xy``, at the centroid of its upper half."""
        contrasts = self.contrasts(xy, sign, SURROUNDINGS)
        offsets = patch_offsets(SURROUNDINGS, xy.device)
        contrast, best = contrasts.masked_fill(offsets.norm(dim=-1) > reach + 0.5, -torch.inf).max(-1)
        is_own = (offsets - offsets[best, None]).norm(dim=-1) <= RADIUS
        weight = (contrasts - contrast[:, None] / 2).clamp(min=0) * is_own
        shift = (weight[..., None] * offsets).sum(1) / weight.sum(1, keepdim=True).clamp(min=1e-6)
        return Peak(xy=xy + self.step * shift, contrast=contrast, clutter=(contrasts * ~is_own).amax(-1))


def follow(
    levels: tuple[GreyLevel, ...], state: Dots | None, tracks: Tracks, births: Births, config: DotConfig
) -> tuple[Tracks, Dots | None]:
    """The tracks, of which those that have slipped off their dots are put back."""
    if not levels or not config.enabled:
        return tracks, None
    grey, scale = levels[-1]
    blobs = BlobFilter(grey, config.radius * scale.mean() / RADIUS)
    state = admit(state, blobs, tracks.tracks * scale, births, config)
    chosen = select((state.contrast != 0) & ~births.born, RareWork.DOT)
    if chosen.is_empty:
        return tracks, state

    dots = state.map(chosen.take)
    reported = chosen.take(tracks.tracks)
    tracked = reported * scale - dots.offset
    found = blobs.peak(tracked, dots.contrast.sign(), AT_PLACE)
    held = is_like(found, dots, config)
    may_have_slipped = dots.held & ~held
    if not select(may_have_slipped).is_empty:
        ahead = blobs.peak(dots.xy + dots.velocity, dots.contrast.sign(), ON_COURSE)
        is_near = ((ahead.xy - tracked) / scale).norm(dim=-1) < config.max_slip
        has_slipped = may_have_slipped & is_like(ahead, dots, config) & is_near
        found = where(has_slipped, ahead, found)
        held = held | has_slipped
        reported = torch.where(has_slipped[:, None], (ahead.xy + dots.offset) / scale, reported)
    velocity = torch.where(dots.held[:, None], found.xy - dots.xy, 0.0)
    dots = replace(dots, xy=found.xy, velocity=velocity, held=held)
    return replace(tracks, tracks=chosen.put(tracks.tracks, reported)), state.map(chosen.put, dots)


def admit(
    state: Dots | None, blobs: BlobFilter, xy: Float[Tensor, "N 2"], births: Births, config: DotConfig
) -> Dots:
    """Decide which of the new points are dots: round, small and alone."""
    if state is not None and not births.any_born:
        return state
    new = select(births.born)
    clicks = new.take(xy)
    bright = torch.ones_like(clicks[:, 0])
    as_bright, as_dark = (blobs.contrasts(clicks, sign, AT_PLACE).amax(-1) for sign in (bright, -bright))
    sign = torch.where(as_bright > as_dark, bright, -bright)
    found = blobs.peak(clicks, sign, AT_PLACE)
    with_wider_ring = replace(blobs, step=2 * blobs.step).contrasts(found.xy, sign, reach=0)[:, 0]

    is_clear = (found.contrast > config.min_contrast) & (found.contrast > config.first_margin * found.clutter)
    is_dot = is_clear & (with_wider_ring < config.max_growth * found.contrast)
    centres = new.put(xy, found.xy)
    fresh = Dots(
        contrast=new.put(torch.zeros_like(xy[:, 0]), sign * found.contrast * is_dot),
        offset=xy - centres,
        xy=centres,
        velocity=torch.zeros_like(xy),
        held=births.born,
    )
    return fresh if state is None else where(births.born, fresh, state)


def is_like(found: Peak, dots: Dots, config: DotConfig) -> Bool[Tensor, " N"]:
    """Whether each peak is about as strong as its dot was, and stands alone."""
    is_strong = found.contrast > config.min_share * dots.contrast.abs()
    return is_strong & (found.contrast > config.margin * found.clutter)


@constant
def square_window(radius: int, device: torch.device) -> ops.PatchWindow:
    steps = patch_offsets(radius, device)
    return ops.PatchWindow(steps.T.contiguous(), torch.full_like(steps[:, 0], 1 / len(steps)))
