"""Two views of one place in a real video, with small things painted in, for the lookout.

Lucas-Kanade follows the place from the first view to the second, so the views differ as they do for a tracker
that holds on to the ground. Lengths are in pixels.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from math import ceil

import cv2
import numpy as np
from jaxtyping import Float
from numpy.random import Generator

from retracker.data.arena.thrown import (
    Image,
    Thing,
    Vector,
    direction,
    grounds,
    paint,
    paint_company,
    sample_thing,
    varied,
)
from retracker.data.sprites import log_uniform

SIDE = 96
CENTRE = np.full(2, SIDE / 2)
LONGEST_GAP = 30  # frames between the two views
VIEWS_PER_TRACK = 3
LINE_SHARE = 0.3  # of the things lie on a line of about their colour
FAINT_SHARE = 0.3  # are faint
CLEAR = 1.3  # radii by which a thing must have moved to have left
STILL_THERE = 0.6  # and by which it may move without having done so
# What happens at the query, and how often.
EVENTS = {
    "nothing": 0.66,
    "a body passes": 0.08,
    "a shadow lifts": 0.04,
    "leaves": 0.14,
    "stays": 0.03,
    "arrives": 0.03,
    "is covered": 0.02,
}


@dataclass(frozen=True, kw_only=True)
class Place:
    """A square around a query, and one around where it was tracked to in a later frame."""

    first: Image
    later: Image


@dataclass(frozen=True, kw_only=True)
class Departure:
    """A place, and whether a thing has left its centre."""

    first: Image
    later: Image
    has_left: bool
    opacity: Image  # of that thing in the first view, from 0 to 255


def places(frames: Sequence[Image], count: int, rng: Generator) -> Iterator[Place]:
    """Corners and random points of one frame, each in some later frame."""
    start = int(rng.integers(max(1, len(frames) - LONGEST_GAP)))
    frames = frames[start : start + LONGEST_GAP + 1]
    greys = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames]
    queries = rng.random((ceil(count / VIEWS_PER_TRACK), 2)) * greys[0].shape[::-1]
    corners = cv2.goodFeaturesToTrack(greys[0], ceil(0.7 * len(queries)), 0.01, 6)
    if corners is not None:
        queries[: len(corners)] = corners[:, 0]

    tracks = lucas_kanade(greys, queries.astype(np.float32))
    for index in range(count):
        track = tracks[:, index // VIEWS_PER_TRACK]
        gap = round(log_uniform(rng, 1, len(frames) - 1))
        zoom = log_uniform(rng, 0.8, 2.5)
        click = rng.normal(0, 1, 2)
        slip = rng.normal(0, log_uniform(rng, 0.1, 3.0), 2)
        first = cut(frames[0], track[0] + click, zoom)
        later = cut(frames[gap], track[gap] + click + slip / zoom, zoom)
        yield Place(first=first, later=later)


def lucas_kanade(greys: Sequence[np.ndarray], xy: Float[np.ndarray, "N 2"]) -> Float[np.ndarray, "T N 2"]:
    """The tracks, with their failures: a tracker has those, too."""
    tracks = [xy]
    for before, after in pairwise(greys):
        tracks.append(np.asarray(cv2.calcOpticalFlowPyrLK(before, after, tracks[-1], tracks[-1].copy())[0]))
    return np.stack(tracks)


def cut(frame: Image, xy: Vector, zoom: float) -> Image:
    """The enlarged square around a position in OpenCV's pixels; the border repeats."""
    motion = np.column_stack([zoom * np.eye(2), CENTRE - 0.5 - zoom * xy])
    return np.asarray(cv2.warpAffine(frame, motion, (SIDE, SIDE), borderMode=cv2.BORDER_REPLICATE))


def stage(place: Place, rng: Generator) -> Departure:
    """Let one of the ``EVENTS`` happen at a place."""
    event = str(rng.choice(list(EVENTS), p=list(EVENTS.values())))
    first, later = grounds((place.first, place.later), rng)
    opacity = np.zeros_like(first)
    if event == "a body passes":
        later = with_body(later, rng)
    elif event == "a shadow lifts":
        first = with_shadow(first, rng)
    elif event != "nothing":
        paint_event(event, first, later, opacity, rng)

    quality = int(rng.integers(40, 100))  # also where nothing is painted, or its blocks would give that away
    first, later = (compressed(image, quality) for image in (first, later))
    return Departure(first=first, later=later, has_left=event == "leaves", opacity=opacity)


