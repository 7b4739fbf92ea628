"""Small things painted into two frames of real video, for the spotter.

The video supplies what is hard to render: people who move, compression, noise and a shaking camera. The
painted things supply exact labels. Lengths are in pixels, and time is in frames.
"""

from dataclasses import dataclass, replace

import cv2
import numpy as np
from jaxtyping import Float, UInt8
from numpy.random import Generator

from retracker.data.sprites import log_uniform
from retracker.stages.small_objects.spotter import coasted

Image = UInt8[np.ndarray, "H W 3"]
Vector = Float[np.ndarray, "2"]

FASTEST = 26.0  # radii per frame
LONGEST_STREAK = 7.0  # radii
MIN_CONTRAST = 45.0  # length in RGB between a thing and the ground at its query
FAINTEST = 8.0  # the same length, below which a thing cannot be seen
BLEEDING_RADIUS = 4.0  # of things that take on the hue of their ground, at most
PLAIN_SHARE = 0.3  # of the grounds: a tank, a wall, a dark field
FIRST_STEP_SHARE = 0.2  # of the throws begin at the query, so that their velocity is not known
MISSING_SHARE = 0.3  # of the others were last seen some frames ago
ABSENT_SHARE = 0.15  # of all are hidden in the second frame
TURN_SHARE = 0.12  # are hit, bounce or dart away in a given frame
MISSING_TURN_SHARE = 0.5  # of the missing things were


@dataclass(frozen=True, kw_only=True)
class Thing:
    """A ball, a bead, a shuttle or a fish."""

    colour: Float[np.ndarray, "3"]
    radius: float
    stretch: float  # length by width
    tail: float  # radii that a thinner tail trails behind
    softness: float  # of its outline
    shutter: float
    bleeding: float  # share of the ground's hue that shows in it: videos store hue at a lower resolution


@dataclass(frozen=True, kw_only=True)
class Throw:
    """A thing at its query, and one later step of it."""

    query_image: Image
    query: Vector
    before: Image
    after: Image
    camera: Vector  # how far the ground moves between these two
    expected: Vector  # where a tracker would look for the thing in ``after``
    velocity: Vector | None  # as that tracker would have measured it
    missing: int  # frames between the last one in which it was seen and ``after``
    xy: Vector | None  # where it is; None: hidden


def throw(pair: tuple[Image, Image], camera: Vector, rng: Generator) -> Throw:
    """Paint a thing, and others that could be taken for it, into copies of two successive frames."""
    before, after = grounds(pair, rng)
    size = np.array(before.shape[1::-1])
    place = rng.uniform(0.15, 0.85, 2) * size
    is_first_step = rng.random() < FIRST_STEP_SHARE
    query_place = place if is_first_step else rng.uniform(0.1, 0.9, 2) * size
    thing = sample_thing(before[int(query_place[1]), int(query_place[0])], rng)
    velocity = thing.radius * log_uniform(rng, 0.15, FASTEST) * direction(rng)

    missing = 0 if is_first_step or rng.random() > MISSING_SHARE else int(rng.integers(1, 7))
    step = next_step(velocity, thing.radius, missing, rng)
    xy = place + (1 + missing) * step + camera
    paint_company((before, after), thing, place, velocity, camera, rng)
    if not missing:
        paint(before, thing, place, velocity)
    query_image = before
    if not is_first_step:
        query_image = before.copy()
        paint(query_image, varied(thing, rng), query_place, velocity * rng.uniform(0, 1.2))
    is_visible = rng.random() > ABSENT_SHARE and bool(((xy > 0) & (xy < size)).all())
    if is_visible:
        centre = after[int(xy[1]), int(xy[0])]
        ground = centre.astype(float)
        paint(after, varied(thing, rng), xy, step)
        is_visible = bool(np.linalg.norm(centre - ground) > FAINTEST)

    measured = velocity + rng.normal(0, 0.3 * thing.radius, 2)
    last = place + rng.normal(0, 0.3 * thing.radius, 2)
    return Throw(
        query_image=query_image,
        query=query_place + rng.normal(0, 0.3 * thing.radius, 2),
        before=before,
        after=after,
        camera=camera,
        expected=last + camera + (0 if is_first_step else coasted(missing) * measured),
        velocity=None if is_first_step else measured,
        missing=missing,
        xy=xy if is_visible else None,
    )


def grounds(pair: tuple[Image, Image], rng: Generator) -> tuple[Image, Image]:
    """The frames with their colours mixed; some are grey, and some are faded to a nearly plain ground."""
    mixing = np.eye(3)[rng.permutation(3)] if rng.random() < 0.75 else np.full((3, 3), 1 / 3)
    level = np.zeros(3)
    if rng.random() < PLAIN_SHARE:
        mixing = mixing * rng.uniform(0.03, 0.3)
        level = rng.uniform(0, 200) + rng.normal(0, rng.choice((0, 30)), 3)
    before, after = (np.asarray(cv2.transform(x, np.column_stack([mixing, level]))) for x in pair)
    return before, after


