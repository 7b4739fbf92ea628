"""Jointed bodies that walk, swing their limbs and turn, so that they cover themselves.

A body's own x points ahead, y to its left and z up. A limb is a chain of parts that hang from a socket in the
trunk, each along its own -z.
"""

from dataclasses import dataclass
from math import pi, tau
from typing import NamedTuple

import numpy as np
from jaxtyping import Float

from retracker.data.rays.kernels import BOX, CYLINDER, ELLIPSOID
from retracker.data.scenes.drawing import Drawing, Shape, about, turned

OVERLAP = 0.85  # of a part's half length from its centre to a joint


class Limb(NamedTuple):
    """How a limb is attached, and how it moves."""

    socket: tuple[float, float, float]  # in the trunk's unit form
    pitch: float  # at rest: 0 hangs down, pi / 2 points back
    lengths: tuple[float, ...]  # half that of each part
    swing: float  # radians, when it walks
    phase: float = 0.0  # of its swing, in cycles
    has_head: bool = False


def _pair(x: float, y: float, z: float, lengths: tuple[float, ...], phase: float) -> list[Limb]:
    """A left and a right limb, which swing in turn."""
    return [Limb((x, side * y, z), 0.0, lengths, 0.6, phase + (side > 0) / 2) for side in (-1, 1)]


class Plan(NamedTuple):
    """A kind of body. Its last limb is a leg."""

    trunk: tuple[float, float, float]  # radii
    limbs: list[Limb]


ON_TWO_LEGS = Plan(
    (0.2, 0.3, 0.5),
    [
        Limb((0, 0, 0.9), pi, (0.1, 0.2), 0.1, has_head=True),
        *_pair(0, 0.95, 0.65, (0.25, 0.23, 0.1), 0.5),
        *_pair(0, 0.5, -0.8, (0.32, 0.3, 0.1), 0.0),
    ],
)
ON_FOUR_LEGS = Plan(
    (0.8, 0.3, 0.35),
    [
        Limb((0.8, 0, 0.35), -2.3, (0.3, 0.27), 0.2, has_head=True),
        Limb((-0.95, 0, 0.25), 1.2, (0.22, 0.2), 0.4),
        *_pair(0.6, 0.55, -0.45, (0.25, 0.23, 0.1), 0.0),
        *_pair(-0.6, 0.55, -0.45, (0.27, 0.23, 0.1), 0.4),
    ],
)


class Part(NamedTuple):
    """What a part of a body looks like."""

    kind: int
    radii: Float[np.ndarray, "3"]
    paint: np.ndarray


@dataclass(frozen=True, kw_only=True)
class Build:
    """All that look-alikes share."""

    plan: Plan
    trunk: Part
    limbs: list[list[Part]]
    height: float  # of the trunk's centre


def draw_build(draw: Drawing, *, is_flat: bool) -> Build:
    """A body's proportions and coat. One that ``is_flat`` creeps, like a mouse that is filmed from above."""
    plan = ON_FOUR_LEGS if is_flat or draw.chance(0.55) else ON_TWO_LEGS
    size, legs, girth = draw.scale(0.7, 1.3), draw.scale(0.7, 1.4), draw.scale(0.05, 0.17)
    coat, is_boxy = draw.paint(plain_share=0.5 if is_flat else 0.15), draw.chance(0.2)
    own_paint_share = draw.rng.uniform(0, 0.7)

    def part(radii: list | np.ndarray) -> Part:
        paint = draw.paint() if draw.chance(own_paint_share) else coat.copy()
        paint["layout"][..., 2] += draw.rng.uniform(0, 2, (2, 2))  # no two parts show the same piece
        kind = int(draw.rng.choice([BOX, CYLINDER])) if is_boxy and draw.chance(0.7) else ELLIPSOID
        return Part(kind, size * np.asarray(radii) * draw.scale(0.8, 1.25, 3), paint)

    limbs = []
    for limb in plan.limbs:
        widths = [0.8 * length if limb.has_head and n else girth for n, length in enumerate(limb.lengths)]
        lengths = np.multiply(limb.lengths, 1 if limb.has_head else legs)
        limbs.append([part([width, width, length]) for width, length in zip(widths, lengths, strict=True)])
    trunk = part(draw.scale(0.8, 1.3, 3) * plan.trunk)
    leg = 2 * OVERLAP * sum(each.radii[2] for each in limbs[-1])
    height = trunk.radii[2] * (1 if is_flat else -plan.limbs[-1].socket[2]) + leg * (0.2 if is_flat else 1)
    return Build(plan=plan, trunk=trunk, limbs=limbs, height=float(height))


class Course(NamedTuple):
    """How a body walks over the ground: along an arc."""

    heading: float
    speed: float  # world units per frame
    turning: float  # radians per frame


def draw_course(draw: Drawing) -> Course:
    speed = draw.chance(0.8) * draw.scale(0.01, 0.2)
    return Course(
        draw.rng.uniform(0, tau), float(speed), float(draw.rng.choice([-1, 1]) * draw.scale(0.002, 0.07))
    )


def walking(
    draw: Drawing, build: Build, start: Float[np.ndarray, "2"], course: Course, *, is_flat: bool
) -> list[Shape]:
    """The parts of a body that is at ``start`` in the middle of the clip; the trunk comes first."""
    time, angle = draw.time, course.turning * draw.time
    chord, way = course.speed * time * np.sinc(angle / tau), course.heading + angle / 2
    xy = start + chord[:, None] * np.column_stack([np.cos(way), np.sin(way)])
    xy = xy + draw.rng.uniform(0, 0.8) * draw.wave(60, 240, 2)
    liveliness = 0.15 if is_flat else 1.0
    height = build.height + liveliness * draw.scale(0.02, 0.4) * np.abs(draw.wave(16, 70))
    yaw = course.heading + angle + draw.scale(0.05, 1.2) * draw.wave(50, 220)
    turn = about(2, yaw) @ turned(liveliness * draw.scale(0.03, 0.6) * draw.wave(40, 160, 3))
    centre = np.column_stack([xy, height])

    effort = draw.chance(0.85) * draw.rng.uniform(0.2, 1.3)
    cycles = time / draw.scale(14, 60) + draw.rng.random()

    def posed(part: Part, turn: np.ndarray, centre: np.ndarray) -> Shape:
        radii = part.radii * (1 + 0.08 * effort * draw.wave(14, 60, 3))
        return Shape(
            kind=part.kind, turn=turn, centre=centre, radii=radii, paint=part.paint, moves_itself=True
        )

    shapes = [posed(build.trunk, turn, centre)]
    for limb, parts in zip(build.plan.limbs, build.limbs, strict=True):
        joint, hinge = centre + turn @ (limb.socket * build.trunk.radii), turn
        if is_flat and limb.socket[1]:  # its legs reach sideways
            hinge = turn @ about(0, np.copysign(1.2, limb.socket[1]))
        for depth, part in enumerate(parts):
            pitch = (
                effort * limb.swing * np.sin(tau * (cycles + limb.phase - depth / 6))
                + (not depth) * limb.pitch
            )
            astray = draw.rng.normal(0, 0.15, 3) + 0.25 * effort * draw.wave(20, 90, 3)
            hinge = hinge @ about(1, pitch) @ turned(astray)
            half = -OVERLAP * part.radii[2] * hinge[..., 2]
            shapes.append(posed(part, hinge, joint + half))
            joint = joint + 2 * half
    return shapes
