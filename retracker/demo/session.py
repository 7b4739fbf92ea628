"""Sessions of the demo: one video each, with its frame cache, points and undo history."""

import shutil
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from secrets import token_urlsafe
from threading import Lock, RLock
from time import monotonic
from typing import Any, NamedTuple

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.demo.points import (
    ABSENT,
    BUSY,
    GOLDEN_DEGREES,
    GRID_HUES,
    Point,
    Segment,
    UserError,
    checked_anchor,
    naming,
)
from retracker.inference.frames import format_size
from retracker.inference.matching import grid_points
from retracker.inference.motion import Scale
from retracker.media.video import iterate_timed, probe, read_frames, scan_packets

MAX_SESSIONS = 8
MAX_UNDONE = 100
MAX_POSITIONS = 5_000_000  # points times frames, of about 14 bytes
MAX_PIXELS = 8192 * 4608
LARGEST_GRID = 40  # points a side
LONGEST_PX = 1280  # of a picture; positions stay in px of the video
KEPT_BYTES = 48 * 2**20  # of JPEG
RUN_BYTES, LONGEST_RUN = 64 * 2**20, 16  # of raw frames decoded in one go
FORGOTTEN_S = 5.0  # a page asks more often, and one in a hidden tab once a second

Points = dict[int, Point]


@dataclass(frozen=True, kw_only=True)
class UploadedVideo:
    """A session's video file and its metadata."""

    path: Path
    name: str
    size: tuple[int, int]  # height and width, px
    fps: float
    num_frames: int
    times: tuple[float, ...] | None = None  # s, when frames are shown, as the file declares them
    pixel_aspect: float = 1.0  # a pixel's width by its height


def open_clip(path: Path, name: str) -> UploadedVideo:
    """Probe a video; raises UserError if it is unreadable or too large."""
    with naming(path, name):
        info = probe(path)
        num_frames, times = scan_packets(path)
    size = (info.height, info.width)
    if info.height * info.width > MAX_PIXELS:
        raise UserError(f"{name}: frames of {format_size(size)} are larger than this page can show")
    return UploadedVideo(
        path=path,
        name=name,
        size=size,
        fps=info.fps,
        num_frames=max(1, num_frames),
        times=tuple(times) if times and len(times) == num_frames else None,
        pixel_aspect=float(info.pixel_aspect),
    )


class Job:
    """One run over the frames: the thread that tracks appends to it, and requests read it."""

    def __init__(self, total: int) -> None:
        self._total = total
        self._done: list[tuple[float, dict[str, Any]]] = []  # s, and a frame for the page
        self._asked = monotonic()
        self.stopped = False
        self.cuts: frozenset[int] = frozenset()  # the first frames behind hard cuts
        self.future: Future[None] = Future()  # its own ending, set by the worker

    @property
    def active(self) -> bool:
        return not self.future.done()

    @property
    def watched(self) -> bool:
        """Whether a page has polled it recently."""
        return monotonic() - self._asked < FORGOTTEN_S

    def cancel(self) -> None:
        """End before the next frame, or before the first; what is found stays."""
        self.stopped = True
        self.future.cancel()

    def advance(self, found: dict[str, Any]) -> None:
        """One more frame is done."""
        self._done.append((monotonic(), found))

    def found_since(self, start: int, most: int) -> list[dict[str, Any]]:
        """The results from the ``start``-th finished frame on; counts as a poll."""
        self._asked = monotonic()
        return [found for _, found in self._done[start : start + most]]

    def pace(self) -> dict[str, float | int | None]:
        """Progress, recent frame rate and time left; the last two are None at first."""
        done, rate = len(self._done), None
        if done > 1:
            first = max(0, done - 20)
            rate = (done - 1 - first) / max(self._done[done - 1][0] - self._done[first][0], 1e-6)
        left = None if rate is None else (self._total - done) / rate
        return {"done": done, "total": self._total, "per_second": rate, "seconds_left": left}


class Ruler(NamedTuple):
    """A length that is known in the picture: its ends (px), and how long it is."""

    start: tuple[float, float]
    end: tuple[float, float]
    length: float
    unit: str


@dataclass(frozen=True, kw_only=True)
class Work:
    """The state that undo and redo restore."""

    points: Points
    span: range  # the frames to track and to save
    ruler: Ruler | None = None


