"""The result of tracking a video, which can be saved, read back and drawn."""

from dataclasses import dataclass
from os import PathLike
from pathlib import Path
from typing import Any

from retracker.defaults import usual_defaults
from retracker.media.resizing import format_size
from retracker.media.sparse_files import read_any_tracks
from retracker.media.sparse_tracks import SparseTracks
from retracker.media.track_files import fill_gaps
from retracker.results.rendering import draw_result
from retracker.results.saving import save_result
from retracker.types import VideoTracks
from retracker.visualize.inline import Inline


@dataclass(frozen=True, kw_only=True)
class TrackResult(VideoTracks):
    """The tracks of N points through the T frames of a video, as ``track`` and ``read_tracks`` return them.

    All tensors are on the CPU. Positions are (x, y) in pixels of the original video, where the centre of the
    upper-left pixel is (0.5, 0.5). An optional attribute is None if it is not known.

    Attributes:
        tracks: Positions, (T, N, 2). The position of a point that is not visible is an estimate.
        visible: Whether each point is visible, (T, N).
        confidence: The probability that a point is visible and its position correct, (T, N). It is 0 in
            frames in which the point was not tracked.
        reason: Why a point is not visible, (T, N), as values of ``Reason``. Of the file formats, only .npz
            stores it.
        size: Height and width of the video.
        pixel_aspect: The width of its pixels divided by their height. It is 1 for a file that does not
            store it, such as a .csv.
        fps: The rate at which the tracked frames were taken.
        playback_fps: The rate at which they are played, if that is another, as in slow motion and time-lapse.
        times: When each frame was taken, in seconds, (T,).
        frames: Number of each frame in the video, (T,). None means 0, 1, 2, ...
        queries: The queries (t, x, y) as they were given, (N, 3).
        ids: Number of each point, (N,). None means 0, 1, 2, ...
        cuts: Indices of the frames that follow a hard cut.
        names: Name of each point; an empty string for a point without one.
        keyframes: All positions that were given, as rows (n, t, x, y), where n is the point's column in
            ``tracks``, (K, 4). ``queries`` then holds each point's first. None means one for each point.
            A detector's result has no ``queries``, and keyframes only where they were given.
        individuals: The animal of each point, if its labels state that; empty for one without a name. Among
            several animals, a point's name starts with it.
        parts: What each point is of its animal, such as ``nose``. None means that its name tells. They become
            None if ``dataclasses.replace`` changes only ``names`` or ``individuals``.
        predicted: Those of the queries and keyframes that a program predicted, as rows (t, x, y), (M, 3).
            ``learn`` leaves them out. None means that a person placed all.
        edges: The skeleton that is drawn, as pairs of parts, which are joined within each animal.
        images: If the video is made of image files, their absolute paths: frame t of the video is
            ``images[t]``. Of the file formats that are read back, only .npz stores them.
        checksums: A hash of each of these files, by which it is found after it was renamed. It is empty for
            a frame that was not tracked.
        is_stills: Whether the images were searched as ``Stills``.
        settled: The positions that an answer of a review, or a keyframe near a detector's track, has
            corrected, confirmed or hidden, (T, N). They are never doubtful. None means that there are none.
    """

    def __repr__(self) -> str:
        num_frames, num_points = self.tracks.shape[-3], self.tracks.shape[-2]
        size = "" if self.size is None else f" of {format_size(self.size)}"
        rate = "" if self.fps is None else f" at {self.fps:.5g} fps"
        visible = f", {self.visible.float().mean():.0%} visible" if self.visible.numel() else ""
        points = f"{num_points} point{'s' * (num_points != 1)}"
        return f"<TrackResult: {points} in {num_frames} frames{size}{rate}{visible}>"

    @usual_defaults()
    def save(self, *paths: str | PathLike, video: object = None, min_confidence: float | int = 0) -> None:
        """Write the tracks to one or more files, in the formats of ``retracker track --save``.

        Args:
            paths: The ending of each name selects its format, such as .npz, .csv, _deeplabcut.csv or .mp4.
            video: The video that was tracked. Required for .mp4, .rrd and _colmap, which contain its frames.
            min_confidence: If above 0, DeepLabCut's file gets only visible positions that are so confident.
        """
        save_result(self, paths, video, min_confidence)

    @usual_defaults()
    def draw(self, video: object, path: str | PathLike | None = None, **style: Any) -> Inline | None:
        """Draw the tracks onto their video.

        Args:
            video: The video that was tracked.
            path: A video (.mp4, .gif), or an image (.png, .jpg) that shows several frames side by side.
                Without it, a video is returned that plays in a notebook.
            style: Fields of ``retracker.visualize.tracks.TrackStyle``, such as ``colour="time"``.
        """
        return draw_result(self, video, path, **style)


