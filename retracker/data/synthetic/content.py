"""What a scene shows, by difficulty: background, objects, the camera's path, light and sensor.

Lengths are in world units; the camera stands near the origin and looks along +z at a wall about 10 away.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import cos, pi, sin

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.data.rays.rendering import Sensor
from retracker.data.rays.shot import raycast
from retracker.data.synthetic.scene import (
    DirectionalLight,
    Ripple,
    Scene,
    Surface,
    Waves,
    pose,
    trace_points,
)
from retracker.data.synthetic.seeds import SeededRandom
from retracker.data.synthetic.textures import PHOTO_SHARE, PHOTOGRAPHS, TEXTURES, draw_texture

SWINGS = 2  # sinusoids per channel
BACKGROUND_DEPTH = 10.0
# Yaw, pitch, roll (rad), x, y, z (world) and log-zoom, at excursion 1.
CAMERA_REACH = (0.22, 0.16, 0.35, 1.3, 0.9, 0.7, 0.3)
TILE = 1.5  # side of a texture, in frame widths
STILL = 1e-6  # px per frame: slower motion is rounding, as of a wall before a static camera
DIFFICULTIES = ("easy", "medium", "hard")
SHARES = (
    "first_frame_share", "last_birth", "object_share", "rim_share", "photo_share",
    "shaded", "grey", "locked", "weak", "weak_walls",
)  # fmt: skip


@dataclass(frozen=True, kw_only=True)
class Difficulty:
    """The ranges a clip of one difficulty is drawn from; lengths are shares of the frame's width."""

    speed: float  # no tracked point moves farther than this in one frame while it is visible
    objects: tuple[int, int]  # how many independent objects, those that pass close to the camera included
    occluders: tuple[int, int]  # how many of the objects pass close to the camera
    occlusion: tuple[int, int]  # frames that such a pass hides a point for
    excursion: float  # how far the camera may turn and travel, 1 = a good part of the view
    nonrigid: float  # probability that a surface bends, ripples or breathes
    shutter: float  # longest exposure time, in frames
    blurred: float  # probability that a clip has motion blur at all
    exposure: float  # largest change of brightness
    jumps: bool  # brightness may change from one frame to the next
    noise: float  # largest standard deviation of the sensor's noise, grey levels
    weak: float  # probability that a surface has hardly any texture


@dataclass(frozen=True)
class ClipSettings:
    """One kind of synthetic clip. ``train`` mixes the three difficulties, chosen by each clip's seed."""

    difficulty: str  # easy, medium, hard or train
    num_frames: int
    num_points: int
    height: int
    width: int
    frame_stride: float = 1.0  # camera frames between two frames kept; above 1 everything moves faster
    first_frame_share: float = 0.5  # of the queries, born in frame 0
    last_birth: float = 0.5  # the latest other birth, as a share of the clip
    object_share: float = 0.5  # of the queries, on objects (where there are enough)
    rim_share: float | int = 0.0  # of the queries, beside an occlusion boundary (likewise)
    photometric: bool = True  # blur, brightness change and noise
    dense_flow: bool = False  # add the displacement of every pixel of frame 0
    spare_held_out: bool = False  # exclude the photographs of matching benchmarks (textures.HELD_OUT)
    photo_share: float | int = PHOTO_SHARE  # of the textures, crops of photographs; the rest is procedural
    shaded: float | int = 0.0  # probability that a light shades the surfaces, sometimes with highlights
    grey: float | int = 0.0  # probability that the clip is greyscale
    locked: float | int = 0.0  # probability that the camera stands still
    weak: float | int | None = None  # chance of a surface with hardly any texture; None: the difficulty's
    weak_walls: float | int = 0.4  # factor of that chance for walls: weak ones leave little to track
    strict: bool = False  # draw again until the difficulty's occlusions and returns are really there

    def __post_init__(self) -> None:
        if self.difficulty not in (*DIFFICULTIES, "train"):
            allowed = ", ".join((*DIFFICULTIES, "train"))
            raise ValueError(f"synthetic difficulty must be one of {allowed}; got {self.difficulty!r}")
        sizes = (self.num_frames, self.num_points, self.height, self.width)
        if min(sizes) < 1 or self.frame_stride <= 0:
            raise ValueError(
                f"synthetic clips need positive sizes and stride; got {sizes}, {self.frame_stride}"
            )
        for name in SHARES:
            share = getattr(self, name)
            if share is not None and not 0 <= share <= 1:
                raise ValueError(f"synthetic {name}: expected a share from 0 to 1, got {share}")


