"""The edges of a background, and whether another one has them where a similarity says.

Places are x + iy, and lengths are in pixels of a background.
"""

from dataclasses import dataclass, replace
from functools import cached_property

import cv2
import numpy as np
from einops import rearrange
from jaxtyping import Bool, Complex, Float

from retracker.study.setup.backgrounds import Image
from retracker.study.setup.placements import Similarity

BLUR_PX = 1.5  # removes the grain of compression, and keeps thin lines
MIN_GRADIENT = 1.0  # grey levels a pixel; rounding alone makes fainter edges
CLEAR_GRADIENT = 4.0  # noise shifts fainter edges, so they count for less
CELL_PX = 20  # one point in each, so that a busy patch, such as a time stamp, has no more votes than its area
ALONG_LINE = np.arange(-16, 17, 4)  # where a line must go on; the grains of bedding are shorter
MIN_LINE_GRADIENT = 0.3  # there, as a share of the steepest
SIDE = 9  # samples, of the patch around a point
PATCH = (np.linspace(-8, 8, SIDE)[:, None] + 1j * np.linspace(-8, 8, SIDE)).ravel()
AROUND = 4 * PATCH  # the texture beside a line
MIN_LINE_CONTRAST = 2.5  # against the usual gradient of that, which chance rows of grains do not reach
REACH_PX = 3  # by which a patch is shifted across its edge
MIN_CORRELATION = 0.7  # of two patches' gradients; those of unrelated bedding seldom reach it


@dataclass(frozen=True, kw_only=True)
class Edges:
    """Points on the edges of one background, and where they lie in another."""

    start: Complex[np.ndarray, " N"]
    gradient: Complex[np.ndarray, " N"]  # of the brightness at the start
    is_line: Bool[np.ndarray, " N"]  # as a wall is, unlike a texture
    end: Complex[np.ndarray, " N"]  # NaN: not found

    def __getitem__(self, chosen: np.ndarray) -> Edges:
        return Edges(**{name: values[chosen] for name, values in vars(self).items()})

    @property
    def is_found(self) -> Bool[np.ndarray, " N"]:
        return np.isfinite(self.end)

    @property
    def weight(self) -> Float[np.ndarray, " N"]:
        return np.minimum(abs(self.gradient) / CLEAR_GRADIENT, 1) ** 2

    @property
    def votes(self) -> float:
        return float(self.weight.sum())

    @property
    def normal(self) -> Complex[np.ndarray, " N"]:
        return self.gradient / abs(self.gradient)

    def across(self, motion: Similarity, places: Complex[np.ndarray, " N"]) -> Float[np.ndarray, " N"]:
        """Measure how far some places lie beside the edges, once those have moved."""
        return abs(((places - motion(self.start)) / (self.normal * motion.factor)).real) * motion.zoom


