"""The mean shape of the labelled animals, and its pose in a frame.

Positions are complex numbers, x + iy: a product then turns and scales them. NaN is a point without a label.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from math import prod, sqrt
from typing import NamedTuple

import numpy as np
from jaxtyping import Complex, Float
from scipy.optimize import linear_sum_assignment

from retracker.detection.settings import CropSettings

Points = Complex[np.ndarray, "*B P"]
Size = tuple[int, int]  # height and width

ALIGNMENTS = 4  # rounds of Procrustes analysis
UPRIGHT = 0.9  # mean resultant length of the bodies' angles, above which they all face one way
MAX_RESIZE = 2.0  # how much larger or smaller than in most labels a body may get
ASYMMETRY = 0.1  # body lengths between the parts and their partners in a mirror, on average
LOOSE_ROOM = 0.3  # body lengths that are added to the sides of a loose body's crop
OTHER_SIDE = {"left": "right", "right": "left", "l": "r", "r": "l"}
HARMLESS = 0.2  # radians, or a share of the size, by which the training varies every crop anyway
IN_PLACE = 0.9  # share of the labels that one crop holds, if their subject stays in place
USUAL_TURN = 0.5  # radians, or a share of the size, beyond which the camera of such a subject has moved
SIDE_STEP = 16  # px; the sides of a crop are multiples of this
CELL_PX = 4  # of the net's heatmaps
FEWEST_PIXELS = 12000  # to which a crop is reduced for an imprecise net


class Pose(NamedTuple):
    """Where a crop lies in a frame: what is at ``z`` from its middle is at ``centre + turn * z`` there."""

    centre: complex
    turn: complex  # its modulus: pixels of the frame for one of the crop

    def to_frame[Position: (complex, np.ndarray)](self, points: Position) -> Position:
        return self.centre + self.turn * points

    def to_crop[Position: (complex, np.ndarray)](self, points: Position) -> Position:
        return (points - self.centre) / self.turn


@dataclass(frozen=True, kw_only=True)
class CropLimits:
    """How large a body is shown to the net; see ``configs/data/labelled_frames.yaml``."""

    max_pixels: int
    min_length: int
    margin: float


@dataclass(frozen=True, kw_only=True)
class Body:
    """What the labels say about one animal, in pixels of its crop and from the middle of that."""

    shape: Complex[np.ndarray, " P"]  # the mean position of each part
    rigidity: Float[np.ndarray, " P"]  # the weight of each part in a pose: a thorax has more than a foot
    size: Size  # of the crop
    length: float  # of the body
    turn: complex  # the usual one
    scales: tuple[float, float]  # the lowest and highest modulus of a turn
    pose_error: float = 0.0  # by which postures falsify a fitted turn: radians, and a share of the size
    is_upright: bool = False  # the animals face one way or the opposite, so their crops do not turn
    is_window: bool = False  # its parts move apart, so its crop neither turns nor zooms with them
    has_heading: bool = False  # that it keeps for some frames; earlier files do not say
    place: complex | None = None  # in the frame, of the usual crop of a subject that stays there
    partners: tuple[int, ...] = ()  # of each part in a mirror, if their names say left and right
    is_symmetric: bool = False  # with these partners, its mirror image has the same shape
    has_unnamed_pair: bool = False  # two parts look like partners, but their names do not say so
    settings: CropSettings = field(default_factory=CropSettings)

    def fit(self, points: Points, weights: Float[np.ndarray, " P"], prior: complex) -> Pose:
        """The pose in which the mean shape lies nearest to the points; ``prior`` is the turn of too few."""
        pose = fit_shape(
            self.shape, points, weights * self.rigidity, prior, self.length, self.settings.stiffness
        )
        scale = abs(pose.turn)
        turn = self.turn if self.is_window else pose.turn * np.clip(scale, *self.scales) / scale
        anchor = np.average(self.shape, weights=weights * self.rigidity * np.isfinite(points))
        return Pose(complex(pose.centre + (pose.turn - turn) * anchor), complex(turn))

    def pose_of(self, labels: Points) -> Pose:
        return self.fit(labels, np.ones(len(labels)), self.turn)

    def crop_at(self, pose: Pose) -> Pose:
        """The crop of an animal. It follows the pose only as far as a pose can be trusted.

        A mouse that faces the camera looks short, and may seem to point anywhere.
        """
        size = abs(pose.turn / self.turn)
        turn = size * self.turn if self.is_upright else pose.turn
        return Pose(pose.centre, turn / min(size, 1.0) ** (self.settings.distrust * self.looseness))

    def first_crop(self, pose: Pose) -> Pose:
        """Where to look for an animal that had this pose. One that stays in place starts at its usual turn.

        The net tends to confirm the crop that it is shown, so errors would add up from frame to frame.
        """
        is_usual = self.place is not None and abs(pose.turn / self.turn - 1) < USUAL_TURN
        return self.crop_at(Pose(pose.centre, self.turn) if is_usual else pose)

    @property
    def looseness(self) -> float:
        """From 0 for a body whose parts give a good pose, to 1 for one with few parts and many postures."""
        return min(1.0, (self.pose_error / self.settings.large_error) ** 2)


def fit_shape(
    shape: Points,
    points: Points,
    weights: np.ndarray,
    prior: complex,
    length: float,
    stiffness: float = CropSettings.stiffness,
) -> Pose:
    """The weighted least-squares similarity from a shape to the points that are known."""
    is_known = np.isfinite(points) & np.isfinite(shape)
    shape, points = shape[is_known], points[is_known]
    weights = weights[is_known] / weights[is_known].sum()
    middle, centre = weights @ shape, weights @ points
    pull = stiffness * (length / 4) ** 2
    covariance = weights @ ((shape - middle).conj() * (points - centre))
    turn = (covariance + pull * prior) / (weights @ abs(shape - middle) ** 2 + pull)
    return Pose(complex(centre - turn * middle), complex(turn))


def learn_body(animals: Complex[np.ndarray, "K P"], frame_side: float, limits: CropLimits) -> Body:
    """The body of K labelled animals, each part of which has a label. ``frame_side`` sizes a single point."""
    shape, rigidity, length = mean_shape(animals, frame_side)
    turns = np.array([fit_shape(shape, one, rigidity, 1, length).turn for one in animals])
    if is_pose_harmful(animals, shape, turns):
        return with_crop(window_around(animals, length), animals, limits)
    heading = np.mean(turns / abs(turns))
    error = pose_error(animals, shape, rigidity, length)
    axis, is_upright = common_axis(turns, error)
    # Pretrained features prefer things upright. What turns anyway is laid along the crop, to fill it.
    if is_upright:
        heading = rotation = axis if (heading / axis).real > 0 else -axis
    elif abs(heading) > UPRIGHT:
        rotation = heading / abs(heading)
    else:
        rotation = long_axis(shape).conjugate()
    least, low, usual, high, most = np.quantile(abs(turns), [0, 0.25, 0.5, 0.75, 1])
    scales = np.clip([min(low / MAX_RESIZE, least), max(high * MAX_RESIZE, most)], usual / 4, usual * 4)
    body = Body(
        shape=shape * rotation,
        rigidity=rigidity,
        size=(0, 0),
        length=length,
        turn=complex(usual * np.exp(1j * np.angle(heading / rotation))),
        scales=(float(scales[0]), float(scales[1])),
        pose_error=error,
        is_upright=is_upright,
    )
    return with_crop(body, animals, limits)


def is_pose_harmful(
    animals: Complex[np.ndarray, "K P"], shape: Points, turns: Complex[np.ndarray, " K"]
) -> bool:
    """Tell whether crops that follow the fitted turns make most parts look less alike than the frames do.

    A hand and a lever that move apart fit a turn, but neither turns. The way from a part to its nearest
    neighbour shows how that region lies.
    """
    distances = abs(shape[:, None] - shape) + np.diag(np.full(len(shape), np.inf))
    links = animals - animals[:, distances.argmin(1)]
    links[links == 0] = np.nan
    in_frames, in_crops = log_variance(links), log_variance(links / turns[:, None])
    is_worse = (in_crops > in_frames + HARMLESS**2)[np.isfinite(links).sum(0) > 2]
    return bool(2 * is_worse.sum() > len(is_worse))


def log_variance(vectors: Complex[np.ndarray, "K P"]) -> Float[np.ndarray, " P"]:
    """How much each column varies in its direction, in radians, and in the logarithm of its length."""
    with np.errstate(invalid="ignore"):
        mean_direction = np.exp(1j * np.angle(known_mean(vectors / abs(vectors))))
        logarithms = np.log(vectors / mean_direction)
    return known_mean(abs(logarithms - known_mean(logarithms)) ** 2)


def window_around(animals: Complex[np.ndarray, "K P"], length: float) -> Body:
    """A body that is only shifted, and has the direction and the size of the frame."""
    shape = known_mean(animals)
    return Body(
        shape=shape - shape.mean(),
        rigidity=np.ones(len(shape)),
        size=(0, 0),
        length=length,
        turn=1 + 0j,
        scales=(1.0, 1.0),
        is_upright=True,
        is_window=True,
    )


def mean_shape(animals: Complex[np.ndarray, "K P"], frame_side: float) -> tuple[Points, np.ndarray, float]:
    """Generalised Procrustes analysis: the shape at its usual size, each part's weight, and the length."""
    spans = np.nanmax(abs(animals[:, :, None] - animals[:, None]), axis=(1, 2))
    counts = np.isfinite(animals).sum(1)
    length = float(np.median(spans[counts >= np.median(counts)])) or frame_side / 4
    shape = animals[counts.argmax()]
    rigidity = np.ones(animals.shape[1])
    for _ in range(ALIGNMENTS):
        overlapping = animals[(np.isfinite(animals) & np.isfinite(shape)).any(1)]
        aligned = np.array([fit_shape(shape, one, rigidity, 1, length).to_crop(one) for one in overlapping])
        shape = known_mean(aligned)
        variance = np.nan_to_num(known_mean(abs(aligned - shape) ** 2), nan=length**2)
        rigidity = 1 / (variance + np.median(variance) + (length / 50) ** 2)
        shape = shape - np.nanmean(shape)
        shape = shape * length / (np.nanmax(abs(shape[:, None] - shape)) or length)
    return np.nan_to_num(shape), rigidity / rigidity.mean(), length


