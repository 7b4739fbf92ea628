"""Photometric augmentation: colour jitter, blur, noise, compression and random erasing."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from math import inf

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.data.augment import has_supervision, pixel_grid
from retracker.data.recordings import in_frame
from retracker.media.image import as_video
from retracker.types import VideoSample

Frame = UInt8[np.ndarray, "H W 3"]  # RGB
GREY = np.array([0.299, 0.587, 0.114])  # luma of R, G, B (ITU-R BT.601)
# RGB -> luma and two axes of colour (NTSC's YIQ), in whose plane a rotation is a change of hue.
YIQ = np.array([GREY, [0.5959, -0.2746, -0.3213], [0.2115, -0.5227, 0.3112]])
SHIFT = 32  # px: all frames share one field of noise, each shifted by up to this
MAX_SPEED = 0.1  # of the frame's width and height: what a patch moves at most from frame to frame
MAX_SHADES = 6  # lighter and darker places along a side of the frame
STILL_SHARE = 0.5  # of the patches


class Colour:
    """Change ``brightness``, ``contrast`` and ``saturation`` within 1 +- range, ``hue`` within +- degrees and
    ``gamma`` between 1 / (1 + range) and 1 + range; make the clip grey with probability ``grey``.

    In the course of a clip each of the five changes by up to the share ``drift`` of its range. With
    probability ``independent`` each frame is changed on its own instead.
    """

    def __init__(  # noqa: PLR0913  a yaml's keys, one for one
        self,
        brightness: float | int,
        contrast: float | int,
        saturation: float | int,
        hue: float | int,
        gamma: float | int,
        grey: float | int,
        drift: float | int,
        independent: float | int,
    ) -> None:
        self.ranges = np.array([brightness, contrast, saturation, np.deg2rad(hue), np.log1p(gamma)])
        self.grey, self.drift, self.independent = grey, drift, independent

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        num_frames = len(sample.video)
        middle, change = rng.uniform(-1, 1, 5), rng.uniform(-1, 1, 5) * self.drift
        course = middle + (np.arange(num_frames) / max(num_frames - 1, 1) - 0.5)[:, None] * change
        apart = rng.uniform(-1, 1, (num_frames, 5))
        amounts = (apart if rng.random() < self.independent else course.clip(-1, 1)) * self.ranges  # T 5
        colourless = rng.random() < self.grey
        mean = float(sample.video.float().mean())

        def jitter(t: int, frame: Frame) -> Frame:
            brightness, contrast, saturation, hue, gamma = amounts[t]
            matrix = colour_matrix(0.0 if colourless else 1 + saturation, hue)
            gain = (1 + brightness) * (1 + contrast)
            offset = -contrast * (1 + brightness) * mean  # contrast keeps the clip's mean
            frame = cv2.transform(frame, np.c_[gain * matrix, matrix.sum(1) * offset])
            return frame if gamma == 0 else cv2.LUT(frame, gamma_table(np.exp(gamma)))

        return map_frames(sample, jitter)


class Shade:
    """Uneven light with probability ``share``; ``strength`` is the deviation of the gain's logarithm."""

    def __init__(self, share: float | int, strength: float | int) -> None:
        self.share, self.strength = share, strength

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share:
            return sample
        height, width = sample.video.shape[-2:]
        nodes = rng.normal(0, self.strength, rng.integers(2, MAX_SHADES + 1, 2)).astype(np.float32)
        gain = np.exp(cv2.resize(nodes, (width, height), interpolation=cv2.INTER_CUBIC))
        return replace(sample, video=(sample.video * torch.from_numpy(gain)).clamp(max=255).to(torch.uint8))


class Blur:
    """Gaussian blur with probability ``share``; ``sigma`` (px) is drawn for the first and the last frame."""

    def __init__(self, share: float | int, sigma: Sequence[float | int]) -> None:
        self.share, self.sigma = share, checked_range("sigma", sigma, 0)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share:
            return sample
        frames, (first, last) = sample.video.numpy(), rng.uniform(*self.sigma, 2)
        blurred = np.empty_like(frames)
        for t, sigma in enumerate(np.linspace(first, last, len(frames))):
            for plane, target in zip(frames[t], blurred[t], strict=True):  # twice as fast as map_frames
                cv2.GaussianBlur(plane, (0, 0), max(sigma, 0.01), dst=target, borderType=cv2.BORDER_REPLICATE)
        return replace(sample, video=torch.from_numpy(blurred))