def sample_thing(ground: UInt8[np.ndarray, "3"], rng: Generator) -> Thing:
    colour = ground.astype(float)
    while np.linalg.norm(colour - ground) < MIN_CONTRAST:
        grey = rng.choice((rng.uniform(0, 255), rng.uniform(190, 255), rng.uniform(0, 60)))
        colour = (grey + rng.normal(0, rng.choice((0, 15, 80)), 3)).clip(0, 255)
    radius = log_uniform(rng, 1.5, 14)
    return Thing(
        colour=colour,
        radius=radius,
        stretch=rng.choice((1.0, rng.uniform(1, 2.2))),
        tail=rng.choice((0, 0, rng.uniform(1.5, 7))),
        softness=log_uniform(rng, 0.5, 1.5),
        shutter=rng.choice((0.0, rng.uniform(0, 0.3), rng.uniform(0.2, 0.9))),
        bleeding=rng.uniform(0.3, 1) * (radius < BLEEDING_RADIUS),
    )


def varied(thing: Thing, rng: Generator) -> Thing:
    """The thing in another light, and a little nearer or farther."""
    colour = thing.colour * np.exp(rng.normal(0, 0.12)) + rng.normal(0, 4, 3)
    return replace(thing, colour=colour.clip(0, 255), radius=thing.radius * np.exp(rng.normal(0, 0.13)))


def next_step(velocity: Vector, radius: float, missing: int, rng: Generator) -> Vector:
    """Mostly about the last step; sometimes any other, above all for things that have gone missing."""
    if rng.random() < (MISSING_TURN_SHARE if missing else TURN_SHARE):
        return radius * log_uniform(rng, 0.1, FASTEST / (1 + missing)) * direction(rng)
    spread = (0.4 * radius + 0.12 * np.linalg.norm(velocity)) * log_uniform(rng, 0.2, 2)
    return velocity * rng.uniform(0.8, 1.1) + rng.normal(0, spread, 2)


def paint_company(
    frames: tuple[Image, Image], thing: Thing, place: Vector, velocity: Vector, camera: Vector, rng: Generator
) -> None:
    """Things of about its colour: marks and lines that stand still, look-alikes, and large bodies."""
    reach = 5 * thing.radius + 1.5 * float(np.linalg.norm(velocity))
    speed = float(np.linalg.norm(velocity))

    def add(other: Thing, step: Vector, heading: Vector, nearest: float) -> None:
        start = place + (nearest + reach * log_uniform(rng, 0.1, 4)) * direction(rng)
        paint(frames[0], other, start, step, heading)
        paint(frames[1], other, start + step + camera, step, heading)

    for _ in range(rng.choice((0, 0, 2, 6))):
        add(varied(thing, rng), np.zeros(2), direction(rng), 2.5 * thing.radius)
    for _ in range(rng.choice((0, 0, 1, 2))):
        line = replace(varied(thing, rng), radius=thing.radius * rng.uniform(0.3, 0.9), stretch=40, tail=0)
        add(line, np.zeros(2), direction(rng), 0)
    for _ in range(rng.choice((0, 0, 0, 1, 4))):
        step = speed * log_uniform(rng, 0.3, 1.5) * direction(rng)
        add(varied(thing, rng), step, step, 2.5 * thing.radius)
    for _ in range(rng.choice((0, 0, 1))):
        body = varied(varied(thing, rng), rng)
        body = replace(body, radius=min(30, thing.radius * rng.uniform(2, 5)), stretch=rng.uniform(1, 3))
        add(body, rng.normal(0, thing.radius, 2), direction(rng), body.radius + thing.radius)


def paint(image: Image, thing: Thing, xy: Vector, velocity: Vector, heading: Vector | None = None) -> None:
    """Draw a thing into an image, blurred along its ``velocity``; it points that way by default."""
    heading = velocity if heading is None else heading
    forward = heading / max(float(np.linalg.norm(heading)), 1e-6)
    streak = min(thing.shutter * float(np.linalg.norm(velocity)), LONGEST_STREAK * thing.radius)
    length = thing.radius * thing.stretch
    extent = np.abs(forward) * (max(length, thing.radius * thing.tail) + streak / 2) + thing.radius + 3
    left, top = np.maximum(xy - extent, 0).astype(int)
    right, bottom = np.minimum(xy + extent + 1, image.shape[1::-1]).astype(int)
    if right <= left or bottom <= top:
        return

    x = np.arange(left, right, dtype=np.float32) + np.float32(0.5 - xy[0])
    y = np.arange(top, bottom, dtype=np.float32)[:, None] + np.float32(0.5 - xy[1])
    along = x * float(forward[0]) + y * float(forward[1])
    across = y * float(forward[0]) - x * float(forward[1])
    from_streak = np.maximum(np.abs(along) - streak / 2, 0) / thing.stretch
    depth = thing.radius - np.hypot(from_streak, across)
    if thing.tail:
        thickness = 0.7 * thing.radius * (1 + along / (thing.radius * thing.tail))
        depth = np.where(along < 0, np.maximum(depth, thickness - np.abs(across)), depth)
    exposure = min(1.0, 2 * length / max(streak, 1e-6))
    opacity = exposure * (0.5 + depth / (2 * thing.softness)).clip(0, 1)[..., None]
    part = image[top:bottom, left:right]
    change = thing.colour.astype(np.float32) - part
    change += thing.bleeding * (change.mean(-1, keepdims=True) - change)
    part[:] = (part + opacity * change).round().clip(0, 255)


def direction(rng: Generator) -> Vector:
    angle = rng.uniform(0, 2 * np.pi)
    return np.array([np.cos(angle), np.sin(angle)])
