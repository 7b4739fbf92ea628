"""Tracks drawn on their video: coloured marks, fading trails, hidden points hollow or left out."""

from collections.abc import Sequence
from dataclasses import dataclass
from math import ceil, inf

import numpy as np
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.visualize.colouring import COLOURS, CameraMotion, DrawnTracks, with_legend
from retracker.visualize.drawing import (
    DISTINCT,
    Layer,
    dim,
    mark_size,
    resized,
    text_width,
    texts,
    to_array,
    to_image,
)

HEAD, TAIL = 0.42, 0.16  # half the width of a trail at its newest and at its oldest end, in radii of a mark
STRONGEST = 0.9  # opacity of a trail's newest end
FAINTEST = 0.3  # opacity of the oldest end of a trail that goes back to birth; others fade away
SMALLEST_TEXT = 11  # px
SHORTEST_PX = 0.05  # what moves less leaves no trail
HIDDEN = ("ring", "dot", "skip")  # a hidden point is hollow, as a visible one, or has neither mark nor trail
READABLE_PX = 256  # a video is enlarged until it is at least this high


@dataclass(frozen=True, kw_only=True)
class TrackStyle:
    """How tracks are drawn. Raises ValueError for what cannot be drawn."""

    trail: int | None = 12  # how many past frames a trail reaches back; 0 draws none, None goes back to birth
    dimming: float | int = 0.25  # how far the video is faded behind the marks, 0..1
    zoom: int = 1  # the picture is enlarged by this before anything is drawn
    size: float | int = 1.0  # of marks and trails, times what suits the picture
    hidden: str = "ring"
    colour: str = "point"
    compensate: bool = False  # remove camera motion from the trails
    legend: bool = True  # colour legend and point ids

    def __post_init__(self) -> None:
        trail = self.trail is None or self.trail >= 0
        for name, fine, expected in (
            ("hidden", self.hidden in HIDDEN, f"one of {', '.join(HIDDEN)}"),
            ("colour", self.colour in COLOURS, f"one of {', '.join(COLOURS)}"),
            ("trail", trail, "a number of frames"),
            ("dimming", 0 <= self.dimming <= 1, "a share from 0 to 1"),
            ("zoom", self.zoom >= 1, "a whole factor from 1 on"),
            ("size", 0 < self.size < inf, "a positive factor"),
        ):
            if not fine:
                raise ValueError(f"{name}: expected {expected}, got {getattr(self, name)!r}")