class Scene:
    """A background or a frame, as its gradients."""

    def __init__(self, image: Image) -> None:
        self.image = image
        self.extent = complex(image.shape[1], image.shape[0])
        grey = cv2.GaussianBlur(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).astype(np.float32), (0, 0), BLUR_PX)
        self._gradients = np.dstack(np.gradient(grey)[::-1])  # H W 2

    @cached_property
    def edges(self) -> Edges:
        """The point of the steepest edge in each cell of a grid, as yet without a match."""
        steepness = np.hypot(self._gradients[..., 0], self._gradients[..., 1])
        padded = np.pad(steepness, [(0, -side % CELL_PX) for side in steepness.shape])
        cells = rearrange(padded, "(r h) (c w) -> r c (h w)", h=CELL_PX, w=CELL_PX)
        rows, columns = np.nonzero(cells.max(-1) > MIN_GRADIENT)
        y, x = np.divmod(cells.argmax(-1)[rows, columns], CELL_PX)
        start = CELL_PX * (columns + 1j * rows) + x + 1j * y + (0.5 + 0.5j)

        gradient = self.gradients_at(start[:, None])
        along = self.gradients_at(start[:, None] + 1j * gradient / abs(gradient) * ALONG_LINE)
        along = (along / gradient).real  # as shares of the steepest
        around = np.median(abs(self.gradients_at(start[:, None] + AROUND) / gradient), axis=1)
        is_line = (along.min(1) > MIN_LINE_GRADIENT) & (along.mean(1) > MIN_LINE_CONTRAST * around)
        return Edges(start=start, gradient=gradient[:, 0], is_line=is_line, end=np.full_like(start, np.nan))

    @cached_property
    def _patch_places(self) -> Complex[np.ndarray, "N P"]:
        """Each patch is turned to its edge, and that of a line reaches farther along it."""
        along = np.where(self.edges.is_line[:, None], 2, 1) * PATCH.imag
        return self.edges.start[:, None] + self.edges.normal[:, None] * (PATCH.real + 1j * along)

    @cached_property
    def _patches(self) -> Complex[np.ndarray, "2 N P"]:
        """Each as it is and, for a line, without what differs along it, as fresh bedding does."""
        patches = self.gradients_at(self._patch_places)
        profiles = (
            rearrange(patches, "n (across along) -> n across along", along=SIDE).mean(-1).repeat(SIDE, 1)
        )
        both = np.stack([patches, np.where(self.edges.is_line[:, None], profiles, patches)])
        return both / np.linalg.norm(both, axis=-1, keepdims=True)

    def gradients_at(self, places: Complex[np.ndarray, "N P"]) -> Complex[np.ndarray, "N P"]:
        """Interpolate the gradients, which are 0 outside the image."""
        if not places.size:
            return np.zeros_like(places)
        xy = as_xy(places - (0.5 + 0.5j))  # OpenCV's origin is the centre of the first pixel
        return cv2.remap(self._gradients, xy[..., 0], xy[..., 1], cv2.INTER_LINEAR).view(np.complex64)[..., 0]

    def shows(self, places: Complex[np.ndarray, " N"]) -> Bool[np.ndarray, " N"]:
        x, y = places.real, places.imag
        return (x > 0) & (x < self.extent.real) & (y > 0) & (y < self.extent.imag)

    def lies_at(self, other: Scene, motion: Similarity) -> Bool[np.ndarray, " N"]:
        """Tell quickly which edges another scene has where a motion says. A soft one fits beside it, too."""
        before, there, after = (self._correlation(other, motion, shift) for shift in (-REACH_PX, 0, REACH_PX))
        return (there > MIN_CORRELATION) & (there >= np.maximum(before, after))

    def _correlation(self, other: Scene, motion: Similarity, shift_px: int) -> Float[np.ndarray, " N"]:
        """Compare the patch around each edge with its place in another scene, or with one beside that."""
        places = self._patch_places + shift_px * self.edges.normal[:, None]
        theirs = other.gradients_at(motion(places)) / motion.factor
        return np.vecdot(self._patches, theirs).real.max(0) / np.linalg.norm(theirs, axis=1).clip(min=1e-6)

    def aligned(self, other: Scene, motion: Similarity, reach_px: int = REACH_PX) -> Edges:
        """Find the edges in another scene, to a fraction of a pixel, if they are near where a motion says."""
        shifts = np.arange(-reach_px, reach_px + 1)
        scores = np.stack([self._correlation(other, motion, shift) for shift in shifts.tolist()], axis=1)
        best = scores[:, 1:-1].argmax(1) + 1
        before, peak, after = np.take_along_axis(scores, best[:, None] + (-1, 0, 1), axis=1).T
        is_found = (peak > MIN_CORRELATION) & (peak >= np.maximum(before, after))
        vertex = (after - before) / (2 * (2 * peak - before - after)).clip(min=1e-6)  # of their parabola
        end = motion(self.edges.start + (shifts[best] + vertex) * self.edges.normal)
        return replace(self.edges, end=np.where(is_found, end, np.nan))


def as_xy(places: Complex[np.ndarray, " *N"]) -> Float[np.ndarray, "*N 2"]:
    return np.stack([places.real, places.imag], axis=-1).astype(np.float32)
