"""Tracking in one background thread: jobs take turns, because they share a network and a device."""

import traceback
from bisect import bisect
from collections import deque
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from operator import attrgetter
from threading import Event
from typing import Any
from weakref import WeakKeyDictionary

import numpy as np
import torch
from jaxtyping import Shaped
from torch import Tensor, nn

from retracker.demo.runs import NEVER, REACH, REACH_GROWTH, Run, frames_spanned
from retracker.demo.spreading import spread_next, waiting_points
from retracker.media.labels.records import Label
from retracker.media.sources import TimedFrame, VideoFile
from retracker.stages.dino.step import between_dino_references
from retracker.study.errors import Conflict, UserError, naming
from retracker.study.project.job import Job
from retracker.study.project.points import NO_ENTRIES, TRACK, TRACK_FIELDS, Segment, entries_of, placed_entry
from retracker.study.project.session import Session
from retracker.tracking.driver import Activity, Driver, Step
from retracker.tracking.journal import Journal, RecordedTracker
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.reading import Excerpt
from retracker.tracking.way_back import with_doubt
from retracker.types import Tracks


class Worker:
    """Runs tracking jobs round-robin, a frame at a time; those that a page polls go first."""

    def __init__(self, net: nn.Module, image_size: int | None) -> None:
        self._net, self._image_size = net, image_size
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="tracking")
        self._jobs: list[Job] = []
        self._cancelled: WeakKeyDictionary[Session, Run] = WeakKeyDictionary()
        self._is_closed = False
        self.compiling = Event()  # for whoever learns that the tracker is being compiled

    def start(self, session: Session, *, backward: bool, check: bool = False) -> None:
        """Track a session's open segments, and with ``check`` track them back; update its detected points.

        Raises UserError if there are none, or a job is running.
        """
        with session.lock:
            if session.job.active:
                raise Conflict("these points are being tracked already")
            segments = session.open_segments(backward=backward)
            spreads = bool(waiting_points(session))
            if not (segments or spreads):
                raise Conflict("there is nothing to track: all clicked points are known")
            job = session.job = Job(len(frames_spanned(segments)) if segments else 0, self.compiling)
            session.was_tracked = True
            session.touch(segment.key for segment in segments)
            self._jobs = [other for other in self._jobs if other.active] + [job]
        steps = self._steps(session, job, segments, backward=backward, check=check, spreads=spreads)
        self._executor.submit(self._take_turn, job, steps)

    def spread(self, session: Session) -> None:
        """Spread the corrections of detected points. That is no job: the session can be edited meanwhile."""
        with suppress(RuntimeError):  # it is closing; the labels stay stale, and spread after the next start
            self._executor.submit(self._spread_next, session)

    def finish_spreading(self, session: Session) -> None:
        """Spread all corrections that wait, as after a restart, and return when that is done.

        If the video cannot be read, they go on waiting.
        """
        with suppress(UserError), naming(session.video.path, session.video.name):
            while not session.job.active and waiting_points(session):
                self._executor.submit(spread_next, session, self._net).result()

    def _spread_next(self, session: Session) -> None:
        try:
            if not self._is_closed and spread_next(session, self._net):
                self.spread(session)
        except Exception as error:  # noqa: BLE001 -- the label stays stale, and Track reports the cause
            traceback.print_exception(error)

    def close(self) -> None:
        """Stop at the next frame, and wait for that."""
        self._is_closed = True
        for job in self._jobs:
            job.cancel()
        wait([job.future for job in self._jobs])
        self._executor.shutdown()

    def _take_turn(self, job: Job, steps: Iterator[int]) -> None:
        """Track a job's next frame, unless it has to wait, and queue the one after."""
        waits = not (job.watched or job.stopped) and any(one.watched and one.active for one in self._jobs)
        try:
            if waits or next(steps, None) is not None:
                self._executor.submit(self._take_turn, job, steps)
            elif not job.future.cancelled():
                job.future.set_result(None)
        except BaseException as error:  # noqa: BLE001 -- the page reports it
            if not isinstance(error, UserError):
                traceback.print_exception(error)
            job.future.set_exception(error)

    def _driver(
        self, session: Session, segments: list[Segment], journal: Journal | None = None
    ) -> tuple[Driver, range]:
        """A driver for some segments, and the frames of the video that it goes through."""
        job = session.job
        tracker = RecordedTracker(self._net, self._image_size)
        spanned = frames_spanned(segments)
        frames = between_dino_references(spanned, session.clip.num_frames, tracker.dino_every)
        return Driver(tracker, Excerpt(SessionVideo(session), frames), lambda: job.stopped, journal), frames

    def _steps(
        self,
        session: Session,
        job: Job,
        segments: list[Segment],
        *,
        backward: bool,
        check: bool,
        spreads: bool,
    ) -> Iterator[int]:
        """The work of a session's job; yields the number of each frame that is done."""
        if not job.future.set_running_or_notify_cancel():  # the session may have its next job by now
            return
        try:
            with naming(session.clip.path, session.clip.name):
                tracked = yield from self._track(session, segments, backward=backward)
                if check and tracked and not job.stopped:
                    yield from check_segments(session, tracked, *self._driver(session, tracked))
                if spreads and not job.stopped:
                    job.begin_pass("spreading corrections", 0)
                    while not job.stopped and spread_next(session, self._net):
                        pass
        finally:
            with session.lock:
                session.touch(segment.key for segment in segments)  # pages have seen only previews

    def _track(
        self, session: Session, segments: list[Segment], *, backward: bool
    ) -> Generator[int, None, list[Segment]]:
        """Track segments, those of corrections only as far as they change; returns what was tracked.

        A run that was cancelled is finished first.
        """
        tracked: list[Segment] = []
        reach = REACH
        while segments and not session.job.stopped:
            resumed = self._resumed(session, segments, backward=backward)
            run = resumed or Run(session, segments, reach, backward=backward)
            driver, frames = self._driver(session, run.near, Journal(run.folder))
            try:
                yield from track_run(session, run, driver, frames)
                if session.job.stopped:
                    run.stop(session)
                    self._cancelled[session] = run
                    break
            finally:
                if session not in self._cancelled:
                    run.discard()
            if session.clip.num_frames >= frames.stop:
                tracked += run.tracked(session)
                if run.near != run.whole:
                    run.rejoin(session)
                    reach = run.reach * REACH_GROWTH
                elif not resumed:
                    break
            segments = session.open_segments(backward=backward)
        return tracked

    def _resumed(self, session: Session, segments: list[Segment], *, backward: bool) -> Run | None:
        """Take a session's cancelled run, if it is still of use."""
        run = self._cancelled.pop(session, None)
        if run is None or run.go_on(session, segments, backward=backward):
            return run
        run.discard()
        return None