class Session:
    """The work on one clip. Methods that change it raise UserError while points are being tracked."""

    def __init__(self, clip: UploadedVideo, folder: Path) -> None:
        self.clip, self.folder, self.job = clip, folder, Job(0)
        self.job.future.set_result(None)
        self.frames = FrameStore(clip.path, clip.size)
        self.lock = RLock()  # held for each look at, and change of, the points
        self.work = Work(points={}, span=range(clip.num_frames))
        self.revision = 0  # grows with each change and each start of tracking, for pages that show the same
        self.settings: dict[str, Any] = {}  # of the page, as a project remembers them
        self.times: dict[int, float] = {}  # s, when frames are shown, of those that were decoded
        self._next_key = 1
        self._undo: list[Work] = []
        self._redo: list[Work] = []

    @property
    def points(self) -> Points:
        return self.work.points

    def restore(self, work: Work, settings: dict[str, Any]) -> None:
        """Load a project's state. Raises UserError if there are points already."""
        self.scale_of(work.ruler)
        with self.lock:
            if self.points or any(self.history.values()):
                raise UserError("there are points already: open the project for itself", BUSY)
            self.work, self.settings, self.revision = work, settings, self.revision + 1
            self._next_key = max(work.points, default=0) + 1

    def add(self, t: int, places: Sequence[list[float]], hues: Sequence[float] | None = None) -> None:
        """Add points (px) in frame ``t``; by default, consecutive ones get distant hues."""
        self.add_queries([(t, x, y) for x, y in places], hues=hues)

    def add_queries(
        self,
        queries: Iterable[tuple[int, float, float]],
        names: Sequence[str] | None = None,
        hues: Sequence[float] | None = None,
    ) -> None:
        """Add points (t, x, y); a repeated name corrects the point of that name."""
        num_frames = self.clip.num_frames
        anchors = [checked_anchor(t, [x, y], self.clip.size, num_frames) for t, x, y in queries]
        with self._changing() as points:
            most, called = MAX_POSITIONS // num_frames, {p.name: key for key, p in points.items() if p.name}
            if len(points) + len(anchors) > most:
                raise UserError(f"in a video of {num_frames} frames there can be {most} points")
            for index, anchor in enumerate(anchors):
                name, key = "" if names is None else names[index], self._next_key
                if name in called:
                    points[called[name]] = points[called[name]].corrected(anchor)
                    continue
                hue = (190 + GOLDEN_DEGREES * key) % 360 if hues is None else hues[index]
                points[key] = replace(Point.create(key, hue, anchor, num_frames), name=name)
                called |= {name: key} if name else {}
                self._next_key += 1

    def add_grid(self, t: int, count: int) -> None:
        """Add ``count`` x ``count`` points in frame ``t``, coloured by position."""
        if not 1 <= count <= LARGEST_GRID:
            raise UserError(f"a grid has 1 to {LARGEST_GRID} points a side, not {count}")
        height, width = self.clip.size
        places = grid_points(height, width, count).tolist()
        self.add(t, places, [GRID_HUES * (0.75 * y / height + 0.25 * x / width) for x, y in places])

    def correct(self, key: int, t: int, xy: list[float]) -> None:
        """Set a point's position in frame ``t``; it will be tracked again up to its next anchor."""
        anchor = checked_anchor(t, xy, self.clip.size, self.clip.num_frames)
        with self._changing() as points:
            points[key] = self._point(key).corrected(anchor)

    def rename(self, key: int, name: str) -> None:
        """Give a point a name that no other has; an empty one takes it away."""
        with self._changing() as points:
            if name and any(point.name == name for point in points.values() if point.key != key):
                raise UserError(f"there is already a point {name}", BUSY)
            points[key] = replace(self._point(key), name=name)

    def remove(self, key: int) -> None:
        with self._changing() as points:
            del points[self._point(key).key]

    def clear(self) -> None:
        with self._changing() as points:
            points.clear()

    def set_span(self, first: int, last: int) -> None:
        """Choose the frames to track and to save; what is tracked of others is kept."""
        num_frames = self.clip.num_frames
        if not 0 <= first <= last < num_frames:
            raise UserError(
                f"expected a first and a last frame of 0 to {num_frames - 1}, got {first} to {last}"
            )
        with self._idle():
            self._commit(replace(self.work, span=range(first, last + 1)))

    def set_ruler(self, ruler: Ruler | None) -> None:
        """Measure by this length from now on, or in px."""
        with self._idle():
            self.scale_of(ruler)
            self._commit(replace(self.work, ruler=ruler))

    def scale_of(self, ruler: Ruler | None) -> Scale:
        """The scale of a ruler, or px without one. Raises UserError for an invalid ruler."""
        aspect = self.clip.pixel_aspect
        if ruler is None:
            return Scale(unit_per_px=1.0, unit="px", pixel_aspect=aspect)
        try:
            return Scale.between(*ruler, pixel_aspect=aspect)
        except ValueError as error:
            raise UserError(str(error)) from error

    def undo(self) -> None:
        """Undo the last edit; points that it did not touch keep their tracks."""
        self._exchange(self._undo, self._redo, "undo")

    def redo(self) -> None:
        """Redo the last undone edit."""
        self._exchange(self._redo, self._undo, "redo")

    @property
    def history(self) -> dict[str, bool]:
        """Whether there is something to undo, and to redo."""
        return {"undo": bool(self._undo), "redo": bool(self._redo)}

    def open_segments(self, *, backward: bool) -> list[Segment]:
        """All that is left to be tracked."""
        with self.lock:
            points, span = self.points.values(), self.work.span
            return [segment for point in points for segment in point.open_segments(span, backward=backward)]

    def shorten(self, num_frames: int) -> None:
        """Truncate to the frames that can be decoded: some videos have packets without a frame."""

        def cut(work: Work) -> Work:
            within = {key: point for key, point in work.points.items() if point.anchors[0].t < num_frames}
            points = {key: point.shortened(num_frames) for key, point in within.items()}
            span = range(work.span.start, min(work.span.stop, num_frames))
            return replace(work, points=points, span=span or range(num_frames))

        with self.lock:
            self.clip, self.revision = replace(self.clip, num_frames=num_frames), self.revision + 1
            self._undo, self._redo = list(map(cut, self._undo)), list(map(cut, self._redo))
            self.work = cut(self.work)

    def decode_times(self) -> None:
        """Decode the chosen frames for their timestamps; if that fails, those of the packets are used."""
        span = self.work.span
        if not self.times.keys() >= set(span):
            with suppress(ValueError, OSError):
                num_frames = sum(1 for _ in islice(self.timed_frames(), span.stop))
                if num_frames < span.stop:
                    self.shorten(num_frames)

    def timed_frames(self) -> Iterator[tuple[float, UInt8[Tensor, "3 H W"]]]:
        """Yield (timestamp in s, frame), and record the timestamps."""
        for t, (time, frame) in enumerate(iterate_timed(self.clip.path)):
            self.times[t] = time
            yield time, frame

    def _point(self, key: int) -> Point:
        if key not in self.points:
            raise UserError(f"there is no point {key}", ABSENT)
        return self.points[key]

    @contextmanager
    def _changing(self) -> Iterator[Points]:
        """Yield a copy of the points, and commit it unless the body raises."""
        with self._idle():
            points = dict(self.points)
            yield points
            self._commit(replace(self.work, points=points))

    def _commit(self, work: Work) -> None:
        """Make ``work`` the current state, as an undo step."""
        self._undo, self._redo = [*self._undo[1 - MAX_UNDONE :], self.work], []
        self.work, self.revision = work, self.revision + 1

    def _exchange(self, source: list[Work], target: list[Work], word: str) -> None:
        """Go to the last work of ``source`` and remember the present one in ``target``."""
        with self._idle():
            if not source:
                raise UserError(f"there is nothing to {word}", BUSY)
            now, other = self.points, source.pop()
            target.append(self.work)
            self.revision += 1
            points = {key: point.with_track_of(now.get(key)) for key, point in other.points.items()}
            self.work = replace(other, points=points)

    @contextmanager
    def _idle(self) -> Iterator[None]:
        """Hold the lock for an edit."""
        with self.lock:
            if self.job.active:
                raise UserError("points cannot be changed while they are being tracked: cancel first", BUSY)
            yield


