"""Matching two images: finding given points, a grid or the corners of one image in the other."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from os import PathLike

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor, nn

from retracker.defaults import usual_defaults
from retracker.geometry.coords import rescale, sample_image
from retracker.matching.overlap import MIN_SURE_MATCHES, PROBE_CORNERS, PROBE_GRID, count_sure_matches
from retracker.matching.pair import KEPT_IMAGES, ImageEncoder, ImageSource, View, read_source
from retracker.matching.ransac import Geometry, NoGeometryError
from retracker.matching.rectify import RectifiedPair
from retracker.media.image import write_image
from retracker.media.resizing import Size, format_size
from retracker.tracking.checks import check_probability
from retracker.tracking.queries import check_inside, grid_points, tile_centres
from retracker.types import TensorStruct
from retracker.visualize.inline import Inline, to_file_or_inline
from retracker.visualize.matches import draw_matches, draw_verified, draw_warp, readable, readable_height

DEFAULT_GRID = 32  # points per side
DEFAULT_WARP_GRID = 64  # tiles per side
ROUND_TRIP_PX = 2.0  # tolerance of the mutual check, at the network's working size
MIN_CERTAINTY = 1e-4  # least weight of a tile when a warp is interpolated, so that positions stay finite

# Corner detection.
CORNER_QUALITY = 1e-4  # relative to the strongest corner's response; weaker corners are noise
CORNER_DISTANCE = 0.009  # least distance between corners, relative to the square root of the image's area

# Balanced sampling.
OVERSAMPLING = 4  # how many candidates are drawn for each match that is returned
BANDWIDTH = 0.05  # of the density kernel, relative to the images' sides
ISOLATED = 0.5  # a match with fewer neighbours than this is most likely wrong
MIN_WEIGHT = 1e-7  # sampling weight of matches that are taken only if there are too few others


@dataclass(frozen=True, kw_only=True)
class Matches(TensorStruct):
    """M corresponding points of two images, on the CPU. Index it with a mask or indices to select some.

    Attributes:
        points_a: Positions (x, y) in pixels of image a, (M, 2).
        points_b: The corresponding positions in pixels of image b, (M, 2).
        confidence: Confidence of each match from 0 to 1, (M,).
        index: Which of the query points each match belongs to, (M,).
    """

    points_a: Float[Tensor, "M 2"]
    points_b: Float[Tensor, "M 2"]
    confidence: Float[Tensor, " M"]
    index: Int[Tensor, " M"]

    def __len__(self) -> int:
        return len(self.index)

    def __getitem__(self, chosen: Bool[Tensor, " M"] | Int[Tensor, " K"]) -> Matches:
        return self.map(lambda x: x[chosen])

    def __repr__(self) -> str:
        count = self.index.numel()  # matches[0] has no length
        confidence = f", median confidence {self.confidence.median():.2f}" if count else ""
        return f"<Matches: {count} pair{'s' * (count != 1)} of points{confidence}>"

    @usual_defaults()
    def draw(
        self,
        image_a: ImageSource,
        image_b: ImageSource,
        path: str | PathLike | None = None,
        geometry: Geometry | None = None,
    ) -> Inline | None:
        """Draw both images side by side, with a line for each match, coloured by its confidence.

        Args:
            image_a: The first image that was matched.
            image_b: The second.
            path: An image file. Without it, an image is returned that shows in a notebook.
            geometry: What ``verify`` returned for these matches. Inliers are then green, and the others red.
        """
        if geometry is not None and len(geometry.inliers) != len(self):
            raise ValueError(f"geometry: belongs to {len(geometry.inliers)} matches, not to {len(self)}")
        a, b = read_source(image_a), read_source(image_b)
        height = readable_height(a, b)
        a, points_a = readable(a, self.points_a, height)
        b, points_b = readable(b, self.points_b, height)
        if geometry is None:
            picture = draw_matches(a, b, points_a, points_b, self.confidence)
        else:
            picture = draw_verified(a, b, points_a, points_b, geometry.inliers, geometry=geometry.description)
        return to_file_or_inline(path, ".png", lambda out: write_image(out, picture))


@dataclass(frozen=True, kw_only=True)
class Warp(TensorStruct):
    """A correspondence field on the CPU: where the centre of each tile of image a lies in image b.

    Attributes:
        positions: Positions (x, y) in pixels of image b, (rows, columns, 2). They are always finite.
        certainty: From 0 to 1, (rows, columns). It is 0 if a tile is occluded, outside b or without texture.
        size_a: Height and width of image a.
        size_b: Height and width of image b.
    """

    positions: Float[Tensor, "rows columns 2"]
    certainty: Float[Tensor, "rows columns"]
    size_a: Size
    size_b: Size

    def __repr__(self) -> str:
        rows, columns = self.certainty.shape
        tiles = f"{columns} x {rows} tiles of an image of {format_size(self.size_a)}"
        return f"<Warp: {tiles}, {(self.certainty > 0).float().mean():.0%} matched>"

    @property
    def start(self) -> Float[Tensor, "rows columns 2"]:
        """The centres of the tiles, in pixels of image a."""
        return tile_centres(self.size_a, *self.certainty.shape)

    @property
    def flow(self) -> Float[Tensor, "rows columns 2"]:
        """The displacement in pixels from each tile's centre in image a to its position in image b."""
        return self.positions - self.start

    @usual_defaults()
    def resized(self, height: int, width: int) -> Warp:
        """Interpolate the warp bilinearly to ``height`` x ``width`` tiles; coordinates keep their scale.

        The flow is weighted by certainty, so that unmatched tiles do not distort their neighbours. Beyond the
        outermost centres, it is that of the nearest tile.
        """
        centres = tile_centres(self.size_a, height, width)
        rows, columns = self.certainty.shape
        xy = rescale(centres, self.size_a, (rows, columns)).reshape(1, -1, 2)
        weight = self.certainty.clamp(min=MIN_CERTAINTY)[..., None]
        maps = torch.cat([weight, weight * self.flow, self.certainty[..., None]], dim=-1)
        sampled = sample_image(maps.permute(2, 0, 1)[None], xy)[0].reshape(height, width, 4)
        flow = sampled[..., 1:3] / sampled[..., :1]
        return replace(self, positions=centres + flow, certainty=sampled[..., 3])

    @usual_defaults()
    def draw(
        self, image_a: ImageSource, image_b: ImageSource, path: str | PathLike | None = None
    ) -> Inline | None:
        """Draw image a, image b warped onto it, and the certainty, with the arguments of ``Matches.draw``."""
        a, b = read_source(image_a), read_source(image_b)
        height = readable_height(a, b)
        a, _ = readable(a, self.start[0], height)
        dense = self.resized(a.shape[-2], a.shape[-1])
        b, xy = readable(b, dense.positions.reshape(-1, 2), height)
        picture = draw_warp(a, b, xy.reshape(dense.positions.shape), dense.certainty)
        return to_file_or_inline(path, ".png", lambda out: write_image(out, picture))


