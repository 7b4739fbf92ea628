"""Online detection of hard cuts: colours and structure change and, unlike after a flash, do not return."""

from itertools import product

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.stages.visibility.settings import CutConfig

WIDTH, HEIGHT = 64, 36  # pixels, of the thumbnails that are compared
TILE = (12, 16)  # pixels, rows and columns
RADIUS = 8  # pixels by which a tile may have moved from a frame to the next: an eighth of the image's width
BINS = 8  # of the colour histogram, per channel

Thumbnail = UInt8[np.ndarray, "h w 3"]


class CutFinder:
    """Detects cuts frame by frame, from thumbnails."""

    def __init__(self, config: CutConfig = CutConfig()) -> None:
        self._config = config
        self.cuts: list[int] = []  # the first frames of all shots but the first; a flash is withdrawn again
        self._count = 0
        self._last: Thumbnail | None = None
        self._before_cut: Thumbnail | None = None  # while the latest cut may still be a flash

    def see(self, frame: UInt8[Tensor, "3 H W"]) -> None:
        """Take the next frame."""
        small = thumbnail(frame)
        if self._before_cut is not None and not differ(self._before_cut, small, self._config):
            self.cuts.pop()
            self._before_cut = None
        elif self._before_cut is None or self._count - self.cuts[-1] >= self._config.flash_frames:
            self._before_cut = None
            if self._last is not None and differ(self._last, small, self._config):
                self.cuts.append(self._count)
                self._before_cut = self._last
        self._last = small
        self._count += 1


def thumbnail(frame: UInt8[Tensor, "3 H W"]) -> Thumbnail:
    """A downscaled frame; large ones are subsampled first, for speed."""
    step = max(1, min(frame.shape[-2] // (2 * HEIGHT), frame.shape[-1] // (2 * WIDTH)))
    some = frame[:, ::step, ::step].permute(1, 2, 0).contiguous().cpu().numpy()
    return np.asarray(cv2.resize(some, (WIDTH, HEIGHT), interpolation=cv2.INTER_AREA))


def differ(one: Thumbnail, other: Thumbnail, config: CutConfig = CutConfig()) -> bool:
    """Whether two thumbnails belong to different shots."""
    counts = [cv2.calcHist([image], [0, 1, 2], None, 3 * [BINS], 3 * [0, 256]) for image in (one, other)]
    colour_distance = 0.5 * np.abs(counts[0] - counts[1]).sum() / (WIDTH * HEIGHT)
    if colour_distance < config.colour_distance:
        return False
    return shared_structure(one, other, config) < config.same_structure


def shared_structure(one: Thumbnail, other: Thumbnail, config: CutConfig = CutConfig()) -> float:
    """The tile correlation of two thumbnails, in the worse of both directions."""
    first, second = (cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) for image in (one, other))
    forward = tile_correlation(first, second, config.flat_deviation)
    backward = tile_correlation(second, first, config.flat_deviation)
    return min(forward, backward)


def tile_correlation(
    one: UInt8[np.ndarray, "h w"], other: UInt8[np.ndarray, "h w"], flat_deviation: float
) -> float:
    """The mean NCC of one image's textured tiles with their best local match in the other."""
    padded = cv2.copyMakeBorder(other, RADIUS, RADIUS, RADIUS, RADIUS, cv2.BORDER_REPLICATE)
    rows, columns = TILE
    best = []
    for y, x in product(range(0, HEIGHT, rows), range(0, WIDTH, columns)):
        tile = one[y : y + rows, x : x + columns]
        if tile.std() > flat_deviation:
            near = padded[y : y + rows + 2 * RADIUS, x : x + columns + 2 * RADIUS]
            best.append(cv2.matchTemplate(near, tile, cv2.TM_CCOEFF_NORMED).max())
    return float(np.mean(best)) if best else 1.0
