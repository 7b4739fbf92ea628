"""A point with its query, corrections and track; and the demo's error type."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from math import isfinite
from pathlib import Path
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool, Float

GOLDEN_DEGREES = 137.508  # hues that follow one another at this angle stay far apart
GRID_HUES = 300.0  # of 360: a grid's hues go with the position and stop before they come round
LIGHTNESS, CHROMA = 74.0, 60.0  # of CIELAB, in which all hues are equally light, unlike HSL
WRONG, ABSENT, BUSY, TOO_LARGE = 400, 404, 409, 413  # of HTTP
LONGEST_NAME = 60  # letters
TRACK_FIELDS = ("xy", "visible", "confidence", "known")  # a point's arrays over frames


class UserError(ValueError):
    """A refused request. Its message goes to the browser, and must not contain paths of the server."""

    def __init__(self, sentence: str, status: int = WRONG) -> None:
        super().__init__(sentence)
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
    """A stretch to track: from an anchor, forward or backward, up to the exclusive frame ``end``."""

    key: int
    start: Anchor
    end: int

    @property
    def forward(self) -> bool:
        return self.end > self.start.t


@dataclass(frozen=True, kw_only=True)
class Point:
    """A point: its query, then its corrections, in the order of their frames, and its track."""

    key: int
    hue: float  # degrees
    anchors: tuple[Anchor, ...]
    xy: Float[np.ndarray, "T 2"]  # px
    visible: Bool[np.ndarray, " T"]
    confidence: Float[np.ndarray, " T"]
    known: Bool[np.ndarray, " T"]  # where the point was tracked or put by hand
    name: str = ""  # as a person calls it; empty: by its key

    @staticmethod
    def create(key: int, hue: float, anchor: Anchor, num_frames: int) -> "Point":
        """A point that is known only where it was put."""
        return Point(
            key=key,
            hue=hue,
            anchors=(),
            xy=np.zeros((num_frames, 2), np.float32),
            visible=np.zeros(num_frames, bool),
            confidence=np.zeros(num_frames, np.float32),
            known=np.zeros(num_frames, bool),
        ).corrected(anchor)

    @property
    def colour(self) -> list[int]:
        """RGB, 0..255: on the page and in videos."""
        turn = np.deg2rad(self.hue)
        lab = np.array([[[LIGHTNESS, CHROMA * np.cos(turn), CHROMA * np.sin(turn)]]], np.float32)
        return (255 * cv2.cvtColor(lab, cv2.COLOR_Lab2RGB)[0, 0]).round().astype(int).tolist()

    def record(self, t: int, xy: Float[np.ndarray, "2"], visible: bool, confidence: float) -> None:
        """Write one frame of the track, in place."""
        self.xy[t], self.visible[t], self.confidence[t], self.known[t] = xy, visible, confidence, True

    def corrected(self, anchor: Anchor) -> "Point":
        """A copy with a new anchor; the track from there to the next anchor is dropped.

        Before the first anchor, all that was tracked backwards is dropped, too.
        """
        others = [old for old in self.anchors if old.t != anchor.t]
        start = anchor.t if any(old.t < anchor.t for old in others) else 0
        end = min((old.t for old in others if old.t > anchor.t), default=None)
        arrays = {name: getattr(self, name).copy() for name in TRACK_FIELDS}
        arrays["known"][start:end] = False
        point = replace(self, anchors=tuple(sorted([*others, anchor])), **arrays)
        point.record(anchor.t, np.array([anchor.x, anchor.y], np.float32), visible=True, confidence=1.0)
        return point

    def with_track_of(self, other: "Point | None") -> "Point":
        """The point with what was tracked of ``other``, if that has the same anchors."""
        if other is None or other.anchors != self.anchors:
            return self
        return other if other.name == self.name else replace(other, name=self.name)

    def shortened(self, num_frames: int) -> "Point":
        """The point in the first frames only."""
        arrays = {name: getattr(self, name)[:num_frames] for name in TRACK_FIELDS}
        return replace(self, anchors=tuple(a for a in self.anchors if a.t < num_frames), **arrays)

    def open_segments(self, span: range, *, backward: bool) -> Iterator[Segment]:
        """The stretches between anchors in which the point is not tracked in all frames of ``span``.

        They start at the anchor, also where this lies outside.
        """
        ends = [*(anchor.t for anchor in self.anchors[1:]), len(self.known)]
        for start, end in zip(self.anchors, ends, strict=True):
            stop = min(end, span.stop)
            if not self.known[max(start.t, span.start) : stop].all():
                yield Segment(self.key, start, stop)
        first = self.anchors[0]
        if backward and not self.known[span.start : min(first.t, span.stop)].all():
            yield Segment(self.key, first, span.start - 1)


born, corrected = Point.create, Point.corrected  # as scripts of version 0.1 call them


def checked_name(text: object) -> str:
    """Normalise a point's name; raises UserError for an invalid one."""
    if not isinstance(text, str):
        raise UserError("name: expected text")
    name = " ".join("".join(letter if letter.isprintable() else " " for letter in text).split())
    if len(name) > LONGEST_NAME:
        raise UserError(f"a name has at most {LONGEST_NAME} letters, not {len(name)}")
    return name


def checked_anchor(t: int, xy: list[float], size: tuple[int, int], num_frames: int) -> Anchor:
    """An anchor inside the video of (height, width); raises UserError for one outside it."""
    if not 0 <= t < num_frames:
        raise UserError(f"there is no frame {t}: the video's frames are 0 to {num_frames - 1}")
    x, y = xy
    if not (isfinite(x) and isfinite(y) and 0 <= x <= size[1] and 0 <= y <= size[0]):
        raise UserError(f"the point ({x:g}, {y:g}) lies outside the frame of {size[1]} x {size[0]} px")
    return Anchor(t, float(x), float(y))
