"""Pictures as RGB arrays: conversion, sizes, text, colours, and antialiased marks at sub-pixel positions.

Text is drawn in place, as in OpenCV: a copy of the frame for each label would be slow.
"""

import importlib
from collections.abc import Sequence
from functools import lru_cache

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, Shaped, UInt8
from PIL import Image, ImageDraw, ImageFont
from torch import Tensor

from retracker.media.layout import interleaved
from retracker.visualize.strokes import LINE, SHIFT, SUPERSAMPLE, paint_strokes, strokes_of

Picture = UInt8[np.ndarray, "_h _w 3"]  # RGB
Colour = tuple[int, int, int]
Colours = Colour | Shaped[np.ndarray, "... 3"]  # one or many; RGB 0..255
Position = Sequence[float | int] | Float[np.ndarray, "2"]  # (x, y), raster px
Font = ImageFont.FreeTypeFont | ImageFont.ImageFont
BUILT_IN = "°…"  # what is used of Pillow's own font, beyond ASCII
INK, PAPER, WHITE = (16, 16, 20), (245, 245, 245), (255, 255, 255)
PANEL = (24, 24, 28)  # below text, and between pictures in a grid
GAP_PX = 8  # between pictures
LUMA = np.array([0.299, 0.587, 0.114])
DARK = 105.0  # luma below which a colour needs a light rim to stand out from a dark picture
FAR_PX = 30_000.0  # positions beyond it are as good as there
RIM, RIM_OPACITY = 0.3, 0.7  # of a mark: width as a share of its radius
LINE_RIM_OPACITY = 0.4  # times that of the line
# Colours of few points, which must differ wherever they lie: far apart in CIELAB, none dark.
DISTINCT: tuple[Colour, ...] = (
    (255, 92, 80),
    (70, 165, 255),
    (255, 225, 40),
    (60, 205, 75),
    (235, 110, 255),
    (60, 240, 235),
    (255, 155, 20),
    (255, 190, 215),
    (150, 130, 255),
    (185, 115, 60),
    (190, 255, 170),
)


def to_array(image: UInt8[Tensor, "3 h w"]) -> Picture:
    """A writable copy of an image, channels last, as OpenCV wants it."""
    return interleaved(image, copy=True)


def to_image(array: Picture) -> UInt8[Tensor, "3 h w"]:
    return torch.from_numpy(np.ascontiguousarray(array.transpose(2, 0, 1)))


def resized(image: Picture, factor: float | int) -> Picture:
    """An image enlarged or reduced."""
    height, width = (max(1, round(factor * side)) for side in image.shape[:2])
    how = cv2.INTER_AREA if factor < 1 else cv2.INTER_CUBIC
    return cv2.resize(image, (width, height), interpolation=how)


def backdrop(image: UInt8[Tensor, "3 H W"], zoom: int, dimming: float | int) -> Picture:
    """An image enlarged, and faded towards its dark grey version (0: not at all), so that marks stand out."""
    zoomed = interleaved(image) if zoom == 1 else resized(interleaved(image), zoom)
    mixture = (1 - dimming) * np.eye(3) + 0.35 * dimming * LUMA  # of a pixel's channels, a row for each
    return cv2.transform(zoomed, mixture)


def join_horizontally(pictures: Sequence[Picture], gap: int = GAP_PX, colour: Colour = WHITE) -> Picture:
    """Images side by side, aligned at the top."""
    height = max(len(picture) for picture in pictures)
    width = sum(picture.shape[1] for picture in pictures) + gap * (len(pictures) - 1)
    sheet = np.full((height, width, 3), colour, np.uint8)
    left = 0
    for picture in pictures:
        sheet[: len(picture), left : left + picture.shape[1]] = picture
        left += picture.shape[1] + gap
    return sheet


def join_vertically(pictures: Sequence[Picture], gap: int = 0) -> Picture:
    """Images below one another, aligned at the left, on a dark background."""
    return join_horizontally([picture.swapaxes(0, 1) for picture in pictures], gap, PANEL).swapaxes(0, 1)


def mark_size(height: int, width: int) -> float:
    """The radius of a point's mark in pixels, in proportion to the image."""
    return max(2.6, 0.0085 * (height * width) ** 0.5)


def rainbow(xy: Float[np.ndarray, "n 2"], height: int, width: int) -> list[Colour]:
    """One colour per point, light enough for a dark rim. Few points have colours that all differ.

    Of more, neighbours look alike and far points differ: hue follows the position.
    """
    if len(xy) <= len(DISTINCT):
        return list(DISTINCT[: len(xy)])
    along = 0.8 * xy[:, 1] / height + 0.2 * xy[:, 0] / width
    hue = 170 * np.nan_to_num(np.clip(along, 0, 1))  # OpenCV's hues end at 180; stop before red returns
    colours = hues(hue, saturation=190, value=255).astype(float)
    luma = colours @ LUMA
    white = ((DARK + 10 - luma) / (255 - luma)).clip(min=0)[:, None]
    return [(int(r), int(g), int(b)) for r, g, b in (1 - white) * colours + 255 * white]