@usual_defaults()
def match(  # noqa: PLR0913 -- what is matched (3), where (3), and how
    model: nn.Module,
    image_a: ImageSource,
    image_b: ImageSource,
    points: Tensor | np.ndarray | Sequence | None = None,
    grid: int = DEFAULT_GRID,
    image_size: int | None = None,
    mutual: bool = False,
    round_trip_px: float | int = ROUND_TRIP_PX,
    num: int | None = None,
    seed: int = 0,
    corners: int | None = None,
    subpixel: bool = True,
    match_threshold: float | int | None = None,
    rectify: bool = True,
) -> Matches:
    """Find points of image a in image b.

    Positions are (x, y) in pixels of the original images, where the centre of the upper-left pixel is
    (0.5, 0.5). A match is kept if it passes ``match_threshold``, lies inside image b, and has texture around
    both of its ends. To match many pairs, use ``PairMatcher``. Even unrelated images have a few matches,
    which ``PairMatcher.check_overlap`` tells from a real overlap.

    Args:
        model: A network from ``retracker.load``.
        image_a: A file, or a uint8 RGB array of shape (3, H, W) or (H, W, 3).
        image_b: The other image, which may have a different size.
        points: The points of image a to look for, (N, 2). By default, a grid or corners are used.
        grid: Number of grid points per side, if neither ``points`` nor ``corners`` is given.
        image_size: Overrides the model's working size: images are resized to about ``image_size ** 2``
            pixels for the network.
        mutual: Keep only matches that lead back to their start when matched from b to a. Unless ``points``
            are given, the grid or corners of image b are matched too; their ``index`` continues that of a.
        round_trip_px: Tolerance of the mutual check, in pixels at the working size of image a.
        num: Return at most this many matches, sampled to be confident and to cover the scene.
        seed: Seed of that sampling.
        corners: Look for up to this many corners instead of a grid. This is best for relative pose.
        subpixel: Refine the matches by least-squares patch alignment at full resolution.
        match_threshold: The probability that a match must exceed. None uses the model's and, without
            ``mutual``, its least confidence, too; 0 accepts all.
        rectify: If the views differ much in rotation, scale or perspective, also look for the points in
            image b warped onto image a.

    Returns:
        The points that were found, with their positions in both images.

    Raises:
        ValueError: If a point lies outside image a, an option is out of range, or an image is damaged.
        OSError: If a file is missing or cannot be read.
    """
    matcher = PairMatcher(model, image_size, kept_images=0, match_threshold=match_threshold, rectify=rectify)
    return matcher.match(image_a, image_b, points, grid, corners, mutual, round_trip_px, num, seed, subpixel)


