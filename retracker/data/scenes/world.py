"""A whole scene: its bodies, the camera that films them, and all that stands and flies around."""

from dataclasses import dataclass
from math import pi, tau

import numpy as np
from jaxtyping import Float
from numpy.random import Generator

from retracker.data.rays.kernels import BOX, CYLINDER, DOME, ELLIPSOID, ROOM, SHEET
from retracker.data.scenes.bodies import draw_build, draw_course, walking
from retracker.data.scenes.drawing import Drawing, Shape, about, turned, unit

# Shares of the scenes.
FROM_ABOVE = 0.15  # the camera looks down on creeping look-alikes, and mostly stands
FOLLOWING = 0.55  # of the others; else it stands, and may pan
LOOK_ALIKES = 0.25
MOST_BODIES, MOST_AROUND, MOST_IN_FRONT, MOST_FLYING = 4, 18, 5, 5
LOWEST = 0.3  # of the camera above the ground
UP = np.array([0.0, 0.0, 1.0])


@dataclass(frozen=True, kw_only=True)
class Camera:
    """At T instants."""

    position: Float[np.ndarray, "T 3"]
    axes: Float[np.ndarray, "T 3 3"]  # its columns point right, down and ahead
    aim: Float[np.ndarray, "T 3"]  # what it looks at
    focal: Float[np.ndarray, " T"]  # in widths of the frame


def draw_world(rng: Generator, time: Float[np.ndarray, " T"]) -> tuple[list[Shape], Camera]:
    """The shapes and the camera at these instants. The first body is at the origin at time 0."""
    from_above = rng.random() < FROM_ABOVE
    span = 2.4 * 3 ** rng.random() * (1 + from_above)
    draw = Drawing(rng=rng, time=time, span=span)
    bodies = draw_bodies(draw, from_above=from_above)
    camera = draw_camera(draw, bodies[0].centre, from_above=from_above)
    shapes = [*bodies, *standing(draw, camera, from_above=from_above), *flying(draw, camera)]
    return [*surroundings(draw, camera, bodies[0].centre, from_above=from_above), *shapes], camera


def draw_bodies(draw: Drawing, *, from_above: bool) -> list[Shape]:
    """One body, and often others near it. Some walk with it, and some look just like it."""
    are_alike = from_above or draw.chance(LOOK_ALIKES)
    build, course = draw_build(draw, is_flat=from_above), draw_course(draw)
    shapes = walking(draw, build, np.zeros(2), course, is_flat=from_above)
    for _ in range(draw.rng.integers(are_alike, MOST_BODIES)):
        own_build = build if are_alike else draw_build(draw, is_flat=False)
        own_course = course if draw.chance(0.4) else draw_course(draw)
        shapes += walking(draw, own_build, draw.rng.uniform(-3, 3, 2), own_course, is_flat=from_above)
    return shapes


def draw_camera(draw: Drawing, subject: Float[np.ndarray, "T 3"], *, from_above: bool) -> Camera:
    """A camera that travels with the first body, pans after it or stands; a moving one shakes and zooms."""
    rng = draw.rng
    travels = draw.chance(0.2 if from_above else FOLLOWING)
    moves = travels or (not from_above and draw.chance(0.5))
    middle = subject[np.abs(draw.time).argmin()]
    followed = middle + moves * min(1, rng.uniform(0.6, 1.3)) * (subject - middle) * [1, 1, 0.3]

    distance = draw.scale(4, 12)
    azimuth = rng.uniform(0, tau) + travels * draw.scale(0.02, 0.8) * draw.wave(100, 400)
    elevation = rng.uniform(1.0, pi / 2) if from_above else rng.uniform(-0.05, 0.6)
    orbit = about(2, azimuth) @ about(1, -elevation)  # its x points to the camera, and its z up in the frame
    position = (followed if travels else middle) + distance * orbit[..., 0]
    position[:, 2] = position[:, 2].clip(min=LOWEST)

    wandering = draw.scale(0.02, 0.25) * draw.wave(50, 200, 3) + draw.scale(0.0005, 0.012) * draw.wave(
        5, 20, 3
    )
    aim = followed + draw.span * (rng.normal(0, 0.08, 3) + moves * wandering)
    ahead = unit(aim - position)
    right = unit(np.cross(ahead, orbit[..., 2]))
    roll = rng.normal(0, 0.05) + moves * draw.scale(0.005, 0.25) * draw.wave(50, 200)
    return Camera(
        position=position,
        axes=np.stack([right, np.cross(ahead, right), ahead], -1) @ about(2, roll),
        aim=aim,
        focal=distance / draw.span * np.exp(moves * draw.scale(0.01, 0.35) * draw.wave(80, 300)),
    )