def hues(hue: Float[np.ndarray, " n"], saturation: int, value: int) -> UInt8[np.ndarray, "n 3"]:
    """RGB of OpenCV's hues, 0..180."""
    tint = np.stack([hue, np.full_like(hue, saturation), np.full_like(hue, value)], axis=-1)
    return cv2.cvtColor(tint[None].astype(np.uint8), cv2.COLOR_HSV2RGB)[0] if len(hue) else tint.astype("u1")


def text(image: Picture, xy: Position, words: str, size: float | int, *, anchor: str = "la") -> None:
    """Write a line of light text, outlined in dark, into ``image``; ``anchor`` as PIL names it."""
    (x, y), stroke = xy, max(1, round(size / 12))
    top = max(0, int(y - 2 * size))
    band = image[top : int(y + 2 * size) + 2]  # PIL works on a copy: a narrow one is fast
    picture, font = Image.fromarray(band), font_of(words, size) or _font(None, size)
    draw = ImageDraw.Draw(picture)
    draw.text((x, y - top), words, PAPER, font, anchor, stroke_width=stroke, stroke_fill=INK)
    band[:] = picture


def text_width(words: str, size: float | int) -> float:
    """How wide a line of text is, px."""
    return (font_of(words, size) or _font(None, size)).getlength(words)


def font_of(words: str, size: float | int) -> Font | None:
    """A font that has the letters of a text; None if none is installed."""
    if all(letter.isascii() or letter in BUILT_IN for letter in words):
        return _font(None, size)
    entry = importlib.import_module("retracker.visualize.fonts").font_for(words)  # matplotlib is slow to load
    return entry and _font(entry.fname, size)


@lru_cache(maxsize=64)
def _font(file: str | None, size: float | int) -> Font:
    size = max(1, round(size))
    return ImageFont.load_default(size) if file is None else ImageFont.truetype(file, size)


def caption(words: str, width: int, size: float | int) -> Picture:
    """A dark strip with a line of text, to stand above or below a picture of that width."""
    strip = np.full((round(1.8 * size), width, 3), PANEL, np.uint8)
    text(strip, (size / 2, len(strip) / 2), words, min(size, width / 16), anchor="lm")
    return strip


def colour_scale(colours: Shaped[np.ndarray, "k 3"], ends: tuple[str, str], size: float | int) -> Picture:
    """A colour bar with labelled ends, as high as a ``caption`` of that size."""
    length, gap, height = round(6 * size), 0.6 * size, round(1.8 * size)
    left = round(2 * gap + text_width(ends[0], size))
    width = round(left + length + 2 * gap + text_width(ends[1], size))
    panel = np.full((height, width, 3), PANEL, np.uint8)
    shown = colours[np.linspace(0, len(colours) - 1, length).round().astype(int)]
    panel[round(0.32 * height) : round(0.68 * height), left : left + length] = shown
    text(panel, (gap, height / 2), ends[0], size, anchor="lm")
    text(panel, (width - gap, height / 2), ends[1], size, anchor="rm")
    return panel