def pose_error(
    animals: Complex[np.ndarray, "K P"], shape: Points, rigidity: np.ndarray, length: float
) -> float:
    """About the standard error of a fitted turn. It is large if the parts are few, and postures differ."""
    counts = np.isfinite(animals).sum(1)
    if not (counts > 2).any():  # two points fit any pose
        return 0.0
    aligned = np.array(
        [fit_shape(shape, one, rigidity, 1, length).to_crop(one) for one in animals[counts > 2]]
    )
    freedom = 2 * (counts[counts > 2] - 2).sum()  # a similarity takes four degrees
    variance = np.nansum(abs(aligned - shape) ** 2) / freedom
    return min(sqrt(variance / max(np.sum(abs(shape) ** 2), 1.0)), CropSettings.large_error)


def common_axis(turns: Complex[np.ndarray, " K"], error: float) -> tuple[complex, bool]:
    """The mean direction of turns, where opposite ones count as equal; and whether they keep to it.

    They do if their ``error`` explains over half of their variance.
    """
    doubled = complex(np.mean((turns / abs(turns)) ** 2))
    variance = -np.log(np.clip(abs(doubled), 1e-9, 1)) / 2
    return np.exp(0.5j * np.angle(doubled)), bool(variance < 2 * error**2)


def known_mean(values: np.ndarray) -> np.ndarray:
    """The mean of each column without its NaN; NaN where there is nothing else."""
    counts = np.isfinite(values).sum(0)
    return np.where(counts > 0, np.nansum(values, axis=0) / counts.clip(1), np.nan)


