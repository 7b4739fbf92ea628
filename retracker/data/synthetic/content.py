"""What a scene shows, by difficulty: background, objects, the camera's path, light and film.

Lengths are in world units; the camera stands near the origin and looks along +z at a wall about 10 away.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from math import cos, pi, sin

import torch
from torch import Tensor

from retracker.data.synthetic.scene import Camera, Lamp, Sensor, Surfaces, Waves
from retracker.data.synthetic.seeds import SeededRandom
from retracker.data.synthetic.textures import PHOTO_SHARE

CHANNELS = 11  # of a surface's motion; see Surfaces
SWINGS = 2  # sinusoids per channel
BACKGROUND_DEPTH = 10.0
# Yaw, pitch, roll (rad), x, y, z (world) and log-zoom, at excursion 1.
CAMERA_REACH = (0.22, 0.16, 0.35, 1.3, 0.9, 0.7, 0.3)
CALM = ((0.0, 0.0),) * 4  # no ripple: amplitudes, cycles, speeds, phases
AMBIENT = (0.25, 0.7)  # what reaches a surface that is turned away from the lamp
GLOSS = (0.0, 0.5)  # of full white, in the middle of a highlight
GLOSSY = 0.4  # of the lit scenes have highlights
DIFFICULTIES = ("easy", "medium", "hard")
SHARES = (
    "first_frame_share", "last_birth", "object_share", "rim_share", "photo_share",
    "shaded", "grey", "locked", "weak", "weak_walls",
)  # fmt: skip


@dataclass(frozen=True, kw_only=True)
class Part:
    """One surface, in plain numbers."""

    base: list[float | int]
    # Of some channels: amplitude, frequency and phase of each sinusoid.
    swings: dict[int, list[tuple[float, float, float]]] = field(default_factory=dict)
    drift: dict[int, float] = field(default_factory=dict)
    round: bool = False
    attached: bool = False
    mover: bool = True
    bounded: bool = True
    scale: Sequence[float] = (1.0, 1.0, 1.0)
    outline: tuple[float, float, float] = (0.0, 0.0, -1.0)
    ripple: tuple[tuple[float, float], ...] = CALM
    density: float = 1.0


@dataclass(frozen=True, kw_only=True)
class Difficulty:
    """The ranges a clip of one difficulty is drawn from; lengths are shares of the frame's width."""

    speed: float  # no tracked point moves farther than this in one frame while it is seen
    objects: tuple[int, int]  # how many independent movers, those that pass close to the camera included
    occluders: tuple[int, int]  # how many of the movers pass close to the camera
    occlusion: tuple[int, int]  # frames that such a pass hides a point for
    excursion: float  # how far the camera may turn and travel, 1 = a good part of the view
    nonrigid: float  # probability that a surface bends, ripples or breathes
    shutter: float  # longest exposure time, in frames
    blurred: float  # probability that a clip has motion blur at all
    exposure: float  # largest change of brightness
    jumps: bool  # brightness may change from one frame to the next
    noise: float  # largest standard deviation of the sensor's noise, grey levels
    weak: float  # probability that a surface has hardly any texture


@dataclass(frozen=True, kw_only=True)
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
    object_share: float = 0.5  # of the queries, on movers (where there are enough)
    rim_share: float | int = 0.0  # of the queries, beside the rim of a surface, on either side (likewise)
    photometric: bool = True  # blur, brightness change and noise
    dense_flow: bool = False  # add the displacement of every pixel of frame 0
    spare_held_out: bool = False  # show no photograph that matchers are measured on (textures.HELD_OUT)
    photo_share: float | int = PHOTO_SHARE  # of the textures, pieces of photographs; the rest is drawn
    shaded: float | int = 0.0  # probability that a lamp shades the surfaces, sometimes with highlights
    grey: float | int = 0.0  # probability that the film has no colours
    locked: float | int = 0.0  # probability that the camera stands still
    weak: float | int | None = None  # chance of a surface with hardly any texture; None: the difficulty's
    weak_walls: float | int = 0.4  # of that chance, a wall's share: little is left to follow on weak walls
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


def sample_scene(
    settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom
) -> tuple[list[Part], Camera]:
    """The surfaces of one clip and the camera that films them."""
    focal = rng.uniform(0.9, 1.3)  # in widths
    movers = rng.integer(*difficulty.objects)
    passing = min(movers, rng.integer(*difficulty.occluders))
    parts = background(focal, settings.width, difficulty.nonrigid, rng)
    for _ in range(movers - passing):
        parts.append(foreground_object(focal, settings.width, difficulty.nonrigid, rng))
    parts += [_occluder(focal, settings, difficulty, rng) for _ in range(passing)]
    return parts, _camera(focal, settings, difficulty, rng)


