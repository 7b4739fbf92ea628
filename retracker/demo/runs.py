"""A run of the tracker through some segments, which can go on after it was cancelled."""

from math import dist
from secrets import token_hex
from shutil import rmtree

import numpy as np

from retracker.media.agreement import same_place_px
from retracker.study.project.intervals import MOVED_PX
from retracker.study.project.points import Kind, Point, Segment
from retracker.study.project.session import Session

# A correction is tracked so many frames each way, and so many times as far until it meets the old track.
REACH, REACH_GROWTH = 32, 4
NEVER = np.iinfo(np.int32).max


class Run:
    """The tracker always gets all of ``near``, so that its journal fits. Only ``keys`` take its answers."""

    def __init__(self, session: Session, whole: list[Segment], reach: int, *, backward: bool) -> None:
        self.whole, self.near = whole, _near(session, whole, reach)
        self.reach, self.backward = reach, backward
        self.keys = {segment.key for segment in whole}
        self.folder = session.folder / token_hex(8)  # of its journal
        self.num_steps = 0  # that are done
        self.written_in = np.zeros((0, 0), np.int32)  # by frame and segment, the first step that wrote there
        self._video = session.clip.size, session.work.span
        self._as_stopped: dict[int, Point] = {}

    def stop(self, session: Session) -> None:
        """Note what its points are like, to tell later which of them have changed."""
        self._as_stopped = {key: point for key, point in session.points.items() if key in self.keys}

    def go_on(self, session: Session, segments: list[Segment], *, backward: bool) -> bool:
        """Give up the points that have changed, and tell whether going on saves time for the open segments.

        It does not if the other points need more frames than it has done: they could share them all.
        """
        points = session.points
        self.keys = {key for key, old in self._as_stopped.items() if _has_its_track(points.get(key), old)}
        others = _near(session, [segment for segment in segments if segment.key not in self.keys], REACH)
        return (
            (backward, (session.clip.size, session.work.span)) == (self.backward, self._video)
            and len(others) < len(segments)
            and (not others or len(frames_spanned(others)) < self.num_steps)
        )

    def tracked(self, session: Session) -> list[Segment]:
        """The segments that it writes, also with the anchors that have confirmed their tracks since."""
        points = session.points
        return [
            Segment(key, tuple(anchor for anchor in points[key].anchors if anchor.t in frames), frames)
            for key, _, frames in self.near
            if key in self.keys
        ]

    def rejoin(self, session: Session) -> None:
        """Keep the old tracks beyond its frames, where the new ones have come back to them."""
        radius = same_place_px(session.clip.size) / 2
        with session.lock:
            for whole, part in zip(self.whole, self.near, strict=True):
                if whole.key in self.keys:
                    session.points[whole.key].rejoin(whole.frames, part.frames, radius)

    def discard(self) -> None:
        rmtree(self.folder, ignore_errors=True)


def _near(session: Session, segments: list[Segment], reach: int) -> list[Segment]:
    return [session.points[one.key].near_corrections(one, reach) for one in segments]


def frames_spanned(segments: list[Segment]) -> range:
    return range(min(one.frames.start for one in segments), max(one.frames.stop for one in segments))


def _has_its_track(point: Point | None, old: Point) -> bool:
    """Whether a point lacks the same frames as before, and has new anchors only on its track."""
    if point is None or point.kind is not Kind.TRACKED or not np.array_equal(point.is_open, old.is_open):
        return False
    anchors, old_anchors = set(point.anchors), set(old.anchors)
    return old_anchors <= anchors and all(
        dist(old.track["tracks"][t], (x, y)) <= MOVED_PX for t, x, y in anchors - old_anchors
    )
