"""Painting antialiased lines and circles onto a picture, at a cost that follows the area they cover."""

from collections.abc import Iterator
from itertools import product

import cv2
import numpy as np
from jaxtyping import Int, UInt8

SUPERSAMPLE = 2  # strokes are drawn at so many times the size, and then averaged
SHIFT = 4  # bits of OpenCV's coordinates below a pixel
UNIT = SUPERSAMPLE * 2**SHIFT  # those coordinates in a pixel of the picture
TILE_PX = 16  # strokes on adjoining tiles are painted together
FRINGE_PX = 2  # that antialiasing adds around a stroke, at most
THICK = 3  # a line of this thickness is smoothed by the averaging alone, which takes a quarter of the time
LINE = -1  # as a radius: the stroke is no circle

# In OpenCV's terms. Both ends of a circle are its centre, and the ink is premultiplied RGBA.
STROKE = np.dtype([("ends", int, (2, 2)), ("radius", int), ("thickness", int), ("ink", float, 4)])


def strokes_of(
    ends: Int[np.ndarray, "n _ends 2"], radius: np.ndarray | int, thickness: np.ndarray, ink: np.ndarray
) -> np.ndarray:
    """Gather the fields of ``STROKE`` in one array."""
    strokes = np.empty(len(ends), STROKE)
    strokes["ends"] = ends
    strokes["radius"] = radius
    strokes["thickness"] = thickness
    strokes["ink"] = ink
    return strokes


def paint_strokes(picture: UInt8[np.ndarray, "h w 3"], strokes: np.ndarray) -> None:
    """Paint strokes into a picture. Where they overlap, the later one replaces the earlier."""
    for (left, top, width, height), group in _groups(strokes, *picture.shape[:2]):
        part = picture[top : top + height, left : left + width]
        blend(part, _rasterised(group, (left, top), *part.shape[:2]))


def blend(picture: UInt8[np.ndarray, "h w 3"], sheet: UInt8[np.ndarray, "h w 4"]) -> None:
    """Lay a sheet of premultiplied RGBA onto a picture."""
    transparency = cv2.cvtColor(255 - sheet[..., 3], cv2.COLOR_GRAY2RGB)
    behind = cv2.multiply(picture, transparency, scale=1 / 255)
    picture[:] = cv2.add(behind, cv2.cvtColor(sheet, cv2.COLOR_RGBA2RGB))


def _groups(strokes: np.ndarray, height: int, width: int) -> Iterator[tuple[list[int], np.ndarray]]:
    """Split strokes into groups that do not touch. Yield each box (left, top, width, height) and group."""
    reach = strokes["radius"] / UNIT + strokes["thickness"].clip(min=0) / (2 * SUPERSAMPLE) + FRINGE_PX
    starts, ends = strokes["ends"].swapaxes(0, 1) / UNIT
    num_tiles = np.ceil(np.array([width, height]) / TILE_PX).astype(int)
    low = np.floor((np.minimum(starts, ends) - reach[:, None]) / TILE_PX).clip(0, num_tiles).astype(int)
    high = np.ceil((np.maximum(starts, ends) + reach[:, None]) / TILE_PX).clip(0, num_tiles).astype(int)

    # Signs at the corners of the boxes add up to the number of boxes on each tile.
    corners = np.zeros(num_tiles[::-1] + 1, int)
    for (rows, row_sign), (columns, column_sign) in product([(low, 1), (high, -1)], repeat=2):
        np.add.at(corners, (rows[:, 1], columns[:, 0]), row_sign * column_sign)
    is_covered = corners.cumsum(0).cumsum(1) > 0
    count, labels, boxes, _ = cv2.connectedComponentsWithStats(is_covered.astype(np.uint8), connectivity=4)

    is_inside = (low < high).all(1)
    group_of = np.where(is_inside, labels[low[:, 1], low[:, 0]], 0)
    for group in range(1, count):
        yield (TILE_PX * boxes[group, :4]).tolist(), strokes[group_of == group]


def _rasterised(
    strokes: np.ndarray, corner: tuple[int, int], height: int, width: int
) -> UInt8[np.ndarray, "h w 4"]:
    """Draw strokes on a transparent sheet that begins at a corner (x, y) of the picture."""
    sheet = np.zeros((SUPERSAMPLE * height, SUPERSAMPLE * width, 4), np.uint8)
    starts, ends = strokes["ends"].swapaxes(0, 1) - UNIT * np.array(corner)
    radii, thicknesses = strokes["radius"].tolist(), strokes["thickness"].tolist()
    columns = _rows(starts), _rows(ends), radii, thicknesses, _rows(strokes["ink"])
    for start, end, radius, thickness, ink in zip(*columns, strict=True):
        if radius == LINE:
            edge = cv2.LINE_AA if thickness < THICK else cv2.LINE_8
            cv2.line(sheet, start, end, ink, thickness, edge, SHIFT)
        else:
            cv2.circle(sheet, start, radius, ink, thickness, cv2.LINE_AA, SHIFT)
    return cv2.resize(sheet, (width, height), interpolation=cv2.INTER_AREA)


def _rows(table: np.ndarray) -> Iterator[tuple]:
    """Yield rows one at a time: thousands of lists at once would start the garbage collector."""
    return zip(*table.T.tolist(), strict=True)
