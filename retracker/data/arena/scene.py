"""The ground and the camera of an arena clip, and how figures are put before them."""

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np
from jaxtyping import Float
from numpy.random import Generator

from retracker.data.sprites import (
    OUTLINE,
    SHORT_SIDE,
    Picture,
    Sprite,
    cut_texture,
    linear_maps,
    make_sprite,
    wander,
)

MOVING_SHARE = 0.25  # of the cameras; the others stand still
PLAIN_SHARE = 0.55  # of the grounds: a tank, a wall, a dark field
MIN_CONTRAST = 45  # grey levels between a figure and the mean of the ground
SKIN = 112  # pixels, side of a figure's texture
Path = Float[np.ndarray, "T 2"]
Angles = Float[np.ndarray, " T"]


@dataclass(frozen=True)
class Look:
    """What parts that look alike have in common."""

    texture: Picture
    mask: Float[np.ndarray, "K K"]
    texels: float  # per pixel of the frame


class Scene:
    """The layers of one clip, from back to front. It starts with the ground."""

    def __init__(
        self, picture: Callable[[], Picture], time: Float[np.ndarray, " T"], size: int, rng: Generator
    ) -> None:
        self.time = time
        self.size = size
        self.rng = rng
        self.shutter = rng.uniform(0.0, 0.6)  # frames
        self.has_thin_parts = False  # whether any point of a figure may come within a pixel of its outline
        self.has_landmarks = False  # whether points lie at the tips and on the outlines of its figures
        self._picture = picture
        self._pan = wander(time, 2.0, rng, 2) * (rng.random() < MOVING_SHARE)

        if rng.random() < PLAIN_SHARE:
            ground = self._tinted(level=rng.uniform(5, 245), contrast=rng.uniform(0, 0.15))
        else:
            ground = cut_texture(picture(), SHORT_SIDE, rng)
        self.ground_level = float(ground.mean())
        middle = np.full((len(time), 2), size / 2)
        pose = self._pose(oriented(np.zeros_like(time), size / 2, size / 2), middle)
        sprite = make_sprite(ground, None, pose, time, 0.0, rng)
        self.sprites: list[Sprite] = [replace(sprite, light=self._steady_light())]

    def look(self, mask: Float[np.ndarray, "K K"]) -> Look:
        """A skin that stands out from the ground: flat, faint, or as rich as a photograph."""
        levels = np.arange(256)
        level = self.rng.choice(levels[np.abs(levels - self.ground_level) >= MIN_CONTRAST])
        texture = self._tinted(float(level), contrast=self.rng.choice((0.0, 0.2, 0.8)))
        return Look(texture, mask, self.rng.uniform(0.8, 1.3))

    def add(
        self,
        look: Look,
        shape: Float[np.ndarray, "T 2 2"],
        centre: Float[np.ndarray, "T 2"],
        bending: float = 0.0,
        figure: bool = True,
    ) -> None:
        """Put a part in front of all others; ``shape`` maps its mask, from -1 to 1, to pixels."""
        sprite = make_sprite(look.texture, look.mask, self._pose(shape, centre), self.time, bending, self.rng)
        texels = np.linalg.norm(shape, axis=1).mean(0) * look.texels
        # Flat, so that no texture turns out of sight.
        sprite = replace(sprite, roundness=1e-3, spin=np.zeros_like(self.time))
        self.sprites.append(replace(sprite, texels=texels, light=self._steady_light(), figure=figure))

    def _pose(self, shape: Float[np.ndarray, "T 2 2"], centre: Float[np.ndarray, "T 2"]) -> np.ndarray:
        return np.concatenate([shape, (centre + self._pan)[..., None]], axis=-1)

    def _steady_light(self) -> Float[np.ndarray, "T 8 8"]:
        """Without shading that would tell look-alikes apart."""
        gain = np.exp(wander(self.time, 0.003, self.rng))
        return np.tile(gain[:, None, None], (1, 8, 8)).astype(np.float32)

    def _tinted(self, level: float, contrast: float) -> Picture:
        """A texture with this mean grey level, a random tint, and a share of a photograph's contrast."""
        photograph = cut_texture(self._picture(), SKIN, self.rng).astype(np.float32)
        tint = self.rng.normal(0, self.rng.choice((0, 8, 50)), 3)
        colours = level + tint - tint.mean() + contrast * (photograph - photograph.mean((0, 1)))
        return colours.clip(0, 255).astype(np.uint8)


def oriented(angle: Float[np.ndarray, " T"], width: float, length: float) -> Float[np.ndarray, "T 2 2"]:
    """The shape of a part with these half axes, whose length points along ``direction(angle)``."""
    return linear_maps(angle, np.zeros((len(angle), 2))) * [width, length]


def direction(angle: Float[np.ndarray, " T"]) -> Float[np.ndarray, "T 2"]:
    """Unit vectors; at an angle of 0 they point down."""
    return np.stack([-np.sin(angle), np.cos(angle)], axis=-1)


def disc(softness: float) -> Float[np.ndarray, "K K"]:
    """A round mask whose edge fades over this share of its radius."""
    y, x = (np.mgrid[:OUTLINE, :OUTLINE] + 0.5) / (OUTLINE / 2) - 1
    return ((1 - np.hypot(x, y)) / min(softness, 0.9)).clip(0, 1).astype(np.float32)
