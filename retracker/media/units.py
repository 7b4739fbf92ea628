"""Measuring tracks: positions, velocities, accelerations and angles, in physical units and chosen axes."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import atan2, cos, degrees, hypot, isclose, isfinite, radians, sin
from numbers import Integral
from typing import Any, NamedTuple
from unicodedata import normalize

import torch
import torch.nn.functional as F
from jaxtyping import Float, Int
from torch import Tensor

from retracker.media.kinematics import derivative, direction, joint_angle, path_length
from retracker.media.timing import check_fps
from retracker.types import VideoTracks

UNITS = ("px", "µm", "mm", "cm", "m", "km", "in", "ft")
HALF_WINDOW_S = 1 / 30  # half of the default smoothing; over less, noise would dominate a speed
MIN_SMOOTHING, MAX_SMOOTHING = 3, 301  # frames; a parabola needs three
SAME_RATE = 0.002  # people call 29.97 frames/s 30
MAX_LISTED = 12  # names of points, in a message
# The quantities of a point, in the order of their columns, and the power of seconds in their unit.
QUANTITIES = {"x": 0, "y": 0, "path": 0, "speed": 1, "vx": 1, "vy": 1, "ax": 2, "ay": 2, "acceleration": 2}
OF_ANGLES = ("angle", "angular_velocity")
DISTANCE = "distance"
OF_GROUPS = (*OF_ANGLES, DISTANCE)  # what a plot can show of several points together

PointName = str | int  # a point's name, or its id
Stretch = tuple[PointName, int, int]  # a point, and a first and a last frame of the video


@dataclass(frozen=True, kw_only=True)
class Scale:
    """The size of a pixel in the plane of motion, which the camera must face squarely.

    Attributes:
        unit_per_px: The height of a pixel.
        unit: One of px, µm, mm, cm, m, km, in and ft.
        pixel_aspect: The width of a pixel divided by its height. If it is 1, ``measure`` uses the result's.
        ends: The two positions (x, y) between which it was measured, if these are known.
    """

    unit_per_px: float
    unit: str
    pixel_aspect: float = 1.0
    ends: tuple[tuple[float, float], ...] | None = field(default=None, repr=False, compare=False)

    def __post_init__(self) -> None:
        if self.unit not in UNITS:
            raise ValueError(f"unit: expected one of {', '.join(UNITS)}, got {self.unit!r}")
        if not (isfinite(self.unit_per_px) and self.unit_per_px > 0):
            raise ValueError(f"scale: expected a positive length, got {self.unit_per_px:g} {self.unit}")

    @staticmethod
    def between(
        start: Sequence[float], end: Sequence[float], length: float, unit: str, pixel_aspect: float = 1.0
    ) -> Scale:
        """Compute the scale at which two positions (x, y) in pixels are ``length`` apart."""
        distance = hypot((end[0] - start[0]) * pixel_aspect, end[1] - start[1])
        if distance < 1:
            raise ValueError(f"scale: expected two places that are at least 1 px apart, got {distance:g} px")
        ends = tuple((float(xy[0]), float(xy[1])) for xy in (start, end))
        return Scale(unit_per_px=length / distance, unit=unit, pixel_aspect=pixel_aspect, ends=ends)


def fitted_scale(scale: Scale, pixel_aspect: float) -> Scale:
    """The scale for pixels of another shape. The length between its ends stays, or else a pixel's height."""
    if scale.pixel_aspect != pixel_aspect and scale.ends is not None:
        return Scale.between(scale.ends[0], scale.ends[1], length_of(scale), scale.unit, pixel_aspect)
    return replace(scale, pixel_aspect=pixel_aspect)


def length_of(scale: Scale) -> float:
    """Find the length between the ends of a scale, as it was typed."""
    (x0, y0), (x1, y1) = scale.ends or ((0, 0), (0, 1))
    return float(f"{scale.unit_per_px * hypot((x1 - x0) * scale.pixel_aspect, y1 - y0):.14g}")