class Grain:
    """Gaussian noise with probability ``share``; ``sigma`` is the range of its deviation in grey levels."""

    def __init__(self, share: float | int, sigma: Sequence[float | int]) -> None:
        self.share, self.sigma = share, checked_range("sigma", sigma, 0)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share:
            return sample
        frames = sample.video.numpy()
        _, _, height, width = frames.shape
        grain = rng.standard_normal((3, height + SHIFT, width + SHIFT), dtype=np.float32)
        grain = np.rint(grain * rng.uniform(*self.sigma)).astype(np.int16)
        grainy = np.empty_like(frames)
        corners = rng.integers(0, SHIFT, (len(frames), 2))
        for planes, targets, (top, left) in zip(frames, grainy, corners, strict=True):
            noise = grain[:, top : top + height, left : left + width]
            np.clip(planes + noise, 0, 255, out=targets, casting="unsafe")
        return replace(sample, video=torch.from_numpy(grainy))


class Compress:
    """JPEG compression with probability ``share``, at a quality drawn from ``quality`` (1 to 100)."""

    def __init__(self, share: float | int, quality: Sequence[int]) -> None:
        self.share, self.quality = share, checked_range("quality", quality, 1, 100)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share:
            return sample
        quality = int(rng.integers(*self.quality, endpoint=True))
        return map_frames(sample, lambda _, frame: as_jpeg(frame, quality))


class Shrink:
    """With probability ``share``, downscale by ``scale``, compress as JPEG at ``quality``, and upscale."""

    def __init__(self, share: float | int, scale: Sequence[float | int], quality: Sequence[int]) -> None:
        self.share, self.quality = share, checked_range("quality", quality, 1, 100)
        self.scale = checked_range("scale", scale, 0.01, 1)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share:
            return sample
        height, width = sample.video.shape[-2:]
        scale, quality = rng.uniform(*self.scale), int(rng.integers(*self.quality, endpoint=True))
        small = (max(1, round(width * scale)), max(1, round(height * scale)))

        def degrade(_: int, frame: Frame) -> Frame:
            frame = as_jpeg(cv2.resize(frame, small, interpolation=cv2.INTER_AREA), quality)
            return cv2.resize(frame, (width, height), interpolation=cv2.INTER_LINEAR)

        return map_frames(sample, degrade)


def map_frames(sample: VideoSample, change: Callable[[int, Frame], Frame]) -> VideoSample:
    """The clip with each frame replaced by ``change(t, frame)``."""
    frames = [change(t, cv2.merge(list(planes))) for t, planes in enumerate(sample.video.numpy())]
    return replace(sample, video=as_video(frames))


def as_jpeg(frame: Frame, quality: int) -> Frame:
    """An RGB frame after JPEG compression."""
    _, code = cv2.imencode(".jpg", frame[..., ::-1], [cv2.IMWRITE_JPEG_QUALITY, quality])  # B, G, R
    return np.asarray(cv2.imdecode(code, cv2.IMREAD_COLOR))[..., ::-1]


def colour_matrix(saturation: float, hue: float) -> Float[np.ndarray, "3 3"]:
    """Rotate hue by radians, then scale the distance from grey; luma stays as it is."""
    cos, sin = np.cos(hue), np.sin(hue)
    rotated = np.linalg.inv(YIQ) @ np.array([[1, 0, 0], [0, cos, -sin], [0, sin, cos]]) @ YIQ
    return saturation * rotated + (1 - saturation) * GREY


def gamma_table(gamma: float) -> UInt8[np.ndarray, "256"]:
    """The look-up table of a gamma correction."""
    return np.rint(255 * np.linspace(0, 1, 256) ** gamma).astype(np.uint8)


def checked_range[Number: (int, float)](
    name: str, limits: Sequence[Number], least: float | int, most: float | int = inf
) -> tuple[Number, Number]:
    """Validate a (lowest, highest) pair."""
    if len(limits) != 2 or not least <= limits[0] <= limits[1] <= most:
        within = f"at least {least}" + (f" and at most {most}" if most < inf else "")
        raise ValueError(f"{name} must be the lowest and the highest value, {within}, got {list(limits)}")
    return limits[0], limits[1]


