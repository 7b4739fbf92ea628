"""Close-ups of the longest stretches in which a point is not right: a sheet with a row for each."""

from dataclasses import dataclass
from itertools import groupby

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.media.sources import FrameSource
from retracker.types import Tracks
from retracker.visualize.drawing import (
    PANEL,
    Picture,
    caption,
    join_horizontally,
    join_vertically,
    text,
    to_array,
    to_image,
)

ROWS, COLUMNS = 5, 6
TILE_PX = 220
TEXT_PX = 14
NARROWEST, WIDEST = 16, 48  # tolerances that a tile spans
GREEN, RED = (70, 230, 90), (255, 70, 70)
LEGEND = "green circle: the label and its tolerance     red cross: the track"


@dataclass(frozen=True, kw_only=True)
class Failure:
    """Labelled frames in a row in which one point is not right."""

    point: int
    frames: list[int]
    before: int  # the labelled frame before them

    def shown(self) -> list[int]:
        """The frame before, and then frames that lie ever further apart: the cause is at the start."""
        count = len(self.frames)
        places = np.geomspace(1, count, COLUMNS - 1).round().astype(int)
        places = np.maximum(places, np.arange(1, COLUMNS))
        return [self.before, *(self.frames[place - 1] for place in places if place <= count)]


def longest_failures(
    missed: Bool[Tensor, "T N"], labelled: Bool[Tensor, "T N"], ids: list[int]
) -> list[Failure]:
    """The longest first. A point's first label is given, so it is never ``missed``.

    Points of one id are clicks on the same thing: of their failures that end together, the longest is kept.
    """
    failures = []
    for point in range(missed.shape[1]):
        before = 0
        is_missed = missed[:, point].tolist()
        for failed, group in groupby(labelled[:, point].nonzero()[:, 0].tolist(), is_missed.__getitem__):
            frames = list(group)
            if failed:
                failures.append(Failure(point=point, frames=frames, before=before))
            before = frames[-1]
    distinct: dict[tuple[int, int], Failure] = {}
    for failure in sorted(failures, key=lambda failure: -len(failure.frames)):
        distinct.setdefault((ids[failure.point], failure.frames[-1]), failure)
    return list(distinct.values())[:ROWS]


def draw_failures(
    source: FrameSource,
    failures: list[Failure],
    answer: Tracks,
    labels: Float[Tensor, "T N 2"],
    tolerance: float,
    ids: list[int],
) -> UInt8[Tensor, "3 high wide"]:
    """``ids`` are the numbers by which the points are called."""
    width = COLUMNS * TILE_PX
    rows = [caption(LEGEND, width, TEXT_PX)]
    for failure in failures:
        frames, point = failure.shown(), failure.point
        truth, tracked = labels[frames, point], answer.tracks[frames, point]
        span = float((2.4 * (tracked - truth).abs().max()).clamp(NARROWEST * tolerance, WIDEST * tolerance))
        tiles = []
        for t, image, label, xy in zip(frames, source.read(frames), truth, tracked, strict=True):
            tile = _close_up(to_array(image), label, xy, tolerance, span)
            state = f"confidence {answer.confidence[t, point]:.2f}" if answer.visible[t, point] else "hidden"
            text(tile, (TEXT_PX / 2, TEXT_PX / 2), f"frame {t}, {state}", TEXT_PX)
            tiles.append(tile)
        title = f"point {ids[point]}: not right from frame {failure.frames[0]} to {failure.frames[-1]}"
        rows += [caption(title, width, TEXT_PX), join_horizontally(tiles, colour=PANEL)]
    return to_image(join_vertically(rows))


def _close_up(
    image: Picture, label: Float[Tensor, "2"], xy: Float[Tensor, "2"], tolerance: float, span: float
) -> Picture:
    """``span`` pixels around the label. A track outside of them is at the end of a line."""
    zoom = TILE_PX / span
    middle = TILE_PX // 2
    shift_x, shift_y = (middle - zoom * (label - 0.5)).tolist()  # OpenCV counts from the centres of pixels
    to_tile = np.array([[zoom, 0, shift_x], [0, zoom, shift_y]])
    tile = cv2.warpAffine(image, to_tile, (TILE_PX, TILE_PX), flags=cv2.INTER_CUBIC, borderValue=PANEL)

    offset = zoom * (xy - label)
    reach = float(offset.abs().max())
    x, y = (middle + offset * min(1.0, TILE_PX / max(reach, 1.0))).round().to(torch.int).tolist()
    cv2.circle(tile, (middle, middle), round(zoom * tolerance), GREEN, 1, cv2.LINE_AA)
    cv2.drawMarker(tile, (x, y), RED, cv2.MARKER_TILTED_CROSS, 9, 2, cv2.LINE_AA)
    if reach > middle:
        cv2.line(tile, (middle, middle), (x, y), RED, 1, cv2.LINE_AA)
    return tile
