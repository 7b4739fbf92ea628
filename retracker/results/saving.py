"""Saving tracks in any of ``TRACK_FORMATS``, including those that contain the video's frames."""

from collections.abc import Sequence
from dataclasses import replace
from os import PathLike
from pathlib import Path
from typing import Any

import numpy as np

from retracker.media.resizing import finest_size, resize_to_show, with_square_pixels
from retracker.media.sources import FrameSource
from retracker.media.sparse_files import write_sparse_csv, write_sparse_npz
from retracker.media.sparse_tracks import SparseTracks, video_of, with_video
from retracker.media.timing import UNKNOWN_FPS
from retracker.media.track_files import fill_gaps, write_rrd, write_tracks_csv
from retracker.media.track_formats import (
    TRACK_FORMATS,
    WITH_VIDEO,
    check_installed,
    only_confident,
    write_tracks,
)
from retracker.media.tracked_images import absolute
from retracker.media.units import Motion
from retracker.media.video_writer import DRAWN, FOR_WATCHING, write_video
from retracker.results.colmap import write_colmap
from retracker.results.doubtful_values import table_columns
from retracker.results.rendering import Overlay
from retracker.results.review import write_stretches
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
from retracker.visualize.drawing import rainbow
from retracker.visualize.sparse import SparsePainter
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom

SPARSE_FORMATS = ("npz", "csv", "mp4", "colmap")  # the others have a column for each point


def save_result(
    result: VideoTracks | SparseTracks,
    paths: Sequence[str | PathLike],
    video: Any = None,
    min_confidence: float | int = 0,
) -> None:
    """Write the tracks to each path, in the format that its ending selects."""
    source = None
    if video is not None:
        source = source_of(video_of(result), video)
        result = with_video(result, size=source.size())
        if video_of(result).pixel_aspect == 1:  # its file may not have stored it
            result = with_video(result, pixel_aspect=float(source.pixel_aspect))
    video_name = str(video) if isinstance(video, str | Path) else ""
    for path in map(Path, paths):
        kind = _format_of(path)
        if kind in WITH_VIDEO and video is None:
            raise ValueError(f"{path}: shows the video, too: expected it as video=")
        check_installed(kind)
        saved = as_stored(result, kind)
        if isinstance(saved, VideoTracks) and TRACK_FORMATS[kind].only_confident:
            saved = only_confident(saved, min_confidence)
        if source is not None and TRACK_FORMATS[kind].has_images:  # they may have moved
            saved = with_video(saved, images=absolute(source.images) or None)
        save_tracks(path, kind, saved, video_name, source)


def as_stored(result: VideoTracks | SparseTracks, kind: str) -> VideoTracks | SparseTracks:
    """A result in the form that a format has. Raises ValueError if sparse tracks are too many for it."""
    if isinstance(result, SparseTracks) and kind not in SPARSE_FORMATS:
        return fill_gaps(result.in_columns())
    return result


def save_tracks(  # noqa: PLR0913 -- what is written (5), and options that only some formats use (3)
    path: Path,
    kind: str,
    result: VideoTracks | SparseTracks,
    video: str,
    source: FrameSource | None,
    max_size: int | None = None,
    motion: Motion | None = None,
    progress: Progress = silently,
) -> None:
    """Write one of ``TRACK_FORMATS``; the result is ``as_stored`` in it.

    Formats that contain frames decode ``source`` again. Drawings limit their longer side to ``max_size``.
    The ``motion`` of these tracks adds its columns to a .csv, its angles to an .mp4, and its fixed points.
    """
    if motion is not None:
        result = motion.tracks
    if kind == "colmap":
        assert source is not None
        write_colmap(path, result, source, progress)
    elif kind in WITH_VIDEO:
        assert source is not None
        _save_with_frames(path, kind, result, source, max_size, motion, progress)
    elif isinstance(result, SparseTracks):
        write_sparse_csv(path, result) if kind == "csv" else write_sparse_npz(path, result, video)
    elif kind == "csv" and motion is not None:
        write_tracks_csv(path, result, table_columns(motion))
    elif kind == "review":
        write_stretches(path, result)
    else:
        write_tracks(path, result, kind, video)


def _format_of(path: Path) -> str:
    """The format with the longest ending that fits the name, so that _deeplabcut.csv wins over .csv."""
    kinds = {track_format.ending: kind for kind, track_format in TRACK_FORMATS.items()}
    endings = [ending for ending in kinds if path.name.lower().endswith(ending)]
    if not endings:
        raise ValueError(f"{path}: expected a name that ends in {', '.join(kinds)}")
    return kinds[max(endings, key=len)]


def _save_with_frames(
    path: Path,
    kind: str,
    tracked: VideoTracks | SparseTracks,
    source: FrameSource,
    max_size: int | None,
    motion: Motion | None,
    progress: Progress,
) -> None:
    """Write an MP4 with the tracks drawn on it, or a rerun recording."""
    result = video_of(tracked)
    assert result.size is not None
    num_frames = len(result.tracks)
    height, width = finest_size(result.size, max_size)
    frames = (resize_to_show(frame, (height, width)) for frame in frames_to_draw(source, range(num_frames)))
    scale = width / result.size[1], height / result.size[0]
    tracks = result.tracks * result.tracks.new_tensor(scale)
    zoom = readable_zoom(height) if kind == "mp4" and max_size is None else 1
    style = TrackStyle(zoom=zoom, trail=0, hidden="skip") if are_stills(result) else TrackStyle(zoom=zoom)
    painter = TrackPainter(tracks, result.visible, result.first_frame, style)
    painter.name_points(result.labels, result.individuals, result.edges, result.parts)

    if kind == "rrd":
        colours = np.array(rainbow(painter.scene.anchors, height, width), np.uint8).reshape(-1, 3)
        write_rrd(path, replace(result, tracks=tracks), frames, colours)
    else:
        overlay: Overlay = painter if motion is None else AnglePainter(painter, motion)
        if isinstance(tracked, SparseTracks):
            overlay = SparsePainter(tracked, style, scale)
        numbered = enumerate(progress(frames, "drawing", num_frames))
        drawn = (with_square_pixels(overlay.draw(frame, t), source.pixel_aspect) for t, frame in numbered)
        played = as_played(result)
        fps = played.fps or UNKNOWN_FPS
        write_video(path, in_bursts(drawn), fps, uneven_times(played), DRAWN, FOR_WATCHING)
