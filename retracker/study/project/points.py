"""A point: what a person has said of it, and apart from that its track, which machines compute."""

from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from math import dist, nan
from typing import Any, NamedTuple

import cv2
import numpy as np
from jaxtyping import Shaped

from retracker.detection.spreading import REACH
from retracker.media.labels.records import Label, Provenance
from retracker.media.track_files import distinct
from retracker.results.review import SURE_FRAMES, UNSURE
from retracker.study.errors import UserError
from retracker.study.project.intervals import MOVED_PX, Answered, covered, joined
from retracker.tracking.keyframes import plan_correction
from retracker.types import Tracks, VideoTracks

LIGHTNESS, CHROMA = 74.0, 60.0  # of CIELAB, in which all hues are equally light, unlike HSL
MAX_NAME = 60  # characters
# A point in one frame: the fields of ``Tracks``; whether it was tracked or placed by the user there; and
# whether that position is stale: it has yet to be fused with the track from a later anchor. Last comes
# ``settled`` of ``VideoTracks``.
TRACK_FIELDS = ("tracks", "visible", "confidence")
TRACK = np.dtype(
    [
        ("tracks", "f4", 2),
        ("visible", bool),
        ("confidence", "f4"),
        ("known", bool),
        ("stale", bool),
        ("settled", bool),
    ]
)
NO_ENTRIES = np.zeros(0, TRACK)


class Kind(StrEnum):
    """Where the track of a point comes from."""

    TRACKED = "tracked"
    DETECTED = "detected"  # it needs no anchor
    FIXED = "fixed"  # it stays at its only anchor


class Anchor(NamedTuple):
    """A label's frame and position (px of the video). Its point has the rest: see ``Point.records``."""

    t: int
    x: float
    y: float


class Predicted(Anchor):
    """An anchor that no person is known to have placed. Tracks start from it, but it is never learnt."""


class Segment(NamedTuple):
    """Frames of a point to track, and its anchors in them."""

    key: int
    anchors: tuple[Anchor, ...]
    frames: range


