"""Rendering tracks on their video to a file: an MP4, a GIF, a sheet of frames, or a space-time plot."""

import warnings
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from math import cos, pi
from os import PathLike
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Int, UInt8
from torch import Tensor

from retracker.media.image import check_image_name, write_animation, write_image
from retracker.media.resizing import finest_size, resize_to_show, with_square_pixels
from retracker.media.sources import FrameSource
from retracker.media.sparse_tracks import SparseTracks, video_of
from retracker.media.timing import is_watchable
from retracker.media.track_files import evenly_spaced
from retracker.media.units import Motion
from retracker.media.video_writer import DRAWN, FOR_WATCHING, write_video
from retracker.results.tracked_frames import (
    Progress,
    are_stills,
    as_played,
    frames_to_draw,
    in_bursts,
    silently,
    source_of,
    uneven_times,
)
from retracker.types import VideoTracks
from retracker.visualize.angles import AnglePainter
from retracker.visualize.inline import Inline, to_file_or_inline
from retracker.visualize.panels import MatchLines, SideBySide, picture_sheet, spread_evenly
from retracker.visualize.spacetime import SpaceTime
from retracker.visualize.sparse import SparsePainter
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom

SHEET_FRAMES = 6  # frames shown side by side in an image
MAX_GIF_FRAMES = 300  # all frames of a GIF are held in memory
INLINE_PX, INLINE_FRAMES = 720, 1000  # longer side and length of a video that a notebook stores

# A space-time plot is an image, or a video in which the view swings back and forth.
PICTURE_PX = 1600  # longer side of the image
VIDEO_PX = 960  # longer side of the video
VIDEO_FPS = 20.0
VIDEO_FRAMES = 80


@dataclass(frozen=True)
class Reduced:
    """Draws what ``overlay`` draws, no larger than a notebook shows it."""

    overlay: TrackPainter | SparsePainter | AnglePainter

    def draw(self, image: UInt8[Tensor, "3 H W"], t: int) -> UInt8[Tensor, "3 h w"]:
        drawn = self.overlay.draw(image, t)
        return resize_to_show(drawn, finest_size((drawn.shape[1], drawn.shape[2]), INLINE_PX))


Overlay = TrackPainter | SparsePainter | AnglePainter | SideBySide | MatchLines | Reduced  # draw(frame, t)


def draw_result(
    tracks: VideoTracks | SparseTracks,
    video: Any,
    path: str | PathLike | None,
    motion: Motion | None = None,
    **style: Any,
) -> Inline | None:
    """Draw all tracks, and the angles of their ``motion``, onto ``video``, as ``TrackResult.draw`` does."""
    result = video_of(tracks)
    if motion is None and tracks is result:  # angles and sparse tracks count the rows as they are
        result = evenly_spaced(result)
    source = source_of(result, video)
    if path is not None and not is_video(Path(path)):
        check_image_name(Path(path))
    height, _ = source.size()
    if are_stills(result):
        style = {"trail": 0, "hidden": "skip"} | style
    style.setdefault("zoom", readable_zoom(height))
    drawn: TrackPainter | SparsePainter | AnglePainter
    if isinstance(tracks, SparseTracks):
        drawn = SparsePainter(tracks, TrackStyle(**style))
    else:
        painter = painter_of(result, TrackStyle(**style), result)
        drawn = painter if motion is None else AnglePainter(painter, motion)
    overlay = Reduced(drawn) if path is None else drawn
    span = range(len(result.tracks))
    if path is None and len(span) > INLINE_FRAMES:
        shown = f"the first {INLINE_FRAMES} of {len(span)} frames are shown"
        warnings.warn(f"{shown}; give a path to draw all into a file", stacklevel=1)
        span = span[:INLINE_FRAMES]

    def write(out: Path) -> None:
        write_overlay(out, overlay, result, source, span, SHEET_FRAMES)

    return to_file_or_inline(path, ".mp4", write)


def is_video(out: Path) -> bool:
    """Whether the name of an output file asks for a video rather than an image."""
    return out.suffix.lower() in (".mp4", ".gif")


def painter_of(
    result: VideoTracks, style: TrackStyle, first: VideoTracks, births: Int[Tensor, " N"] | None = None
) -> TrackPainter:
    """A painter of ``result`` that draws each point from its frame in ``births`` (default: its first) on.

    Points are coloured by their starting positions in ``first``, so that colours agree across panels.
    """
    start_frame = first.first_frame.clamp(max=len(first.tracks) - 1)
    anchors = first.tracks[start_frame, torch.arange(len(start_frame))]
    if births is None:
        births = result.first_frame
    painter = TrackPainter(result.tracks, result.visible, births, style, result.confidence, anchors)
    painter.name_points(result.labels, result.individuals, result.edges, result.parts)
    return painter


