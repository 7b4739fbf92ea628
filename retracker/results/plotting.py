"""Plots of measured quantities, over time or against one another, and the curves fitted to them."""

from collections.abc import Sequence
from pathlib import Path

import torch

from retracker.media.fitting import TIME, Fit, curves_of, plotted_indices
from retracker.media.units import OF_GROUPS, QUANTITIES, Motion, PointName
from retracker.results.doubtful_values import doubtful_values
from retracker.visualize.curves import FittedLine, TimePanel, write_time_plot

FIT_STEPS = 100  # of a drawn curve
USUAL = ("x", "y", "speed", "angle", "distance")  # what is plotted over time, unless others are chosen


def plot_motion(
    path: Path,
    motion: Motion,
    quantities: Sequence[str],
    points: Sequence[PointName],
    against: str | None = None,
    fits: Sequence[Fit] = (),
) -> None:
    """Write a panel for each quantity; ``Measurement.plot`` describes the arguments."""
    against = against or (fits[0].against if fits else TIME)
    known = [*motion.curves, *filter(motion.groups, OF_GROUPS)]
    usual = [name for name in USUAL if name in known] if against == TIME else ["y"]
    quantities = [quantities] if isinstance(quantities, str) else quantities
    quantities = quantities or list(dict.fromkeys(fit.quantity for fit in fits)) or usual
    for fit in fits:
        if fit.quantity not in quantities or fit.against != against:
            raise ValueError(f"fits: the plot does not show {fit.quantity} against {fit.against}")

    panels = []
    for quantity in quantities:
        own_fits = [fit for fit in fits if fit.quantity == quantity]
        fitted = list(dict.fromkeys(fit.index for fit in own_fits))
        indices = fitted if fitted and not points else plotted_indices(motion, quantity, points)
        panels.append(_panel(motion, quantity, against, indices, own_fits))
    _, across = curves_of(motion, quantities[0], against, 0)
    if against == TIME:
        axis = "frame" if motion.times is None else "time (s)"
    else:
        axis = _title(against, across.unit)
    write_time_plot(path, axis, across.values.tolist(), panels)


def _panel(
    motion: Motion, quantity: str, against: str, indices: Sequence[int], fits: Sequence[Fit]
) -> TimePanel:
    curves, across = zip(*(curves_of(motion, quantity, against, n) for n in indices), strict=True)
    is_doubtful = doubtful_values(motion, quantity, against)
    return TimePanel(
        title=_title(quantity, curves[0].unit),
        lines=[(curve.name, curve.values.tolist()) for curve in curves],
        with_means=quantity == "angular_velocity" or QUANTITIES.get(quantity, 0) > 0,
        across=[curve.values.tolist() for curve in across],
        fits=[_fitted_line(fit) for fit in fits],
        to_scale={quantity, against} == {"x", "y"},
        doubtful=[is_doubtful[:, n].nonzero()[:, 0].tolist() for n in indices],
    )


def _fitted_line(fit: Fit) -> FittedLine:
    across = torch.linspace(*fit.span, FIT_STEPS, dtype=torch.float64)
    return FittedLine("\n".join(fit.lines), across.tolist(), fit(across).tolist())


def _title(quantity: str, unit: str) -> str:
    return f"{quantity.replace('_', ' ')} ({unit})"