@dataclass(frozen=True)
class Point:
    """A point with its anchors (the query, then its corrections) in the order of their frames.

    Tracking replaces only what machines have computed. People see that with their answers, as ``shown``.
    """

    key: int
    hue: float  # degrees
    anchors: tuple[Anchor, ...]
    track: Shaped[np.ndarray, " T"]  # of TRACK, through the anchors; tracking writes into it
    name: str = ""  # empty: it is shown by its key
    kind: Kind = Kind.TRACKED
    individual: str | None = None  # if its file or its detector tells animals apart
    part: str = ""  # what it is of its individual; if it is left out, its name

    # What else the user has said.
    wrong: tuple[tuple[int, int], ...] = ()  # first and last frames of stretches that are rejected
    # The frames in which it is hidden, each with its estimated (x, y) or with ().
    occluded: Mapping[int, tuple[float, ...]] = field(default_factory=dict)
    answered: Answered = Answered()

    # What else machines have computed.
    origin: object = None  # tells apart tracks from files, which may have the same anchors
    before: Point | None = field(default=None, repr=False)  # as it was before its latest corrections
    # A detected track without the labels that came later, and without their spreading. None: the track.
    detected: Shaped[np.ndarray, " T"] | None = field(default=None, repr=False)
    # By frame, the detected (x, y) that a label has replaced. It guides spreading.
    replaced: Mapping[int, tuple[float, ...]] = field(default_factory=dict, repr=False)
    column: int | None = None  # of the detector's result from which its track was taken, before any exchange

    def __post_init__(self) -> None:
        object.__setattr__(self, "part", self.part or self.name)

    @staticmethod
    def create(key: int, hue: float, anchor: Anchor, num_frames: int) -> Point:
        """A point that is known only at its query."""
        return Point(key, hue, (), np.zeros(num_frames, TRACK)).corrected(anchor)

    @property
    def shown(self) -> Shaped[np.ndarray, " T"]:
        """Its track under the intervals that were answered. Do not write into it."""
        return self.answered.over(self.track, self.anchors)

    @property
    def unlabelled(self) -> Shaped[np.ndarray, " T"]:
        """A detected point's track as the detector has given it."""
        return self.track if self.detected is None else self.detected

    @property
    def colour(self) -> list[int]:
        """RGB, 0..255: on the page and in videos."""
        angle = np.deg2rad(self.hue)
        lab = np.array([[[LIGHTNESS, CHROMA * np.cos(angle), CHROMA * np.sin(angle)]]], np.float32)
        return (255 * cv2.cvtColor(lab, cv2.COLOR_Lab2RGB)[0, 0]).round().astype(int).tolist()

    def corrected(self, anchor: Anchor) -> Point:
        """A copy with a new anchor, which is to be tracked again between the anchors before and after it.

        The track after the anchor is dropped. That before it is stale, or dropped if it was tracked backward.
        So is a wrong stretch that holds the anchor, which loses its mark between those two anchors. An
        answered interval ends at it.
        A fixed point moves, and a detected one keeps its other frames. A prediction replaces no label.
        """
        if isinstance(anchor, Predicted) and any(label.t == anchor.t for label in self.labels):
            return self
        if anchor.t in self.occluded:
            return self if isinstance(anchor, Predicted) else self._unhidden(anchor.t).corrected(anchor)
        if self.kind is Kind.FIXED:
            return self.restarted(Kind.FIXED, [anchor])
        if self.kind is Kind.DETECTED:
            return self._with_keyframe(anchor)
        others, track = [old for old in self.anchors if old.t != anchor.t], self.track.copy()
        start = max((old.t + 1 for old in others if old.t < anchor.t), default=0)
        end = min((old.t for old in others if old.t > anchor.t), default=len(track))
        track["stale"][start : anchor.t] = start > 0
        track["known"][anchor.t if start else 0 : end] = False
        wrong = []
        for first, last in self.wrong:
            if first <= anchor.t <= last:
                track["known"][max(first, start) : anchor.t] = False
                wrong += [(begin, stop) for begin, stop in ((first, start - 1), (end, last)) if begin <= stop]
            else:
                wrong.append((first, last))
        track[anchor.t] = placed_entry(anchor.x, anchor.y)
        before = self.before if self._awaits_mending() else replace(self, before=None)
        return replace(
            self,
            anchors=tuple(sorted([*others, anchor])),
            track=track,
            wrong=tuple(wrong),
            answered=self.answered.without(anchor.t).ended_at(anchor.t),
            before=before if tuple(wrong) == self.wrong else None,
        )

    def _with_keyframe(self, anchor: Anchor) -> Point:
        """The frame is stale until the label has spread, and is no longer marked as wrong."""
        t = anchor.t
        if any(old.t == t and dist(old, anchor) > MOVED_PX for old in self.labels):
            return replace(self.without_label(t), answered=self.answered)._with_keyframe(anchor)
        track, shown = self.track.copy(), self.shown[t]
        track[t] = placed_entry(anchor.x, anchor.y, is_stale=True)
        earlier = [(first, min(last, t - 1)) for first, last in self.wrong if first < t]
        later = [(max(first, t + 1), last) for first, last in self.wrong if last > t]
        replaced = {t: xy for t, xy in self.replaced.items() if self.track["stale"][t : t + 1].any()}
        if shown["known"] and not shown["stale"]:
            replaced[t] = tuple(shown["tracks"].tolist())
        return replace(
            self,
            anchors=tuple(sorted([*(old for old in self.anchors if old.t != t), anchor])),
            wrong=(*earlier, *later),
            track=track,
            detected=self.unlabelled if self.has_track else None,
            replaced=replaced,
        )

    def with_detected(
        self, detected: Shaped[np.ndarray, " T"], frames: slice = slice(None), within_px: float = MOVED_PX
    ) -> Point:
        """A copy with a detector's track in some frames. The labels that it misses have yet to spread."""
        track, replaced = self.track.copy(), dict(self.replaced)
        track[frames] = detected[frames]
        start, stop, _ = frames.indices(len(track))
        # With those that are marked as wrong: they count again if the mark is removed.
        for t, x, y in self.with_wrong([]).labels:
            if start - REACH <= t < stop + REACH:
                own = detected[t]
                is_missed = not own["visible"] or dist(own["tracks"], (x, y)) > within_px
                track[t] = placed_entry(x, y, is_stale=is_missed)
                replaced |= {t: tuple(own["tracks"].tolist())} if is_missed and own["known"] else {}
        return replace(self, track=track, detected=detected if self.anchors else None, replaced=replaced)

    def hidden_in(self, t: int) -> Point:
        """A copy that is hidden in a frame, whatever its track says."""
        shown = self.shown[t]
        estimate = tuple(shown["tracks"].tolist()) if shown["known"] else ()
        point = self if self.kind is Kind.FIXED else self.without_label(t)
        answered = replace(point.answered, hidden=self.answered.hidden)
        return replace(point, occluded={**self.occluded, t: estimate}, answered=answered)

    def _unhidden(self, t: int) -> Point:
        return replace(self, occluded={frame: xy for frame, xy in self.occluded.items() if frame != t})

    def without_label(self, t: int) -> Point:
        """A copy that has no answer in a frame, nor anything that followed from it."""
        anchors = tuple(anchor for anchor in self.anchors if anchor.t != t)
        point = replace(self._unhidden(t), anchors=anchors, answered=self.answered.without(t))
        if len(anchors) == len(self.anchors):
            return point
        if self.kind is Kind.DETECTED and self.has_track:
            is_wrong = covered(self.wrong, len(self.track) + 1)
            if is_wrong[t - 1] and is_wrong[t + 1]:  # the label has divided this mark
                point = point.with_wrong([*self.wrong, (t, t)])
            near = slice(max(0, t - REACH - 1), t + REACH + 2)  # spreading casts doubt one frame further
            return point.with_detected(without_keyframes(self.unlabelled, [t]), near)
        track = self.track.copy()
        start = max((anchor.t + 1 for anchor in anchors if anchor.t < t), default=0)
        end = min((anchor.t for anchor in anchors if anchor.t > t), default=len(track))
        track["known"][start:end] = track["stale"][t] = False
        return replace(point, track=track, kind=self.kind if anchors else Kind.DETECTED, before=None)

    def with_answers_of(self, former: Point) -> Point:
        """A copy with what the user said of the point that it replaces, where it has no label of its own."""
        placed = {anchor.t for anchor in self.labels}
        labels = [anchor for anchor in former.labels if anchor.t not in placed]
        track = self.track.copy()
        for t, x, y in labels:
            track[t] = placed_entry(x, y)
        anchors = {anchor.t: anchor for anchor in (*self.anchors, *labels)}
        return replace(
            self,
            anchors=tuple(sorted(anchors.values())),
            occluded={t: estimate for t, estimate in former.occluded.items() if t not in anchors},
            answered=former.answered.for_other_track(),
            track=track,
            detected=self.track if self.kind is Kind.DETECTED and labels else None,
        )

    def with_marked_intervals(self) -> Point:
        """A copy that takes as answers what a review has marked as settled in its track."""
        anchors = [anchor.t for anchor in self.anchors]
        return replace(self, answered=self.answered.with_marks_of(self.track, anchors, self.occluded))

    def spliced(self, other: Point, frames: range) -> Point:
        """A copy with the track, the labels and the answers of another point in some frames."""
        start, stop, num_frames = frames.start, frames.stop, len(self.track)
        pieces = (self, 0, start), (other, start, stop), (self, stop, num_frames)
        anchors: list[Anchor] = []
        occluded = {}
        wrong = []
        for point, begin, end in pieces:
            anchors += [anchor for anchor in point.anchors if begin <= anchor.t < end]
            occluded.update({t: estimate for t, estimate in point.occluded.items() if begin <= t < end})
            wrong += [(max(first, begin), min(last, end - 1)) for first, last in point.wrong]
        is_labelled = self.detected is not None or other.detected is not None
        detected = [point.unlabelled[begin:end] for point, begin, end in pieces]
        whole = replace(
            self,
            anchors=tuple(anchors),
            occluded=occluded,
            answered=joined([point.answered.within(begin, end) for point, begin, end in pieces]),
            track=np.concatenate([point.track[begin:end] for point, begin, end in pieces]),
            detected=np.concatenate(detected) if is_labelled else None,
            origin=object(),
        )
        return whole.with_wrong((first, last) for first, last in wrong if first <= last)

    def shortened(self, num_frames: int) -> Point:
        """A copy with only its first frames."""
        answered = self.answered.within(0, num_frames)
        return replace(
            self,
            anchors=tuple(anchor for anchor in self.anchors if anchor.t < num_frames),
            occluded={t: estimate for t, estimate in self.occluded.items() if t < num_frames},
            answered=replace(answered, seen=None if answered.seen is None else answered.seen[:num_frames]),
            track=self.track[:num_frames],
            detected=None if self.detected is None else self.detected[:num_frames],
            before=None,
        ).with_wrong((first, min(last, num_frames - 1)) for first, last in self.wrong if first < num_frames)

    def restarted(self, kind: Kind, anchors: Iterable[Anchor]) -> Point:
        """A point of this kind that is known only at these anchors; a fixed one is known throughout."""
        anchors = tuple(anchors)
        track = np.zeros(len(self.track), TRACK)
        for t, x, y in anchors:
            track[slice(None) if kind is Kind.FIXED else t] = placed_entry(x, y)
        return Point(
            self.key,
            self.hue,
            anchors,
            track,
            self.name,
            origin=object(),
            kind=kind,
            individual=self.individual,
            part=self.part,
        )

    @property
    def labels(self) -> list[Anchor]:
        """The anchors that a detector may learn from, and must pass through."""
        if self.kind is Kind.FIXED or not self.name:
            return []
        return [one for one in self.anchors if self._provenance(one) is Provenance.PLACED]

    @property
    def answers(self) -> list[Label]:
        """All that a detector learns of it: where it is, and where it is hidden."""
        if self.kind is Kind.FIXED or not self.name:
            return []
        hidden = self.records(Anchor(t, *(estimate or (nan, nan))) for t, estimate in self.occluded.items())
        return self.records(self.labels) + [
            label._replace(provenance=Provenance.OCCLUDED) for label in hidden
        ]

    @property
    def has_track(self) -> bool:
        """Whether it is known anywhere but at its anchors."""
        return int(np.count_nonzero(self.track["known"])) > len(self.anchors)

    def records(self, anchors: Iterable[Anchor]) -> list[Label]:
        """Some of its anchors in the record of labels."""
        return [
            Label(self.part, *one, self.individual, self._provenance(one), name=self.name) for one in anchors
        ]

    def _provenance(self, anchor: Anchor) -> Provenance:
        if any(first <= anchor.t <= last for first, last in self.wrong):
            return Provenance.REJECTED
        return Provenance.PREDICTED if isinstance(anchor, Predicted) else Provenance.PLACED

    @property
    def predicted(self) -> list[Anchor]:
        return [one for one in self.anchors if isinstance(one, Predicted)]

    def _awaits_mending(self) -> bool:
        return self.before is not None and bool((self.is_open & ~self.before.is_open).any())

    @property
    def is_open(self) -> Shaped[np.ndarray, " T"]:
        """The frames in which it has yet to be tracked."""
        return ~self.track["known"] | self.track["stale"]

    def near_corrections(self, segment: Segment, reach: int) -> Segment:
        """The segment within so many frames of the latest corrections, on each side that has an old track."""
        if self.before is None:
            return segment
        old_anchors, was_open = set(self.before.anchors), self.before.is_open
        fresh = [anchor.t for anchor in segment.anchors if anchor not in old_anchors]
        if not fresh:
            return segment
        start, stop = segment.frames.start, segment.frames.stop
        if start < fresh[0] - reach and not was_open[start : fresh[0]].any():
            start = fresh[0] - reach
        if stop > fresh[-1] + reach + 1 and not was_open[fresh[-1] : stop].any():
            stop = fresh[-1] + reach + 1
        frames = range(start, stop)
        return Segment(self.key, tuple(anchor for anchor in segment.anchors if anchor.t in frames), frames)

    def rejoin(self, whole: range, tracked: range, radius: float) -> None:
        """Keep the old track in the rest of ``whole``, on each side where the new one has come back to it.

        That is within ``radius`` (px), and within half of what a correction has moved the point.
        """
        if self.before is None:
            return
        was_seen = self.before.track["known"] & self.before.track["visible"]
        old_xy = self.before.track["tracks"]
        moves = [dist(old_xy[t], (x, y)) for t, x, y in self.anchors if t in tracked and was_seen[t]]
        radius = min([radius, *(move / 2 for move in moves if move > MOVED_PX)])
        first, stop = tracked.start, tracked.stop
        sides = (
            (slice(first, first + SURE_FRAMES), slice(whole.start, first)),
            (slice(stop - SURE_FRAMES, stop), slice(stop, whole.stop)),
        )
        for edge, rest in sides:
            new, old = self.track[edge], self.before.track[edge]
            is_near = np.linalg.norm(new["tracks"] - old["tracks"], axis=-1) < radius
            if (is_near & new["visible"] & old["visible"] & (old["confidence"] >= UNSURE)).all():
                self.track[rest] = self.before.track[rest]

    def with_wrong(self, stretches: Iterable[Any]) -> Point:
        """A copy in which just these stretches are wrong; those that touch become one. Raises UserError."""
        merged: list[tuple[int, int]] = []
        for first, last in sorted(self._stretch(stretch) for stretch in stretches):
            if merged and first <= merged[-1][1] + 1:
                merged[-1] = (merged[-1][0], max(last, merged[-1][1]))
            else:
                merged.append((first, last))
        return replace(self, wrong=tuple(merged))

    def _stretch(self, frames: Any) -> tuple[int, int]:
        is_pair = isinstance(frames, list | tuple) and list(map(type, frames)) == [int, int]
        if not (is_pair and 0 <= frames[0] <= frames[1] < len(self.track)):
            raise UserError(f"a wrong stretch needs a first and a last frame of 0 to {len(self.track) - 1}")
        return frames[0], frames[1]

    def with_track_of(self, other: Point | None) -> Point:
        """The point with the track of ``other``, if that has the same anchors."""
        if other is None or other.anchors != self.anchors or other.origin is not self.origin:
            return self
        if other.predicted != self.predicted:  # it was confirmed
            return self
        is_same = all(
            getattr(other, name) == getattr(self, name)
            for name in ("name", "individual", "part", "wrong", "occluded", "answered")
        )
        return other if is_same else replace(self, track=other.track)

    def open_segments(self, span: range, *, backward: bool) -> Iterator[Segment]:
        """What must be tracked for the point to be known, and not stale, in all frames of ``span``.

        A segment reaches from anchor to anchor, also if those lie outside the span, or else to an end of the
        span: to its start only with ``backward``.
        """
        if self.kind is not Kind.TRACKED:
            return
        changed = span.start + np.flatnonzero(self.is_open[span.start : span.stop])
        reach = span if backward else range(self.anchors[0].t, span.stop)
        for frames in plan_correction((anchor.t for anchor in self.anchors), changed, reach):
            yield Segment(self.key, tuple(anchor for anchor in self.anchors if anchor.t in frames), frames)


