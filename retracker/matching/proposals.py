"""Homographies that may bring two views together: fitted to any matches, or proposed by SIFT."""

from collections.abc import Iterator
from math import prod, radians
from typing import NamedTuple

import cv2
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Complex, Float, Int
from torch import Tensor

from retracker.geometry.homography import affine, jacobian, transform, turned
from retracker.matching.pair import Homography, View, warp_image
from retracker.matching.ransac import MAX_ITERATIONS
from retracker.media.resizing import Size

# Fitting a homography.
INLIER_SHARE = 0.015  # inlier threshold relative to the image's side; generous, since scenes are not planar
MIN_INLIERS = 10
MAX_DISTORTION = 8.0  # largest factor by which a plausible homography stretches or shrinks

# Proposing homographies with SIFT.
SIFT_SIZE = 640  # larger images are shrunk to this mean side
SIFT_KEYPOINTS = 2000
SIFT_RATIO = 0.85  # Lowe's ratio test
TILT = 2.2  # factor of the simulated foreshortening
TILT_DEGREES = (0, 90, 45, 135)  # its directions
TILTS_TRIED = 3  # only the tilts with the most matches propose a homography

# Clusters of matches that turn and scale alike (Lowe 2004).
CLUSTER_RATIO = 0.95  # a laxer ratio test, since the clusters sort out false matches
CLUSTER_TOLERANCE = 0.35  # radians of rotation, or logarithm of scale, by which two matches may differ
CLUSTER_REACH = 0.2  # of the image's side: matches farther apart seldom lie on one surface
MIN_CLUSTER = 3  # matches
MAX_COHERENT = 104  # matches that are kept: the network looks for them under every warp, in one group
STIFFNESS = 0.1  # share of a cluster's spread by which its affine map is held to a similarity


class SiftPair:
    """The SIFT matches of two views, which tolerate rotation and zoom.

    ``coherent`` holds the positions in both views of some matches that their neighbours agree with.
    """

    def __init__(self, first: View, second: View) -> None:
        self._first = first
        self._second = second
        self._a = _sift(first, 1.0, 0)
        self._b = _sift(second, 1.0, 0)
        index_a, index_b = _nearest(self._a, self._b, CLUSTER_RATIO)
        ends = torch.stack([self._a.xy[index_a], self._b.xy[index_b]])
        change = self._b.axes[index_b] / self._a.axes[index_a]

        # A keypoint with two orientations must not vote twice.
        is_repeated = (ends[0] == ends[0][:, None]).all(-1).tril(-1).any(-1)
        ends = ends[:, ~is_repeated]
        agree = agreement(ends, change[~is_repeated], CLUSTER_REACH * sum(first.size) / 2)
        votes, order = agree.sum(-1).sort(descending=True, stable=True)
        kept = order[votes >= MIN_CLUSTER]
        # Thin them evenly: those with the most votes all lie on the largest surface.
        kept = kept[torch.linspace(0, len(kept) - 1, min(len(kept), MAX_COHERENT)).round().long()]
        self.coherent = ends[:, kept]
        self._agree = agree[kept][:, kept]

    def homographies(self) -> Iterator[Homography | None]:
        """Proposals, each computed only if it is asked for.

        The first fits the views as they are. The others foreshorten one (as in ASIFT, Morel & Yu 2009).
        """
        first, second = self._first, self._second
        points_a, points_b = _match_keypoints(self._a, self._b)
        yield fit_homography(points_a, points_b, first.size, second.size)

        tilted = [_match_keypoints(_sift(first, TILT, angle), self._b) for angle in TILT_DEGREES]
        tilted += [_match_keypoints(self._a, _sift(second, TILT, angle)) for angle in TILT_DEGREES]
        for points_a, points_b in sorted(tilted, key=Tensor.numel, reverse=True)[:TILTS_TRIED]:
            yield fit_homography(points_a, points_b, first.size, second.size)

    def largest_cluster(self, among: Bool[Tensor, " S"]) -> Bool[Tensor, " S"]:
        """The largest group of these coherent matches that all agree with one of them."""
        if not among.any():
            return among
        agree = self._agree & among & among[:, None]
        return agree[agree.sum(-1).argmax()]

    def local_map(self, members: Bool[Tensor, " S"]) -> Homography | None:
        """The affine map of a cluster; None if it mirrors or collapses."""
        matrix = fit_affine(self.coherent[:, members])
        return matrix if is_plausible(matrix[:2, :2], self._first.size, self._second.size) else None


