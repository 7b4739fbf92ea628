"""Plots of measured quantities over time."""

from collections.abc import Sequence
from pathlib import Path

from retracker.media.units import (
    OF_ANGLES,
    QUANTITIES,
    Motion,
    PointName,
    check_quantity,
    frame_numbers,
    point_index,
)
from retracker.visualize.curves import TimePanel, write_time_plot

MAX_PLOTTED = 12  # points


def plot_motion(path: Path, motion: Motion, quantities: Sequence[str], points: Sequence[PointName]) -> None:
    """Write a panel for each quantity; ``Measurement.plot`` describes the arguments."""
    quantities = [quantities] if isinstance(quantities, str) else quantities
    points = [points] if isinstance(points, str) else points
    known = [*motion.curves, *(OF_ANGLES if motion.angles else ())]
    chosen = quantities or [name for name in ("x", "y", "speed", "angle") if name in known]
    indices = [point_index(motion.tracks, point) for point in points] or range(motion.xy.shape[1])
    panels = [_panel(motion, quantity, indices) for quantity in chosen]
    if motion.times is None:
        write_time_plot(path, "frame", frame_numbers(motion.tracks).tolist(), panels)
    else:
        write_time_plot(path, "time (s)", motion.times.tolist(), panels)


def _panel(motion: Motion, quantity: str, indices: Sequence[int]) -> TimePanel:
    check_quantity(quantity)
    if motion.times is None and (QUANTITIES.get(quantity) or quantity == "angular_velocity"):
        raise ValueError(f"{quantity}: needs the times of the frames; state their rate (fps)")
    if quantity in OF_ANGLES and not motion.angles:
        raise ValueError(f"{quantity}: no angle was measured")
    if quantity == "angle":
        return TimePanel("angle (°)", [(angle.name, angle.degrees.tolist()) for angle in motion.angles])
    if quantity == "angular_velocity":
        lines = [(angle.name, angle.degrees_per_s.tolist()) for angle in motion.angles]
        return TimePanel("angular velocity (°/s)", lines, with_means=True)
    if len(indices) > MAX_PLOTTED:
        raise ValueError(f"a plot shows up to {MAX_PLOTTED} points: choose some of the {len(indices)}")
    values, labels = motion.curves[quantity], motion.tracks.labels
    lines = [(labels[n], values[:, n].tolist()) for n in indices]
    return TimePanel(f"{quantity} ({motion.unit_of(quantity)})", lines, with_means=QUANTITIES[quantity] > 0)