@dataclass(frozen=True, kw_only=True)
class Axes:
    """A coordinate system in the image.

    Attributes:
        origin: Its origin (x, y), in pixels of the video; or the name or id of a tracked point, which the
            origin then follows. Nothing has a position in the frames in which that point is hidden.
        tilt: The direction of the x axis, in degrees counter-clockwise from pointing right.
        flip_y: Whether the y axis is reversed. Without tilt, it points up, or down if it is reversed.
    """

    origin: tuple[float, float] | PointName
    tilt: float = 0.0
    flip_y: bool = False

    def __post_init__(self) -> None:
        origin = self.origin
        if not isinstance(origin, str | int) and (len(origin) != 2 or not all(map(isfinite, origin))):
            raise ValueError(f"origin: expected two finite numbers x and y, got {self.origin}")
        if not isfinite(self.tilt):
            raise ValueError(f"tilt: expected a finite number of degrees, got {self.tilt}")

    @staticmethod
    def through(
        origin: Sequence[float], towards: Sequence[float], pixel_aspect: float = 1.0, *, flip_y: bool = False
    ) -> Axes:
        """Make the axes whose x axis runs from ``origin`` through ``towards``, both (x, y) in pixels.

        If the pixels are not square, pass the ``pixel_aspect`` of the result.
        """
        right = (towards[0] - origin[0]) * pixel_aspect
        up = origin[1] - towards[1]
        if hypot(right, up) < 1:
            raise ValueError("x axis: expected a position that is at least 1 px away from the origin")
        return Axes(origin=(origin[0], origin[1]), tilt=degrees(atan2(up, right)), flip_y=flip_y)


class Angle(NamedTuple):
    """An angle between points, in each frame.

    Attributes:
        name: The names of its points, joined by hyphens.
        points: Their indices among the tracks: three for the angle at the second, or two for the direction
            from the first to the second.
        degrees: The angle, (T,). It is NaN where one of the points is hidden.
        degrees_per_s: Its rate of change, (T,).
    """

    name: str
    points: tuple[int, ...]
    degrees: Float[Tensor, " T"]
    degrees_per_s: Float[Tensor, " T"]

    def __repr__(self) -> str:
        return f"<Angle {self.name} in {len(self.degrees)} frames>"


class Distance(NamedTuple):
    """The distance between two points, in each frame.

    Attributes:
        name: The names of the points, joined by a hyphen.
        points: Their indices among the tracks.
        length: The distance, (T,). It is NaN where one of them is hidden.
    """

    name: str
    points: tuple[int, ...]
    length: Float[Tensor, " T"]


@dataclass(frozen=True, kw_only=True)
class Motion:
    """Tracks in ``unit`` and seconds. Values are NaN where a point is hidden, as its position is a guess."""

    tracks: VideoTracks  # what was measured: with the times that were used, and without wrong stretches
    scale: Scale
    axes: Axes
    smoothing: int  # frames
    xy: Float[Tensor, "T N 2"]
    path: Float[Tensor, "T N"]  # distance travelled since the point was first visible
    velocity: Float[Tensor, "T N 2"]  # NaN if the times are not known
    acceleration: Float[Tensor, "T N 2"]
    angles: tuple[Angle, ...]
    references: tuple[int, ...] = ()  # the indices of fixed points, and of the one that the origin follows
    distances: tuple[Distance, ...] = ()

    def groups(self, quantity: str) -> Sequence[Angle | Distance]:
        """The angles or the distances, whichever have this one of ``OF_GROUPS``."""
        return self.distances if quantity == DISTANCE else self.angles

    @property
    def moving(self) -> list[int]:
        """The indices of the points that are not references; all, if there are no others."""
        indices = list(range(self.xy.shape[1]))
        return [n for n in indices if n not in self.references] or indices

    @property
    def unit(self) -> str:
        return self.scale.unit

    @property
    def times(self) -> Float[Tensor, " T"] | None:
        return self.tracks.times

    @property
    def speed(self) -> Float[Tensor, "T N"]:
        return self.velocity.norm(dim=-1)

    @property
    def curves(self) -> dict[str, Float[Tensor, "T N"]]:
        """Each of ``QUANTITIES`` by its name; lengths only, if the times are not known."""
        curves = {"x": self.xy[..., 0], "y": self.xy[..., 1], "path": self.path}
        if self.times is None:
            return curves
        curves |= {"speed": self.speed, "vx": self.velocity[..., 0], "vy": self.velocity[..., 1]}
        curves |= {"ax": self.acceleration[..., 0], "ay": self.acceleration[..., 1]}
        return curves | {"acceleration": self.acceleration.norm(dim=-1)}

    def unit_of(self, quantity: str) -> str:
        """The unit of one of ``QUANTITIES``, as people write it."""
        return self.unit + ("", "/s", "/s²")[QUANTITIES[quantity]]

    @property
    def columns(self) -> dict[str, Float[Tensor, "T N"]]:
        """Each quantity by its column heading, which includes the unit. An angle belongs to its vertex."""
        columns = {}
        for name, values in self.curves.items():
            per_time = ("", "_per_s", "_per_s2")[QUANTITIES[name]]
            columns[f"{name}_{self.unit}{per_time}"] = values
        for angle in self.angles:
            heading = re.sub(r"[\W_]+", "_", f"angle {angle.name}")
            while f"{heading}_deg" in columns:  # names may differ in punctuation only
                heading += "_"
            at_vertex = torch.arange(self.xy.shape[1]) == angle.points[-2]
            columns[f"{heading}_deg"] = angle.degrees[:, None].where(at_vertex, torch.nan)
            if self.times is not None:
                columns[f"{heading}_deg_per_s"] = angle.degrees_per_s[:, None].where(at_vertex, torch.nan)
        for distance in self.distances:
            heading = re.sub(r"[\W_]+", "_", f"distance {distance.name}")
            while f"{heading}_{self.unit}" in columns:
                heading += "_"
            is_first = torch.arange(self.xy.shape[1]) == distance.points[0]
            columns[f"{heading}_{self.unit}"] = distance.length[:, None].where(is_first, torch.nan)
        return columns