class SessionVideo(VideoFile):
    """A session's video, which tells the session the times of the frames that are decoded."""

    def __init__(self, session: Session) -> None:
        super().__init__(session.clip.path)
        self._session = session

    def timed(self) -> Iterator[TimedFrame]:
        return ((None, frame) for _, frame in self._session.decode(range(self._session.clip.num_frames)))


def track_run(session: Session, run: Run, driver: Driver, frames: range) -> Iterator[int]:
    """Track, and write each frame into the points at once; in the end, replace those by the fused tracks.

    Each segment is a point of its own, so that they share the frames.
    """
    segments = run.near
    rows = [(n, *anchor) for n, segment in enumerate(segments) for anchor in segment.anchors]
    keyframes = Keyframes.from_table(torch.tensor(rows, dtype=torch.float64))
    backward = run.backward or any(one.frames.start < one.anchors[0].t for one in segments)
    steps = driver.track(keyframes.within(frames), backward=backward)
    run.num_steps = steps.earlier
    if not steps.earlier:
        run.written_in = np.full((len(frames), len(segments)), NEVER, np.int32)
    session.job.expect((steps.total or 0) - steps.earlier)
    try:
        for step in steps:
            if run.num_steps == steps.earlier:
                session.job.begin_pass(step.activity, len(step.span), done=step.span.index(step.t))
            chosen = write_preview(session, run, step, frames[step.t])
            run.written_in[step.t, chosen] = run.written_in[step.t, chosen].clip(max=run.num_steps)
            run.num_steps += 1
            yield frames[step.t]
    except ValueError:
        deque(session.decode(range(frames.stop, frames.stop)), maxlen=0)  # shortens a clip that ends early
        if session.clip.num_frames >= frames.stop:
            raise

    result = steps.result()
    with session.lock:
        write_fused(session, run, entries_of(result), frames, is_finished=run.num_steps == steps.total)
        session.job.cuts |= {frames[cut] for cut in result.cuts or ()}


