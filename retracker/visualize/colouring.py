"""Colour codes of tracks, their legends, and camera motion compensation."""

from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int, UInt8

from retracker.visualize.drawing import PANEL, PAPER, colour_scale, rainbow, text, text_width

COLOURS = ("point", "time", "confidence", "motion", "travel")
DARKEST, BRIGHTEST = 0.1, 0.95  # of a colour map: what lies beyond is hardly seen on a picture
FASTEST_SHARE = 95  # percentile of all motions: this and what is beyond has a full colour
SLOWEST_FULL = 0.5  # px: smaller motions are errors of the tracker, and stay pale
PANEL_OPACITY = 0.62  # of a legend
MIN_POINTS = 8  # with fewer, the motion of the camera is not known
ENOUGH_FOR_PLANE = 16  # with fewer, a homography bends to the points' errors
TOLERANCE_PX = 1.5  # of a point that moves with the camera
MIN_AGREEING = 0.35  # of the points, else they do not move as one picture
IN_COMMON = 0.5  # of a frame's points: with fewer, another key frame is due
SIMPLER_COSTS = 1.15  # a simpler motion is taken while it explains the points nearly as well as the best,
SIMPLER_PX = 0.1  # up to such an error: else a still camera seems to follow what passes before it
HORIZON = 1e-6  # homogeneous scale below which a point lies on or behind it


def estimate_motion(
    source: Float[np.ndarray, "n 2"], target: Float[np.ndarray, "n 2"], unit: float | int = 1
) -> tuple[Float[np.ndarray, "3 3"], float]:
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
    if len(source) >= ENOUGH_FOR_PLANE:
        plane, _ = cv2.findHomography(source, target, cv2.RANSAC, tolerance, maxIters=1000, confidence=0.999)
        motions += [] if plane is None else [np.asarray(plane)]
    motions = [m for m in motions if np.isfinite(m).all() and abs(np.linalg.det(m)) > HORIZON]
    errors = [np.hypot(*(warp_tracks(motion, source) - target).T) for motion in motions]
    costs = np.array([np.mean(np.minimum(error, tolerance) ** 2) for error in errors])
    enough = SIMPLER_COSTS * costs.min() + (SIMPLER_PX * unit) ** 2
    chosen = int(np.flatnonzero(costs <= enough)[0])
    return motions[chosen], float((errors[chosen] < tolerance).mean())


def warp_tracks(matrix: Float[np.ndarray, "3 3"], points: Float[np.ndarray, "n 2"]) -> np.ndarray:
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

    def compensate(
        self, points: Float[np.ndarray, "n 2"], source: int, target: int
    ) -> Float[np.ndarray, "n 2"]:
        """Where points of one frame would lie in another had only the camera moved."""
        while len(self._to_first) <= max(source, target):
            matrix = self._to_key(len(self._to_first))
            matrix = self._to_first[self._key] @ matrix
            self._to_first.append(matrix / matrix[2, 2])
        return warp_tracks(np.linalg.inv(self._to_first[target]) @ self._to_first[source], points)

    def _to_key(self, t: int) -> Float[np.ndarray, "3 3"]:
        """From frame ``t`` to the key frame, which becomes the frame before if too little is in common."""
        counts = [int(self._visible[frame].sum()) for frame in (t, self._key)]
        common = (self._visible[t] & self._visible[self._key]).sum()
        matrix, agreeing = self._estimate(t, self._key)
        if common >= IN_COMMON * max(counts) and agreeing >= MIN_AGREEING:
            return matrix
        self._key = t - 1
        matrix, agreeing = self._estimate(t, t - 1)
        return matrix if agreeing >= MIN_AGREEING else np.eye(3)

    def _estimate(self, source: int, target: int) -> tuple[Float[np.ndarray, "3 3"], float]:
        both = self._visible[source] & self._visible[target]
        return estimate_motion(self._tracks[source, both], self._tracks[target, both], self._unit)


