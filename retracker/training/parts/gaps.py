"""Clips with made gaps, in which points return elsewhere, are covered, or never come back.

A labelled clip shows its first frames, and then some later ones, each pair moved and laid over another video.
"""

from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.media.resizing import resize
from retracker.types import TensorStruct, VideoSample

FIRST_FRAMES = 2
SCENE_FRAMES = 2  # in the first, a point that was visible gets lost; in the second it is looked for


@dataclass(frozen=True, kw_only=True)
class Episode(TensorStruct):
    """Frames with the truth of points that are visible in the first; pixels are those of the frames."""

    video: UInt8[Tensor, "T 3 H W"]
    tracks: Float[Tensor, "T N 2"]
    visible: Bool[Tensor, "T N"]  # at ``tracks``
    hidden: Bool[Tensor, "T N"]  # where neither holds, nothing is known


@dataclass(frozen=True, kw_only=True)
class Gaps:
    """The section ``gaps`` of ``configs/part/gate.yaml``, which explains the fields."""

    scenes: int
    twin_share: float
    absent_share: float
    in_place_share: float
    covered_share: float
    max_shift: float
    turn_deg: float
    zoom: float

    def episode(self, clip: Episode, other: Episode, rng: np.random.Generator) -> Episode:
        """The clip's beginning, a blank frame, and then its later frames as scenes before ``other`` ones."""
        start = clip.map(lambda x: x[:FIRST_FRAMES])
        blank = absent(start.map(lambda x: x[:1]), torch.full_like(start.video[:1], int(rng.integers(256))))
        parts = [start, blank]
        height, width = clip.video.shape[-2:]
        for _ in range(self.scenes):
            later = some_frames(clip, rng)
            ground = torch.stack([resize(frame, (height, width)) for frame in some_frames(other, rng).video])
            parts.append(self.scene(later, ground, rng))
        if rng.random() < self.twin_share:  # after the first frames, either of the two may be the upright one
            parts = [
                with_twin(part, rng, is_turned=n > 0 and rng.random() < 0.5) for n, part in enumerate(parts)
            ]
        return start.map(lambda _, *tensors: torch.cat(tensors), *parts)

    def scene(self, later: Episode, ground: UInt8[Tensor, "T 3 H W"], rng: np.random.Generator) -> Episode:
        if rng.random() < self.absent_share:
            return absent(later, ground)
        if rng.random() >= self.in_place_share:
            later = moved(later, ground, self.motion(later.video.shape[-2:], rng))
        return covered(later, ground, rng) if rng.random() < self.covered_share else later

    def motion(self, size: tuple[int, ...], rng: np.random.Generator) -> Float[np.ndarray, "2 3"]:
        """A similarity about the frame's centre, as OpenCV takes it."""
        extent = np.array(size[::-1], float)
        motion = cv2.getRotationMatrix2D(
            extent / 2, rng.normal(0, self.turn_deg), np.exp(rng.normal(0, self.zoom))
        )
        motion[:, 2] += extent * rng.uniform(-self.max_shift, self.max_shift, 2)
        return motion


def unbroken(clip: VideoSample) -> Episode:
    """A clip as it is, with the points that are visible in its first frame."""
    visible = clip.visible & clip.located
    points = visible[0]
    hidden = clip.labelled & ~clip.visible
    return Episode(
        video=clip.video, tracks=clip.tracks[:, points], visible=visible[:, points], hidden=hidden[:, points]
    )


def some_frames(clip: Episode, rng: np.random.Generator) -> Episode:
    """A scene's frames from behind the clip's first quarter. A clip that is too short repeats its last."""
    length = len(clip.video)
    times = (int(rng.integers(length // 4, length)) + torch.arange(SCENE_FRAMES)).clamp(max=length - 1)
    return clip.map(lambda x: x[times])


def absent(scene: Episode, video: UInt8[Tensor, "T 3 H W"]) -> Episode:
    never = torch.zeros_like(scene.visible)
    return replace(scene, video=video, visible=never, hidden=~never)


def moved(scene: Episode, ground: UInt8[Tensor, "T 3 H W"], motion: Float[np.ndarray, "2 3"]) -> Episode:
    """The frames moved over a ground. Points that leave are hidden."""
    height, width = scene.video.shape[-2:]
    images, grounds = (video.permute(0, 2, 3, 1).contiguous().numpy() for video in (scene.video, ground))
    frames = [
        cv2.warpAffine(image, motion, (width, height), below.copy(), borderMode=cv2.BORDER_TRANSPARENT)
        for image, below in zip(images, grounds, strict=True)
    ]
    matrix = torch.from_numpy(motion).float()
    tracks = (
        (scene.tracks - 0.5) @ matrix[:, :2].T + matrix[:, 2] + 0.5
    )  # OpenCV counts from a pixel's centre
    video = torch.from_numpy(np.stack(frames)).permute(0, 3, 1, 2).contiguous()
    return hide(replace(scene, video=video, tracks=tracks), ~inside(tracks, (height, width)))


def covered(scene: Episode, cover: UInt8[Tensor, "T 3 H W"], rng: np.random.Generator) -> Episode:
    """The frames with a rectangle of another video over them, of a quarter to a half of each side."""
    extent = np.array(scene.video.shape[:1:-1])
    sides = (extent * rng.uniform(0.25, 0.5, 2)).astype(int)
    corner = rng.integers(extent - sides + 1)
    (left, top), (right, bottom) = corner, corner + sides
    video = scene.video.clone()
    video[..., top:bottom, left:right] = cover[..., top:bottom, left:right]
    is_under = inside(scene.tracks - torch.from_numpy(corner), (bottom - top, right - left))
    return hide(replace(scene, video=video), is_under)


def with_twin(scene: Episode, rng: np.random.Generator, *, is_turned: bool) -> Episode:
    """The frames beside a copy at another angle, as of two animals that look alike. One is upright."""
    height, width = scene.video.shape[-2:]
    motion = cv2.getRotationMatrix2D((width / 2, height / 2), rng.uniform(0, 360), 1)
    turned = moved(scene, torch.zeros_like(scene.video), motion)
    own, twin = (turned, scene) if is_turned else (scene, turned)
    if rng.random() < 0.5:
        return replace(own, video=torch.cat([own.video, twin.video], dim=-1))
    tracks = own.tracks + torch.tensor([width, 0])
    return replace(own, video=torch.cat([twin.video, own.video], dim=-1), tracks=tracks)


def hide(scene: Episode, which: Bool[Tensor, "T N"]) -> Episode:
    return replace(scene, visible=scene.visible & ~which, hidden=scene.hidden | (scene.visible & which))
