"""Multi-panel pictures: trackers beside ground truth, match lines, contact sheets."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil

import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale
from retracker.types import Queries, VideoSample
from retracker.visualize.drawing import (
    GAP_PX,
    PANEL,
    Layer,
    caption,
    join_horizontally,
    link_views,
    mark_size,
    rainbow,
    resized,
    text,
    text_width,
    to_array,
    to_image,
)
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom

ERROR_COLOUR = np.array([255.0, 56.0, 56.0])
MIN_SHAPE = 1.15  # width over height of a sheet of several tiles
MAX_LINES = 80  # more hide the pictures
SHEET_PX = 1800  # width of a contact sheet
COLUMNS, PAIRS = 5, 2  # frames of a clip, or pairs side by side
MAX_POINTS = 48  # drawn per clip: more hide the picture
TITLE_PX = 21.0  # height of the letters
LEGEND = "dot: visible    ring: hidden, its place known    trail or line: visible at both ends"
NOWHERE = -1e4  # px: off every picture, for a point whose place is not known


@dataclass(frozen=True, kw_only=True)
class SideBySide:
    """A grid of titled panels of the same points and zoom; red lines show errors against ``truth``."""

    panels: Mapping[str, TrackPainter]
    truth: TrackPainter | None = None

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 high wide"]:
        """All panels for the video's frame ``t``."""
        tiles = []
        for title, painter in self.panels.items():
            canvas = painter.background(image)
            layer = Layer(*canvas.shape[:2])
            painter.add(layer, t)
            if self.truth is not None:
                known = self.truth.scene.visible[t] & (painter.scene.first <= t)
                ends = np.stack([painter.scene.tracks[t, known], self.truth.scene.tracks[t, known]], axis=1)
                width = max(0.8, mark_size(*layer.size) / 5)
                layer.lines(ends, np.array([width]), np.array([0.95]), ERROR_COLOUR[None])
            tiles.append(_titled(painter.annotate(layer.onto(canvas), t), title))
        if self.truth is not None:
            tiles.append(_titled(to_array(self.truth.draw(image, t)), "truth"))
        return to_image(in_grid(tiles))


def draw_side_by_side(
    video: UInt8[Tensor, "T 3 H W"],
    tracks: Float[Tensor, "T N 2"],
    visible: Bool[Tensor, "T N"],
    true_tracks: Float[Tensor, "T N 2"],
    true_visible: Bool[Tensor, "T N"],
    *,
    first_frame: Int[Tensor, " N"] | None = None,
) -> UInt8[Tensor, "T 3 high wide"]:
    """Prediction on the left, a red line leading from each point to its true place; truth on the right.

    Both tracks are in raster px of the video. ``first_frame``: in which frame each point is born.
    """
    style = TrackStyle(zoom=readable_zoom(video.shape[-2]))
    picture = SideBySide(
        panels={"prediction": TrackPainter(tracks, visible, first_frame, style)},
        truth=TrackPainter(true_tracks, true_visible, first_frame, style),
    )
    return torch.stack([picture.draw(frame, t) for t, frame in enumerate(video)])


def picture_sheet(pictures: list[UInt8[Tensor, "3 H W"]], titles: list[str]) -> UInt8[Tensor, "3 high wide"]:
    """Pictures of one size on one sheet, each with a title."""
    tiles = [_titled(to_array(p), title, "ld") for p, title in zip(pictures, titles, strict=True)]
    return to_image(in_grid(tiles))


def in_grid(tiles: list[UInt8[np.ndarray, "h w 3"]]) -> UInt8[np.ndarray, "high wide 3"]:
    """Tiles of one size on a sheet: two in a row, more as they fit a screen."""
    height, width = tiles[0].shape[:2]
    columns = num_columns(len(tiles), height, width)
    rows = ceil(len(tiles) / columns)
    shape = (rows * (height + GAP_PX) - GAP_PX, columns * (width + GAP_PX) - GAP_PX, 3)
    sheet = np.full(shape, PANEL, np.uint8)
    for index, tile in enumerate(tiles):
        row, column = divmod(index, columns)
        top, left = row * (height + GAP_PX), column * (width + GAP_PX)
        sheet[top : top + height, left : left + width] = tile
    return sheet


