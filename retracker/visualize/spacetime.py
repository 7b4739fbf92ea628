"""Space-time plots: frames as sheets along a time axis, with the trajectories between them."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from math import cos, radians, sin

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.visualize.drawing import Layer, mark_size, to_image
from retracker.visualize.tracks import TrackPainter

TURNS = (0.0, 80.0)  # degrees that can be looked at: at 90, sheets are lines
DEPTH = 2.0  # of the block along time, in longer sides of a frame
DISTANCE = 6.0  # of the eye from its middle, in the same
TILT = 10.0  # degrees from which one looks down
MARGIN_PX = 16
SUPERSAMPLE = 2  # sheets are drawn at so many times the size, and then averaged
STEPS = 120  # of a path between two sheets, at most: more would lie within a pixel
PATH, FAINT = 0.45, 0.25  # of a path: half its width in radii of a mark; how faint it is where it is hidden
EDGE_COLOUR = np.array([96.0, 96.0, 104.0])


@dataclass(frozen=True, kw_only=True)
class Viewpoint:
    """A perspective camera that looks at the space-time block."""

    turn: float  # degrees about the vertical axis: at 0 one looks along time
    zoom: float = 1.0  # px of the picture that a unit takes in the block's middle
    middle: tuple[float, float] = (0.0, 0.0)  # px of the picture: where that is

    def project(self, places: Float[np.ndarray, "*B 3"]) -> tuple[np.ndarray, np.ndarray]:
        """Places (x, y, time) in the picture (px, ``*B 2``), and the px that a unit takes there (``*B``)."""
        yaw, pitch = radians(self.turn), radians(TILT)
        x, y, time = places[..., 0], places[..., 1], places[..., 2]
        across, along = x * cos(yaw) + time * sin(yaw), time * cos(yaw) - x * sin(yaw)
        down, far = y * cos(pitch) - along * sin(pitch), along * cos(pitch) + y * sin(pitch)
        scale = self.zoom * DISTANCE / (DISTANCE + far)
        return np.stack([across, down], axis=-1) * scale[..., None] + np.array(self.middle), scale


class SpaceTime:
    """Draws one set of tracks through some frames of its video, from any of a range of turns.

    ``sheets``: frames of the video, at the ``times`` given; paths are drawn from the first of them to the
    last. All pictures have one size, whose longer side is ``longest`` px. The painter does not zoom.
    """

    def __init__(
        self,
        painter: TrackPainter,
        sheets: UInt8[Tensor, "K 3 H W"],
        times: Sequence[int],
        turns: tuple[float, float],
        longest: int,
    ) -> None:
        self.painter, self.times = painter, np.asarray(times)
        self._sheets = [painter.background(sheet) for sheet in sheets]
        self._high, self._wide = self._sheets[0].shape[:2]
        # An eye that has the whole block in view from all turns.
        both_ends = np.concatenate([self._corners(int(self.times[end])) for end in (0, -1)])
        views = [Viewpoint(turn=turn).project(both_ends)[0] for turn in np.linspace(*turns, 17).tolist()]
        low, high = np.concatenate(views).min(0), np.concatenate(views).max(0)
        self._zoom = float((longest - 2 * MARGIN_PX) / (high - low).max())
        size = 2 * np.ceil((self._zoom * (high - low) + 2 * MARGIN_PX) / 2)  # even, for video encoders
        self._middle = size / 2 - self._zoom * (low + high) / 2
        self.size = (int(size[1]), int(size[0]))

    def draw(self, turn: float) -> UInt8[Tensor, "3 h w"]:
        """Render from an angle within ``turns``, back to front."""
        eye = Viewpoint(turn=turn, zoom=self._zoom, middle=(float(self._middle[0]), float(self._middle[1])))
        canvas = np.full((*self.size, 3), 255, np.uint8)
        at = self._time(self.times)
        parts = [(t, self._with_sheet, k) for k, t in enumerate(at)]
        parts += [(t, self._with_paths, k) for k, t in enumerate((at[:-1] + at[1:]) / 2)]
        eye_time = -DISTANCE * cos(radians(turn)) * cos(radians(TILT))
        for _, add, k in sorted(parts, key=lambda part: -abs(part[0] - eye_time)):
            canvas = add(canvas, eye, k)
        return to_image(self.painter.with_legend(canvas))

    def _time(self, frames: Int[np.ndarray, "*B"]) -> Float[np.ndarray, "*B"]:
        """In units of the block, whose middle is 0."""
        first, last = self.times[0], self.times[-1]
        return DEPTH * ((frames - first) / (last - first) - 0.5)

    def _placed(
        self, xy: Float[np.ndarray, "*B 2"], frames: Int[np.ndarray, "*#B"]
    ) -> Float[np.ndarray, "*B 3"]:
        """Raster px at frames, in units of the block: the longer side of a frame is 1."""
        flat = (xy - np.array([self._wide, self._high]) / 2) / max(self._high, self._wide)
        time = np.broadcast_to(self._time(frames), flat.shape[:-1])
        return np.concatenate([flat, time[..., None]], axis=-1)

    def _corners(self, frame: int) -> Float[np.ndarray, "4 3"]:
        w, h = float(self._wide), float(self._high)
        return self._placed(np.array([[0.0, 0.0], [w, 0.0], [w, h], [0.0, h]]), np.array([frame]))

    def _with_sheet(self, canvas: UInt8[np.ndarray, "h w 3"], eye: Viewpoint, index: int) -> np.ndarray:
        """The canvas with one frame, its outline, and the points' marks."""
        frame = int(self.times[index])
        corners, _ = eye.project(self._corners(frame))
        layer = Layer(*self.size)
        edges = np.stack([corners, np.roll(corners, -1, axis=0)], axis=1)
        layer.lines(edges, np.array([0.6]), np.array([1.0]), EDGE_COLOUR[None])
        scene, style = self.painter.scene, self.painter.style
        shown = (scene.first <= frame) & self._inside(scene.tracks[frame])
        places, units = eye.project(self._placed(scene.tracks[frame, shown], np.array([frame])))
        radius = style.size * self._radius * (float(units.mean()) / eye.zoom if len(units) else 1.0)
        colours = self._colours[frame - self.times[0], shown]
        layer.points(places, scene.visible[frame, shown], colours, radius, style.hidden)
        return layer.onto(_with_warped(canvas, self._sheets[index], corners))

    def _with_paths(self, canvas: UInt8[np.ndarray, "h w 3"], eye: Viewpoint, index: int) -> np.ndarray:
        """The canvas with the paths from one sheet to the next."""
        scene, style = self.painter.scene, self.painter.style
        first, last = self.times[index], self.times[index + 1]
        frames = np.linspace(first, last, min(last - first, STEPS) + 1).round().astype(int)
        inside = self._inside(scene.tracks[frames])  # what is not may lie behind the eye, or nowhere
        tracks = np.where(inside[..., None], scene.tracks[frames], 0.0)
        places, units = eye.project(self._placed(tracks, frames[:, None]))
        seen = scene.visible[frames[:-1]] & scene.visible[frames[1:]]
        drawn = inside[:-1] & inside[1:] & (scene.first <= frames[:-1, None])
        when, who = np.nonzero(drawn & (seen | (style.hidden != "skip")))
        when, who = when[::-1], who[::-1]  # what is later is farther: of lines that cross, the last is on top
        layer = Layer(*self.size)
        layer.lines(
            np.stack([places[when, who], places[when + 1, who]], axis=1),
            radius=PATH * style.size * self._radius * units[when, who] / eye.zoom,
            opacity=np.where(seen | (style.hidden == "dot"), 1.0, FAINT)[when, who],
            colour=self._colours[frames[when] - self.times[0], who],
            rim=max(0.6, 0.15 * self._radius),
        )
        return layer.onto(canvas)

    def _inside(self, xy: Float[np.ndarray, "*B 2"]) -> Bool[np.ndarray, "*B"]:
        """Whether raster px lie on a sheet."""
        return np.all((xy >= 0) & (xy < np.array([self._wide, self._high])), axis=-1)

    @cached_property
    def _colours(self) -> Float[np.ndarray, "K N 3"]:
        """Of the frames from the first sheet to the last."""
        first, last = int(self.times[0]), int(self.times[-1])
        return self.painter.scene.shade(self.painter.style.colour, first, last, (self._high, self._wide))

    @cached_property
    def _radius(self) -> float:
        """The radius of a mark at the block's centre, px."""
        share = self._zoom / max(self._high, self._wide)
        return mark_size(round(share * self._high), round(share * self._wide))