def write_overlay(
    out: Path,
    overlay: Overlay,
    result: VideoTracks,
    source: FrameSource,
    span: range,
    num_tiles: int,
    progress: Progress = silently,
) -> None:
    """Write the frames in ``span`` as an MP4 or a GIF, or up to ``num_tiles`` of them as one image."""
    if not is_video(out):
        return _write_sheet(out, overlay, source, span, num_tiles, progress)
    if out.suffix.lower() == ".gif" and len(span) > MAX_GIF_FRAMES:
        raise ValueError(f"{out}: expected at most {MAX_GIF_FRAMES} frames in a GIF (see --start and --end)")
    played = as_played(_with_rates(result, source))
    assert played.fps is not None
    times = uneven_times(played)
    if times is not None:
        times = times[span.start : span.stop]
    drawn = _draw_frames(overlay, source, frames_to_draw(source, span), span, progress)
    write_gif_or_mp4(out, in_bursts(drawn), played.fps, times)


def write_spacetime(  # noqa: PLR0913 -- what is drawn (5), how (2), and who is told
    out: Path,
    result: VideoTracks,
    style: TrackStyle,
    source: FrameSource,
    span: range,
    num_sheets: int,
    turns: tuple[float, float],
    progress: Progress = silently,
) -> None:
    """Write a space-time plot as an image, or as a video that swings between the two angles in ``turns``."""
    if len(span) < 2:
        raise ValueError(f"--spacetime: expected two frames or more of the video, got {len(span)}")
    indices = [span[n] for n in spread_evenly(len(span), num_sheets)]
    painter = painter_of(result, replace(style, trail=len(span) - 1, zoom=1), result)
    longer_side = VIDEO_PX if is_video(out) else PICTURE_PX
    plot = SpaceTime(painter, source.read(indices), indices, turns, longer_side)

    low, high = turns
    if not is_video(out):
        return write_image(out, plot.draw(low))
    shares = [(1 - cos(2 * pi * t / VIDEO_FRAMES)) / 2 for t in range(VIDEO_FRAMES)]  # slow at both ends
    angles = [min(low + share * (high - low), high) for share in shares]
    write_gif_or_mp4(out, map(plot.draw, progress(angles, "drawing", VIDEO_FRAMES)), VIDEO_FPS)


def write_gif_or_mp4(
    out: Path, frames: Iterable[UInt8[Tensor, "3 H W"]], fps: float, times: list[float] | None = None
) -> None:
    """Write a video in the format of its suffix. Only an MP4 keeps unevenly spaced ``times``."""
    if out.suffix.lower() == ".gif":
        write_animation(out, frames, fps)
    else:
        write_video(out, frames, fps, times, DRAWN, FOR_WATCHING)


def _write_sheet(
    out: Path, overlay: Overlay, source: FrameSource, span: range, num_tiles: int, progress: Progress
) -> None:
    """Write evenly spaced frames of ``span`` side by side in one image."""
    candidates = list(span)
    if isinstance(overlay, MatchLines) and len(span) > 1:  # lines from a frame to itself show nothing
        candidates = [t for t in span if t != overlay.reference_t]
    indices = [candidates[n] for n in spread_evenly(len(candidates), num_tiles)]
    tiles = list(_draw_frames(overlay, source, source.read(indices), indices, progress))
    titles = [f"frame {source.window.number(t)}" for t in indices]
    write_image(out, tiles[0] if len(tiles) == 1 else picture_sheet(tiles, titles))


def _draw_frames(
    overlay: Overlay,
    source: FrameSource,
    frames: Iterable[UInt8[Tensor, "3 H W"]],
    indices: Sequence[int],
    progress: Progress,
) -> Iterator[UInt8[Tensor, "3 high wide"]]:
    """Draw the overlay on ``frames``, which are the frames of ``source`` at ``indices``."""
    remaining = iter(frames)
    for t in progress(indices, "drawing", len(indices)):
        frame = next(remaining, None)
        if frame is None:
            raise ValueError(f"{source.where}: ends before frame {source.window.number(indices[-1])}")
        yield with_square_pixels(overlay.draw(frame, t), source.pixel_aspect)


def _with_rates(result: VideoTracks, source: FrameSource) -> VideoTracks:
    """The result with a frame rate: its own, that of its times (a .csv stores only those), or the video's."""
    if result.fps is not None:
        return result
    playback_fps = source.playback_fps / source.window.stride
    if result.times is not None and len(result.times) >= 2:
        interval = result.times.diff().median().item()
        if interval > 0:
            fps = 1 / interval
            return replace(result, fps=fps, playback_fps=None if is_watchable(fps) else playback_fps)
    return replace(result, fps=playback_fps)
