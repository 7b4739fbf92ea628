"""Matching two images: a grid, corners or given points of one are found in the other."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor, nn

from retracker.geometry.coords import rescale, sample_image
from retracker.matching.pair import KEPT_IMAGES, ImageEncoder, ImageSource, View
from retracker.matching.rectify import RectifiedPair
from retracker.media.resizing import Size
from retracker.tracking.checks import check_probability
from retracker.tracking.queries import check_inside, grid_points, tile_centres
from retracker.types import TensorStruct

DEFAULT_GRID = 32  # points a side
DEFAULT_WARP_GRID = 64  # tiles a side
ROUND_TRIP_PX = 2.0  # at the network's working size
OVERSAMPLING = 4  # times as many matches are drawn by certainty as are then kept by density
BANDWIDTH = 0.05  # of the images' sides: matches closer than about that, at both ends, are neighbours
ISOLATED = 0.5  # neighbours: a match with fewer is most likely wrong
MIN_WEIGHT = 1e-7  # in a draw: such matches are taken only if there are too few others
CORNER_QUALITY = 1e-4  # of the strongest corner's response: weaker ones are noise
CORNER_DISTANCE = 0.009  # the minimum, as a fraction of the square root of the image's area
MIN_CERTAINTY = 1e-4  # of a tile in interpolation, so that unknown regions stay finite


@dataclass(frozen=True, kw_only=True)
class Matches(TensorStruct):
    """The points of image a that were found in image b, on the CPU."""

    points_a: Float[Tensor, "M 2"]  # raster px of image a
    points_b: Float[Tensor, "M 2"]  # raster px of image b
    confidence: Float[Tensor, " M"]  # in [0, 1]
    index: Int[Tensor, " M"]  # into the points that were looked for

    def __len__(self) -> int:
        return len(self.index)

    def __getitem__(self, chosen: Bool[Tensor, " M"] | Int[Tensor, " K"]) -> "Matches":
        return self.map(lambda x: x[chosen])


@dataclass(frozen=True, kw_only=True)
class Warp(TensorStruct):
    """Where the centres of rows x columns equal tiles of image a lie in image b, on the CPU."""

    positions: Float[Tensor, "rows columns 2"]  # raster px of image b; finite even where nothing is known
    certainty: Float[Tensor, "rows columns"]  # in [0, 1]; 0: hidden, outside b, or without texture
    size_a: Size
    size_b: Size

    @property
    def start(self) -> Float[Tensor, "rows columns 2"]:
        """The centres of the tiles, raster px of image a."""
        return tile_centres(self.size_a, *self.certainty.shape)

    @property
    def flow(self) -> Float[Tensor, "rows columns 2"]:
        """From each tile's centre in image a to its position in image b, px."""
        return self.positions - self.start

    def resized(self, height: int, width: int) -> "Warp":
        """The warp on a grid of height x width tiles, interpolated bilinearly; px stay those of a and b.

        Flows are weighted by certainty, so that unknown tiles do not bend their neighbours; beyond the
        outermost centres the flow is that of the nearest.
        """
        centres = tile_centres(self.size_a, height, width)
        rows, columns = self.certainty.shape
        xy = rescale(centres, self.size_a, (rows, columns)).reshape(1, -1, 2)
        weight = self.certainty.clamp(min=MIN_CERTAINTY)[..., None]
        maps = torch.cat([weight, weight * self.flow, self.certainty[..., None]], dim=-1)
        values = sample_image(maps.permute(2, 0, 1)[None], xy)[0].reshape(height, width, 4)
        return replace(self, positions=centres + values[..., 1:3] / values[..., :1], certainty=values[..., 3])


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
    """Find points of image a in image b: ``points`` (N, 2) in raster px, a ``grid`` of so many points a side,
    or up to so many ``corners``, which are best for a relative pose.

    Images are files or uint8 (3,H,W) or (H,W,3), of any two sizes; ``image_size`` replaces the model's
    working size. A match is kept if it is more probable than ``match_threshold`` (None: the model's; 0: all),
    lies inside image b, and has texture around both ends.

    With ``mutual`` it must also lead back to within ``round_trip_px`` (at the working size of image a) of its
    start, and the grid or corners of image b are matched, too; their ``index`` counts on from a's. Of more
    than ``num`` matches ``balanced_sample`` chooses by ``seed``. With ``subpixel`` matches are refined by
    least-squares matching at full resolution. With ``rectify`` points are also looked for in image b warped
    onto image a, if the views differ much in rotation, scale or perspective.

    Raises ValueError for a point outside image a, and what ``read_image`` raises.
    """
    matcher = PairMatcher(model, image_size, kept_images=0, match_threshold=match_threshold, rectify=rectify)
    return matcher.match(image_a, image_b, points, grid, corners, mutual, round_trip_px, num, seed, subpixel)