def measure(  # noqa: PLR0913 -- the tracks, and a keyword for each choice
    result: VideoTracks,
    scale: Scale | None = None,
    *,
    axes: Axes | None = None,
    smoothing: int | None = None,
    angles: Iterable[Sequence[PointName]] = (),
    wrong: Iterable[Stretch] = (),
    fps: float | int | None = None,
    fixed: Mapping[Any, Sequence[float | int]] | None = None,
    distances: Iterable[Sequence[PointName]] = (),
) -> Motion:
    """Convert tracks to physical units; ``retracker.measure`` describes the arguments."""
    scale = scale or Scale(unit_per_px=1.0, unit="px")
    if scale.pixel_aspect == 1:
        scale = fitted_scale(scale, result.pixel_aspect)
    result = _without_stretches(with_fixed_points(with_times(result, fps), fixed or {}), wrong)
    references = [point_index(result, name) for name in fixed or {}]
    if axes is None:
        if result.size is None:
            raise ValueError("the size of the frames is not known, nor their lower edge: choose an origin")
        axes = Axes(origin=(0.0, result.size[0]))
    in_image = in_axes(result.tracks.double(), scale, axes)
    is_known = result.visible & in_image.isfinite().all(-1)
    xy = in_image = in_image.where(is_known[..., None], torch.nan)
    if isinstance(axes.origin, str | int):
        references.append(point_index(result, axes.origin))
        xy = in_image - in_image[:, references[-1], None]

    # Without times, the frame numbers still give the path; rates of change stay unknown.
    clock = frame_numbers(result).double() if result.times is None else result.times
    per_second = torch.nan if result.times is None else 1.0
    window = default_smoothing(result.times) if smoothing is None else checked_smoothing(smoothing)
    velocity = derivative(xy, clock, window)
    acceleration = derivative(xy, clock, 2 * window - 1, order=2)  # as far as two first derivatives reach

    measured_angles = []
    for points in dict.fromkeys(angle_points(result, names) for names in angles):
        corners = in_image[:, points]  # an angle is known while the origin is hidden
        angle = joint_angle(corners) if len(points) == 3 else direction(corners)
        rate = derivative(angle[:, None, None], clock, window)[:, 0, 0]
        name = "-".join(result.labels[n] for n in points)
        measured_angles.append(Angle(name, points, angle, rate * per_second))
    return Motion(
        tracks=result,
        scale=scale,
        axes=axes,
        smoothing=window,
        xy=xy,
        path=path_length(xy, velocity.norm(dim=-1), clock),
        velocity=velocity * per_second,
        acceleration=acceleration * per_second,
        angles=tuple(measured_angles),
        references=tuple(references),
        distances=tuple(_distance(result, in_image, names) for names in distances),
    )


