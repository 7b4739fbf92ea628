"""The dataset of 3-D scenes: the n-th clip is a pure function of the seed, n and the pictures."""

from dataclasses import dataclass, replace
from functools import lru_cache

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from numpy.random import Generator
from torch import Tensor

from retracker.data.rays.kernels import FORM, NEAR
from retracker.data.rays.rendering import Light, Rendered, Sensor, render
from retracker.data.rays.shot import Material, Shot, dense_flow, follow, project, raycast
from retracker.data.recordings import labelled_clip, positions_at
from retracker.data.scenes.drawing import NUM_TEXTURES, Shape, unit
from retracker.data.scenes.world import UP, Camera, draw_world
from retracker.data.sprites import Sprites, log_uniform
from retracker.data.synthetic.seeds import SeededRandom
from retracker.data.synthetic.textures import draw_texture
from retracker.types import Queries, VideoSample

TRAINING, VALIDATION = 7, 8  # part of the seed: no training clip is a validation clip, whatever its seed
GAP_FRAMES = 8, 60  # that are left out
NUM_PATTERNS = 128  # procedural textures of one seed; tint, scale and a second layer vary them
PATTERN_SHARE, PATTERN_SHARE_WITH_ROOT = 0.5, 0.2  # of a scene's textures
LEAVES = 24  # across the mask of foliage
FIGURE_SHARE, FIRST_FRAME_SHARE = 0.6, 0.5  # of the queries; the others lie in the first half of the clip
CANDIDATES = 8  # pixels that are looked at for each query


@dataclass(frozen=True, kw_only=True)
class Film:
    """All that a clip is rendered from."""

    shot: Shot
    paints: np.ndarray
    light: Light | None
    sensor: Sensor
    moves_itself: Bool[Tensor, " S"]


