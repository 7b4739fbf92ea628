"""Online detection of hard cuts: colours and structure change and, unlike after a flash, do not return."""

from collections.abc import Sequence
from itertools import pairwise

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.types import Tracks

WIDTH, HEIGHT = 64, 36  # px, of the small pictures that are compared
TILE = (12, 16)  # px, rows and columns
RADIUS = 8  # px by which a tile may have moved from a frame to the next: an eighth of the picture's width
FLAT = 3.0  # grey levels; tiles with a smaller deviation look alike everywhere
BINS = 8  # per channel
# In real videos without a cut the colours of neighbouring frames differ by 0.03, at most by 0.22; those of
# different videos by 0.77. Where they differ the light may have changed: then the structure is still found.
OTHER_COLOURS = 0.2
SAME_STRUCTURE = 0.8
SURE, IN_A_ROW = 0.5, 3  # the confidence, and for how many frames, with which a point is found behind a cut
FLASH = 4  # frames after which the picture before a flash is back


class CutFinder:
    """Detects cuts frame by frame, from thumbnails."""

    def __init__(self) -> None:
        self._count = 0
        self._cuts: list[int] = []
        self._last: UInt8[np.ndarray, "h w 3"] | None = None
        # A cut that may be a flash: its frame, and the picture before it.
        self._suspect: tuple[int, UInt8[np.ndarray, "h w 3"]] | None = None

    def see(self, frame: UInt8[Tensor, "3 H W"]) -> None:
        """Take the next frame."""
        small, t, back = thumbnail(frame), self._count, False
        if self._suspect is not None:
            start, before = self._suspect
            back = not differ(before, small)
            if back or t - start >= FLASH:
                self._cuts += [] if back else [start]
                self._suspect = None
        if self._suspect is None and not back and self._last is not None and differ(self._last, small):
            self._suspect = (t, self._last)
        self._last, self._count = small, t + 1

    @property
    def cuts(self) -> list[int]:
        """The first frames of all shots but the first."""
        return [*self._cuts, *([] if self._suspect is None else [self._suspect[0]])]


def thumbnail(frame: UInt8[Tensor, "3 H W"]) -> UInt8[np.ndarray, "h w 3"]:
    """A downscaled frame; large ones are subsampled first, for speed."""
    step = max(1, min(frame.shape[-2] // (2 * HEIGHT), frame.shape[-1] // (2 * WIDTH)))
    some = frame[:, ::step, ::step].permute(1, 2, 0).contiguous().cpu().numpy()
    return np.asarray(cv2.resize(some, (WIDTH, HEIGHT), interpolation=cv2.INTER_AREA))


def differ(one: UInt8[np.ndarray, "h w 3"], other: UInt8[np.ndarray, "h w 3"]) -> bool:
    """Whether two thumbnails belong to different shots."""
    if 0.5 * np.abs(colour_histogram(one) - colour_histogram(other)).sum() < OTHER_COLOURS:
        return False
    return shared_structure(one, other) < SAME_STRUCTURE


def shared_structure(one: UInt8[np.ndarray, "h w 3"], other: UInt8[np.ndarray, "h w 3"]) -> float:
    """The tile correlation of two thumbnails, in the worse of both directions."""
    grey = [cv2.cvtColor(picture, cv2.COLOR_RGB2GRAY) for picture in (one, other)]
    return min(tile_correlation(*grey), tile_correlation(*grey[::-1]))


def colour_histogram(picture: UInt8[np.ndarray, "h w 3"]) -> Float[np.ndarray, " bins"]:
    """The normalised RGB histogram."""
    counts = cv2.calcHist([picture], [0, 1, 2], None, 3 * [BINS], 3 * [0, 256])
    return counts.ravel() / picture[..., 0].size


def tile_correlation(one: UInt8[np.ndarray, "h w"], other: UInt8[np.ndarray, "h w"]) -> float:
    """The mean NCC of one image's textured tiles with their best local match in the other."""
    padded = cv2.copyMakeBorder(other, RADIUS, RADIUS, RADIUS, RADIUS, cv2.BORDER_REPLICATE)
    rows, columns = TILE
    best = []
    for y in range(0, HEIGHT, rows):
        for x in range(0, WIDTH, columns):
            tile = one[y : y + rows, x : x + columns]
            if tile.std() > FLAT:
                near = padded[y : y + rows + 2 * RADIUS, x : x + columns + 2 * RADIUS]
                best.append(cv2.matchTemplate(near, tile, cv2.TM_CCOEFF_NORMED).max())
    return float(np.mean(best)) if best else 1.0


def visible_across_cuts(found: Tracks, births: Int[Tensor, " N"], cuts: Sequence[int]) -> Bool[Tensor, "T N"]:
    """Hide points in other shots than their query's until they are confidently re-detected.

    Points that are tracked backward enter a shot at its end.
    """
    if not cuts:
        return found.visible
    shots = []
    for start, end in pairwise([0, *cuts, len(found.visible)]):
        shot = found.visible[start:end]
        sure = shot & (found.confidence[start:end] > SURE)
        later, earlier = from_first_run(sure), from_first_run(sure.flip(0)).flip(0)
        shots.append(shot & (later | (births >= start)) & (earlier | (births < end)))
    return torch.cat(shots)


def from_first_run(sure: Bool[Tensor, "T N"]) -> Bool[Tensor, "T N"]:
    """True from the first run of ``IN_A_ROW`` confident frames on."""
    starts = torch.zeros_like(sure)
    if len(sure) >= IN_A_ROW:
        starts[: len(sure) - IN_A_ROW + 1] = sure.unfold(0, IN_A_ROW, 1).all(-1)
    return starts.int().cummax(0).values.bool()