def sample_scene(settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Scene:
    """A random scene, as fast as its difficulty asks for."""
    focal = rng.uniform(0.9, 1.3)  # in widths
    objects = rng.integer(*difficulty.objects)
    passing = min(objects, rng.integer(*difficulty.occluders))
    surfaces = background(focal, settings.width, difficulty.nonrigid, rng)
    for _ in range(objects - passing):
        surfaces.append(foreground_object(focal, settings.width, difficulty.nonrigid, rng))
    surfaces += [_occluder(focal, settings, difficulty, rng) for _ in range(passing)]
    tile = round(TILE * max(settings.width, settings.height))
    photographs = TEXTURES if settings.spare_held_out else PHOTOGRAPHS
    weak = difficulty.weak if settings.weak is None else settings.weak
    chances = [weak if surface.foreground else weak * settings.weak_walls for surface in surfaces]
    scene = Scene(
        camera=_camera(settings, difficulty, rng),
        focal=focal * settings.width,
        textures=[draw_texture(tile, chance, rng, photographs, settings.photo_share) for chance in chances],
        surfaces=shift_textures(surfaces, rng),
        sensor=_sensor(settings, difficulty, rng),
        light=_light(rng) if settings.shaded > 0 and rng.chance(settings.shaded) else None,
        time=torch.arange(settings.num_frames, dtype=torch.float64) * settings.frame_stride,
        height=settings.height,
        width=settings.width,
    )
    speed = rng.uniform(0.35, 0.9) * difficulty.speed * settings.width
    for _ in range(2):  # motion in the image is only nearly proportional to the factor
        factor = float((speed / _image_speed(scene).clamp(min=1e-3)).clamp(0.05, 8))
        surfaces = [surface if surface.occluder else surface.sped_up(factor) for surface in scene.surfaces]
        scene = replace(scene, surfaces=surfaces, camera=scene.camera.sped_up(factor))
    return scene


def _image_speed(scene: Scene) -> Float[Tensor, ""]:
    """A high percentile of the speed of moving points, px per frame, over a grid in six frames."""
    steps = (torch.arange(8, dtype=torch.float64) + 0.5) / 8
    times = scene.time[torch.linspace(0, len(scene.time) - 1, 6).long()]
    _, points = raycast(pose(scene, times), steps * scene.width, steps[:, None] * scene.height)  # 6 8 8
    twice = points.map(lambda value: value.repeat(2, 1, 1))
    xy, visible, _ = trace_points(scene, twice, torch.cat([times, times + 1]))
    occluder = torch.tensor([surface.occluder for surface in scene.surfaces])[points.surface]
    speed = (xy[6:] - xy[:6]).norm(dim=-1)
    speed = speed[~occluder & visible[:6] & visible[6:] & (speed > STILL)]
    return speed.quantile(0.96) if len(speed) else torch.tensor(1.0)


def _sensor(settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Sensor:
    """Blur, brightness and noise of one clip."""
    # Brightness follows a sine with jumps; no two frames differ by more than the difficulty allows.
    frames = torch.arange(settings.num_frames)
    course = (frames * rng.uniform(0.05, 0.4) + rng.uniform(0, 2 * pi)).sin()
    if difficulty.jumps:
        for _ in range(1 + settings.num_frames // 16):
            jump = frames >= rng.integer(0, settings.num_frames)
            course = course + jump * rng.sign() * rng.uniform(1, 3)
    course = course[:, None] * rng.uniforms(3, 0.8, 1.2)  # T 3
    course = course - (course.amax(0) + course.amin(0)) / 2
    spread = (course.amax(0) - course.amin(0)).amax().clamp(min=1e-6)
    gain = 1 + course / spread * rng.uniform(0, difficulty.exposure)
    shutter = rng.uniform(0.3, 1.0) * difficulty.shutter if rng.chance(difficulty.blurred) else 0.0
    noise = rng.uniform(0.0, difficulty.noise)
    if not settings.photometric:
        gain, shutter, noise = torch.ones_like(gain), 0.0, 0.0
    seed, grey = rng.integer(0, 2**62), settings.grey > 0 and rng.chance(settings.grey)
    return Sensor(gain=gain, shutter=shutter, noise=noise, noise_seed=seed, grey=grey)


def _light(rng: SeededRandom) -> DirectionalLight:
    """A light somewhere behind the camera, to one side."""
    direction = torch.tensor([*rng.uniforms(2, -1.2, 1.2).tolist(), -1.0], dtype=torch.float64)
    gloss = rng.uniform(0.0, 0.5) if rng.chance(0.4) else 0.0
    direction = direction / direction.square().sum().sqrt()
    return DirectionalLight(direction=direction, ambient=rng.uniform(0.25, 0.7), gloss=gloss)


def shift_textures(surfaces: Sequence[Surface], rng: SeededRandom) -> list[Surface]:
    """Give the texture of each surface a random offset."""
    return [replace(surface, shift=rng.uniforms(2, 0.0, 4096.0).tolist()) for surface in surfaces]


def trajectory(base: Sequence, swings: Mapping[int, list], drift: Mapping[int, float]) -> Waves:
    """Motion around ``base``; ``swings`` (amplitude, frequency, phase) and ``drift`` are by channel."""
    start = torch.tensor(base, dtype=torch.float64)
    table = start.new_zeros(len(base), SWINGS, 3)
    for channel, waves in swings.items():
        table[channel, : len(waves)] = start.new_tensor(waves)
    amplitude, frequency, phase = table.unbind(-1)
    rates = start.new_tensor([drift.get(channel, 0.0) for channel in range(len(base))])
    return Waves(base=start, drift=rates, amplitude=amplitude, frequency=frequency, phase=phase)


def _swing(amplitude: float, rng: SeededRandom) -> list[tuple[float, float, float]]:
    """Smooth random motion: a slow sinusoid and a smaller, fast one. ``sample_scene`` scales its speed."""
    slow = rng.uniform(0.06, 0.16)
    quick = slow * rng.uniform(2.0, 3.2)
    return [
        (amplitude, slow, rng.uniform(0.0, 2 * pi)),
        (amplitude * rng.uniform(0.05, 0.2), quick, rng.uniform(0.0, 2 * pi)),
    ]


def _camera(settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Waves:
    reach = [reach * difficulty.excursion * rng.uniform(0.0, 1.0) for reach in CAMERA_REACH]
    dominant = rng.integer(0, 4)  # one kind of motion is always strong, unless it is locked
    reach[dominant] = CAMERA_REACH[dominant] * difficulty.excursion * rng.uniform(0.7, 1.0)
    swings = {channel: _swing(amplitude, rng) for channel, amplitude in enumerate(reach)}
    locked = settings.locked > 0 and rng.chance(settings.locked)
    return trajectory([0] * len(reach), {} if locked else swings, {})


def background(focal: float, width: int, nonrigid: float, rng: SeededRandom) -> list[Surface]:
    """A wall, tilted and bent towards the camera at its sides, and often a floor or ceiling that meets it."""
    density = focal * width / BACKGROUND_DEPTH * rng.uniform(0.8, 1.1)
    tilt = [rng.uniform(-0.25, 0.25), rng.uniform(-0.2, 0.2), rng.uniform(-0.4, 0.4)]
    bend = [-rng.uniform(0.0, 0.05), -rng.uniform(0.0, 0.05)]
    ripple = _ripple(0.35, 0.12, rng) if rng.chance(nonrigid * 0.6) else Ripple()
    motion = trajectory([0, 0, BACKGROUND_DEPTH, *tilt, *bend, 0, 0, 0], {}, {})
    wall = Surface(motion=motion, density=density, ripple=ripple)
    if not rng.chance(0.5):
        return [wall]
    side = rng.sign()
    tilt = [rng.uniform(-0.15, 0.15), -side * rng.uniform(0.95, 1.2), 0]
    motion = trajectory([0, side * rng.uniform(1.8, 2.6), 6.0, *tilt, 0, 0, 0, 0, 0], {}, {})
    return [wall, Surface(motion=motion, density=density * 1.3)]


def _ripple(amplitude: float, frequency: float, rng: SeededRandom) -> Ripple:
    return Ripple(
        amplitude=[amplitude * rng.uniform(0.4, 1.0) for _ in range(2)],
        frequency=[frequency * rng.uniform(0.7, 1.3) for _ in range(2)],
        speed=[rng.sign() * rng.uniform(0.01, 0.03) for _ in range(2)],
        phase=[rng.uniform(0.0, 1.0) for _ in range(2)],
    )


def _outline(rng: SeededRandom) -> tuple[float, float, float]:
    hole = rng.uniform(0.1, 0.3) if rng.chance(0.12) else -1.0
    return rng.uniform(-0.45, 0.45), rng.uniform(-0.4, 0.5), hole


def foreground_object(focal: float, width: int, nonrigid: float, rng: SeededRandom) -> Surface:
    """An ellipsoid or a cut-out sheet in front of the wall, with a motion of its own."""
    depth = rng.uniform(4.0, 7.0)
    unit = depth / focal  # the frame's width at that depth
    radius = unit * rng.uniform(0.09, 0.22)
    base = [rng.uniform(-0.38, 0.38) * unit, rng.uniform(-0.3, 0.3) * unit, depth]
    swings = {
        0: _swing(unit * rng.uniform(0.02, 0.3), rng),
        1: _swing(unit * rng.uniform(0.02, 0.2), rng),
        2: _swing(rng.uniform(0.0, 0.5), rng),
    }
    density = focal * width / depth * radius * rng.uniform(0.9, 1.2)
    if rng.chance(0.45):
        scale = (radius * rng.uniforms(3, 0.6, 1.1)).tolist()
        if rng.chance(nonrigid):
            swings |= {channel: _swing(rng.uniform(0.05, 0.2), rng) for channel in (8, 9, 10)}
        turns = {3: rng.uniform(-0.03, 0.03), 4: rng.uniform(-0.02, 0.02), 5: rng.uniform(-0.03, 0.03)}
        start = rng.uniforms(3, -0.6, 0.6).tolist()
        motion = trajectory([*base, *start, 0, 0, 0, 0, 0], swings, turns)
        return Surface(motion=motion, ellipsoid=True, scale=scale, density=density)
    swings |= {axis: _swing(rng.uniform(0.0, most), rng) for axis, most in ((3, 0.6), (4, 0.6), (5, 0.9))}
    bend = [rng.uniform(-0.7, 0.7), rng.uniform(-0.7, 0.7)] if rng.chance(0.6) else [0.0, 0.0]
    ripple = Ripple()
    if rng.chance(nonrigid):
        swings |= {6: _swing(rng.uniform(0.2, 0.6), rng), 7: _swing(rng.uniform(0.1, 0.4), rng)}
        ripple = _ripple(0.22, 0.5, rng)
    motion = trajectory([*base, 0, 0, rng.uniform(-pi, pi), *bend, 0, 0, 0], swings, {})
    return Surface(motion=motion, scale=[radius] * 3, outline=_outline(rng), ripple=ripple, density=density)


def _occluder(focal: float, settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Surface:
    """Something close to the camera that sweeps across the view and back, hiding each point for a few frames.

    It is not sped up with the scene: how long it hides a point is its width over its speed.
    """
    depth = rng.uniform(2.0, 2.6)
    unit = depth / focal
    shortest, longest = difficulty.occlusion
    clip = settings.num_frames * settings.frame_stride
    hidden = rng.uniform(min(shortest, clip / 4), min(longest, clip / 2))
    breadth = rng.uniform(0.1, 0.3)
    speed = min(breadth / hidden, 0.8 * difficulty.speed)
    breadth = speed * hidden
    length = rng.uniform(0.3, 0.8) if rng.chance(0.6) else breadth * rng.uniform(0.7, 1.4)
    reach = 0.5 + breadth / 2 + rng.uniform(0.1, 0.3)
    frequency = speed / reach
    crossing = rng.uniform(0.2, 0.8) * clip  # when it is in the middle
    heading = rng.uniform(-0.4, 0.4) + (pi / 2 if rng.chance(0.25) else 0) + (pi if rng.chance(0.5) else 0)
    aside = rng.uniform(-0.25, 0.25)
    size = (unit * breadth / 2, unit * length / 2)
    wave = [(unit * reach * part, frequency, -frequency * crossing) for part in (cos(heading), sin(heading))]
    ripple = _ripple(0.2, 0.5, rng) if rng.chance(difficulty.nonrigid) else Ripple()
    base = [-sin(heading) * aside * unit, cos(heading) * aside * unit, depth, 0, 0, heading, 0, 0, 0, 0, 0]
    return Surface(
        motion=trajectory(base, {0: wave[:1], 1: wave[1:], 4: _swing(0.15, rng)}, {}),
        occluder=True,
        scale=(*size, size[0]),
        outline=(*_outline(rng)[:2], -1.0),
        ripple=ripple,
        density=focal * settings.width / depth * max(size),
    )


GROUPS = {
    "easy": Difficulty(
        speed=0.02, objects=(0, 0), occluders=(0, 0), occlusion=(0, 0), excursion=0.7, nonrigid=0.0,
        shutter=0.0, blurred=0.0, exposure=0.10, jumps=False, noise=2.0, weak=0.0,
    ),
    "medium": Difficulty(
        speed=0.04, objects=(2, 4), occluders=(1, 2), occlusion=(2, 8), excursion=0.8, nonrigid=0.2,
        shutter=0.5, blurred=0.5, exposure=0.15, jumps=False, noise=4.0, weak=0.1,
    ),
    "hard": Difficulty(
        speed=0.08, objects=(4, 8), occluders=(2, 3), occlusion=(8, 24), excursion=1.0, nonrigid=0.6,
        shutter=0.9, blurred=0.7, exposure=0.40, jumps=True, noise=6.0, weak=0.3,
    ),
}  # fmt: skip