def agreement(
    ends: Float[Tensor, "2 M 2"], change: Complex[Tensor, " M"], reach: float
) -> Bool[Tensor, "M M"]:
    """Two matches within ``reach`` agree if the line between them turns and grows as both keypoints do.

    ``change`` is that rotation and scale of each match, as a complex factor.
    """
    a, b = torch.complex(*ends.unbind(-1))
    line_a = a - a[:, None]
    line_b = b - b[:, None]
    fits = (line_b - change * line_a).abs() <= CLUSTER_TOLERANCE * line_b.abs()
    return fits & fits.T & (line_a.abs() < reach)


def fit_affine(ends: Float[Tensor, "2 M 2"]) -> Homography:
    """Least squares, drawn towards the best similarity, which decides where the matches lie on a line."""
    centres = ends.double().mean(1)
    centred = ends - centres[:, None]
    a, b = torch.complex(*centred.unbind(-1))
    spread = a.abs().square().sum()
    factor = (a.conj() * b).sum() / spread
    similarity = turned(factor.angle(), factor.abs().expand(2))

    source, target = centred
    ridge = STIFFNESS * spread
    normal = source.T @ source + ridge * torch.eye(2)
    covariance = target.T @ source + ridge * similarity
    return affine(covariance @ normal.inverse(), *centres)


def fit_homography(
    a: Float[Tensor, "M 2"], b: Float[Tensor, "M 2"], size_a: Size, size_b: Size
) -> Homography | None:
    """The homography that most matches roughly agree on; None if few do, or it mirrors or collapses them."""
    if len(a) < MIN_INLIERS:
        return None
    side_b = prod(size_b) ** 0.5
    matrix, inliers = cv2.findHomography(
        a.numpy(), b.numpy(), cv2.USAC_MAGSAC, INLIER_SHARE * side_b, maxIters=MAX_ITERATIONS
    )
    if matrix is None or inliers.sum() < MIN_INLIERS:
        return None

    # Choose the sign that puts the inliers in front of the camera.
    centre = a[torch.from_numpy(inliers.ravel() > 0)].double().mean(0, keepdim=True)
    homography = torch.from_numpy(matrix)
    homography = homography / (centre[0] @ homography[2, :2] + homography[2, 2])
    return homography if is_plausible(jacobian(homography, centre)[0], size_a, size_b) else None


def is_plausible(linear: Float[Tensor, "2 2"], size_a: Size, size_b: Size) -> bool:
    """Whether a linear map between two images neither mirrors nor collapses."""
    linear = linear * (prod(size_a) / prod(size_b)) ** 0.5
    if not linear.det() > 0:
        return False
    return bool(torch.linalg.svdvals(linear).log().abs().max().exp() <= MAX_DISTORTION)


class _Keypoints(NamedTuple):
    xy: Float[Tensor, "K 2"]  # in pixels of the view
    axes: Complex[Tensor, " K"]  # size and orientation, as a step x + iy in those pixels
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
        return _Keypoints(torch.zeros(0, 2), torch.zeros(0, dtype=torch.complex64), torch.zeros(0, 128))
    xy, _ = transform(to_view, torch.tensor([keypoint.pt for keypoint in keypoints]) + 0.5)
    size, angle = torch.tensor([(keypoint.size, radians(keypoint.angle)) for keypoint in keypoints]).T
    axes = torch.view_as_complex(
        torch.view_as_real(torch.polar(size.float(), angle.float())) @ linear.float().T
    )
    return _Keypoints(xy.float(), axes, F.normalize(torch.from_numpy(descriptors), p=1).sqrt())


def _match_keypoints(a: _Keypoints, b: _Keypoints) -> Float[Tensor, "2 M 2"]:
    """The positions in both views of the distinctive matches."""
    index_a, index_b = _nearest(a, b, SIFT_RATIO)
    return torch.stack([a.xy[index_a], b.xy[index_b]])


def _nearest(a: _Keypoints, b: _Keypoints, ratio: float) -> Int[Tensor, "2 M"]:
    """The indices in both views of the mutual nearest neighbours that pass the ratio test."""
    if min(len(a.xy), len(b.xy)) < MIN_INLIERS:
        return torch.zeros(2, 0, dtype=torch.long)
    distances = torch.cdist(a.descriptors, b.descriptors)
    two_smallest, neighbours = distances.topk(2, largest=False)
    smallest, runner_up = two_smallest.unbind(-1)
    nearest = neighbours[:, 0]
    distinctive = smallest < ratio * runner_up
    mutual = smallest == distances.amin(0)[nearest]
    accepted = (distinctive & mutual).nonzero()[:, 0]
    return torch.stack([accepted, nearest[accepted]])
