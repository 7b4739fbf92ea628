"""Multi-panel pictures: trackers beside ground truth, match lines, contact sheets."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import batched
from math import ceil

import numpy as np
import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.geometry.coords import rescale
from retracker.types import VideoSample
from retracker.visualize.drawing import (
    GAP_PX,
    PANEL,
    Picture,
    caption,
    join_horizontally,
    join_vertically,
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

MIN_ASPECT = 1.15  # width over height of a sheet of several tiles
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
        truth = None if self.truth is None else self.truth.scene
        tiles = [_titled(painter.paint(image, t, truth), title) for title, painter in self.panels.items()]
        if self.truth is not None:
            tiles.append(_titled(self.truth.paint(image, t), "truth"))
        return _grid(tiles)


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
    return _grid([_titled(to_array(p), title, "ld") for p, title in zip(pictures, titles, strict=True)])


def _grid(tiles: list[Picture]) -> UInt8[Tensor, "3 high wide"]:
    """Tiles of one size on a sheet: two side by side, more in the shape of a screen."""
    count, (height, width) = len(tiles), tiles[0].shape[:2]
    columns = count if count <= 2 else ceil((MIN_ASPECT * count * height / width) ** 0.5)
    return to_image(join_vertically(_rows(tiles, columns), GAP_PX))


def _rows(tiles: list[Picture], columns: int) -> list[Picture]:
    return [join_horizontally(row, colour=PANEL) for row in batched(tiles, columns, strict=False)]


def _titled(tile: Picture, title: str, corner: str = "la") -> Picture:
    """Write a title into the upper (la) or lower left (ld) corner of a tile, and return it."""
    height, width = tile.shape[:2]
    size = max(12.0, 0.05 * height)
    y = size / 2 if corner == "la" else height - size / 2
    text(tile, (size / 2, y), _shortened(title, size, width - size), size, anchor=corner)
    return tile


def _shortened(words: str, size: float, width: float) -> str:
    """As much of a text as fits."""
    while len(words) > 1 and (own := text_width(words, size)) > width:
        words = words[: int((len(words) - 1) * width / own)] + "\N{HORIZONTAL ELLIPSIS}"
    return words


class MatchLines:
    """Draws lines from a reference frame of a video to each other one.

    Points are those that are visible in the reference, at most ``MAX_LINES``. ``numbers`` label the frames.
    """

    def __init__(
        self,
        painter: TrackPainter,
        reference: UInt8[Tensor, "3 H W"],
        reference_t: int,
        numbers: Sequence[int] | None = None,
    ) -> None:
        self.painter, self.reference_t = painter, reference_t
        self._numbers = numbers or range(len(painter.scene.tracks))
        self._reference = painter.background(reference)
        known = np.flatnonzero(painter.scene.visible[reference_t])
        # A seeded random subset: every n-th point of a grid would form stripes.
        self.points = known[np.sort(np.random.default_rng(0).permutation(len(known))[:MAX_LINES])]

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 high wide"]:
        """The reference, the video's frame ``t`` and the lines between them."""
        painter, scene, times = self.painter, self.painter.scene, (self.reference_t, t)
        height, width = self._reference.shape[:2]
        views, some = [self._reference, painter.background(image)], np.ix_(np.array(times), self.points)
        colours = scene.shade(t, t, (height, width))[0, self.points]
        radius, hidden = painter.style.size * mark_size(height, width), painter.style.hidden
        canvas = link_views(views, scene.tracks[some], scene.visible[some], colours, radius, hidden)
        for left, time in zip((0, width + GAP_PX), times, strict=True):
            _titled(canvas[:, left : left + width], f"frame {self._numbers[time]}")
        painter.add_legend(canvas)
        return to_image(canvas)


def reference_frame(painter: TrackPainter) -> int:
    """The frame with most queries."""
    first = painter.scene.first[painter.scene.first < len(painter.scene.tracks)]
    return int(np.bincount(first).argmax()) if len(first) else 0


# A contact sheet: many clips at a glance, with their labels drawn.