def sample_sensor(settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Sensor:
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
    blurred = rng.chance(difficulty.blurred)
    shutter = rng.uniform(0.3, 1.0) * difficulty.shutter if blurred else 0.0
    noise = rng.uniform(0.0, difficulty.noise)
    if not settings.photometric:
        gain, shutter, noise = torch.ones_like(gain), 0.0, 0.0
    return Sensor(
        gain=gain.float(),
        shutter=torch.tensor(shutter, dtype=torch.float64),
        noise=torch.tensor(noise, dtype=torch.float64),
        noise_seed=torch.tensor(rng.integer(0, 2**62)),
        grey=torch.tensor(settings.grey > 0 and rng.chance(settings.grey)),
    )


def no_lamp() -> Lamp:
    """Every surface shows its own colours."""
    return _lamp([0.0, 0.0, -1.0], ambient=1.0, gloss=0.0)


def draw_lamp(rng: SeededRandom) -> Lamp:
    """A lamp somewhere behind the camera, to one side."""
    towards = [*rng.uniforms(2, -1.2, 1.2).tolist(), -1.0]
    gloss = rng.uniform(*GLOSS) if rng.chance(GLOSSY) else 0.0
    return _lamp(towards, ambient=rng.uniform(*AMBIENT), gloss=gloss)


def _lamp(towards: list[float], ambient: float, gloss: float) -> Lamp:
    direction = torch.tensor(towards, dtype=torch.float64)
    return Lamp(
        towards=direction / direction.square().sum().sqrt(),
        ambient=torch.tensor(ambient, dtype=torch.float64),
        gloss=torch.tensor(gloss, dtype=torch.float64),
    )


def assemble(parts: list[Part], rng: SeededRandom) -> Surfaces:
    """Turn S parts into one record of tensors with axis S."""

    def table(name: str) -> Tensor:
        return torch.tensor([getattr(part, name) for part in parts], dtype=torch.float64)

    swings = torch.zeros(len(parts), CHANNELS, SWINGS, 3, dtype=torch.float64)
    drift = torch.zeros(len(parts), CHANNELS, dtype=torch.float64)
    for row, part in enumerate(parts):
        for channel, waves in part.swings.items():
            swings[row, channel, : len(waves)] = torch.tensor(waves, dtype=torch.float64)
        for channel, rate in part.drift.items():
            drift[row, channel] = rate
    amplitude, frequency, phase = swings.unbind(-1)
    motion = Waves(base=table("base"), drift=drift, amplitude=amplitude, frequency=frequency, phase=phase)
    size, cycles, speed, phase = table("ripple").unbind(1)
    return Surfaces(
        motion=motion,
        present=torch.ones(len(parts), dtype=torch.bool),
        **{name: table(name).bool() for name in ("round", "attached", "mover", "bounded")},
        scale=table("scale"),
        outline=table("outline"),
        ripple=size,
        ripple_waves=cycles,
        ripple_speed=speed,
        ripple_phase=phase,
        density=table("density"),
        shift=rng.uniforms(2 * len(parts), 0.0, 4096.0).double().view(-1, 2),
    )


def _swing(amplitude: float, rng: SeededRandom) -> list[tuple[float, float, float]]:
    """A smooth wandering: a slow sinusoid and a smaller, quick one. The scene's pace is set later."""
    slow = rng.uniform(0.06, 0.16)
    quick = slow * rng.uniform(2.0, 3.2)
    return [
        (amplitude, slow, rng.uniform(0.0, 2 * pi)),
        (amplitude * rng.uniform(0.05, 0.2), quick, rng.uniform(0.0, 2 * pi)),
    ]


def _camera(focal: float, settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Camera:
    reach = [reach * difficulty.excursion * rng.uniform(0.0, 1.0) for reach in CAMERA_REACH]
    favourite = rng.integer(0, 4)  # one kind of motion is always strong, unless it is locked
    reach[favourite] = CAMERA_REACH[favourite] * difficulty.excursion * rng.uniform(0.7, 1.0)
    waves = torch.tensor([_swing(amplitude, rng) for amplitude in reach], dtype=torch.float64)  # 7 2 3
    still = torch.zeros(len(reach), dtype=torch.float64)
    amplitude, frequency, phase = waves.unbind(-1)
    if settings.locked > 0 and rng.chance(settings.locked):
        amplitude = torch.zeros_like(amplitude)
    return Camera(
        motion=Waves(base=still, drift=still, amplitude=amplitude, frequency=frequency, phase=phase),
        focal=torch.tensor(focal * settings.width, dtype=torch.float64),
        centre=torch.tensor([settings.width / 2, settings.height / 2], dtype=torch.float64),
    )


def background(focal: float, width: int, nonrigid: float, rng: SeededRandom) -> list[Part]:
    """A wall, tilted and bent towards the camera at its sides, and often a floor or ceiling that meets it."""
    density = focal * width / BACKGROUND_DEPTH * rng.uniform(0.8, 1.1)
    tilt = [rng.uniform(-0.25, 0.25), rng.uniform(-0.2, 0.2), rng.uniform(-0.4, 0.4)]
    bend = [-rng.uniform(0.0, 0.05), -rng.uniform(0.0, 0.05)]
    ripple = _ripple(0.35, 0.12, rng) if rng.chance(nonrigid * 0.6) else CALM
    wall = Part(
        base=[0, 0, BACKGROUND_DEPTH, *tilt, *bend, 0, 0, 0],
        mover=False, bounded=False, density=density, ripple=ripple,
    )  # fmt: skip
    if not rng.chance(0.5):
        return [wall]
    side = rng.sign()
    tilt = [rng.uniform(-0.15, 0.15), -side * rng.uniform(0.95, 1.2), 0]
    floor = Part(
        base=[0, side * rng.uniform(1.8, 2.6), 6.0, *tilt, 0, 0, 0, 0, 0],
        mover=False, bounded=False, density=density * 1.3,
    )  # fmt: skip
    return [wall, floor]


def _ripple(amplitude: float, cycles: float, rng: SeededRandom) -> tuple[tuple[float, float], ...]:
    """Two crossed shears that travel; invertible whatever their size."""
    return (
        (amplitude * rng.uniform(0.4, 1.0), amplitude * rng.uniform(0.4, 1.0)),
        (cycles * rng.uniform(0.7, 1.3), cycles * rng.uniform(0.7, 1.3)),
        (rng.sign() * rng.uniform(0.01, 0.03), rng.sign() * rng.uniform(0.01, 0.03)),
        (rng.uniform(0.0, 1.0), rng.uniform(0.0, 1.0)),
    )


def _outline(rng: SeededRandom) -> tuple[float, float, float]:
    hole = rng.uniform(0.1, 0.3) if rng.chance(0.12) else -1.0
    return rng.uniform(-0.45, 0.45), rng.uniform(-0.4, 0.5), hole


def foreground_object(focal: float, width: int, nonrigid: float, rng: SeededRandom) -> Part:
    """An ellipsoid or a cut-out sheet somewhere in front of the wall, going its own way."""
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
        return Part(
            base=[*base, *start, 0, 0, 0, 0, 0],
            swings=swings, drift=turns, round=True, scale=scale, density=density * 1.3,
        )  # fmt: skip
    swings |= {3: _swing(rng.uniform(0.0, 0.6), rng), 4: _swing(rng.uniform(0.0, 0.6), rng)}
    swings |= {5: _swing(rng.uniform(0.0, 0.9), rng)}
    bend = [rng.uniform(-0.7, 0.7), rng.uniform(-0.7, 0.7)] if rng.chance(0.6) else [0.0, 0.0]
    ripple: tuple[tuple[float, float], ...] = CALM
    if rng.chance(nonrigid):
        swings |= {6: _swing(rng.uniform(0.2, 0.6), rng), 7: _swing(rng.uniform(0.1, 0.4), rng)}
        ripple = _ripple(0.22, 0.5, rng)
    return Part(
        base=[*base, 0, 0, rng.uniform(-pi, pi), *bend, 0, 0, 0],
        swings=swings, scale=(radius, radius, radius), outline=_outline(rng), ripple=ripple, density=density,
    )  # fmt: skip


def _occluder(focal: float, settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Part:
    """Something close to the camera that sweeps across the view and back, hiding each point for a few frames.

    Its pace is in frames, not the scene's: how long it hides a point is its width over its speed.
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
    ripple = _ripple(0.2, 0.5, rng) if rng.chance(difficulty.nonrigid) else CALM
    return Part(
        base=[-sin(heading) * aside * unit, cos(heading) * aside * unit, depth, 0, 0, heading, 0, 0, 0, 0, 0],
        swings={0: wave[:1], 1: wave[1:], 4: _swing(0.15, rng)},
        attached=True, scale=(*size, size[0]), outline=_outline(rng)[:2] + (-1.0,), ripple=ripple,
        density=focal * settings.width / depth * max(size),
    )  # fmt: skip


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