@usual_defaults()
def warp(
    model: nn.Module,
    image_a: ImageSource,
    image_b: ImageSource,
    grid: int = DEFAULT_WARP_GRID,
    image_size: int | None = None,
    match_threshold: float | int | None = None,
    rectify: bool = True,
) -> Warp:
    """Estimate a correspondence field from image a to image b.

    Image a is divided into ``grid`` x ``grid`` equal tiles, and the centre of each is looked for in image b.
    Tiles below the threshold get certainty 0. Call ``resized(height, width)`` on the result to get a
    position for every pixel. The other arguments and the errors are those of ``match``.
    """
    matcher = PairMatcher(model, image_size, kept_images=0, match_threshold=match_threshold, rectify=rectify)
    return matcher.warp(image_a, image_b, grid)


class PairMatcher:
    """Matches many pairs of images, reusing the features of files that appear in several pairs.

    The features of the ``kept_images`` most recently used images are cached. The other arguments are those
    of ``retracker.match``.
    """

    def __init__(
        self,
        model: nn.Module,
        image_size: int | None = None,
        kept_images: int = KEPT_IMAGES,
        match_threshold: float | int | None = None,
        rectify: bool = True,
    ) -> None:
        check_probability("match_threshold", match_threshold)
        self.match_threshold = match_threshold
        self.rectify = rectify
        self.encoder = ImageEncoder(model, image_size, kept_images)
        self._recent: deque[tuple[View, View, bool, RectifiedPair]] = deque(maxlen=2)  # a pair, both ways

    @usual_defaults()
    def match(  # noqa: PLR0913 -- what is matched (2), where (2), how the matches are filtered (4)
        self,
        image_a: ImageSource,
        image_b: ImageSource,
        points: Tensor | np.ndarray | Sequence | None = None,
        grid: int = DEFAULT_GRID,
        corners: int | None = None,
        mutual: bool = False,
        round_trip_px: float | int = ROUND_TRIP_PX,
        num: int | None = None,
        seed: int = 0,
        subpixel: bool = True,
    ) -> Matches:
        """Find points of image a in image b. See ``retracker.match`` for the arguments."""
        view_a = self.encoder.open(image_a)
        view_b = self.encoder.open(image_b)
        if not round_trip_px >= 0:
            raise ValueError(f"round_trip_px: expected a number of px from 0 on, got {round_trip_px:g}")
        if num is not None and num < 1:
            raise ValueError(f"num: expected a positive number of matches, got {num}")
        if points is None:
            queries = places_of(view_a.image, grid, corners)
        else:
            queries = _parse_points(points, view_a.size)

        a_to_b = self.views(view_a, view_b)
        b_to_a = self.views(view_b, view_a) if mutual else None
        if b_to_a is not None:
            b_to_a.learn_from(a_to_b)
            a_to_b.learn_from(b_to_a)
        matches = self._match_points(queries, a_to_b, b_to_a, round_trip_px, subpixel)

        # Also start from image b: if it shows a small part of image a, few of a's points fall into it.
        if b_to_a is not None and points is None:
            queries_b = places_of(view_b.image, grid, corners)
            reverse = self._match_points(queries_b, b_to_a, a_to_b, round_trip_px, subpixel)
            index = reverse.index + len(queries)
            swapped = replace(reverse, points_a=reverse.points_b, points_b=reverse.points_a, index=index)
            matches = matches.map(lambda *sides: torch.cat(sides), swapped)

        if num is None:
            return matches
        extents = torch.tensor(view_a.size[::-1] + view_b.size[::-1])
        ends = torch.cat([matches.points_a, matches.points_b], dim=-1) / extents
        return matches[balanced_sample(ends, matches.confidence, num, seed)]

    @usual_defaults()
    def warp(self, image_a: ImageSource, image_b: ImageSource, grid: int = DEFAULT_WARP_GRID) -> Warp:
        """Estimate a correspondence field from image a to image b. See ``retracker.warp``."""
        view_a = self.encoder.open(image_a)
        view_b = self.encoder.open(image_b)
        matches, _ = self.views(view_a, view_b).find(grid_points(*view_a.size, grid))
        return Warp(
            positions=matches.xy.view(grid, grid, 2),
            certainty=(matches.confidence * matches.matched).view(grid, -1),
            size_a=view_a.size,
            size_b=view_b.size,
        )

    @usual_defaults()
    def check_overlap(self, image_a: ImageSource, image_b: ImageSource) -> None:
        """Raise an error unless two images show something in common. Call it before ``retracker.verify``.

        They overlap if several of their corners and grid points are found in the other image with high
        confidence, and lead back to their start. The verdict depends neither on ``match_threshold`` nor on
        the arguments of ``match``.

        Raises:
            NoGeometryError: If the images are unrelated, or differ too much to be matched.
        """
        view_a = self.encoder.open(image_a)
        view_b = self.encoder.open(image_b)
        a_to_b = self._rectified(view_a, view_b).with_threshold(None)
        b_to_a = self._rectified(view_b, view_a).with_threshold(None)
        b_to_a.learn_from(a_to_b)
        a_to_b.learn_from(b_to_a)

        num_sure = 0
        for view, forward, backward in ((view_a, a_to_b, b_to_a), (view_b, b_to_a, a_to_b)):
            for probes in (corner_points(view.image, PROBE_CORNERS), grid_points(*view.size, PROBE_GRID)):
                num_sure += count_sure_matches(probes, forward, backward, ROUND_TRIP_PX)
                if num_sure >= MIN_SURE_MATCHES:
                    return
        raise NoGeometryError(
            f"the images do not seem to overlap, since {num_sure} of their points can be matched "
            f"with high confidence and at least {MIN_SURE_MATCHES} are needed"
        )

    def views(self, first: View, second: View) -> RectifiedPair:
        """Prepare two opened images, so that points of the first can be looked for in the second."""
        return self._rectified(first, second).with_threshold(self.match_threshold)

    def _rectified(self, first: View, second: View) -> RectifiedPair:
        """Search for the warps of two views. That is slow, so matching and checking a pair share it."""
        for recent_first, recent_second, rectify, pair in self._recent:
            if recent_first is first and recent_second is second and rectify == self.rectify:
                return pair
        pair = RectifiedPair(self.encoder, first, second, None, rectify=self.rectify)
        self._recent.append((first, second, self.rectify, pair))
        return pair

    def _match_points(
        self,
        xy: Float[Tensor, "N 2"],
        forward: RectifiedPair,
        backward: RectifiedPair | None,
        round_trip_px: float | int,
        subpixel: bool,
    ) -> Matches:
        """The points that are found in the other view and, given ``backward``, lead back to their start."""
        candidates, rectified = forward.find(xy)
        index = candidates.matched.nonzero()[:, 0]
        if backward is not None:
            index = index[backward.leads_to(candidates.xy[index], xy[index], round_trip_px)]
        elif self.match_threshold is None:
            index = index[candidates.confidence[index] >= self.encoder.model.match_confidence]
        start = xy[index]
        end = candidates.xy[index]
        if subpixel:
            end = forward.refine(start, end, rectified[index])
        return Matches(points_a=start, points_b=end, confidence=candidates.confidence[index], index=index)


