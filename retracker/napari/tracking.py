"""Following points through the film of a napari layer, without napari itself.

napari's points are (frame, y, x), with whole numbers at the centres of pixels; ReTracker's are (x, y), with
whole numbers at their corners.
"""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch
from jaxtyping import Float, Float32
from torch import Tensor, nn

from retracker.inference.frames import inside
from retracker.inference.tracking import OnlineTracker
from retracker.media.sources import FrameArray
from retracker.types import Tracks

PIXEL_CENTRE = 0.5


def to_xy(points: Float[np.ndarray, "N D"]) -> Float32[Tensor, "N 2"]:
    """Raster px of napari's points, whose last two coordinates are y and x."""
    return torch.from_numpy(points[:, [-1, -2]] + PIXEL_CENTRE).float()


def to_yx(xy: Float[Tensor, "*B 2"]) -> Float[np.ndarray, "*B 2"]:
    """napari's y and x of raster px."""
    return (xy.double() - PIXEL_CENTRE).flip(-1).numpy()


class LayerFrames(Sequence):
    """The frames of an array (T, H, W) or (T, H, W, C) of any library; dask's are read block by block."""

    def __init__(self, data: Any) -> None:
        self._data = data
        self._ends = np.cumsum(data.chunks[0] if hasattr(data, "dask") else [1] * len(data))
        self._start, self._block = 0, np.zeros(0)

    def __len__(self) -> int:
        return len(self._data)

    def __getitem__(self, number: Any) -> Any:
        if not self._start <= number < self._start + len(self._block):
            block = int(np.searchsorted(self._ends, number, side="right"))
            self._start = int(self._ends[block - 1]) if block else 0
            self._block = np.asarray(self._data[self._start : int(self._ends[block])])
        return self._block[number - self._start]


def track_points(
    model: nn.Module,
    film: LayerFrames,
    xy: Float[Tensor, "N 2"],
    numbers: Sequence[int],
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
) -> Tracks:
    """Find points, given in the first of some frames (raster px), in all of them, one after another.

    ``numbers`` say which frames of the film, in any order. They need not follow each other in time: each step
    looks for a point in the whole frame. Points outside the frame are hidden everywhere. ``progress`` is told
    how many frames of how many are done; once ``stop`` returns True, the tracks end.
    """
    frames, tracker, hidden = FrameArray(film), OnlineTracker(model), torch.zeros(len(xy))
    answers = [Tracks(tracks=xy, visible=hidden.bool(), confidence=hidden)]
    for done, number in enumerate(numbers, start=1):
        if stop():
            break
        frame = frames.read([number])[0]
        if done == 1:
            ids = inside(xy, (frame.shape[-2], frame.shape[-1])).nonzero()[:, 0]
            tracker.add_queries(xy[ids])
        found = tracker.step(frame)
        here = answers[0].map(Tensor.clone)
        for name in ("tracks", "visible", "confidence"):
            getattr(here, name)[ids] = getattr(found, name)
        answers.append(here)
        progress(done, len(numbers))
    given, *others = answers
    return given.map(lambda *parts: torch.stack(parts)[1:], *others)
