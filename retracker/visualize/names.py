"""The names of points beside their marks: in any script, inside the picture, and clear of one another."""

import unicodedata
import warnings
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import product

import cv2
import numpy as np
from jaxtyping import Float, UInt8
from PIL import Image, ImageDraw

from retracker.visualize.drawing import INK, Picture, font_of
from retracker.visualize.strokes import blend

MAX_LETTERS = 24  # a longer name is cut short
CORNERS = ((1, -1), (1, 1), (-1, -1), (-1, 1))  # where a name may stand, the upper right first
NUM_RINGS = 4  # of such places around a mark, each a line of text further up and down

Lettering = UInt8[np.ndarray, "_h _w"]  # how much of each pixel the letters cover
Stamp = UInt8[np.ndarray, "_h _w 4"]  # premultiplied RGBA
Box = tuple[int, int, int, int]  # left, top, right, bottom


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
    height, width = canvas.shape[:2]
    taken = np.hstack([xy - 0.8 * away, xy + 0.8 * away]).tolist()  # boxes, first those of the marks
    placed = []
    for name, point, colour in zip(names, xy.tolist(), colours.tolist(), strict=True):
        stamp = _stamp(name, size, tuple(colour))
        places = enumerate(_places(point, stamp, away, height, width))
        free = next(((rank, box) for rank, box in places if _is_free(box, taken)), None)
        if free is None:
            continue
        rank, box = free
        taken.append(box)
        placed.append((stamp, box))
        if rank >= len(CORNERS):
            nearest = np.clip(point, box[:2], box[2:])
            start = point + (nearest - point) * away / max(away, np.linalg.norm(nearest - point))
            cv2.line(canvas, start.astype(int), nearest.astype(int), colour, 1, cv2.LINE_AA)
    for stamp, (left, top, right, bottom) in placed:
        blend(canvas[top:bottom, left:right], stamp[:height, :width])


def _places(point: Sequence[float], stamp: Stamp, away: float, height: int, width: int) -> Iterator[Box]:
    """Yield the boxes inside the picture in which a name may stand, the best first."""
    x, y = point
    rows, columns = stamp.shape[:2]
    for ring, (x_sign, y_sign) in product(range(NUM_RINGS), CORNERS):
        centre_x = x + x_sign * (away + ring * rows / 2 + columns / 2)
        centre_y = y + y_sign * (0.2 * away + ring * rows + rows / 2)
        left = max(0, min(round(centre_x - columns / 2), width - columns))
        top = max(0, min(round(centre_y - rows / 2), height - rows))
        yield left, top, left + columns, top + rows


def _is_free(box: Box, taken: list) -> bool:
    left, top, right, bottom = box
    return not any(left < x1 and right > x0 and top < y1 and bottom > y0 for x0, y0, x1, y1 in taken)


@lru_cache(maxsize=256)
def _stamp(name: str, size: int, colour: tuple) -> Stamp:
    """Colour the letters of a name, and give them a dark outline."""
    lettering = _lettering(name, size)
    side = 2 * _stroke(size) + 1
    outline = cv2.dilate(lettering, np.ones((side, side), np.uint8))
    stamp = np.zeros((*lettering.shape, 4))
    for cover, ink in ((outline, INK), (lettering, colour)):
        share = cover[..., None] / 255
        stamp = (1 - share) * stamp + share * np.array([*ink, 255])
    return stamp.round().astype(np.uint8)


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