def num_columns(count: int, height: int, width: int) -> int:
    """In how many columns ``count`` tiles of a size are laid out: two side by side, more as fits a screen."""
    return count if count <= 2 else min(count, ceil((MIN_SHAPE * count * height / width) ** 0.5))


def _titled(tile: UInt8[np.ndarray, "h w 3"], title: str, corner: str = "la") -> UInt8[np.ndarray, "h w 3"]:
    """With a title in the upper (la) or lower left (ld) corner."""
    height, width = tile.shape[:2]
    size = max(12.0, 0.05 * height)
    y = size / 2 if corner == "la" else height - size / 2
    return text(tile, (size / 2, y), _shortened(title, size, width - size), size, anchor=corner)


def _shortened(words: str, size: float, width: float) -> str:
    """As much of a text as fits."""
    while len(words) > 1 and (own := text_width(words, size)) > width:
        words = words[: int((len(words) - 1) * width / own)] + "\N{HORIZONTAL ELLIPSIS}"
    return words


class MatchLines:
    """Draws lines from a reference frame of a video to each other one.

    Points are those that are visible in the reference; of more than ``MAX_LINES`` a selection. ``numbers``
    are what frames are called; their positions, if not given.
    """

    def __init__(
        self,
        painter: TrackPainter,
        reference: UInt8[Tensor, "3 H W"],
        reference_t: int,
        numbers: Sequence[int] | None = None,
    ) -> None:
        self.painter, self.reference_t = painter, reference_t
        self._numbers = range(len(painter.scene.tracks)) if numbers is None else numbers
        self._reference = painter.background(reference)
        known = np.flatnonzero(painter.scene.visible[reference_t])
        # A seeded random subset: every n-th point of a grid would form stripes.
        self.points = known[np.sort(np.random.default_rng(0).permutation(len(known))[:MAX_LINES])]

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 high wide"]:
        """The reference, the video's frame ``t`` and the lines between them."""
        painter, scene, times = self.painter, self.painter.scene, (self.reference_t, t)
        height, width = self._reference.shape[:2]
        views, some = [self._reference, painter.background(image)], np.ix_(np.array(times), self.points)
        colours = scene.shade(painter.style.colour, t, t, (height, width))[0, self.points]
        radius = painter.style.size * mark_size(height, width)
        hidden = painter.style.hidden
        canvas = link_views(views, scene.tracks[some], scene.visible[some], colours, radius, hidden)
        for left, time in zip((0, width + GAP_PX), times, strict=True):
            view = canvas[:, left : left + width]
            view[:] = _titled(view, f"frame {self._numbers[time]}")
        return to_image(painter.with_legend(canvas))


def reference_frame(painter: TrackPainter) -> int:
    """The frame with most queries."""
    first = painter.scene.first[painter.scene.first < len(painter.scene.tracks)]
    return int(np.bincount(first).argmax()) if len(first) else 0


# A contact sheet: many clips at a glance, with their labels drawn.


def contact_sheet(
    clips: Sequence[VideoSample], heading: str, most_points: int = MAX_POINTS
) -> UInt8[Tensor, "3 high wide"]:
    """Unbatched clips, each with a title: one a row, some frames from first to last with points and trails.

    A clip of two frames is a pair: its views stand side by side, lines leading from points to their matches.
    """
    width = (SHEET_PX - (PAIRS - 1) * GAP_PX) // PAIRS
    rows = [caption(heading, SHEET_PX, 1.3 * TITLE_PX)]
    rows += [_titled_row(clip, _strip(clip, most_points), SHEET_PX) for clip in clips if not is_pair(clip)]
    pairs = [_titled_row(clip, _pair(clip, most_points, width), width) for clip in clips if is_pair(clip)]
    for start in range(0, len(pairs), PAIRS):
        rows.append(_to_width(join_horizontally(pairs[start : start + PAIRS], colour=PANEL), SHEET_PX))
    return to_image(np.concatenate([*rows, caption(LEGEND, SHEET_PX, TITLE_PX)]))


def draw_clip(clip: VideoSample, most_points: int, zoom: int) -> UInt8[Tensor, "T 3 high wide"]:
    """Every frame of an unbatched clip with its labels, enlarged by a whole factor."""
    shown = _drawable(clip, most_points)
    painter = TrackPainter(shown.tracks, shown.visible, shown.queries.frame, TrackStyle(zoom=zoom))
    return torch.stack([painter.draw(frame, t) for t, frame in enumerate(clip.video)])


