"""The settings of patches and of their alignment."""

from dataclasses import dataclass

from retracker.ranges import NCC, Amount, Count


@dataclass(frozen=True, kw_only=True)
class PatchConfig:
    """Which alignment of a point's patch of grey values to trust, and when to renew it."""

    enabled: bool = True  # ``subpixel=False`` switches it off, too
    # Carry each patch's scale, rotation and motion from frame to frame; else it starts upright in each.
    follow: bool = True
    # Gauss-Newton steps per frame and size. A followed patch starts close to its solution, and needs fewer.
    rounds: Count = 3
    upright_rounds: Count = 6
    # NCC above which a followed patch knows better than the network where its point is.
    min_ncc: NCC = 0.8
    # NCC above which it counts as found even if alignment cannot improve on its start, as in a still video.
    in_place_ncc: NCC = 0.93
    # NCC above which it is certain: it makes its point visible, and may be renewed.
    certain_ncc: NCC = 0.9
    # NCC at the place to which it was moving, above which it is aligned though the network sees no point:
    # under zoom and rotation the network's template stops fitting before the patch does.
    keep_occluded_ncc: NCC = 0.8
    # NCC by which that place must beat the network's position. With less, points stick to their occluders.
    motion_start_margin: Amount = 0.25
    # Above ``in_place_ncc`` no such margin is left, so it also wins if its 1 - NCC is so many times smaller.
    motion_start_ratio: Amount = 3.0
    # Share of its first area below which a patch covers too few pixels to be precise, and is renewed.
    renew_area: Amount = 0.5
    # Leave out the part of a query's patch that lies beyond the frame, and renew no patch there. Otherwise
    # the border repeats, and the patch stops fitting when its point moves inwards.
    crop_at_border: bool = False


@dataclass(frozen=True, kw_only=True)
class AlignmentConfig:
    """When least-squares matching has converged on the right place (``alignment.py``)."""

    # Pixels of the size that is aligned. A patch that moves farther has found something else.
    max_shift: Amount = 3.5
    # NCC below which the result is a chance fit.
    min_ncc: NCC = 0.6
    # Factors by which one alignment may change a patch's area. Beyond them it has collapsed or diverged.
    min_area_change: Amount = 0.1
    max_area_change: Amount = 6.0
