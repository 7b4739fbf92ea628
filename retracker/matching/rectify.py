"""Wide-baseline matching: the second view is warped onto the first, so that the network can match them."""

from copy import copy
from itertools import chain
from typing import NamedTuple

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.backends.slots import GROUP_SIZE
from retracker.geometry.coords import inside, rescale
from retracker.geometry.homography import jacobian, transform
from retracker.matching.pair import FIT_PROBES, EncodedPair, Homography, ImageEncoder, PairMatches, View
from retracker.matching.proposals import MIN_INLIERS, SiftPair, fit_homography
from retracker.media.resizing import zoom
from retracker.tracking.queries import grid_points
from retracker.types import where

# Choosing among homographies. The score of one is roughly the number of probes matched with confidence.
MIN_DISTORTION = 0.15  # the network needs no help with a homography that is closer than this to a translation
WELL_MATCHED = 0.5  # score per probe in the overlap at which the search stops
MIN_SCORE = 3.0  # even unrelated images reach this score
REFITS = 2  # how often a homography is refitted to the matches that it led to
MIN_GAIN = 1.03  # factor by which a homography must raise the best score
MARGIN = 0.3  # a match in the plain view must be this much more confident to beat the one in the warped view

# Matches of SIFT that the network finds, too.
CONFIRM_PX = 3.0  # by which the two may differ, at the working size
MIN_CONFIRMED = 3  # so many do not come about by chance
WELL_CONFIRMED = 6  # if warps confirm so many that the plain view misses, unconfirmed views are in doubt
BEYOND_DOUBT = 0.7  # the confidence that a match needs in a plain view that is in doubt
PARTS_TRIED = 6  # further warps, for the parts of a scene that the best one leaves unconfirmed


class Trial(NamedTuple):
    """How well the network matches with one warp of the second view."""

    pair: EncodedPair
    probe_scores: Float[Tensor, " P"]  # the squared confidence of each; 0 if it is not matched
    confirmed: Bool[Tensor, " S"]  # of SIFT's coherent matches
    fit: Homography | None  # to the matched probes

    @property
    def evidence(self) -> Float[Tensor, " K"]:
        return torch.cat([self.probe_scores, self.confirmed])

    @property
    def score(self) -> float:
        return self.evidence.sum().item()

    def adds_to(self, confirmed: Bool[Tensor, " S"]) -> bool:
        """Whether it confirms several matches beyond these."""
        return bool((self.confirmed & ~confirmed).sum() >= MIN_CONFIRMED)


