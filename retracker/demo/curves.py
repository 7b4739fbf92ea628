"""Measured and fitted curves, as the page is sent them."""

from collections.abc import Sequence
from math import isfinite
from typing import Any, NamedTuple

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.media.fitting import TIME, Fit
from retracker.media.units import OF_GROUPS
from retracker.results.doubtful_values import doubtful_values
from retracker.results.measuring import Measurement

FIT_STEPS = 100  # of a drawn curve

Json = dict[str, Any]


class FitChoice(NamedTuple):
    """What the page asks to be fitted."""

    model: str
    subject: int  # the key of a point, or the index of an angle
    frames: tuple[int, int]

    def of(self, measurement: Measurement, quantity: str, against: str) -> Fit:
        return measurement.fit(quantity, self.model, self.subject, frames=self.frames, against=against)


def fit_json(measurement: Measurement, quantity: str, against: str, choice: FitChoice) -> Json:
    """The text and the curve of a fit, or why there is none: the measured curves are shown all the same."""
    try:
        fit = choice.of(measurement, quantity, against)
    except ValueError as error:
        return {"error": str(error)}
    across = torch.linspace(*fit.span, FIT_STEPS, dtype=torch.float64)
    return {"lines": fit.lines, "across": across.tolist(), "values": plotted(fit(across))}


def curves_json(measurement: Measurement, keys: Sequence[int], quantity: str, against: str = TIME) -> Json:
    """One quantity of these points and what it is plotted against, and the angles."""
    assert measurement.tracks.ids is not None
    ids = measurement.tracks.ids.tolist()
    curves = {name: values for name, values in measurement.curves.items() if name in (quantity, against)}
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
    distances = [
        {"points": [ids[n] for n in distance.points], "distance": plotted(distance.length)}
        for distance in measurement.distances
    ]
    doubtful = doubtful_json(measurement, ids, quantity, against)
    return {
        "points": points,
        "angles": angles,
        "distances": distances,
        "smoothing": measurement.smoothing,
        "doubtful": doubtful,
    }


def doubtful_json(measurement: Measurement, ids: Sequence[int], quantity: str, against: str) -> Json:
    """List the indices of each curve's doubtful values, by the ids of its points with commas between."""
    if quantity == "angular_velocity" and measurement.times is None:
        return {}
    if quantity in measurement.curves:
        owners = list(map(str, ids))
    elif quantity in OF_GROUPS and measurement.groups(quantity):
        owners = [",".join(str(ids[n]) for n in group.points) for group in measurement.groups(quantity)]
    else:
        return {}
    is_doubtful = doubtful_values(measurement, quantity, against)
    return {owner: is_doubtful[:, n].nonzero()[:, 0].tolist() for n, owner in enumerate(owners)}


def plotted(curve: Float[Tensor, " T"]) -> list[float | None]:
    """Rounded for a plot; JSON has no NaN."""
    return [float(f"{value:.5g}") if isfinite(value) else None for value in curve.tolist()]