def warp(
    model: nn.Module,
    image_a: ImageSource,
    image_b: ImageSource,
    grid: int = DEFAULT_WARP_GRID,
    image_size: int | None = None,
    match_threshold: float | int | None = None,
    rectify: bool = True,
) -> Warp:
    """Where ``grid`` x ``grid`` tiles of image a lie in image b; ``.resized(h, w)`` makes it dense.

    Options and errors are those of ``match``; tiles that it would leave out get certainty 0.
    """
    matcher = PairMatcher(model, image_size, kept_images=0, match_threshold=match_threshold, rectify=rectify)
    return matcher.warp(image_a, image_b, grid)


class PairMatcher:
    """Matches pairs of images, and caches the encodings of the last files. Options: see ``match``."""

    def __init__(
        self,
        model: nn.Module,
        image_size: int | None = None,
        kept_images: int = KEPT_IMAGES,
        match_threshold: float | int | None = None,
        rectify: bool = True,
    ) -> None:
        check_probability("match_threshold", match_threshold)
        self.match_threshold, self.rectify = match_threshold, rectify
        self.encoder = ImageEncoder(model, image_size, kept_images)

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
        """As ``retracker.match`` does."""
        a, b = self.encoder.open(image_a), self.encoder.open(image_b)
        if not round_trip_px >= 0:
            raise ValueError(f"round_trip_px: expected a number of px from 0 on, got {round_trip_px:g}")
        if num is not None and num < 1:
            raise ValueError(f"num: expected a positive number of matches, got {num}")
        if points is None:
            queries = places_of(a.image, grid, corners)
        else:  # arrays are copied: they may be read-only, or have negative strides
            points = points.copy(order="C") if isinstance(points, np.ndarray) else points
            queries = torch.as_tensor(points).detach().cpu().float()
            if queries.ndim != 2 or queries.shape[1] != 2:
                raise ValueError(f"expected points of shape (N, 2), got {tuple(queries.shape)}")
            check_inside(queries, a.size)
        a_to_b, b_to_a = self.views(a, b), self.views(b, a) if mutual else None
        found = self._match_points(queries, a_to_b, b_to_a, round_trip_px, subpixel)
        if b_to_a is not None and points is None:  # b may show only a small part of a
            queries_b = places_of(b.image, grid, corners)
            of_b = self._match_points(queries_b, b_to_a, a_to_b, round_trip_px, subpixel)
            index = of_b.index + len(queries)
            swapped = replace(of_b, points_a=of_b.points_b, points_b=of_b.points_a, index=index)
            found = found.map(lambda *sides: torch.cat(sides), swapped)
        if num is None:
            return found
        ends = torch.cat([found.points_a, found.points_b], dim=-1) / torch.tensor(a.size[::-1] + b.size[::-1])
        return found[balanced_sample(ends, found.confidence, num, seed)]

    def warp(self, image_a: ImageSource, image_b: ImageSource, grid: int = DEFAULT_WARP_GRID) -> Warp:
        """As ``retracker.warp`` does."""
        a, b = self.encoder.open(image_a), self.encoder.open(image_b)
        found, _ = self.views(a, b).find(grid_points(*a.size, grid))
        positions, certainty = found.xy.view(grid, grid, 2), (found.confidence * found.matched).view(grid, -1)
        return Warp(positions=positions, certainty=certainty, size_a=a.size, size_b=b.size)

    def views(self, first: View, second: View) -> RectifiedPair:
        """The pair that finds points of the first view in the second."""
        return RectifiedPair(self.encoder, first, second, self.match_threshold, rectify=self.rectify)

    def _match_points(
        self,
        xy: Float[Tensor, "N 2"],
        forward: RectifiedPair,
        backward: RectifiedPair | None,
        round_trip_px: float | int,
        subpixel: bool,
    ) -> Matches:
        """The points that are found in the other view and, with ``backward``, lead back to their start."""
        found, rectified = forward.find(xy)
        index = found.matched.nonzero()[:, 0]
        if backward is not None:
            (back, _), view = backward.find(found.xy[index]), backward.plain.second
            error = rescale(back.xy - xy[index], view.size, self.encoder.own_size(view)).norm(dim=-1)
            index = index[back.matched & (error < round_trip_px)]
        end = forward.refine(xy[index], found.xy[index], rectified[index]) if subpixel else found.xy[index]
        return Matches(points_a=xy[index], points_b=end, confidence=found.confidence[index], index=index)