def write_fused(
    session: Session, run: Run, fused: Shaped[np.ndarray, "T N"], frames: range, *, is_finished: bool
) -> None:
    """Replace the previews. Those between several anchors stay stale until the run is finished."""
    for n, segment in enumerate(run.near):
        rows = np.flatnonzero(run.written_in[:, n] < run.num_steps)
        if segment.key not in run.keys or not len(rows):
            continue
        point = session.points[segment.key]
        if is_finished or len(segment.anchors) == 1:
            point.track[frames.start + rows] = fused[rows, n]
        for t, x, y in set(point.anchors) - set(segment.anchors):
            if t in segment.frames:  # it was confirmed after the run had begun
                point.track[t] = placed_entry(x, y)


def write_preview(session: Session, run: Run, step: Step, t: int) -> list[int]:
    """Show a step in frame ``t`` of the video; returns the segments of which it has something to say."""
    assert step.preview is not None and isinstance(step.frame, Tensor)
    backward = step.activity is Activity.BACKWARD
    segments = run.near
    chosen = [
        n for n, one in enumerate(segments) if one.key in run.keys and is_reached(one, t, backward=backward)
    ]
    entries = entries_of(step.preview)[chosen]
    with session.lock:
        for n, entry in zip(chosen, entries, strict=True):
            entry["stale"] = len(segments[n].anchors) > 1 and not is_anchored(segments[n], t)
            session.points[segments[n].key].track[t] = entry
    session.frames.put(t, step.frame)
    report(session.job, step, {"t": t, "ids": [segments[n].key for n in chosen], "entries": entries})
    return chosen


def check_segments(session: Session, segments: list[Segment], driver: Driver, frames: range) -> Iterator[int]:
    """Lower the confidence where segments do not track back to their anchors, unless the job is stopped."""
    labels: dict[int, list[Label]] = {segment.key: [] for segment in segments}
    columns = {key: n for n, key in enumerate(labels)}
    entries = np.zeros((len(frames), len(columns)), TRACK)
    for key, anchors, own in segments:
        rows = slice(own.start - frames.start, own.stop - frames.start)
        entries[rows, columns[key]] = session.points[key].track[own.start : own.stop]
        labels[key] += session.points[key].records(anchors)
    tracks = Tracks(**{name: torch.from_numpy(entries[name].copy()) for name in TRACK_FIELDS})

    steps = driver.check(tracks, Keyframes.of(labels.values()).within(frames))
    session.job.expect(steps.total or 0)
    for step in steps:
        report(session.job, step, {"t": frames[step.t], "ids": [], "entries": NO_ENTRIES})
        yield frames[step.t]
    if (confirmed := steps.result()) is None:
        return
    confidence = with_doubt(tracks, confirmed).confidence.numpy()
    with session.lock:
        for key, n in columns.items():
            known = np.flatnonzero(entries["known"][:, n])
            session.points[key].track["confidence"][frames.start + known] = confidence[known, n]


def report(job: Job, step: Step, found: dict[str, Any]) -> None:
    if step.t == step.span[0]:
        job.begin_pass(step.activity, len(step.span))
    job.advance(found)


def is_reached(segment: Segment, t: int, *, backward: bool) -> bool:
    """Whether a pass in this direction has something to say about a frame of a segment."""
    if backward:
        return segment.frames.start <= t < segment.anchors[-1].t and not is_anchored(segment, t)
    return segment.anchors[0].t <= t < segment.frames.stop


def is_anchored(segment: Segment, t: int) -> bool:
    later = bisect(segment.anchors, t, key=attrgetter("t"))
    return segment.anchors[later - 1].t == t
