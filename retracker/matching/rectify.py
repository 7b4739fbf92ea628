"""Views that are far apart: the second is warped onto the first, so that the network can match them."""

from collections.abc import Iterator
from itertools import chain
from math import radians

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

INLIER_SHARE = 0.015  # of an image's side: generous, since scenes are not flat
MIN_INLIERS = 10
MIN_DISTORTION = 0.15  # by which a homography must differ from a shift: the network copes with less
MAX_DISTORTION = 8.0  # factor by which a plausible homography stretches or shrinks
WELL_MATCHED = 0.5  # mean confidence in the overlap, from which no further homography is tried
MIN_SCORE = 3.0  # confident probes: so many are found in unrelated images, too
REFITS, MIN_GAIN = 2, 1.03  # a homography is refitted to its own matches while their score grows so much
MARGIN = 0.3  # by which a match in the plain view must be more confident than that in the warped one
SIFT_SIZE, SIFT_KEYPOINTS, SIFT_RATIO = 640, 2000, 0.85
TILT, TILT_DEGREES = 2.2, (0, 90, 45, 135)  # foreshortening that is simulated for SIFT, and its directions
TILTS_TRIED = 3  # those with most matches


class RectifiedPair:
    """Two views that may be far apart.

    The network's features do not survive much rotation, zoom or foreshortening. So the second view is also
    warped onto the first, by the homography under which the network is most confident of a fixed grid of
    points. Scenes need not be flat: each point is looked for in both, and takes the more confident match.
    """

    def __init__(
        self, encoder: ImageEncoder, first: View, second: View, threshold: float | int | None, rectify: bool
    ) -> None:
        self._first, self._second, self._probes = first, second, grid_points(*first.size, FIT_PROBES)
        self.plain = EncodedPair(encoder, first, second)
        self.threshold = self.plain.own_threshold if threshold is None else threshold
        self.rectification = self._search(encoder) if rectify else None

    def find(self, xy: Float[Tensor, "N 2"]) -> tuple[PairMatches, Bool[Tensor, " N"]]:
        """Look for points of the first view (px); also returns which were found in the warped view."""
        plain = self.plain.find(xy, self.threshold)
        if self.rectification is None:
            return plain, torch.zeros_like(plain.matched)
        warped = self.rectification.find(xy, self.threshold)
        rectified = warped.confidence + MARGIN > plain.confidence
        return where(rectified, warped, plain), rectified

    def refine(
        self, xy: Float[Tensor, "N 2"], found: Float[Tensor, "N 2"], rectified: Bool[Tensor, " N"]
    ) -> Float[Tensor, "N 2"]:
        """Refine matches by least-squares matching, each in the view in which it was found."""
        refined = found.clone()
        refined[~rectified] = self.plain.refine(xy[~rectified], found[~rectified])
        if self.rectification is not None:
            refined[rectified] = self.rectification.refine(xy[rectified], found[rectified])
        return refined

    def _search(self, encoder: ImageEncoder) -> EncodedPair | None:
        """The pair under the homography that helps most; None if the views need none, or none helps."""
        score, own = self._probe(self.plain)
        if own is not None and self._well_matched(score, own) and self._distortion(own) < MIN_DISTORTION:
            return None
        best, best_score, done = None, max(score, MIN_SCORE), False
        for homography in chain([own], sift_homographies(self._first, self._second)):
            for _ in range(1 + REFITS):
                if homography is None:
                    break
                pair = EncodedPair(encoder, self._first, self._second, homography)
                score, refitted = self._probe(pair)
                if score <= MIN_GAIN * best_score:
                    break
                best, best_score, done = pair, score, self._well_matched(score, homography)
                homography = refitted
            if done:
                break
        return best

    def _probe(self, pair: EncodedPair) -> tuple[float, Homography | None]:
        """About how many probes are found with confidence, and the homography that fits their matches."""
        found = pair.find(self._probes, pair.own_threshold)
        a, b, confidence = (x[found.matched] for x in (self._probes, found.xy, found.confidence))
        return confidence.square().sum().item(), fit_homography(a, b, self._first.size, self._second.size)

    def _well_matched(self, score: float, homography: Homography) -> bool:
        """Whether a score is high for views that overlap as the homography says."""
        xy, ahead = transform(homography, self._probes)
        return score >= max(MIN_INLIERS, WELL_MATCHED * int((ahead & inside(xy, self._second.size)).sum()))

    def _distortion(self, homography: Homography) -> float:
        """How far a homography typically is from a shift, between the working sizes."""
        zoom_a, zoom_b = (zoom(view.size, view.net_size) for view in (self.plain.source, self.plain.target))
        steps = zoom_b[:, None] * jacobian(homography, self._probes) / zoom_a
        return (steps - torch.eye(2)).abs().amax((-2, -1)).median().item()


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
    middle = a[torch.from_numpy(inliers.ravel() > 0)].double().mean(0, keepdim=True)
    homography = torch.from_numpy(matrix)
    homography = homography / (middle[0] @ homography[2, :2] + homography[2, 2])  # this side of the horizon
    step = jacobian(homography, middle)[0] * side_a / side_b
    if not step.det() > 0 or torch.linalg.svdvals(step).log().abs().max().exp() > MAX_DISTORTION:
        return None
    return homography


