"""What a project says of one video: which file it is, its link to a setup, its labels and its edits."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from operator import index
from typing import Any, NamedTuple, NotRequired, TypedDict

from retracker.study.project.detector import Exchange
from retracker.study.project.imported import Imported
from retracker.study.project.measuring import Measuring
from retracker.study.project.points import checked_name
from retracker.study.setup.links import SetupLink

Rows = Sequence[Sequence[Any]]


class Chosen(NamedTuple):
    """The first and the last frame that the user has chosen with I and O. They overrule the trial's rule."""

    first: int | None = None
    last: int | None = None

    def among(self, num_frames: int) -> range:
        return range(self.first or 0, num_frames if self.last is None else self.last + 1)


class PointEntry(TypedDict):
    """A point without its track. Reviewed results hold a hash of this JSON, so it is kept as it was read."""

    id: int
    name: str
    hue: float
    anchors: Rows  # t, x, y
    wrong: NotRequired[Rows]  # first and last frames
    kind: NotRequired[str]
    individual: NotRequired[str]
    part: NotRequired[str]
    predicted: NotRequired[Sequence[int]]
    occluded: NotRequired[Rows]
    intervals: NotRequired[Mapping[str, Rows]]  # "hidden" and "right": first, last and answered frames
    # How a study makes its track again from the detector's result.
    column: NotRequired[int]
    replaced: NotRequired[Rows]
    approved: NotRequired[Rows]  # with dismissed, in place of the intervals up to version 8
    dismissed: NotRequired[Rows]
    tracks: NotRequired[str | None]  # the file that has the outcome


@dataclass(frozen=True, kw_only=True)
class VideoFacts:
    """How a video is known again."""

    name: str
    bytes: int
    height: int
    width: int
    num_frames: int | None = None  # None: it has not been opened
    pixel_aspect: float | None = None
    sha256: str = ""
    path: str = ""  # in a study, from its project
    sample: str = ""  # in a study, in place of the full hash

    @staticmethod
    def from_json(entries: Mapping[str, Any]) -> VideoFacts:
        num_frames, aspect = entries["num_frames"], entries.get("pixel_aspect")
        texts: dict[str, Any] = {name: str(entries.get(name) or "") for name in ("sha256", "path", "sample")}
        return VideoFacts(
            **texts,
            name=str(entries["name"]),
            bytes=int(entries["bytes"]),
            height=int(entries["height"]),
            width=int(entries["width"]),
            num_frames=None if num_frames is None else int(num_frames),
            pixel_aspect=float(aspect) if aspect else None,
        )

    def to_json(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if value or name not in ("path", "sample")}


@dataclass(frozen=True, kw_only=True)
class VideoRecord:
    """The work on one video, without its tracks."""

    video: VideoFacts
    link: SetupLink = SetupLink()
    chosen: Chosen = Chosen()
    measuring: Measuring = Measuring()
    points: Sequence[PointEntry] = ()
    exchanges: tuple[Exchange, ...] = ()
    removed: frozenset[str] = frozenset()  # the names of points
    suggested: frozenset[int] = frozenset()  # frames to label
    imported: Imported | None = Imported()  # None: an earlier release has not noted it
    result: str = ""  # identifies the detector's result that was reviewed
    detected: float = 0.0  # the share of the chosen frames that it covers

    @staticmethod
    def from_json(about: Mapping[str, Any]) -> VideoRecord:
        """Raises one of ``UNREADABLE``. Its points are checked when they are built."""
        points = list(about["points"])
        return VideoRecord(
            video=VideoFacts.from_json(about["film"]),
            link=SetupLink.from_json(about["setup"]),
            chosen=Chosen(*(None if t is None else index(t) for t in about["chosen"])),
            measuring=Measuring().updated(about["measuring"], [point["id"] for point in points]),
            points=points,
            exchanges=tuple(Exchange(index(t), dict(partners)) for t, partners in about.get("exchanges", ())),
            removed=frozenset(map(checked_name, about.get("removed", ()))),
            suggested=frozenset(map(index, about.get("suggested", ()))),
            imported=None if about.get("imported") is None else Imported.from_json(about["imported"]),
            result=str(about.get("result", "")),
            detected=float(about.get("detected", 0)),
        )

    def to_json(self) -> dict[str, Any]:
        return {
            "film": self.video.to_json(),
            "setup": self.link.to_json(),
            "chosen": self.chosen,
            "measuring": self.measuring.to_json(),
            "points": self.points,
            "exchanges": self._exchange_rows,
            "removed": sorted(self.removed),
            "suggested": sorted(self.suggested),
            "imported": self.imported and self.imported.to_json(),
            "result": self.result,
            "detected": self.detected,
        }

    @property
    def was_opened(self) -> bool:
        """Whether it is more than a link to a setup, which a video can get without being opened."""
        return self.video.num_frames is not None

    @property
    def has_tracks(self) -> bool:
        return any(point.get("tracks") for point in self.points)

    @property
    def _exchange_rows(self) -> Rows:
        return [(t, list(partners.items())) for t, partners in self.exchanges]


def edits_hash(record: VideoRecord | None) -> str:
    """Hash all of a record that its reviewed file depends on; empty if that is nothing."""
    if record is None or not record.points:
        return ""
    span = record.chosen.among(record.video.num_frames or 0)
    edits = [record.points, record._exchange_rows, [span.start, span.stop - 1]]
    return sha256(json.dumps(edits, sort_keys=True).encode()).hexdigest()[:24]
