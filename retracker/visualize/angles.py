"""Angles between tracked points, drawn on their video: two arms, an arc, and the degrees."""

from dataclasses import dataclass

import numpy as np
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.media.layout import as_frame
from retracker.media.units import Motion
from retracker.visualize.drawing import Layer, Picture, mark_size, text
from retracker.visualize.tracks import SMALLEST_TEXT, TrackPainter

ARM_COLOUR, ARC_COLOUR = (255, 255, 255), (255, 214, 92)
ARC_RADIUS = 6.0  # in radii of a mark
ARC_STEPS = 24


@dataclass(frozen=True)
class AnglePainter:
    """Draws what ``painter`` draws, and the angles of ``motion``, which measures the same tracks."""

    painter: TrackPainter
    motion: Motion

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 h w"]:
        canvas = self.painter.paint(image, t)
        tilt = np.deg2rad(self.motion.axes.tilt)
        x_axis = np.array([np.cos(tilt) / self.motion.scale.pixel_aspect, -np.sin(tilt)])
        for angle in self.motion.angles:
            if not angle.degrees[t].isfinite():
                continue
            xy = self.painter.scene.tracks[t, list(angle.points)]
            if len(xy) == 2:  # a direction: its other arm lies along the x axis
                xy = np.vstack([xy[0] + x_axis * np.linalg.norm(xy[1] - xy[0]) / 2, xy])
            _add_angle(canvas, xy, angle.degrees[t].item())
        return as_frame(canvas)


def _add_angle(canvas: Picture, xy: Float[np.ndarray, "3 2"], degrees: float) -> None:
    """Draw the angle at the second of three positions into a picture."""
    height, width = canvas.shape[:2]
    mark, vertex = mark_size(height, width), xy[1]
    arms = xy[[0, 2]] - vertex
    lengths = np.linalg.norm(arms, axis=-1, keepdims=True)
    gap = arms * np.minimum(1.5 * mark / lengths, 0.5)  # keeps the points' marks free
    start, end = np.arctan2(arms[:, 1], arms[:, 0])
    sweep = (end - start + np.pi) % (2 * np.pi) - np.pi
    turns = start + sweep * np.linspace(0, 1, ARC_STEPS + 1)
    outward = np.stack([np.cos(turns), np.sin(turns)], axis=-1)
    radius = min(ARC_RADIUS * mark, 0.6 * lengths.min())
    arc = vertex + radius * outward

    layer = Layer(height, width)
    layer.lines(np.stack([vertex + gap, vertex + arms - gap], axis=1), 0.2 * mark, 0.9, ARM_COLOUR, rim=0.6)
    layer.lines(np.stack([arc[:-1], arc[1:]], axis=1), 0.25 * mark, 1.0, ARC_COLOUR, rim=0.6)
    layer.paint(canvas)
    size = max(SMALLEST_TEXT, 3.6 * mark)
    middle = outward[ARC_STEPS // 2]
    is_on_name = middle[0] > 0.5  # the vertex has its name on the right
    x, y = vertex + middle * (-2 * size if is_on_name else radius + 1.5 * size)
    if 0 <= x <= width and 0 <= y <= height:
        text(canvas, (x, y), f"{degrees:.0f}°", size, anchor="mm")