def contact_sheet(clips: Sequence[VideoSample], heading: str) -> UInt8[Tensor, "3 high wide"]:
    """Unbatched clips, each with a title: one a row, some frames from first to last with points and trails.

    A clip of two frames is a pair: its views stand side by side, lines leading from points to their matches.
    """
    strips = [_strip(clip) for clip in clips if not is_pair(clip)]
    pairs = _rows([_pair(clip) for clip in clips if is_pair(clip)], PAIRS)
    top, bottom = caption(heading, SHEET_PX, 1.3 * TITLE_PX), caption(LEGEND, SHEET_PX, TITLE_PX)
    return to_image(join_vertically([top, join_vertically([*strips, *pairs, bottom], GAP_PX)]))


def draw_clip(clip: VideoSample, most_points: int, zoom: int) -> UInt8[Tensor, "T 3 high wide"]:
    """Every frame of an unbatched clip with its labels, enlarged by a whole factor."""
    painter = TrackPainter(*_some_points(clip, most_points), TrackStyle(zoom=zoom))
    return torch.stack([painter.draw(frame, t) for t, frame in enumerate(clip.video)])


def is_pair(clip: VideoSample) -> bool:
    """Whether a clip is shown as two views rather than as a video."""
    return len(clip.video) == 2


def _strip(clip: VideoSample) -> Picture:
    """Some frames side by side."""
    num_frames, _, height, width = clip.video.shape
    factor = _tile_width(SHEET_PX, COLUMNS) / max(height, width)
    times = spread_evenly(num_frames, COLUMNS).tolist()
    frames = {t: resized(to_array(clip.video[t]), factor) for t in times}
    tracks, visible, first = _some_points(clip, MAX_POINTS)
    painter = TrackPainter(rescale(tracks, (height, width), frames[0].shape[:2]), visible, first)
    tiles = [_titled(painter.paint(to_image(frame), t), str(t), "ld") for t, frame in frames.items()]
    points = f"{clip.visible.shape[1]} points, {clip.visible.float().mean():.0%} visible"
    facts = f"    {num_frames} frames of {width} x {height}, {points}"
    return _named(join_horizontally(tiles, colour=PANEL), str(clip.name), facts, SHEET_PX)


def _pair(clip: VideoSample) -> Picture:
    """Two views side by side with their matches, without their black padding at the right and the bottom."""
    light, (height, width) = (clip.video.amax((0, 1)) > 0).nonzero(), clip.video.shape[-2:]
    if len(light):
        height, width = (light.amax(0) + 1).tolist()
    pair_px = _tile_width(SHEET_PX, PAIRS)
    factor = _tile_width(pair_px, 2) / max(height, width)
    views = [resized(to_array(view[:, :height, :width]), factor) for view in clip.video]
    size, (tracks, visible, _) = views[0].shape[:2], _some_points(clip, MAX_POINTS)
    places = rescale(tracks, (height, width), size).double().numpy()
    colours = np.array(rainbow(places[0], *size), float).reshape(-1, 3)
    picture = link_views(views, places, visible.numpy(), colours, 1.2 * mark_size(*size))
    overlap = clip.visible[1].sum() / clip.labelled[1].sum().clamp(min=1)
    facts = f"    {clip.visible.shape[1]} points, overlap {overlap:.0%}"
    return _named(picture, str(clip.name), facts, pair_px)


def _some_points(
    clip: VideoSample, most: int
) -> tuple[Float[Tensor, "T n 2"], Bool[Tensor, "T n"], Int[Tensor, " n"]]:
    """Tracks, visibility and query frames of a subset; in videos, from the half that is visible longest."""
    order = clip.visible.sum(0).argsort(descending=True, stable=True)
    order = order if is_pair(clip) else order[: max(most, len(order) // 2)]
    points = order[spread_evenly(len(order), most)]
    tracks = torch.where(clip.located[..., None], clip.tracks, NOWHERE)
    return tracks[:, points], clip.visible[:, points], clip.queries.frame[points]


def spread_evenly(length: int, count: int) -> Int[Tensor, " n"]:
    """``count`` indices (or all), spread evenly."""
    return torch.linspace(0, length - 1, min(count, length)).round().long()


def _tile_width(width: int, columns: int) -> int:
    return (width - (columns - 1) * GAP_PX) // columns


def _named(picture: Picture, name: str, facts: str, width: int) -> Picture:
    """A picture under a caption, in which the name gives way to the facts."""
    name = _shortened(name, TITLE_PX, width - TITLE_PX - text_width(facts, TITLE_PX))
    return join_vertically([caption(name + facts, width, TITLE_PX), picture])
