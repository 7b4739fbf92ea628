"""Drawing matches, their errors, dense warps and coarse heat maps."""

from collections.abc import Mapping
from math import ceil

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int, Shaped, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale, sample_image
from retracker.types import CellGrid
from retracker.visualize.colouring import ramp
from retracker.visualize.drawing import (
    Colour,
    Layer,
    Picture,
    backdrop,
    caption,
    colour_scale,
    hues,
    join_horizontally,
    link_views,
    mark_size,
    resized,
    text,
    text_width,
    to_array,
    to_image,
)

MAX_LINES = 200
INLIER, OUTLIER = (70, 225, 95), (245, 70, 60)
HEIGHTS = (360, 960)  # px: lowest and highest of a displayed image
WIDEST = 2.0  # of its height
READABLE_PX = 320  # views are enlarged until they are at least this high
GOOD_PX, BAD_PX = 1.0, 5.0  # a line is green up to the first error, and red from the second
UNKNOWN = 40.0  # grey level: where the warp is not certain at all
FOUND, TRUE = (255, 255, 255), (96, 255, 128)


def draw_matches(
    image_a: UInt8[Tensor, "3 Ha Wa"],
    image_b: UInt8[Tensor, "3 Hb Wb"],
    points_a: Float[Tensor, "N 2"],
    points_b: Float[Tensor, "N 2"],
    confidence: Float[Tensor, " N"],
    *,
    max_lines: int = MAX_LINES,
    legend: str = "confidence",
) -> UInt8[Tensor, "3 high wide"]:
    """Both images side by side with a line per match (raster px), from red (unsure) to green (sure).

    Of more than ``max_lines`` matches a selection is drawn; the legend counts all of them, and says what red
    to green means where that is not ``confidence``.
    """
    chosen = _selection(confidence, max_lines)
    colours = confidence_colours(confidence.detach().cpu()[chosen].numpy())
    picture = _with_lines((image_a, image_b), (points_a, points_b), chosen, colours)
    scale = confidence_colours(np.linspace(0, 1, 64))
    return to_image(_with_scale(picture, _counted(points_a, chosen), scale, (f"{legend} 0", "1")))


def draw_verified(
    image_a: UInt8[Tensor, "3 Ha Wa"],
    image_b: UInt8[Tensor, "3 Hb Wb"],
    points_a: Float[Tensor, "N 2"],
    points_b: Float[Tensor, "N 2"],
    inliers: Bool[Tensor, " N"],
    *,
    geometry: str,
) -> UInt8[Tensor, "3 high wide"]:
    """Both images side by side: inliers of the geometry named so in green, over all others in red."""
    chosen, count = _selection(inliers.float(), MAX_LINES), int(inliers.sum())
    colours = np.array([INLIER if inlier else OUTLIER for inlier in inliers[chosen].tolist()], float)
    picture = _with_lines((image_a, image_b), (points_a, points_b), chosen, colours.reshape(-1, 3))
    entries = {f"{count} inliers ({geometry})": INLIER, f"{len(inliers) - count} others": OUTLIER}
    return to_image(_with_entries(picture, _counted(points_a, chosen), entries))


def draw_match_errors(
    image0: UInt8[Tensor, "3 H0 W0"],
    image1: UInt8[Tensor, "3 H1 W1"],
    points0: Float[Tensor, "N 2"],
    found1: Float[Tensor, "N 2"],
    true1: Float[Tensor, "N 2"],
    *,
    max_lines: int,
) -> UInt8[Tensor, "3 high wide"]:
    """A line from each point of view 0 to where it was found, green if that is right and red if it is not.

    Points are in raster px of their own view, errors in those of view 1.
    """
    zoom = ceil(READABLE_PX / min(image0.shape[-2], image1.shape[-2]))
    error = (found1 - true1).norm(dim=-1).detach().cpu()
    chosen = _selection(-error, max_lines)
    colours = confidence_colours((BAD_PX - error[chosen].numpy()) / (BAD_PX - GOOD_PX))
    picture = _with_lines((image0, image1), (points0, found1), chosen, colours, zoom)
    shares = " ".join(f"{(error < px).double().mean():.2f}" for px in (1, 3, 5)) if len(error) else "-"
    scale, ends = confidence_colours(np.linspace(1, 0, 64)), (f"{GOOD_PX:.0f} px", f"{BAD_PX:.0f} px")
    return to_image(_with_scale(picture, f"{len(error)} points, PCK@1/3/5 {shares}", scale, ends))


