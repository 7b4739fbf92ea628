"""Colour codes of tracks, their legends, and camera motion compensation."""

from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, UInt8

from retracker.visualize.drawing import PANEL, PAPER, Picture, colour_scale, rainbow, text, text_width

COLOURS = ("point", "time", "confidence", "motion", "travel")
DARKEST, BRIGHTEST = 0.1, 0.95  # of a colour map: what lies beyond is hardly seen on a picture
SATURATED = 95  # percentile of all motions from which the colour is saturated
NOISE_PX = 0.5  # smaller motions are errors of the tracker, and stay pale
PANEL_OPACITY = 0.62  # of a legend
MIN_POINTS = 8  # with fewer, the motion of the camera is not known
MIN_FOR_HOMOGRAPHY = 16  # with fewer, a homography bends to the points' errors
TOLERANCE_PX = 1.5  # of a point that moves with the camera
MIN_INLIERS = 0.35  # of the points, else they do not move as one picture
IN_COMMON = 0.5  # of a frame's points: with fewer, another key frame is due
# A simpler motion is preferred up to this factor on the best one's squared error, plus this error (px): else
# a static camera seems to follow what passes in front of it.
COST_FACTOR, SLACK_PX = 1.15, 0.1
HORIZON = 1e-6  # homogeneous scale below which a point lies on or behind it

Points = Float[np.ndarray, "n 2"]
Homography = Float[np.ndarray, "3 3"]


def estimate_motion(source: Points, target: Points, unit: float | int) -> tuple[Homography, float]:
    """The simplest of identity, similarity and homography that fits, and its inlier ratio.

    ``unit`` is the size of a video pixel in these coordinates.
    """
    if len(source) < MIN_POINTS:
        return np.eye(3), 0.0
    tolerance, motions = TOLERANCE_PX * unit, [np.eye(3)]
    similarity, _ = cv2.estimateAffinePartial2D(
        source, target, method=cv2.RANSAC, ransacReprojThreshold=tolerance, maxIters=1000, confidence=0.999
    )
    if similarity is not None:
        motions.append(np.vstack([similarity, [0.0, 0.0, 1.0]]))
    if len(source) >= MIN_FOR_HOMOGRAPHY:
        plane, _ = cv2.findHomography(source, target, cv2.RANSAC, tolerance, maxIters=1000, confidence=0.999)
        motions += [] if plane is None else [np.asarray(plane)]
    motions = [m for m in motions if np.isfinite(m).all() and abs(np.linalg.det(m)) > HORIZON]
    errors = [np.hypot(*(warp_tracks(motion, source) - target).T) for motion in motions]
    costs = np.array([np.mean(np.minimum(error, tolerance) ** 2) for error in errors])
    enough = COST_FACTOR * costs.min() + (SLACK_PX * unit) ** 2
    chosen = int(np.flatnonzero(costs <= enough)[0])
    return motions[chosen], float((errors[chosen] < tolerance).mean())


def warp_tracks(matrix: Homography, points: Points) -> Points:
    """Apply a homography; points beyond its horizon stay where they are."""
    moved = points @ matrix[:, :2].T + matrix[:, 2]
    ahead = moved[:, 2:] > HORIZON
    return np.where(ahead, moved[:, :2] / np.where(ahead, moved[:, 2:], 1.0), points)


