"""Turning the work on one video into its record, and back."""

from collections.abc import Iterable, Mapping, Sequence
from operator import index

import numpy as np

from retracker.media.files import BROKEN_ARCHIVE
from retracker.media.labels.formats.project import (
    roles_of,
)
from retracker.study.project.clips import SessionClip
from retracker.study.project.intervals import Answered, Interval
from retracker.study.project.migrations import with_earlier_answers
from retracker.study.project.points import (
    TRACK,
    Anchor,
    Kind,
    Point,
    Predicted,
    checked_name,
)
from retracker.study.project.records import PointEntry, VideoFacts, VideoRecord
from retracker.study.project.session import Session, Work
from retracker.study.project.stored_tracks import StoredTrack

MAX_KEY = 2**31  # of a point: far more than are ever added, and exact in the page and in tables
# What parsing malformed content may raise.
UNREADABLE = (KeyError, TypeError, ValueError, AttributeError, OverflowError, MemoryError, *BROKEN_ARCHIVE)


def record_of_work(session: Session) -> VideoRecord:
    """Describe a session, whose lock is held."""
    clip, work = session.load()
    video = VideoFacts(
        name=clip.name,
        bytes=clip.num_bytes,
        height=clip.size[0],
        width=clip.size[1],
        num_frames=clip.num_frames,
        pixel_aspect=float(clip.pixel_aspect),
        sha256=session.digest,
    )
    return VideoRecord(
        video=video,
        link=work.link,
        chosen=work.chosen,
        measuring=work.measuring,
        points=list(map(_entry, work.points.values())),
        exchanges=work.exchanges,
        removed=work.removed,
        imported=work.imported,
        suggested=session.suggested,
    )


def with_column(entry: PointEntry, point: Point) -> PointEntry:
    """Add what else a study needs to make a point's track again from the detector's result."""
    if point.column is None:
        return entry
    entry = entry | {"column": point.column}
    if waiting := [(t, *xy) for t, xy in point.replaced.items() if point.track["stale"][t : t + 1].any()]:
        entry["replaced"] = waiting
    return entry


def work_of(record: VideoRecord, clip: SessionClip, tracks: Mapping[int, StoredTrack]) -> Work:
    """Build the described work, with the tracks of some points by their places. Raises one of UNREADABLE."""
    span = record.chosen.among(clip.num_frames)
    if not 0 <= span.start < span.stop <= clip.num_frames:
        raise ValueError("its chosen frames are not in the video")
    return Work(
        points=_points(record.points, clip, tracks) if record.points else {},
        num_frames=clip.num_frames,
        chosen=record.chosen,
        link=record.link,
        measuring=record.measuring,
        exchanges=record.exchanges,
        removed=record.removed,
        imported=record.imported,
    )


def _entry(point: Point) -> PointEntry:
    entry = PointEntry(
        id=point.key,
        name=point.name,
        hue=point.hue,
        anchors=point.anchors,
        wrong=point.wrong,
        kind=point.kind,
        intervals={"hidden": point.answered.hidden, "right": point.answered.right},
    )
    if point.individual is not None:
        entry |= {"individual": point.individual, "part": point.part}
    if point.predicted:
        entry["predicted"] = [anchor.t for anchor in point.predicted]
    if point.occluded:
        entry["occluded"] = [(t, *xy) for t, xy in point.occluded.items()]
    return entry


def _points(
    entries: Sequence[PointEntry], clip: SessionClip, tracks: Mapping[int, StoredTrack]
) -> dict[int, Point]:
    points: dict[int, Point] = {}
    for n, (entry, (individual, part)) in enumerate(zip(entries, roles_of(entries), strict=True)):
        key, hue = int(entry["id"]), float(entry["hue"])
        anchors = tuple(sorted(clip.anchor(index(t), float(x), float(y)) for t, x, y in entry["anchors"]))
        predicted = set(map(index, entry.get("predicted", ())))
        anchors = tuple(Predicted(*anchor) if anchor.t in predicted else anchor for anchor in anchors)
        frames = {anchor.t for anchor in anchors}
        kind = Kind(entry.get("kind", Kind.TRACKED))
        has_anchors = len(anchors) == len(frames) and (anchors or kind is Kind.DETECTED)
        if not (0 < key <= MAX_KEY and 0 <= hue <= 360 and has_anchors) or key in points:
            raise ValueError(f"point {key} cannot be used")
        point = Point(
            key,
            hue,
            anchors,
            _untracked(kind, anchors, clip),
            checked_name(entry["name"]),
            kind=kind,
            individual=individual,
            part=checked_name(part),
            occluded=_occluded(entry, clip),
            answered=_answered(entry, clip),
            replaced={index(t): (float(x), float(y)) for t, x, y in entry.get("replaced", ())},
            column=index(entry["column"]) if "column" in entry else None,
        )
        point = point.with_wrong(entry.get("wrong", ()))
        point = tracks[n].given_to(point) if n in tracks else point
        points[key] = point if "intervals" in entry else with_earlier_answers(point, entry)
    return points


def _untracked(kind: Kind, anchors: Iterable[Anchor], clip: SessionClip) -> np.ndarray:
    return Point(0, 0.0, (), np.zeros(clip.num_frames, TRACK)).restarted(kind, anchors).track


def _answered(entry: PointEntry, clip: SessionClip) -> Answered:
    rows = entry.get("intervals", {})
    hidden, right = (
        tuple(Interval(*map(index, row)) for row in rows.get(key, ())) for key in ("hidden", "right")
    )
    if not all(0 <= first <= last < clip.num_frames for first, last, _ in hidden + right):
        raise ValueError("an answered interval is not in the video")
    return Answered(hidden, right)


def _occluded(entry: PointEntry, clip: SessionClip) -> dict[int, tuple[float, ...]]:
    occluded = {index(t): tuple(map(float, estimate)) for t, *estimate in entry.get("occluded", ())}
    for t, estimate in occluded.items():
        clip.check_frame(t)
        if len(estimate) not in (0, 2) or not np.isfinite(estimate).all():
            raise ValueError("a hidden point has no valid position")
    return occluded
