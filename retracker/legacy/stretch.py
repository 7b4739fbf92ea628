"""``Stretch`` and ``track_passes``, by which programs drove a tracker before there was a ``Driver``."""

from collections.abc import Callable

import numpy as np
from torch import Tensor

from retracker.defaults import usual_defaults
from retracker.media.resizing import Size
from retracker.media.sources import FrameSource, rgb
from retracker.results import TrackResult
from retracker.stages.visibility.cuts import CutFinder
from retracker.tracking.clips import KeyframeTracker
from retracker.tracking.driver import Driver
from retracker.tracking.journal import Journal
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.online import OnlineTracker
from retracker.tracking.passes import Passes, from_regular_look
from retracker.types import Tracks


class Stretch:
    """Tracks points through some ``frames`` of a video from their keyframes there, one frame a call.

    Hand ``step`` the frames of each of ``passes`` in turn, and then ask for ``tracks``. Keyframes outside of
    ``frames`` are left out. Raises ValueError for a point that has none inside. Without ``backward``, a point
    is not tracked before its first keyframe.
    """

    @usual_defaults()
    def __init__(
        self,
        tracker: OnlineTracker,
        keyframes: Keyframes,
        frames: range,
        min_distance: float | int | None = None,
        *,
        backward: bool = True,
    ) -> None:
        inside = keyframes.within(frames)
        self.frames = frames
        self._clip = KeyframeTracker(tracker, inside, backward=backward, min_distance=min_distance)
        self._shots = CutFinder(tracker.config.cuts)
        self._size: Size = (0, 0)
        self._steps = 0

        points = range(keyframes.num_points)
        self._forward = self._clip.runs_of(points, backward=False)
        self._backward = self._clip.runs_of(points, backward=True)
        back = self._clip.backward_frames(self._backward)
        back = from_regular_look(back, len(frames), tracker.dino_every)
        self.passes = [frames]
        if back:
            self.passes.append(range(frames.start + back.start, frames.start + back.stop, -1))

    @usual_defaults()
    def step(self, t: int, frame: Tensor | np.ndarray) -> Tracks:
        """Track through frame ``t`` of the video; returns a preview (N), from each point's newest run."""
        index = t - self.frames.start
        frame = rgb(frame)
        if self._steps == 0:
            self._clip.begin(self._forward)
        if self._steps == len(self.frames):
            self._clip.begin(self._backward)
        if self._steps < len(self.frames):
            self._shots.see(frame)
        self._clip.step(index, frame)
        self._size = (frame.shape[-2], frame.shape[-1])
        self._steps += 1
        return self._clip.preview(index)

    @property
    def cuts(self) -> list[int]:
        """The frames of the video that follow a hard cut, as far as they were seen."""
        return [self.frames.start + cut for cut in self._shots.cuts]

    @usual_defaults()
    def tracks(self) -> Tracks:
        """The tracks (T N) in ``frames``; in fewer, if the first pass was not finished."""
        return self._clip.fused_tracks(min(self._steps, len(self.frames)), self._size, self._shots.cuts)


def track_passes(
    clip_tracker: KeyframeTracker,
    source: FrameSource,
    passes: Passes,
    progress: Callable[[], None] | None,
    stop: Callable[[], object] | None,
    journal: Journal | None = None,
) -> TrackResult:
    """The work of ``track``, once it is planned. ``journal`` is the one in which the tracker records."""
    driver = Driver(clip_tracker._tracker, source, stop, journal)
    return driver.lead(clip_tracker, passes, ahead=source.repeatable).finish(progress)
