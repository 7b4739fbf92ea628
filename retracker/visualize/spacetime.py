"""Space-time plots: frames as sheets along a time axis, with the trajectories between them."""

from collections.abc import Sequence
from math import cos, radians, sin

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.visualize.drawing import SUPERSAMPLE, WHITE, Layer, Picture, mark_size, to_image
from retracker.visualize.tracks import TrackPainter

TURNS = (0.0, 80.0)  # range of viewing angles, degrees: at 90, sheets are lines
DEPTH = 2.0  # of the block along time, in longer sides of a frame
DISTANCE = 6.0  # of the camera from the block's centre, in the same unit
TILT = 10.0  # degrees by which the camera looks down
MARGIN_PX = 16
STEPS = 120  # of a path between two sheets, at most: more would lie within a pixel
PATH, FAINT = 0.45, 0.25  # of a path: half its width in radii of a mark; how faint it is where it is hidden
EDGE_COLOUR = (96, 96, 104)


class SpaceTime:
    """Draws one set of tracks through some frames of its video, from any of a range of viewing angles.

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
        height, width = self._sheets[0].shape[:2]
        self._corners = np.array([[0, 0], [width, 0], [width, height], [0, height]], float)
        self._extent = self._corners[2]
        self._colours = painter.scene.shade(times[0], times[-1], (height, width))
        # Fit the block into the picture, from all angles.
        self._zoom, self._centre = 1.0, np.zeros(2)
        ends = self.times[[0, -1], None]
        outline = np.stack([self.project(self._corners, ends, turn)[0] for turn in np.linspace(*turns, 17)])
        low, high = outline.min((0, 1, 2)), outline.max((0, 1, 2))
        self._zoom = float((longest - 2 * MARGIN_PX) / (high - low).max())  # px of a frame's longer side
        size = 2 * np.ceil((self._zoom * (high - low) + 2 * MARGIN_PX) / 2)  # even, for video encoders
        self._centre = size / 2 - self._zoom * (low + high) / 2
        self.size = (int(size[1]), int(size[0]))
        share = self._zoom / max(height, width)
        self._radius = mark_size(round(share * height), round(share * width))

    def draw(self, turn: float) -> UInt8[Tensor, "3 h w"]:
        """Render from an angle within ``turns``, back to front."""
        canvas, depths = np.full((*self.size, 3), WHITE, np.uint8), self._depth(self.times)
        parts = [(depth, self._with_sheet, k) for k, depth in enumerate(depths)]
        parts += [(depth, self._with_paths, k) for k, depth in enumerate((depths[:-1] + depths[1:]) / 2)]
        camera_depth = -DISTANCE * cos(radians(turn)) * cos(radians(TILT))
        for _, add, k in sorted(parts, key=lambda part: -abs(part[0] - camera_depth)):
            canvas = add(canvas, turn, k)
        self.painter.add_legend(canvas)
        return to_image(canvas)

    def project(
        self, xy: Float[np.ndarray, "... 2"], frames: Int[np.ndarray, "..."], turn: float
    ) -> tuple[Float[np.ndarray, "*B 2"], Float[np.ndarray, "*B"]]:
        """Where raster px of frames lie in the picture, and their magnification, 1 at the block's centre.

        ``turn``: degrees about the vertical axis; at 0 the camera looks along time.
        """
        yaw, pitch, time = radians(turn), radians(TILT), self._depth(frames)
        x, y = np.moveaxis((xy - self._extent / 2) / self._extent.max(), -1, 0)
        across, along = x * cos(yaw) + time * sin(yaw), time * cos(yaw) - x * sin(yaw)
        down, far = y * cos(pitch) - along * sin(pitch), along * cos(pitch) + y * sin(pitch)
        scale = DISTANCE / (DISTANCE + far)
        return self._centre + self._zoom * scale[..., None] * np.stack([across, down], axis=-1), scale

    def _depth(self, frames: Int[np.ndarray, "*B"]) -> Float[np.ndarray, "*B"]:
        """Along the block's time axis, from its centre."""
        return DEPTH * ((frames - self.times[0]) / (self.times[-1] - self.times[0]) - 0.5)

    def _with_sheet(self, canvas: Picture, turn: float, index: int) -> Picture:
        """The canvas with one frame, its outline, and the points' marks."""
        scene, style, frame = self.painter.scene, self.painter.style, self.times[index]
        corners, _ = self.project(self._corners, np.array([frame]), turn)
        _paste(canvas, self._sheets[index], corners)
        layer = Layer(*self.size)
        layer.lines(np.stack([corners, np.roll(corners, -1, axis=0)], axis=1), 0.6, 1.0, EDGE_COLOUR)
        shown = (scene.first <= frame) & self._inside(scene.tracks[frame])
        places, scale = self.project(scene.tracks[frame, shown], np.array([frame]), turn)
        radius = style.size * self._radius * (float(scale.mean()) if len(scale) else 1.0)
        colours = self._colours[frame - self.times[0], shown]
        layer.points(places, scene.visible[frame, shown], colours, radius, style.hidden)
        return layer.onto(canvas)

    def _with_paths(self, canvas: Picture, turn: float, index: int) -> Picture:
        """The canvas with the paths from one sheet to the next."""
        scene, style = self.painter.scene, self.painter.style
        first, last = self.times[index : index + 2]
        frames = np.linspace(first, last, min(last - first, STEPS) + 1).round().astype(int)
        inside = self._inside(scene.tracks[frames])  # other points may lie behind the camera, or be NaN
        tracks = np.where(inside[..., None], scene.tracks[frames], 0.0)
        places, scale = self.project(tracks, frames[:, None], turn)
        seen = scene.visible[frames[:-1]] & scene.visible[frames[1:]]
        drawn = inside[:-1] & inside[1:] & (scene.first <= frames[:-1, None])
        when, who = np.nonzero(drawn & (seen | (style.hidden != "skip")))
        when, who = when[::-1], who[::-1]  # later is farther: of lines that cross, the last drawn is on top
        layer = Layer(*self.size)
        layer.lines(
            np.stack([places[when, who], places[when + 1, who]], axis=1),
            radius=PATH * style.size * self._radius * scale[when, who],
            opacity=np.where(seen | (style.hidden == "dot"), 1.0, FAINT)[when, who],
            colour=self._colours[frames[when] - self.times[0], who],
            rim=max(0.6, 0.15 * self._radius),
        )
        return layer.onto(canvas)

    def _inside(self, xy: Float[np.ndarray, "*B 2"]) -> Bool[np.ndarray, "*B"]:
        """Whether raster px lie on a sheet."""
        return np.all((xy >= 0) & (xy < self._extent), axis=-1)