class Sessions:
    """The sessions of a server. When it is full, the least recently used is closed, unedited ones first."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._lock = folder, Lock()
        self._sessions: OrderedDict[str, Session] = OrderedDict()

    def __contains__(self, key: object) -> bool:
        return key in self._sessions

    def __getitem__(self, key: str) -> Session:
        """Raises UserError if there is no such session (any more)."""
        with self._lock:
            if key not in self._sessions:
                raise UserError("this video is no longer here: load it again", ABSENT)
            self._sessions.move_to_end(key)
            return self._sessions[key]

    @contextmanager
    def new_folder(self) -> Iterator[Path]:
        """An empty folder of its own, gone again if the body raises."""
        folder = self._folder / token_urlsafe(12)
        folder.mkdir(parents=True)
        try:
            yield folder
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise

    def add(self, clip: UploadedVideo, folder: Path) -> str:
        """A session for a clip; returns its key."""
        key, session = token_urlsafe(24), Session(clip, folder)
        with self._lock:
            leaving = self._next_to_go() if len(self._sessions) >= MAX_SESSIONS else None
            self._sessions[key] = session
        if leaving is not None:
            self.close(leaving)
        return key

    @property
    def films(self) -> list[Path]:
        with self._lock:
            return [session.clip.path for session in self._sessions.values()]

    @property
    def full(self) -> bool:
        """Whether the next session closes one with changes."""
        with self._lock:
            full = len(self._sessions) >= MAX_SESSIONS
            return full and any(self._sessions[self._next_to_go()].history.values())

    def _next_to_go(self) -> str:
        unchanged = (key for key, one in self._sessions.items() if not any(one.history.values()))
        return next(unchanged, next(iter(self._sessions)))

    def close(self, key: str) -> None:
        """Stop a session's work and delete what it has on disk."""
        with self._lock:
            session = self._sessions.pop(key, None)
        if session is not None:
            session.job.cancel()
            shutil.rmtree(session.folder, ignore_errors=True)


