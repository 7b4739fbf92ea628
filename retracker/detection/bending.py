"""Smooth deformations of a crop, which give a body postures that no label has."""

from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Complex

from retracker.detection.body import Body, Points, as_complex, as_xy, long_axis

NODES = 4  # per side of a crop, between which a displacement is interpolated
MAX_SQUASH = 0.8  # the body is then 1.8 times shorter
INVERSIONS = 12  # damped fixed-point iterations that find where a displacement shows a point
MIN_WIDTH = 0.2  # body lengths; a body is wider than the labels along its spine


@dataclass(frozen=True, kw_only=True)
class Bend:
    """A body is curved into an arc, and then displaced. Positions are counted from the middle of the crop."""

    curvature: complex  # of the conformal map (exp(curvature * z) - 1) / curvature
    displacement: Complex[np.ndarray, "h w"]  # of what each pixel shows

    def sources(self) -> Complex[np.ndarray, "h w"]:
        """What each pixel of the bent crop shows of the plain one."""
        curved = pixel_centres(*self.displacement.shape) + self.displacement
        power = 1 + self.curvature * curved
        logarithm = np.log(abs(power)) + 1j * np.angle(power)  # numpy's complex one is much slower
        return logarithm / self.curvature

    def shown(self, points: Points) -> Points:
        """Where the bent crop shows points of the plain one."""
        height, width = self.displacement.shape
        curved = shown = np.expm1(self.curvature * points) / self.curvature
        for _ in range(INVERSIONS):
            xy = np.nan_to_num(as_xy(shown + complex(width, height) / 2))
            column, row = np.clip(xy, 0, (width - 1, height - 1)).astype(int).T
            shown = (shown + curved - self.displacement[row, column]) / 2
        return shown


def random_bend(
    body: Body, arc: float, shear: float, ripple: float, squash: float, rng: np.random.Generator
) -> Bend:
    """The arguments are standard deviations. ``arc`` stretches the flanks, so slender bodies curve most.

    ``squash`` shortens the body, as when it turns towards the camera.
    """
    centred = body.shape - body.shape.mean()
    along = long_axis(body.shape)
    width = max(np.ptp((centred / along).imag), MIN_WIDTH * body.length)
    angle_per_px = np.clip(rng.normal(), -2, 2) * 2 * arc / width

    nodes = rng.normal(0, ripple * body.length, (NODES, NODES, 2)).astype(np.float32)
    smooth = as_complex(cv2.resize(nodes, body.size[::-1], interpolation=cv2.INTER_CUBIC))
    pixels = pixel_centres(*body.size)
    sheared = complex(*rng.normal(0, shear, 2)) * pixels.conj()
    squashed = along * (pixels / along).real * min(abs(rng.normal(0, squash)), MAX_SQUASH)
    curvature = complex(1j * (angle_per_px or 1e-6) / along)
    return Bend(curvature=curvature, displacement=smooth + sheared + squashed)


def pixel_centres(height: int, width: int) -> Complex[np.ndarray, "h w"]:
    return np.arange(width) + 1j * np.arange(height)[:, None] + complex(1 - width, 1 - height) / 2
