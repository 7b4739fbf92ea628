"""Measuring tracks from Python: the result can be saved as a table, plotted, and drawn on its video."""

import importlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from os import PathLike
from pathlib import Path
from typing import Any

from retracker.defaults import usual_defaults
from retracker.media import units
from retracker.media.fitting import Fit, subject_index
from retracker.media.track_files import write_tracks_csv
from retracker.media.units import Axes, Motion, PointName, Scale, Stretch
from retracker.results.doubtful_values import settled_fit, table_columns
from retracker.results.rendering import draw_result
from retracker.types import VideoTracks
from retracker.visualize.inline import Inline, to_file_or_inline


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
        distances: A ``Distance`` for each pair of points that was asked for.
        times: The time of each frame in seconds, (T,), or None.
        unit: The unit of length.
        smoothing: The number of frames that a velocity was fitted to.
        columns: All of these by their headings in a table, each (T, N).
    """

    def __repr__(self) -> str:
        num_frames, num_points = self.xy.shape[:2]
        points = f"{num_points} point{'s' * (num_points != 1)}"
        units = self.unit + (", without times" if self.times is None else " and s")
        angles = "".join(f", angle {angle.name}" for angle in self.angles)
        return f"<Measurement: {points} in {num_frames} frames, in {units}{angles}>"

    def save(self, path: str | PathLike) -> None:
        """Write the tracks and their measured values to a .csv, with a row for each frame and point."""
        if Path(path).suffix.lower() != ".csv":
            raise ValueError(f"{path}: expected a name that ends in .csv")
        write_tracks_csv(Path(path), self.tracks, table_columns(self))

    @usual_defaults()
    def fit(
        self,
        quantity: str = "y",
        model: str = "parabola",
        point: PointName | None = None,
        *,
        frames: tuple[int, int] | None = None,
        against: str = "t",
    ) -> Fit:
        """Fit a line or a parabola to a quantity by least squares. Frames without a value are left out.

        A coefficient is NaN if leaving out the doubtful values changes it by more than 5 % and its noise.

        Args:
            quantity: One of those that ``plot`` shows.
            model: "line" or "parabola".
            point: The name or id of a point; for a quantity of angles, an angle's name or index. It may be
                left out if there is only one, apart from fixed points and the origin.
            frames: The first and the last frame of the stretch, as numbered in the video. The default is all.
            against: "t" for time, or another quantity, such as "x".

        Raises:
            ValueError: If the quantity or the point is unknown, or the stretch has too few values.
        """
        return settled_fit(self, quantity, model, subject_index(self, quantity, point), frames, against)

    @usual_defaults()
    def plot(
        self,
        path: str | PathLike | None = None,
        quantities: Sequence[str] = (),
        points: Sequence[PointName] = (),
        *,
        against: str | None = None,
        fits: Sequence[Fit] | Fit = (),
    ) -> Inline | None:
        """Plot quantities, one below the other. Values that rest on a doubtful position get a cross.

        Args:
            path: A .png, .pdf or .svg file. Without it, an image is returned that shows in a notebook.
            quantities: Some of x, y, path, speed, vx, vy, ax, ay, acceleration, angle, angular_velocity and
                distance. The default is those of ``fits``, or else x, y, speed, angle and distance, as far as
                they are known.
            points: Names or ids of up to 12 points. The default is those of ``fits``, or else all but
                fixed points and the origin.
            against: The horizontal axis: "t" for time, or a quantity. With "x", the default plot is the
                trajectory. The default is that of ``fits``, or else time.
            fits: What ``fit`` returned, to be drawn with its coefficients.
        """
        plotting = importlib.import_module("retracker.results.plotting")  # matplotlib is slow to load
        fits = [fits] if isinstance(fits, Fit) else fits

        def write(out: Path) -> None:
            plotting.plot_motion(out, self, quantities, points, against, fits)

        return to_file_or_inline(path, ".png", write)

    @usual_defaults()
    def draw(self, video: object, path: str | PathLike | None = None, **style: Any) -> Inline | None:
        """Draw the tracks and angles onto their video, with the arguments of ``TrackResult.draw``."""
        return draw_result(self.tracks, video, path, self, **style)


@usual_defaults()
def measure(  # noqa: PLR0913 -- the tracks, and a keyword for each choice
    result: VideoTracks,
    scale: Scale | None = None,
    *,
    axes: Axes | None = None,
    smoothing: int | None = None,
    angles: Iterable[Sequence[PointName]] = (),
    wrong: Iterable[Stretch] = (),
    fps: float | int | None = None,
    fixed: Mapping[Any, Sequence[float | int]] | None = None,
    distances: Iterable[Sequence[PointName]] = (),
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
        fixed: Points that stay at a position (x, y) in pixels, by their names, such as a pivot. They come
            after the tracked points. The name or id of a tracked point holds that point still instead.
        distances: Pairs of points, by their names or ids, whose distance is measured in each frame.

    Raises:
        ValueError: If a point does not exist, a number is out of range, or there are no ``axes`` and the
            size of the frames is unknown, as it is for tracks from a .csv.
    """
    motion = units.measure(
        result,
        scale,
        axes=axes,
        smoothing=smoothing,
        angles=angles,
        wrong=wrong,
        fps=fps,
        fixed=fixed,
        distances=distances,
    )
    return Measurement(**{field.name: getattr(motion, field.name) for field in fields(motion)})
