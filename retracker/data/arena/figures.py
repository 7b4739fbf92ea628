"""The kinds of arena clips. Each function puts its figures into a scene; lengths are in pixels.

Speeds are per unit of the scene's time, which is a frame at a pace of 1.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType

import numpy as np

from retracker.data.arena.creatures import creatures
from retracker.data.arena.scene import Angles, Look, Path, Scene, direction, disc, oriented
from retracker.data.sprites import blob, log_uniform, wander

LONGEST_STREAK = 4.0  # diameters of a ball: a longer blur would hide a ball that is labelled visible


def swarm(scene: Scene) -> None:
    """Equal bodies that meet and cross: fish, cells, beads."""
    rng = scene.rng
    radius = log_uniform(rng, 2.5, 13)
    stretch = rng.choice((1.0, 1.25, 1.6))
    look = scene.look(disc(rng.uniform(0.6, 2.0) / radius) if rng.random() < 0.6 else blob(rng))
    speed = log_uniform(rng, 0.5, 6)
    agility = rng.uniform(0.03, 0.2)
    for _ in range(rng.integers(5, 21)):
        path, heading = roam(scene, speed, agility)
        scene.add(look, oriented(heading, radius / stretch, radius * stretch), path, bending=stretch - 1)


def balls(scene: Scene) -> None:
    """Balls of 3 to 20 pixels that rest in a hand, are thrown at up to 80 pixels a frame, and bounce."""
    rng, time = scene.rng, scene.time
    frame_time = time[1]
    for _ in range(rng.integers(1, 5)):
        radius = log_uniform(rng, 2.0, 10.5)
        speed = log_uniform(rng, 3, 80)
        start = rng.uniform(0.15, 0.85, 2) * scene.size
        aim = np.full_like(time, rng.uniform(0, 2 * np.pi))
        if rng.random() < 0.7:
            hand = radius * rng.uniform(1.5, 3)
            behind = start - (hand + 0.5 * radius) * direction(aim) + wander(time, 0.5, rng, 2)
            scene.add(
                scene.look(blob(rng)), oriented(aim, 0.7 * hand, hand), behind, bending=0.5, figure=False
            )

        flight = (time - rng.choice((0, 0, 1, 3)) * frame_time).clip(min=0)[:, None]
        drag = log_uniform(rng, 0.005, 0.1)  # as of a ball, or of a shuttlecock
        thrown = speed * direction(aim) * (1 - np.exp(-drag * flight)) / drag
        gravity = np.array([0, rng.uniform(0, 1.0)])
        fallen = gravity * (flight - (1 - np.exp(-0.1 * flight)) / 0.1) / 0.1
        path = bounced(start + thrown + fallen, radius, scene.size - radius)
        look = scene.look(disc(rng.uniform(0.6, 1.5) / radius))
        scene.add(look, oriented(time * rng.normal(0, 0.2), radius, radius), path)
        scene.shutter = min(scene.shutter, LONGEST_STREAK * 2 * radius / (speed * frame_time))


def animals(scene: Scene) -> None:
    """Seen from above: bodies that turn fully, with a head, a tail, and equal limbs that swing and cross."""
    rng, time = scene.rng, scene.time
    length = log_uniform(rng, 12, 42)  # half of the body's
    fur = scene.look(blob(rng))
    skin = fur if rng.random() < 0.5 else scene.look(fur.mask)
    limb = Look(skin.texture, disc(0.2), skin.texels)
    hips = (0.5, -0.5) if rng.random() < 0.6 else (0.4, 0.0, -0.4)  # along the body: a mouse, or a fly
    for _ in range(rng.integers(1, 4)):
        path, heading = roam(scene, log_uniform(rng, 0.7, 6), agility=rng.uniform(0.05, 0.2))
        forward = length * direction(heading)
        stride = time * rng.uniform(0.3, 1.0) + rng.uniform(0, 2 * np.pi)
        reach = rng.uniform(0.3, 0.9)  # radians; at the upper end, neighbouring limbs cross
        for side in (-1, 1):
            outward = heading + side * np.pi / 2
            for index, along in enumerate(hips):
                hip = path + along * forward + 0.25 * length * direction(outward)
                swing = reach * np.sin(stride + np.pi * index)
                add_bone(scene, limb, hip, outward + swing, 0.7 * length, 0.1 * length)
        tail = heading + np.pi + wander(time, 0.08, rng).clip(-1.5, 1.5)
        add_bone(scene, limb, path - 0.8 * forward, tail, length, 0.07 * length)
        scene.add(fur, oriented(heading, 0.5 * length, length), path, bending=1.0)
        gaze = heading + wander(time, 0.08, rng).clip(-1, 1)
        add_bone(scene, fur, path + 0.7 * forward, gaze, 0.6 * length, 0.28 * length)


def walkers(scene: Scene) -> None:
    """People seen from the side: equal legs and arms pass each other, and the far ones go behind the body."""
    for _ in range(scene.rng.integers(1, 3)):
        add_walker(scene)


def add_walker(scene: Scene) -> None:
    rng, time = scene.rng, scene.time
    bone = log_uniform(rng, 0.05, 0.16) * scene.size  # a thigh, or a shin
    trousers, shirt, face = (scene.look(disc(0.15)) for _ in range(3))
    facing = rng.choice((-1, 1))
    cadence = rng.uniform(0.15, 0.55)
    reach = rng.uniform(0.3, 0.7)  # radians
    stride = time * cadence + rng.uniform(0, 2 * np.pi)
    speed = rng.uniform(0, 1.2) * bone * reach * cadence  # at 0 on a treadmill
    speed = min(speed, 0.7 * scene.size / time[-1])
    across = scene.size * rng.uniform(0.4, 0.6) + facing * speed * (time - time[-1] / 2)
    height = scene.size * rng.uniform(0.45, 0.6) + 0.06 * bone * np.cos(2 * stride)
    hip = np.column_stack([across, height])
    upright = np.full_like(time, np.pi + facing * rng.uniform(0, 0.25))
    shoulder = hip + 1.3 * bone * direction(upright)

    def add_limbs(phase: Angles) -> None:
        thigh = -facing * reach * np.sin(phase)
        shin = thigh + facing * reach * (1 + np.cos(phase))  # the knee bends while the leg swings forward
        knee = add_bone(scene, trousers, hip, thigh, bone, 0.2 * bone)
        ankle = add_bone(scene, trousers, knee, shin, bone, 0.15 * bone)
        add_bone(scene, face, ankle, shin - facing * np.pi / 2, 0.4 * bone, 0.1 * bone)
        elbow = add_bone(scene, shirt, shoulder, -thigh, 0.7 * bone, 0.13 * bone)
        add_bone(scene, face, elbow, -thigh - facing * 0.8, 0.7 * bone, 0.1 * bone)

    add_limbs(stride)
    neck = add_bone(scene, shirt, hip, upright, 1.5 * bone, 0.35 * bone)
    add_bone(scene, face, neck, upright, 0.55 * bone, 0.25 * bone)
    add_limbs(stride + np.pi)


def add_bone(scene: Scene, look: Look, joint: Path, angle: Angles, length: float, half_width: float) -> Path:
    """Add a part that reaches from a joint along ``direction(angle)``; returns its other end."""
    reach = length * direction(angle)
    scene.add(look, oriented(angle, half_width, 0.6 * length), joint + reach / 2)
    return joint + reach


def roam(scene: Scene, speed: float, agility: float) -> tuple[Path, Angles]:
    """The path and heading of something that wanders, and turns back near the frame's border."""
    rng, time = scene.rng, scene.time
    step = time[1]
    turns = step * rng.normal(0, agility) + np.diff(wander(time, agility, rng), prepend=0)
    paces = step * speed * np.exp(wander(time, 0.15, rng).clip(-2, 1))
    place = rng.uniform(0.15, 0.85, 2) * scene.size
    heading = rng.uniform(0, 2 * np.pi)
    places, headings = [], []
    for turn, pace in zip(turns, paces, strict=True):
        places.append(place)
        headings.append(heading)
        x, y = scene.size / 2 - place
        urge = np.clip(max(abs(x), abs(y)) / scene.size * 10 - 3, 0, 1)  # from a fifth of the frame inside it
        heading += turn + urge * min(0.5, pace / 15) * np.sign(np.sin(np.arctan2(-x, y) - heading))
        place = place + pace * direction(np.array([heading]))[0]
    return np.array(places), np.array(headings)


def bounced(path: Path, low: float, high: float) -> Path:
    """A path that is reflected between two walls on each axis."""
    span = high - low
    return high - np.abs((path - low) % (2 * span) - span)


KINDS: Mapping[str, Callable[[Scene], None]] = MappingProxyType(
    {"swarm": swarm, "balls": balls, "animals": animals, "walkers": walkers, "creatures": creatures}
)