def places_of(image: UInt8[Tensor, "3 H W"], grid: int, corners: int | None) -> Float[Tensor, "N 2"]:
    """The points to match if none are given: a grid, or the image's corners."""
    height, width = image.shape[-2:]
    return grid_points(height, width, grid) if corners is None else corner_points(image, corners)


def corner_points(image: UInt8[Tensor, "3 H W"], count: int) -> Float[Tensor, "N 2"]:
    """Detect up to ``count`` corners (Shi & Tomasi, CVPR 1994), the strongest first."""
    if count < 1:
        raise ValueError(f"corners: expected a positive number, got {count}")
    pixels = np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy())
    grey = cv2.cvtColor(pixels, cv2.COLOR_RGB2GRAY)
    min_distance = max(1.0, CORNER_DISTANCE * grey.size**0.5)
    corners = cv2.goodFeaturesToTrack(grey, count, CORNER_QUALITY, min_distance)
    if corners is None:
        return torch.zeros(0, 2)
    return torch.from_numpy(corners[:, 0].astype(np.float32)) + 0.5  # OpenCV's (0, 0) is a pixel's centre


def balanced_sample(
    ends: Float[Tensor, "M 4"], certainty: Float[Tensor, " M"], num: int, seed: int
) -> Int[Tensor, " K"]:
    """Choose ``num`` matches that are confident and cover the scene, and return their sorted indices.

    ``ends`` holds the positions in both images, as fractions of their sides. Candidates are first drawn by
    certainty, then thinned out in inverse proportion to their density, so that one well-textured wall does
    not get all the matches (RoMa, Edstedt et al., CVPR 2024).
    """
    if len(ends) <= num:
        return torch.arange(len(ends))
    generator = torch.Generator().manual_seed(seed)
    weight = certainty.double().clamp(min=MIN_WEIGHT)
    candidates = torch.multinomial(weight, min(OVERSAMPLING * num, len(ends)), generator=generator)

    ends = ends.double()
    kernels = (torch.exp(-((torch.cdist(rows, ends) / BANDWIDTH) ** 2) / 2) for rows in ends.split(1024))
    density = torch.cat([kernel.sum(dim=-1) for kernel in kernels])[candidates]  # includes the match itself
    weight = torch.where(density < 1 + ISOLATED, MIN_WEIGHT, 1 / density)
    return candidates[torch.multinomial(weight, num, generator=generator)].sort().values


def _parse_points(points: Tensor | np.ndarray | Sequence, size: Size) -> Float[Tensor, "N 2"]:
    """Convert a user's points to a tensor; raises ValueError unless all lie in an image of ``size``."""
    if isinstance(points, np.ndarray):
        points = points.copy(order="C")  # the array may be read-only, or have negative strides
    xy = torch.as_tensor(points).detach().cpu().float()
    if xy.ndim != 2 or xy.shape[1] != 2:
        raise ValueError(f"expected points of shape (N, 2), got {tuple(xy.shape)}")
    check_inside(xy, size)
    return xy