def with_crop(body: Body, animals: Complex[np.ndarray, "K P"], limits: CropLimits) -> Body:
    """The body in a crop that holds all labels with a margin; not resized if it is within the limits."""
    aligned = np.concatenate([body.pose_of(one).to_crop(one)[np.isfinite(one)] for one in animals])
    low, high = np.quantile([aligned.real, aligned.imag], [0.005, 0.995], axis=1)
    sides = np.maximum(high - low + 2 * limits.margin * body.length, 0.75 * body.length)
    sides += LOOSE_ROOM * body.looseness * body.length
    if len(body.shape) == 1:  # its surroundings are all there is to see
        sides = np.full(2, body.length)
    zoom = min(max(1.0, limits.min_length / body.length), sqrt(limits.max_pixels / sides.prod()))
    return zoomed(replace(body, shape=body.shape - complex(*(low + high) / 2)), zoom, sides)


def zoom_for(body: Body, error_px: float) -> float:
    """The factor, at most 1, at which a crop's cells are no finer than the net's error in the frame.

    Finer cells locate nothing better, and each of them sees less of its surroundings.
    """
    zoom = CELL_PX * abs(body.turn) / error_px
    return min(1.0, max(zoom, sqrt(FEWEST_PIXELS / prod(body.size))))


def zoomed(body: Body, zoom: float, sides: Iterable[float] | None = None) -> Body:
    """The body and its crop at another size. ``sides`` replace the crop's width and height before that."""
    sides = body.size[::-1] if sides is None else sides
    width, height = (SIDE_STEP * max(2, round(side * zoom / SIDE_STEP)) for side in sides)
    return replace(
        body,
        shape=body.shape * zoom,
        size=(height, width),
        length=body.length * zoom,
        turn=body.turn / zoom,
        scales=(body.scales[0] / zoom, body.scales[1] / zoom),
    )


