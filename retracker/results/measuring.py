"""Measuring tracks from Python: the result can be saved as a table, plotted, and drawn on its video."""

import importlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields
from os import PathLike
from pathlib import Path
from typing import Any

from retracker.defaults import usual_defaults
from retracker.media import units
from retracker.media.image import check_image_name
from retracker.media.track_files import write_tracks_csv
from retracker.media.units import Axes, Motion, PointName, Scale, Stretch
from retracker.results.rendering import SHEET_FRAMES, is_video, write_overlay
from retracker.results.tracked_frames import source_of
from retracker.types import VideoTracks
from retracker.visualize.angles import AnglePainter
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom


@dataclass(frozen=True, kw_only=True)
class Measurement(Motion):
    """The motion of N points through T frames, in ``unit`` and seconds, as ``measure`` returns it.

    Tensors are float64. Values are NaN where a point is hidden. Rates of change are NaN everywhere if the
    times of the frames are not known.

    Attributes:
        xy: Positions in the chosen axes, (T, N, 2). They are not smoothed.
        velocity: Its components vx and vy, (T, N, 2).
        speed: The magnitude of the velocity, (T, N).
        acceleration: Its components ax and ay, (T, N, 2).
        path: The distance travelled since the point was first visible, (T, N).
        angles: An ``Angle`` for each that was asked for.
        times: The time of each frame in seconds, (T,), or None.
        unit: The unit of length.
        smoothing: The number of frames that a velocity was fitted to.
        columns: All of these by their headings in a table, each (T, N).
    """

    def save(self, path: str | PathLike) -> None:
        """Write the tracks and their measured values to a .csv, with a row for each frame and point."""
        if Path(path).suffix.lower() != ".csv":
            raise ValueError(f"{path}: expected a name that ends in .csv")
        write_tracks_csv(Path(path), self.tracks, self.columns)

    def plot(
        self, path: str | PathLike, quantities: Sequence[str] = (), points: Sequence[PointName] = ()
    ) -> None:
        """Plot quantities over time, one below the other.

        Args:
            path: A .png, .pdf or .svg file.
            quantities: Some of x, y, path, speed, vx, vy, ax, ay, acceleration, angle and angular_velocity.
                The default is x, y, speed and angle, as far as they are known.
            points: Names or ids of up to 12 points. The default is all.
        """
        plotting = importlib.import_module("retracker.results.plotting")  # matplotlib is slow to load
        plotting.plot_motion(Path(path), self, quantities, points)

    @usual_defaults()
    def draw(self, video: object, path: str | PathLike, **style: Any) -> None:
        """Draw the tracks and angles onto their video, with the arguments of ``TrackResult.draw``."""
        tracks, out = self.tracks, Path(path)
        source = source_of(tracks, video)
        if not is_video(out):
            check_image_name(out)
        style.setdefault("zoom", readable_zoom(source.size()[0]))
        painter = TrackPainter(
            tracks.tracks, tracks.visible, tracks.first_frame, TrackStyle(**style), tracks.confidence
        )
        painter.ids = tracks.labels
        write_overlay(out, AnglePainter(painter, self), tracks, source, range(len(self.xy)), SHEET_FRAMES)


@usual_defaults()
def measure(
    result: VideoTracks,
    scale: Scale | None = None,
    *,
    axes: Axes | None = None,
    smoothing: int | None = None,
    angles: Iterable[Sequence[PointName]] = (),
    wrong: Iterable[Stretch] = (),
    fps: float | int | None = None,
) -> Measurement:
    """Measure positions, velocities, accelerations and angles of tracks.

    Args:
        result: What ``track`` or ``read_tracks`` returned.
        scale: The size of a pixel. Without it, lengths are in pixels.
        axes: The coordinate system. The default starts at the lower-left corner, with y pointing up.
        smoothing: A velocity is the slope of a parabola fitted to this many frames, from 3 to 301. An
            acceleration is fitted to twice as many, less one. The default covers 1/15 s.
        angles: For each angle, the names or ids of three points with the vertex in the middle, or of two
            for the direction from the first to the second.
        wrong: Stretches to leave out, each as a point and its first and last frame in the video.
        fps: The rate at which the video was filmed, if the result's times are missing or wrong.

    Raises:
        ValueError: If a point does not exist, a number is out of range, or there are no ``axes`` and the
            size of the frames is unknown, as it is for tracks from a .csv.
    """
    motion = units.measure(result, scale, axes=axes, smoothing=smoothing, angles=angles, wrong=wrong, fps=fps)
    return Measurement(**{field.name: getattr(motion, field.name) for field in fields(motion)})