def _with_warped(
    canvas: UInt8[np.ndarray, "h w 3"],
    sheet: UInt8[np.ndarray, "H W 3"],
    corners: Float[np.ndarray, "4 2"],
) -> UInt8[np.ndarray, "h w 3"]:
    """A copy of the canvas on which a sheet's corners (clockwise from the upper left) lie at ``corners``."""
    low = np.floor(corners.min(0)).astype(int)
    width, height = (np.ceil(corners.max(0)).astype(int) - low).tolist()
    # Downscale first: a shrinking warp aliases, which flickers in videos.
    top, right, bottom, left = SUPERSAMPLE * np.hypot(*(np.roll(corners, -1, axis=0) - corners).T)
    wide = min(sheet.shape[1], max(1, round(max(top, bottom))))
    high = min(sheet.shape[0], max(1, round(max(left, right))))
    sheet = cv2.resize(sheet, (wide, high), interpolation=cv2.INTER_AREA)
    source = np.array([[0, 0], [wide, 0], [wide, high], [0, high]], np.float32) - 0.5
    target = (SUPERSAMPLE * (corners - low) - 0.5).astype(
        np.float32
    )  # OpenCV counts from the centre of a pixel
    matrix = cv2.getPerspectiveTransform(source, target)
    fine = (SUPERSAMPLE * width, SUPERSAMPLE * height)
    large = cv2.warpPerspective(sheet, matrix, fine, flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    inside = np.zeros(fine[::-1], np.uint8)
    cv2.fillConvexPoly(inside, np.round(target * 16).astype(np.int32), 255, shift=4)
    colours = cv2.resize(large, (width, height), interpolation=cv2.INTER_AREA).astype(np.float32)
    opacity = cv2.resize(inside, (width, height), interpolation=cv2.INTER_AREA)[..., None] / 255
    result = canvas.copy()
    part = result[low[1] : low[1] + height, low[0] : low[0] + width]
    part[:] = (opacity * colours + (1 - opacity) * part).round()
    return result
