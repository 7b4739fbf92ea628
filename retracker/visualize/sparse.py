"""Drawing points that come and go, a few frames at a time."""

from dataclasses import replace

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.sparse_tracks import SparseTracks
from retracker.visualize.drawing import DISTINCT
from retracker.visualize.tracks import TrackPainter, TrackStyle

WINDOW_FRAMES = 64


class SparsePainter:
    """Draws each point while it lives. Unless the style needs whole tracks, memory does not grow with time.

    The frames that it is given are ``scale`` (x, y) times as large as the tracked ones.
    """

    def __init__(
        self, result: SparseTracks, style: TrackStyle, scale: tuple[float, float] = (1.0, 1.0)
    ) -> None:
        self._result = result
        self._scale = torch.tensor(scale)
        self._style = replace(style, legend=style.legend and style.colour != "point")  # ids say nothing here
        self._drawn = range(0)  # the frames of the present painter
        self._start = 0  # and its first row, which is earlier by the length of a trail

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 h w"]:
        if t not in self._drawn:
            self._move_to(t)
        return self._painter.draw(image, t - self._start)

    def _move_to(self, t: int) -> None:
        result, style = self._result, self._style
        if style.trail is None or style.colour not in ("point", "confidence"):
            self._drawn = range(result.num_frames)
        else:
            self._drawn = range(t, t + WINDOW_FRAMES)
        self._start = max(0, self._drawn.start - (style.trail or 0))
        part = result.in_columns(self._start, self._drawn.stop)
        painter = TrackPainter(
            part.tracks * self._scale, part.visible, part.first_frame, style, part.confidence
        )
        assert part.ids is not None
        colours = np.array(DISTINCT, float)[part.ids.numpy() % len(DISTINCT)]  # the same in every window
        painter.scene = replace(painter.scene, colours=colours)
        self._painter = painter
