"""Augmentation of whole clips: frames, tracks, visibility and dense flow change together.

Transforms do not update the queries: ``Augment`` places them once, after the last one.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.data.recordings import FARTHEST, NoUsablePoints, earliest, in_frame, positions_at
from retracker.geometry.coords import cell_centres
from retracker.geometry.homography import affine, for_indices, jacobian, transform, turned
from retracker.types import CellGrid, DenseFlow, Queries, VideoSample

Transform = Callable[[VideoSample, np.random.Generator], VideoSample]
MARGIN = 2  # cells around what a view shows, for interpolation
LARGEST_CELL = 64  # px averaged into one; bounds the work for degenerate views
SAME_SURFACE = 1.0  # px: flow that differs by more between neighbours may cross the edge of an object
FAST = 0.05  # of a frame's longer side: a point visible farther from its start counts as moving


class Augment:
    """Apply transforms, which may have names, in order and place the queries after the last one."""

    def __init__(self, transforms: Sequence[Transform] | Mapping[str, Transform]) -> None:
        self.transforms = tuple(transforms.values() if isinstance(transforms, Mapping) else transforms)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        for change in self.transforms:
            sample = change(sample, rng)
        return place_queries(sample)

    def max_points(self, num_frames: int) -> int | None:
        """Find how many points a clip of this length keeps at most; None if it keeps all."""
        choices = [change for change in self.transforms if isinstance(change, ChoosePoints)]
        return min((choice.max_points(num_frames) for choice in choices), default=None)


def place_queries(sample: VideoSample) -> VideoSample:
    """Query each point in its own frame if it is visible there, else in the first frame that shows it; one
    that is visible nowhere loses its labels."""
    ever = sample.visible.any(0)
    keep = sample.visible.gather(0, sample.queries.frame[None])[0] | ~ever
    frame = torch.where(keep, sample.queries.frame, earliest(sample.visible))
    queries = Queries(xy=positions_at(sample.tracks, frame), frame=frame)
    return replace(sample, queries=queries, labelled=sample.labelled & ever, located=sample.located & ever)


class Flip:
    """Mirror left to right, and upside down, each with its own probability."""

    def __init__(self, horizontal: float, vertical: float) -> None:
        self.horizontal, self.vertical = horizontal, vertical

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        for axis in np.flatnonzero(rng.random(2) < (self.horizontal, self.vertical)).tolist():
            sample = mirror(sample, axis)
        return sample


def mirror(sample: VideoSample, axis: int) -> VideoSample:
    """Mirror x (axis 0) or y (1). A point at 0 becomes hidden: the opposite border is outside the frame."""
    flow, dim, tracks = sample.flow, -1 - axis, sample.tracks.clone()
    if flow is not None:
        displacement = flow.displacement.flip(dim - 1)
        displacement[..., axis] *= -1
        flow = DenseFlow(displacement=displacement, valid=flow.valid.flip(dim), absent=flow.absent.flip(dim))
    tracks[..., axis] = sample.video.shape[dim] - tracks[..., axis]
    visible = sample.visible & in_frame(tracks, sample.video)
    return replace(sample, video=sample.video.flip(dim), tracks=tracks, visible=visible, flow=flow)


class Reverse:
    """Play a clip backwards with probability ``share``, unless it has dense flow, which starts in frame 0, or
    all of its points are gone after frame 0, as in a pair without a match."""

    def __init__(self, share: float) -> None:
        self.share = share

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share or sample.flow is not None:
            return sample
        # In its old frame, a query of frame 0 would lie in the last one, with nothing to track.
        queries = replace(sample.queries, frame=torch.zeros_like(sample.queries.frame))
        backwards = replace(sample.map(lambda value: value.flip(0)), queries=queries)
        return backwards if has_supervision(backwards).any() else sample


class Crop:
    """A random view of each clip in frames of (height, width) ``size``.

    At a ``zoom`` (lowest, highest) of 1 the view is as large as fits into the frames, below 1 it reaches
    beyond them, where all is black. One side is shortened by up to a factor ``1 + stretch``, and the view
    rotated by up to ``rotation`` degrees. In the course of the clip it moves by up to ``pan`` of its own size
    and zooms by up to ``1 + drift``. With probability ``independent`` a pair's frames get a view each.
    """

    def __init__(
        self,
        size: Sequence[int],
        zoom: Sequence[float | int],
        stretch: float | int,
        rotation: float | int,
        pan: float | int,
        drift: float | int,
        independent: float | int,
    ) -> None:
        self.size = checked_size(size)
        if len(zoom) != 2 or not 0 < zoom[0] <= zoom[1]:
            raise ValueError(
                f"zoom must be the lowest and the highest factor, both above 0, got {list(zoom)}"
            )
        self.zoom = np.log(np.array(zoom, dtype=float))
        self.stretch, self.rotation = np.log1p(stretch), np.deg2rad(rotation)
        self.pan, self.drift, self.independent = pan, np.log1p(drift), independent

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        num_frames, _, height, width = sample.video.shape
        frame = np.array([width, height])
        start = self._view(frame, rng)
        if rng.random() < self.independent and num_frames == 2:
            end = self._view(frame, rng)
        else:  # where both ends keep within the frames, so does all between
            zoom = np.clip(start[0] + self.drift * rng.uniform(-1, 1), *self.zoom)
            half = self._half_size(zoom, start[1], frame)
            room = np.abs(frame / 2 - half)
            centre = start[3:] + 2 * half * self.pan * rng.uniform(-1, 1, 2)
            end = np.array([zoom, *start[1:3], *np.clip(centre, frame / 2 - room, frame / 2 + room)])
        views = start + np.linspace(0, 1, num_frames)[:, None] * (end - start)  # T 5
        middle = np.array(self.size[::-1]) / 2
        scale = torch.from_numpy(middle / self._half_size(views[:, 0], views[:, 1], frame))
        angle, centres = torch.from_numpy(views[:, 2]), torch.from_numpy(views[:, 3:])
        return warp_clip(sample, affine(turned(angle, scale), centres, torch.from_numpy(middle)), self.size)

    def _view(self, frame: Int[np.ndarray, "2"], rng: np.random.Generator) -> Float[np.ndarray, "5"]:
        """Log of zoom, log of stretch, angle, and the centre in old pixels."""
        zoom = rng.uniform(*self.zoom)
        stretch, angle = rng.uniform(-1, 1, 2) * (self.stretch, self.rotation)
        room = np.abs(frame / 2 - self._half_size(zoom, stretch, frame))
        return np.array([zoom, stretch, angle, *frame / 2 + room * rng.uniform(-1, 1, 2)])

    def _half_size(
        self, zoom: np.ndarray | float, stretch: np.ndarray | float, frame: Int[np.ndarray, "2"]
    ) -> Float[np.ndarray, "*T 2"]:
        """Half the width and height of a view, in old pixels."""
        size = np.array(self.size[::-1])
        fitting = size * (frame / size).min()  # the largest view without stretch
        shorter = np.stack([np.maximum(stretch, 0), np.maximum(-stretch, 0)], axis=-1)
        return fitting / 2 * np.exp(-np.asarray(zoom)[..., None] - shorter)


class ResizeFrames:
    """The whole frame, squeezed or stretched to (height, width) ``size``."""

    def __init__(self, size: Sequence[int]) -> None:
        self.size = checked_size(size)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:  # noqa: ARG002
        num_frames, _, height, width = sample.video.shape
        scale = torch.tensor([self.size[1] / width, self.size[0] / height, 1.0], dtype=torch.float64)
        return warp_clip(sample, torch.diag(scale).expand(num_frames, 3, 3), self.size)


def checked_size(size: Sequence[int]) -> tuple[int, int]:
    """(height, width). Raises ValueError unless it is two whole numbers of at least 1."""
    if len(size) != 2 or not all(isinstance(side, int) and side >= 1 for side in size):
        raise ValueError(f"size must be height and width in px, got {list(size)}")
    return size[0], size[1]


def warp_clip(sample: VideoSample, matrices: Float[Tensor, "T 3 3"], size: tuple[int, int]) -> VideoSample:
    """The clip in new frames of (height, width) ``size``, black beyond the old ones; ``matrices`` take old
    raster pixels to new ones. A point outside the new frames is hidden, and still located."""
    matrices = matrices.double()
    video = warp_frames(sample.video, matrices, size)
    tracks, ahead = transform(matrices, sample.tracks)
    located = sample.located & ahead & (tracks.abs() < FARTHEST).all(-1)
    tracks = torch.where(located[..., None], tracks.float(), 0.0)
    return replace(
        sample,
        video=video,
        tracks=tracks,
        visible=sample.visible & located & in_frame(tracks, video),
        located=located,
        flow=None if sample.flow is None else warp_flow(sample.flow, matrices, size),
    )


def warp_frames(
    video: UInt8[Tensor, "T 3 H W"], matrices: Float[Tensor, "T 3 3"], size: tuple[int, int]
) -> UInt8[Tensor, "T 3 h w"]:
    """Resample each frame once; where a view shrinks it, whole cells of pixels are averaged first."""
    height, width = size
    old = video.contiguous().numpy()
    new = np.zeros((len(old), 3, height, width), np.uint8)
    corners = torch.tensor([[0, 0], [width, 0], [width, height], [0, height]], dtype=torch.float64)
    corners, ahead = transform(torch.linalg.inv(matrices), corners)  # T 4 2, in old pixels
    # How many old pixels, along x and along y, a new one covers at the middle of each view.
    step = jacobian(matrices, corners.mean(1)[:, None])[:, 0].norm(dim=-2)  # T 2
    if len(matrices) > 2:  # one for all frames: sharpness must not change in mid-clip
        step = step.log().mean(0).exp().expand_as(step)
    cell = (1 / step).round().clamp(1, LARGEST_CELL).long()
    # The part of each old frame that is needed; all of it if a corner lies behind the horizon.
    limit, bounded = torch.tensor([old.shape[3], old.shape[2]]), ahead.all(1, keepdim=True)
    low = torch.where(bounded, (corners.amin(1).floor().long() - MARGIN * cell).clamp(min=0), 0)
    high = torch.minimum(corners.amax(1).ceil().long() + MARGIN * cell, limit)
    high = torch.where(bounded, high, limit)
    from_cells = affine(torch.diag_embed(cell.double()), torch.zeros_like(corners[:, 0]), low.double())
    index_maps = for_indices(matrices @ from_cells).numpy()
    for t in (low < high).all(-1).nonzero()[:, 0].tolist():
        (left, top), (right, bottom), (across, down) = (x[t].tolist() for x in (low, high, cell))
        for plane, target in zip(old[t], new[t], strict=True):
            part = average_pool(plane[top:bottom, left:right], across, down)
            cv2.warpPerspective(part, index_maps[t], (width, height), dst=target, flags=cv2.INTER_LINEAR)
    return torch.from_numpy(new)


def average_pool(plane: UInt8[np.ndarray, "H W *C"], across: int, down: int) -> UInt8[np.ndarray, "h w *C"]:
    """The mean of each cell of pixels; the last row and column are repeated to fill theirs."""
    if across == down == 1:
        return plane
    height, width = plane.shape[:2]
    if height % down or width % across:
        plane = cv2.copyMakeBorder(plane, 0, -height % down, 0, -width % across, cv2.BORDER_REPLICATE)
    return cv2.resize(plane, (plane.shape[1] // across, plane.shape[0] // down), interpolation=cv2.INTER_AREA)


def warp_flow(flow: DenseFlow, matrices: Float[Tensor, "T 3 3"], size: tuple[int, int]) -> DenseFlow:
    """Dense flow between the new frames; unknown for what was not in the old frame 0. What leaves the new
    frames is known to be absent there."""
    centres = pixel_grid(*size)
    start, ahead = transform(torch.linalg.inv(matrices[0]), centres)
    old_limit, limit = torch.tensor([flow.valid.shape[2], flow.valid.shape[1]]), torch.tensor(size[::-1])
    was_inside = ahead & ((start >= 0) & (start < old_limit)).all(-1)
    was_absent = flow.absent.flatten(1)[:, pixel_index(start, old_limit)] & was_inside  # T P
    frames = []
    for t, matrix in enumerate(matrices):
        change, known = interpolate_flow(flow.displacement[t], flow.valid[t], start)
        end, in_front = transform(matrix, start + change)
        known = known & ahead
        valid = known & ((end >= 0) & (end < limit)).all(-1) & in_front
        displacement = torch.where(valid[:, None], end - centres, 0.0).float()
        frames.append((displacement, valid, (known & ~valid) | was_absent[t]))
    displacement, valid, absent = (torch.stack(part).unflatten(1, size) for part in zip(*frames, strict=True))
    return DenseFlow(displacement=displacement, valid=valid, absent=absent)


def interpolate_flow(
    displacement: Float[Tensor, "H W 2"], valid: Bool[Tensor, "H W"], xy: Float[Tensor, "P 2"]
) -> tuple[Float[Tensor, "P 2"], Bool[Tensor, " P"]]:
    """The displacement at any positions: interpolated within one surface, else that of the nearest pixel."""
    limit = torch.tensor([valid.shape[1], valid.shape[0]])
    own = pixel_index(xy, limit)
    corner = (xy - 0.5).floor()
    right, down = (xy - 0.5 - corner).unbind(-1)
    offsets = torch.tensor([[0, 0], [1, 0], [0, 1], [1, 1]])
    around = pixel_index(corner + offsets[:, None], limit)  # 4 P
    weight = torch.stack([(1 - right) * (1 - down), right * (1 - down), (1 - right) * down, right * down])
    four = displacement.reshape(-1, 2)[around].to(xy.dtype)  # 4 P 2
    smooth = valid.flatten()[around].all(0) & ((four.amax(0) - four.amin(0)).amax(-1) < SAME_SURFACE)
    nearest = displacement.reshape(-1, 2)[own].to(xy.dtype)
    mixed = (weight[..., None] * four).sum(0)
    inside = ((xy >= 0) & (xy < limit)).all(-1)
    return torch.where(smooth[:, None], mixed, nearest), inside & valid.flatten()[own]


def pixel_grid(height: int, width: int) -> Float[Tensor, "P 2"]:
    """The centres of a frame's pixels, row by row."""
    return cell_centres(CellGrid(rows=height, columns=width, stride=1.0, offset=0.5), torch.device("cpu"))


