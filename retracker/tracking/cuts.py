"""Online detection of hard cuts: colours and structure change and, unlike after a flash, do not return."""

from collections.abc import Sequence
from itertools import pairwise, product

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Int, UInt8
from torch import Tensor

from retracker.types import Tracks

WIDTH, HEIGHT = 64, 36  # px, of the thumbnails that are compared
TILE = (12, 16)  # px, rows and columns
RADIUS = 8  # px by which a tile may have moved from a frame to the next: an eighth of the picture's width
FLAT = 3.0  # grey levels; tiles with a smaller deviation look alike everywhere
BINS = 8  # per channel
# In real videos without a cut the colours of neighbouring frames differ by 0.03, at most by 0.22; those of
# different videos by 0.77. Where they differ the light may have changed: then the structure is still found.
OTHER_COLOURS = 0.2
SAME_STRUCTURE = 0.8
CONFIDENT, IN_A_ROW = 0.5, 3  # after a cut, a point must exceed this confidence in so many frames
FLASH = 4  # frames after which the picture before a flash is back

Thumbnail = UInt8[np.ndarray, "h w 3"]


class CutFinder:
    """Detects cuts frame by frame, from thumbnails."""

    def __init__(self) -> None:
        self.cuts: list[int] = []  # the first frames of all shots but the first; a flash is withdrawn again
        self._count = 0
        self._last: Thumbnail | None = None
        self._before_cut: Thumbnail | None = None  # while the latest cut may still be a flash

    def see(self, frame: UInt8[Tensor, "3 H W"]) -> None:
        """Take the next frame."""
        small = thumbnail(frame)
        if self._before_cut is not None and not differ(self._before_cut, small):
            self.cuts.pop()
            self._before_cut = None
        elif self._before_cut is None or self._count - self.cuts[-1] >= FLASH:
            self._before_cut = None
            if self._last is not None and differ(self._last, small):
                self.cuts.append(self._count)
                self._before_cut = self._last
        self._last, self._count = small, self._count + 1


def thumbnail(frame: UInt8[Tensor, "3 H W"]) -> Thumbnail:
    """A downscaled frame; large ones are subsampled first, for speed."""
    step = max(1, min(frame.shape[-2] // (2 * HEIGHT), frame.shape[-1] // (2 * WIDTH)))
    some = frame[:, ::step, ::step].permute(1, 2, 0).contiguous().cpu().numpy()
    return np.asarray(cv2.resize(some, (WIDTH, HEIGHT), interpolation=cv2.INTER_AREA))


def differ(one: Thumbnail, other: Thumbnail) -> bool:
    """Whether two thumbnails belong to different shots."""
    counts = [cv2.calcHist([image], [0, 1, 2], None, 3 * [BINS], 3 * [0, 256]) for image in (one, other)]
    colour_distance = 0.5 * np.abs(counts[0] - counts[1]).sum() / (WIDTH * HEIGHT)
    return bool(colour_distance >= OTHER_COLOURS) and shared_structure(one, other) < SAME_STRUCTURE


def shared_structure(one: Thumbnail, other: Thumbnail) -> float:
    """The tile correlation of two thumbnails, in the worse of both directions."""
    grey = [cv2.cvtColor(picture, cv2.COLOR_RGB2GRAY) for picture in (one, other)]
    return min(tile_correlation(*grey), tile_correlation(*grey[::-1]))


def tile_correlation(one: UInt8[np.ndarray, "h w"], other: UInt8[np.ndarray, "h w"]) -> float:
    """The mean NCC of one image's textured tiles with their best local match in the other."""
    padded = cv2.copyMakeBorder(other, RADIUS, RADIUS, RADIUS, RADIUS, cv2.BORDER_REPLICATE)
    rows, columns = TILE
    best = []
    for y, x in product(range(0, HEIGHT, rows), range(0, WIDTH, columns)):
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
        confident = shot & (found.confidence[start:end] > CONFIDENT)
        later, earlier = from_first_run(confident), from_first_run(confident.flip(0)).flip(0)
        shots.append(shot & (later | (births >= start)) & (earlier | (births < end)))
    return torch.cat(shots)


def from_first_run(confident: Bool[Tensor, "T N"]) -> Bool[Tensor, "T N"]:
    """True from the first run of ``IN_A_ROW`` confident frames on."""
    starts = torch.zeros_like(confident)
    if len(confident) >= IN_A_ROW:
        starts[: len(confident) - IN_A_ROW + 1] = confident.unfold(0, IN_A_ROW, 1).all(-1)
    return starts.int().cummax(0).values.bool()