class CameraMotion:
    """The dominant motion between any two frames, estimated lazily from the tracks.

    Frames are registered to key frames, so that drift accumulates only between those. With too few points
    or inliers the camera counts as static.
    """

    def __init__(
        self, tracks: Float[np.ndarray, "T N 2"], visible: Bool[np.ndarray, "T N"], *, unit: float | int
    ) -> None:
        self._tracks, self._visible = tracks, visible
        self._unit = unit  # px of the picture in a px of the video
        self._to_first = [np.eye(3)]  # of each frame looked at so far
        self._key = 0

    def compensate(self, points: Points, source: int, target: int) -> Points:
        """Where points of one frame would lie in another had only the camera moved."""
        while len(self._to_first) <= max(source, target):
            matrix = self._to_key(len(self._to_first))
            matrix = self._to_first[self._key] @ matrix
            self._to_first.append(matrix / matrix[2, 2])
        return warp_tracks(np.linalg.inv(self._to_first[target]) @ self._to_first[source], points)

    def _to_key(self, t: int) -> Homography:
        """From frame ``t`` to the key frame, which becomes the frame before if too little is in common."""
        counts = [int(self._visible[frame].sum()) for frame in (t, self._key)]
        common = (self._visible[t] & self._visible[self._key]).sum()
        matrix, inliers = self._estimate(t, self._key)
        if common >= IN_COMMON * max(counts) and inliers >= MIN_INLIERS:
            return matrix
        self._key = t - 1
        matrix, inliers = self._estimate(t, t - 1)
        return matrix if inliers >= MIN_INLIERS else np.eye(3)

    def _estimate(self, source: int, target: int) -> tuple[Homography, float]:
        both = self._visible[source] & self._visible[target]
        return estimate_motion(self._tracks[source, both], self._tracks[target, both], self._unit)


@dataclass(frozen=True, kw_only=True)
class DrawnTracks:
    """One set of tracks in the px of the picture that is drawn."""

    tracks: Float[np.ndarray, "T N 2"]
    visible: Bool[np.ndarray, "T N"]
    first: Int[np.ndarray, " N"]  # the frame each point is born in
    anchors: Float[np.ndarray, "N 2"]  # where each point's own colour comes from
    colour: str  # one of COLOURS
    zoom: int  # how many px of the picture a px of the video takes
    confidence: Float[np.ndarray, "T N"] | None = None
    camera: CameraMotion | None = None  # None: no compensation
    colours: Float[np.ndarray, "N 3"] | None = None  # RGB 0..255, points' own; None: they follow the anchors
    jumps: Bool[np.ndarray, "T N"] | None = None  # where a point was put by hand, and no trail leads to it

    def compensated(self, source: int, target: int) -> Float[np.ndarray, "N 2"]:
        """The points of one frame where they would lie in another had only the camera moved."""
        points = self.tracks[source]
        return points if self.camera is None else self.camera.compensate(points, source, target)

    @cached_property
    def flow(self) -> tuple[Float[np.ndarray, "T N 2"], float]:
        """What the flow colours show (px, 0 before a point's birth), and the length that saturates them."""
        vectors = self._steps() if self.colour == "motion" else self._travel()
        length = np.hypot(*vectors[self.visible].T)
        return vectors, float(max(NOISE_PX, np.percentile(length, SATURATED) if length.size else 0.0))

    def _steps(self) -> Float[np.ndarray, "T N 2"]:
        """From each frame to the next; the last frame repeats the step to it."""
        steps = np.zeros_like(self.tracks)
        for t in range(len(steps) - 1):
            steps[t : t + 2] = self.tracks[t + 1] - self.compensated(t, t + 1)
            steps[t : t + 2, self.first > t] = 0
        return steps

    def _travel(self) -> Float[np.ndarray, "T N 2"]:
        """Displacement since the query."""
        birth = self.first.clip(0, len(self.tracks) - 1)
        paths = self.tracks - self.tracks[birth, np.arange(len(birth))]
        for t in range(len(self.tracks)) if self.camera is not None else ():
            for born in np.unique(birth[birth < t]).tolist():
                points = birth == born
                paths[t, points] = self.tracks[t, points] - self.compensated(born, t)[points]
        paths[np.arange(len(paths))[:, None] < self.first] = 0
        return paths

    def shade(self, first: int, last: int, size: tuple[int, int]) -> Float[np.ndarray, "K N 3"]:
        """RGB (0..255) of each point from frame ``first`` to ``last``, on a picture of (height, width)."""
        count = last + 1 - first
        if self.colour == "point":
            own = rainbow(self.anchors, *size) if self.colours is None else self.colours
            colours = np.reshape(own, (-1, 3))
        elif self.colour == "time":
            colours = ramp(cv2.COLORMAP_PLASMA, np.linspace(0 if count > 1 else 1, 1, count))[:, None]
        elif self.colour == "confidence":
            assert self.confidence is not None  # checked by TrackPainter
            colours = ramp(cv2.COLORMAP_VIRIDIS, self.confidence[first : last + 1])
        else:
            vectors, saturated = self.flow
            colours = flow_colours(vectors[first : last + 1] / saturated)
        return np.broadcast_to(colours.astype(float), (count, len(self.first), 3))

    def add_legend(self, picture: Picture, trail: int | None) -> None:
        """Draw a legend into the picture's corner, if the colour code has one and it fits."""
        size, shades = round(float(np.clip(0.034 * len(picture), 11, 26))), np.linspace(0, 1, 256)
        if self.colour == "point":
            return
        if self.colour == "time":
            oldest = "birth" if trail is None else f"{min(trail, max(0, len(self.tracks) - 1))} frames ago"
            panel = colour_scale(ramp(cv2.COLORMAP_PLASMA, shades), (oldest, "now"), size)
        elif self.colour == "confidence":
            panel = colour_scale(ramp(cv2.COLORMAP_VIRIDIS, shades), ("confidence 0", "1"), size)
        else:
            length = self.flow[1] / self.zoom
            label = f"{length:.1f} px a frame" if self.colour == "motion" else f"{length:.0f} px since birth"
            panel = _colour_wheel(label, size)
        (height, width), margin = panel.shape[:2], size // 2
        if width + 2 * margin <= 0.9 * picture.shape[1] and height + 2 * margin <= len(picture) / 2:
            corner = picture[-height - margin : -margin, -width - margin : -margin]
            transparency = (panel == PANEL).all(-1, keepdims=True) * (1 - PANEL_OPACITY)  # of its background
            corner[:] = (transparency * corner + (1 - transparency) * panel).round()