class Layer:
    """An RGBA layer of antialiased marks; each has a contrasting rim, to be visible on any background."""

    def __init__(self, height: int, width: int) -> None:
        self.size = (height, width)
        self._strokes: list[np.ndarray] = []

    def lines(
        self,
        ends: Float[np.ndarray, "n 2 2"],  # raster px
        radius: float | Float[np.ndarray, " n"],  # px, half the width
        opacity: float | Float[np.ndarray, " n"],  # 0..1
        colour: Colour | Float[np.ndarray, "n 3"],  # 0..255
        rim: float | int = 0,  # px
    ) -> None:
        """Draw many lines: where they cross, the most opaque is on top."""
        order = np.argsort(np.broadcast_to(opacity, len(ends)), kind="stable")
        radii, opacities = (np.broadcast_to(values, len(ends))[order] for values in (radius, opacity))
        colours, places = np.broadcast_to(colour, (len(ends), 3))[order], _fixed(ends)[order]
        rims = [(radii + rim, _premultiplied(_rims(colours), LINE_RIM_OPACITY * opacities))] if rim else []
        for half, inks in [*rims, (radii, _premultiplied(colours, opacities))]:
            widths = (2 * SUPERSAMPLE * half - 1).round().clip(min=1)
            self._strokes.append(strokes_of(places, LINE, widths, inks))

    def dot(self, xy: Position, radius: float, colour: Colours) -> None:
        """Draw a filled disc with a rim."""
        self._marks(np.array([xy], float), np.array([True]), np.array([colour], float), radius)

    def ring(self, xy: Position, radius: float, colour: Colours) -> None:
        """Draw a hollow circle with a fine rim on both sides."""
        self._marks(np.array([xy], float), np.array([False]), np.array([colour], float), radius)

    def points(
        self,
        places: Float[np.ndarray, "n 2"],
        visible: Bool[np.ndarray, " n"],
        colours: Float[np.ndarray, "n 3"],
        radius: float,
        hidden: str,
    ) -> None:
        """Draw a mark at each place, those of visible points on top; ``hidden`` as in a ``TrackStyle``."""
        shown = np.flatnonzero(visible | (hidden != "skip"))
        shown = shown[np.argsort(visible[shown], kind="stable")]
        self._marks(places[shown], visible[shown] | (hidden == "dot"), colours[shown], radius)

    def _marks(
        self,
        places: Float[np.ndarray, "n 2"],
        filled: Bool[np.ndarray, " n"],
        colours: Shaped[np.ndarray, "n 3"],
        radius: float,
    ) -> None:
        """Dots and rings, each of two circles: its rim, then its colour."""
        dot_rim, half, ring_rim = (
            max(0.8, RIM * radius),
            max(0.5, 0.17 * radius),
            max(0.8, 0.6 * RIM * radius),
        )
        dot = [(SUPERSAMPLE * outer - 0.25, cv2.FILLED) for outer in (radius + dot_rim, radius)]
        ring = [
            (SUPERSAMPLE * radius, max(1, round(2 * SUPERSAMPLE * x - 1))) for x in (half + ring_rim, half)
        ]
        rims = _premultiplied(_rims(colours), np.full(len(places), RIM_OPACITY))
        inks = np.stack([rims, _premultiplied(colours, np.ones(len(places)))], axis=1).reshape(-1, 4)
        radii, thicknesses = np.where(filled[:, None, None], dot, ring).reshape(-1, 2).T
        centres = _fixed(places.astype(float)).repeat(2, axis=0)
        self._strokes.append(strokes_of(centres[:, None], (radii * 2**SHIFT).round(), thicknesses, inks))

    def paint(self, image: Picture) -> None:
        """Paint the layer into ``image``."""
        if self._strokes:
            paint_strokes(image, np.concatenate(self._strokes))

    def onto(self, image: Picture) -> Picture:
        """A copy of ``image`` with the layer on top."""
        painted = image.copy()
        self.paint(painted)
        return painted


def link_views(
    views: Sequence[Picture],
    places: Float[np.ndarray, "2 n 2"],  # raster px of each view
    visible: Bool[np.ndarray, "2 n"],
    colours: Float[np.ndarray, "n 3"],
    radius: float,
    hidden: str = "ring",
) -> Picture:
    """Two views side by side with marks, and lines between those of points that are visible in both."""
    sheet, right = join_horizontally(views), views[0].shape[1] + GAP_PX
    lines, both = Layer(*sheet.shape[:2]), visible.all(0)
    ends = np.stack([places[0], places[1] + np.array([right, 0.0])], axis=1)  # n 2 2
    opacity = min(0.75, 60 / max(1, len(colours)))  # many lines are fainter, not to hide the pictures
    lines.lines(ends[both], max(0.5, 0.2 * radius), opacity, colours[both])
    sheet = lines.onto(sheet)
    for left, view, xy, seen in zip((0, right), views, places, visible, strict=True):
        marks = Layer(*view.shape[:2])  # clipped to their own view
        marks.points(xy, seen, colours, radius, hidden)
        part = sheet[: len(view), left : left + view.shape[1]]
        part[:] = marks.onto(part)
    return sheet


def _fixed(xy: Float[np.ndarray, "*B 2"]) -> np.ndarray:
    """Raster px in OpenCV's fixed-point coordinates, which count from the centre of a pixel."""
    return ((SUPERSAMPLE * xy.clip(-FAR_PX, FAR_PX) - 0.5) * 2**SHIFT).round().astype(int)


def _premultiplied(colours: Shaped[np.ndarray, "n 3"], opacity: Float[np.ndarray, " n"]) -> np.ndarray:
    """RGB times opacity, and the opacity."""
    return np.column_stack([colours * opacity[:, None], 255 * opacity])


def _rims(colours: Colours) -> Int[np.ndarray, "*B 3"]:
    """Dark for a light colour, light for a dark one."""
    return np.where((np.matmul(colours, LUMA) > DARK)[..., None], INK, PAPER)
