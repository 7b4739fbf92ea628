"""What scenes are made of: shapes, smooth random motions, and paints."""

from dataclasses import dataclass
from math import tau

import numpy as np
from jaxtyping import Float
from numpy.random import Generator
from scipy.spatial.transform import Rotation

from retracker.data.rays.kernels import PAINT

NUM_TEXTURES = 8  # of a scene, after the mask of its foliage
PLAIN_SHARE = 0.15  # of the paints have hardly any texture


@dataclass(frozen=True, kw_only=True)
class Shape:
    """A unit form in the world at T instants; what does not change has only one."""

    kind: int
    turn: Float[np.ndarray, "*T 3 3"]
    centre: Float[np.ndarray, "*T 3"]
    radii: Float[np.ndarray, "*T 3"]
    paint: np.ndarray  # a ``kernels.PAINT``
    moves_itself: bool = False
    holes: float = 0.0  # these two as in ``kernels.FORM``
    mask_scale: float = 0.0


@dataclass(frozen=True, kw_only=True)
class Drawing:
    """Draws the parts of one scene."""

    rng: Generator
    time: Float[np.ndarray, " T"]  # in frames at the usual pace, from the middle of the clip
    span: float  # the width of the frames at the first body, in world units

    def chance(self, share: float) -> bool:
        return self.rng.random() < share

    def scale(self, low: float, high: float, *shape: int) -> Float[np.ndarray, "..."]:
        """Between two sizes, evenly in their logarithm."""
        return np.asarray(low * (high / low) ** self.rng.random(shape))

    def wave(self, shortest: float, longest: float, *shape: int) -> Float[np.ndarray, "T ..."]:
        """Smooth motion of about unit size, whose periods lie between so many frames."""
        angle = np.multiply.outer(self.time, tau / self.scale(shortest, longest, *shape, 2))
        return np.sin(angle + self.rng.uniform(0, tau, (*shape, 2))).sum(-1) / 2**0.5

    def paint(
        self, *, farther: float = 1.0, plain_share: float = PLAIN_SHARE, upright: bool = False
    ) -> np.ndarray:
        """Two textures and a tint, with texels of about a pixel on what is so many times ``farther`` away."""
        rng, paint = self.rng, np.zeros((), PAINT)
        paint["texture"] = 1 + rng.integers(NUM_TEXTURES, size=2)
        for layout, (low, high) in zip(paint["layout"], ((0.45, 1.6), (0.6, 2.5)), strict=True):
            turn = turned([0, 0, 0 if upright else rng.uniform(0, tau)])[:2, :2]
            layout[:] = np.column_stack(
                [turn * self.scale(low, high) / (farther * self.span), rng.uniform(0, 2, 2)]
            )
        is_plain = self.chance(plain_share)
        contrast = self.scale(0.05, 0.35) if is_plain else rng.uniform(0.6, 1.25)
        base = 255 * max(0, 1 - contrast) * (rng.uniform(0.05, 0.85) + rng.normal(0, 0.1, 3))
        paint["mixing"] = np.column_stack([contrast * (np.eye(3) + rng.normal(0, 0.12, (3, 3))), base])
        paint["detail"] = self.chance(0.5) * rng.uniform(0.2, 1.2) * (0.2 if is_plain else 1)
        paint["gloss"] = self.chance(0.4) * rng.uniform(0, 0.6)
        paint["is_lit"] = True
        return paint


def turned(axis_times_angle: Float[np.ndarray, "*A 3"] | list) -> Float[np.ndarray, "*A 3 3"]:
    """The matrices of rotations."""
    vectors = np.asarray(axis_times_angle, dtype=float)
    return Rotation.from_rotvec(vectors.reshape(-1, 3)).as_matrix().reshape(*vectors.shape, 3)


def about(axis: int, angle: Float[np.ndarray, "*A"] | float) -> Float[np.ndarray, "*A 3 3"]:
    """Rotations about x, y or z."""
    return turned(np.multiply.outer(angle, np.eye(3)[axis]))


def unit(vectors: Float[np.ndarray, "*A 3"]) -> Float[np.ndarray, "*A 3"]:
    return vectors / np.linalg.norm(vectors, axis=-1, keepdims=True)
