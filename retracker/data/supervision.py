"""Posed pairs with depth as clips of two frames: where view 1 shows the points of view 0."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.data.recordings import NoUsablePoints
from retracker.geometry.camera import project, rigid_transform, sample_depth, unproject
from retracker.types import DenseFlow, PairSample, Queries, VideoSample

SAME_DEPTH = 0.05  # RoMa's: depths that differ by no more than this share are of one surface


@dataclass(frozen=True, kw_only=True)
class Transfer:
    """N points of view 0 in view 1. A point in none of the masks is unlabelled: it lacks depth in a view,
    lies at a depth edge, or view 1 shows a surface behind it."""

    xy: Float[Tensor, "N 2"]  # px in view 1, float64; 0 unless visible or hidden
    visible: Bool[Tensor, " N"]
    hidden: Bool[Tensor, " N"]  # behind something nearer
    outside: Bool[Tensor, " N"]  # of the image, or behind the camera


def warp_by_depth(pair: PairSample, xy: Float[Tensor, "N 2"], tolerance: float) -> Transfer:
    """Project points (px) of view 0 into view 1 by depth and pose, and test them against its depth.

    Depth is interpolated as inverse depth, which is exact on planes, among pixels that differ by no more
    than the tolerance (a share). Scaling depth and translation alike changes nothing.
    """
    depth0, depth1 = _unpadded(pair.depth0, pair.size0), _unpadded(pair.depth1, pair.size1)
    xy = xy.double()
    source = sample_depth(depth0, xy)
    usable = source.smooth(tolerance)
    points = unproject(xy, torch.where(usable, source.depth, 1.0), pair.intrinsics0.double())
    xy1, z = project(rigid_transform(pair.pose_0to1.double(), points), pair.intrinsics1.double())
    height, width = depth1.shape
    stored = xy1.float()  # tracks are float32, which may round a position onto the border
    inside = (z > 0) & (stored >= 0).all(-1) & (stored < stored.new_tensor([width, height])).all(-1)
    xy1 = torch.where(inside[:, None], xy1, 0.5)  # any valid position
    target = sample_depth(depth1, xy1)
    z = torch.where(inside, z, 1.0)
    same = (z <= target.depth * (1 + tolerance)) & (z >= target.depth * (1 - tolerance))
    visible = usable & inside & target.smooth(tolerance) & same
    hidden = usable & inside & target.known & (z > target.largest * (1 + tolerance)) & ~visible
    return Transfer(
        xy=torch.where((visible | hidden)[:, None], xy1, 0.0),
        visible=visible,
        hidden=hidden,
        outside=usable & ~inside,
    )


def supervised_clip(pair: PairSample, xy: Float[Tensor, "N 2"], *, dense: bool) -> VideoSample:
    """The pair as two frames, with N queries at ``xy`` (px) in the first; ``dense`` adds flow for all pixels.

    In frame 1 occluded points keep their position, points outside have none. Raises ValueError if a query
    lies outside of view 0.
    """
    height, width = pair.size0.tolist()
    if not ((xy >= 0).all() and (xy < xy.new_tensor([width, height])).all()):
        raise ValueError(f"{pair.name}: a query lies outside of view 0 ({height} x {width} px)")
    return _clip(pair, xy, partial(warp_by_depth, pair, tolerance=SAME_DEPTH), dense=dense)


def negative_clip(pair: PairSample, xy: Float[Tensor, "N 2"], *, dense: bool) -> VideoSample:
    """Views of two scenes as two frames. Points without depth stay unlabelled: all skies look alike."""

    def no_match(xy: Tensor) -> Transfer:
        column, row = xy.long().unbind(-1)
        never = torch.zeros(len(xy), dtype=torch.bool)
        outside = pair.depth0[row, column] > 0
        return Transfer(xy=torch.zeros_like(xy), visible=never, hidden=never, outside=outside)

    return _clip(pair, xy, no_match, dense=dense)


def query_points(pair: PairSample, num_points: int, rng: np.random.Generator) -> Float[Tensor, "N 2"]:
    """Random positions (px) in view 0 where depth is known and smooth. Raises NoUsablePoints if none is."""
    depth = _unpadded(pair.depth0, pair.size0)
    corners = torch.stack([depth[:-1, :-1], depth[:-1, 1:], depth[1:, :-1], depth[1:, 1:]])  # 4 H-1 W-1
    smallest, largest = corners.amin(0), corners.amax(0)
    cells = ((smallest > 0) & (largest <= smallest * (1 + SAME_DEPTH))).nonzero()  # row, column
    if not len(cells):
        raise NoUsablePoints(f"{pair.name}: view 0 has no place where depth is known and smooth")
    chosen = cells[torch.from_numpy(rng.integers(len(cells), size=num_points))]
    inner = torch.from_numpy(rng.random((num_points, 2)))
    return (chosen.flip(-1) + 0.5 + inner).float()


def _unpadded(depth: Float[Tensor, "H W"], size: Tensor) -> Float[Tensor, "h w"]:
    height, width = size.tolist()
    return depth[:height, :width].contiguous()


def _clip(
    pair: PairSample, xy: Float[Tensor, "N 2"], find: Callable[[Tensor], Transfer], *, dense: bool
) -> VideoSample:
    """Two frames: the points are visible in the first, and ``find`` labels them in the second."""
    found, known = find(xy), torch.ones(len(xy), dtype=torch.bool)
    located = found.visible | found.hidden
    return VideoSample(
        video=torch.stack([pair.image0, pair.image1]),
        queries=Queries(xy=xy, frame=torch.zeros(len(xy), dtype=torch.long)),
        tracks=torch.stack([xy, found.xy.float()]),
        visible=torch.stack([known, found.visible]),
        labelled=torch.stack([known, located | found.outside]),
        located=torch.stack([known, located]),
        name=pair.name,
        flow=_dense_flow(pair, find) if dense else None,
    )


def _dense_flow(pair: PairSample, find: Callable[[Tensor], Transfer]) -> DenseFlow:
    """The flow of every pixel of view 0: zero in frame 0, and unlabelled in the padding."""
    height, width = pair.size0.tolist()
    steps = [torch.arange(side, dtype=torch.float64) + 0.5 for side in (height, width)]
    centres = torch.cartesian_prod(*steps).flip(-1)  # P 2, row by row
    found = find(centres)
    displacement = torch.zeros(2, *pair.depth0.shape, 2)
    valid, absent = torch.zeros(2, 2, *pair.depth0.shape, dtype=torch.bool)
    change = torch.where(found.visible[:, None], found.xy - centres, 0.0)
    displacement[1, :height, :width] = change.unflatten(0, (height, width)).float()
    valid[0, :height, :width] = True
    valid[1, :height, :width] = found.visible.unflatten(0, (height, width))
    absent[1, :height, :width] = (found.hidden | found.outside).unflatten(0, (height, width))
    return DenseFlow(displacement=displacement, valid=valid, absent=absent)