def readable(
    image: UInt8[Tensor, "3 H W"], points: Float[Tensor, "N 2"], height: int
) -> tuple[UInt8[Tensor, "3 h w"], Float[Tensor, "N 2"]]:
    """Resize an image and its points to a display height, or less if it would be too wide."""
    size = (image.shape[-2], image.shape[-1])
    shown = to_image(resized(to_array(image), min(height / size[0], WIDEST * height / size[1])))
    return shown, rescale(points, size, (shown.shape[-2], shown.shape[-1]))


def readable_height(*images: UInt8[Tensor, "3 _H _W"]) -> int:
    """A common display height for the images."""
    return min(HEIGHTS[1], max(HEIGHTS[0], *(image.shape[-2] for image in images)))


def confidence_colours(confidence: Float[np.ndarray, " n"]) -> Float[np.ndarray, "n 3"]:
    """Red for 0 through yellow to green for 1."""
    return hues(60 * np.clip(confidence, 0, 1), saturation=200, value=245).astype(float)


def _selection(rank: Float[Tensor, " N"], max_lines: int) -> Int[Tensor, " n"]:
    """Matches to draw, by rising rank: a seeded random subset, since every n-th of a grid forms stripes."""
    order = torch.randperm(len(rank), generator=torch.Generator().manual_seed(0))
    some = order[:max_lines].sort().values
    return some[rank.detach().cpu()[some].argsort(stable=True)]


def _counted(points: Float[Tensor, "N 2"], chosen: Int[Tensor, " n"]) -> str:
    return f"{len(points)} matches" + (f", {len(chosen)} drawn" if len(chosen) < len(points) else "")


def _with_lines(
    images: tuple[UInt8[Tensor, "3 _H _W"], UInt8[Tensor, "3 _H2 _W2"]],
    points: tuple[Float[Tensor, "N 2"], Float[Tensor, "N 2"]],
    chosen: Int[Tensor, " n"],
    colours: Float[np.ndarray, "n 3"],
    zoom: int = 1,
) -> Picture:
    """Both images on one sheet and a line for each match that is chosen."""
    views = [backdrop(image, zoom, 0.3) for image in images]
    places = zoom * np.stack([xy.detach().cpu().double()[chosen].numpy() for xy in points])
    radius = 0.6 * max(mark_size(*view.shape[:2]) for view in views)
    return link_views(views, places, np.ones(places.shape[:2], bool), colours, radius)


# Captions.


def _with_scale(
    picture: Picture, words: str, colours: Shaped[np.ndarray, "k 3"], ends: tuple[str, str]
) -> Picture:
    """Append a caption with a colour bar."""
    width, size = picture.shape[1], _letter_size(picture)
    strip, scale = caption(words, width, size), colour_scale(colours, ends, size)[:, :width]
    strip[:, width - scale.shape[1] :] = scale
    return np.concatenate([picture, strip])


def _with_entries(picture: Picture, words: str, entries: Mapping[str, Colour]) -> Picture:
    """Append a caption with a legend."""
    width, size = picture.shape[1], _letter_size(picture)
    strip = caption(words, width, size)
    right, middle, marks = width - size / 2, len(strip) / 2, Layer(*strip.shape[:2])
    for label, colour in reversed(list(entries.items())):
        text(strip, (right, middle), label, size, anchor="rm")
        right -= text_width(label, size) + 0.6 * size
        marks.dot((right, middle), 0.3 * size, colour)
        right -= 1.2 * size
    return np.concatenate([picture, marks.onto(strip)])


def _letter_size(picture: Picture) -> float:
    return max(14.0, 0.035 * len(picture))


# Dense pictures: a warp, maps over a grid of points, and the coarse matcher's probabilities.


