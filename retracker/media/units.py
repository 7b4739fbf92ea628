"""Converting tracks to physical units: positions, distances and speeds, given a known length in the image."""

from collections.abc import Sequence
from dataclasses import dataclass
from math import hypot, isfinite

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.types import VideoTracks

UNITS = ("px", "µm", "mm", "cm", "m", "km", "in", "ft")
HALF_WINDOW_S = 1 / 30  # half the span of a speed's central difference; over less, noise would dominate


@dataclass(frozen=True, kw_only=True)
class Scale:
    """The size of a pixel in the plane of motion, which the camera must face squarely."""

    unit_per_px: float  # the height of a pixel
    unit: str  # one of UNITS
    pixel_aspect: float = 1.0  # the width of a pixel divided by its height

    def __post_init__(self) -> None:
        if self.unit not in UNITS:
            raise ValueError(f"unit: expected one of {', '.join(UNITS)}, got {self.unit!r}")
        if not (isfinite(self.unit_per_px) and self.unit_per_px > 0):
            raise ValueError(f"scale: expected a positive length, got {self.unit_per_px:g} {self.unit}")

    @staticmethod
    def between(
        start: Sequence[float], end: Sequence[float], length: float, unit: str, pixel_aspect: float = 1.0
    ) -> "Scale":
        """The scale at which two positions (x, y) in pixels are ``length`` apart."""
        distance = hypot((end[0] - start[0]) * pixel_aspect, end[1] - start[1])
        if distance < 1:
            raise ValueError(f"scale: expected two places that are at least 1 px apart, got {distance:g} px")
        return Scale(unit_per_px=length / distance, unit=unit, pixel_aspect=pixel_aspect)


@dataclass(frozen=True, kw_only=True)
class Motion:
    """Tracks in ``unit`` and seconds. Values are NaN where a point is hidden, as its position is a guess."""

    unit: str
    xy: Float[Tensor, "T N 2"]  # from the lower-left corner of the image; x points right, y up
    path: Float[Tensor, "T N"]  # distance travelled since the point was first visible
    speed: Float[Tensor, "T N"]  # per second

    @property
    def curves(self) -> dict[str, Float[Tensor, "T N"]]:
        """Each quantity by its name."""
        return {"x": self.xy[..., 0], "y": self.xy[..., 1], "path": self.path, "speed": self.speed}

    @property
    def columns(self) -> dict[str, Float[Tensor, "T N"]]:
        """Each quantity by its column heading in a table, which includes the unit."""
        units = dict.fromkeys(self.curves, self.unit) | {"speed": f"{self.unit}_per_s"}
        return {f"{name}_{units[name]}": values for name, values in self.curves.items()}


def measure(result: VideoTracks, scale: Scale) -> Motion:
    """Convert tracks to physical units. Raises ValueError if the frames' size or times are not known."""
    if result.size is None:
        raise ValueError("positions that count from the lower edge need the size of the frames")
    times = _times(result)
    visible = result.visible & result.tracks.isfinite().all(-1)

    height, _ = result.size
    origin = torch.tensor([0.0, height])
    unit_per_px = scale.unit_per_px * torch.tensor([scale.pixel_aspect, -1.0], dtype=torch.float64)
    xy = (result.tracks.double() - origin) * unit_per_px
    xy = xy.where(visible[..., None], torch.nan)

    speed = _speed(xy, visible, times)
    return Motion(unit=scale.unit, xy=xy, path=_path_length(xy, speed, visible, times), speed=speed)


def _times(result: VideoTracks) -> Float[Tensor, " T"]:
    """The time of each frame in seconds, from the timestamps or else from the frame rate."""
    if result.times is not None:
        return result.times.double()
    if result.fps is None:
        raise ValueError("speeds need the times of the frames, or their rate")
    numbers = torch.arange(len(result.tracks)) if result.frames is None else result.frames
    return numbers.double() / result.fps


def _speed(
    xy: Float[Tensor, "T N 2"], visible: Bool[Tensor, "T N"], times: Float[Tensor, " T"]
) -> Float[Tensor, "T N"]:
    """Speeds by central differences within each run of visible frames, and one-sided ones at its ends."""
    if len(times) < 2:
        return torch.full(visible.shape, torch.nan, dtype=torch.float64)
    frame = torch.arange(len(times))[:, None]

    def run_length(visible: Bool[Tensor, "T N"]) -> Int[Tensor, "T N"]:
        """For how many frames in a row each point was visible before; 0 where it is hidden."""
        last_hidden = torch.where(visible, -1, frame).cummax(0).values
        return (frame - last_hidden - 1).clip(min=0)

    before = run_length(visible)
    after = run_length(visible.flip(0)).flip(0)
    max_half_window = max(1, round(HALF_WINDOW_S / times.diff().median().item()))  # in frames
    half_window = torch.minimum(before, after).clip(max=max_half_window)
    start = frame - torch.where(half_window > 0, half_window, before.clip(max=1))
    end = frame + torch.where(half_window > 0, half_window, after.clip(max=1))
    distance = (xy.take_along_dim(end[..., None], 0) - xy.take_along_dim(start[..., None], 0)).norm(dim=-1)
    return distance / (times[end] - times[start])  # 0 / 0 = NaN for a run of one frame


def _path_length(
    xy: Float[Tensor, "T N 2"],
    speed: Float[Tensor, "T N"],
    visible: Bool[Tensor, "T N"],
    times: Float[Tensor, " T"],
) -> Float[Tensor, "T N"]:
    """The distance that each point has travelled.

    It integrates the speed, which accumulates less noise than summing the steps between frames would. Where
    a point was hidden, it is taken to have moved in a straight line.
    """
    frame = torch.arange(len(visible))[:, None]
    last_visible = torch.where(visible, frame, -1).cummax(0).values.roll(1, 0)  # before each frame; -1: never
    last_visible[:1] = -1
    previous = last_visible.clip(min=0)
    straight = (xy - xy.take_along_dim(previous[..., None], 0)).norm(dim=-1)
    integrated = (speed + speed.gather(0, previous)) / 2 * (times[:, None] - times[previous])
    step = torch.where(last_visible == frame - 1, integrated, straight)
    step = step.where(visible & (last_visible >= 0), 0.0)
    return step.cumsum(0).where(visible, torch.nan)
