"""Forecasting how long a batch of videos will take, from the rates that its jobs measure as they work."""

import heapq
import multiprocessing
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf, prod
from pathlib import Path
from statistics import median_low
from tempfile import TemporaryDirectory
from time import monotonic

import numpy as np
import torch
from jaxtyping import Float

from retracker import progress
from retracker.benchmarks.batches import Demand
from retracker.media.folders import is_video
from retracker.media.sources import FrameSource
from retracker.media.stills import Stills
from retracker.media.video import estimate_frames
from retracker.progress import Measurement, Stage
from retracker.results import TrackResult
from retracker.results.saving import save_tracks
from retracker.study.results.result_files import Request, earlier_files
from retracker.tracking.passes import format_duration

MEASURED_S = 3.0  # of work, before there is a forecast
REFRESH_S = 1.0
# Videos are drawn after they are tracked, so a trial measures that beforehand. It takes at most so many
# frames and points, and this share of all the frames that are to be drawn.
TRIAL_FRAMES, TRIAL_POINTS, TRIAL_SHARE = 100, 1000, 0.02
MIN_TRIAL_FRAMES = 10  # fewer would measure the encoder's start

# What is known of one video, with a value for each stage. Every job writes only the row of its own video.
ROW = np.dtype(
    [
        ("total", float, len(Stage)),  # steps; 0 until the stage has begun
        ("done", float, len(Stage)),
        ("timed", float, len(Stage)),  # the steps that took these seconds
        ("seconds", float, len(Stage)),
        ("other_seconds", float),  # outside the stages: to open the video, and to save its tables
        ("is_running", float),
        ("is_over", float),
    ]
)


@dataclass(frozen=True, kw_only=True)
class Workload:
    """The work that one video still needs. It is empty if the video is finished, or cannot be opened."""

    frames: Mapping[Stage, int] = field(default_factory=dict)
    num_pixels: int = 1  # of a frame
    demand: Demand | None = None  # if it is to be tracked in a batch


def stages_left(request: Request, name: str, *, is_checked: bool) -> list[Stage]:
    """List the stages of a request that no earlier run has finished."""
    earlier = earlier_files(request, name)
    stages = []
    if not any(not files.missing() or files.has_tracks() for files in earlier):
        stages += [Stage.TRACKING, Stage.CHECKING] if is_checked else [Stage.TRACKING]
    if "mp4" in request.formats and not any(files.is_done("mp4") for files in earlier):
        stages.append(Stage.DRAWING)
    return stages


def workload_of(source: FrameSource, stages: Sequence[Stage]) -> Workload:
    """Describe the work of taking a recording through some stages."""
    num_frames = source.declared() or 0
    if not num_frames or is_video(source.files[0]):  # its index may be missing, or hold only a first fragment
        num_frames = max(num_frames, source.window.count(estimate_frames(source.files[0])))
    size = source.image(0).shape[1:] if isinstance(source, Stills) else source.size()  # which reads them all
    return Workload(frames=dict.fromkeys(stages, num_frames), num_pixels=prod(size))


