"""Measured curves, as the page is sent them."""

from collections.abc import Sequence
from math import isfinite
from typing import Any

from jaxtyping import Float
from torch import Tensor

from retracker.results.measuring import Measurement

Json = dict[str, Any]


def curves_json(measurement: Measurement, keys: Sequence[int], quantity: str | None) -> Json:
    """One quantity of these points, or all without one; and the angles."""
    assert measurement.tracks.ids is not None
    ids = measurement.tracks.ids.tolist()
    curves = {name: values for name, values in measurement.curves.items() if quantity in (None, name)}
    points = {
        key: {name: plotted(values[:, n]) for name, values in curves.items()}
        for n, key in enumerate(ids)
        if key in keys
    }
    angles = [
        {
            "points": [ids[n] for n in angle.points],
            "angle": plotted(angle.degrees),
            "angular_velocity": plotted(angle.degrees_per_s),
        }
        for angle in measurement.angles
    ]
    return {"points": points, "angles": angles, "smoothing": measurement.smoothing}


def plotted(curve: Float[Tensor, " T"]) -> list[float | None]:
    """Rounded for a plot; JSON has no NaN."""
    return [float(f"{value:.5g}") if isfinite(value) else None for value in curve.tolist()]