def pixel_index(xy: Float[Tensor, "*B 2"], limit: Int[Tensor, "2"]) -> Int[Tensor, "*B"]:
    """The pixel that each position lies in, counted row by row; the nearest one for those outside."""
    column, row = torch.minimum(xy.floor().long().clamp(min=0), limit - 1).unbind(-1)
    return row * limit[0] + column


def has_supervision(sample: VideoSample) -> Bool[Tensor, "T N"]:
    """Where a point may be queried with something to learn: it is visible, and a later frame has a label."""
    known = sample.labelled | sample.located
    last = len(known) - 1 - earliest(known.flip(0))
    return sample.visible & (torch.arange(len(known))[:, None] < last)


class ChoosePoints:
    """Keep ``num_points`` points (of a pair, ``num_pair_points``) that have supervision, and draw the frame
    that each is queried in.

    A point visible in frame 0 is queried there with probability ``first_frame``; any other in a random frame
    that shows it within the first ``last_birth`` (a share) of the clip, or where it is first visible. A point
    that moves weighs ``moving`` more than the 1 of others, one that gets occluded ``hidden`` more.
    Fewer points are all kept; raises NoUsablePoints if there is none.
    """

    def __init__(
        self,
        num_points: int,
        num_pair_points: int,
        first_frame: float | int,
        last_birth: float | int,
        moving: float | int,
        hidden: float | int,
    ) -> None:
        if min(num_points, num_pair_points) < 1:
            raise ValueError(
                f"num_points and num_pair_points must be at least 1, got {num_points} and {num_pair_points}"
            )
        self.num_points, self.num_pair_points = num_points, num_pair_points
        self.first_frame, self.last_birth = first_frame, last_birth
        self.moving, self.hidden = moving, hidden

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        possible = has_supervision(sample)
        usable = possible.any(0).numpy().nonzero()[0]
        if len(usable) == 0:
            raise NoUsablePoints(f"{sample.name}: no point is visible before a frame with labels")
        # A point moves if it is visible far from where it first was, and is hidden if that is known later on.
        first = earliest(sample.visible)
        away = (sample.tracks - positions_at(sample.tracks, first)).abs() * sample.visible[..., None]  # T N 2
        moves = away.amax((0, 2)) > FAST * max(sample.video.shape[-2:])
        after = torch.arange(len(sample.visible))[:, None] > first
        hidden = (after & sample.labelled & ~sample.visible).any(0)
        weight = 1 + self.moving * moves.numpy() + self.hidden * hidden.numpy()
        # The largest of u ** (1 / weight) are a weighted draw without replacement (Efraimidis and Spirakis).
        order = np.argsort(np.log(rng.random(len(usable))) / weight[usable])[::-1]
        num = self.max_points(len(sample.video))
        chosen = torch.from_numpy(np.sort(usable[order[:num]]))
        frame = self._query_frames(possible[:, chosen], rng)
        sample = select_points(sample, chosen)
        return replace(sample, queries=Queries(xy=positions_at(sample.tracks, frame), frame=frame))

    def max_points(self, num_frames: int) -> int:
        return self.num_pair_points if num_frames == 2 else self.num_points

    def _query_frames(self, possible: Bool[Tensor, "T N"], rng: np.random.Generator) -> Int[Tensor, " N"]:
        num_frames, num_points = possible.shape
        frame = torch.arange(num_frames)[:, None]
        early = possible & (frame <= self.last_birth * (num_frames - 1))
        drawn = torch.where(early, torch.from_numpy(rng.random((num_frames, num_points))), -1.0).argmax(0)
        chosen = torch.where(early.any(0), drawn, earliest(possible))
        in_first = torch.from_numpy(rng.random(num_points) < self.first_frame)
        return torch.where(possible[0] & in_first, 0, chosen)


def select_points(sample: VideoSample, points: Int[Tensor, " M"]) -> VideoSample:
    """The clip with some of its points."""
    return map_points(sample, lambda values, axis: values.index_select(axis, points))


def map_points(sample: VideoSample, change: Callable[[Tensor, int], Tensor]) -> VideoSample:
    """Apply ``change(tensor, axis)`` to each tensor of a clip that has an axis of points."""
    names = ("tracks", "visible", "labelled", "located")
    labels: dict[str, Any] = {name: change(getattr(sample, name), 1) for name in names}
    queries = sample.queries.map(lambda values: change(values, 0))
    noise = None if sample.noise is None else sample.noise.map(lambda values: change(values, 1))
    return replace(sample, queries=queries, noise=noise, **labels)