class RectifiedPair:
    """Two views that may differ strongly in viewpoint.

    The network's features tolerate little rotation, zoom or foreshortening. The second view is therefore also
    warped onto the first, by the homography under which a fixed grid of probes is matched most confidently.
    On a repeated texture wrong homographies give confidence too, so SIFT's matches count as further probes.

    The scene need not be planar: its other parts get warps of their own. A point is looked for in the plain
    view, and with the warp that does best around it.
    """

    def __init__(
        self, encoder: ImageEncoder, first: View, second: View, threshold: float | int | None, rectify: bool
    ) -> None:
        self._encoder = encoder
        self._first = first
        self._second = second
        self._probes = grid_points(*first.size, FIT_PROBES)
        self._coherent = torch.zeros(2, 0, 2)  # SIFT's matches, if the views need help
        self.plain = EncodedPair(encoder, first, second)
        self.threshold = self.plain.own_threshold if threshold is None else threshold
        self._warps: list[Trial] = []  # the best first
        self._plain_needs = 0.0  # the confidence from which a match in the plain view counts
        self._best_score = MIN_SCORE
        self._is_good_enough = False
        if rectify:
            self._search()

    @property
    def rectification(self) -> EncodedPair | None:
        """The views under the best warp; None if no warp helps."""
        return self._warps[0].pair if self._warps else None

    def with_threshold(self, threshold: float | int | None) -> RectifiedPair:
        """A copy with the same warps and this threshold. What it learns later leaves the original alone."""
        pair = copy(self)
        pair.threshold = self.plain.own_threshold if threshold is None else threshold
        return pair

    def find(self, xy: Float[Tensor, "N 2"]) -> tuple[PairMatches, Bool[Tensor, " N"]]:
        """Look for points of the first view. Also returns which matches come from a warped view."""
        if not self._warps or not len(xy):
            return self.plain.find(xy, self.threshold), torch.zeros(len(xy), dtype=torch.bool)
        shares = self._share_out(xy)
        first, *others = (pair.find_some(xy, index, self.threshold) for pair, index in shares)
        order = torch.cat([index for _, index in shares]).argsort()
        warped = first.map(lambda *parts: torch.cat(parts)[order], *others)
        plain = self.plain.find(xy, self.threshold)
        rectified = (warped.confidence + MARGIN).clamp(min=self._plain_needs) > plain.confidence
        return where(rectified, warped, plain), rectified

    def leads_to(
        self, xy: Float[Tensor, "N 2"], expected: Float[Tensor, "N 2"], tolerance_px: float | int
    ) -> Bool[Tensor, " N"]:
        """Whether points are found where expected, within a tolerance at the second view's working size."""
        matches, _ = self.find(xy)
        error = rescale(matches.xy - expected, self._second.size, self._encoder.own_size(self._second))
        return matches.matched & (error.norm(dim=-1) < tolerance_px)

    def refine(
        self, xy: Float[Tensor, "N 2"], found: Float[Tensor, "N 2"], rectified: Bool[Tensor, " N"]
    ) -> Float[Tensor, "N 2"]:
        """Refine matches by patch alignment, each in the view in which it was found."""
        refined = found.clone()
        refined[~rectified] = self.plain.refine(xy[~rectified], found[~rectified])
        for pair, share in self._share_out(xy):
            index = share[rectified[share]]
            refined[index] = pair.refine(xy[index], found[index])
        return refined

    def learn_from(self, reverse: RectifiedPair) -> None:
        """Try the inverse of the homography of the same views in the other order.

        The search often succeeds in one direction alone, and a mutual check would then reject all matches.
        """
        homography = None if reverse.rectification is None else reverse.rectification.homography
        if homography is not None and not self._is_good_enough:
            self._try(homography.inverse())

    def _share_out(self, xy: Float[Tensor, "N 2"]) -> list[tuple[EncodedPair, Int[Tensor, " _"]]]:
        """The warps, each with the points around which it has more evidence than the others."""
        if len(self._warps) < 2:
            return [(warp.pair, torch.arange(len(xy))) for warp in self._warps]
        places = torch.cat([self._probes, self._coherent[0]])
        spacing = sum(self._first.size) / (2 * FIT_PROBES)
        evidence = torch.stack([warp.evidence for warp in self._warps])

        def best_warps(points: Float[Tensor, "n 2"]) -> Int[Tensor, " n"]:
            # Nearness falls steeply, so that a few places nearby outweigh many distant ones.
            nearness = (1 + ((points[:, None] - places) / spacing).square().sum(-1)) ** -3
            return (nearness[:, None] * evidence).sum(-1).argmax(-1)

        best = torch.cat([best_warps(points) for points in xy.split(GROUP_SIZE)])
        return [(self._warps[k].pair, (best == k).nonzero()[:, 0]) for k in best.unique().tolist()]

    def _search(self) -> None:
        """Find the warps that help most, unless the views need none."""
        plain = self._probe(self.plain)
        if plain.fit is not None and self._distortion(plain.fit) < MIN_DISTORTION:
            self._is_good_enough = self._well_matched(plain.score, plain.fit)
        if self._is_good_enough:
            return

        sift = SiftPair(self._first, self._second)
        self._coherent = sift.coherent
        plain = plain._replace(confirmed=self._confirm(self.plain))
        self._best_score = max(plain.score, MIN_SCORE)
        for homography in chain([plain.fit], sift.homographies()):
            self._try(homography)
            if self._is_good_enough:
                break
        self._add_parts(sift, plain)
        self._doubt_unconfirmed(plain)

    def _try(self, homography: Homography | None) -> None:
        """Keep a homography that beats the best so far, and refit it to its matches while that gains.

        Earlier warps stay only if they confirm matches that it does not.
        """
        for _ in range(1 + REFITS):
            if homography is None:
                return
            trial = self._probe(EncodedPair(self._encoder, self._first, self._second, homography))
            if trial.score <= MIN_GAIN * self._best_score:
                return
            self._warps = [trial, *(warp for warp in self._warps if warp.adds_to(trial.confirmed))]
            self._best_score = trial.score
            self._is_good_enough = self._well_matched(trial.probe_scores.sum().item(), homography)
            homography = trial.fit

    def _add_parts(self, sift: SiftPair, plain: Trial) -> None:
        """Warp the clusters of SIFT's matches that are still unconfirmed."""
        confirmed = torch.stack([trial.confirmed for trial in (plain, *self._warps)]).any(0)
        tried = torch.zeros_like(confirmed)
        for _ in range(PARTS_TRIED):
            members = sift.largest_cluster(~confirmed & ~tried)
            if members.sum() < MIN_CONFIRMED:
                break
            tried = tried | members
            homography = sift.local_map(members)
            if homography is None:
                continue
            trial = self._probe(EncodedPair(self._encoder, self._first, self._second, homography))
            if trial.adds_to(confirmed):
                self._warps.append(trial)
                confirmed = confirmed | trial.confirmed
        self._warps.sort(key=lambda warp: warp.score, reverse=True)

    def _doubt_unconfirmed(self, plain: Trial) -> None:
        """Unconfirmed views may have matched look-alikes: drop such warps, and doubt such a plain view."""
        if not self._warps:
            return
        confirmed = torch.stack([warp.confirmed for warp in self._warps]).any(0)
        borne_out = [warp for warp in self._warps if warp.confirmed.sum() >= MIN_CONFIRMED]
        if not borne_out or (confirmed & ~plain.confirmed).sum() < WELL_CONFIRMED:
            return
        if borne_out[0] is not self._warps[0]:  # so that ``learn_from`` need not beat a warp that is gone
            self._best_score = borne_out[0].score
            self._is_good_enough = False
        self._warps = borne_out
        if not plain.adds_to(confirmed):
            self._plain_needs = BEYOND_DOUBT

    def _probe(self, pair: EncodedPair) -> Trial:
        matches = pair.find(self._probes, pair.own_threshold)
        points_a = self._probes[matches.matched]
        points_b = matches.xy[matches.matched]
        fit = fit_homography(points_a, points_b, self._first.size, self._second.size)
        return Trial(pair, matches.confidence.square() * matches.matched, self._confirm(pair), fit)

    def _confirm(self, pair: EncodedPair) -> Bool[Tensor, " S"]:
        """Which of SIFT's coherent matches the network finds, too."""
        points_a, points_b = self._coherent
        if not len(points_a):
            return torch.zeros(0, dtype=torch.bool)
        matches = pair.find(points_a, pair.own_threshold)
        error = (matches.xy - points_b) * zoom(self._second.size, self._encoder.own_size(self._second))
        return matches.matched & (error.norm(dim=-1) < CONFIRM_PX)

    def _well_matched(self, score: float, homography: Homography) -> bool:
        """Whether a score is high, given how many probes the homography maps into the second view."""
        xy, in_front = transform(homography, self._probes)
        num_overlapping = int((in_front & inside(xy, self._second.size)).sum())
        return score >= max(MIN_INLIERS, WELL_MATCHED * num_overlapping)

    def _distortion(self, homography: Homography) -> float:
        """The median deviation of a homography from a translation, measured at the working sizes."""
        zoom_a, zoom_b = (zoom(view.size, view.net_size) for view in (self.plain.source, self.plain.target))
        jacobians = zoom_b[:, None] * jacobian(homography, self._probes) / zoom_a
        return (jacobians - torch.eye(2)).abs().amax((-2, -1)).median().item()