def placed_entry(x: float, y: float, *, is_stale: bool | np.bool_ = False) -> tuple:
    """The entry of ``TRACK`` at an anchor."""
    return (x, y), True, 1.0, True, is_stale, False


def without_keyframes(detected: Shaped[np.ndarray, " T"], frames: Iterable[int]) -> Shaped[np.ndarray, " T"]:
    """Doubt a detector's track where it was led through labels that have been taken back since."""
    if not (led := [t for t in frames if detected["confidence"][t] == 1]):
        return detected
    detected = detected.copy()
    for t in led:
        near = detected[max(0, t - REACH) : t + REACH + 1]  # a view
        was_led = near["settled"] & near["visible"]
        near["confidence"][was_led] = detected["confidence"][t] = UNSURE / 2
        near["settled"][was_led] = False
    return detected


def track_json(track: Shaped[np.ndarray, " L"]) -> dict[str, Any]:
    """Entries of ``TRACK`` for the page, rounded for display."""
    return {
        "xy": track["tracks"].astype(float).round(2).tolist(),
        "visible": track["visible"].tolist(),
        "confidence": track["confidence"].astype(float).round(3).tolist(),
    }


def packed_track(track: Shaped[np.ndarray, " T"]) -> dict[str, Any]:
    """The bytes of a track from its first known frame to its last: as numbers, an hour of it is too slow."""
    known = np.flatnonzero(track["known"])
    first, last = (int(known[0]), int(known[-1])) if len(known) else (0, -1)
    entries = track[first : last + 1].astype(TRACK.newbyteorder("<"), copy=False)
    return {"first": first, "packed": b64encode(entries.tobytes()).decode()}


def checked_name(text: object) -> str:
    """Normalise a point's name; raises UserError for an invalid one."""
    if not isinstance(text, str):
        raise UserError("name: expected text")
    name = " ".join("".join(letter if letter.isprintable() else " " for letter in text).split())
    if len(name) > MAX_NAME:
        raise UserError(f"a name has at most {MAX_NAME} letters, not {len(name)}")
    return name


def point_names(given: Sequence[str]) -> list[str]:
    """The names of a file or a detector as the page can take them: short, and each once."""
    names = [checked_name(name[:MAX_NAME]) for name in given]
    if len(set(named := list(filter(None, names)))) == len(named):
        return names
    numbered = iter(distinct([name[: MAX_NAME - 8] for name in named]))
    return [name and next(numbered) for name in names]


def entries_of(tracks: Tracks) -> Shaped[np.ndarray, "*B"]:
    """Tracks as known entries of ``TRACK``."""
    entries = np.zeros(tracks.visible.shape, TRACK)
    entries["known"] = True
    for name in TRACK_FIELDS:
        entries[name] = getattr(tracks, name).numpy()
    if isinstance(tracks, VideoTracks):
        entries["settled"] = tracks.is_settled.numpy()
    return entries