def _distance(result: VideoTracks, xy: Float[Tensor, "T N 2"], names: Sequence[PointName]) -> Distance:
    points = () if isinstance(names, str) else tuple(point_index(result, name) for name in names)
    if len(points) != 2 or points[0] == points[1]:
        raise ValueError(f"distance: expected two different points, got {names!r}")
    name = "-".join(result.labels[n] for n in points)
    return Distance(name, points, (xy[:, points[0]] - xy[:, points[1]]).norm(dim=-1))


def with_fixed_points(result: VideoTracks, fixed: Mapping[Any, Sequence[float | int]]) -> VideoTracks:
    """The tracks with points that stay at a position (x, y): in place of their namesakes, or else added."""
    if not fixed:
        return result
    result = replace(result, reason=None, queries=None, keyframes=None)
    for name in [name for name in fixed if isinstance(name, str) and not _points_called(result, name)]:
        result = _with_new_point(result, name)
    for name, position in fixed.items():
        if len(position) != 2 or not all(map(isfinite, position)):
            raise ValueError(f"fixed point {name}: expected two finite numbers x and y, got {position}")
        chosen = torch.arange(result.tracks.shape[1]) == point_index(result, name)
        result = replace(
            result,
            tracks=result.tracks.where(~chosen[:, None], result.tracks.new_tensor(list(position))),
            visible=result.visible | chosen,
            confidence=result.confidence.masked_fill(chosen, 1.0),
            settled=None if result.settled is None else result.settled & ~chosen,
        )
    return result


def _with_new_point(result: VideoTracks, name: str) -> VideoTracks:
    """The tracks with a last point that is hidden throughout."""
    num_points = result.tracks.shape[1]
    ids = list(range(num_points)) if result.ids is None else result.ids.tolist()
    return replace(
        result,
        tracks=F.pad(result.tracks, (0, 0, 0, 1)),
        visible=F.pad(result.visible, (0, 1)),
        confidence=F.pad(result.confidence, (0, 1)),
        settled=None if result.settled is None else F.pad(result.settled, (0, 1)),
        ids=torch.tensor([*ids, max(ids, default=-1) + 1]),
        names=(*(result.names or [""] * num_points), name),
        individuals=result.individuals and (*result.individuals, ""),
        parts=result.parts and (*result.parts, name),
    )


def checked_smoothing(smoothing: object) -> int:
    """An odd number of frames, rounded up so that a window has a centre. Raises ValueError."""
    if not (isinstance(smoothing, Integral) and MIN_SMOOTHING <= int(smoothing) <= MAX_SMOOTHING):
        expected = f"a number of frames from {MIN_SMOOTHING} to {MAX_SMOOTHING}"
        raise ValueError(f"smoothing: expected {expected}, got {smoothing!r}")
    return int(smoothing) // 2 * 2 + 1


def check_quantity(quantity: str) -> None:
    """Raise ValueError unless a plot can show it."""
    if quantity not in (*QUANTITIES, *OF_GROUPS):
        raise ValueError(f"plot: expected some of {', '.join((*QUANTITIES, *OF_GROUPS))}, got {quantity!r}")


def point_index(result: VideoTracks, point: PointName) -> int:
    """The index of the point with this name, or else with this id. Raises ValueError unless there is one."""
    matches = _points_called(result, point)
    if len(matches) > 1:
        raise ValueError(f"{len(matches)} points are called {point!r}: use the id of one")
    if not matches:
        listed = ", ".join(result.labels[:MAX_LISTED]) + (", ..." if len(result.labels) > MAX_LISTED else "")
        raise ValueError(f"there is no point {point!r}: the points are {listed}")
    return matches[0]


