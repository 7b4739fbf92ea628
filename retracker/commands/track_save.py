"""The output files of ``retracker track`` and ``TrackResult.save``."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

from retracker.commands.shell import with_progress
from retracker.media.resizing import Size, finest_size, format_size, resize, with_square_pixels
from retracker.media.sources import FrameSource, Window, open_frames
from retracker.media.track_files import write_rrd, write_tracks_csv
from retracker.media.track_formats import TRACK_FORMATS, WITH_VIDEO, check_installed, write_tracks
from retracker.media.units import Scale, measure
from retracker.media.video import UNKNOWN_FPS, write_video
from retracker.types import TrackResult
from retracker.visualize.drawing import rainbow
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom

TIME_TOLERANCE_S = 2e-3  # s: containers round times to thousandths


def save_tracks(
    path: Path,
    kind: str,
    result: TrackResult,
    video: str,
    source: FrameSource | None,
    max_size: int | None = None,
    scale: Scale | None = None,
) -> None:
    """Write one of ``TRACK_FORMATS``.

    Formats with frames decode ``source`` again, at most ``max_size`` px a side. A ``scale`` adds positions
    and speeds to a .csv.
    """
    if kind == "csv" and scale is not None:
        return write_tracks_csv(path, result, measure(result, scale).columns)
    if kind not in WITH_VIDEO:
        return write_tracks(path, result, kind, video)
    assert source is not None and result.size is not None
    size, num_frames = finest_size(result.size, max_size), len(result.tracks)
    tracks = result.tracks * result.tracks.new_tensor([size[1] / result.size[1], size[0] / result.size[0]])
    frames = (resize(frame, size) for frame in islice(source, num_frames))
    style = TrackStyle(zoom=readable_zoom(size[0]) if kind == "mp4" and max_size is None else 1)
    painter = TrackPainter(tracks, result.visible, result.first_frame, style)
    if kind == "rrd":
        colours = np.array(rainbow(painter.scene.anchors, *size), np.uint8).reshape(-1, 3)
        return write_rrd(path, replace(result, tracks=tracks), frames, colours)
    numbered = enumerate(with_progress(frames, "drawing", num_frames))
    drawn = (with_square_pixels(painter.draw(frame, t), source.pixel_aspect) for t, frame in numbered)
    write_video(path, drawn, result.fps or float(UNKNOWN_FPS), uneven_times(result))


def save_result(result: TrackResult, paths: Sequence[str | Path], video: Any = None) -> None:
    """``TrackResult.save``: the ending of each path chooses its format."""
    kinds = {known.ending: kind for kind, known in TRACK_FORMATS.items()}
    source = None if video is None else source_of(result, video)
    result = result if source is None else replace(result, size=source.size())
    for path in map(Path, paths):
        kind = kinds.get(max(filter(path.name.lower().endswith, kinds), key=len, default=""))
        if kind is None:
            raise ValueError(f"{path}: expected a name that ends in {', '.join(kinds)}")
        if kind in WITH_VIDEO and video is None:
            raise ValueError(f"{path}: shows the video, too: expected it as video=")
        check_installed(kind)
        save_tracks(path, kind, result, str(video) if isinstance(video, str | Path) else "", source)


def uneven_times(result: TrackResult) -> list[float] | None:
    """Timestamps (s) if the frame rate is variable, else None."""
    if result.times is None or result.fps is None or len(result.times) < 2:
        return None
    even = ((result.times.diff() - 1 / result.fps).abs() < TIME_TOLERANCE_S).all()
    return None if even else result.times.tolist()


def source_of(result: TrackResult, video: Any, name: str | Path = "the tracks") -> FrameSource:
    """The frames that were tracked. Raises ValueError if they lie unevenly, or this is another video."""
    num_frames, window = len(result.tracks), Window(end=len(result.tracks))
    if result.frames is not None:
        frames = result.frames.tolist()
        start, stride = frames[0], max(1, frames[1] - frames[0]) if num_frames > 1 else 1
        window = Window(start=start, end=start + stride * num_frames, stride=stride)
        if frames != list(map(window.number, range(num_frames))):
            raise ValueError(f"expected tracks of evenly spaced frames, got frames {frames[:9]} ...")
    source = open_frames(video, window)
    check_size(result.size, source, name)
    available = source.declared(exact=True)
    if available is not None and available < num_frames:
        raise ValueError(f"{name}: has {num_frames} frames, more than the {available} of {source.where}")
    return source


def check_size(size: Size | None, source: FrameSource, name: str | Path) -> None:
    """Raise ValueError if a file's frame size is known, and is not that of the source."""
    if size is not None and size != source.size():
        sizes = f"{format_size(size)}, but {source.where} has {format_size(source.size())}"
        raise ValueError(f"{name}: belongs to a video of {sizes}")
