"""Two views of a static room: images, depth and cameras, from nothing but a seed.

A wall, often a floor, and several objects in front of them, looked at from two places around it. Views of
"easy" pairs lie close together, those of "hard" pairs far apart, with other lenses and in other light.
"""

from dataclasses import dataclass, replace
from functools import lru_cache
from math import asin, atan2, cos, radians, sin

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.rendering import Renderer, Sensor
from retracker.data.rays.shot import raycast
from retracker.data.recordings import PosedView
from retracker.data.synthetic.content import TILE, background, foreground_object, shift_textures, trajectory
from retracker.data.synthetic.scene import (
    Scene,
    Waves,
    pixel_centres,
    pose,
    render_frames,
    rotation,
    trace_points,
)
from retracker.data.synthetic.seeds import SeededRandom
from retracker.data.synthetic.textures import PHOTO_SHARE, TEXTURES, draw_texture

SHARPNESS = 0.7  # texels per pixel at the usual distance: fewer than 1, or what is seen from afar aliases
ATTEMPTS = 60  # scenes drawn until the views overlap enough
PROBES = 16  # points a side of the grid on which overlap is measured
FIRST_SEED = 20_000_000  # of validation, below seeds.RESERVED; one million per group


@dataclass(frozen=True, kw_only=True)
class Baseline:
    """How much the two views of a pair differ."""

    turn: tuple[float | int, float | int]  # degrees between the lines of sight
    roll: float | int  # degrees that each view is turned about its own axis, at most
    zoom: float | int  # by this factor focal lengths and distances may differ from the usual
    exposure: float  # brightness of each view and channel changes by up to this share
    noise: float  # standard deviation of the sensor's noise, grey levels
    weak: float  # probability that a surface has hardly any texture
    overlap: float  # of each view at least this share is visible in the other


GROUPS = {
    "easy": Baseline(turn=(5, 12), roll=5, zoom=1.1, exposure=0.1, noise=2.0, weak=0.0, overlap=0.5),
    "medium": Baseline(turn=(12, 25), roll=10, zoom=1.25, exposure=0.2, noise=4.0, weak=0.1, overlap=0.3),
    "hard": Baseline(turn=(25, 45), roll=15, zoom=1.5, exposure=0.4, noise=6.0, weak=0.2, overlap=0.2),
}


