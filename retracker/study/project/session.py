"""Sessions: one video each, with its frame cache, points and undo history."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import count, islice, pairwise, zip_longest
from pathlib import Path
from secrets import token_hex
from threading import RLock
from typing import Any, NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Shaped, UInt8
from torch import Tensor

from retracker.media.cropping import with_frame_size
from retracker.media.video import iterate_timed
from retracker.study.errors import Conflict, NotFound, UserError
from retracker.study.project.clips import FrameCache, ListedVideo, SessionClip, open_clip
from retracker.study.project.detector import Exchange
from retracker.study.project.imported import Imported
from retracker.study.project.job import Job
from retracker.study.project.measuring import Measuring
from retracker.study.project.point_names import individuals_and_parts, meaning_of, numbered_within_frames
from retracker.study.project.points import Anchor, Kind, Point, Segment, placed_entry
from retracker.study.project.records import Chosen, VideoRecord
from retracker.study.setup.links import SetupLink
from retracker.study.setup.placements import Placement
from retracker.study.setup.setups import NO_SETUP, OF_ITS_VIDEO, Setup, placed_setup, taking, without
from retracker.tracking.queries import grid_points

MAX_UNDO = 100
MAX_POSITIONS = 12_000_000  # points times frames, of 15 bytes each
MAX_GRID = 40  # points a side
GOLDEN_ANGLE = 137.508  # degrees: hues that follow one another at this angle stay far apart
GRID_HUES = 300.0  # degrees: a grid's hues go with the position, and stop before they wrap around


@dataclass(frozen=True, kw_only=True)
class Work:
    """The state that undo and redo restore."""

    points: dict[int, Point]
    num_frames: int
    chosen: Chosen = Chosen()
    link: SetupLink = SetupLink()
    measuring: Measuring = Measuring()
    exchanges: tuple[Exchange, ...] = ()  # of detected animals, in the order in which they were made
    removed: frozenset[str] = frozenset()  # the names (NFC) of points that have had no tracks since
    imported: Imported | None = Imported()  # None: it is not known

    @property
    def span(self) -> range:
        """The frames to track and to save."""
        return self.chosen.among(self.num_frames)

    def is_as(self, other: Work) -> bool:
        return self.points is other.points and replace(self, points={}) == replace(other, points={})

    def changed(self, **changes: Any) -> Work:
        """A copy with other fields; an angle goes with any of its points."""
        work = replace(self, **changes)
        gone = (point for key, point in self.points.items() if point.name and key not in work.points)
        removed = work.removed.union(normalize("NFC", point.name) for point in gone)
        return replace(work, measuring=work.measuring.among(work.points), removed=removed)


class Step(NamedTuple):
    """What an edit has replaced."""

    work: Work
    setups: Mapping[str, Setup]  # the one that it has changed, if it has


class Session:
    """The work on one clip. Edit it with ``lock`` held; edits raise UserError while points are tracked.

    The video and the work are loaded when they are needed, and can be unloaded once the work is stored.
    """

    def __init__(
        self, video: SessionClip | ListedVideo, folder: Path, setups: dict[str, Setup] | None = None
    ) -> None:
        """``setups`` are those of its project, which it shares with the other sessions."""
        self.video = ListedVideo(video.path, video.name, video.num_bytes)
        self.setups = {} if setups is None else setups
        self.folder, self.job = folder, Job(0)
        self.job.future.set_result(None)
        self.frames, self.lock = FrameCache(), RLock()
        self._clip = video if isinstance(video, SessionClip) else None
        self._work: Work | None = None
        self.on_load: Callable[[Session], None] = lambda _: None
        self.revision = 0  # counts edits, and starts and ends of tracking, so that other tabs notice them
        self._changed_in: dict[int, int] = {}  # the revision of each point's last change
        self.settings: dict[str, Any] = {}  # of the page, as a project stores them
        self.times: dict[int, float] = {}  # s, of the frames that were decoded
        self.history: dict[str, list[Step]] = {"undo": [], "redo": []}
        self.was_tracked = False
        self.suggested: frozenset[int] = frozenset()  # frames to label
        self.result = ""  # identifies the result on disk from which it has taken tracks
        self.as_adopted: Work | None = None  # what that result has made of it, if nobody had worked on it
        self.fault = ""  # why its video or that result cannot be opened
        self.digest = ""  # the video's hash, once it has been needed
        self.stored: VideoRecord | None = None  # from which the work is loaded
        self.stored_version = self.version
        self.track_files: dict[int, str] = {}  # of the points whose tracks are stored
        self.doubts: dict[int, tuple] = {}  # by the latest revision in which they were counted
        self._next_key = 1

    @property
    def work(self) -> Work:
        return self.load()[1]

    @work.setter
    def work(self, work: Work) -> None:
        self._work = work

    @property
    def clip(self) -> SessionClip:
        return self.load()[0]

    @property
    def points(self) -> dict[int, Point]:
        return self.work.points

    @property
    def link(self) -> SetupLink:
        """Its link to a setup, which is known without loading it."""
        return self._outline.link

    @property
    def imported(self) -> Imported | None:
        """What it has taken from another program, which is known without loading it."""
        return self._outline.imported

    @property
    def _outline(self) -> Work | VideoRecord:
        with self.lock:
            return self._work or self.stored or Work(points={}, num_frames=0)

    @property
    def setup(self) -> Setup:
        """Its setup as it is stored, in the pixels of the video in which it was drawn."""
        return self.setups.get(self.link.key, NO_SETUP)

    @property
    def placed_setup(self) -> Setup:
        """Its setup in its own pixels."""
        clip, work = self.load()
        return work.link.in_video(
            work.measuring.applied_to(self.setup), clip.size[0], float(clip.pixel_aspect)
        )

    @property
    def version(self) -> object:
        return self.revision, self.suggested

    @property
    def is_loaded(self) -> bool:
        return self._work is not None

    @property
    def is_stored(self) -> bool:
        """Whether loading it again would give the same work."""
        return self.version == self.stored_version

    @property
    def is_used(self) -> bool:
        """Whether a project has anything to store of it, if only that its points were removed."""
        return self.stored is not None or not self.is_stored

    @property
    def edited(self) -> bool:
        """Whether closing it would lose work."""
        work = self._work  # it is empty for a moment while the video is loaded
        has_points = (work and work.points) or (self.stored and self.stored.points)
        return self.was_tracked or (self.is_used and bool(has_points)) or any(self.history.values())

    def load(self) -> tuple[SessionClip, Work]:
        """Open the video and its work, unless they are open. Raises UserError if that fails."""
        with self.lock:
            if self._clip is None or self._work is None:
                try:
                    self.fault = ""
                    self._clip = self._clip or open_clip(self.video.path, self.video.name)
                    self._work = Work(points={}, num_frames=self._clip.num_frames)
                    self.on_load(self)
                except UserError as error:
                    self._clip = self._work = None
                    self.fault = str(error)
                    raise
            return self._clip, self._work

    def take_size(self, size: tuple[int, int] | None) -> None:
        """Read the video uncropped from now on, if the work that it is about to get has that size."""
        with self.lock:
            if (path := with_frame_size(self.video.path, size)) is self.video.path:
                return
            self.video = self.video._replace(path=path)
            self.frames = FrameCache()
            if self._clip is not None:
                self._clip = replace(open_clip(path, self.video.name), num_frames=self._clip.num_frames)

    def unload(self) -> None:
        """Free its memory, undo history included, unless it is in use or has work that is not stored."""
        if not self.lock.acquire(blocking=False):
            return
        self.frames = FrameCache()
        if self.is_stored and not self.job.active:
            self._clip = self._work = self.as_adopted = None
            self.times = {}
            self.result = ""
            self._next_key = 1
            self.forget_history()
        self.lock.release()

    def forget_history(self) -> None:
        self.history = {"undo": [], "redo": []}

    @contextmanager
    def derived(self) -> Iterator[None]:
        """Make changes that need not be stored, because loading makes them again."""
        with self.lock:
            was_stored = self.is_stored
            yield
            if was_stored:
                self.stored_version = self.version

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
        for key in keys:
            self._changed_in[key] = self.revision
            self.track_files.pop(key, None)

    def restore(self, work: Work, settings: dict[str, Any]) -> None:
        """Load a project's state."""
        with self.lock:
            self.settings = settings
            self._clip = replace(self.clip, num_frames=work.num_frames)  # it may be shorter than it declares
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
        keys = self.keys_by_name()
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
        named = self.keys_by_name()
        roles = individuals_and_parts([name for name, _, _ in tracks], individuals, parts)
        for (name, anchors, track), (individual, part) in zip(tracks, roles, strict=True):
            for t, x, y in anchors:
                if not track["known"][t]:  # tracking was stopped before it
                    track[t] = placed_entry(x, y)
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
        removed = self.work.removed.difference(normalize("NFC", name) for name, _, _ in tracks)
        self.edit(points=points, removed=removed, **changes)
        self._next_key = next(keys)
        return added

    def amend(self, changed: Iterable[Point]) -> None:
        """Change points within the last edit: undoing that brings the former ones back."""
        points = {point.key: replace(point, origin=object()) for point in changed}
        self._change_to(replace(self.work, points=self.points | points))

    def check_room(self, names: Sequence[str]) -> None:
        """Raises UserError if points of these names are too many; a namesake needs no room of its own."""
        spellings = {normalize("NFC", name) for name in names if name}
        num_new = names.count("") + len(spellings - self.keys_by_name().keys())
        if len(self.points) + num_new > (most := MAX_POSITIONS // self.clip.num_frames):
            raise UserError(f"in a video of {self.clip.num_frames} frames there can be {most} points")

    def correct(self, key: int, t: int, xy: Sequence[float]) -> None:
        """Set a point's position in frame ``t``; it will be tracked again between its nearest anchors."""
        self.edit(points=self.points | {key: self.point(key).corrected(self.clip.anchor(t, *xy))})

    def fix(self, t: int, xy: Sequence[float], key: int | None) -> None:
        """Hold a point still at a position, or add a fixed one."""
        anchor, next_key = self.clip.anchor(t, *xy), self._next_key
        self.check_room([""] if key is None else [])
        num_frames = self.clip.num_frames
        point = (
            Point.create(next_key, _hue_of(next_key), anchor, num_frames) if key is None else self.point(key)
        )
        self.edit(points=self.points | {point.key: point.restarted(Kind.FIXED, [anchor])})
        self._next_key += key is None

    def release(self, key: int) -> None:
        """Let a fixed point be tracked from where it was placed."""
        if (point := self.point(key)).kind is not Kind.FIXED:
            raise Conflict(f"point {key} is not fixed")
        self.edit(points=self.points | {key: point.restarted(Kind.TRACKED, point.anchors)})

    def rename(self, key: int, name: str) -> None:
        """Give a point a name that no other has; an empty one removes it."""
        if self.keys_by_name().get(normalize("NFC", name), key) != key:
            raise Conflict(f"there is already a point {name}")
        point = self.point(key)
        individual, part = meaning_of(name, self.points.values())
        self.edit(points=self.points | {key: replace(point, name=name, individual=individual, part=part)})

    def mark_wrong(self, key: int, stretches: Iterable[Any]) -> None:
        """Set the stretches of a point, each a first and a last frame, that count as not tracked."""
        self.edit(points=self.points | {key: self.point(key).with_wrong(stretches)})

    def remove(self, key: int) -> None:
        removed = self.point(key)
        self.edit(points={point.key: point for point in self.points.values() if point is not removed})

    def choose_frames(self, chosen: Chosen) -> None:
        """Choose the frames to track and to save; tracks in other frames are kept."""
        end, span = self.clip.num_frames - 1, chosen.among(self.clip.num_frames)
        if not 0 <= span.start < span.stop <= end + 1:
            got = f"{span.start} to {span.stop - 1}"
            raise UserError(f"expected a first and a last frame of 0 to {end}, got {got}")
        self.edit(chosen=chosen)

    def edit(self, setup: Setup | None = None, **changes: Any) -> None:
        """Change fields of the work, and the setup that it is then linked to. That can be undone."""
        self.check_idle()
        work = self.work.changed(**changes)
        if setup is not None and not work.link.key:
            link = SetupLink(new_setup_key())
            self.rewrite(lambda earlier: earlier if earlier.link.key else replace(earlier, link=link))
            work = replace(work, link=link)
        key = work.link.key
        replaced = {key: self.setups.get(key, NO_SETUP)} if setup is not None and key == self.link.key else {}
        self.history = {"undo": [*self.history["undo"], Step(self.work, replaced)][-MAX_UNDO:], "redo": []}
        self.setups.update({} if setup is None else {key: setup})
        self._change_to(work)

    def own_setup(self) -> tuple[Setup, SetupLink]:
        """Copy its setup as it lies in this video, for an edit after which no other video shares it."""
        clip = self.clip
        placement = self.link.placement(self.work.measuring.applied_to(self.setup), clip.size[0])
        placed = placed_setup(self.setup, placement, float(clip.pixel_aspect))
        doubt = None if self.link.holds(self.setup) else Placement(finding=placement.finding)  # it stays
        return without(placed, OF_ITS_VIDEO), SetupLink(new_setup_key(), doubt)

    def revert(self, direction: str) -> None:
        """Take one step of "undo" or "redo"; points that it does not touch keep their tracks."""
        self.check_idle()
        if not self.history[direction]:
            raise Conflict(f"there is nothing to {direction}")
        work, setups = self.history[direction].pop()
        present = {key: self.setups[key] for key in setups}
        self.history["redo" if direction == "undo" else "undo"].append(Step(self.work, present))
        self.setups.update({key: taking(setups[key], OF_ITS_VIDEO, present[key]) for key in setups})
        points = {key: point.with_track_of(self.points.get(key)) for key, point in work.points.items()}
        self._change_to(replace(work, points=points))

    def forget_setups(self, keys: Collection[str]) -> None:
        """Let no undo take back what other videos have made of some setups, nor be left without effect."""
        for direction, steps in self.history.items():
            steps = [Step(step.work, {}) if step.setups.keys() & keys else step for step in steps]
            pairs = pairwise([*steps, Step(self.work, {})])
            self.history[direction] = [
                one for one, later in pairs if one.setups or not one.work.is_as(later.work)
            ]

    def open_segments(self, *, backward: bool) -> list[Segment]:
        """All that is left to be tracked; with ``backward``, also before each point's first anchor."""
        points, span = self.points.values(), self.work.span
        return [segment for point in points for segment in point.open_segments(span, backward=backward)]

    def detected_points(self) -> list[Point]:
        return [point for point in self.points.values() if point.kind is Kind.DETECTED]

    def shorten(self, num_frames: int) -> None:
        """Truncate to the frames that can be decoded: some videos have packets without a frame."""

        def cut(work: Work) -> Work:
            points = {key: point.shortened(num_frames) for key, point in work.points.items()}
            points = {
                key: point for key, point in points.items() if point.anchors or point.kind is Kind.DETECTED
            }
            chosen = Chosen(*(t if t is not None and t < num_frames else None for t in work.chosen))
            return work.changed(points=points, num_frames=num_frames, chosen=chosen)

        with self.lock:
            self._clip = replace(self.clip, num_frames=num_frames)
            self.suggested = frozenset(t for t in self.suggested if t < num_frames)
            self.rewrite(cut)

    def rewrite(self, change: Callable[[Work], Work]) -> None:
        """Change the work and all its history."""
        with self.lock:
            for direction, steps in self.history.items():
                self.history[direction] = [step._replace(work=change(step.work)) for step in steps]
            self._change_to(change(self.work))

    def decode(self, span: range) -> Iterator[tuple[int, UInt8[Tensor, "3 H W"]]]:
        """Yield the numbered frames of a span, and record their times. Shortens a clip that ends before."""
        t = -1
        for t, (time, frame) in enumerate(islice(iterate_timed(self.clip.path), span.stop)):
            self.times[t] = time
            if t in span:
                yield t, frame
        if t + 1 < span.stop:
            self.shorten(t + 1)

    def _change_to(self, work: Work) -> None:
        self.touch([key for key, point in work.points.items() if self.points.get(key) is not point])
        self.work = work

    def keys_by_name(self) -> dict[str, int]:
        """Find the named points by their names in NFC."""
        return {normalize("NFC", point.name): key for key, point in self.points.items() if point.name}

    def point(self, key: int) -> Point:
        if key not in self.points:
            raise NotFound(f"there is no point {key}")
        return self.points[key]

    def check_idle(self) -> None:
        if self.job.active:
            advice = "it is being cancelled" if self.job.stopped else "cancel first"
            raise Conflict(f"points cannot be changed while tracking: {advice}")


def new_setup_key() -> str:
    """Name a setup."""
    return token_hex(6)


def _hue_of(key: int) -> float:
    return (190 + GOLDEN_ANGLE * key) % 360