def _paste(canvas: Picture, sheet: Picture, corners: Float[np.ndarray, "4 2"]) -> None:
    """Warp a sheet into the canvas, its corners (clockwise from the upper left) to ``corners``."""
    (left, top), (right, bottom) = np.floor(corners.min(0)).astype(int), np.ceil(corners.max(0)).astype(int)
    part = canvas[top:bottom, left:right]
    target = SUPERSAMPLE * (corners - (left, top)) - 0.5  # OpenCV counts from the centre of a pixel
    # Downscale first: a shrinking warp aliases, which flickers in videos.
    edges = np.hypot(*(np.roll(target, -1, axis=0) - target).T).reshape(2, 2)  # top, right; bottom, left
    width, height = edges.max(0).round().clip(1, sheet.shape[1::-1]).astype(int)
    sheet = cv2.resize(sheet, (width, height), interpolation=cv2.INTER_AREA)
    source = np.array([[0, 0], [width, 0], [width, height], [0, height]], np.float32) - 0.5
    matrix = cv2.getPerspectiveTransform(source, target.astype(np.float32))
    fine = cv2.resize(part, None, fx=SUPERSAMPLE, fy=SUPERSAMPLE, interpolation=cv2.INTER_NEAREST)
    warped = cv2.warpPerspective(sheet, matrix, fine.shape[1::-1], borderMode=cv2.BORDER_REPLICATE)
    inside = np.zeros(fine.shape[:2], np.uint8)
    cv2.fillConvexPoly(inside, np.round(target * 16).astype(np.int32), 255, shift=4)
    part[:] = cv2.resize(cv2.copyTo(warped, inside, fine), part.shape[1::-1], interpolation=cv2.INTER_AREA)