@dataclass(eq=False)
class Scenes(Rendered, Sprites):
    """``length`` clips of 3-D scenes; two frames at a high ``pace`` are a pair of images.

    A share of the clips has a gap in time. ``held_out`` clips are for validation. ``dense_flow`` adds that of
    the first frame. The other fields are those of ``Sprites``.
    """

    gap_share: float
    dense_flow: bool = False
    held_out: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        if not 0 <= self.gap_share <= 1:
            raise ValueError(f"scenes: expected a gap_share from 0 to 1, got {self.gap_share}")

    def __getitem__(self, index: int) -> VideoSample:
        if not 0 <= index < self.length:
            raise IndexError(f"clip {index} of {self.length} scenes")
        film, rng = self.film(index)
        shot = film.shot
        points, birth = choose_points(film, self.num_points, rng)
        tracks, visible, _ = (values[:, 0] for values in follow(shot, points))
        is_ahead = project(shot, points)[1][:, 0] > float(NEAR)
        video = render(shot, film.paints, film.light, film.sensor, self.renderer)
        name = f"scenes/{'held_out-' * self.held_out}{self.seed}-{index}"
        clip = labelled_clip(video, tracks, visible, located=is_ahead, name=name)
        flow = dense_flow(shot, 0, range(self.num_frames)) if self.dense_flow else None
        return replace(
            clip,
            queries=Queries(xy=positions_at(clip.tracks, birth), frame=birth),
            flow=flow and replace(flow, displacement=flow.displacement.float()),
        )

    def film(self, index: int) -> tuple[Film, Generator]:
        """The scene of a clip, and the random numbers for its queries."""
        rng = np.random.default_rng((self.seed, index, 0, VALIDATION if self.held_out else TRAINING))
        pace, frames = log_uniform(rng, *self.pace), np.arange(self.num_frames)
        time = pace * frames
        if self.num_frames > 2 and rng.random() < self.gap_share:
            time = time + log_uniform(rng, *GAP_FRAMES) * (frames >= rng.integers(1, self.num_frames - 1))
        time = time - time[self.num_frames // 2]
        half = 0.4 * min(pace, 2) * rng.random() ** 2  # of the exposure
        shapes, camera = draw_world(rng, np.concatenate([time, time - half, time + half]))
        textures = [foliage_mask(self.size, rng), *(self._texture(rng) for _ in range(NUM_TEXTURES))]
        film = Film(
            shot=replace(shot_of(shapes, camera, self.size), textures=textures),
            paints=np.stack([shape.paint for shape in shapes]),
            light=draw_light(camera.axes[: self.num_frames], rng),
            sensor=draw_sensor(self.num_frames, rng),
            moves_itself=torch.tensor([shape.moves_itself for shape in shapes]),
        )
        return film, rng

    def _texture(self, rng: Generator) -> UInt8[Tensor, "3 K K"]:
        if rng.random() < (PATTERN_SHARE if self.root is None else PATTERN_SHARE_WITH_ROOT):
            return _pattern(self.size, self.seed, self.held_out, int(rng.integers(NUM_PATTERNS)))
        picture = self._picture(rng)
        side = max(1, round(min(picture.shape[:2]) * rng.uniform(0.7, 1)))
        top, left = (rng.integers(length - side + 1) for length in picture.shape[:2])
        piece = np.ascontiguousarray(picture[top : top + side, left : left + side])
        method = cv2.INTER_AREA if side > self.size else cv2.INTER_CUBIC
        return torch.from_numpy(cv2.resize(piece, (self.size, self.size), interpolation=method)).permute(
            2, 0, 1
        )


@lru_cache(maxsize=2 * NUM_PATTERNS)
def _pattern(side: int, *seeds: int) -> UInt8[Tensor, "3 K K"]:
    return draw_texture(side, 0.0, SeededRandom(*seeds), (), 0.0)


def foliage_mask(side: int, rng: Generator) -> UInt8[Tensor, "3 K K"]:
    """Smooth noise, whose peaks are leaves."""
    noise = rng.integers(256, size=(LEAVES, LEAVES), dtype=np.uint8)
    return torch.from_numpy(cv2.resize(noise, (side, side), interpolation=cv2.INTER_CUBIC)).expand(3, -1, -1)


def shot_of(shapes: list[Shape], camera: Camera, size: int) -> Shot:
    """The instants are those of the frames, then the beginnings of their exposures, and then the ends."""
    to_world = np.empty((len(camera.focal), len(shapes), 3, 4))
    forms = np.zeros(len(shapes), FORM)
    for index, (form, shape) in enumerate(zip(forms, shapes, strict=True)):
        to_world[:, index, :, :3] = shape.turn * shape.radii[..., None, :]
        to_world[:, index, :, 3] = shape.centre - camera.position
        form["kind"], form["radii"] = shape.kind, shape.radii.reshape(-1, 3)[0]
        form["holes"], form["mask_scale"] = shape.holes, shape.mask_scale
    to_camera, *exposure = np.split(camera.axes.mT[:, None] @ to_world, 3)
    flat = np.zeros((*to_camera.shape[:2], 2))
    return Shot(
        forms=forms,
        to_camera=to_camera,
        bend=flat,
        phase=flat,
        focal=size * camera.focal[: len(to_camera)],
        height=size,
        width=size,
        exposure=np.stack(exposure),
    )


def draw_light(axes: Float[np.ndarray, "T 3 3"], rng: Generator) -> Light:
    """A sun and a sky, as a camera with these axes sees them."""
    direction, direct = unit(np.array([*rng.normal(0, 1, 2), rng.uniform(0.4, 2)])), rng.uniform(0.1, 0.9)
    ambient, shadow = 1 - 0.55 * direct, (rng.random() < 0.7) * rng.uniform(0.3, 1)
    return Light(
        direction=direction @ axes, ambient=ambient, direct=direct, sky=ambient / 4 * UP @ axes, shadow=shadow
    )


def draw_sensor(num_frames: int, rng: Generator) -> Sensor:
    """A camera whose brightness drifts, with a little noise. Augmentation does the rest."""
    drift = log_uniform(rng, 0.01, 0.2) * np.sin(
        np.arange(num_frames) * rng.uniform(0.08, 0.6) + rng.uniform(0, 7)
    )
    gain = np.exp(rng.normal(0, 0.1) + rng.normal(0, 0.04, 3) + drift[:, None])
    return Sensor(
        gain=torch.from_numpy(gain), noise=log_uniform(rng, 0.5, 5), noise_seed=int(rng.integers(2**62))
    )


def choose_points(film: Film, num_points: int, rng: Generator) -> tuple[Material, Int[Tensor, " N"]]:
    """Points of surfaces, most of them on what moves by itself, and a frame in which each is visible."""
    shot, count = film.shot, CANDIDATES * num_points + 256
    later = rng.integers((len(shot.focal) + 1) // 2, size=count)
    birth = torch.from_numpy(np.where(rng.random(count) < FIRST_FRAME_SHARE, 0, later))
    x, y = torch.from_numpy(rng.uniform(0.5, shot.width - 0.5, (2, count)))
    _, points = raycast(shot, x, y, birth)
    on_figure = film.moves_itself[points.surface].numpy()
    share = on_figure.mean().clip(0.04, 0.96)
    weight = np.where(on_figure, FIGURE_SHARE / share, (1 - FIGURE_SHARE) / (1 - share))
    # The largest of weight / exponential are a weighted draw without replacement. Some are spare: at an
    # outline, rounding may hide a point in its own frame.
    drawn = torch.from_numpy(
        np.argsort(rng.exponential(size=count) / weight)[: num_points + num_points // 8 + 8]
    )
    _, visible, _ = follow(shot, points.map(lambda values: values[drawn]))
    chosen = drawn[visible[birth[drawn], 0, torch.arange(len(drawn))]][:num_points]
    return points.map(lambda values: values[chosen]), birth[chosen]
