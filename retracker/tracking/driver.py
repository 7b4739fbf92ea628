"""The one loop over a video, for Python, the command, the browser app, napari and evaluation.

``Driver.track``, ``cover`` and ``check`` return their work as ``Steps``: a generator with one item for each
frame of each pass.
To show progress, count the items. To stop, let the driver's ``stop`` return True.
To track only some frames, as after a correction, give it an ``Excerpt``.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from itertools import chain, islice
from typing import NamedTuple

import torch
from jaxtyping import Bool, Int
from torch import Tensor

from retracker.media.sources import Frame, FrameSource
from retracker.media.sparse_tracks import without_points
from retracker.memory import check_room
from retracker.results import SparseResult, TrackResult
from retracker.tracking.ahead import ahead_of
from retracker.tracking.clips import KeyframeTracker, StageHook
from retracker.tracking.cover import Cover, CoverTracker
from retracker.tracking.journal import NO_FRAME, Journal, RecordedTracker
from retracker.tracking.jumps import JumpTracker
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.online import AnyFrame, OnlineTracker
from retracker.tracking.passes import Passes, from_regular_dino_reference, passes_of
from retracker.tracking.reading import Clip
from retracker.tracking.way_back import WayBack, keyframe_mask
from retracker.types import Queries, Tracks


class Activity(StrEnum):
    """What a pass through the frames does."""

    FORWARD = "tracking"
    BACKWARD = "tracking back"
    CHECKING = "checking"


class Step(NamedTuple):
    """A frame that is done."""

    activity: Activity
    span: range  # the frames of its pass, in their order; empty if the video's length is not known
    t: int
    frame: AnyFrame | None = None  # None in a check
    preview: Tracks | None = None  # (N), from each point's newest run; None in a check


@dataclass(frozen=True, kw_only=True)
class Steps[Result]:
    """Work that is done by iterating over it, once. Ask for its ``result`` then, also if it was stopped."""

    total: int | None  # None: the video's length is not known
    earlier: int  # of the total, which a journal has the answers to; they are not yielded
    steps: Generator[Step]
    result: Callable[[], Result]

    def __iter__(self) -> Iterator[Step]:
        return self.steps

    def finish(self, progress: Callable[[], object] | None = None) -> Result:
        """Take all steps, and call ``progress`` after each."""
        with closing(self.steps):  # an error in ``progress`` must end the threads that read ahead
            for _ in self.steps:
                if progress is not None:
                    progress()
        return self.result()


@dataclass(frozen=True)
class Driver:
    """Leads a tracker through the frames of a source. ``stop`` is asked before each frame.

    With a ``journal``, the tracker is a ``RecordedTracker`` that serves one piece of work, which goes on
    where an earlier process left it.
    """

    tracker: OnlineTracker
    source: FrameSource
    stop: Callable[[], object] | None = None
    journal: Journal | None = None

    def track(
        self,
        keyframes: Keyframes,
        passes: Passes | None = None,
        *,
        backward: bool,
        min_distance: float | int | None = None,
        names: Sequence[str] | None = None,
        rematch: bool = False,
        on_stages: StageHook | None = None,
    ) -> Steps[TrackResult]:
        """Track points through their keyframes; with ``backward``, also before their first ones.

        With the ``passes`` of ``plan_passes``, points are tracked in chunks, and spare threads work on the
        next frames; no other torch code should run between two steps then. ``min_distance``, ``names`` and
        ``on_stages`` are those of ``KeyframeTracker``. With ``rematch``, all points are given in frame 0,
        and are matched again after a jump, by ``JumpTracker``.
        Raises ValueError for a keyframe after the video's end.
        """
        ahead = passes is not None and self.source.repeatable
        if passes is None:
            every = self.tracker.dino_every
            passes = passes_of(
                keyframes, keyframes.num_points, self.source.declared(), backward=backward, dino_every=every
            )
        self._record("tracking")
        points: KeyframeTracker
        if rematch:
            points = JumpTracker(self.tracker, keyframes)
        else:
            points = KeyframeTracker(
                self.tracker,
                keyframes,
                backward=backward,
                min_distance=min_distance,
                names=names,
                on_stages=on_stages,
            )
        return self.lead(points, passes, ahead=ahead)

    def lead(self, points: KeyframeTracker, passes: Passes, *, ahead: bool) -> Steps[TrackResult]:
        """The work of ``track``, for points of this tracker; ``ahead``: frames may be read in advance."""
        declared = self.source.declared()
        if declared is not None and bool((points.keyframes.frame >= declared).any()):  # before any is tracked
            _check_end(points.keyframes, self.source.declared(exact=True) or declared)
        earlier = self._num_recorded
        clip = self._clip(self.journal, ahead=ahead)

        def result() -> TrackResult:
            given = points.keyframes
            return TrackResult(
                **vars(points.fused_tracks(clip.num_frames, clip.size, clip.cuts)),
                **clip.description(),
                queries=given.first_queries(),
                keyframes=given.table() if len(given.point) > given.num_points else None,
            )

        steps = self._saving(self._tracking(points, clip, passes.chunks, ahead=ahead), earlier)
        return Steps(total=passes.steps, earlier=earlier, steps=steps, result=result)

    def cover(self, cover: Cover) -> Steps[SparseResult]:
        """Keep the video covered with points, in one pass. Raises ValueError if their tracks cannot fit."""
        total = self.source.declared()
        check_room(cover.num_points, total)
        ahead = self.source.repeatable
        clip = self._clip(self.journal, ahead=ahead)
        points = CoverTracker(self.tracker, cover, clip.size, self.journal)
        earlier = points.num_frames
        steps = self._saving(self._covering(points, clip, cover.count, ahead=ahead), 0)

        def result() -> SparseResult:
            rows = points.columns()
            is_first = rows["point"].cummax(0).values.diff(prepend=torch.tensor([-1])) > 0  # ids only grow
            queries = torch.column_stack([rows["t"][is_first], rows["xy"][is_first]]).double()
            video = without_points(clip.num_frames, **clip.description())
            return SparseResult(**rows, queries=queries, video=video)

        return Steps(total=total, earlier=earlier, steps=steps, result=result)

    def check(
        self, tracks: Tracks, keyframes: Keyframes, *, both_ways: bool = True, at_once: int | None = None
    ) -> Steps[Bool[Tensor, "T N"] | None]:
        """Find the positions of tracks (T N) that lead back to their keyframes; None if that is stopped.

        ``both_ways`` and ``at_once`` are those of ``WayBack``.
        """
        clip = self._clip(None, ahead=False)
        given = keyframe_mask(keyframes.frame, keyframes.point, tracks)
        way_back = WayBack(tracks, given, clip.size, both_ways=both_ways, at_once=at_once)
        self._record("checking")
        earlier = self._num_recorded

        def read(span: range) -> Iterator[tuple[int, Frame]]:
            recorded = span[: self._num_recorded]
            return chain(_replayed(recorded), clip.read(span[len(recorded) :]))

        probed = (Step(Activity.CHECKING, span, t) for span, t in way_back.probe(self.tracker, read))
        steps = self._saving(probed, earlier)
        return Steps(total=way_back.steps, earlier=earlier, steps=steps, result=lambda: way_back.result)

    def _clip(self, journal: Journal | None, *, ahead: bool) -> Clip:
        in_thread = ahead and self.tracker.backend.frees_host
        return Clip(self.source, self.stop, self.tracker.config.cuts, journal, decodes_ahead=in_thread)

    def _tracking(
        self, points: KeyframeTracker, clip: Clip, chunks: list[range], *, ahead: bool
    ) -> Generator[Step]:
        """For each chunk of points, a pass forward, and one backward from their last keyframe."""
        one_pass = partial(self._pass, points, ahead=ahead)
        whole = range(self.source.declared() or 0)
        every = self.tracker.dino_every
        for chunk in chunks:
            forward_runs = points.runs_of(chunk, backward=False)
            backward_runs = points.runs_of(chunk, backward=True)
            back = points.backward_frames(backward_runs)
            self.source.keep(back.start + every if back else 0)
            recorded = range(len(clip.times))[: self._num_recorded]
            frames = clip.forward(len(recorded))
            yield from one_pass(Activity.FORWARD, whole, forward_runs, recorded, frames)
            if clip.stopped:
                break
            _check_end(points.keyframes, clip.num_frames)
            back = from_regular_dino_reference(back, clip.num_frames, every)
            recorded = back[: self._num_recorded]
            frames = clip.read(back[len(recorded) :])
            yield from one_pass(Activity.BACKWARD, back, backward_runs, recorded, frames)
            if clip.stopped:
                break
        self._end(clip)

    def _covering(self, points: CoverTracker, clip: Clip, num_points: int, *, ahead: bool) -> Generator[Step]:
        """One pass, from the frame that the points have reached."""
        whole = range(self.source.declared() or 0)
        read: dict[int, tuple[Frame, list[int]]] = {}  # with the cuts that were known then

        def frames() -> Generator[tuple[int, Frame]]:
            for t, frame in clip.forward(points.num_frames):
                read[t] = frame, [cut for cut in clip.cuts if cut <= t]
                yield t, frame

        encoded: Generator[tuple[int, AnyFrame]] = frames()
        if ahead:
            encoded = ahead_of(self.tracker, frames(), {points.num_frames}, num_points)
        with closing(encoded):
            for t, given in encoded:
                frame, cuts = read.pop(t)
                yield Step(Activity.FORWARD, whole, t, frame, points.step(frame, given, clip.times[t], cuts))
        self._end(clip)

    def _end(self, clip: Clip) -> None:
        if not clip.stopped:
            self.tracker.reset()  # its points need neither memory nor saving any more
        if self.journal is not None and (clip.stopped or self.journal.exists):
            self.journal.save()  # a scheduler may not wait until long tracks are fused

    def _pass(
        self,
        points: KeyframeTracker,
        activity: Activity,
        span: range,
        runs: Int[Tensor, " n"],
        recorded: range,
        frames: Iterable[tuple[int, Frame]],
        *,
        ahead: bool,
    ) -> Iterator[Step]:
        """Track some runs through the ``recorded`` frames, which the journal answers, and then the others."""
        points.begin(runs)
        encoded: Generator[tuple[int, AnyFrame]] = (pair for pair in frames)
        if ahead:
            births = set(points.runs.frame[runs].tolist())
            if any(t in recorded for t in births):
                births.add(recorded[-1] + recorded.step)
            encoded = ahead_of(self.tracker, frames, births, points.num_columns(runs))
        with closing(encoded):
            for t, frame in chain(_replayed(recorded), encoded):
                points.step(t, frame)
                yield Step(activity, span, t, frame, points.preview(t))

    def _record(self, name: str) -> None:
        """Let the journal keep the tracker's answers, and give those that it has already."""
        if self.journal is not None:
            assert isinstance(self.tracker, RecordedTracker)
            self.tracker.record(self.journal, name)

    @property
    def _num_recorded(self) -> int:
        """How many of the next steps need no frame."""
        return self.tracker.num_recorded if isinstance(self.tracker, RecordedTracker) else 0

    def _saving(self, steps: Generator[Step], earlier: int) -> Generator[Step]:
        """The steps after the earlier ones; the journal is saved between them."""
        with closing(steps):
            for step in islice(steps, earlier, None):
                yield step
                if self.journal is not None:
                    self.journal.save_if_due()


def _replayed(recorded: range) -> Iterator[tuple[int, Frame]]:
    return ((t, NO_FRAME) for t in recorded)


def _check_end(queries: Queries, num_frames: int) -> None:
    late = (queries.frame >= num_frames).nonzero()[:, 0].tolist()
    if late:
        raise ValueError(
            f"query {late[0]} is in frame {queries.frame[late[0]]}, after the end: "
            f"the video has {num_frames} frames (0 to {num_frames - 1})"
        )
