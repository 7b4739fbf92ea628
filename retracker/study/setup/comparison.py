"""Telling from two backgrounds whether the camera has moved, or the box, or whether neither explains them.

The matcher only proposes motions. Each is judged by the edges that lie where it puts them: the camera's by
the surroundings, and that of the box by its walls. Lengths are in pixels of a background.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Bool, Complex, Float

from retracker.study.setup.edge_fit import agreeing, consensus, uncertainty_px
from retracker.study.setup.edges import Scene, as_xy
from retracker.study.setup.motions import MIN_MOVING
from retracker.study.setup.placements import IDENTITY, Finding, Placement, Similarity

# Finding the walls.
NUM_SECTORS = 36  # around the setup; each has one piece of wall at most
MIN_WALLS = 12  # fewer lines may be those of an animal or a shadow
MIN_WALL_WEIGHT = 0.5  # fainter lines are shadows and streaks, which come and go
MIN_BOX_PX = 100  # its radius, unless the user has drawn it; what is smaller is an animal or an object
RIM_PX = 25  # edges so near the walls belong to them
DIRECTIONS = np.exp(1j * np.pi * np.arange(12) / 12)

# Judging. Edges are counted by their weights.
SURE = 0.8  # share of the walls or of all edges; the rest is what an animal and other light may cost
MOST_WALLS = 0.6  # a box of another size that stands in the same corner has half of them
LOOSE_WALL_PX = 8  # a panel gives way when an animal leans on it, and its box is still the same
MIN_FOUND = 1 / 3  # share of all edges; another scene shares less, and other bedding leaves more
CHANCE = 0.06  # share of the grains of fresh bedding that seem to be found, at most
MIN_SCENE = 60.0  # edges; an animal on a plain floor has fewer
STILL_PX = 1.5  # compression and changes of light shift edges by less
SAME_SIZE = 0.03  # by which a box may seem to grow when it is pushed under a lens that distorts
MAX_TURN_DEG = 22.5  # beyond it, a maze of eight arms fits as well when it is turned the other way
MAX_UNCERTAINTY_PX = 2.0

FLIPS = (1, 0, -1)  # of OpenCV: left to right, upside down, and both

Proposer = Callable[[Scene, Scene], list[Similarity]]


class Layout(NamedTuple):
    """What is drawn on the first background."""

    outline: Complex[np.ndarray, " K"]  # of the arena, or else of all zones
    is_arena: bool
    anchors: Complex[np.ndarray, " A"]  # the corners and the centres, which a fit must settle


NOTHING_DRAWN = Layout(np.zeros(0, complex), is_arena=False, anchors=np.zeros(0, complex))


class Fit(NamedTuple):
    """A motion, and how each edge of the first background bears on it."""

    motion: Similarity
    is_in_view: Bool[np.ndarray, " N"]
    is_borne_out: Bool[np.ndarray, " N"]


class Comparison:
    """Compares a video's background with that of a setup."""

    def __init__(
        self, first: Scene, second: Scene, layout: Layout = NOTHING_DRAWN, still: Sequence[Similarity] = ()
    ) -> None:
        """``still`` has the motions that mean that nothing has moved, as those of a smaller copy do."""
        self._first, self._second = first, second
        self._edges = first.edges
        self._anchors = layout.anchors
        self._still = list(still) or [IDENTITY]
        self._is_wall = _walls(first, layout)
        self._beyond_walls = _beyond(self._edges.start[self._is_wall], self._edges.start)

    def unmoved(self) -> Placement | None:
        """Recognise a video that has plainly not moved, which most have not. That needs no matcher."""
        for motion in self._still:
            fit = self._fit(motion)
            is_whole = self._share(fit) > SURE
            has_walls = self._is_wall.any() and self._wall_share(fit) > SURE
            is_plain = (
                has_walls and (is_whole or self._is_settled(fit, self._edges.start[self._is_wall]))
            ) or (is_whole and not self._is_wall.any())
            if is_plain and fit.motion == motion and not self._mirrored([fit], self._flipped_fits()):
                return Placement.of(motion)
        return None

    def placement(self, propose: Proposer) -> Placement:
        """Place the first background in the second. Where that fails, the finding says why."""
        if (unmoved := self.unmoved()) is not None:
            return unmoved
        fits = list(map(self._fit, [*self._still, *propose(self._first, self._second)]))
        if mirrored := self._mirrored(fits, self._flipped_fits()):
            return mirrored
        placement = self._by_walls(fits) if self._is_wall.any() else self._by_all_edges(fits)

        # A mirrored box is mostly a box that seems to have been pushed, in surroundings that seem new.
        if placement.finding is not Finding.UNMOVED and max(map(self._share, fits)) < SURE:
            mirror = Scene(cv2.flip(self._second.image, FLIPS[0]))
            return (
                self._mirrored(fits, [self._fit(one, mirror) for one in propose(self._first, mirror)])
                or placement
            )
        return placement

    def _by_all_edges(self, fits: list[Fit]) -> Placement:
        """Without walls, only the camera can be followed."""
        best = max(fits, key=lambda fit: self._votes(fit.is_borne_out))
        if max(self._edges.votes, self._second.edges.votes) < MIN_SCENE:
            return Placement.of(self._still[0])
        if self._share(best) > MIN_FOUND and self._votes(best.is_borne_out) > MIN_MOVING:
            if best.motion in self._still:
                return Placement.of(best.motion)
            if self._is_trusted(best):
                return Placement.of(best.motion, Finding.MOVED)
        return Placement.of(self._still[0], Finding.LOST)

    def _by_walls(self, fits: list[Fit]) -> Placement:
        fitting = list(filter(self._has_walls, fits))
        walls = max(map(self._wall_share, fitting), default=0)
        of_box = [fit for fit in fitting if self._wall_share(fit) >= SURE * walls]
        box = self._best(of_box)
        if box is not None and box.motion in self._still:
            return Placement.of(box.motion)

        is_around = self._beyond_walls > RIM_PX
        camera = max(fits, key=lambda fit: self._votes(fit.is_borne_out & is_around))
        is_known = self._is_beyond_chance(camera, is_around)
        unplaced = camera.motion if is_known and self._is_trusted(camera) else self._still[0]
        if box is None:
            return Placement.of(unplaced, Finding.LOST)
        if is_known and self._outweighs(camera, box, is_around):
            if not _is_same_size(box.motion, camera.motion):
                return Placement.of(unplaced, Finding.OTHER_BOX)
            placement = Placement(camera=camera.motion, box=box.motion, finding=Finding.BOX_MOVED)
            return placement if self._is_trusted(box) else Placement.of(unplaced, Finding.LOST)

        # A plain box on a plain floor looks alike whether it is smaller or the camera is higher.
        has_marks = self._is_beyond_chance(box, abs(self._beyond_walls) > RIM_PX)
        if self._is_trusted(box) and (has_marks or _is_same_size(box.motion, self._still[0])):
            return Placement.of(box.motion, Finding.MOVED)
        return Placement.of(self._still[0], Finding.LOST)

    def _best(self, fits: list[Fit]) -> Fit | None:
        """Choose the fit with most edges. One that is still, or turns little, wins unless outweighed."""
        ranked = sorted(fits, key=lambda fit: -self._votes(fit.is_borne_out))
        rivals = [fit for fit in ranked if not self._outweighs(ranked[0], fit)]
        return min(
            rivals,
            key=lambda fit: (fit.motion not in self._still, abs(fit.motion.turn_deg) > MAX_TURN_DEG),
            default=None,
        )

    def _fit(self, motion: Similarity, second: Scene | None = None) -> Fit:
        """Refine a motion. It becomes a still one if the edges cannot tell it from that."""
        second = second or self._second
        matches = self._first.aligned(second, motion)
        fitted = consensus(matches[matches.is_found]) or motion
        is_borne_out = agreeing(matches, fitted)
        inliers = matches[is_borne_out]
        alike = (one for one in self._still if (inliers.across(one, fitted(inliers.start)) < STILL_PX).all())
        motion = next(alike, fitted) if is_borne_out.any() else fitted
        return Fit(motion, second.shows(motion(matches.start)), is_borne_out)

    def _has_walls(self, fit: Fit) -> bool:
        """Some must lie just where the fit says, and most of them near it."""
        is_near = self._first.aligned(self._second, fit.motion, LOOSE_WALL_PX).is_found
        return (
            self._wall_share(fit) > MIN_FOUND
            and self._wall_share(fit._replace(is_borne_out=is_near)) >= MOST_WALLS
        )

    def _flipped_fits(self) -> list[Fit]:
        motion = self._still[0]
        mirrors = (Scene(cv2.flip(self._second.image, flip)) for flip in FLIPS)
        is_in_view = self._second.shows(motion(self._edges.start))
        return [Fit(motion, is_in_view, self._first.lies_at(one, motion)) for one in mirrors]

    def _mirrored(self, fits: list[Fit], flipped: list[Fit]) -> Placement | None:
        """Look for a mirror that explains clearly more than any motion."""
        upright = (fit for fit in fits if abs(fit.motion.turn_deg) < MAX_TURN_DEG)
        plain = max(upright, key=lambda fit: self._votes(fit.is_borne_out), default=fits[0])
        best = max(flipped, key=self._share, default=plain)
        if not (self._share(best) > MIN_FOUND and self._outweighs(best, plain)):
            return None
        is_same_size = _is_same_size(best.motion, self._still[0])  # else not even the scale is known
        return Placement.of(self._still[0], Finding.MIRRORED if is_same_size else Finding.LOST)

    def _outweighs(self, fit: Fit, other: Fit, among: np.ndarray | bool = True) -> bool:
        """Compare the edges that speak for only one of two fits."""
        is_own = fit.is_borne_out & ~other.is_borne_out & among
        against = self._votes(other.is_borne_out & ~fit.is_borne_out & among)
        return self._votes(is_own) > MIN_MOVING + 2 * against and is_spread(self._edges.start[is_own])

    def _is_beyond_chance(self, fit: Fit, among: Bool[np.ndarray, " N"]) -> bool:
        return self._votes(fit.is_borne_out & among) > MIN_MOVING + CHANCE * self._votes(
            fit.is_in_view & among
        )

    def _votes(self, chosen: Bool[np.ndarray, " N"]) -> float:
        return float(self._edges.weight[chosen].sum())

    def _share(self, fit: Fit) -> float:
        return self._votes(fit.is_borne_out) / max(self._votes(fit.is_in_view), MIN_MOVING)

    def _wall_share(self, fit: Fit) -> float:
        """Take the direction with the fewest, since the walls along which a box is pushed seem to stay."""
        is_heard = self._is_wall & fit.is_in_view
        if is_heard.sum() < self._is_wall.sum() * MIN_FOUND:
            return 0.0
        facing = (self._edges.normal[is_heard, None] / DIRECTIONS).real ** 2
        return float(((1 + fit.is_borne_out[is_heard] @ facing) / (1 + facing.sum(0))).min())

    def _is_trusted(self, fit: Fit) -> bool:
        return abs(fit.motion.turn_deg) < MAX_TURN_DEG and self._is_settled(fit, self._anchors)

    def _is_settled(self, fit: Fit, places: Complex[np.ndarray, " K"]) -> bool:
        radius = abs(self._first.extent) / 4
        return uncertainty_px(self._edges[fit.is_borne_out], places, radius) < MAX_UNCERTAINTY_PX


