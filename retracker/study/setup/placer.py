"""Finding where a camera's setup lies in a video, by matching its background with that of the setup."""

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache
from pathlib import Path
from threading import Lock

import cv2
import numpy as np
from jaxtyping import Complex, Float, UInt8
from torch import nn

from retracker.checkpoint import load
from retracker.defaults import usual_defaults
from retracker.matching.matcher import match
from retracker.media.files import existing_file, open_npz, sample_of, write_npz
from retracker.media.video import probe
from retracker.study.setup.backgrounds import Background, background_of
from retracker.study.setup.edge_fit import Edges, as_xy, consensus, is_inside, trusted_placement
from retracker.study.setup.placements import UNMOVED, Placement

CACHE_VERSION = 2  # raise it when backgrounds are made or matched in another way
KEPT_BACKGROUNDS = 8  # in memory, so that those of a study's setups are read only once

# Choosing points. Lengths are in pixels of a background.
BLUR_PX = 1.5  # removes the grain of compression, and keeps thin lines
MIN_GRADIENT = 1.0  # grey levels a pixel; rounding alone makes fainter edges
CELL_PX = 20  # one point in each, so that a busy patch, such as a time stamp, has no more votes than its area

# Matching them.
MIN_CONFIDENCE = 0.5  # more likely right than wrong
MAX_PASSES = 4  # one for the videos as they are, and the others for the camera, the arena and an overlay
MIN_MOVING = 8.0  # clear edges that must agree on a further motion: twice as many as fit any similarity


@dataclass(frozen=True)
class BackgroundMatches:
    """What two videos have in common, whatever the setup."""

    edges: Edges  # in pixels of the backgrounds
    extents: Complex[np.ndarray, " 2"]  # width + i height of both backgrounds
    scales: Float[np.ndarray, " 2"]  # a background's pixel, in square pixels of its video

    def placement(self, near: Complex[np.ndarray, " K"]) -> Placement | None:
        """Fit the matches around these places; both they and the result are in pixels of the videos."""
        to_picture, to_video = (Placement(scale) for scale in self.scales.tolist())
        heights = (self.extents.imag * self.scales).round().tolist()
        exact = {
            to_video.inverse().after(placement).after(to_picture): placement
            for placement in (Placement(heights[1] / heights[0]), UNMOVED)
        }
        fit = trusted_placement(self.edges, to_picture.inverse()(near), self.extents, list(exact))
        if fit is None:
            return None
        return exact.get(fit, to_video.after(fit).after(to_picture.inverse()))


class Placer:
    """Places setups in videos. Several threads may share one.

    Matches are kept in memory and, if it can be written, in ``folder``. They do not depend on the setup, so
    redrawing a zone costs only a new fit.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._known: dict[str, BackgroundMatches] = {}
        self._matching = Lock()  # one pair at a time, so that none is matched twice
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
                    self._remember(name, match_backgrounds(self._model, first, second))
        return self._known[name].placement(near)

    @cached_property
    @usual_defaults()
    def _model(self) -> nn.Module:
        return load("tiny")

    def _recall(self, name: str) -> bool:
        """Whether these matches are known, after looking for them in the folder."""
        if name in self._known:
            return True
        with suppress(ValueError, OSError), open_npz(self._folder / name, "matches") as arrays:
            # NumPy believes an array's header before it has come to the checksum.
            if arrays.zip is not None and arrays.zip.testzip() is None:
                edges = Edges(start=arrays["start"], gradient=arrays["gradient"], end=arrays["end"])
                self._known[name] = BackgroundMatches(edges, arrays["extents"], arrays["scales"])
        return name in self._known

    def _remember(self, name: str, matches: BackgroundMatches) -> None:
        self._known[name] = matches
        with suppress(OSError):
            write_npz(
                self._folder / name, **vars(matches.edges), extents=matches.extents, scales=matches.scales
            )


def match_backgrounds(model: nn.Module, first: Background, second: Background) -> BackgroundMatches:
    """Find points on the edges of the first background in the second.

    The matcher is surest of what has not moved. So each motion that its matches suggest is undone for a
    further pass, and a point keeps its most confident match. An unmoved video usually needs only one pass.
    """
    edges = _edges_of(first.image)
    best = np.full(len(edges.start), MIN_CONFIDENCE)
    is_explained = np.zeros(len(edges.start), bool)
    motion = UNMOVED
    for _ in range(MAX_PASSES):
        end, confidence = _match(model, first, second, edges.start, motion)
        edges = replace(edges, end=np.where(confidence > best, end, edges.end))
        best = np.maximum(best, confidence)
        is_explained |= edges.agree_with(motion)
        moving = edges[edges.is_found & ~is_explained]
        further = consensus(moving)
        if further is None or moving.votes_for(further) < MIN_MOVING:
            break
        motion = further
    extents = np.array([first.extent, second.extent])
    return BackgroundMatches(edges, extents, np.array([first.scale, second.scale]))


def _edges_of(image: UInt8[np.ndarray, "H W 3"]) -> Edges:
    """The point of the steepest edge in each cell of a grid, as yet without a match."""
    grey = cv2.GaussianBlur(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).astype(float), (0, 0), BLUR_PX)
    down, right = np.gradient(grey)
    gradients = right + 1j * down
    y, x = np.nonzero(abs(gradients) > MIN_GRADIENT)
    order = np.argsort(-abs(gradients[y, x]), kind="stable")
    cells = y // CELL_PX * image.shape[1] + x // CELL_PX
    steepest = order[np.unique(cells[order], return_index=True)[1]]
    y, x = y[steepest], x[steepest]
    start = x + 0.5 + 1j * (y + 0.5)
    return Edges(start=start, gradient=gradients[y, x], end=np.full_like(start, np.nan))


def _match(
    model: nn.Module,
    first: Background,
    second: Background,
    start: Complex[np.ndarray, " N"],
    motion: Placement,
) -> tuple[Complex[np.ndarray, " N"], Float[np.ndarray, " N"]]:
    """Where places lie in the second background, and how confidently, if this motion is undone first."""
    image = second.image
    if motion != UNMOVED:
        factor = motion.factor
        shift = motion(0.5 + 0.5j) - (0.5 + 0.5j)  # OpenCV's origin is the centre of the first pixel
        matrix = np.array([[factor.real, -factor.imag, shift.real], [factor.imag, factor.real, shift.imag]])
        flags = cv2.INTER_CUBIC | cv2.WARP_INVERSE_MAP
        image = cv2.warpAffine(image, matrix, first.image.shape[1::-1], None, flags, cv2.BORDER_REPLICATE)
    matches = match(model, first.image, image, as_xy(start), match_threshold=0, rectify=motion == UNMOVED)

    end = np.zeros_like(start)
    end[matches.index.numpy()] = motion(matches.points_b.numpy() @ np.array([1, 1j]))
    confidence = np.zeros(len(start))
    confidence[matches.index.numpy()] = matches.confidence.numpy()
    return end, confidence * is_inside(end, second.extent)