def places_of(image: UInt8[Tensor, "3 H W"], grid: int, corners: int | None) -> Float[Tensor, "N 2"]:
    """The points (raster px) that are matched if none are given: a grid, or corners."""
    height, width = image.shape[-2:]
    return grid_points(height, width, grid) if corners is None else corner_points(image, corners)


def corner_points(image: UInt8[Tensor, "3 H W"], count: int) -> Float[Tensor, "N 2"]:
    """Up to ``count`` corners (Shi & Tomasi, CVPR 1994), the strongest first, in raster px."""
    if count < 1:
        raise ValueError(f"corners: expected a positive number, got {count}")
    grey = cv2.cvtColor(np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy()), cv2.COLOR_RGB2GRAY)
    found = cv2.goodFeaturesToTrack(grey, count, CORNER_QUALITY, max(1.0, CORNER_DISTANCE * grey.size**0.5))
    # OpenCV's (0, 0) is the centre of the first pixel.
    return torch.zeros(0, 2) if found is None else torch.from_numpy(found[:, 0].astype(np.float32)) + 0.5


def balanced_sample(
    ends: Float[Tensor, "M 4"], certainty: Float[Tensor, " M"], num: int, seed: int
) -> Int[Tensor, " K"]:
    """The sorted indices of ``num`` matches that are certain and cover the scene.

    ``ends`` are the positions in both images, as fractions of their sides. More than needed are drawn by
    certainty; then ``num`` of these with a probability that falls with the number of neighbours, so that no
    well textured wall takes them all (RoMa, Edstedt et al., CVPR 2024).
    """
    if len(ends) <= num:
        return torch.arange(len(ends))
    generator, ends = torch.Generator().manual_seed(seed), ends.double()
    weight = certainty.double().clamp(min=MIN_WEIGHT)
    drawn = torch.multinomial(weight, min(OVERSAMPLING * num, len(ends)), generator=generator)
    kernels = (torch.exp(-((torch.cdist(rows, ends) / BANDWIDTH) ** 2) / 2) for rows in ends.split(1024))
    density = torch.cat([kernel.sum(dim=-1) for kernel in kernels])[drawn]  # counts the match itself
    weight = torch.where(density < 1 + ISOLATED, MIN_WEIGHT, 1 / density)
    return drawn[torch.multinomial(weight, num, generator=generator)].sort().values