class Forecast:
    """The time that is left of a batch. Its measurements are shared with the processes it is passed to."""

    def __init__(self, workloads: Sequence[Workload], num_jobs: int) -> None:
        self._frames = np.array([[one.frames.get(stage, 0) for stage in Stage] for one in workloads])
        self._pixels = np.array([one.num_pixels for one in workloads])
        self._num_jobs = num_jobs
        self._memory = multiprocessing.RawArray("d", len(workloads) * ROW.itemsize // 8)
        self._said_at = multiprocessing.RawValue("d", -inf)
        self._refreshed_at = -inf
        self._remark = ""

    @property
    def _rows(self) -> np.ndarray:
        return np.frombuffer(memoryview(self._memory), ROW)

    @property
    def _is_pending(self) -> np.ndarray:
        return self._frames.any(1) & (self._rows["is_over"] == 0)

    def seconds_left(self) -> float | None:
        """Estimate when the last job will end; None until enough has been measured."""
        rows = self._rows
        has_tracking = self._frames[self._is_pending, Stage.TRACKING].any()
        is_running = (rows["is_running"] > 0) & self._is_pending
        at_once = max(self._num_jobs, int(is_running.sum()))  # a GPU's job has a batch of them
        measured = rows["seconds"][:, Stage.TRACKING if has_tracking else Stage.DRAWING].sum()
        if measured * self._num_jobs / at_once < MEASURED_S:
            return None
        by_video = np.sum([self._steps_left(stage) * self._step_seconds(stage) for stage in Stage], axis=0)
        # The median leaves out a job's first video, for which loops are compiled.
        other_seconds = rows["other_seconds"][(rows["is_over"] > 0) & rows["timed"].any(1)]
        by_video += median_low(other_seconds) if len(other_seconds) > at_once else 0.0

        ends = [0.0] * at_once
        in_order = [*by_video[is_running].tolist(), *by_video[self._is_pending & ~is_running].tolist()]
        for seconds in in_order:  # each goes to the place that is free first
            heapq.heapreplace(ends, ends[0] + seconds)
        return max(ends)

    def shares_tracked(self) -> dict[int, float]:
        """Tell how far the videos that are being tracked have come, by their numbers."""
        done = self._rows["done"][:, Stage.TRACKING]
        frames = np.maximum(self._frames[:, Stage.TRACKING], done)
        return {int(n): float(done[n] / frames[n]) for n in np.flatnonzero(self._is_pending & (done > 0))}

    def record(self, index: int, measurement: Measurement) -> None:
        """Note how far a stage of a video has come."""
        row = self._rows[index]
        stage = measurement.stage
        row["total"][stage] = measurement.total
        row["done"][stage] = measurement.done
        if measurement.timed > row["timed"][stage]:  # a trial counts until more has been measured
            row["timed"][stage] = measurement.timed
            row["seconds"][stage] = measurement.seconds

    def finish(self, index: int) -> None:
        """Note that a video needs no more work, also if it has failed."""
        self._rows["is_over"][index] = True

    @contextmanager
    def working_on(self, index: int) -> Iterator[None]:
        """Record what the progress bars of a video measure, and tell the user of the time that is left."""

        def observe(measurement: Measurement) -> str:
            self.record(index, measurement)
            self._refresh(has_bar=measurement.has_bar)
            return self._remark

        started = monotonic()
        self._rows["is_running"][index] = True
        try:
            with progress.observed_by(observe):
                yield
        finally:
            self._rows["is_running"][index] = False
        self._rows["other_seconds"][index] = max(
            0, monotonic() - started - self._rows["seconds"][index].sum()
        )

    def trial_frames(self, index: int) -> int:
        """Choose how many frames of a video to draw on trial: none if one of its size has been drawn."""
        to_draw = self._frames[:, Stage.DRAWING]
        num_frames = int(min(TRIAL_FRAMES, TRIAL_SHARE * to_draw.sum(), to_draw[index]))
        is_known = self._rows["timed"][self._pixels == self._pixels[index], Stage.DRAWING].any()
        return 0 if is_known or num_frames < MIN_TRIAL_FRAMES else num_frames

    def _steps_left(self, stage: Stage) -> Float[np.ndarray, " V"]:
        """Count each video's steps. A frame takes several if points are tracked backward or in passes."""
        frames = self._frames[:, stage]
        total = self._rows["total"][:, stage]
        has_begun = (total > 0) & (frames > 0)
        total = np.maximum(total, frames)  # a bar believes the index
        steps_per_frame = total[has_begun].sum() / frames[has_begun].sum() if has_begun.any() else 1.0
        expected = np.where(has_begun, total, steps_per_frame * frames)
        return (expected - self._rows["done"][:, stage]).clip(min=0)

    def _step_seconds(self, stage: Stage) -> Float[np.ndarray, " V"]:
        """Estimate the time of a step in each video, from videos of its size if some have been measured."""
        timed = self._rows["timed"][:, stage]
        seconds = self._rows["seconds"][:, stage]
        if not timed.any():
            return self._step_seconds(Stage.TRACKING) if stage is Stage.CHECKING else np.zeros(len(timed))
        # Drawing works on all pixels, whereas the nets see every video at about the same size.
        effort = self._pixels if stage is Stage.DRAWING else np.ones(len(timed))
        estimates = effort * seconds.sum() / (effort * timed).sum()
        for num_pixels in np.unique(self._pixels[timed > 0]):
            is_alike = self._pixels == num_pixels
            estimates[is_alike] = seconds[is_alike].sum() / timed[is_alike].sum()
        return estimates

    def _refresh(self, *, has_bar: bool) -> None:
        """Print the first forecast. Later ones stand beside the bar, or get a line now and then."""
        now = monotonic()
        if now - self._refreshed_at < REFRESH_S or (seconds := self.seconds_left()) is None:
            return
        self._refreshed_at = now
        duration = format_duration(seconds)
        self._remark = f"; all videos: {duration}"
        is_first = self._said_at.value == -inf
        if is_first or (not has_bar and now - self._said_at.value >= progress.LINE_EVERY):
            self._said_at.value = now
            counts = f"{self._is_pending.sum()} of {len(self._frames)} to do"
            progress.write_line(sys.stderr, f"all videos: about {duration} left ({counts})")


def draw_trial(source: FrameSource, num_frames: int, num_points: int, max_size: int | None) -> Measurement:
    """Time the drawing of points that wander at random through the first frames of a video."""
    height, width = source.size()
    shape = num_frames, min(num_points, TRIAL_POINTS)
    generator = torch.Generator().manual_seed(0)
    starts = torch.rand(shape[1], 2, generator=generator) * torch.tensor([width, height])
    tracks = starts + torch.randn(*shape, 2, generator=generator).cumsum(0)
    confidence = torch.ones(shape)
    result = TrackResult(
        tracks=tracks, visible=confidence.bool(), confidence=confidence, size=(height, width)
    )
    arrivals = []

    def timed(frames: Iterable, _title: str, _total: int) -> Iterator:
        for frame in frames:
            arrivals.append(monotonic())
            yield frame

    with TemporaryDirectory() as folder:
        save_tracks(Path(folder, "trial.mp4"), "mp4", result, "", source, max_size, progress=timed)
    # From the first frame on: before it, all that --start leaves out is decoded.
    return Measurement(Stage.DRAWING, total=0, done=0, timed=num_frames, seconds=monotonic() - arrivals[0])