def paint_event(event: str, first: Image, later: Image, opacity: Image, rng: Generator) -> None:
    """Draw what a small thing does at the centre of two views, and its ``opacity`` in the first."""
    ground = first[SIDE // 2, SIDE // 2]
    thing = sample_thing(ground, rng)
    if rng.random() < FAINT_SHARE:
        thing = replace(thing, colour=ground + rng.uniform(0.3, 0.7) * (thing.colour - ground))
    xy = CENTRE + rng.normal(0, 0.35 * thing.radius, 2)
    if rng.random() < LINE_SHARE:
        paint_line((first, later), thing, xy, rng)
    velocity = thing.radius * log_uniform(rng, 0.15, 10) * direction(rng)
    paint_company((first, later), thing, xy, velocity, np.zeros(2), rng)
    if event != "arrives":
        paint(first, thing, xy, velocity)
        paint(opacity, replace(thing, colour=np.full(3, 255.0), tail=0), xy, velocity)
    paint_later(later, event, thing, xy, velocity, rng)


def with_body(image: Image, rng: Generator) -> Image:
    """The image with something over its centre that is cut from another part of it, such as a hand."""
    opacity = soft_ellipse(log_uniform(rng, 3, 30), rng)
    texture = cut(image, rng.uniform(0.2, 0.8, 2) * SIDE, zoom=2.0)
    return np.asarray(cv2.blendLinear(texture, image, opacity, 1 - opacity))


def with_shadow(image: Image, rng: Generator) -> Image:
    """The image with a shadow over its centre. Unlike a dark thing, it lets the ground show through."""
    opacity = soft_ellipse(log_uniform(rng, 8, 30), rng)
    light = rng.uniform(0.25, 0.7) * rng.uniform(0.85, 1.15, 3)
    return np.asarray(cv2.blendLinear(cv2.transform(image, np.diag(light)), image, opacity, 1 - opacity))


def soft_ellipse(radius: float, rng: Generator) -> Float[np.ndarray, "S S"]:
    """The opacity of an ellipse that covers the centre; ``radius`` is its shorter one."""
    middle = CENTRE + radius * rng.random() * direction(rng)
    outline = np.zeros((SIDE, SIDE), np.float32)
    ellipse = (middle.tolist(), (2 * radius, 2 * radius * log_uniform(rng, 1, 8)), rng.uniform(0, 180))
    cv2.ellipse(outline, ellipse, 1.0, cv2.FILLED)
    return np.asarray(cv2.GaussianBlur(outline, (0, 0), log_uniform(rng, 0.5, 3)))


def paint_line(views: tuple[Image, Image], thing: Thing, xy: Vector, rng: Generator) -> None:
    """Draw a line that touches a thing into both views."""
    radius = thing.radius * rng.uniform(0.2, 0.8)
    line = replace(varied(thing, rng), radius=radius, stretch=SIDE, tail=0)
    middle = xy + rng.normal(0, 0.6 * thing.radius, 2)
    heading = direction(rng)
    for view in views:
        paint(view, line, middle, np.zeros(2), heading)


def paint_later(image: Image, event: str, thing: Thing, xy: Vector, velocity: Vector, rng: Generator) -> None:
    """Draw what has become of a thing that was at ``xy``."""
    heading = velocity / np.linalg.norm(velocity)
    if event == "leaves":
        distance = thing.radius * thing.stretch * log_uniform(rng, CLEAR, 20)
        paint(image, varied(thing, rng), xy + max(distance, np.linalg.norm(velocity)) * heading, velocity)
        return

    shift = STILL_THERE * thing.radius * rng.random() * direction(rng)
    paint(image, varied(thing, rng), xy + shift, velocity * rng.choice((1, 3)))
    if event == "is covered":
        cover = sample_thing(image[SIDE // 2, SIDE // 2], rng)
        cover = replace(cover, radius=thing.radius * log_uniform(rng, 1.5, 12), tail=0)
        paint(image, cover, CENTRE + 0.8 * cover.radius * rng.random() * direction(rng), direction(rng))


def compressed(image: Image, quality: int) -> Image:
    encoded = cv2.imencode(".jpg", image, [cv2.IMWRITE_JPEG_QUALITY, quality])[1]
    return np.asarray(cv2.imdecode(encoded, cv2.IMREAD_COLOR))
