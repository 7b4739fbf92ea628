"""Finding where a camera's setup lies in a video, by matching its background with that of the setup."""

from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path
from threading import Lock

import cv2
import numpy as np
from jaxtyping import Bool, Complex, Float, UInt8

from retracker.checkpoint import load
from retracker.defaults import usual_defaults
from retracker.matching.matcher import PairMatcher
from retracker.media.files import existing_file, open_npz, sample_of, write_npz
from retracker.media.video import probe
from retracker.study.table.backgrounds import SIDE, Background, background_of
from retracker.study.table.placements import UNMOVED, Placement

CACHE_VERSION = 1  # raise it when backgrounds are made or matched in another way
KEPT_BACKGROUNDS = 8  # in memory, so that those of a study's setups are read only once

# Lengths are in pixels of a background.
CORNER_DISTANCE = 16  # so that a busy patch, such as a time stamp, has no more votes than its area
CORNER_QUALITY = 1e-4  # relative to the strongest corner; weaker ones are noise
INLIER_PX = 2.0
STILL_PX = 1.0
NEAR_SHARE = 0.25
MIN_INLIERS = 20
MIN_AGREEMENT = 0.5


@dataclass(frozen=True, kw_only=True)
class BackgroundMatches:
    """Places that two videos both show, in square pixels of each."""

    start: Complex[np.ndarray, " M"]  # in the setup's picture
    end: Complex[np.ndarray, " M"]  # in the other video
    extents: Complex[np.ndarray, " 2"]  # width + i height of both


class Placer:
    """Places setups in videos. Several threads may share one.

    Matches are kept in memory and, if it can be written, in ``folder``. They do not depend on the setup, so
    redrawing a zone costs only a new fit.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._known: dict[str, BackgroundMatches] = {}
        self._matching = Lock()  # the matcher has state, and no pair should be matched twice
        self._background = lru_cache(KEPT_BACKGROUNDS)(lambda video, _sample: background_of(video))

    def find(self, picture: Path, video: Path, near: Complex[np.ndarray, " K"]) -> Placement | None:
        """Map places of ``picture``, the video in which a setup was drawn, to those of ``video``.

        ``near`` are places of the setup, around which matches are preferred. The result is None if the match
        is doubtful, and exactly ``UNMOVED``, or the ratio of the heights, if nothing has moved measurably.
        Raises ValueError or OSError if a video cannot be read.
        """
        picture_sample = sample_of(existing_file(picture))
        video_sample = sample_of(existing_file(video))
        if picture_sample == video_sample:
            probe(video)  # raises if it is no video
            return UNMOVED

        name = f"{picture_sample[:24]}-{video_sample[:24]}-{CACHE_VERSION}.npz"
        if not self._recall(name):
            with self._matching:
                if name not in self._known:
                    first = self._background(picture, picture_sample)
                    second = self._background(video, video_sample)
                    self._remember(name, match_backgrounds(self._matcher, first, second))
        return fit_placement(self._known[name], near)

    @cached_property
    @usual_defaults()
    def _matcher(self) -> PairMatcher:
        return PairMatcher(load("tiny"), kept_images=0)

    def _recall(self, name: str) -> bool:
        """Whether these matches are known, after looking for them in the folder."""
        if name not in self._known:
            with suppress(ValueError, OSError), open_npz(self._folder / name, "matches") as arrays:
                self._known[name] = BackgroundMatches(**arrays)
        return name in self._known

    def _remember(self, name: str, matches: BackgroundMatches) -> None:
        self._known[name] = matches
        with suppress(OSError):
            write_npz(self._folder / name, **vars(matches))


def match_backgrounds(matcher: PairMatcher, first: Background, second: Background) -> BackgroundMatches:
    """Find evenly spread corners of the first background in the second."""
    matches = matcher.match(first.image, second.image, points=_corners(first.image), mutual=True)
    return BackgroundMatches(
        start=_places(matches.points_a.numpy(), first),
        end=_places(matches.points_b.numpy(), second),
        extents=np.array([first.extent, second.extent]),
    )


def _corners(image: UInt8[np.ndarray, "H W 3"]) -> Float[np.ndarray, "N 2"]:
    grey = cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)
    corners = cv2.goodFeaturesToTrack(grey, 0, CORNER_QUALITY, CORNER_DISTANCE, blockSize=7)
    return np.zeros((0, 2)) if corners is None else corners[:, 0] + 0.5


def _places(xy: Float[np.ndarray, "M 2"], background: Background) -> Complex[np.ndarray, " M"]:
    height, width = background.image.shape[:2]
    x, y = xy.astype(float).T
    return x / width * background.extent.real + 1j * y / height * background.extent.imag


def fit_placement(matches: BackgroundMatches, near: Complex[np.ndarray, " K"]) -> Placement | None:
    """The similarity on which the matches around ``near`` agree; None if they do not."""
    if len(matches.start) < MIN_INLIERS:
        return None
    picture, video = matches.extents
    pixel = (video.real * video.imag) ** 0.5 / SIDE
    is_near = _is_near(matches.start, near)
    start, end = matches.start[is_near], matches.end[is_near]
    matrix, _ = cv2.estimateAffinePartial2D(_xy(start), _xy(end), ransacReprojThreshold=INLIER_PX * pixel)
    if matrix is None:
        return None
    placement = Placement(complex(*matrix[:, 0]), complex(*matrix[:, 2]))
    agrees = abs(placement(start) - end) < INLIER_PX * pixel
    if agrees.sum() < MIN_INLIERS or agrees.mean() < MIN_AGREEMENT:
        return None
    places = np.concatenate([near, start[agrees]])
    for still in (UNMOVED, Placement(float(video.imag / picture.imag))):
        if abs(placement(places) - still(places)).max() < STILL_PX * pixel:
            return still
    return placement


def _is_near(places: Complex[np.ndarray, " M"], near: Complex[np.ndarray, " K"]) -> Bool[np.ndarray, " M"]:
    if not len(near):
        return np.ones(len(places), bool)
    hull = cv2.convexHull(_xy(near))
    distance = np.array([-cv2.pointPolygonTest(hull, xy, measureDist=True) for xy in _xy(places).tolist()])
    return distance <= max(0, np.quantile(distance, NEAR_SHARE))


def _xy(places: Complex[np.ndarray, " M"]) -> Float[np.ndarray, "M 2"]:
    return np.stack([places.real, places.imag], axis=-1).astype(np.float32)