def posed_view(seed: int, difficulty: str, size: int, side: int, renderer: Renderer = on_cpu) -> PosedView:
    """View 0 or 1 of the pair of ``seed``, size x size px; ``train`` mixes the difficulties."""
    scene = posed_scene(seed, difficulty, size)
    sensor, time = scene.sensor, scene.time[[side]]
    sensor = replace(sensor, gain=sensor.gain[[side]], noise_seed=sensor.noise_seed // 2 + side)
    depth, _ = raycast(pose(scene, time), *pixel_centres(scene))
    angles, position, zoom = scene.camera.at(time)[0].split([3, 3, 1])
    turn = rotation(angles).mT  # world -> camera
    matrix = torch.eye(4, dtype=torch.float64)
    matrix[:3, :3], matrix[:3, 3] = turn, -turn @ position
    intrinsics = torch.eye(3, dtype=torch.float64)
    intrinsics[[0, 1], [0, 1]] = scene.focal * zoom.exp()
    intrinsics[:2, 2] = size / 2
    image = render_frames(replace(scene, time=time, sensor=sensor), renderer)[0].permute(1, 2, 0).contiguous()
    depth = torch.where(depth.isfinite(), depth, 0.0)[0].float()
    return PosedView(image=image.numpy(), depth=depth.numpy(), intrinsics=intrinsics, pose=matrix)


def validation_seed(group: str, index: int) -> int:
    """The fixed seed of a pair of validation, which no training ever uses."""
    return FIRST_SEED + 1_000_000 * list(GROUPS).index(group) + index


@lru_cache(maxsize=4)
def posed_scene(seed: int, difficulty: str, size: int) -> Scene:
    """The scene of a pair, filmed at time 0 from view 0 and at time 1 from view 1."""
    attempts = []
    for attempt in range(ATTEMPTS):
        rng = SeededRandom(seed, attempt)
        baseline = GROUPS[rng.pick(list(GROUPS)) if difficulty == "train" else difficulty]
        scene = _geometry(baseline, size, rng)
        shared = min(overlap(scene, 0), overlap(scene, 1))
        attempts.append((shared, scene, baseline, rng))
        if shared >= baseline.overlap:
            break
    _, scene, baseline, rng = max(attempts, key=lambda attempt: attempt[0])
    tile = round(TILE * size)
    textures = [draw_texture(tile, baseline.weak, rng, TEXTURES, PHOTO_SHARE) for _ in scene.surfaces]
    return replace(scene, textures=textures)


def _geometry(baseline: Baseline, size: int, rng: SeededRandom) -> Scene:
    """A scene without textures."""
    focal = rng.uniform(0.9, 1.2)  # in widths
    surfaces = background(focal * SHARPNESS, size, 0.0, rng)
    for _ in range(rng.integer(4, 7)):
        # At rest, randomly rotated, and farther from the cameras than in a clip.
        surface = foreground_object(focal * SHARPNESS, size, 0.0, rng)
        x, y, z, _, _, roll, *rest = surface.motion.base.tolist()
        position = [1.3 * x, 1.3 * y, z + rng.uniform(0.5, 2.5)]
        angles = [rng.uniform(-0.6, 0.6), rng.uniform(-0.6, 0.6), roll]
        surfaces.append(replace(surface, motion=trajectory([*position, *angles, *rest], {}, {})))
    camera, surfaces = _camera(baseline, rng), shift_textures(surfaces, rng)
    gain = 1 + rng.uniform(-baseline.exposure, baseline.exposure) * torch.tensor([[0.5], [-0.5]])
    gain = gain + rng.uniforms(6, -0.2, 0.2).view(2, 3) * baseline.exposure
    return Scene(
        camera=camera,
        focal=focal * size,
        surfaces=surfaces,
        textures=(),
        sensor=Sensor(gain=gain, noise=rng.uniform(0.0, baseline.noise), noise_seed=rng.integer(0, 2**62)),
        time=_vector(0, 1),
        height=size,
        width=size,
    )


def _camera(baseline: Baseline, rng: SeededRandom) -> Waves:
    """Two viewpoints on a sphere around the scene, joined by a straight line from time 0 to 1."""
    target = _vector(rng.uniform(-0.4, 0.4), rng.uniform(-0.3, 0.3), rng.uniform(6.5, 7.5))
    turn, heading = radians(rng.uniform(*baseline.turn)), rng.uniform(-0.35, 0.35)
    direction, middle = rng.sign(), rng.uniform(-0.15, 0.15)
    views = []
    for side in (-0.5, 0.5):
        yaw, pitch = middle + direction * side * turn * cos(heading), 0.5 * side * turn * sin(heading)
        distance = 6.5 * baseline.zoom ** rng.uniform(-1, 0.3)
        position = target - distance * _vector(sin(yaw) * cos(pitch), sin(pitch), cos(yaw) * cos(pitch))
        aim = target + _vector(*(rng.uniform(-0.5, 0.5) for _ in range(3)))
        angles = look_at(aim - position, radians(rng.uniform(-baseline.roll, baseline.roll)))
        views.append(torch.cat([angles, position, rng.uniform(-0.5, 0.5) * _vector(baseline.zoom).log()]))
    return replace(trajectory(views[0].tolist(), {}, {}), drift=views[1] - views[0])


def look_at(ahead: Float[Tensor, "3"], roll: float) -> Float[Tensor, "3"]:
    """Yaw, pitch and roll (as ``rotation`` has them) of a camera that looks ``ahead`` and is then rolled."""
    ahead = ahead / ahead.norm()
    right = torch.linalg.cross(_vector(0, 1, 0), ahead)
    right = right / right.norm()
    upright = torch.stack([right, torch.linalg.cross(ahead, right), ahead], dim=1)  # camera -> world
    matrix = (upright @ rotation(_vector(0, 0, roll))).tolist()
    return _vector(atan2(-matrix[2][0], matrix[2][2]), asin(matrix[2][1]), atan2(-matrix[0][1], matrix[1][1]))


def _vector(*values: float | int) -> Float[Tensor, " _"]:
    return torch.tensor(values, dtype=torch.float64)


def overlap(scene: Scene, side: int) -> float:
    """The share of one view that is visible in the other."""
    steps = (torch.arange(PROBES, dtype=torch.float64) + 0.5) / PROBES
    posed = pose(scene, scene.time[[side]])
    depth, points = raycast(posed, steps * scene.width, steps[:, None] * scene.height)
    _, visible, _ = trace_points(scene, points, scene.time[[1 - side]])
    return float((visible & depth.isfinite()).double().mean())
