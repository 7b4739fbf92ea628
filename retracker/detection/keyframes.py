"""Keyframes beside a detector: they say which animal is which, and where a part is."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Complex, Float, Int
from scipy.optimize import linear_sum_assignment

from retracker.detection.body import Size
from retracker.detection.decoding import Candidates
from retracker.detection.settings import KeyframeSettings
from retracker.detection.spreading import Given, Spread
from retracker.media.agreement import CLICK_PX, same_place_px
from retracker.media.settled import APPROVED
from retracker.results.animals import touches
from retracker.results.review import UNSURE

STAYS = 1e-3  # of two equal assignments, that which renames no animal wins
UNMOVED = 0.25  # of the distance within which two tracks agree: a correction may be finer than that

Positions = tuple[Complex[np.ndarray, "T A P"], Float[np.ndarray, "T A P"]]  # with their confidence


class Offers(NamedTuple):
    """The positions that keyframes suggest."""

    points: Complex[np.ndarray, "T A P"]
    weight: Float[np.ndarray, "T A P"]  # 1 at a keyframe; 0: there is no offer
    confidence: Float[np.ndarray, "T A P"]  # the tracker's
    keyframe: Int[np.ndarray, "T A P"]  # the row from which it was tracked

    @property
    def wins(self) -> Bool[np.ndarray, "T A P"]:
        return self.weight > 0.5

    def only(self, stays: Bool[np.ndarray, "T A P"]) -> Offers:
        return self._replace(weight=self.weight * stays, confidence=self.confidence * stays)


def identified(candidates: Candidates, given: Given, settings: KeyframeSettings) -> Candidates:
    """Put the animals in the order of the keyframes."""
    num_frames, num_animals = candidates.centre.shape
    if num_animals == 1 or not given:
        return candidates
    return candidates[np.arange(num_frames)[:, None], _orders(candidates, given, settings)]


def exchanges(candidates: Candidates, given: Given, settings: KeyframeSettings) -> dict[int, list[int]]:
    """List the animals that keyframes exchange after the start, by the row from which that holds."""
    changes = np.diff(_orders(candidates, given, settings), axis=0)
    return {int(row) + 1: np.flatnonzero(changes[row]).tolist() for row in np.flatnonzero(changes.any(1))}


def _orders(candidates: Candidates, given: Given, settings: KeyframeSettings) -> Int[np.ndarray, "T A"]:
    """Find the followed animal of each name. It changes where animals last touched before a keyframe.

    If they did not, it changes where they were nearest; the first keyframe then names them from the start.
    """
    num_frames, num_animals = candidates.centre.shape
    order = np.tile(np.arange(num_animals), (num_frames, 1))
    for previous, t in pairwise([-1, *sorted(given)]):
        before = order[t]
        after = order_at(candidates, t, given, before, settings)
        if len(changed := before[before != after]):
            between = candidates[previous + 1 : t + 1, changed]
            nearest = abs(between.centre[:, :, None] - between.centre[:, None]).sum((1, 2)).argmin()
            seen = np.where(between.probability[..., 0] > settings.likely, between.points[..., 0], np.nan)
            reach = settings.touching * float(abs(between.axis).mean())
            rows = [touch.nearest for touch in touches(seen, reach, settings.touching, settings.pause)]
            order[previous + 1 + max(rows, default=0 if previous < 0 else int(nearest)) :] = after
    return order


def order_at(
    candidates: Candidates, t: int, given: Given, before: Int[np.ndarray, " A"], settings: KeyframeSettings
) -> Int[np.ndarray, " A"]:
    """For each named animal, the followed one that is nearest to its keyframes in a frame."""
    found = candidates.points[t, ..., 0]
    labels = given[t].reshape(found.shape)
    is_seen = candidates.probability[t].any((1, 2))[:, None]
    unchanged = np.arange(len(before)), before
    pixels = abs(labels[:, None] - found)
    # A keyframe on any part of its own animal may only say that two of its parts were confused.
    likely = np.where(candidates.probability[t, ..., 0] > settings.likely, found, np.inf)
    pixels[unchanged] = np.minimum(pixels[unchanged], abs(labels[..., None] - likely[before, None]).min(-1))
    lengths = pixels / abs(candidates.axis[t])[:, None]
    distances = np.nansum(np.maximum(lengths.clip(max=settings.far), settings.far * ~is_seen), axis=-1)
    distances[unchanged] -= STAYS
    return linear_sum_assignment(distances)[1]


def offers(given: Given, spreads: Sequence[Spread], shape: tuple[int, ...], reach: int) -> Offers:
    """Keyframes and their tracks nearby, for (T, A, P) positions: the nearer, the likelier."""
    points, weight = np.zeros(shape, np.complex64), np.zeros(shape, np.float32)
    confidence = np.zeros_like(weight)
    keyframe = np.zeros(shape, np.int32)
    for t, labels in given.items():
        own = labels.reshape(shape[1:])
        is_given = np.isfinite(own)
        for tracks in (each for each in spreads if t in each.frames):
            nearness = 1 - abs(np.array(tracks.frames) - t) / (reach + 1)
            trust = (tracks.confidence * nearness[:, None]).reshape(-1, *shape[1:]) * is_given
            rows = np.s_[tracks.frames.start : tracks.frames.stop]
            is_better = trust > weight[rows]
            for best, new in ((points, tracks.points), (confidence, tracks.confidence), (weight, trust)):
                best[rows][is_better] = new.reshape(trust.shape)[is_better]
            keyframe[rows][is_better] = t
        points[t][is_given] = own[is_given]
        weight[t][is_given] = confidence[t][is_given] = 1
        keyframe[t][is_given] = t
    return Offers(points, weight, confidence, keyframe)


def credible(offered: Offers, found: Positions, size: Size) -> Offers:
    """Withdraw the offers that contradict a surer detector, unless it repeats its error of their keyframe.

    It repeats that error where the way to the offer differs from the correction by less than its length.
    """
    points, confidence = found
    shifts = offered.points - points
    corrections = np.take_along_axis(shifts, offered.keyframe, axis=0)
    is_unlike = abs(shifts - corrections) >= abs(corrections)
    stays = ~is_unlike | (offered.weight >= confidence) | _agree(points, offered.points, size)
    return offered.only(stays)


def of_corrections(offered: Offers, found: Positions, size: Size, visible: float) -> Offers:
    """Withdraw the contradicting offers of keyframes at which the detector already shows the point.

    Such a keyframe corrects nothing. Like the answer "right" in a review, it can only confirm.
    """
    points, confidence = found
    agrees = _agree(points, offered.points, size)
    was_right = np.take_along_axis(agrees & (confidence >= visible), offered.keyframe, axis=0)
    return offered.only(agrees | ~was_right)


def with_offers(candidates: Candidates, offered: Offers) -> Candidates:
    """The offers in place of the least likely candidates. Those that win leave no room for others."""
    is_offered = offered.weight > 0
    weight = np.where(offered.wins, 1, offered.weight)
    points, carried = candidates.points.copy(), candidates.carried.copy()
    probability = candidates.probability * (1 - weight[..., None])
    points[is_offered, -1] = offered.points[is_offered]
    probability[is_offered, -1] = weight[is_offered]
    carried[1:][is_offered[:-1], -1] = np.where(is_offered, offered.points, np.nan)[1:][is_offered[:-1]]
    # The way to an offer is no drift of the flow, which decoding would spread beyond the keyframe's reach.
    carried[1:][is_offered[1:] & ~candidates.looked[:-1, :, None], :-1] = np.nan
    return replace(candidates, points=points, probability=probability, carried=carried)


def where_moved(plain: Positions, guided: Positions, offered: Offers, size: Size) -> Positions:
    """Take what was decoded with offers only where it lies elsewhere; ``corrected`` adds those that win.

    An offer that agrees with a candidate takes probability from it, which is no reason for doubt.
    """
    has_moved = ~_agree(plain[0], guided[0], size) & ~offered.wins
    return np.where(has_moved, guided[0], plain[0]), np.where(has_moved, guided[1], plain[1])


def corrected(found: Positions, offered: Offers, size: Size) -> tuple[Positions, Bool[np.ndarray, "T A P"]]:
    """Move positions to the offers that outweigh them, and approve those that an offer confirms.

    Also marks the positions that were settled in either way, without the keyframes.
    """
    points, confidence = found
    is_keyframe = offered.weight == 1
    is_trusted = offered.wins | (offered.confidence >= UNSURE)
    agrees = _agree(points, offered.points, size)
    outweighs = offered.weight > (1 - offered.weight) * confidence
    moves = is_keyframe | (is_trusted & outweighs & ~agrees)
    is_confirmed = is_trusted & agrees & (confidence < APPROVED)
    settled = (moves | is_confirmed) & ~is_keyframe
    confidence = np.where(settled, APPROVED, confidence)
    return (np.where(moves, offered.points, points), np.where(is_keyframe, 1, confidence)), settled


def _agree(
    points: Complex[np.ndarray, "T A P"], others: Complex[np.ndarray, "T A P"], size: Size
) -> Bool[np.ndarray, "T A P"]:
    return abs(points - others) < max(CLICK_PX, UNMOVED * same_place_px(size))
