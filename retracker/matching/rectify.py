"""Wide-baseline matching: the second view is warped onto the first, so that the network can match them."""

from collections.abc import Iterator
from itertools import chain
from math import radians
from typing import NamedTuple

import cv2
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.homography import affine, jacobian, transform, turned
from retracker.matching.pair import (
    FIT_PROBES,
    EncodedPair,
    Homography,
    ImageEncoder,
    PairMatches,
    View,
    warp_image,
)
from retracker.matching.ransac import MAX_ITERATIONS
from retracker.media.resizing import Size, zoom
from retracker.tracking.queries import grid_points, inside
from retracker.types import where

# Fitting a homography.
INLIER_SHARE = 0.015  # inlier threshold relative to the image's side; generous, since scenes are not planar
MIN_INLIERS = 10
MAX_DISTORTION = 8.0  # largest factor by which a plausible homography stretches or shrinks

# Choosing among homographies. The score of one is roughly the number of probes matched with confidence.
MIN_DISTORTION = 0.15  # the network needs no help with a homography that is closer than this to a translation
WELL_MATCHED = 0.5  # score per probe in the overlap at which the search stops
MIN_SCORE = 3.0  # even unrelated images reach this score
REFITS = 2  # how often a homography is refitted to the matches that it led to
MIN_GAIN = 1.03  # factor by which a homography must raise the best score
MARGIN = 0.3  # a match in the plain view must be this much more confident to beat the one in the warped view

# Proposing homographies with SIFT.
SIFT_SIZE = 640  # larger images are shrunk to this mean side
SIFT_KEYPOINTS = 2000
SIFT_RATIO = 0.85  # Lowe's ratio test
TILT = 2.2  # factor of the simulated foreshortening
TILT_DEGREES = (0, 90, 45, 135)  # its directions
TILTS_TRIED = 3  # only the tilts with the most matches propose a homography


class RectifiedPair:
    """Two views that may differ strongly in viewpoint.

    The network's features tolerate little rotation, zoom or foreshortening. The second view is therefore also
    warped onto the first, by the homography under which a fixed grid of probes is matched most confidently.
    The scene need not be planar: each point is looked for in both the plain and the warped view.
    """

    def __init__(
        self, encoder: ImageEncoder, first: View, second: View, threshold: float | int | None, rectify: bool
    ) -> None:
        self._encoder = encoder
        self._first = first
        self._second = second
        self._probes = grid_points(*first.size, FIT_PROBES)
        self.plain = EncodedPair(encoder, first, second)
        self.threshold = self.plain.own_threshold if threshold is None else threshold
        self.rectification: EncodedPair | None = None
        self._best_score = MIN_SCORE
        self._is_good_enough = False
        if rectify:
            self._search()

    def find(self, xy: Float[Tensor, "N 2"]) -> tuple[PairMatches, Bool[Tensor, " N"]]:
        """Look for points of the first view. Also returns which matches come from the warped view."""
        plain = self.plain.find(xy, self.threshold)
        if self.rectification is None:
            return plain, torch.zeros_like(plain.matched)
        warped = self.rectification.find(xy, self.threshold)
        rectified = warped.confidence + MARGIN > plain.confidence
        return where(rectified, warped, plain), rectified

    def refine(
        self, xy: Float[Tensor, "N 2"], found: Float[Tensor, "N 2"], rectified: Bool[Tensor, " N"]
    ) -> Float[Tensor, "N 2"]:
        """Refine matches by patch alignment, each in the view in which it was found."""
        refined = found.clone()
        refined[~rectified] = self.plain.refine(xy[~rectified], found[~rectified])
        if self.rectification is not None:
            refined[rectified] = self.rectification.refine(xy[rectified], found[rectified])
        return refined

    def learn_from(self, reverse: "RectifiedPair") -> None:
        """Try the inverse of the homography of the same views in the other order.

        The search often succeeds in one direction alone, and a mutual check would then reject all matches.
        """
        homography = None if reverse.rectification is None else reverse.rectification.homography
        if homography is not None and not self._is_good_enough:
            self._try(homography.inverse())

    def _search(self) -> None:
        """Find the homography that helps most, unless the views need none."""
        plain_score, plain_fit = self._probe(self.plain)
        self._best_score = max(plain_score, MIN_SCORE)
        if plain_fit is not None and self._distortion(plain_fit) < MIN_DISTORTION:
            self._is_good_enough = self._well_matched(plain_score, plain_fit)
        if self._is_good_enough:
            return
        for homography in chain([plain_fit], sift_homographies(self._first, self._second)):
            self._try(homography)
            if self._is_good_enough:
                break

    def _try(self, homography: Homography | None) -> None:
        """Keep a homography that beats the best so far, and refit it to its matches while that gains."""
        for _ in range(1 + REFITS):
            if homography is None:
                return
            pair = EncodedPair(self._encoder, self._first, self._second, homography)
            score, refitted = self._probe(pair)
            if score <= MIN_GAIN * self._best_score:
                return
            self.rectification = pair
            self._best_score = score
            self._is_good_enough = self._well_matched(score, homography)
            homography = refitted

    def _probe(self, pair: EncodedPair) -> tuple[float, Homography | None]:
        """Match the probes, and return their score and the homography that fits their matches."""
        matches = pair.find(self._probes, pair.own_threshold)
        score = matches.confidence[matches.matched].square().sum().item()
        points_a = self._probes[matches.matched]
        points_b = matches.xy[matches.matched]
        return score, fit_homography(points_a, points_b, self._first.size, self._second.size)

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


