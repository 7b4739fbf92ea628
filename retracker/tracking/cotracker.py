"""ReTracker behind the call signatures of co-tracker's predictors."""

from collections.abc import Iterable, Sequence
from pathlib import Path

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Num, UInt8
from torch import Tensor, nn

from retracker.checkpoint import load
from retracker.models.tracker import ReTracker
from retracker.tracking.checks import check_tracker
from retracker.tracking.online import OnlineTracker
from retracker.tracking.queries import Dense, Layout, parse_queries
from retracker.tracking.video import ClipTracker, track
from retracker.types import Tracks

POINTS_AT_ONCE = 4096  # of the dense mode, whose points take some 60 KB each


class CoTrackerPredictor(nn.Module):
    """A drop-in for ``CoTrackerPredictor``: same arguments, same results, another tracker inside.

    What differs:

    * Positions are raster pixels, as everywhere here: (0, 0) is the corner of the upper-left pixel, where
      co-tracker means its centre. Add 0.5 to a pixel's index to ask for that pixel.
    * ``model`` is a net or what ``retracker.load`` takes; co-tracker's weights are refused. ``offline``,
      ``v2`` and ``window_len`` change nothing: there is one net, and no window.
    * A point's track depends on no later frame and on no other point, so no support grid is added.
    * Before its query's frame a point stays at its query, hidden, unless ``backward_tracking``; co-tracker
      extrapolates.
    * The dense mode (neither queries nor a grid) gives every pixel's centre, row by row; co-tracker takes
      every (W // 80)-th pixel in turn, and leaves out the last ones of a row. ``segm_mask`` only goes with
      a grid, and ``queries`` go before a grid, as there.
    * The video may be uint8, too. Queries that are not finite, outside of the frame, or in no whole frame
      are a ValueError.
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

    def forward(
        self,
        video: Num[Tensor, "B T 3 H W"],
        queries: Num[Tensor, "_ _ 3"] | None = None,
        segm_mask: Tensor | None = None,
        grid_size: int = 0,
        grid_query_frame: int = 0,
        backward_tracking: bool = False,
    ) -> tuple[Float[Tensor, "B T N 2"], Bool[Tensor, "B T N"]]:
        """Track through a batch of videos with values 0..255: positions and visibility.

        The points are either ``queries`` (t, x, y), or a regular grid of ``grid_size`` a side in frame
        ``grid_query_frame``, kept only where ``segm_mask`` (B, 1, H, W) is above 0.5 if there is one (then B
        = 1), or all pixels of that frame. Raises what ``retracker.track`` raises.
        """
        asked: Iterable[Tensor | Layout] = len(video) * [Dense(frame=grid_query_frame)]
        if queries is not None or grid_size > 0:
            asked = _queries(video, queries, grid_size, grid_query_frame, segm_mask)
        results = [
            track(self.model, clip, points, backward=backward_tracking, points_per_chunk=POINTS_AT_ONCE)
            for clip, points in zip(_as_uint8(video), asked, strict=True)
        ]
        return _batch(results, video.device)


class CoTrackerOnlinePredictor(nn.Module):
    """A drop-in for ``CoTrackerOnlinePredictor``, which is given a video in chunks that overlap.

    The first call, with ``is_first_step``, says what to track and returns (None, None). Each later one is
    given the next chunk: it starts ``step`` frames after the previous one did, and is ``2 * step`` frames
    long (the last may be shorter). It returns the tracks in all frames so far.

    It differs as ``CoTrackerPredictor`` does. In addition, the frames of an overlap are not tracked again,
    so tracks never change; ``retracker.OnlineTracker`` gives the same without chunks and their delay. Queries
    in later frames are tracked from there on.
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
        self.step = window_len // 2  # frames
        self._streams: list[ClipTracker] = []
        self._start = self._num_frames = 0  # the frame that the next chunk begins with; how many were tracked

    def forward(
        self,
        video_chunk: Num[Tensor, "B T 3 H W"],
        is_first_step: bool = False,
        queries: Num[Tensor, "_ _ 3"] | None = None,
        grid_size: int = 5,
        grid_query_frame: int = 0,
        add_support_grid: bool = False,  # noqa: ARG002
    ) -> tuple[Float[Tensor, "B F N 2"] | None, Bool[Tensor, "B F N"] | None]:
        """Begin a video, or track through its next chunk (values 0..255): positions and visibility.

        The points are ``queries`` (t, x, y) or a grid, as in ``CoTrackerPredictor``, given with the first
        step. Raises ValueError if there are neither, for a query that is wrong, for a chunk that leaves
        frames out, and what ``OnlineTracker`` raises.
        """
        if is_first_step:
            if queries is None and grid_size < 1:
                raise ValueError("expected queries or a grid_size of at least 1, got neither")
            queries = _queries(video_chunk, queries, grid_size, grid_query_frame)
            asked = [parse_queries(one, (video_chunk.shape[-2], video_chunk.shape[-1])) for one in queries]
            self._streams = [ClipTracker(OnlineTracker(self.model), points) for points in asked]
            self._start = self._num_frames = 0
            return None, None
        if len(self._streams) != len(video_chunk):
            expected = f"expected a first step with {len(video_chunk)} videos before"
            raise ValueError(f"{expected}, it had {len(self._streams)}")
        if self._start > self._num_frames:
            expected = f"expected a chunk that begins by frame {self._num_frames}"
            raise ValueError(f"{expected}, got one from frame {self._start}")
        fresh = _as_uint8(video_chunk)[:, self._num_frames - self._start :]
        for t, frames in enumerate(fresh.unbind(1), self._num_frames):
            for stream, frame in zip(self._streams, frames, strict=True):
                stream.step(t, frame)
        self._num_frames += fresh.shape[1]
        self._start += self.step
        return _batch([stream.tracks(self._num_frames) for stream in self._streams], video_chunk.device)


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
    """The queries (t, x, y) of each video: those given, else a grid."""
    batch, (height, width) = len(video), video.shape[-2:]
    if given is not None:
        if given.ndim != 3 or given.shape[0] != batch or given.shape[2] != 3:
            shape = tuple(given.shape)
            raise ValueError(f"expected queries of shape ({batch}, N, 3) = (t, x, y), got {shape}")
        return given
    points = grid_with_margin(height, width, grid_size)
    if segm_mask is not None:
        if batch != 1 or segm_mask.ndim != 4 or segm_mask.shape[:2] != (1, 1):
            got = f"{batch} and {tuple(segm_mask.shape)}"
            raise ValueError(f"expected one video and a segm_mask of shape (1, 1, H, W), got {got}")
        mask = F.interpolate(segm_mask.float().cpu(), (height, width), mode="nearest-exact")[0, 0] > 0.5
        column, row = points.long().unbind(-1)  # the margin keeps all points inside
        points = points[mask[row, column]]
    return F.pad(points, (1, 0), value=frame).expand(batch, -1, -1)


def _as_uint8(video: Num[Tensor, "B T 3 H W"]) -> UInt8[Tensor, "B T 3 H W"]:
    return video if video.dtype == torch.uint8 else video.round().clamp(0, 255).to(torch.uint8)


def _batch(
    results: Sequence[Tracks], device: torch.device
) -> tuple[Float[Tensor, "B T N 2"], Bool[Tensor, "B T N"]]:
    tracks, visible = zip(*((result.tracks, result.visible) for result in results), strict=True)
    return torch.stack(tracks).to(device), torch.stack(visible).to(device)


def grid_with_margin(height: int, width: int, count: int) -> Float[Tensor, "N 2"]:
    """Co-tracker's grid: ``count`` points a side, a 64th of the width off the border, row by row (px).

    In frames so flat that this would cross them, the margin is a quarter of their height.
    """
    if count == 1:
        return torch.tensor([[width / 2, height / 2]])
    margins = [(min(width / 64, side / 4), side) for side in (width, height)]
    x, y = (torch.linspace(margin, side - margin, count) for margin, side in margins)
    return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1).reshape(-1, 2)
