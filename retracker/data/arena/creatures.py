"""Supple animals from above, from a shoal of larvae to one rodent: they rest, dart, turn, curl and cross.

Each is one sprite with little texture, so its outline is most of what there is to go by.
"""

from dataclasses import replace

import cv2
import numpy as np
import torch
from jaxtyping import Float

from retracker.data.arena.scene import Angles, Look, Path, Scene, direction, oriented
from retracker.data.sprites import Sprite, log_uniform, wander

SIDE = 96  # texels of a body's texture and mask
CROWD = 190  # pixels: the half lengths of a clip's bodies add up to no more
SHADOW_SHARE = 0.4  # of the clips
REST_SHARE = 0.3  # of the bodies stand still for a while
MEETING_SHARE = 0.4  # of the bodies run into another body
LANDMARK_SHARE = 0.7  # of the clips favour corners for their queries, the others the insides of bodies
NIMBLE_LENGTH = 40  # pixels: bodies up to this half length can turn and leap from one frame to the next
SHEER = 0.49  # opacity up to which a layer hides no point


def creatures(scene: Scene) -> None:
    """Equal bodies, the smaller the more of them, on a floor with faint walls and seams."""
    rng, time = scene.rng, scene.time
    scene.has_thin_parts = True
    scene.has_landmarks = rng.random() < LANDMARK_SHARE
    for _ in range(rng.integers(4)):
        add_seam(scene)

    length = log_uniform(rng, 12, 100)  # half of the body's, with its tail
    width = length * rng.uniform(0.25, 0.65)
    look = softened(anatomy(scene), width, length, pixels=rng.uniform(0.4, 1.1))
    speed = log_uniform(rng, 0.7, 5)
    suppleness = rng.uniform(0, 1)
    has_shadows = rng.random() < SHADOW_SHARE
    shadow_offset = rng.normal(0, 0.3 * width, 2)
    leap = rng.uniform(0.3, 1.5) * length if length < NIMBLE_LENGTH else 0.0
    previous_path = None
    for _ in range(1 + rng.integers(int(CROWD / length))):
        path, heading = dart(scene, speed, leap)
        if previous_path is not None and rng.random() < MEETING_SHARE:
            path = meeting(scene, path, previous_path, miss=width)
        previous_path = path
        stretch = rng.uniform(0.9, 1.1) * np.exp(0.3 * np.tanh(wander(time, 0.07 * suppleness, rng, 2)))
        scene.add(look, oriented(heading, width, length) * stretch[:, None], path, bending=suppleness)
        body = curled(scene, scene.sprites.pop(), heading, amplitude=0.3 * suppleness * length / width)
        shading = np.exp(0.3 * np.tanh(wander(time, log_uniform(rng, 0.005, 0.1), rng, 8, 8)))
        body = replace(body, texels=np.full(2, SIDE / 2), light=shading.astype(np.float32))
        if has_shadows:
            scene.sprites.append(shadow_of(body, shadow_offset))
        scene.sprites.append(body)


def add_seam(scene: Scene) -> None:
    """A still bar, at which a point on an outline may get stuck."""
    rng = scene.rng
    look = scene.look(np.pad(np.full((60, 60), rng.uniform(0.1, SHEER), np.float32), 2))
    angle = np.full_like(scene.time, rng.uniform(0, np.pi))
    shape = oriented(angle, log_uniform(rng, 1, 40), log_uniform(rng, 30, 250))
    centre = np.tile(rng.uniform(0, scene.size, 2), (len(angle), 1))
    scene.add(look, shape, centre, figure=False)


def anatomy(scene: Scene) -> Look:
    """A symmetric body with a pale tail, and pairs of ears, eyes or wings. Its head points down."""
    rng = scene.rng
    along, across = (np.mgrid[:SIDE, :SIDE] + 0.5) / (SIDE / 2) - 1
    across = np.abs(across)
    tail_base = rng.uniform(-0.9, -0.1)
    stations = [-0.97, *np.linspace(tail_base, 0.92, 6)]
    widths = [0.02, rng.uniform(0.04, 0.2), *rng.uniform(0.25, 0.65, 4), rng.uniform(0.03, 0.25)]
    outline = cv2.blur(np.interp(along, stations, widths, left=0, right=0), (1, 7))
    mask = (across < outline).astype(np.float32)
    fur = scene.look(mask)
    roundness = 1 - rng.uniform(0, 0.5) * (across / (outline + 0.05)).clip(0, 1) ** 2
    colours = cv2.resize(fur.texture, (SIDE, SIDE)) * roundness[..., None]

    for _ in range(rng.integers(5)):
        station = rng.uniform(tail_base, 0.85)
        from_spine = np.interp(station, stations, widths) * rng.uniform(0, 1.1)
        half_width = rng.uniform(0.08, 0.25)
        half_length = rng.uniform(0.04, 0.1) * rng.choice((1, 1, 4))
        is_part = np.hypot((across - from_spine) / half_width, (along - station) / half_length) < 1
        mask[is_part] = 1
        colours[is_part] += rng.uniform(-0.4, 0.8) * (scene.ground_level - colours[is_part])
    paleness = rng.uniform(0, 0.7) * (4 * (tail_base + 0.2 - along)).clip(0, 1)
    colours += paleness[..., None] * (scene.ground_level - colours)
    return replace(fur, texture=colours.clip(0, 255).astype(np.uint8), mask=mask)