@dataclass(frozen=True, kw_only=True)
class Patch:
    """A picture that covers a part of some frames."""

    picture: UInt8[Tensor, "3 h w"]
    corner: Int[Tensor, "T 2"]  # its upper-left one, px; it may lie outside the frame
    present: Bool[Tensor, " T"]

    def covers(self, xy: Float[Tensor, "T N 2"]) -> Bool[Tensor, "T N"]:
        """Which points, raster px of each frame, lie under it."""
        return self.present[:, None] & in_frame(xy - self.corner[:, None], self.picture[None])


class Erase:
    """With probability ``share``, paste up to ``most`` static or moving occluders, each for up to ``lasting``
    frames. ``side``: their lowest and highest share of the frame's width and height.

    They show noise, one colour or a crop of the frame. Frame 0 stays whole, as most points are queried
    in it. A clip that would lose its last point stays as it is.
    """

    def __init__(self, share: float | int, most: int, side: Sequence[float | int], lasting: int) -> None:
        if most < 1 or lasting < 1:
            raise ValueError(f"most and lasting must be at least 1, got {most} and {lasting}")
        self.share, self.most, self.lasting = share, most, lasting
        self.side = checked_range("side", side, 0)

    def __call__(self, sample: VideoSample, rng: np.random.Generator) -> VideoSample:
        if rng.random() >= self.share or len(sample.video) < 2:
            return sample
        patches = [self._patch(sample.video, rng) for _ in range(rng.integers(1, self.most + 1))]
        erased = covered(sample, patches)
        return erased if has_supervision(erased).any() else sample

    def _patch(self, video: UInt8[Tensor, "T 3 H W"], rng: np.random.Generator) -> Patch:
        num_frames, _, height, width = video.shape
        whole = np.array([width, height])
        size = np.rint(rng.uniform(*self.side, 2) * whole).astype(int).clip(1, whole)
        start = int(rng.integers(1, num_frames))
        age = np.arange(num_frames) - start
        speed = rng.uniform(-MAX_SPEED, MAX_SPEED, 2) * whole * (rng.random() >= STILL_SHARE)
        centre = rng.uniform(0, 1, 2) * whole + age[:, None] * speed
        frame, shape = video[start], (3, int(size[1]), int(size[0]))
        kind = rng.integers(3)
        if kind == 0:
            picture = torch.from_numpy(rng.integers(0, 256, shape, dtype=np.uint8))
        elif kind == 1:
            mean = frame.numpy().mean((1, 2)).astype(np.uint8)
            picture = torch.from_numpy(mean)[:, None, None].expand(shape)
        else:
            top, left = int(rng.integers(height - size[1] + 1)), int(rng.integers(width - size[0] + 1))
            picture = frame[:, top : top + size[1], left : left + size[0]]
        return Patch(
            picture=picture,
            corner=torch.from_numpy(np.rint(centre - size / 2).astype(int)),
            present=torch.from_numpy((age >= 0) & (age < rng.integers(1, self.lasting + 1))),
        )


def covered(sample: VideoSample, patches: Sequence[Patch]) -> VideoSample:
    """The clip under patches, later ones above: a point below one is hidden, its position still known."""
    video = sample.video.clone()
    for patch in patches:
        _, height, width = patch.picture.shape
        for t in patch.present.nonzero()[:, 0].tolist():
            left, top = patch.corner[t].tolist()
            part = patch.picture[:, max(0, -top) :, max(0, -left) :]
            target = video[t, :, max(0, top) : max(0, top + height), max(0, left) : max(0, left + width)]
            target.copy_(part[:, : target.shape[1], : target.shape[2]])
    hidden = torch.stack([patch.covers(sample.tracks) for patch in patches]).any(0)
    flow = sample.flow
    if flow is not None:
        _, height, width = flow.valid.shape
        targets = pixel_grid(height, width) + flow.displacement.flatten(1, 2)  # T P 2
        below = torch.stack([patch.covers(targets) for patch in patches]).any(0).unflatten(1, (height, width))
        flow = replace(flow, valid=flow.valid & ~below, absent=flow.absent | (flow.valid & below))
    return replace(sample, video=video, visible=sample.visible & ~hidden, flow=flow)