def surroundings(
    draw: Drawing, camera: Camera, subject: Float[np.ndarray, "T 3"], *, from_above: bool
) -> list[Shape]:
    """The ground, and a dome or a room around all that is filmed, which has its own light."""
    distance = np.linalg.norm(camera.aim - camera.position, axis=-1).mean()
    radius = 1.2 * np.linalg.norm([camera.position, subject], axis=-1).max() + draw.scale(3, 60)
    far_paint = draw.paint(farther=(radius + distance) / distance, upright=True)
    far_paint["is_lit"] = False
    ground_paint = draw.paint(plain_share=0.5 if from_above else 0.1)
    ground_paint["gloss"] = 0
    turn, centre = about(2, draw.rng.uniform(0, tau)), np.zeros(3)
    return [
        Shape(
            kind=ROOM if draw.chance(0.5) else DOME,
            turn=turn,
            centre=centre,
            radii=np.full(3, radius),
            paint=far_paint,
        ),
        Shape(kind=SHEET, turn=turn, centre=centre, radii=np.ones(3), paint=ground_paint),
    ]


def standing(draw: Drawing, camera: Camera, *, from_above: bool) -> list[Shape]:
    """Poles, rocks, boxes and foliage: behind and beside the first body, and between it and the camera."""
    rng, middle = draw.rng, np.abs(draw.time).argmin()
    aim, to_camera = camera.aim[middle], camera.position[middle] - camera.aim[middle]
    shapes = []
    for _ in range(rng.integers(MOST_AROUND + 1)):
        place = aim + rng.uniform(-7, 7, 3) - 6 * unit(to_camera) * (not from_above)
        shapes.append(prop(draw, place, size=0.4 if from_above else 1.0, farther=1.0 if from_above else 1.5))
    for _ in range(0 if from_above else rng.integers(MOST_IN_FRONT + 1)):
        way = rng.uniform(0.15, 0.55)
        aside = camera.axes[middle, :, 0] * rng.normal(0, 0.6 * draw.span * (1 - way))
        shapes.append(prop(draw, aim + way * to_camera + aside, size=0.4, farther=1 - way))
    return shapes


def prop(draw: Drawing, place: Float[np.ndarray, "3"], *, size: float, farther: float) -> Shape:
    """One thing that stands on the ground below a place. Foliage sways, and is seen through."""
    rng = draw.rng
    turn = turned(rng.normal(0, 0.1, 3)) @ about(2, rng.uniform(0, tau))
    kind, radii, holes = int(rng.choice([ELLIPSOID, BOX, CYLINDER])), size * draw.scale(0.25, 1.8, 3), 0.0
    height = radii[2] * rng.uniform(0.3, 1.0)
    if draw.chance(0.3):
        kind, radii, holes = ELLIPSOID, 1.7 * radii, 255 * rng.uniform(0.56, 0.72)
        turn, height = turned(0.04 * draw.wave(20, 80, 3)) @ turn, height + rng.uniform(0, 1.5)
    elif draw.chance(0.5):
        kind, radii = CYLINDER, np.array([*[size**0.5 * draw.scale(0.03, 0.25)] * 2, rng.uniform(1, 4)])
        height = 0.9 * radii[2]
    return Shape(
        kind=kind,
        turn=turn,
        centre=np.array([*place[:2], height]),
        radii=radii,
        paint=draw.paint(farther=farther),
        holes=holes,
        mask_scale=float(draw.scale(0.3, 1.5)) / (farther * draw.span),
    )


def flying(draw: Drawing, camera: Camera) -> list[Shape]:
    """Things that spin through the view, in half of the scenes."""
    rng, shapes = draw.rng, []
    for _ in range(draw.chance(0.5) * rng.integers(1, MOST_FLYING + 1)):
        centre = camera.aim + 0.4 * draw.span * draw.wave(50, 220, 3)
        radii = draw.scale(0.06, 0.5) * draw.scale(0.6, 1.6, 3)
        centre[:, 2] = np.abs(centre[:, 2]) + radii.max()  # it bounces off the ground
        spin = np.multiply.outer(draw.time, rng.normal(0, 1, 3) * draw.scale(0.005, 0.08))
        kind, turn = int(rng.choice([ELLIPSOID, BOX, CYLINDER])), turned(rng.normal(0, 1, 3)) @ turned(spin)
        shapes.append(
            Shape(kind=kind, turn=turn, centre=centre, radii=radii, paint=draw.paint(), moves_itself=True)
        )
    return shapes
