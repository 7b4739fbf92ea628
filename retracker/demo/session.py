"""Sessions of the demo: one video each, with its frame cache, points and undo history."""

import shutil
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from fractions import Fraction
from http import HTTPStatus
from itertools import count, islice, zip_longest
from pathlib import Path
from secrets import token_urlsafe
from threading import Lock, RLock
from typing import Any, NamedTuple
from unicodedata import normalize

import cv2
import numpy as np
from jaxtyping import Shaped, UInt8
from torch import Tensor

from retracker.demo.detector import Detection, Exchange
from retracker.demo.job import Job
from retracker.demo.measuring import Measuring
from retracker.demo.point_names import individuals_and_parts, meaning_of, numbered_within_frames
from retracker.demo.points import (
    TRACK,
    Anchor,
    Kind,
    Point,
    Segment,
    UserError,
    naming,
    point_names,
)
from retracker.detection.detector import Detector
from retracker.media.resizing import finest_size, format_size
from retracker.media.timing import lacks_capture_rate
from retracker.media.units import Scale
from retracker.media.video import iterate_timed, probe, read_frames, scan_packets
from retracker.tracking.queries import grid_points

MAX_SESSIONS = 200
MAX_CACHES = 8  # of frames: those of the videos that were used last
MAX_UNDO = 100
MAX_POSITIONS = 12_000_000  # points times frames, of 15 bytes each
MAX_PIXELS = 8192 * 4608
MAX_GRID = 40  # points a side
GOLDEN_ANGLE = 137.508  # degrees: hues that follow one another at this angle stay far apart
GRID_HUES = 300.0  # degrees: a grid's hues go with the position, and stop before they wrap around
JPEG_PX = 1280  # longer side of the frames that the page shows; positions stay in px of the video
CACHE_BYTES = 48 * 2**20  # of JPEG
BATCH_BYTES = 64 * 2**20  # of raw frames that are decoded at once


class Ruler(NamedTuple):
    """A known length in the picture, and its ends (px)."""

    start: Sequence[float]
    end: Sequence[float]
    length: float
    unit: str


