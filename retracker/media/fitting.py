"""Lines and parabolas fitted to measured quantities by least squares, with units and standard errors."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from math import floor, isnan, log10, nan
from typing import NamedTuple
from unicodedata import normalize

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.media.units import (
    DISTANCE,
    OF_ANGLES,
    OF_GROUPS,
    QUANTITIES,
    Motion,
    PointName,
    check_quantity,
    frame_numbers,
    point_index,
)

DEGREES = {"line": 1, "parabola": 2}
TIME = "t"
RATES = ("", "velocity", "acceleration")  # what a position's first and second derivative are called
TOLERANCE = 0.05  # of a number, within which two readings of doubtful tracks agree
MAX_PLOTTED = 12  # points
MAX_DIGITS = 6  # of a value; its error may be as small as rounding


class Curve(NamedTuple):
    """One quantity of one point or angle."""

    name: str  # of that point or angle
    values: Float[Tensor, " T"]
    powers: dict[str, int]  # of the units that make up its own: m/s is {"m": 1, "s": -1}

    @property
    def unit(self) -> str:
        return _unit(self.powers)


class Coefficient(NamedTuple):
    """A fitted number.

    Attributes:
        name: Its letter in the formula, or what it means.
        value: The number, in ``unit``; NaN if it depends on doubtful values.
        error: Its standard error, from the scatter of the values around the curve.
        unit: Such as m/s²; empty for a pure number.
    """

    name: str
    value: float
    error: float
    unit: str

    def __repr__(self) -> str:
        """The error has two significant digits, and the value ends at the same place."""
        if isnan(self.value):
            return f"{self.name} is not settled"
        smallest = max(self.error, abs(self.value) * 10 ** (2 - MAX_DIGITS), 1e-12)
        places = max(0, 1 - floor(log10(smallest)))
        return f"{self.name} = {self.value:z.{places}f} ± {self.error:.{places}f} {self.unit}".rstrip()


@dataclass(frozen=True, kw_only=True)
class Fit:
    """A line or a parabola through a stretch of one curve, as ``Measurement.fit`` returns it.

    Attributes:
        name: The name of the point or angle.
        index: Its index among the measured points or angles.
        quantity: What was fitted, such as y.
        against: What it is a function of: t for time, or a quantity such as x.
        frames: The first and the last frame that were used.
        count: The number of frames that were used.
        start: What is subtracted from ``against`` in the formula: the time of the first of these frames, or
            0 for another quantity.
        span: The least and the greatest value of ``against`` in these frames.
        formula: Such as "y = a t² + b t + c".
        coefficients: Each a ``Coefficient``, from the highest power to the constant.
        rate: The velocity of a line or the acceleration of a parabola, if a position or an angle was fitted
            against time; else None.
        rms: The root mean square of the residuals, in the unit of the quantity.
        num_doubtful: How many of the values rest on a doubtful position.
    """

    name: str
    index: int
    quantity: str
    against: str
    frames: tuple[int, int]
    count: int
    start: float
    span: tuple[float, float]
    formula: str
    coefficients: tuple[Coefficient, ...]
    rate: Coefficient | None
    rms: float
    num_doubtful: int = 0

    def __call__(self, at: Tensor | float | int) -> Tensor:
        """The fitted quantity at these values of ``against``."""
        shifted = torch.as_tensor(at, dtype=torch.float64) - self.start
        terms = [term.value * shifted**power for power, term in enumerate(reversed(self.coefficients))]
        return torch.stack(terms).sum(0)

    @property
    def lines(self) -> list[str]:
        """The fit as lines of text: a heading, and a line for each coefficient."""
        heading = f"{self.name}, frames {self.frames[0]} to {self.frames[1]}: {self.formula}"
        lines = [heading, *(repr(number) for number in (*self.coefficients, self.rate) if number)]
        if not self.num_doubtful:
            return lines
        remark = f"{self.num_doubtful} of {self.count} values rest on doubtful positions"
        if any(isnan(number.value) for number in self.coefficients):
            remark += ", and change the fit: correct these, or mark them as wrong"
        return [*lines, remark]

    def __repr__(self) -> str:
        return "; ".join(self.lines)


def fit_curve(
    motion: Motion,
    quantity: str,
    model: str,
    index: int,
    frames: tuple[int, int] | None,
    against: str,
    is_doubtful: Bool[Tensor, " T"],
) -> Fit:
    """Fit a quantity of the point or angle with this index; ``Measurement.fit`` describes the rest."""
    if model not in DEGREES:
        raise ValueError(f"fit: expected {' or '.join(DEGREES)}, got {model!r}")
    degree = DEGREES[model]
    curve, across = curves_of(motion, quantity, against, index)
    numbers = frame_numbers(motion.tracks)
    used = curve.values.isfinite() & across.values.isfinite()
    if frames is not None:
        used &= (frames[0] <= numbers) & (numbers <= frames[1])
    x, y = across.values[used], curve.values[used]
    if len(x) < degree + 2:  # with one less, the curve would pass through all, and the errors be unknown
        stretch = "" if frames is None else f" from {frames[0]} to {frames[1]}"
        known = f"{quantity} of {curve.name} is known in {len(x)}{stretch}"
        raise ValueError(f"fit: a {model} needs {degree + 2} frames, but {known}")
    if len(x.unique()) <= degree:
        raise ValueError(f"fit: {against} of {curve.name} does not vary enough for a {model}")

    start = x[0].item() if against == TIME else 0.0
    values, errors, rms = _least_squares(x - start, y, degree)
    for n in _unsettled(values, x - start, y, is_doubtful[used]):
        values[n] = errors[n] = nan
    units = [_unit(_divided(curve.powers, across.powers, power)) for power in range(degree, -1, -1)]
    coefficients = tuple(map(Coefficient, "abc", values, errors, units, strict=False))
    rate = None
    if against == TIME and motion.times is not None and quantity in ("x", "y", "path", "angle"):
        name = f"angular {RATES[degree]}" if quantity == "angle" else RATES[degree]
        rate = Coefficient(name, degree * values[0], degree * errors[0], units[0])  # a t² gives 2 a
    digits = 5 + len(str(int(abs(start))))  # as exact late in a long video as early
    offset = f"{abs(start):.{digits}g}"
    variable = f"({against} {'-' if start > 0 else '+'} {offset} {across.unit})" if start else against
    terms = f"a {variable}² + b {variable} + c" if degree == 2 else f"a {variable} + b"
    return Fit(
        name=curve.name,
        index=index,
        quantity=quantity,
        against=against,
        frames=(int(numbers[used][0]), int(numbers[used][-1])),
        count=len(x),
        start=start,
        span=(x.min().item(), x.max().item()),
        formula=f"{quantity} = {terms}",
        coefficients=coefficients,
        rate=rate,
        rms=rms,
        num_doubtful=int(is_doubtful[used].sum()),
    )


def curves_of(motion: Motion, quantity: str, against: str, index: int) -> tuple[Curve, Curve]:
    """What a plot or a fit has on its vertical axis, and what on its horizontal one."""
    curve = _curve(motion, quantity, index)
    if against == TIME and motion.times is not None:
        return curve, Curve(curve.name, motion.times, {"s": 1})
    if against == TIME:
        return curve, Curve(curve.name, frame_numbers(motion.tracks).double(), {"frame": 1})
    alike = next(names for names in (tuple(QUANTITIES), OF_ANGLES, (DISTANCE,)) if quantity in names)
    if against not in alike:
        raise ValueError(f"against: expected one of t, {', '.join(alike)} for {quantity}, got {against!r}")
    return curve, _curve(motion, against, index)


def plotted_indices(motion: Motion, quantity: str, points: Sequence[PointName]) -> Sequence[int]:
    """The indices of the points, or of the angles, that a panel shows."""
    check_known(motion, quantity)
    if quantity in OF_GROUPS:
        return range(len(motion.groups(quantity)))
    points = [points] if isinstance(points, str) else points
    indices = [point_index(motion.tracks, point) for point in points] or motion.moving
    if not 0 < len(indices) <= MAX_PLOTTED:
        raise ValueError(f"a plot shows up to {MAX_PLOTTED} points: choose some of the {len(indices)}")
    return indices


def subject_index(motion: Motion, quantity: str, subject: PointName | None) -> int:
    """The index of the point, or of the angle, whose quantity is meant; None stands for the only one."""
    check_known(motion, quantity)
    if quantity not in OF_GROUPS:
        if subject is None and len(motion.moving) != 1:
            raise ValueError(f"fit: choose one of the {len(motion.moving)} points")
        return motion.moving[0] if subject is None else point_index(motion.tracks, subject)
    names = [normalize("NFC", group.name) for group in motion.groups(quantity)]
    wanted = normalize("NFC", subject) if isinstance(subject, str) else subject
    matches = [n for n, name in enumerate(names) if wanted in (None, name, n)]
    if len(matches) != 1:
        kind = "distances" if quantity == DISTANCE else "angles"
        raise ValueError(f"fit: choose one of the {kind} {', '.join(names)}")
    return matches[0]


def check_known(motion: Motion, quantity: str) -> None:
    """Raise ValueError unless the motion has this quantity."""
    check_quantity(quantity)
    if motion.times is None and (QUANTITIES.get(quantity) or quantity == "angular_velocity"):
        raise ValueError(f"{quantity}: needs the times of the frames; state their rate (fps)")
    if quantity in OF_ANGLES and not motion.angles:
        raise ValueError(f"{quantity}: no angle was measured")
    if quantity == DISTANCE and not motion.distances:
        raise ValueError("distance: no pair of points was chosen")


def _curve(motion: Motion, quantity: str, index: int) -> Curve:
    check_known(motion, quantity)
    if quantity in QUANTITIES:
        powers = {motion.unit: 1, "s": -QUANTITIES[quantity]}
        return Curve(motion.tracks.labels[index], motion.curves[quantity][:, index], powers)
    if quantity == DISTANCE:
        distance = motion.distances[index]
        return Curve(distance.name, distance.length, {motion.unit: 1})
    angle = motion.angles[index]
    if quantity == "angle":
        return Curve(angle.name, angle.degrees, {"°": 1})
    return Curve(angle.name, angle.degrees_per_s, {"°": 1, "s": -1})


def _unsettled(
    values: list[float], x: Float[Tensor, " M"], y: Float[Tensor, " M"], is_doubtful: Bool[Tensor, " M"]
) -> list[int]:
    """Find the coefficients that a fit without the doubtful values contradicts, if there is such a fit."""
    x, y = x[~is_doubtful], y[~is_doubtful]
    if not is_doubtful.any() or len(x.unique()) <= len(values):
        return []
    others, errors, _ = _least_squares(x, y, len(values) - 1)
    # A coefficient near zero differs by its noise in any two fits.
    tolerances = [max(TOLERANCE * abs(other), 2 * error) for other, error in zip(others, errors, strict=True)]
    return [n for n, tolerance in enumerate(tolerances) if abs(values[n] - others[n]) > tolerance]


def _least_squares(
    x: Float[Tensor, " M"], y: Float[Tensor, " M"], degree: int
) -> tuple[list[float], list[float], float]:
    """A polynomial's coefficients from the highest power on, their standard errors, and the rms residual."""
    design = torch.vander(x, degree + 1)  # M K
    lengths = design.norm(dim=0)  # columns of equal length keep the problem well conditioned
    weights = torch.linalg.pinv(design / lengths) / lengths[:, None]  # K M
    values = weights @ y
    residual = (y - design @ values).norm().item()
    scatter = residual / (len(x) - degree - 1) ** 0.5
    return values.tolist(), (scatter * weights.norm(dim=1)).tolist(), residual / len(x) ** 0.5


def _divided(powers: dict[str, int], divisor: dict[str, int], times: int) -> dict[str, int]:
    quotient = Counter(powers)
    quotient.subtract({unit: times * power for unit, power in divisor.items()})
    return quotient


def _unit(powers: dict[str, int]) -> str:
    """A unit as people write it, such as m/s² or 1/m."""

    def product(sign: int) -> str:
        factors = [unit + "¹²³⁴"[sign * power - 1] for unit, power in powers.items() if sign * power > 0]
        return "·".join(factors).replace("¹", "")

    above, below = product(1), product(-1)
    below = f"({below})" if "·" in below else below
    return f"{above or 1}/{below}" if below else above
