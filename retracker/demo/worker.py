"""Tracking in one thread in the background: jobs take turns, because they share a network and a device."""

import sys
import traceback
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from itertools import islice
from typing import Any

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor, nn

from retracker.demo.points import BUSY, Segment, UserError, naming
from retracker.demo.session import Job, Session
from retracker.inference.tracking import OnlineTracker
from retracker.media.cuts import CutFinder, visible_across_cuts
from retracker.media.video import read_frames
from retracker.types import FrameTracks, Tracks

RUN_BYTES, LONGEST_RUN = 64 * 2**20, 32  # of raw frames read in one go on the way back

NumberedFrames = Iterable[tuple[int, UInt8[Tensor, "3 H W"]]]


class Worker:
    """Runs tracking jobs round-robin, a frame at a time; those that a page polls go first."""

    def __init__(self, net: nn.Module, image_size: int | None) -> None:
        self._net, self._image_size = net, image_size
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="tracking")
        self._jobs: list[Job] = []

    def start(self, session: Session, *, backward: bool) -> None:
        """Track a session's open segments; raises UserError if there are none, or a job is running."""
        with session.lock:
            segments = session.open_segments(backward=backward)
            if session.job.active:
                raise UserError("these points are being tracked already", BUSY)
            if not segments:
                raise UserError("there is nothing to track: every point is known in every frame", BUSY)
            passes = [[one for one in segments if one.forward], [one for one in segments if not one.forward]]
            passes = [some for some in passes if some]
            job = session.job = Job(sum(len(frame_span(some)) for some in passes))
            session.revision += 1
            self._jobs = [other for other in self._jobs if other.active] + [job]
        job.future.add_done_callback(report_failure)
        self._advance(job, self._steps(session, passes))

    def close(self) -> None:
        """Stop at the next frame, and wait for that."""
        for job in self._jobs:
            job.cancel()
        wait([job.future for job in self._jobs])
        self._executor.shutdown()

    def _advance(self, job: Job, steps: Iterator[None]) -> None:
        """Queue a job's next frame; its callback queues the one after."""
        self._executor.submit(self._step, job, steps).add_done_callback(partial(self._go_on, job, steps))

    def _step(self, job: Job, steps: Iterator[None]) -> bool:
        """Whether the job goes on after this turn."""
        if not (job.watched or job.stopped) and any(one.watched and one.active for one in self._jobs):
            return True
        return next(steps, job) is not job

    def _go_on(self, job: Job, steps: Iterator[None], step: Future[bool]) -> None:
        error = step.exception()
        if error is not None:
            job.future.set_exception(error)
        elif step.result():
            self._advance(job, steps)
        elif not job.future.cancelled():
            job.future.set_result(None)

    def _steps(self, session: Session, passes: list[list[Segment]]) -> Iterator[None]:
        """The work of a session's job; it pauses after each frame."""
        clip, job = session.clip, session.job
        if not job.future.set_running_or_notify_cancel():
            return
        for segments in passes:
            span = frame_span(segments)
            if segments[0].forward:
                frames = enumerate(frame for _, frame in session.timed_frames())
                numbered: NumberedFrames = islice(frames, span.start, span.stop)
            else:
                numbered = read_backwards(session, span)
            last, shots = span.start, CutFinder()
            with naming(clip.path, clip.name):
                tracker = OnlineTracker(self._net, self._image_size)
                for last, frame, found, keys in track_segments(tracker, numbered, segments):
                    session.frames.offer(last, frame)
                    job.advance(record(session, last, found, keys))
                    shots.see(frame)
                    yield
                    if job.stopped:
                        break
            hide_behind_cuts(session, segments, span[: span.index(last) + 1], shots.cuts)
            if job.stopped:
                return
            if segments[0].forward and last < span[-1]:
                session.shorten(last + 1)


def track_segments(
    tracker: OnlineTracker, frames: NumberedFrames, segments: list[Segment]
) -> Iterator[tuple[int, Tensor, FrameTracks, list[int]]]:
    """Track each segment from its start to before its end through frames in either order of time.

    Yields each frame with its number, what is found in it, and the keys of its points.
    """
    tracked: dict[int, Segment] = {}  # by the tracker's ids
    for t, frame in frames:
        tracker.remove_queries([number for number, one in tracked.items() if one.end == t])
        tracked = {number: one for number, one in tracked.items() if one.end != t}
        starting = [one for one in segments if one.start.t == t]
        if starting:
            ids = tracker.add_queries([[one.start.x, one.start.y] for one in starting])
            tracked |= dict(zip(ids.tolist(), starting, strict=True))
        found = tracker.step(frame)
        yield t, frame, found, [tracked[number].key for number in found.ids.tolist()]


def frame_span(segments: list[Segment]) -> range:
    """The frames to look at, in that order."""
    if segments[0].forward:
        return range(min(one.start.t for one in segments), max(one.end for one in segments))
    return range(max(one.start.t for one in segments), min(one.end for one in segments), -1)


def read_backwards(session: Session, span: range) -> NumberedFrames:
    """Frames from the last to the first, some at a time: a whole video would not fit into memory."""
    height, width = session.clip.size
    step = min(LONGEST_RUN, max(1, RUN_BYTES // (3 * height * width)))
    for begin in range(0, len(span), step):
        some = span[begin : begin + step]
        yield from zip(some, read_frames(session.clip.path, some), strict=True)


def record(session: Session, t: int, found: FrameTracks, keys: list[int]) -> dict[str, Any]:
    """Write one frame to the points' tracks, which cannot change meanwhile. Returns it for the page."""
    tracks, confidence = found.tracks.numpy(), found.confidence.numpy()
    visible = found.visible.tolist()
    with session.lock:
        for key, xy, seen, sure in zip(keys, tracks, visible, confidence, strict=True):
            session.points[key].record(t, xy, seen, float(sure))
    return {"t": t, "ids": keys, "visible": visible} | rounded(tracks, confidence)


def hide_behind_cuts(session: Session, segments: list[Segment], done: range, cuts: list[int]) -> None:
    """Hide points after cuts (indices into ``done``) until they are confidently re-detected."""
    if not cuts:
        return
    with session.lock:
        session.job.cuts |= {max(done[cut - 1], done[cut]) for cut in cuts}
        for key, start, end in (one for one in segments if one.start.t in done):
            first, point = done.index(start.t), session.points[key]
            times = list(done[first : first + abs(end - start.t)])
            xy, visible, confidence = (
                torch.from_numpy(x[times])[:, None] for x in (point.xy, point.visible, point.confidence)
            )
            found = Tracks(tracks=xy, visible=visible, confidence=confidence)
            own = [cut - first for cut in cuts if 0 < cut - first < len(times)]
            point.visible[times] = visible_across_cuts(found, torch.tensor([0]), own)[:, 0].numpy()


def rounded(xy: np.ndarray, confidence: np.ndarray) -> dict[str, list]:
    """Round for display."""
    return {
        "xy": np.round(xy.astype(np.float64), 2).tolist(),
        "confidence": np.round(confidence.astype(np.float64), 3).tolist(),
    }


def report_failure(future: Future[None]) -> None:
    """Print the traceback of an unexpected error."""
    error = None if future.cancelled() else future.exception()
    if error is not None and not isinstance(error, UserError):
        sys.stderr.write("".join(traceback.format_exception(error)))
