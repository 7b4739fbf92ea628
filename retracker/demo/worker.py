"""Tracking in one background thread: jobs take turns, because they share a network and a device."""

import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from http import HTTPStatus

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor, nn

from retracker.demo.points import TRACK, TRACK_FIELDS, Segment, UserError, naming, track_json
from retracker.demo.session import Job, Session, SessionClip
from retracker.media.video import read_frames
from retracker.tracking.checks import check_tracker
from retracker.tracking.config import CutConfig
from retracker.tracking.cuts import CutFinder
from retracker.tracking.online import OnlineTracker
from retracker.tracking.visibility import visible_across_cuts
from retracker.types import Tracks

BACKWARD_BATCH = 32  # frames, at most


class Worker:
    """Runs tracking jobs round-robin, a frame at a time; those that a page polls go first."""

    def __init__(self, net: nn.Module, image_size: int | None) -> None:
        self._net, self._image_size = net, image_size
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="tracking")
        self._jobs: list[Job] = []

    def start(self, session: Session, *, backward: bool) -> None:
        """Track a session's open segments; raises UserError if there are none, or a job is running."""
        with session.lock:
            if session.job.active:
                raise UserError("these points are being tracked already", HTTPStatus.CONFLICT)
            directions = [False, True] if backward else [False]
            passes = [segments for back in directions if (segments := session.open_segments(backward=back))]
            if not passes:
                raise UserError("there is nothing to track: all points are known", HTTPStatus.CONFLICT)
            job = session.job = Job(sum(len(frame_span(segments)) for segments in passes))
            session.revision += 1
            self._jobs = [other for other in self._jobs if other.active] + [job]
        self._executor.submit(self._take_turn, job, self._steps(session, passes))

    def close(self) -> None:
        """Stop at the next frame, and wait for that."""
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

    def _steps(self, session: Session, passes: list[list[Segment]]) -> Iterator[int]:
        """The work of a session's job; yields the number of each frame that is done."""
        job = session.job
        if not job.future.set_running_or_notify_cancel():
            return
        for segments in passes:
            rules = check_tracker(self._net).tracking.cuts
            span, shots, done = frame_span(segments), CutFinder(rules), []
            frames = session.decode(span) if span.step > 0 else decode_backward(session.clip, span)
            tracked: dict[int, Segment] = {}
            with naming(session.clip.path, session.clip.name):
                tracker = OnlineTracker(self._net, self._image_size)
                for t, frame in frames:
                    tracked = track_frame(session, tracker, t, frame, segments, tracked)
                    session.frames.put(t, frame)
                    shots.see(frame)
                    done.append(t)
                    yield t
                    if job.stopped:
                        break
            if shots.cuts and rules.enabled:
                hide_after_cuts(session, segments, done, shots.cuts, rules)
            if job.stopped:
                return


def frame_span(segments: list[Segment]) -> range:
    """The frames that segments of one direction need, in that direction."""
    starts, ends = [one.start.t for one in segments], [one.end for one in segments]
    return range(min(starts), max(ends)) if ends[0] > starts[0] else range(max(starts), min(ends), -1)


def decode_backward(clip: SessionClip, span: range) -> Iterator[tuple[int, UInt8[Tensor, "3 H W"]]]:
    """Numbered frames from the last to the first, in batches: a whole video would not fit into memory."""
    size = clip.batch_size(BACKWARD_BATCH)
    for batch in (span[start : start + size] for start in range(0, len(span), size)):
        yield from zip(batch, read_frames(clip.path, batch), strict=True)


def track_frame(
    session: Session,
    tracker: OnlineTracker,
    t: int,
    frame: UInt8[Tensor, "3 H W"],
    segments: list[Segment],
    tracked: dict[int, Segment],  # by the tracker's ids
) -> dict[int, Segment]:
    """Write frame ``t`` of the segments that contain it, and report it to the job; returns those segments."""
    tracker.remove_queries([n for n, one in tracked.items() if one.end == t])
    tracked = {n: one for n, one in tracked.items() if one.end != t}
    if starting := [one for one in segments if one.start.t == t]:
        ids = tracker.add_queries([[one.start.x, one.start.y] for one in starting])
        tracked |= zip(ids.tolist(), starting, strict=True)
    found = tracker.step(frame)
    keys, entries = [tracked[n].key for n in found.ids.tolist()], np.ones(len(found.ids), TRACK)  # all known
    for name in TRACK_FIELDS:
        entries[name] = getattr(found, name).numpy()
    with session.lock:
        for key, entry in zip(keys, entries, strict=True):
            session.points[key].track[t] = entry
    session.job.advance({"t": t, "ids": keys, **track_json(entries)})
    return tracked


def hide_after_cuts(
    session: Session, segments: list[Segment], done: list[int], cuts: list[int], rules: CutConfig
) -> None:
    """Hide points after cuts (indices into ``done``) until they are confidently re-detected."""
    with session.lock:
        session.job.cuts |= {max(done[cut - 1], done[cut]) for cut in cuts}
        for key, start, end in (one for one in segments if one.start.t in done):
            first, track = done.index(start.t), session.points[key].track
            times = done[first : first + abs(end - start.t)]
            found = Tracks(**{name: torch.from_numpy(track[name][times])[:, None] for name in TRACK_FIELDS})
            own = [cut - first for cut in cuts if 0 < cut - first < len(times)]
            track["visible"][times] = visible_across_cuts(found, torch.tensor([0]), own, rules)[:, 0].numpy()
