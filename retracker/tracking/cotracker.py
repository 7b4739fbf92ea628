"""ReTracker behind the interface of CoTracker's predictors."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Num, UInt8
from torch import Tensor, nn

from retracker.backends import choice
from retracker.checkpoint import load
from retracker.defaults import usual_defaults
from retracker.media.resizing import Size
from retracker.memory import check_room
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker
from retracker.tracking.clips import ClipTracker
from retracker.tracking.online import OnlineTracker
from retracker.tracking.queries import Dense, check_inside, parse_queries
from retracker.tracking.several import all_or_error, by_size
from retracker.tracking.video import track
from retracker.types import Tracks

POINTS_AT_ONCE = 4096  # limits memory in the dense mode: each point takes about 60 KB
# Floats that stay below it do not run from 0 to 255. It leaves room for resampling and normalisation.
DARKEST_WHITE = 4.0
BORDER_PX = 0.5  # so far before 0 does CoTracker's first pixel begin


class _InFloat32(nn.Module):
    """A module that follows the model which holds it to any device, but to no other type of numbers."""

    def _apply(self, fn: Callable[[Tensor], Tensor], recurse: bool = True) -> Any:
        def without_cast(values: Tensor) -> Tensor:
            converted = fn(values)
            return converted if converted.dtype == values.dtype else values.to(converted.device)

        return super()._apply(without_cast, recurse)


class CoTrackerPredictor(_InFloat32):
    """A drop-in replacement for CoTracker's ``CoTrackerPredictor`` that runs ReTracker.

    It takes the same arguments and returns tensors of the same shapes, with these differences:

    * (0, 0) is the corner of the upper-left pixel, whereas CoTracker means its centre. Add 0.5 to a pixel's
      index to query that pixel.
    * ``model`` is a network or anything that ``retracker.load`` accepts; CoTracker's weights cannot be
      loaded. ``offline``, ``v2`` and ``window_len`` are ignored, since ReTracker has no sliding window.
    * No support grid is added: with the packaged models, no track depends on other points or later frames.
    * Before its query frame, a point stays at its query position and is not visible, unless
      ``backward_tracking`` is set. CoTracker extrapolates instead.
    * The dense mode (neither queries nor a grid) tracks the centre of every pixel, in row-major order.
      CoTracker takes every (W // 80)-th pixel in turn, and omits the last pixels of each row.
    * The video may also be uint8, or floats from 0 to 1, which are read as ``retracker.track`` reads them.
    * A query more than half a pixel beyond the frame stays where it is, and is never visible. CoTracker
      guesses its motion from that of the other points.
    * Weights and tracks stay in float32 when a model that holds the predictor is cast to another type.
    * Each video of a batch may have its own mask, if all keep equally many points. CoTracker reads the first.
    * Queries that are not finite, have a fractional frame number or all run from 0 to 1 raise ValueError.
    """

    def __init__(
        self,
        model: nn.Module | str | Path | None = None,
        offline: bool = True,  # noqa: ARG002
        v2: bool = False,  # noqa: ARG002
        window_len: int = 60,  # noqa: ARG002
        *,
        checkpoint: str | Path | None = None,
    ) -> None:
        super().__init__()
        self.model = _net(model, checkpoint)

    @usual_defaults()
    def forward(
        self,
        video: Num[Tensor, "B T 3 H W"],
        queries: Num[Tensor, "_ _ 3"] | None = None,
        segm_mask: Tensor | None = None,
        grid_size: int = 0,
        grid_query_frame: int = 0,
        backward_tracking: bool = False,
    ) -> tuple[Float[Tensor, "B T N 2"], Bool[Tensor, "B T N"]]:
        """Track points through a batch of videos.

        Args:
            video: RGB values from 0 to 255, or from 0 to 1, (B, T, 3, H, W).
            queries: The points to track as (t, x, y), (B, N, 3). They take precedence over a grid.
            segm_mask: Keeps only the grid points where it exceeds 0.5, (1, 1, H, W) or (B, 1, H, W). It
                applies only to a grid.
            grid_size: Number of grid points per side. With 0 and no queries, all pixels are tracked.
            grid_query_frame: The frame in which the grid or the pixels are queried.
            backward_tracking: Also track each point through the frames before its query.

        Returns:
            Positions (B, T, N, 2) and visibility (B, T, N), on the device of the video.

        Raises:
            ValueError: If the video, the queries or the mask are invalid.
        """
        size = video.shape[-2], video.shape[-1]
        if queries is None and grid_size < 1:
            check_room(size[0] * size[1], video.shape[1])
            queries = Dense(frame=grid_query_frame).queries(size).expand(len(video), -1, -1)
        tables = _queries(video, queries, grid_size, grid_query_frame, segm_mask)
        framed = [_FramedQueries(table, size) for table in tables]
        clips = video if _has_small_floats(video) else _as_uint8(video)
        at_once = POINTS_AT_ONCE if self.model.independent_points else None

        def follow(clip: Tensor, table: Tensor) -> Tracks:
            return track(self.model, clip, table, backward=backward_tracking, points_per_chunk=at_once)

        jobs = [partial(follow, clip, points.table) for clip, points in zip(clips, framed, strict=True)]
        outcomes = by_size(self.model, jobs, [size] * len(jobs), tables.shape[1])
        return _batch(all_or_error(outcomes), framed, video.device)


class CoTrackerOnlinePredictor(_InFloat32):
    """A drop-in replacement for CoTracker's ``CoTrackerOnlinePredictor``, which takes overlapping chunks.

    The first call, with ``is_first_step=True``, sets the queries and returns (None, None). Each later call
    takes the next chunk, which starts ``step`` frames after the previous one and has ``2 * step`` frames (the
    last may be shorter), and returns the tracks in all frames so far. ``step`` is half of ``window_len``.

    The differences listed for ``CoTrackerPredictor`` apply here too. In addition, overlapping frames are not
    tracked again, so earlier results never change. ``retracker.OnlineTracker`` gives the same tracks frame by
    frame, without the delay of chunks.
    """

    def __init__(
        self,
        model: nn.Module | str | Path | None = None,
        offline: bool = False,  # noqa: ARG002
        v2: bool = False,  # noqa: ARG002
        window_len: int = 16,
        *,
        checkpoint: str | Path | None = None,
    ) -> None:
        super().__init__()
        self.model = _net(model, checkpoint)
        self.step = window_len // 2  # frames from the start of one chunk to the next
        self._streams: list[ClipTracker] = []
        self._framed: list[_FramedQueries] = []
        self._start = 0  # the first frame of the next chunk
        self._num_frames = 0  # tracked so far
        self._from_0_to_1 = True  # as far as the chunks have shown

    @usual_defaults()
    def forward(
        self,
        video_chunk: Num[Tensor, "B T 3 H W"],
        is_first_step: bool = False,
        queries: Num[Tensor, "_ _ 3"] | None = None,
        grid_size: int = 5,
        grid_query_frame: int = 0,
        add_support_grid: bool = False,  # noqa: ARG002
    ) -> tuple[Float[Tensor, "B F N 2"] | None, Bool[Tensor, "B F N"] | None]:
        """Start a batch of videos, or track through their next chunk.

        Args:
            video_chunk: RGB values from 0 to 255, or from 0 to 1, (B, T, 3, H, W). The first step only reads
                its shape.
            is_first_step: Start new videos. The queries or the grid are read only in this step.
            queries: The points to track as (t, x, y), (B, N, 3). Each is tracked from its frame t on.
            grid_size: Number of grid points per side, if there are no queries.
            grid_query_frame: The frame in which the grid is queried.
            add_support_grid: Ignored, since tracks of the packaged models do not depend on other points.

        Returns:
            Positions (B, F, N, 2) and visibility (B, F, N) in all F frames so far; (None, None) in the first
            step.

        Raises:
            ValueError: If the queries are missing or invalid, or a chunk skips frames or has another size.
        """
        if is_first_step:
            if queries is None and grid_size < 1:
                raise ValueError("expected queries or a grid_size of at least 1, got neither")
            queries = _queries(video_chunk, queries, grid_size, grid_query_frame)
            height, width = video_chunk.shape[-2:]
            self._framed = [_FramedQueries(table, (height, width)) for table in queries]
            parsed = [parse_queries(points.table, (height, width)) for points in self._framed]
            self._streams = [ClipTracker(OnlineTracker(self.model), points) for points in parsed]
            self._start = 0
            self._num_frames = 0
            self._from_0_to_1 = True
            return None, None

        if len(self._streams) != len(video_chunk):
            expected = f"expected a first step with {len(video_chunk)} videos before"
            raise ValueError(f"{expected}, it had {len(self._streams)}")
        if self._start > self._num_frames:
            expected = f"expected a chunk that begins by frame {self._num_frames}"
            raise ValueError(f"{expected}, got one from frame {self._start}")
        new_frames = self._scaled(video_chunk)[:, self._num_frames - self._start :]

        def follow(stream: ClipTracker, frames: UInt8[Tensor, "T 3 H W"]) -> None:
            for t, frame in enumerate(frames, self._num_frames):
                stream.step(t, frame)

        jobs = [partial(follow, *pair) for pair in zip(self._streams, new_frames, strict=True)]
        all_or_error(choice.backend_for(self.model).together(jobs, len(jobs)))
        self._num_frames += new_frames.shape[1]
        self._start += self.step
        results = [stream.tracks(self._num_frames) for stream in self._streams]
        return _batch(results, self._framed, video_chunk.device)

    def _scaled(self, chunk: Num[Tensor, "B T 3 H W"]) -> UInt8[Tensor, "B T 3 H W"]:
        """All chunks are scaled alike: a dark one of a video from 0 to 255 stays dark."""
        self._from_0_to_1 = self._from_0_to_1 and _has_small_floats(chunk)
        if not self._from_0_to_1:
            return _as_uint8(chunk)
        if chunk.min() < -0.5:  # normalised, by levels that one chunk does not tell
            got = f"{chunk.min():.3g} to {chunk.max():.3g}"
            raise ValueError(f"expected RGB values from 0 to 255, or from 0 to 1, got {got}")
        return _as_uint8(255 * chunk.float())


class _FramedQueries:
    """The queries of one video, moved into its frame, since the tracker accepts no others."""

    def __init__(self, queries: Num[Tensor, "N 3"], size: Size) -> None:
        queries = queries.detach().cpu().double()
        self._given = queries[:, 1:].float()
        check_inside(self._given, None)
        corner = self._given.new_tensor(size[::-1])
        nearest = self._given.clamp(min=0).minimum(corner)
        self._offset = self._given - nearest
        self._is_beyond = (self._offset.abs() > BORDER_PX).any(-1)
        xy = torch.where(self._is_beyond[:, None], corner / 2, nearest)  # those only keep their columns
        self.table = torch.cat([queries[:, :1], xy], dim=-1)

    def moved_back(self, result: Tracks) -> tuple[Float[Tensor, "T N 2"], Bool[Tensor, "T N"]]:
        """The positions and the visibility of the queries as they were given."""
        tracks = torch.where(self._is_beyond[:, None], self._given, result.tracks.cpu() + self._offset)
        return tracks, result.visible.cpu() & ~self._is_beyond


def grid_with_margin(height: int, width: int, count: int) -> Float[Tensor, "N 2"]:
    """CoTracker's grid: ``count`` points per side in row-major order, with a margin of 1/64 of the width.

    In very wide frames, the vertical margin is limited to a quarter of the height.
    """
    if count == 1:
        return torch.tensor([[width / 2, height / 2]])
    check_room(count**2, None)
    margin_x = width / 64
    margin_y = min(margin_x, height / 4)
    x = torch.linspace(margin_x, width - margin_x, count)
    y = torch.linspace(margin_y, height - margin_y, count)
    return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1).reshape(-1, 2)


def _net(model: nn.Module | str | Path | None, checkpoint: str | Path | None) -> ReTracker:
    if model is not None and checkpoint is not None:
        raise ValueError("expected a model or a checkpoint, got both")
    if isinstance(model, nn.Module):
        return check_tracker(model)
    source = model or checkpoint or "tiny"
    return check_tracker(load(source), str(source))


def _queries(
    video: Tensor, given: Tensor | None, grid_size: int, frame: int, segm_mask: Tensor | None = None
) -> Num[Tensor, "B N 3"]:
    """The queries (t, x, y) of each video: those that were given, or else a grid."""
    batch = len(video)
    height, width = video.shape[-2:]
    if given is not None:
        if given.ndim != 3 or given.shape[0] != batch or given.shape[2] != 3:
            shape = tuple(given.shape)
            raise ValueError(f"expected queries of shape ({batch}, N, 3) = (t, x, y), got {shape}")
        return given
    points = grid_with_margin(height, width, grid_size)
    points = points[None] if segm_mask is None else _within(points, segm_mask, batch, (height, width))
    return F.pad(points, (1, 0), value=frame).expand(batch, -1, -1)


def _within(grid: Float[Tensor, "G 2"], masks: Tensor, batch: int, size: Size) -> Float[Tensor, "_ N 2"]:
    """The points of a grid that each mask keeps."""
    if masks.ndim != 4 or masks.shape[:2] not in ((1, 1), (batch, 1)):
        expected = f"expected a segm_mask of shape (1, 1, H, W) or ({batch}, 1, H, W)"
        raise ValueError(f"{expected}, got {tuple(masks.shape)}")
    column, row = grid.long().unbind(-1)  # the margin keeps all points inside
    is_kept = F.interpolate(masks.float().cpu(), size, mode="nearest-exact")[:, 0, row, column] > 0.5
    if len(set(counts := is_kept.sum(1).tolist())) > 1:
        raise ValueError(
            f"the masks keep {counts} points, but the videos of a batch need equally many; "
            "give one mask, or use retracker.track with a Mask for each video"
        )
    return torch.stack([grid[kept] for kept in is_kept])


def _has_small_floats(video: Num[Tensor, "B T 3 H W"]) -> bool:
    return video.is_floating_point() and video.numel() > 0 and bool(video.max() < DARKEST_WHITE)


def _as_uint8(video: Num[Tensor, "B T 3 H W"]) -> UInt8[Tensor, "B T 3 H W"]:
    return video if video.dtype == torch.uint8 else video.round().clamp(0, 255).to(torch.uint8)


def _batch(
    results: Sequence[Tracks], framed: Sequence[_FramedQueries], device: torch.device
) -> tuple[Float[Tensor, "B T N 2"], Bool[Tensor, "B T N"]]:
    tracks, visible = zip(*map(_FramedQueries.moved_back, framed, results, strict=True), strict=True)
    return torch.stack(tracks).to(device), torch.stack(visible).to(device)