def is_pair(clip: VideoSample) -> bool:
    """Whether a clip is shown as two views rather than as a video."""
    return len(clip.video) == 2


def _strip(clip: VideoSample, most_points: int) -> UInt8[np.ndarray, "h w 3"]:
    """Some frames side by side."""
    side = (SHEET_PX - (COLUMNS - 1) * GAP_PX) // COLUMNS
    times = torch.linspace(0, len(clip.video) - 1, min(COLUMNS, len(clip.video))).round().long()
    frames, shown = _fitting(clip.video[times], side), _drawable(clip, most_points)
    tracks = rescale(shown.tracks, _size(clip.video), _size(frames))
    painter = TrackPainter(tracks, shown.visible, shown.queries.frame)
    tiles = [to_array(painter.draw(frame, t)) for frame, t in zip(frames, times.tolist(), strict=True)]
    return join_horizontally(
        [_titled(x, str(t), "ld") for x, t in zip(tiles, times.tolist(), strict=True)], colour=PANEL
    )


def _pair(clip: VideoSample, most_points: int, width: int) -> UInt8[np.ndarray, "h w 3"]:
    """Two views side by side with their matches; what pads them at the right and the bottom is left out."""
    light = clip.video.amax((0, 1)) > 0  # H W
    rows, columns = (light.any(axis).nonzero() for axis in (1, 0))
    size = (int(rows.max()) + 1, int(columns.max()) + 1) if light.any() else _size(clip.video)
    views = _fitting(clip.video[..., : size[0], : size[1]], (width - GAP_PX) // 2)
    shown = _drawable(clip, most_points)
    places = rescale(shown.tracks, size, _size(views)).double().numpy()
    colours = np.array(rainbow(places[0], *_size(views)), float).reshape(-1, 3)
    radius = 1.2 * mark_size(*_size(views))
    return link_views([to_array(view) for view in views], places, shown.visible.numpy(), colours, radius)


def _drawable(clip: VideoSample, most_points: int) -> VideoSample:
    """The clip with a subset of its points; in videos, from the half that is visible longest."""
    order = clip.visible.sum(0).argsort(descending=True, stable=True)
    order = order if is_pair(clip) else order[: max(most_points, len(order) // 2)]
    some = torch.linspace(0, len(order) - 1, min(most_points, len(order))).round().long()
    points = order[some] if len(order) else order
    return replace(
        clip,
        queries=Queries(xy=clip.queries.xy[points], frame=clip.queries.frame[points]),
        tracks=torch.where(clip.located[..., None], clip.tracks, NOWHERE)[:, points],
        **{name: getattr(clip, name)[:, points] for name in ("visible", "labelled", "located")},
    )


def _fitting(frames: UInt8[Tensor, "T 3 H W"], side: int) -> UInt8[Tensor, "T 3 h w"]:
    """The frames as large as fits a square of ``side`` px."""
    factor = side / max(_size(frames))
    return torch.stack([to_image(resized(to_array(frame), factor)) for frame in frames])


def _size(frames: UInt8[Tensor, "T 3 H W"]) -> tuple[int, int]:
    return frames.shape[-2], frames.shape[-1]


def _titled_row(clip: VideoSample, picture: np.ndarray, width: int) -> np.ndarray:
    """A picture under a line with the clip's name and its numbers."""
    (height, wide), points = _size(clip.video), f"{clip.visible.shape[1]} points"
    if is_pair(clip):
        overlap = clip.visible[1].sum() / clip.labelled[1].sum().clamp(min=1)
        facts = f"    {points}, overlap {overlap:.0%}"
    else:
        share = clip.visible.float().mean().item()
        facts = f"    {len(clip.video)} frames of {wide} x {height}, {points}, {share:.0%} visible"
    name = _shortened(str(clip.name), TITLE_PX, width - TITLE_PX - text_width(facts, TITLE_PX))
    gap = np.full((GAP_PX, width, 3), PANEL, np.uint8)
    return np.concatenate([caption(name + facts, width, TITLE_PX), _to_width(picture, width), gap])


def _to_width(picture: np.ndarray, width: int) -> np.ndarray:
    right = np.full((len(picture), width - picture.shape[1], 3), PANEL, np.uint8)
    return np.concatenate([picture, right], axis=1)
