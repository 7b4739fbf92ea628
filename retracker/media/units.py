"""Tracks in units of length and seconds: positions, paths and speeds, by a length known in the picture."""

from collections.abc import Sequence
from dataclasses import dataclass
from math import hypot, isfinite

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.types import VideoTracks

UNITS = ("px", "µm", "mm", "cm", "m", "km", "in", "ft")
HALF_WINDOW_S = 1 / 30  # of a speed's central difference: over shorter times noise would dominate


@dataclass(frozen=True, kw_only=True)
class Scale:
    """The size of a pixel in the plane of motion, which the camera must face squarely."""

    unit_per_px: float  # of its height
    unit: str  # one of UNITS
    pixel_aspect: float = 1.0  # a pixel's width by its height

    def __post_init__(self) -> None:
        if self.unit not in UNITS:
            raise ValueError(f"unit: expected one of {', '.join(UNITS)}, got {self.unit!r}")
        if not (isfinite(self.unit_per_px) and self.unit_per_px > 0):
            raise ValueError(f"scale: expected a positive length, got {self.unit_per_px:g} {self.unit}")

    @staticmethod
    def between(
        start: Sequence[float], end: Sequence[float], length: float, unit: str, pixel_aspect: float = 1.0
    ) -> "Scale":
        """The scale given by two positions (x, y) in px that are ``length`` apart."""
        distance = hypot((end[0] - start[0]) * pixel_aspect, end[1] - start[1])
        if distance < 1:
            raise ValueError(f"scale: expected two places that are at least 1 px apart, got {distance:g} px")
        return Scale(unit_per_px=length / distance, unit=unit, pixel_aspect=pixel_aspect)


@dataclass(frozen=True, kw_only=True)
class Motion:
    """Tracks in ``unit`` and seconds; NaN where a point is hidden, as its position is a guess there."""

    unit: str
    xy: Float[Tensor, "T N 2"]  # from the picture's lower left corner, to the right and upwards
    path: Float[Tensor, "T N"]  # distance travelled since the point was first visible
    speed: Float[Tensor, "T N"]  # per second

    @property
    def curves(self) -> dict[str, Float[Tensor, "T N"]]:
        return {"x": self.xy[..., 0], "y": self.xy[..., 1], "path": self.path, "speed": self.speed}

    @property
    def columns(self) -> dict[str, Float[Tensor, "T N"]]:
        """The curves under their headings in tables."""
        units = dict.fromkeys(self.curves, self.unit) | {"speed": f"{self.unit}_per_s"}
        return {f"{name}_{units[name]}": values for name, values in self.curves.items()}


def measure(result: VideoTracks, scale: Scale) -> Motion:
    """Convert tracks. Raises ValueError if the result lacks the times of its frames, or their size."""
    if result.size is None:
        raise ValueError("positions that count from the lower edge need the size of the frames")
    if result.times is not None:
        times = result.times.double()
    elif result.fps is not None:
        numbers = torch.arange(len(result.tracks)) if result.frames is None else result.frames
        times = numbers.double() / result.fps
    else:
        raise ValueError("speeds need the times of the frames, or their rate")
    visible = result.visible & result.tracks.isfinite().all(-1)
    px = scale.unit_per_px * torch.tensor([scale.pixel_aspect, -1.0], dtype=torch.float64)
    xy = (result.tracks.double() - torch.tensor([0.0, result.size[0]])) * px
    xy = xy.where(visible[..., None], torch.nan)
    speed = _speed(xy, visible, times)

    # The path integrates the speed, which sums less noise than the steps would; gaps are crossed straight.
    frame = torch.arange(len(visible))[:, None]
    previous = torch.where(visible, frame, -1).cummax(0).values.roll(1, 0)  # T N: when it was last visible
    previous[:1] = -1
    source = previous.clip(min=0)
    straight = (xy - xy.take_along_dim(source[..., None], 0)).norm(dim=-1)
    integrated = (speed + speed.gather(0, source)) / 2 * (times[:, None] - times[source])
    step = torch.where(previous == frame - 1, integrated, straight).where(visible & (previous >= 0), 0.0)
    return Motion(unit=scale.unit, xy=xy, path=step.cumsum(0).where(visible, torch.nan), speed=speed)


def _speed(
    xy: Float[Tensor, "T N 2"], visible: Bool[Tensor, "T N"], times: Float[Tensor, " T"]
) -> Float[Tensor, "T N"]:
    """Central differences within each run of visible frames, and one-sided ones at its ends."""
    if len(times) < 2:
        return torch.full(visible.shape, torch.nan, dtype=torch.float64)
    frame = torch.arange(len(times))[:, None]

    def run_length(visible: Bool[Tensor, "T N"]) -> Int[Tensor, "T N"]:
        """In how many frames just before each the point is visible, too; 0 where it is hidden."""
        return (frame - torch.where(visible, -1, frame).cummax(0).values - 1).clip(min=0)

    before, after = run_length(visible), run_length(visible.flip(0)).flip(0)
    half = torch.minimum(before, after).clip(max=max(1, round(HALF_WINDOW_S / times.diff().median().item())))
    start = frame - torch.where(half > 0, half, before.clip(max=1))
    end = frame + torch.where(half > 0, half, after.clip(max=1))
    distance = (xy.take_along_dim(end[..., None], 0) - xy.take_along_dim(start[..., None], 0)).norm(dim=-1)
    return distance / (times[end] - times[start])  # 0 / 0 = NaN for a run of one frame
