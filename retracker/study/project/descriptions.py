"""The work on one video as JSON, without its tracks: what a project says of that video."""

import json
from collections.abc import Iterable, Mapping
from hashlib import sha256
from operator import index
from typing import Any

import numpy as np

from retracker.media.files import BROKEN_ARCHIVE
from retracker.media.labels.formats.project import (
    roles_of,
)
from retracker.results.review import APPROVED, DISMISSED
from retracker.study.project.clips import Ruler, SessionClip
from retracker.study.project.detector import Exchange
from retracker.study.project.measuring import Measuring
from retracker.study.project.points import (
    TRACK,
    Anchor,
    Kind,
    Point,
    Predicted,
    checked_name,
)
from retracker.study.project.session import Session, Work

MAX_KEY = 2**31  # of a point: far more than are ever added, and exact in the page and in tables
# What parsing malformed content may raise.
UNREADABLE = (KeyError, TypeError, ValueError, AttributeError, OverflowError, MemoryError, *BROKEN_ARCHIVE)

SETTLED = {"approved": APPROVED, "dismissed": DISMISSED}  # a point's intervals that have this confidence

About = dict[str, Any]


def describe(session: Session) -> About:
    """Describe a session, whose lock is held."""
    clip, work = session.load()
    points = work.points.values()
    video = {"name": clip.name, "bytes": clip.num_bytes, "sha256": session.digest}
    video["pixel_aspect"] = float(clip.pixel_aspect)
    return {
        "film": video | {"width": clip.size[1], "height": clip.size[0], "num_frames": clip.num_frames},
        "frames": [work.span[0], work.span[-1]],
        "ruler": work.ruler and work.ruler._asdict(),
        "measuring": work.measuring.to_json(),
        "points": [
            {
                "id": p.key,
                "name": p.name,
                "hue": p.hue,
                "anchors": p.anchors,
                "wrong": p.wrong,
                "kind": p.kind,
            }
            | ({} if p.individual is None else {"individual": p.individual, "part": p.part})
            | ({"predicted": [anchor.t for anchor in p.predicted]} if p.predicted else {})
            | ({"occluded": [(t, *xy) for t, xy in p.occluded.items()]} if p.occluded else {})
            for p in points
        ],
        "exchanges": [(t, list(partners.items())) for t, partners in work.exchanges],
        "suggested": sorted(session.suggested),
    }


def answers_of(point: Point) -> About:
    """Describe what else a study needs to make a point's track again from the detector's result."""
    if point.column is None:
        return {}
    answers: About = {"column": point.column}
    if waiting := [(t, *xy) for t, xy in point.replaced.items() if point.track["stale"][t : t + 1].any()]:
        answers["replaced"] = waiting
    for key, confidence in SETTLED.items():
        is_settled = point.track["confidence"] == np.float32(confidence)
        if is_settled.any():
            bounds = np.flatnonzero(np.diff(is_settled, prepend=False, append=False))
            answers[key] = (bounds.reshape(-1, 2) - (0, 1)).tolist()
    return answers


def work_of(about: About, clip: SessionClip, tracks: Mapping[int, np.ndarray]) -> Work:
    """Build the described work, with the tracks of some points by their places. Raises one of UNREADABLE."""
    points = _points(about["points"], clip, tracks) if about["points"] else {}
    first, last = map(int, about["frames"] or (0, clip.num_frames - 1))
    if not 0 <= first <= last < clip.num_frames:
        raise ValueError("its chosen frames are not in the video")
    return Work(
        points=points,
        span=range(first, last + 1),
        ruler=Ruler.of(**about["ruler"]) if about["ruler"] else None,
        measuring=Measuring.stored(about.get("measuring", {}), points),
        exchanges=tuple(Exchange(index(t), dict(partners)) for t, partners in about.get("exchanges", ())),
    )


def _points(entries: list[About], clip: SessionClip, tracks: Mapping[int, np.ndarray]) -> dict[int, Point]:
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
        points[key] = Point(
            key,
            hue,
            anchors,
            tracks[n] if n in tracks else _untracked(kind, anchors, clip),
            checked_name(entry["name"]),
            kind=kind,
            individual=individual,
            part=checked_name(part),
            occluded=_occluded(entry, clip),
            replaced={index(t): (float(x), float(y)) for t, x, y in entry.get("replaced", ())},
            column=index(entry["column"]) if "column" in entry else None,
        )
        points[key] = points[key].with_wrong(entry.get("wrong", ()))
    return points


def _untracked(kind: Kind, anchors: Iterable[Anchor], clip: SessionClip) -> np.ndarray:
    return Point(0, 0.0, (), np.zeros(clip.num_frames, TRACK)).restarted(kind, anchors).track


def _occluded(entry: dict[str, Any], clip: SessionClip) -> dict[int, tuple[float, ...]]:
    occluded = {index(t): tuple(map(float, estimate)) for t, *estimate in entry.get("occluded", ())}
    for t, estimate in occluded.items():
        clip.check_frame(t)
        if len(estimate) not in (0, 2) or not np.isfinite(estimate).all():
            raise ValueError("a hidden point has no valid position")
    return occluded


def edits_hash(about: About | None) -> str:
    """Hash all of a video's description that its reviewed file depends on; empty if that is nothing."""
    if about is None or not about["points"]:
        return ""
    edits = [about["points"], about.get("exchanges"), about["frames"]]
    return sha256(json.dumps(edits, sort_keys=True).encode()).hexdigest()[:24]