@dataclass(frozen=True, kw_only=True)
class SessionClip:
    """A session's video file and its metadata."""

    path: Path
    name: str
    size: tuple[int, int]  # height and width, px
    fps: float  # of playback
    num_frames: int
    times: tuple[float, ...] | None  # s, as the packets declare them
    pixel_aspect: Fraction  # a pixel's width by its height
    slowdown: float = 1.0  # seconds of playback for a real second, as the file notes
    lacks_rate: bool = False  # it is slow motion, and does not note how slow
    num_bytes: int = 0

    def batch_size(self, most: int) -> int:
        """How many frames to decode at once."""
        return min(most, max(1, BATCH_BYTES // (3 * self.size[0] * self.size[1])))

    def check_frame(self, t: int, status: int = HTTPStatus.BAD_REQUEST) -> None:
        if not 0 <= t < self.num_frames:
            last = self.num_frames - 1
            raise UserError(f"there is no frame {t}: the video's frames are 0 to {last}", status)

    def anchor(self, t: int, x: float, y: float) -> Anchor:
        """Raises UserError if it lies outside the video."""
        self.check_frame(t)
        if not (0 <= x <= self.size[1] and 0 <= y <= self.size[0]):  # also for NaN
            raise UserError(f"the point ({x:g}, {y:g}) lies outside the frame of {format_size(self.size)}")
        return Anchor(t, float(x), float(y))

    def ruler(self, start: Sequence[float], end: Sequence[float], length: float, unit: str) -> Ruler:
        """Raises UserError if it lies outside the frame, or gives no scale."""
        ruler = Ruler(self.anchor(0, *start)[1:], self.anchor(0, *end)[1:], float(length), str(unit))
        try:
            self.scale(ruler)
        except ValueError as error:
            raise UserError(str(error)) from error
        return ruler

    def scale(self, ruler: Ruler | None) -> Scale:
        """The scale of a ruler, or px without one."""
        if ruler is None:
            return Scale(unit_per_px=1.0, unit="px", pixel_aspect=float(self.pixel_aspect))
        return Scale.between(*ruler, float(self.pixel_aspect))


def open_clip(path: Path, name: str) -> SessionClip:
    """Probe a video; raises UserError if it is unreadable or too large."""
    with naming(path, name):
        info, (num_frames, times) = probe(path), scan_packets(path)
    size = (info.height, info.width)
    if info.height * info.width > MAX_PIXELS:
        raise UserError(f"{name}: frames of {format_size(size)} are larger than this page can show")
    return SessionClip(
        path=path,
        name=name,
        size=size,
        fps=info.fps,
        num_frames=max(1, num_frames),
        times=tuple(times) if times and len(times) == num_frames else None,
        pixel_aspect=info.pixel_aspect,
        num_bytes=path.stat().st_size,
        slowdown=info.slowdown,
        lacks_rate=info.slowdown == 1 and lacks_capture_rate(path, info.fps),
    )


@dataclass(frozen=True, kw_only=True)
class Work:
    """The state that undo and redo restore."""

    points: dict[int, Point]
    span: range  # the frames to track and to save
    ruler: Ruler | None = None
    measuring: Measuring = Measuring()
    detection: Detection | None = None  # of the detector that was applied last
    exchanges: tuple[Exchange, ...] = ()  # of its animals, in the order in which they were made

    def changed(self, **changes: Any) -> "Work":
        """A copy with other fields; an angle goes with any of its points."""
        work = replace(self, **changes)
        return replace(work, measuring=work.measuring.among(work.points))


class Session:
    """The work on one clip. Edit it with ``lock`` held; edits raise UserError while points are tracked."""

    def __init__(self, clip: SessionClip, folder: Path) -> None:
        self.clip, self.folder, self.job = clip, folder, Job(0)
        self.job.future.set_result(None)
        self.frames, self.lock = FrameCache(), RLock()
        self.work = Work(points={}, span=range(clip.num_frames))
        self.revision = 0  # counts edits, and starts and ends of tracking, so that other tabs notice them
        self._changed_in: dict[int, int] = {}  # the revision of each point's last change
        self.settings: dict[str, Any] = {}  # of the page, as a project stores them
        self.times: dict[int, float] = {}  # s, of the frames that were decoded
        self.history: dict[str, list[Work]] = {"undo": [], "redo": []}
        self.was_tracked = False
        self.suggested: frozenset[int] = frozenset()  # frames to label
        # As they were saved last: the video's hash, and the compressed tracks by their revision.
        self.digest = ""
        self.packed_tracks: dict[int, bytes] = {}
        self._is_restored = False
        self._next_key = 1

    @property
    def points(self) -> dict[int, Point]:
        return self.work.points

    @property
    def edited(self) -> bool:
        """Whether closing it would lose work."""
        return self.was_tracked or bool(self.points) or any(self.history.values())

    @property
    def is_used(self) -> bool:
        """Whether a project has anything to store of it, if only that its points were removed."""
        return self.edited or self._is_restored or bool(self.suggested)

    @property
    def is_detected(self) -> bool:
        return any(point.has_track for point in self.detected_points())

    def new_key_and_hue(self) -> tuple[int, float]:
        key = self._next_key
        self._next_key += 1
        return key, _hue_of(key)

    def changed_since(self, revision: int) -> list[Point]:
        return [
            point for key, point in self.points.items() if self._changed_in.get(key, self.revision) > revision
        ]

    def touch(self, keys: Iterable[int]) -> None:
        """Begin a revision in which these points have changed."""
        self.revision += 1
        self._changed_in |= dict.fromkeys(keys, self.revision)

    def restore(self, work: Work, settings: dict[str, Any]) -> None:
        """Load a project's state. Raises UserError if there are points already."""
        with self.lock:
            if self.edited:
                raise UserError("there are points already: open the project by itself", HTTPStatus.CONFLICT)
            self.settings = settings
            self._is_restored = True
            if work.points:  # tracking may have found the video shorter than it declares
                self.clip = replace(self.clip, num_frames=len(next(iter(work.points.values())).track))
            self._change_to(work)
            self._next_key = max(work.points, default=0) + 1

    def add(self, t: int, positions: Iterable[Sequence[float]], hues: Sequence[float] = ()) -> None:
        """Add points (px) in frame ``t``."""
        self.add_queries([self.clip.anchor(t, *xy) for xy in positions], hues=hues)

    def add_grid(self, t: int, side: int) -> None:
        """Add ``side`` x ``side`` points in frame ``t``, coloured by position."""
        if not 1 <= side <= MAX_GRID:
            raise UserError(f"a grid has 1 to {MAX_GRID} points a side, not {side}")
        height, width = self.clip.size
        positions = grid_points(height, width, side).tolist()
        self.add(t, positions, [GRID_HUES * (0.75 * y / height + 0.25 * x / width) for x, y in positions])

    def add_queries(
        self,
        queries: list[Anchor],
        names: Sequence[str] = (),
        hues: Sequence[float] = (),
        individuals: Sequence[str] | None = None,
        parts: Sequence[str] | None = None,
    ) -> None:
        """Add points, by default of distant hues; a repeated name corrects the point of that name."""
        names = numbered_within_frames([*names, *[""] * len(queries)][: len(queries)], queries)
        roles = individuals_and_parts(names, individuals, parts)
        num_frames, points, key = self.clip.num_frames, dict(self.points), self._next_key
        keys = self._keys_by_name()
        self.check_room(names)
        for anchor, name, hue, (individual, part) in zip_longest(queries, names, hues, roles):
            spelling = normalize("NFC", name)
            if name and spelling in keys:
                points[keys[spelling]] = points[keys[spelling]].corrected(anchor)
            else:
                hue = _hue_of(key) if hue is None else hue
                points[key] = replace(
                    Point.create(key, hue, anchor, num_frames), name=name, individual=individual, part=part
                )
                keys[spelling], key = key, key + 1
        self.edit(points=points)
        self._next_key = key

    def add_tracks(
        self,
        tracks: Sequence[tuple[str, tuple[Anchor, ...], Shaped[np.ndarray, " T"]]],
        kind: Kind = Kind.TRACKED,
        individuals: Sequence[str] | None = None,
        parts: Sequence[str] | None = None,
        **changes: Any,
    ) -> list[int]:
        """Add points with names, anchors and tracks, in place of their namesakes. Returns their keys."""
        points, keys = dict(self.points), count(self._next_key)
        added = []
        named = self._keys_by_name()
        roles = individuals_and_parts([name for name, _, _ in tracks], individuals, parts)
        for (name, anchors, track), (individual, part) in zip(tracks, roles, strict=True):
            for t, x, y in anchors:
                if not track["known"][t]:  # tracking was stopped before it
                    track[t] = (x, y), True, 1.0, True, False
            key = named.get(normalize("NFC", name)) or next(keys)
            points[key] = Point(
                key,
                _hue_of(key),
                anchors,
                track,
                name,
                origin=object(),
                kind=kind,
                individual=individual,
                part=part,
            )
            if key in self.points:
                points[key] = points[key].with_answers_of(self.points[key])
            added.append(key)
        self.edit(points=points, **changes)
        self._next_key = next(keys)
        return added

    def add_detector(self, detector: Detector, *, look_alike: bool = False) -> None:
        """Add its points, which are yet to be detected. The labels of their namesakes become keyframes."""
        names = point_names(detector.names)
        labels = {normalize("NFC", point.name): point.labels for point in self.points.values()}
        self.check_room(names)
        tracks = [
            (name, tuple(labels.get(normalize("NFC", name), ())), np.zeros(self.clip.num_frames, TRACK))
            for name in names
        ]
        earlier = self.work.detection
        sorts_labels = look_alike and (earlier.sorts_labels if earlier else not self.is_detected)
        individuals, parts = zip(*detector.points, strict=True)
        keys = self.add_tracks(tracks, Kind.DETECTED, individuals, parts)
        detection = Detection(detector, keys, self.clip.path, sorts_labels=sorts_labels)
        # Another detector may not mix the animals up in the same places.
        repeats = earlier is not None and detection.repeats(earlier, self.work.span)
        self.work = replace(self.work, detection=detection, exchanges=self.work.exchanges if repeats else ())

    def amend(self, changed: Iterable[Point]) -> None:
        """Change points within the last edit: undoing that brings the former ones back."""
        points = {point.key: replace(point, origin=object()) for point in changed}
        self._change_to(replace(self.work, points=self.points | points))

    def check_room(self, names: Sequence[str]) -> None:
        """Raises UserError if points of these names are too many; a namesake needs no room of its own."""
        spellings = {normalize("NFC", name) for name in names if name}
        num_new = names.count("") + len(spellings - self._keys_by_name().keys())
        if len(self.points) + num_new > (most := MAX_POSITIONS // self.clip.num_frames):
            raise UserError(f"in a video of {self.clip.num_frames} frames there can be {most} points")

    def correct(self, key: int, t: int, xy: Sequence[float]) -> None:
        """Set a point's position in frame ``t``; it will be tracked again between its nearest anchors."""
        self.edit(points=self.points | {key: self.point(key).corrected(self.clip.anchor(t, *xy))})

    def toggle_hidden(self, key: int, t: int) -> None:
        """Say that a point cannot be seen in frame ``t``, or take that back."""
        self.clip.check_frame(t)
        point = self.point(key)
        changed = point.without_label(t) if t in point.occluded else point.hidden_in(t)
        if changed.kind is not point.kind:
            raise UserError(
                "this is the point's only keyframe: place it in another frame first", HTTPStatus.CONFLICT
            )
        self.edit(points=self.points | {key: changed})

    def fix(self, t: int, xy: Sequence[float], key: int | None) -> None:
        """Hold a point still at a position, or add a fixed one."""
        anchor, new_key = self.clip.anchor(t, *xy), self._next_key
        self.check_room([""] if key is None else [])
        num_frames = self.clip.num_frames
        point = (
            Point.create(new_key, _hue_of(new_key), anchor, num_frames) if key is None else self.point(key)
        )
        self.edit(points=self.points | {point.key: point.restarted(Kind.FIXED, [anchor])})
        self._next_key += key is None

    def release(self, key: int) -> None:
        """Let a fixed point be tracked from where it was placed."""
        if (point := self.point(key)).kind is not Kind.FIXED:
            raise UserError(f"point {key} is not fixed", HTTPStatus.CONFLICT)
        self.edit(points=self.points | {key: point.restarted(Kind.TRACKED, point.anchors)})

    def confirm(self, t: int) -> None:
        """Make a keyframe of each named point that is visible in frame ``t``."""
        self.clip.check_frame(t)
        confirmed = {}
        for point in self.points.values():
            entry, is_wrong = point.track[t], any(first <= t <= last for first, last in point.wrong)
            is_seen = entry["known"] and entry["visible"] and not is_wrong and t not in point.occluded
            is_new = all(anchor.t != t for anchor in point.labels)
            if is_seen and point.name and point.kind is not Kind.FIXED and is_new:
                xy = entry["tracks"].clip(0, self.clip.size[::-1]).tolist()
                confirmed[point.key] = point.corrected(self.clip.anchor(t, *xy))
        if not confirmed:
            raise UserError(f"frame {t} has no visible named point to confirm", HTTPStatus.CONFLICT)
        self.edit(points=self.points | confirmed)

    def rename(self, key: int, name: str) -> None:
        """Give a point a name that no other has; an empty one removes it."""
        if self._keys_by_name().get(normalize("NFC", name), key) != key:
            raise UserError(f"there is already a point {name}", HTTPStatus.CONFLICT)
        point = self.point(key)
        individual, part = meaning_of(name, self.points.values())
        self.edit(points=self.points | {key: replace(point, name=name, individual=individual, part=part)})

    def mark_wrong(self, key: int, stretches: Iterable[Any]) -> None:
        """Set the stretches of a point, each a first and a last frame, that count as not tracked."""
        self.edit(points=self.points | {key: self.point(key).with_wrong(stretches)})

    def remove(self, key: int) -> None:
        removed = self.point(key)
        self.edit(points={point.key: point for point in self.points.values() if point is not removed})

    def set_span(self, first: int, last: int) -> None:
        """Choose the frames to track and to save; tracks in other frames are kept."""
        end = self.clip.num_frames - 1
        if not 0 <= first <= last <= end:
            raise UserError(f"expected a first and a last frame of 0 to {end}, got {first} to {last}")
        self.edit(span=range(first, last + 1))

    def edit(self, **changes: Any) -> None:
        """Change fields of the work, as one step that can be undone."""
        self.check_idle()
        self.history = {"undo": [*self.history["undo"], self.work][-MAX_UNDO:], "redo": []}
        self._change_to(self.work.changed(**changes))

    def revert(self, direction: str) -> None:
        """Take one step of "undo" or "redo"; points that it does not touch keep their tracks."""
        self.check_idle()
        if not self.history[direction]:
            raise UserError(f"there is nothing to {direction}", HTTPStatus.CONFLICT)
        work = self.history[direction].pop()
        self.history["redo" if direction == "undo" else "undo"].append(self.work)
        points = {key: point.with_track_of(self.points.get(key)) for key, point in work.points.items()}
        self._change_to(replace(work, points=points))

    def open_segments(self, *, backward: bool) -> list[Segment]:
        """All that is left to be tracked; with ``backward``, also before each point's first anchor."""
        points, span = self.points.values(), self.work.span
        return [segment for point in points for segment in point.open_segments(span, backward=backward)]

    def detected_points(self) -> list[Point]:
        return [point for point in self.points.values() if point.kind is Kind.DETECTED]

    def shorten(self, num_frames: int) -> None:
        """Truncate to the frames that can be decoded: some videos have packets without a frame."""

        def cut(work: Work) -> Work:
            points = {
                key: replace(
                    point,
                    anchors=anchors,
                    track=point.track[:num_frames],
                    before=None,
                    occluded={t: estimate for t, estimate in point.occluded.items() if t < num_frames},
                ).with_wrong(
                    (first, min(last, num_frames - 1)) for first, last in point.wrong if first < num_frames
                )
                for key, point in work.points.items()
                if (anchors := tuple(anchor for anchor in point.anchors if anchor.t < num_frames))
                or point.kind is Kind.DETECTED
            }
            span = range(work.span.start, min(work.span.stop, num_frames))
            return work.changed(points=points, span=span or range(num_frames))

        with self.lock:
            self.clip = replace(self.clip, num_frames=num_frames)
            self.suggested = frozenset(t for t in self.suggested if t < num_frames)
            self.rewrite(cut)

    def rewrite(self, change: Callable[[Work], Work]) -> None:
        """Change the work and all its history."""
        with self.lock:
            self.history = {direction: list(map(change, steps)) for direction, steps in self.history.items()}
            self._change_to(change(self.work))

    def decode(self, span: range) -> Iterator[tuple[int, UInt8[Tensor, "3 H W"]]]:
        """Yield the numbered frames of a span, and record their times. Shortens a clip that ends before."""
        for t, (time, frame) in enumerate(islice(iterate_timed(self.clip.path), span.stop)):
            self.times[t] = time
            if t in span:
                yield t, frame
        if len(self.times) < span.stop:
            self.shorten(len(self.times))

    def _change_to(self, work: Work) -> None:
        self.touch([key for key, point in work.points.items() if self.points.get(key) is not point])
        self.work = work

    def _keys_by_name(self) -> dict[str, int]:
        return {normalize("NFC", point.name): key for key, point in self.points.items() if point.name}

    def point(self, key: int) -> Point:
        if key not in self.points:
            raise UserError(f"there is no point {key}", HTTPStatus.NOT_FOUND)
        return self.points[key]

    def check_idle(self) -> None:
        if self.job.active:
            raise UserError("points cannot be changed while tracking: cancel first", HTTPStatus.CONFLICT)


def _hue_of(key: int) -> float:
    return (190 + GOLDEN_ANGLE * key) % 360


class Sessions:
    """The sessions of a server. When it is full, the least recently used is closed, unedited ones first."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._lock = folder, Lock()
        self._sessions: OrderedDict[str, Session] = OrderedDict()  # the one that was used last comes last
        self.by_key: dict[str, Session] = {}  # in the order of opening; it is replaced, and never changed

    def __contains__(self, key: object) -> bool:
        return key in self._sessions

    def __getitem__(self, key: str) -> Session:
        """Raises UserError if there is no such session (any more)."""
        with self._lock:
            if key not in self._sessions:
                raise UserError("this video is no longer here: load it again", HTTPStatus.NOT_FOUND)
            self._sessions.move_to_end(key)
            for unused in islice(reversed(self._sessions.values()), MAX_CACHES, None):
                unused.frames = FrameCache()
            return self._sessions[key]

    @contextmanager
    def new_folder(self) -> Iterator[Path]:
        """An empty folder for a session, deleted if the body raises."""
        folder = self._folder / token_urlsafe(12)
        folder.mkdir(parents=True)
        try:
            yield folder
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise

    def add(self, clip: SessionClip, folder: Path) -> str:
        """Open a session; returns its key."""
        return self.insert(Session(clip, folder))

    def insert(self, session: Session) -> str:
        key = token_urlsafe(24)
        with self._lock:
            by_priority = sorted(self._sessions, key=lambda other: self._sessions[other].edited)
            self._sessions[key] = session
            self.by_key = self.by_key | {key: session}
        if len(by_priority) >= MAX_SESSIONS:
            self.close(by_priority[0])
        return key

    def close(self, key: str) -> None:
        """Cancel a session's job and delete its files, if there is such a session."""
        with self._lock:
            session = self._sessions.pop(key, None)
            self.by_key = {other: one for other, one in self.by_key.items() if other != key}
        if session is not None:
            session.job.cancel()
            shutil.rmtree(session.folder, ignore_errors=True)

    def check_room(self, count: int) -> None:
        """Raises UserError if so many more videos would close one with points."""
        if count > 1 and count + sum(one.edited for one in self.by_key.values()) > MAX_SESSIONS:
            raise UserError(f"at most {MAX_SESSIONS} videos can be open", HTTPStatus.CONFLICT)

    @property
    def videos(self) -> list[Path]:
        with self._lock:
            return [session.clip.path for session in self._sessions.values()]

    @property
    def full(self) -> bool:
        """Whether opening another session closes one that was edited."""
        with self._lock:
            return len(self._sessions) >= MAX_SESSIONS and all(one.edited for one in self._sessions.values())


class FrameCache:
    """An LRU cache of a video's frames as JPEG; neighbouring frames are decoded together."""

    BATCH = 16  # frames, at most

    def __init__(self) -> None:
        self._lock = RLock()
        self._jpegs: OrderedDict[int, bytes] = OrderedDict()

    def jpeg(self, clip: SessionClip, t: int) -> bytes:
        """Frame ``t``; raises UserError if there is none, or it cannot be read."""
        clip.check_frame(t, HTTPStatus.NOT_FOUND)
        with self._lock, naming(clip.path, clip.name):  # a request for a neighbour waits, and finds it here
            if t not in self._jpegs:
                size = clip.batch_size(self.BATCH)
                batch = range(clip.num_frames)[t - t % size :][:size]
                try:
                    frames = read_frames(clip.path, batch)
                except ValueError:  # the video ends earlier than it declares
                    batch, frames = range(t, t + 1), read_frames(clip.path, [t])
                for number, frame in zip(batch, frames, strict=True):
                    self.put(number, frame)
            self._jpegs.move_to_end(t)
            return self._jpegs[t]

    def put(self, t: int, frame: UInt8[Tensor, "3 H W"]) -> None:
        with self._lock:
            if t in self._jpegs:
                return
            self._jpegs[t] = jpeg_of(frame, JPEG_PX)
            while len(self._jpegs) > self.BATCH and sum(map(len, self._jpegs.values())) > CACHE_BYTES:
                self._jpegs.popitem(last=False)


def jpeg_of(frame: UInt8[Tensor, "3 H W"], longer_side: int | None = None) -> bytes:
    pixels = np.ascontiguousarray(frame.flip(0).permute(1, 2, 0).numpy())  # H W 3, BGR
    height, width = finest_size((pixels.shape[0], pixels.shape[1]), longer_side)
    pixels = cv2.resize(pixels, (width, height), interpolation=cv2.INTER_AREA)
    return cv2.imencode(".jpg", pixels, [cv2.IMWRITE_JPEG_QUALITY, 90])[1].tobytes()
