"""The names of points beside their marks: in any script, inside the picture, and clear of one another."""

import unicodedata
import warnings
from collections.abc import Sequence
from functools import lru_cache

import cv2
import numpy as np
from jaxtyping import Float, UInt8
from PIL import Image, ImageDraw

from retracker.visualize.drawing import INK, Picture, font_of

MAX_LETTERS = 24  # a longer name is cut short
CORNERS = np.array([[1, -1], [1, 1], [-1, -1], [-1, 1]])  # where a name may stand, the upper right first
NUM_RINGS = 4  # of such places around a mark, each a line of text further up and down

Lettering = UInt8[np.ndarray, "_h _w"]  # how much of each pixel the letters cover


def add_names(
    canvas: Picture,
    names: Sequence[str],
    xy: Float[np.ndarray, "n 2"],
    colours: Float[np.ndarray, "n 3"],
    size: int,
    away: float,
) -> None:
    """Write each name, with letters of ``size`` pixels, at least ``away`` pixels from its point.

    A name that has to stand further off gets a line to its point. One that finds no room is left out.
    """
    taken = np.hstack([xy - 0.8 * away, xy + 0.8 * away])  # boxes (left, top, right, bottom), first the marks
    placed = []
    for name, point, colour in zip(names, xy, colours, strict=True):
        lettering = _lettering(name, size)
        boxes = _places(point, lettering, away, canvas)
        overlaps = (boxes[:, None, :2] < taken[:, 2:]) & (boxes[:, None, 2:] > taken[:, :2])  # places taken 2
        free = np.flatnonzero(~overlaps.all(-1).any(-1))
        if not len(free):
            continue
        box = boxes[free[0]]
        taken = np.vstack([taken, box])
        placed.append((lettering, box, colour))
        if free[0] >= len(CORNERS):
            nearest = point.clip(box[:2], box[2:])
            start = point + (nearest - point) * away / max(away, np.linalg.norm(nearest - point))
            cv2.line(canvas, start.astype(int), nearest.astype(int), colour.tolist(), 1, cv2.LINE_AA)
    for lettering, box, colour in placed:
        _stamp(canvas[box[1] : box[3], box[0] : box[2]], lettering, colour, _stroke(size))


def _places(point: Float[np.ndarray, "2"], lettering: Lettering, away: float, canvas: Picture) -> np.ndarray:
    """The boxes inside the picture in which a name may stand, the best first."""
    extent = np.array(lettering.shape[::-1])
    distances = away + np.arange(NUM_RINGS)[:, None, None] * extent[1] * np.array([0.5, 1])  # rings 1 2
    centres = point + (CORNERS * (distances + extent / 2 - [0, 0.8 * away])).reshape(-1, 2)
    room = np.maximum(np.array(canvas.shape[1::-1]) - extent, 0)
    starts = (centres - extent / 2).round().clip(0, room).astype(int)
    return np.hstack([starts, starts + extent])


def _stamp(part: Picture, lettering: Lettering, colour: Float[np.ndarray, "3"], stroke: int) -> None:
    """Write letters with a dark outline into a part of a picture."""
    outline = cv2.dilate(lettering, np.ones((2 * stroke + 1, 2 * stroke + 1), np.uint8))
    for cover, ink in ((outline, np.array(INK)), (lettering, colour)):
        share = cover[: len(part), : part.shape[1], None] / 255
        part[:] = ((1 - share) * part + share * ink).round()


def _stroke(size: int) -> int:
    return max(1, round(size / 12))


@lru_cache(maxsize=256)
def _lettering(name: str, size: int) -> Lettering:
    """A name on one line, with a margin for its outline."""
    words = unicodedata.normalize("NFC", " ".join(name.split()))
    words = words if len(words) <= MAX_LETTERS else words[: MAX_LETTERS - 1] + "…"
    font = font_of(words, size)
    if font is None:
        remedy = "install one for its script, such as a Noto font"
        warnings.warn(f"no installed font has all letters of the name {name!r}; {remedy}", stacklevel=1)
    picture = Image.new("L", (3 * size * (len(words) + 1), 3 * size))
    ImageDraw.Draw(picture).text((size, 2 * size), words, 255, font or font_of("", size), "ls")
    sheet = np.array(picture)
    left, top, width, height = cv2.boundingRect(sheet)
    return np.pad(sheet[top : top + height, left : left + width], _stroke(size) + 1)