def _points_called(result: VideoTracks, point: PointName) -> list[int]:
    ids = range(result.tracks.shape[1]) if result.ids is None else result.ids.tolist()
    wanted = normalize("NFC", str(point))
    names = (result.names or ()) if isinstance(point, str) and point else ()
    matches = [n for n, name in enumerate(names) if normalize("NFC", name) == wanted]
    return matches or [n for n, key in enumerate(ids) if str(key) == wanted]


def angle_points(result: VideoTracks, names: Sequence[PointName]) -> tuple[int, ...]:
    """The indices of an angle's points. Raises ValueError unless they are two or three different ones."""
    if isinstance(names, str) or len(names) not in (2, 3):
        raise ValueError(f"angle: expected three points, or two for a direction, got {names!r}")
    points = tuple(point_index(result, name) for name in names)
    if len(set(points)) < len(points):
        raise ValueError(f"angle: expected different points, got {', '.join(map(str, names))}")
    return points


def frame_numbers(result: VideoTracks) -> Int[Tensor, " T"]:
    return torch.arange(len(result.tracks)) if result.frames is None else result.frames


def with_times(result: VideoTracks, fps: float | int | None) -> VideoTracks:
    """The tracks with their times: from the video's rate ``fps``, their timestamps, or their own rate."""
    frames = frame_numbers(result)
    stride = max(1, int(frames.diff().min())) if len(frames) > 1 else 1
    if fps is not None:
        times = frames.double() / check_fps(fps)
        return replace(result, times=times, fps=fps / stride, playback_fps=result.playback_fps or result.fps)
    if result.times is not None:
        return replace(result, times=result.times.double())
    if result.fps is not None:  # the rate of the tracked frames, not that of the video
        return replace(result, times=frames.double() / (result.fps * stride))
    return result


def replaced_rate(result: VideoTracks, fps: float | int | None) -> float | None:
    """The video's rate by the tracks' own times, if the stated ``fps`` is another."""
    own = with_times(result, None).times
    if fps is None or own is None or not own[-1] > own[0]:
        return None
    frames = frame_numbers(result)
    rate = float((frames[-1] - frames[0]) / (own[-1] - own[0]))
    return None if isclose(rate, fps, rel_tol=SAME_RATE) else rate


def _without_stretches(result: VideoTracks, wrong: Iterable[Stretch]) -> VideoTracks:
    """The tracks as if some points had not been tracked in some frames."""
    frames = frame_numbers(result)
    dropped = torch.zeros_like(result.visible)
    for point, first, last in wrong:
        inside = (first <= frames) & (frames <= last)
        if not inside.any():
            tracked = f"{frames[0]} to {frames[-1]}"
            raise ValueError(
                f"wrong stretch of {point}: expected frames within {tracked}, got {first} to {last}"
            )
        dropped[:, point_index(result, point)] |= inside
    if not dropped.any():
        return result
    return replace(
        result,
        tracks=result.tracks.masked_fill(dropped[..., None], torch.nan),
        visible=result.visible & ~dropped,
        confidence=result.confidence.masked_fill(dropped, 0.0),
        settled=None if result.settled is None else result.settled & ~dropped,
        reason=None,
    )


def in_axes(tracks: Float[Tensor, "T N 2"], scale: Scale, axes: Axes) -> Float[Tensor, "T N 2"]:
    """Positions along the axes; from the image's corner, if the origin follows a point."""
    origin = (0.0, 0.0) if isinstance(axes.origin, str | int) else axes.origin
    right = (tracks[..., 0] - origin[0]) * scale.unit_per_px * scale.pixel_aspect
    up = (origin[1] - tracks[..., 1]) * scale.unit_per_px
    tilt = radians(axes.tilt)
    x = right * cos(tilt) + up * sin(tilt)
    y = up * cos(tilt) - right * sin(tilt)
    return torch.stack([x, -y if axes.flip_y else y], dim=-1)


def default_smoothing(times: Float[Tensor, " T"] | None) -> int:
    """The frames within ``HALF_WINDOW_S`` of a frame, and at least its neighbours."""
    interval = 0.0 if times is None or len(times) < 2 else times.diff().median().item()
    half_window = round(HALF_WINDOW_S / interval) if interval > 0 else 1
    return min(max(2 * half_window + 1, MIN_SMOOTHING), MAX_SMOOTHING)
