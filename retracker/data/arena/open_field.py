"""A rendered mouse with named body parts, which walks in an open field and passes under a shelter."""

from collections.abc import Iterator
from dataclasses import replace

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from numpy.random import Generator
from torch import Tensor

from retracker.data.arena.creatures import SIDE, curled, dart, shadow_of, softened
from retracker.data.arena.scene import Look, Scene, disc, oriented
from retracker.data.sprites import Sprite, composite, make_sprite

# Across and along the body, from -1 to 1. Its head points down, so from above its left ear is on the right.
PARTS = {"nose": (0.0, 0.88), "left_ear": (0.56, 0.5), "right_ear": (-0.56, 0.5), "tail_base": (0.0, -0.4)}
EDGES = (("nose", "left_ear"), ("nose", "right_ear"), ("left_ear", "tail_base"), ("right_ear", "tail_base"))
# The body's half width at places along it, from the tip of the tail to that of the nose.
OUTLINE = {-0.97: 0.04, -0.43: 0.08, -0.3: 0.55, -0.05: 0.72, 0.35: 0.48, 0.58: 0.46, 0.94: 0.06}
SIZE = 288  # pixels, the side of a frame
HALF_WIDTH, HALF_LENGTH = 17.0, 40.0  # pixels, of the mouse with its ears and its tail
SHELTER_RADIUS = 20.0  # pixels: it hides the head or the rump, but never the whole mouse
SPEED = 2.5  # pixels a frame
FUR, SKIN, EYE = (84, 66, 56), (205, 140, 135), (10, 10, 10)
FLOOR, WALL, SHELTER = (214, 210, 200), (130, 134, 140), (70, 110, 150)


class OpenField:
    """One video of the mouse, and the true places of its body parts."""

    def __init__(self, num_frames: int, rng: Generator) -> None:
        floor = _floor(rng)
        self._scene = Scene(lambda: floor.texture, np.arange(num_frames, dtype=float), SIZE, rng)
        middle = np.full((num_frames, 2), SIZE / 2)
        upright = np.zeros(num_frames)
        path, heading = dart(self._scene, SPEED)
        straight = self._sprite(_mouse(), oriented(heading, HALF_WIDTH, HALF_LENGTH), path)
        self._mouse = curled(self._scene, straight, heading, amplitude=0.25)
        roof = Look(np.full((2, 2, 3), SHELTER, np.uint8), disc(softness=0.05), texels=1.0)
        self._sprites = [
            replace(self._sprite(floor, oriented(upright, SIZE / 2, SIZE / 2), middle), mask=None),
            shadow_of(self._mouse, np.array([2.0, 3.0])),
            self._mouse,
            self._sprite(roof, oriented(upright, SHELTER_RADIUS, SHELTER_RADIUS), middle),
        ]

    def frames(self) -> Iterator[UInt8[Tensor, "3 H W"]]:
        """Render the frames one by one."""
        for t in range(len(self._scene.time)):
            frame, _ = composite(self._sprites, t, SIZE, self._scene.shutter)
            yield torch.from_numpy(frame.round().clip(0, 255).astype(np.uint8)).permute(2, 0, 1)

    def parts_in(self, t: int) -> tuple[Float[np.ndarray, "N 2"], Bool[np.ndarray, " N"]]:
        """Locate the body parts in a frame, and say which of them are visible."""
        across, along = np.array(list(PARTS.values())).T
        xy = self._mouse.project(t, across, along)
        from_middle = xy - SIZE / 2
        is_in_frame = np.abs(from_middle).max(axis=1) < SIZE / 2
        return xy, is_in_frame & (np.linalg.norm(from_middle, axis=1) > SHELTER_RADIUS)

    def _sprite(
        self, look: Look, shape: Float[np.ndarray, "T 2 2"], centre: Float[np.ndarray, "T 2"]
    ) -> Sprite:
        """Make a flat layer that shows its whole texture, in steady light and before a still camera."""
        pose = np.concatenate([shape, centre[..., None]], axis=-1)
        sprite = make_sprite(look.texture, look.mask, pose, self._scene.time, 0.0, self._scene.rng)
        texels = np.full(2, len(look.texture) / 2)
        return replace(sprite, texels=texels, roundness=1e-3, light=np.ones_like(sprite.light))


def _floor(rng: Generator) -> Look:
    """Draw a speckled floor between walls. Its brightness differs from video to video."""
    speckles = cv2.GaussianBlur(rng.normal(0, 20, (SIZE, SIZE)), (0, 0), 1.5)
    texture = (rng.uniform(0.9, 1.05) * np.array(FLOOR) + speckles[..., None]).clip(0, 255).astype(np.uint8)
    cv2.rectangle(texture, (0, 0), (SIZE - 1, SIZE - 1), WALL, thickness=12)
    return Look(texture, np.ones((2, 2), np.float32), texels=1.0)


def _mouse() -> Look:
    """Draw a brown mouse from above, with bare ears, nose and tail."""
    along, across = (np.mgrid[:SIDE, :SIDE] + 0.5) / (SIDE / 2) - 1
    across = np.abs(across)

    def pair_of_spots(centre: tuple[float, float], radius: float) -> Bool[np.ndarray, "K K"]:
        return np.hypot((across - centre[0]) * HALF_WIDTH, (along - centre[1]) * HALF_LENGTH) < radius

    outline = cv2.blur(np.interp(along, list(OUTLINE), list(OUTLINE.values()), left=0, right=0), (1, 7))
    shading = 1 - 0.4 * (across / (outline + 0.05)).clip(0, 1) ** 2
    texture = (shading[..., None] * FUR).astype(np.uint8)
    is_ear = pair_of_spots(PARTS["left_ear"], radius=4.5)
    is_nose = pair_of_spots(PARTS["nose"], radius=3.0)
    is_tail = along < PARTS["tail_base"][1]
    texture[is_ear | is_nose | is_tail] = SKIN
    texture[pair_of_spots((0.2, 0.69), radius=1.6)] = EYE
    mask = ((across < outline) | is_ear).astype(np.float32)
    return softened(Look(texture, mask, texels=1.0), HALF_WIDTH, HALF_LENGTH, pixels=0.5)