def draw_warp(
    image_a: UInt8[Tensor, "3 H W"],
    image_b: UInt8[Tensor, "3 Hb Wb"],
    positions: Float[Tensor, "H W 2"],
    certainty: Float[Tensor, "H W"],
) -> UInt8[Tensor, "3 high wide"]:
    """Image a, image b warped onto it and faded to grey by its certainty, and the certainty itself.

    ``positions`` are where each pixel of image a lies in image b (raster px), ``certainty`` is in [0, 1].
    """
    height, width = certainty.shape
    seen = sample_image(image_b[None].float(), positions.reshape(1, -1, 2))[0].reshape(height, width, 3)
    share = certainty[..., None]
    warped = (share * seen + (1 - share) * UNKNOWN).round().clamp(0, 255).to(torch.uint8)
    panels = {
        "image a": to_array(image_a),
        "image b, warped onto a": warped.numpy(),
        "certainty (0 black, 1 yellow)": _heat(certainty.numpy()),
    }
    size = max(11.0, 0.033 * height)
    captioned = [np.concatenate([panel, caption(words, width, size)]) for words, panel in panels.items()]
    return to_image(join_horizontally(captioned))


def draw_point_maps(
    image: UInt8[Tensor, "3 H W"], maps: Mapping[str, Float[Tensor, "rows columns"]]
) -> UInt8[Tensor, "3 high wide"]:
    """The view once per map, side by side: each cell of the grid in its colour, from 0 (dark) to 1 (bright).

    Where a map is NaN nothing is known, and the view is left grey. Names stand below.
    """
    view = backdrop(image, ceil(READABLE_PX / image.shape[-2]), 0.7)
    scale, panels = ramp(cv2.COLORMAP_VIRIDIS, np.linspace(0, 1, 64)), []
    for name, values in maps.items():
        cells = values.detach().cpu().float().numpy()
        cells = cv2.resize(cells, (view.shape[1], view.shape[0]), interpolation=cv2.INTER_NEAREST)
        mixed = 0.35 * view + 0.65 * ramp(cv2.COLORMAP_VIRIDIS, np.nan_to_num(cells))
        panel = np.where(np.isnan(cells)[..., None], view, mixed.round().astype(np.uint8))
        panels.append(_with_scale(panel, name, scale, ("0", "1")))
    return to_image(join_horizontally(panels))


def draw_heat_map(
    image: UInt8[Tensor, "3 H W"],
    cells: Float[Tensor, " K"],
    grid: CellGrid,
    dustbin_probability: float,
    found_xy: Float[Tensor, "2"],
    true_xy: Float[Tensor, "2"],
) -> UInt8[Tensor, "3 high wide"]:
    """One point's coarse match over a frame, and below it the probability of the dustbin.

    ``cells`` are the logits of the grid's cells, row by row, without the dustbin; colours show their softmax
    relative to the best cell. The tracker puts the point at ``found_xy``; it is at ``true_xy`` (raster px).
    """
    zoom = ceil(READABLE_PX / image.shape[-2])
    canvas = backdrop(image, zoom, 0.75)
    height, width = canvas.shape[:2]
    probability = cells.detach().float().softmax(0).reshape(grid.rows, grid.columns).cpu().numpy()
    share = (probability / probability.max()) ** 0.5  # the root shows the runners-up, too
    scale, shift = zoom * grid.stride, zoom * grid.offset - 0.5  # from a cell's index to a pixel's index
    to_canvas = np.array([[scale, 0, shift], [0, scale, shift]])
    share = cv2.warpAffine(
        share, to_canvas, (width, height), flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE
    )
    opacity = 0.9 * share[..., None]
    canvas = ((1 - opacity) * canvas + opacity * _heat(share)).round().astype(np.uint8)
    layer, radius = Layer(height, width), 1.4 * mark_size(height, width)
    layer.ring((zoom * true_xy).tolist(), 1.6 * radius, TRUE)
    layer.dot((zoom * found_xy).tolist(), 0.7 * radius, FOUND)
    best = probability.max() * (1 - dustbin_probability)
    words = f"dustbin {dustbin_probability:.2f}, best cell {best:.2f}"
    return to_image(_with_entries(layer.onto(canvas), words, {"found": FOUND, "truth": TRUE}))


def _heat(share: Float[np.ndarray, "h w"]) -> Picture:
    """From black for 0 to yellow for 1."""
    return cv2.applyColorMap((255 * share.clip(0, 1)).astype(np.uint8), cv2.COLORMAP_INFERNO)[..., ::-1]
