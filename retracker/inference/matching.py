"""Matching two images: a grid of points, or given ones, found in the other image."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor, nn

from retracker.geometry.coords import rescale, sample_image
from retracker.inference.frames import (
    KEPT_IMAGES,
    ImageEncoder,
    ImageSource,
    Size,
    View,
    check_inside,
    check_probability,
    grid_points,
    tile_centres,
)
from retracker.inference.pair import RectifiedPair
from retracker.types import TensorStruct

DEFAULT_GRID = 32  # points a side
DEFAULT_WARP_GRID = 64  # tiles a side
ROUND_TRIP_PX = 2.0  # at the network's working size
SURPLUS = 4  # times as many are drawn by certainty, of which density then chooses
BANDWIDTH = 0.05  # of the images' sides: matches closer than about that, at both ends, are neighbours
ISOLATED = 0.5  # neighbours: a match with no more is most likely wrong
LEAST_WEIGHT = 1e-7  # of those in a draw, against 1: they are drawn only where there are too few others
PIXEL_CENTRE = 0.5  # of the upper-left pixel, which OpenCV calls (0, 0)
WEAKEST_CORNER = 1e-4  # of the strongest corner's response: weaker ones are noise
CORNER_DISTANCE = 0.009  # the least, of the image's side (the root of its area)
LEAST_CERTAINTY = 1e-4  # of a neighbour in interpolation: what is unknown stays finite


@dataclass(frozen=True, kw_only=True)
class Matches(TensorStruct):
    """Which points of image a were found in image b, on the CPU."""

    points_a: Float[Tensor, "M 2"]  # raster px of image a
    points_b: Float[Tensor, "M 2"]  # raster px of image b
    confidence: Float[Tensor, " M"]  # in [0, 1]
    index: Int[Tensor, " M"]  # which of the points asked for each one is

    def __len__(self) -> int:
        return len(self.index)

    def __getitem__(self, chosen: Bool[Tensor, " M"] | Int[Tensor, " K"]) -> "Matches":
        return self.map(lambda x: x[chosen])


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
    """Find points of image a in image b: the given (N, 2) in raster px, or a grid of ``grid`` points a side.

    Or, where precision counts more than density, as for a relative pose, up to so many ``corners``. Images
    are files or uint8 (3,H,W) or (H,W,3), of any two sizes; ``image_size`` replaces the model's working size.
    Returned are points whose match is more probable than ``match_threshold`` (None: the model's; 0: all),
    inside image b, and with texture around both ends.

    With ``mutual`` a match must also lead back to less than ``round_trip_px`` (at the working size of image
    a) from its start, and the grid or corners of image b are matched, too; their ``index`` counts on from
    a's. Of more than ``num`` matches ``balanced_sample`` chooses by ``seed``. With ``subpixel`` the ends are
    refined by least-squares matching at full resolution. With ``rectify`` points are also looked for in
    image b warped onto image a, if the views differ much in rotation, scale or perspective.

    Raises ValueError for a point outside image a, and what ``read_image`` raises.
    """
    return PairMatcher(
        model, image_size, kept_images=0, match_threshold=match_threshold, rectify=rectify
    ).match(
        image_a,
        image_b,
        points=points,
        grid=grid,
        corners=corners,
        mutual=mutual,
        round_trip_px=round_trip_px,
        num=num,
        seed=seed,
        subpixel=subpixel,
    )


class PairMatcher:
    """Matches pairs of images; files that come again are not encoded again. Options: see ``match``."""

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
        first, second = self.encoder.open(image_a), self.encoder.open(image_b)
        if not round_trip_px >= 0:
            raise ValueError(f"round_trip_px: expected a number of px from 0 on, got {round_trip_px:g}")
        if num is not None and num < 1:
            raise ValueError(f"num: expected a positive number of matches, got {num}")
        if points is None:
            asked = places_of(first.image, grid, corners)
        else:  # arrays are copied: they may be read-only, or lie mirrored in memory
            points = points.copy(order="C") if isinstance(points, np.ndarray) else points
            asked = torch.as_tensor(points).detach().cpu().float()
            if asked.ndim != 2 or asked.shape[1] != 2:
                raise ValueError(f"expected points of shape (N, 2), got {tuple(asked.shape)}")
            check_inside(asked, first.size)
        forth, back = self.views(first, second), self.views(second, first) if mutual else None
        found = match_points(forth, asked, back, round_trip_px, subpixel=subpixel)
        if back is not None and points is None:  # what b shows of the scene may be the smaller part
            other = match_points(
                back, places_of(second.image, grid, corners), forth, round_trip_px, subpixel=subpixel
            )
            index = other.index + len(asked)
            other = replace(other, points_a=other.points_b, points_b=other.points_a, index=index)
            found = found.map(lambda *sides: torch.cat(sides), other)
        if num is None:
            return found
        widths_heights = torch.tensor(first.size[::-1]), torch.tensor(second.size[::-1])
        ends = found.points_a / widths_heights[0], found.points_b / widths_heights[1]
        return found[balanced_sample(torch.cat(ends, dim=-1), found.confidence, num, seed)]

    def views(self, first: View, second: View) -> RectifiedPair:
        """A pair, in the second of which points of the first can be looked for."""
        return RectifiedPair(self.encoder, first, second, self.match_threshold, rectify=self.rectify)


def match_points(
    forth: RectifiedPair,
    xy: Float[Tensor, "N 2"],
    back: RectifiedPair | None,
    round_trip_px: float | int,
    *,
    subpixel: bool,
) -> Matches:
    """The points of the first view that are found in the second and, if given ``back``, found back."""
    found, rectified = forth.find(xy)
    index = found.matched.nonzero()[:, 0]
    if back is not None:
        returned, _ = back.find(found.xy[index])
        apart = rescale(returned.xy - xy[index], *back.plain.sizes).norm(dim=-1)  # at the working size
        index = index[returned.matched & (apart < round_trip_px)]
    there = forth.refine(xy[index], found.xy[index], rectified[index]) if subpixel else found.xy[index]
    return Matches(points_a=xy[index], points_b=there, confidence=found.confidence[index], index=index)


def places_of(image: UInt8[Tensor, "3 H W"], grid: int, corners: int | None) -> Float[Tensor, "N 2"]:
    """The points of an image, in its raster px, that are matched if none are given: a grid, or corners."""
    height, width = image.shape[-2:]
    return grid_points(height, width, grid) if corners is None else corner_points(image, corners)


def corner_points(image: UInt8[Tensor, "3 H W"], count: int) -> Float[Tensor, "N 2"]:
    """Up to ``count`` corners (Shi & Tomasi, CVPR 1994), the strongest first, in raster px."""
    if count < 1:
        raise ValueError(f"corners: expected a positive number, got {count}")
    grey = cv2.cvtColor(np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy()), cv2.COLOR_RGB2GRAY)
    apart = max(1.0, CORNER_DISTANCE * (grey.shape[0] * grey.shape[1]) ** 0.5)
    found = cv2.goodFeaturesToTrack(grey, count, WEAKEST_CORNER, apart)
    if found is None:
        return torch.zeros(0, 2)
    return torch.from_numpy(found[:, 0].astype(np.float32)) + PIXEL_CENTRE


def balanced_sample(
    ends: Float[Tensor, "M 4"], certainty: Float[Tensor, " M"], num: int, seed: int
) -> Int[Tensor, " K"]:
    """Which ``num`` matches to take, in their order, so that they are certain and cover the scene.

    ``ends`` are the positions in both images as shares of their sides. First ``SURPLUS * num`` are drawn by
    certainty; then ``num`` of these with a probability that falls with the number of neighbours, so that no
    well textured wall takes them all (RoMa, Edstedt et al., CVPR 2024).
    """
    if len(ends) <= num:
        return torch.arange(len(ends))
    generator = torch.Generator().manual_seed(seed)
    weight = certainty.double().clamp(min=LEAST_WEIGHT)
    drawn = torch.multinomial(weight, min(SURPLUS * num, len(ends)), generator=generator)
    density = densities(ends.double())[drawn]
    weight = torch.where(density < 1 + ISOLATED, LEAST_WEIGHT, 1 / density)
    chosen = torch.multinomial(weight, num, generator=generator)
    return drawn[chosen].sort().values


def densities(ends: Float[Tensor, "M 4"]) -> Float[Tensor, " M"]:
    """How many neighbours each match has: the sum of a Gaussian kernel over all matches, itself included."""
    rows = (torch.exp(-((torch.cdist(some, ends) / BANDWIDTH) ** 2) / 2) for some in ends.split(1024))
    return torch.cat([row.sum(dim=-1) for row in rows])


@dataclass(frozen=True, kw_only=True)
class Warp(TensorStruct):
    """For the centre of each of rows x columns equal tiles of image a, its place in image b; on the CPU."""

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

        Flows count by their certainty, so that what is unknown does not bend its neighbours; beyond the
        outermost centres the flow is that of the nearest.
        """
        centres = tile_centres(self.size_a, height, width)
        rows, columns = self.certainty.shape
        xy = rescale(centres, self.size_a, (rows, columns)).reshape(1, -1, 2)
        weight = self.certainty.clamp(min=LEAST_CERTAINTY)[..., None]
        maps = torch.cat([weight, weight * self.flow, self.certainty[..., None]], dim=-1)
        values = sample_image(maps.permute(2, 0, 1)[None], xy)[0].reshape(height, width, 4)
        positions = centres + values[..., 1:3] / values[..., :1]
        return replace(self, positions=positions, certainty=values[..., 3])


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
    return warp_pair(matcher, image_a, image_b, grid)


def warp_pair(
    matcher: PairMatcher, image_a: ImageSource, image_b: ImageSource, grid: int = DEFAULT_WARP_GRID
) -> Warp:
    """As ``warp``, by a matcher that may know the images already."""
    first, second = matcher.encoder.open(image_a), matcher.encoder.open(image_b)
    found, _ = matcher.views(first, second).find(grid_points(*first.size, grid))
    return Warp(
        positions=found.xy.reshape(grid, grid, 2),
        certainty=(found.confidence * found.matched).reshape(grid, grid),
        size_a=first.size,
        size_b=second.size,
    )