@dataclass(frozen=True, kw_only=True)
class SparseResult(SparseTracks):
    """The tracks of a ``Cover``, whose points come and go.

    There are M rows, one for each point in each frame of its life, in the order of the frames. Positions are
    as in a ``TrackResult``.

    Attributes:
        t: The frame of each row, counted among the tracked frames from 0, (M,).
        point: The number of its point, (M,). Points are numbered from 0 as they begin.
        xy: Its position, (M, 2).
        visible: Whether it is visible, (M,).
        confidence: The probability that it is visible and its position correct, (M,).
        reason: Why it is not visible, (M,), as values of ``Reason``. Only .npz stores it.
        queries: Where each point began, as rows (t, x, y), (N, 3). Only .npz stores them.
        video: The ``size``, ``pixel_aspect``, ``fps``, ``times``, ``frames`` and ``cuts``, as a
            ``TrackResult`` has them.
    """

    def __repr__(self) -> str:
        size = "" if self.size is None else f" of {format_size(self.size)}"
        visible = f"{int(self.visible.sum()) / max(1, self.num_frames):.0f} visible at a time"
        return f"<SparseResult: {self.num_points} points in {self.num_frames} frames{size}, {visible}>"

    @usual_defaults()
    def dense(self, start: int = 0, stop: int | None = None) -> TrackResult:
        """The frames from ``start`` to before ``stop``, with a column for each point that lives in them.

        ``ids`` says which points these are. Outside its life a point rests, hidden, with confidence 0.
        Raises ValueError for more than 20 million positions.
        """
        return TrackResult(**vars(fill_gaps(self.in_columns(start, stop))))

    @usual_defaults()
    def save(self, *paths: str | PathLike, video: object = None, min_confidence: float | int = 0) -> None:
        """Write the tracks as ``TrackResult.save`` does. Other programs' formats get ``dense()``."""
        save_result(self, paths, video, min_confidence)

    @usual_defaults()
    def draw(self, video: object, path: str | PathLike | None = None, **style: Any) -> Inline | None:
        """Draw each point onto the video while it lives, as ``TrackResult.draw`` does."""
        return draw_result(self, video, path, **style)


@usual_defaults()
def read_tracks(path: str | Path) -> TrackResult | SparseResult:
    """Read tracks from an .npz or .csv file written by ``retracker track`` or ``TrackResult.save``.

    Training labels (an .npz with ``tracks`` and ``visible``) can be read too. A .csv may have been filtered,
    sorted or saved again by another program: its rows are placed by frame and id. Where a row or a position
    is missing, the point keeps its last known position and is not visible, with confidence 0.
    The files of a ``Cover`` give a ``SparseResult``.

    Raises:
        FileNotFoundError: If there is no such file.
        ValueError: If the file is damaged or holds no tracks.
    """
    stored = read_any_tracks(path)
    return SparseResult(**vars(stored)) if isinstance(stored, SparseTracks) else TrackResult(**vars(stored))


def read_dense_tracks(path: str | Path) -> TrackResult:
    """Read tracks with a column for each point, however they are stored."""
    result = read_tracks(path)
    return result.dense() if isinstance(result, SparseResult) else result