def with_place(body: Body, animals: Complex[np.ndarray, "K P"]) -> Body:
    """The body with its usual place, if one crop there holds nearly all labels."""
    x, y = np.median(as_xy(np.array([body.pose_of(one).centre for one in animals])), axis=0)
    in_crop = as_xy(Pose(complex(x, y), body.turn).to_crop(animals[np.isfinite(animals)]))
    is_inside = (2 * abs(in_crop) < body.size[::-1]).all(-1)
    return replace(body, place=complex(x, y) if is_inside.mean() >= IN_PLACE else None)


def with_partners(body: Body, parts: Sequence[str]) -> Body:
    """The body with what a mirror does to its parts."""
    partners = named_partners(parts)
    has_pairs = partners != sorted(partners)
    return replace(
        body,
        partners=tuple(partners) if has_pairs else (),
        is_symmetric=has_pairs and is_symmetric(body, partners),
        has_unnamed_pair=has_unnamed_pair(body, partners),
    )


def named_partners(parts: Sequence[str]) -> list[int]:
    """For each part, the one whose name says the other side, or else itself."""
    names = [part.lower() for part in parts]
    partners = []
    for n, name in enumerate(names):
        others = (
            name[: x.start()] + OTHER_SIDE[x[0]] + name[x.end() :]
            for x in re.finditer("|".join(OTHER_SIDE), name)
        )
        partners.append(next((names.index(other) for other in others if other in names), n))
    is_mutual = all(partners[other] == n for n, other in enumerate(partners))
    return partners if is_mutual else list(range(len(names)))


def is_symmetric(body: Body, partners: list[int]) -> bool:
    """A mirror keeps the shape of an animal from above or from the front, but not from the side."""
    if len(partners) == 2:  # any two points would be
        return False
    image = -body.shape[partners].conj()
    misfit = abs(fit_shape(image, body.shape, body.rigidity, 0, 0).to_frame(image) - body.shape).mean()
    apart = abs(body.shape[partners] - body.shape)
    limit = min(ASYMMETRY * body.length, apart.sum() / max(1, np.count_nonzero(apart)) / 2)
    return bool(misfit < limit)


def has_unnamed_pair(body: Body, named: list[int]) -> bool:
    """Whether parts without a named partner lie on the two sides of a symmetric body, as ear1 and ear2 do."""
    axis = long_axis(body.shape)
    if body.is_upright and abs(axis.real) > abs(axis.imag):  # from the side: these are its back and its feet
        return False
    partners = np.array(named)
    unnamed = np.flatnonzero(partners == np.arange(len(named)))
    points = (body.shape[unnamed] - body.shape.mean()) / axis
    _, opposite = linear_sum_assignment(abs(points[:, None] - points.conj()))
    partners[unnamed] = unnamed[opposite]
    are_apart = abs(points[opposite].imag - points.imag) > ASYMMETRY * body.length
    return bool(are_apart.any()) and is_symmetric(body, partners.tolist())


def long_axis(shape: Complex[np.ndarray, " P"]) -> complex:
    """The direction in which the parts spread most."""
    return np.exp(0.5j * np.angle(np.sum((shape - shape.mean()) ** 2)))


def with_poses_of(body: Body, animals: Complex[np.ndarray, "K P"]) -> Body:
    """The body, free to take the sizes of these animals, too, and to turn if they do."""
    if body.is_window:
        return body
    turns = np.array(
        [fit_shape(body.shape, one, body.rigidity, body.turn, body.length).turn for one in animals]
    )
    scales = min(body.scales[0], *abs(turns)), max(body.scales[1], *abs(turns))
    _, keeps_its_axis = common_axis(np.append(turns, body.turn), body.pose_error)
    return replace(body, scales=scales, is_upright=body.is_upright and keeps_its_axis)


def as_complex(xy: Float[np.ndarray, "*B 2"]) -> Complex[np.ndarray, "*B"]:
    return xy[..., 0] + 1j * xy[..., 1]


def as_xy(points: Complex[np.ndarray, "*B"]) -> Float[np.ndarray, "*B 2"]:
    return np.stack([points.real, points.imag], axis=-1)