class TrackPainter:
    """Draws one set of tracks, frame by frame, so that a long video need not be in memory.

    A point is not drawn before its ``first_frame``, or where it is NaN. ``anchors`` (raster px; default:
    the first positions) determine the colours. If points are few, they are labelled with their ``ids``.
    """

    def __init__(
        self,
        tracks: Float[Tensor, "T N 2"],
        visible: Bool[Tensor, "T N"],
        first_frame: Int[Tensor, " N"] | None = None,
        style: TrackStyle | None = None,
        confidence: Float[Tensor, "T N"] | None = None,
        anchors: Float[Tensor, "N 2"] | None = None,
        ids: Int[Tensor, " N"] | None = None,
    ) -> None:
        self.ids: Sequence[object] = range(tracks.shape[1]) if ids is None else ids.tolist()
        self.style = style or TrackStyle()
        if self.style.colour == "confidence" and confidence is None:
            raise ValueError("colour by confidence: expected confidence beside the tracks, got none")
        zoom, num_frames = self.style.zoom, len(tracks)
        first = np.zeros(tracks.shape[1], int) if first_frame is None else first_frame.cpu().numpy()
        if anchors is None:
            birth = first.clip(0, max(0, num_frames - 1))
            anchors = tracks[birth, np.arange(len(birth))] if num_frames else tracks.new_zeros(0, 2)
        places = zoom * tracks.detach().cpu().double().numpy()
        seen = visible.detach().cpu().numpy() & (first <= np.arange(num_frames)[:, None])
        self.scene = DrawnTracks(
            tracks=places,
            visible=seen,
            first=first,
            anchors=zoom * anchors.detach().cpu().double().numpy(),
            zoom=zoom,
            confidence=None if confidence is None else confidence.detach().cpu().double().numpy(),
            camera=CameraMotion(places, seen, unit=zoom) if self.style.compensate else None,
        )

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 h w"]:
        """The video's frame ``t``, enlarged by the style's zoom, with every point that is born by then."""
        canvas = self.background(image)
        layer = Layer(*canvas.shape[:2])
        self.add(layer, t)
        return to_image(self.annotate(layer.onto(canvas), t))

    def background(self, image: UInt8[Tensor, "3 H W"]) -> UInt8[np.ndarray, "h w 3"]:
        """The zoomed and dimmed frame."""
        return dim(resized(to_array(image), self.style.zoom), self.style.dimming)

    def annotate(self, drawn: UInt8[np.ndarray, "h w 3"], t: int) -> UInt8[np.ndarray, "h w 3"]:
        """Add the legend and, if points are few, their ids."""
        if self.style.legend and 1 < len(self.ids) <= len(DISTINCT):
            height, width = drawn.shape[:2]
            away = 1.2 * self.style.size * mark_size(height, width)
            size = max(SMALLEST_TEXT, 3 * away)
            shown = self._present(t) & (self.scene.visible[t] | (self.style.hidden != "skip"))
            x, y = np.where(shown[:, None], self.scene.tracks[t], -1).T
            marks = [
                ((min(x[n] + away, width - text_width(name, size)), max(y[n] - away, size)), name)
                for n, name in enumerate(map(str, self.ids))
                if 0 <= x[n] <= width and 0 <= y[n] <= height
            ]
            drawn = texts(drawn, marks, size, anchor="lb")
        return self.with_legend(drawn)

    def with_legend(self, drawn: UInt8[np.ndarray, "h w 3"]) -> UInt8[np.ndarray, "h w 3"]:
        style = self.style
        return with_legend(drawn, self.scene, style.colour, style.trail) if style.legend else drawn

    def add(self, layer: Layer, t: int) -> None:
        """Draw the points of frame ``t`` and their trails."""
        scene, style = self.scene, self.style
        reach = t if style.trail is None else style.trail
        oldest = int(min(t, max(t - reach, scene.first.min(initial=t), 0)))
        colours = scene.shade(style.colour, oldest, t, layer.size)  # K N 3
        radius = style.size * mark_size(*layer.size)
        if oldest < t:
            self._add_trails(layer, np.arange(oldest, t + 1), colours, radius)
        born = self._present(t)
        places, visible = scene.tracks[t, born], scene.visible[t, born]
        layer.points(places, visible, colours[-1, born], radius, style.hidden)

    def _present(self, t: int) -> Bool[np.ndarray, " N"]:
        return (self.scene.first <= t) & ~np.isnan(self.scene.tracks[t]).any(-1)

    def _add_trails(
        self,
        layer: Layer,
        frames: Int[np.ndarray, " K"],
        colours: Float[np.ndarray, "K N 3"],
        radius: float,
    ) -> None:
        scene, trail, now = self.scene, self.style.trail, int(frames[-1])
        paths = np.stack([scene.compensated(t, now) for t in frames.tolist()])  # K N 2
        steps = np.hypot(*(paths[1:] - paths[:-1]).transpose(2, 0, 1))
        seen = scene.visible[frames[:-1]] & scene.visible[frames[1:]] & (steps > SHORTEST_PX)
        if scene.jumps is not None:
            seen &= ~scene.jumps[frames[1:]]
        if self.style.hidden == "skip":
            seen &= scene.visible[now]
        when, who = np.nonzero(seen)
        age = (now - frames[:-1] - 0.5) / ((len(frames) - 1 if trail is None else trail) + 1)
        fresh = (1 - age)[when]  # of each step of a trail: from 0 beyond the trail's end to 1 for now
        faint = FAINTEST if trail is None else 0.0
        layer.lines(
            np.stack([paths[when, who], paths[when + 1, who]], axis=1),
            radius=radius * (TAIL + (HEAD - TAIL) * fresh),
            opacity=STRONGEST * (faint + (1 - faint) * fresh),
            colour=(colours[when, who] + colours[when + 1, who]) / 2,
            rim=max(0.6, 0.15 * radius),  # sets them off from a picture of their own colour
        )


def readable_zoom(height: int) -> int:
    """The whole factor by which frames of that height are enlarged so that marks do not cover them."""
    return max(1, ceil(READABLE_PX / height))
