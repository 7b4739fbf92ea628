"""Rendered clips of what people film to measure it: swarms, balls, animals, walkers and creatures.

They show what ``sprites.py`` lacks: still cameras, look-alikes, small and fast things, and full turns.
"""

from dataclasses import dataclass, replace
from functools import partial

import cv2
import numpy as np
import torch
from jaxtyping import Float, Int, UInt8
from numpy.random import Generator

from retracker.data.arena.figures import KINDS
from retracker.data.arena.scene import Scene
from retracker.data.recordings import labelled_clip, positions_at
from retracker.data.sprites import FIRST_FRAME_SHARE, Sprites, composite, log_uniform, trace
from retracker.data.sprites import sample_queries as sample_corners
from retracker.media.image import as_video
from retracker.types import Queries, VideoSample

TRAINING, VALIDATION = 5, 6  # part of the seed: no training clip is a validation clip, whatever its seed
GROUND_SHARE = 0.15  # of the queries
OUTLINE_WEIGHT = 0.02  # of a pixel on an outline, against one inside, in drawing queries
NOISY_SHARE = 0.25  # of the clips have the noise of a microscope or a dark room


@dataclass(eq=False)
class Arena(Sprites):
    """``length`` clips, each of one of the ``kinds`` in turn; the other fields are those of ``Sprites``.

    ``held_out`` clips are for validation. Raises ValueError for an unknown kind.
    """

    kinds: list[str]
    held_out: bool

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.kinds or not set(self.kinds) <= KINDS.keys():
            raise ValueError(f"arena: expected kinds from {', '.join(KINDS)}, got {self.kinds}")

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < self.length:
            raise IndexError(f"clip {index} of {self.length} clips of the arena")
        kind = self.kinds[index % len(self.kinds)]
        purpose = VALIDATION if self.held_out else TRAINING
        rng = np.random.default_rng((self.seed, index, list(KINDS).index(kind), purpose))
        time = np.arange(self.num_frames) * log_uniform(rng, *self.pace)
        scene = Scene(partial(self._picture, rng), time, self.size, rng)
        KINDS[kind](scene)

        drawn = [composite(scene.sprites, t, self.size, scene.shutter) for t in range(self.num_frames)]
        frames, owners = (np.stack(part) for part in zip(*drawn, strict=True))
        if scene.has_landmarks:
            birth, xy = sample_corners(scene.sprites, frames, owners, self.num_points, rng)
        else:
            birth, xy = sample_queries(scene, owners, self.num_points, rng)
        if scene.has_thin_parts:
            # With a margin of ground, a point on an outline is visible however its position is rounded.
            grown = np.stack([cv2.dilate(owner, np.ones((3, 3), np.uint8)) for owner in owners])
            owners = np.where(owners == 0, grown, owners)
        tracks, visible = trace(scene.sprites, owners, birth, xy)
        noise = rng.uniform(4, 14) if rng.random() < NOISY_SHARE else rng.uniform(0, 4)  # grey levels
        frames += noise * rng.standard_normal((*owners.shape, 1), dtype=np.float32)

        video = as_video(list(frames.round().clip(0, 255).astype(np.uint8)))
        name = f"arena/{kind}-{self.seed}-{index}"
        clip = labelled_clip(video, torch.from_numpy(tracks), torch.from_numpy(visible), name=name)
        frame = torch.from_numpy(birth)
        return replace(clip, queries=Queries(xy=positions_at(clip.tracks, frame), frame=frame))


def sample_queries(
    scene: Scene, owners: UInt8[np.ndarray, "T H W"], count: int, rng: Generator
) -> tuple[Int[np.ndarray, " N"], Float[np.ndarray, "N 2"]]:
    """Frames and pixels of queries. People click on paws and balls, so small parts get many."""
    birth = np.where(rng.random(count) < FIRST_FRAME_SHARE, 0, rng.integers(len(owners) // 2))
    is_figure = np.array([sprite.figure for sprite in scene.sprites])
    xy = np.zeros((count, 2))
    for t in np.unique(birth):
        # A point on an outline would be visible or not by how its position is rounded.
        outline = cv2.morphologyEx(owners[t], cv2.MORPH_GRADIENT, np.ones((3, 3), np.uint8)) > 0
        depth = np.where(outline, OUTLINE_WEIGHT, 1.0)
        area = np.bincount(owners[t].ravel(), depth.ravel(), minlength=len(is_figure))
        share = area**0.25
        for group, total in ((is_figure, 1 - GROUND_SHARE), (~is_figure, GROUND_SHARE)):
            share[group] *= total / max(1e-9, share[group].sum())
        weight = depth * (share / area.clip(min=1e-9))[owners[t]]
        pixel = rng.choice(weight.size, (birth == t).sum(), p=weight.ravel() / weight.sum())
        row, column = np.unravel_index(pixel, weight.shape)
        xy[birth == t] = np.column_stack([column, row])
    return birth, xy + rng.uniform(0.1, 0.9, xy.shape)
