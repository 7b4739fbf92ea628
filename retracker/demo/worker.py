"""Tracking in one background thread: jobs take turns, because they share a network and a device."""

import traceback
from bisect import bisect
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from http import HTTPStatus
from operator import attrgetter

import numpy as np
import torch
from jaxtyping import Shaped, UInt8
from torch import Tensor, nn

from retracker.demo.points import TRACK, TRACK_FIELDS, Segment, UserError, naming, track_json
from retracker.demo.session import Job, Session, SessionClip
from retracker.media.video import read_frames
from retracker.tracking.clips import Stretch
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.online import OnlineTracker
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
            segments = session.open_segments(backward=backward)
            if not segments:
                raise UserError("there is nothing to track: all points are known", HTTPStatus.CONFLICT)
            job = session.job = Job(len(frames_spanned(segments)))
            session.revision += 1
            self._jobs = [other for other in self._jobs if other.active] + [job]
        self._executor.submit(self._take_turn, job, self._steps(session, segments, backward=backward))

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

    def _stretch(self, segments: list[Segment], *, backward: bool) -> Stretch:
        """The tracker of all segments, each as a point of its own, so that they share the frames."""
        anchors = [anchor for segment in segments for anchor in segment.anchors]
        keyframes = Keyframes(
            xy=torch.tensor([anchor[1:] for anchor in anchors], dtype=torch.float32),
            frame=torch.tensor([anchor.t for anchor in anchors]),
            point=torch.tensor([n for n, segment in enumerate(segments) for _ in segment.anchors]),
        )
        tracker = OnlineTracker(self._net, self._image_size)
        return Stretch(tracker, keyframes, frames_spanned(segments), backward=backward)

    def _steps(self, session: Session, segments: list[Segment], *, backward: bool) -> Iterator[int]:
        """The work of a session's job; yields the number of each frame that is done."""
        job = session.job
        if not job.future.set_running_or_notify_cancel():
            return
        while segments and not job.stopped:
            with naming(session.clip.path, session.clip.name):
                stretch = self._stretch(segments, backward=backward)
                job.expect(sum(map(len, stretch.passes)))
                yield from track_segments(session, segments, stretch)
            was_shortened = session.clip.num_frames < stretch.frames.stop
            segments = session.open_segments(backward=backward) if was_shortened else []


def frames_spanned(segments: list[Segment]) -> range:
    return range(min(one.frames.start for one in segments), max(one.frames.stop for one in segments))


def track_segments(session: Session, segments: list[Segment], stretch: Stretch) -> Iterator[int]:
    """Track, and write each frame into the points at once; in the end, replace those by the fused tracks."""
    written = np.zeros((len(stretch.frames), len(segments)), bool)
    steps_left = sum(map(len, stretch.passes))
    for span, t, frame in frames_of(session, stretch.passes):
        chosen = [n for n, segment in enumerate(segments) if is_reached(segment, t, backward=span.step < 0)]
        entries = entries_of(stretch.step(t, frame))[chosen]
        with session.lock:
            for n, entry in zip(chosen, entries, strict=True):
                entry["stale"] = len(segments[n].anchors) > 1 and not is_anchored(segments[n], t)
                session.points[segments[n].key].track[t] = entry
        written[t - stretch.frames.start, chosen] = True
        session.frames.put(t, frame)
        session.job.advance({"t": t, "ids": [segments[n].key for n in chosen], **track_json(entries)})
        steps_left -= 1
        yield t
        if session.job.stopped:
            break

    final = entries_of(stretch.tracks())
    with session.lock:
        for n, segment in enumerate(segments):
            rows = np.flatnonzero(written[:, n])
            if len(rows) and not (steps_left and len(segment.anchors) > 1):  # else it stays stale
                session.points[segment.key].track[stretch.frames.start + rows] = final[rows, n]
        session.job.cuts |= set(stretch.cuts)
        if stretch.cuts or any(len(segment.anchors) > 1 for segment in segments):
            session.revision += 1  # pages have seen other tracks than these


def frames_of(session: Session, passes: list[range]) -> Iterator[tuple[range, int, UInt8[Tensor, "3 H W"]]]:
    """The numbered frames of each pass; only those of the first, if the video turns out to be shorter."""
    forward, *others = passes
    yield from ((forward, t, frame) for t, frame in session.decode(forward))
    for span in others if session.clip.num_frames >= forward.stop else ():
        yield from ((span, t, frame) for t, frame in decode_backward(session.clip, span))


def decode_backward(clip: SessionClip, span: range) -> Iterator[tuple[int, UInt8[Tensor, "3 H W"]]]:
    """Numbered frames from the last to the first, in batches: a whole video would not fit into memory."""
    size = clip.batch_size(BACKWARD_BATCH)
    for batch in (span[start : start + size] for start in range(0, len(span), size)):
        yield from zip(batch, read_frames(clip.path, batch), strict=True)


def is_reached(segment: Segment, t: int, *, backward: bool) -> bool:
    """Whether a pass in this direction has something to say about a frame of a segment."""
    if backward:
        return segment.frames.start <= t < segment.anchors[-1].t and not is_anchored(segment, t)
    return segment.anchors[0].t <= t < segment.frames.stop


def is_anchored(segment: Segment, t: int) -> bool:
    later = bisect(segment.anchors, t, key=attrgetter("t"))
    return segment.anchors[later - 1].t == t


def entries_of(tracks: Tracks) -> Shaped[np.ndarray, "*B"]:
    """Tracks as known entries of ``TRACK``."""
    entries = np.zeros(tracks.visible.shape, TRACK)
    entries["known"] = True
    for name in TRACK_FIELDS:
        entries[name] = getattr(tracks, name).numpy()
    return entries