def fit_homography(
    a: Float[Tensor, "M 2"], b: Float[Tensor, "M 2"], size_a: Size, size_b: Size
) -> Homography | None:
    """The homography that most matches roughly agree on; None if few do, or it mirrors or collapses them."""
    if len(a) < MIN_INLIERS:
        return None
    side_a, side_b = ((height * width) ** 0.5 for height, width in (size_a, size_b))
    matrix, inliers = cv2.findHomography(
        a.numpy(), b.numpy(), cv2.USAC_MAGSAC, INLIER_SHARE * side_b, maxIters=MAX_ITERATIONS
    )
    if matrix is None or inliers.sum() < MIN_INLIERS:
        return None

    # Choose the sign that puts the inliers in front of the camera.
    centre = a[torch.from_numpy(inliers.ravel() > 0)].double().mean(0, keepdim=True)
    homography = torch.from_numpy(matrix)
    homography = homography / (centre[0] @ homography[2, :2] + homography[2, 2])

    linear = jacobian(homography, centre)[0] * side_a / side_b
    if not linear.det() > 0:
        return None
    stretch = torch.linalg.svdvals(linear).log().abs().max().exp()
    return None if stretch > MAX_DISTORTION else homography


def sift_homographies(first: View, second: View) -> Iterator[Homography | None]:
    """Propose homographies from SIFT matches, which tolerate rotation and zoom.

    The first proposal comes from the views as they are. The others foreshorten one of the views (as in ASIFT,
    Morel & Yu 2009), and are computed only if they are asked for.
    """
    upright_a = _sift(first, 1.0, 0)
    upright_b = _sift(second, 1.0, 0)
    points_a, points_b = _match_keypoints(upright_a, upright_b)
    yield fit_homography(points_a, points_b, first.size, second.size)

    tilted = [_match_keypoints(_sift(first, TILT, angle), upright_b) for angle in TILT_DEGREES]
    tilted += [_match_keypoints(upright_a, _sift(second, TILT, angle)) for angle in TILT_DEGREES]
    for points_a, points_b in sorted(tilted, key=Tensor.numel, reverse=True)[:TILTS_TRIED]:
        yield fit_homography(points_a, points_b, first.size, second.size)


class _Keypoints(NamedTuple):
    xy: Float[Tensor, "K 2"]  # in pixels of the view
    descriptors: Float[Tensor, "K 128"]  # RootSIFT


def _sift(view: View, tilt: float, degrees: int) -> _Keypoints:
    """Detect keypoints in a view that is squeezed by the factor ``tilt`` along the direction ``degrees``."""
    extent = torch.tensor(view.size[::-1], dtype=torch.float64)
    shrink = (extent.sum() / (2 * SIFT_SIZE)).clamp(min=1)
    linear = turned(extent.new_tensor(radians(degrees)), extent.new_tensor([tilt, 1.0]) * shrink)
    squeezed_extent = (linear.inverse().abs() @ extent).ceil()
    to_view = affine(linear, squeezed_extent / 2, extent / 2)
    width, height = squeezed_extent.long().tolist()
    squeezed = warp_image(view.image, to_view, (height, width)).permute(1, 2, 0).numpy()

    sift = cv2.SIFT.create(SIFT_KEYPOINTS, contrastThreshold=0.01)
    keypoints, descriptors = sift.detectAndCompute(cv2.cvtColor(squeezed, cv2.COLOR_RGB2GRAY), None)
    if not keypoints:
        return _Keypoints(torch.zeros(0, 2), torch.zeros(0, 128))
    xy, _ = transform(to_view, torch.tensor([keypoint.pt for keypoint in keypoints]) + 0.5)
    return _Keypoints(xy.float(), F.normalize(torch.from_numpy(descriptors), p=1).sqrt())


def _match_keypoints(a: _Keypoints, b: _Keypoints) -> Float[Tensor, "2 M 2"]:
    """The positions in both views of the mutual nearest neighbours that pass the ratio test."""
    if min(len(a.xy), len(b.xy)) < MIN_INLIERS:
        return torch.zeros(2, 0, 2)
    distances = torch.cdist(a.descriptors, b.descriptors)
    two_smallest, neighbours = distances.topk(2, largest=False)
    smallest, runner_up = two_smallest.unbind(-1)
    nearest = neighbours[:, 0]
    distinctive = smallest < SIFT_RATIO * runner_up
    mutual = smallest == distances.amin(0)[nearest]
    accepted = distinctive & mutual
    return torch.stack([a.xy[accepted], b.xy[nearest[accepted]]])