def ramp(colour_map: int, share: Float[np.ndarray, "*B"]) -> UInt8[np.ndarray, "*B 3"]:
    """Look values in [0, 1] up in an OpenCV colour map, without its darkest and brightest ends."""
    level = DARKEST + (BRIGHTEST - DARKEST) * np.asarray(share, float).clip(0, 1)
    flat = (255 * level).round().astype(np.uint8).reshape(-1, 1)
    colours = cv2.applyColorMap(flat, colour_map) if flat.size else np.zeros((0, 1, 3), np.uint8)
    return colours[:, 0, ::-1].reshape(*level.shape, 3)


def flow_colours(motion: Float[np.ndarray, "*B 2"]) -> Float[np.ndarray, "*B 3"]:
    """As optical flow is drawn, 0..255: hue by direction, white for no motion (or NaN), full colours at
    length 1, darker ones beyond."""
    x, y = np.where(np.isfinite(motion).all(-1), np.moveaxis(motion, -1, 0), 0.0)
    hue, length = np.degrees(np.arctan2(y, x)) % 360, np.hypot(x, y)
    hsv = np.stack([hue, length.clip(max=1), np.where(length > 1, 0.75, 1.0)], axis=-1)
    colours = cv2.cvtColor(hsv.reshape(1, -1, 3).astype(np.float32), cv2.COLOR_HSV2RGB) if hsv.size else hsv
    return 255.0 * colours.reshape(hsv.shape)


def _colour_wheel(label: str, size: int) -> Picture:
    """The colour wheel of optical flow."""
    radius, gap = 2 * size, size // 2
    width = round(2 * radius + 3 * gap + text_width(label, size))
    panel = np.full((2 * (radius + gap), width, 3), PANEL, np.uint8)
    place = (np.arange(2 * radius) + 0.5) / radius - 1
    motion = np.stack(np.meshgrid(place, place), axis=-1)
    length = np.hypot(motion[..., 0], motion[..., 1])[..., None]
    inside = (radius * (1 - length) + 0.5).clip(0, 1)
    disc = inside * flow_colours(motion / np.maximum(1, length)) + (1 - inside) * np.array(PANEL)
    disc = np.where(radius * length < 1.2, np.array(PAPER) // 3, disc)  # its middle
    panel[gap : gap + 2 * radius, gap : gap + 2 * radius] = disc.round()
    text(panel, (2 * radius + 2 * gap, len(panel) / 2), label, size, anchor="lm")
    return panel