@dataclass(frozen=True, kw_only=True)
class DrawnTracks:
    """One set of tracks in the px of the picture that is drawn."""

    tracks: Float[np.ndarray, "T N 2"]
    visible: Bool[np.ndarray, "T N"]
    first: Int[np.ndarray, " N"]  # the frame each point is born in
    anchors: Float[np.ndarray, "N 2"]  # where each point's own colour comes from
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
    def motion(self) -> Float[np.ndarray, "T N 2"]:
        """From each frame to the next, px; 0 before a point's birth. The last repeats the step to it."""
        steps = np.zeros_like(self.tracks)
        for t in range(len(self.tracks) - 1):
            steps[t] = self.tracks[t + 1] - self.compensated(t, t + 1)
            steps[t, self.first > t] = 0
        return np.concatenate([steps[:-1], steps[-2:-1]]) if len(steps) > 1 else steps

    @cached_property
    def travel(self) -> Float[np.ndarray, "T N 2"]:
        """Displacement since the query, px; 0 before it."""
        birth = self.first.clip(0, len(self.tracks) - 1)
        home = self.tracks[birth, np.arange(len(birth))]
        paths = self.tracks - home
        for t in range(len(self.tracks)) if self.camera is not None else ():
            for born in np.unique(birth[birth < t]).tolist():
                points = birth == born
                paths[t, points] = self.tracks[t, points] - self.compensated(born, t)[points]
        paths[np.arange(len(paths))[:, None] < self.first] = 0
        return paths

    @cached_property
    def full_motion(self) -> float:
        """The motion (px) that gets the full colour."""
        return _full_length(self.motion[self.visible])

    @cached_property
    def full_travel(self) -> float:
        return _full_length(self.travel[self.visible])

    def shade(self, colour: str, first: int, last: int, size: tuple[int, int]) -> np.ndarray:
        """RGB (0..255) of each point in the frames of a trail, ``K N 3``, on a picture of (height, width)."""
        if colour == "time":
            colours = ramp(cv2.COLORMAP_PLASMA, np.linspace(1 if first == last else 0, 1, last + 1 - first))
            return np.broadcast_to(colours[:, None], (len(colours), len(self.first), 3)).astype(float)
        if colour == "confidence":
            assert self.confidence is not None  # checked by TrackPainter
            return ramp(cv2.COLORMAP_VIRIDIS, self.confidence[first : last + 1]).astype(float)
        if colour in ("motion", "travel"):
            return flow_colours(getattr(self, colour)[first : last + 1] / getattr(self, f"full_{colour}"))
        own = np.array(rainbow(self.anchors, *size), float) if self.colours is None else self.colours
        return np.broadcast_to(own.reshape(-1, 3), (last + 1 - first, len(self.first), 3))


def _full_length(motion: Float[np.ndarray, "n 2"]) -> float:
    length = np.hypot(*motion.T)
    return float(max(SLOWEST_FULL, np.percentile(length, FASTEST_SHARE) if length.size else 0.0))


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


def with_legend(
    picture: UInt8[np.ndarray, "h w 3"], scene: DrawnTracks, colour: str, trail: int | None
) -> UInt8[np.ndarray, "h w 3"]:
    """The picture with a colour legend in its corner, if the colour code has one and it fits."""
    size, shades = round(float(np.clip(0.034 * len(picture), 11, 26))), np.linspace(0, 1, 256)
    if colour == "point":
        return picture
    if colour == "time":
        oldest = "birth" if trail is None else f"{min(trail, max(0, len(scene.tracks) - 1))} frames ago"
        panel = colour_scale(ramp(cv2.COLORMAP_PLASMA, shades), (oldest, "now"), size)
    elif colour == "confidence":
        panel = colour_scale(ramp(cv2.COLORMAP_VIRIDIS, shades), ("confidence 0", "1"), size)
    else:
        length = getattr(scene, f"full_{colour}") / scene.zoom
        label = f"{length:.1f} px a frame" if colour == "motion" else f"{length:.0f} px since birth"
        panel = _wheel_panel(label, size)
    height, width = panel.shape[:2]
    margin = size // 2
    if width + 2 * margin > 0.9 * picture.shape[1] or height + 2 * margin > len(picture) / 2:
        return picture
    result = picture.copy()
    corner = result[-height - margin : -margin, -width - margin : -margin]
    # Only the panel's background is translucent.
    glass = (panel == PANEL).all(-1, keepdims=True) * (1 - PANEL_OPACITY)
    corner[:] = (glass * corner + (1 - glass) * panel).round()
    return result


def _wheel_panel(label: str, size: int) -> UInt8[np.ndarray, "h w 3"]:
    """The colour wheel of optical flow."""
    radius, gap = 2 * size, size // 2
    panel = np.full(
        (2 * (radius + gap), round(2 * radius + 3 * gap + text_width(label, size)), 3), PANEL, "u1"
    )
    place = (np.arange(2 * radius) + 0.5) / radius - 1
    motion = np.stack(np.meshgrid(place, place), axis=-1)
    length = np.hypot(motion[..., 0], motion[..., 1])[..., None]
    inside = (radius * (1 - length) + 0.5).clip(0, 1)
    disc = inside * flow_colours(motion / np.maximum(1, length)) + (1 - inside) * np.array(PANEL)
    disc = np.where(radius * length < 1.2, np.array(PAPER) // 3, disc)  # its middle
    panel[gap : gap + 2 * radius, gap : gap + 2 * radius] = disc.round()
    return text(panel, (2 * radius + 2 * gap, len(panel) / 2), label, size, anchor="lm")
