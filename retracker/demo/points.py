"""A point with its query, corrections and track; and the demo's error type."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple

import cv2
import numpy as np
from jaxtyping import Shaped

LIGHTNESS, CHROMA = 74.0, 60.0  # of CIELAB, in which all hues are equally light, unlike HSL
MAX_NAME = 60  # characters
# A point in one frame: the fields of ``Tracks``, and whether it was tracked or placed by the user there.
TRACK_FIELDS = ("tracks", "visible", "confidence")
TRACK = np.dtype([("tracks", np.float32, 2), ("visible", bool), ("confidence", np.float32), ("known", bool)])


class UserError(ValueError):
    """A refused request. Its message goes to the browser, and must not contain paths of the server."""

    def __init__(self, message: str, status: int = HTTPStatus.BAD_REQUEST) -> None:
        super().__init__(message)
        self.status = status


@contextmanager
def naming(path: Path, name: str) -> Iterator[None]:
    """Turn errors of a file into UserError, with its display name in place of its path."""
    try:
        yield
    except UserError:
        raise
    except (ValueError, OSError) as error:
        text = " ".join(str(error).split()).replace(str(path), name)
        readable = isinstance(error, ValueError | FileNotFoundError) and str(path.parent) not in text
        raise UserError(text if readable else f"{name}: cannot be used ({type(error).__name__})") from error


class Anchor(NamedTuple):
    """A position that the user set: frame, and px of the video."""

    t: int
    x: float
    y: float


class Segment(NamedTuple):
    """A stretch of a point to track: from an anchor, forward or backward, to the exclusive frame ``end``."""

    key: int
    start: Anchor
    end: int


@dataclass(frozen=True)
class Point:
    """A point: its anchors (the query, then its corrections) in the order of their frames, and its track."""

    key: int
    hue: float  # degrees
    anchors: tuple[Anchor, ...]
    track: Shaped[np.ndarray, " T"]  # of TRACK; tracking writes into it
    name: str = ""  # empty: it is shown by its key
    wrong: tuple[tuple[int, int], ...] = ()  # first and last frames of stretches that the user has rejected

    @staticmethod
    def create(key: int, hue: float, anchor: Anchor, num_frames: int) -> "Point":
        """A point that is known only at its query."""
        return Point(key, hue, (), np.zeros(num_frames, TRACK)).corrected(anchor)

    @property
    def colour(self) -> list[int]:
        """RGB, 0..255: on the page and in videos."""
        angle = np.deg2rad(self.hue)
        lab = np.array([[[LIGHTNESS, CHROMA * np.cos(angle), CHROMA * np.sin(angle)]]], np.float32)
        return (255 * cv2.cvtColor(lab, cv2.COLOR_Lab2RGB)[0, 0]).round().astype(int).tolist()

    def corrected(self, anchor: Anchor) -> "Point":
        """A copy with a new anchor; the track from there to the next anchor is dropped.

        Before the first anchor, all that was tracked backward is dropped, too. A wrong stretch that holds the
        anchor loses its mark.
        """
        others, track = [old for old in self.anchors if old.t != anchor.t], self.track.copy()
        start = anchor.t if any(old.t < anchor.t for old in others) else 0
        end = min((old.t for old in others if old.t > anchor.t), default=None)
        track["known"][start:end] = False
        track[anchor.t] = (anchor.x, anchor.y), True, 1.0, True
        wrong = tuple((first, last) for first, last in self.wrong if not first <= anchor.t <= last)
        return replace(self, anchors=tuple(sorted([*others, anchor])), track=track, wrong=wrong)

    def with_wrong(self, stretches: Iterable[Any]) -> "Point":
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

    def with_track_of(self, other: "Point | None") -> "Point":
        """The point with the track of ``other``, if that has the same anchors."""
        if other is None or other.anchors != self.anchors:
            return self
        is_same = (other.name, other.wrong) == (self.name, self.wrong)
        return other if is_same else replace(self, track=other.track)

    def open_segments(self, span: range, *, backward: bool) -> Iterator[Segment]:
        """The stretches in one direction in which the point is not known in all frames of ``span``.

        They start at an anchor, also if that lies outside the span.
        """
        known, first = self.track["known"], self.anchors[0]
        if backward:
            if not known[span.start : min(first.t, span.stop)].all():
                yield Segment(self.key, first, span.start - 1)
            return
        ends = [min(anchor.t, span.stop) for anchor in self.anchors[1:]]
        for start, end in zip(self.anchors, [*ends, span.stop], strict=True):
            if not known[max(start.t, span.start) : end].all():
                yield Segment(self.key, start, end)


born, corrected = Point.create, Point.corrected  # as scripts of version 0.1 call them


def track_json(track: Shaped[np.ndarray, " L"]) -> dict[str, Any]:
    """Entries of ``TRACK`` for the page, rounded for display."""
    return {
        "xy": track["tracks"].astype(float).round(2).tolist(),
        "visible": track["visible"].tolist(),
        "confidence": track["confidence"].astype(float).round(3).tolist(),
    }


def checked_name(text: object) -> str:
    """Normalise a point's name; raises UserError for an invalid one."""
    if not isinstance(text, str):
        raise UserError("name: expected text")
    name = " ".join("".join(letter if letter.isprintable() else " " for letter in text).split())
    if len(name) > MAX_NAME:
        raise UserError(f"a name has at most {MAX_NAME} letters, not {len(name)}")
    return name
