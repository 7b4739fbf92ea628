"""Tracks drawn on their video: coloured marks, fading trails, hidden points hollow or left out."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import cycle
from math import ceil, inf

import numpy as np
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.media.labels.individuals import NO_ANIMAL, are_several, joined_points, parts_of
from retracker.media.labels.records import Edges
from retracker.media.layout import as_frame
from retracker.visualize.colouring import COLOURS, CameraMotion, DrawnTracks
from retracker.visualize.drawing import DISTINCT, PAPER, Colour, Layer, Picture, backdrop, mark_size
from retracker.visualize.names import add_names

HEAD, TAIL = 0.42, 0.16  # half the width of a trail at its newest and at its oldest end, in radii of a mark
BONE = 0.35  # half the width of a skeleton's lines, likewise
STRONGEST = 0.9  # opacity of a trail's newest end
FAINTEST = 0.3  # opacity of the oldest end of a trail that goes back to birth; others fade away
ERROR_COLOUR = (255, 56, 56)
SMALLEST_TEXT = 11  # px
NAME_TINT = 0.7  # share of its point's colour in a name; the rest is white, to be legible
MAX_NAMES = 100  # more would cover the picture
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
    legend: bool = True  # colour legend, and the points' names and ids

    def __post_init__(self) -> None:
        for name, fine, expected in (
            ("hidden", self.hidden in HIDDEN, f"one of {', '.join(HIDDEN)}"),
            ("colour", self.colour in COLOURS, f"one of {', '.join(COLOURS)}"),
            ("trail", self.trail is None or self.trail >= 0, "a number of frames"),
            ("dimming", 0 <= self.dimming <= 1, "a share from 0 to 1"),
            ("zoom", self.zoom >= 1, "a whole factor from 1 on"),
            ("size", 0 < self.size < inf, "a positive factor"),
        ):
            if not fine:
                raise ValueError(f"{name}: expected {expected}, got {getattr(self, name)!r}")


class TrackPainter:
    """Draws one set of tracks, frame by frame, so that a long video need not be in memory.

    A point is not drawn before its ``first_frame``, or where it is NaN. ``anchors`` (raster px; default:
    the first positions) determine the colours. The attribute ``ids`` holds what is written beside the
    points: names always, and numbers if the points are few.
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
        self._bones = np.zeros((0, 2), int)  # the pairs of points that are joined
        self._animals: dict[int, str] = {}  # by point, where a skeleton stands for the names of parts
        self.style = style or TrackStyle()
        if self.style.colour == "confidence" and confidence is None:
            raise ValueError("colour by confidence: expected confidence beside the tracks, got none")
        zoom, (num_frames, num_points) = self.style.zoom, visible.shape
        first = np.zeros(num_points, int) if first_frame is None else first_frame.cpu().numpy()
        if anchors is None:
            birth = first.clip(0, max(0, num_frames - 1))
            anchors = tracks[birth, np.arange(num_points)] if num_frames else tracks.new_zeros(0, 2)
        places = zoom * tracks.double().numpy(force=True)
        seen = visible.cpu().numpy() & (first <= np.arange(num_frames)[:, None])
        self.scene = DrawnTracks(
            tracks=places,
            visible=seen,
            first=first,
            anchors=zoom * anchors.double().numpy(force=True),
            colour=self.style.colour,
            zoom=zoom,
            confidence=None if confidence is None else confidence.double().numpy(force=True),
            camera=CameraMotion(places, seen, unit=zoom) if self.style.compensate else None,
        )

    def name_points(
        self,
        labels: Sequence[str],
        individuals: Sequence[str] | None = None,
        edges: Edges = (),
        parts: Sequence[str] | None = None,
    ) -> None:
        """Write these beside the points, and join the parts of each animal by a skeleton.

        Named points get distinct colours, since neighbours' names move. Of several animals each has one
        colour, and beside a skeleton only its own name. An animal is not drawn before it is first seen.
        """
        self.ids = labels
        if individuals:
            arrivals = first_sightings(self.scene.visible, individuals)
            self.scene = replace(self.scene, first=np.maximum(self.scene.first, arrivals))
        if all(label.isdecimal() for label in labels) and not edges:
            return
        individuals = individuals or [""] * len(labels)
        of_animals = animal_colours(individuals)
        colours = [of_animals.get(individual, own) for individual, own in zip(individuals, cycle(DISTINCT))]
        self.scene = replace(self.scene, colours=np.array(colours, float))
        parts = parts or parts_of(labels, individuals)
        self._bones = np.array(joined_points(parts, individuals, edges), int).reshape(-1, 2)
        if of_animals and len(self._bones):
            self._animals = {n: one for n, one in enumerate(individuals) if one not in ("", NO_ANIMAL)}

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 h w"]:
        """The video's frame ``t``, enlarged by the style's zoom, with every point that is born by then."""
        return as_frame(self.paint(image, t))

    def paint(self, image: UInt8[Tensor, "3 H W"], t: int, truth: DrawnTracks | None = None) -> Picture:
        """As ``draw``, channels last; red lines lead from the points to where they are in ``truth``."""
        scene, style, canvas = self.scene, self.style, self.background(image)
        layer, mark = Layer(*canvas.shape[:2]), mark_size(*canvas.shape[:2])
        reach = t if style.trail is None else style.trail
        oldest = int(min(t, max(t - reach, scene.first.min(initial=t), 0)))
        colours, radius = scene.shade(oldest, t, layer.size), style.size * mark
        if oldest < t:
            self._add_trails(layer, np.arange(oldest, t + 1), colours, radius)
        xy, visible = scene.tracks[t], scene.visible[t]
        born = (scene.first <= t) & ~np.isnan(xy).any(-1)
        if len(bones := self._bones[(born & visible)[self._bones].all(1)]):
            layer.lines(
                xy[bones], BONE * radius, 1.0, colours[-1, bones].mean(1), rim=max(0.6, 0.15 * radius)
            )
        layer.points(xy[born], visible[born], colours[-1, born], radius, style.hidden)
        if truth is not None:
            errors = np.stack([xy, truth.tracks[t]], axis=1)[born & truth.visible[t]]
            layer.lines(errors, max(0.8, mark / 5), 0.95, ERROR_COLOUR)
        layer.paint(canvas)
        if style.legend:
            self._add_ids(canvas, xy, born & (visible | (style.hidden != "skip")), colours[-1])
        self.add_legend(canvas)
        return canvas

    def background(self, image: UInt8[Tensor, "3 H W"]) -> Picture:
        return backdrop(image, self.style.zoom, self.style.dimming)

    def add_legend(self, canvas: Picture) -> None:
        if self.style.legend:
            self.scene.add_legend(canvas, self.style.trail)

    def _add_ids(
        self,
        canvas: Picture,
        xy: Float[np.ndarray, "N 2"],
        shown: Bool[np.ndarray, " N"],
        colours: Float[np.ndarray, "N 3"],
    ) -> None:
        height, width = canvas.shape[:2]
        are_few = 1 < len(self.ids) <= len(DISTINCT)
        labelled = [n for n, name in enumerate(self.ids) if are_few or not str(name).isdecimal()]
        if not 0 < len({self._animals.get(n, n) for n in labelled}) <= MAX_NAMES:
            return
        shown = shown & ((xy >= 0) & (xy <= (width, height))).all(-1)
        # An animal's name stands at the first of its points that is shown.
        chosen = sorted({self._animals.get(n, n): n for n in reversed(labelled) if shown[n]}.values())
        names = [self._animals.get(n, str(self.ids[n])) for n in chosen]
        tint = NAME_TINT if self.style.colour == "point" else 0.0  # the other codes change with time
        colours = tint * colours + (1 - tint) * np.array(PAPER)
        away = 1.2 * self.style.size * mark_size(height, width)
        size = round(min(max(SMALLEST_TEXT, 3 * away), height))
        add_names(canvas, names, xy[chosen], colours[chosen], size, 1.25 * away)

    def _add_trails(
        self, layer: Layer, frames: Int[np.ndarray, " K"], colours: Float[np.ndarray, "K N 3"], radius: float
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


def first_sightings(visible: Bool[np.ndarray, "T N"], individuals: Sequence[str]) -> Int[np.ndarray, " N"]:
    """For each point, the first frame that shows any of its animal; T for none."""
    first = np.zeros(len(individuals), int)
    for individual in set(individuals):
        is_own = np.array([one == individual for one in individuals])
        first[is_own] = np.flatnonzero(visible[:, is_own].any(1)).min(initial=len(visible))
    return first


def animal_colours(individuals: Sequence[str | None]) -> dict[str, Colour]:
    """A colour for each animal if there are several; landmarks are then white."""
    if not are_several(individuals):
        return {}
    animals = dict.fromkeys(one for one in individuals if one and one != NO_ANIMAL)
    return dict(zip(animals, cycle(DISTINCT))) | {NO_ANIMAL: PAPER}


def readable_zoom(height: int) -> int:
    """The whole factor by which frames of that height are enlarged so that marks do not cover them."""
    return ceil(READABLE_PX / height)