def is_spread(places: Complex[np.ndarray, " N"]) -> bool:
    """Edges that lie close together are of an animal or an object, which may be anywhere the next time."""
    middle = complex(np.median(places.real), np.median(places.imag))
    return bool(np.median(abs(places - middle)) > MIN_BOX_PX)


def _walls(scene: Scene, layout: Layout) -> Bool[np.ndarray, " N"]:
    """In each direction, choose the line that is nearest to the setup's outline; none if they are too few."""
    edges, outline = scene.edges, layout.outline
    middle = outline.mean() if len(outline) else scene.extent / 2
    if not layout.is_arena:
        outline = np.concatenate(
            [outline, middle + MIN_BOX_PX * DIRECTIONS, middle - MIN_BOX_PX * DIRECTIONS]
        )
    beyond = _beyond(outline, edges.start)
    is_clear = edges.is_line & (edges.weight > MIN_WALL_WEIGHT)
    lines = np.flatnonzero(is_clear & (layout.is_arena | (abs(edges.start - middle) > MIN_BOX_PX)))
    lines = lines[abs(beyond[lines]).argsort(kind="stable")]
    sectors = np.floor(np.angle(edges.start[lines] - middle) / (2 * np.pi) * NUM_SECTORS)
    walls = lines[np.unique(sectors, return_index=True)[1]]
    return np.isin(np.arange(len(beyond)), walls) & (len(walls) >= MIN_WALLS)


def _beyond(outline: Complex[np.ndarray, " K"], places: Complex[np.ndarray, " N"]) -> Float[np.ndarray, " N"]:
    """Measure how far places lie outside the convex hull of some others. It is negative within."""
    if not len(outline):
        return np.zeros(len(places))
    hull = cv2.convexHull(as_xy(outline))
    return np.array([-cv2.pointPolygonTest(hull, xy, measureDist=True) for xy in as_xy(places).tolist()])


def _is_same_size(one: Similarity, other: Similarity) -> bool:
    return abs(one.zoom / other.zoom - 1) < SAME_SIZE