def sift_homographies(first: View, second: View) -> Iterator[Homography | None]:
    """Guesses by SIFT, which survives rotation and zoom: of the views as they are, then with either one
    foreshortened (as in ASIFT, Morel & Yu 2009). Each is computed when it is asked for."""

    def matches(one: tuple[Tensor, Tensor], other: tuple[Tensor, Tensor]) -> Float[Tensor, "2 M 2"]:
        if min(len(one[0]), len(other[0])) < MIN_INLIERS:
            return torch.zeros(2, 0, 2)
        distances = torch.cdist(one[1], other[1])
        two, index = distances.topk(2, largest=False)
        kept = (two[:, 0] < SIFT_RATIO * two[:, 1]) & (two[:, 0] == distances.amin(0)[index[:, 0]])
        return torch.stack([one[0][kept], other[0][index[kept, 0]]])

    upright_a, upright_b = (_sift(view, 1.0, 0) for view in (first, second))
    a, b = matches(upright_a, upright_b)
    yield fit_homography(a, b, first.size, second.size)
    tilted = [matches(_sift(first, TILT, angle), upright_b) for angle in TILT_DEGREES]
    tilted += [matches(upright_a, _sift(second, TILT, angle)) for angle in TILT_DEGREES]
    for a, b in sorted(tilted, key=Tensor.numel, reverse=True)[:TILTS_TRIED]:
        yield fit_homography(a, b, first.size, second.size)


def _sift(view: View, tilt: float, degrees: int) -> tuple[Float[Tensor, "K 2"], Float[Tensor, "K 128"]]:
    """Keypoints (px of the view) and RootSIFT descriptors, found in the view squeezed along one direction."""
    extent = torch.tensor(view.size[::-1], dtype=torch.float64)
    scale = extent.new_tensor([tilt, 1.0]) * (extent.sum() / (2 * SIFT_SIZE)).clamp(min=1)
    linear = turned(extent.new_tensor(radians(degrees)), scale)
    box = (linear.inverse().abs() @ extent).ceil()
    to_view = affine(linear, box / 2, extent / 2)
    image = warp_image(view.image, to_view, (int(box[1]), int(box[0]))).permute(1, 2, 0).numpy()
    sift = cv2.SIFT.create(SIFT_KEYPOINTS, contrastThreshold=0.01)
    keypoints, found = sift.detectAndCompute(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), None)
    if not keypoints:
        return torch.zeros(0, 2), torch.zeros(0, 128)
    xy, _ = transform(to_view, torch.tensor([keypoint.pt for keypoint in keypoints]) + 0.5)
    return xy.float(), F.normalize(torch.from_numpy(found), p=1).sqrt()