class FrameStore:
    """An LRU cache of a video's frames as JPEG; neighbouring frames are decoded together."""

    def __init__(self, path: Path, size: tuple[int, int]) -> None:
        self._path, self._lock = path, Lock()
        self._kept: OrderedDict[int, bytes] = OrderedDict()
        self._run = int(np.clip(RUN_BYTES // (3 * size[0] * size[1]), 1, LONGEST_RUN))

    def jpeg(self, t: int, num_frames: int) -> bytes:
        """Frame ``t`` of so many; raises UserError if there is none, and what ``read_frames`` raises."""
        if not 0 <= t < num_frames:
            raise UserError(f"there is no frame {t}: the video's frames are 0 to {num_frames - 1}", ABSENT)
        with self._lock:  # a request for a neighbour, meanwhile, finds it here afterwards
            if t not in self._kept:
                start = t - t % self._run
                run = range(start, min(start + self._run, num_frames))
                try:
                    frames = read_frames(self._path, run)
                except ValueError:  # the video ends within the run, before it says so
                    run, frames = range(t, t + 1), read_frames(self._path, [t])
                for number, frame in zip(run, frames, strict=True):
                    self._keep(number, frame)
            self._kept.move_to_end(t)
            return self._kept[t]

    def offer(self, t: int, frame: UInt8[Tensor, "3 H W"]) -> None:
        """Keep a frame that was decoded anyway."""
        with self._lock:
            if t not in self._kept:
                self._keep(t, frame)

    def _keep(self, t: int, frame: UInt8[Tensor, "3 H W"]) -> None:
        pixels = np.ascontiguousarray(frame.flip(0).permute(1, 2, 0).numpy())  # H W 3, blue first
        scale = LONGEST_PX / max(pixels.shape[:2])
        if scale < 1:
            height, width = (max(1, round(scale * side)) for side in pixels.shape[:2])
            pixels = cv2.resize(pixels, (width, height), interpolation=cv2.INTER_AREA)
        self._kept[t] = cv2.imencode(".jpg", pixels, [cv2.IMWRITE_JPEG_QUALITY, 90])[1].tobytes()
        self._kept.move_to_end(t)
        while len(self._kept) > self._run and sum(map(len, self._kept.values())) > KEPT_BYTES:
            self._kept.popitem(last=False)
