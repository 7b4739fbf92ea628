"""Following points through the video of a napari layer, without napari itself.

napari's points are (frame, y, x), with whole numbers at the centres of pixels; ReTracker's are (x, y), with
whole numbers at their corners.
"""

from collections.abc import Callable, Sequence
from itertools import count
from typing import Any

import numpy as np
import torch
from jaxtyping import Float, Float32, Int
from torch import Tensor, nn

from retracker.defaults import usual_defaults
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.sources import FrameArray
from retracker.tracking.driver import Driver
from retracker.tracking.keyframes import Keyframes, keyframes_of
from retracker.tracking.online import OnlineTracker
from retracker.tracking.reading import Excerpt
from retracker.tracking.way_back import with_doubt
from retracker.types import Tracks


def to_xy(points: Float[np.ndarray, "N D"]) -> Float32[Tensor, "N 2"]:
    """Raster px of napari's points, whose last two coordinates are y and x."""
    return torch.from_numpy(points[:, [-1, -2]] + PIXEL_CENTRE).float()


def to_yx(xy: Float[Tensor, "*B 2"]) -> Float[np.ndarray, "*B 2"]:
    """napari's y and x of raster px."""
    return (xy.double() - PIXEL_CENTRE).flip(-1).numpy()


def to_keyframes(points: Float[np.ndarray, "K 3"], point: Int[np.ndarray, " K"]) -> Keyframes:
    """napari's points as keyframes; ``point`` numbers, from 0 on, whose keyframe each one is."""
    frame = torch.tensor(points[:, 0]).long()
    return Keyframes(xy=to_xy(points), frame=frame, point=torch.tensor(point).long())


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
    numbers: range,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    *,
    check: bool = False,
) -> Tracks:
    """Find points, given in the first of some frames (raster px), in all of them, also across jumps.

    ``numbers`` say which frames of the video, and may run backward. With ``check``, the tracks are then
    tracked back, as by ``retracker.check``. ``progress`` gets the frames done and their total; once ``stop``
    returns True, the tracks end, unchecked.
    """
    points = torch.arange(len(xy))
    queries = Keyframes(xy=xy, frame=torch.zeros_like(points), point=points)
    driver = Driver(OnlineTracker(model), Excerpt(FrameArray(film), numbers), stop)
    return _drive(driver, queries, progress, check=check, rematch=True)


def track_keyframes(
    model: nn.Module,
    film: LayerFrames,
    keyframes: Keyframes,
    numbers: range,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    *,
    check: bool = False,
) -> Tracks:
    """Track points through their keyframes, from both sides; the rest is as in ``track_points``."""
    driver = Driver(OnlineTracker(model), Excerpt(FrameArray(film), numbers), stop)
    return _drive(driver, keyframes.within(numbers), progress, check=check, rematch=False)


@usual_defaults()
def _drive(
    driver: Driver, keyframes: Keyframes, progress: Callable[[int, int], None], *, check: bool, rematch: bool
) -> Tracks:
    tracking = driver.track(keyframes, backward=True, rematch=rematch)
    total = expected = tracking.total or 0
    if check:  # the tracks decide whether all of its passes are needed
        expected += (driver.source.declared() or 0) * (1 if rematch else 2)
    done = count(1)
    result = tracking.finish(lambda: progress(next(done), expected))
    if not check:
        return result
    checking = driver.check(result, keyframes_of(result), both_ways=not rematch)
    total += checking.total or 0
    confirmed = checking.finish(lambda: progress(next(done), total))
    return result if confirmed is None else with_doubt(result, confirmed)