def softened(look: Look, width: float, length: float, pixels: float) -> Look:
    """The look of a body with these half axes, blurred by so many pixels of the frame against aliasing."""
    across, along = (pixels * SIDE / (2 * axis) for axis in (width, length))
    texture, mask = (cv2.GaussianBlur(x, (0, 0), across, sigmaY=along) for x in (look.texture, look.mask))
    return replace(look, texture=texture, mask=mask)


def dart(scene: Scene, speed: float, leap: float = 0.0) -> tuple[Path, Angles]:
    """The path and heading of something that cruises, with a few bursts in which it turns sharply.

    With a ``leap`` it is startled now and then: it turns at once, and flees by up to so many pixels.
    """
    rng, time = scene.rng, scene.time
    turns = np.diff(wander(time, rng.uniform(0.01, 0.08), rng), prepend=0)
    paces = time[1] * speed * np.exp(wander(time, 0.15, rng).clip(-2, 0.7))
    for moment in rng.uniform(0, time[-1], rng.integers(1, 5)):
        duration = log_uniform(rng, 1, 5)
        burst = pulse(time, moment, duration)
        turns += burst * rng.normal(0, 1.25)
        paces += burst * duration * speed * rng.uniform(0, 5)
    num_startles = rng.integers(4) if leap else 0
    for moment in rng.uniform(0, time[-1], num_startles):
        turns += pulse(time, moment, duration=0.35) * rng.normal(0, 1.2)
        paces += pulse(time, moment + 0.7, duration=1.0) * leap * rng.uniform(0.3, 1)
    if rng.random() < REST_SHARE:
        middle, half_duration = time[-1] * rng.uniform((0, 0.1), (1, 0.3))
        activity = ((np.abs(time - middle) - half_duration) / 2).clip(0, 1)
        turns *= activity
        paces *= activity

    places = [rng.uniform(0.2, 0.8, 2) * scene.size]
    headings = [rng.uniform(0, 2 * np.pi)]
    for turn, pace in zip(turns[1:], paces[1:], strict=True):
        x, y = scene.size / 2 - places[-1]
        urge = np.clip(max(abs(x), abs(y)) / scene.size * 10 - 2.2, 0, 1)  # to get away from the border
        to_middle = (np.arctan2(-x, y) - headings[-1] + np.pi) % (2 * np.pi) - np.pi
        headings.append(headings[-1] + turn + urge * min(0.25, pace / 20) * np.tanh(3 * to_middle))
        places.append(places[-1] + pace * direction(np.array(headings[-1:]))[0])
    return np.array(places), np.array(headings)


def pulse(time: Float[np.ndarray, " T"], moment: float, duration: float) -> Float[np.ndarray, " T"]:
    """The share of a bell curve that falls to each frame."""
    edges = np.append(time, time[-1] + time[1]) - time[1] / 2
    return torch.special.ndtr(torch.from_numpy((edges - moment) / duration)).diff().numpy()


def meeting(scene: Scene, path: Path, other: Path, miss: float) -> Path:
    """The path, shifted to pass about ``miss`` pixels from the other in the middle half of the clip."""
    middle = slice(len(path) // 4, len(path) - len(path) // 4)
    gaps = (other - path)[middle]
    smallest = gaps[np.linalg.norm(gaps, axis=1).argmin()]
    return path + smallest + scene.rng.normal(0, miss / 2, 2)


def curled(scene: Scene, body: Sprite, heading: Angles, amplitude: float) -> Sprite:
    """The body with a spine that bends as it turns, by up to ``amplitude`` half widths."""
    rng, time = scene.rng, scene.time
    curl = amplitude * np.tanh(4 * np.gradient(heading, time) + wander(time, 0.1, rng))
    bend = body.bend.copy()
    bend[:, 0, 0] = np.abs(curl)  # a sprite's bounds assume positive amplitudes, so the phase has the sign
    bend[:, 0, 1] = rng.uniform(2, 3.2)
    bend[:, 0, 2] = 1.2 + 0.5 * np.tanh(wander(time, 0.1, rng)) + np.pi * (curl < 0)
    return replace(body, bend=bend)


def shadow_of(body: Sprite, offset: Float[np.ndarray, "2"]) -> Sprite:
    assert body.mask is not None
    pose = body.pose.copy()
    pose[..., 2] += offset
    mask = 0.7 * SHEER * cv2.GaussianBlur(body.mask, (0, 0), 4)
    return replace(body, pose=pose, texture=np.zeros_like(body.texture), mask=mask, figure=False)
