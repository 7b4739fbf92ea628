"""Which measured values rest on doubtful positions."""

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.media.fitting import TIME, Fit, curves_of, fit_curve
from retracker.media.units import OF_GROUPS, QUANTITIES, Motion, point_index
from retracker.results.review import doubtful_mask

ORDERS = QUANTITIES | {"angular_velocity": 1}  # of the derivatives


def settled_fit(
    motion: Motion, quantity: str, model: str, index: int, frames: tuple[int, int] | None, against: str
) -> Fit:
    """As ``fit_curve``, with the doubts of the motion's tracks."""
    curves_of(motion, quantity, against, index)  # which names a quantity that there is not
    is_doubtful = doubtful_values(motion, quantity, against)[:, index]
    return fit_curve(motion, quantity, model, index, frames, against, is_doubtful)


def table_columns(motion: Motion) -> dict[str, Float[Tensor, "T N"]]:
    """The measured columns of a table, and one that is 1 where a row has a doubtful value."""
    is_timed = motion.times is not None
    is_doubtful = doubtful_values(motion, "x")
    for quantity in ("speed", "acceleration") if is_timed else ():
        is_doubtful |= doubtful_values(motion, quantity)
    for quantity, row in (("angle", -2), ("angular_velocity", -2), ("distance", 0)):
        groups = motion.groups(quantity) if is_timed or quantity not in ORDERS else ()
        for group, own in zip(groups, doubtful_values(motion, quantity).T if groups else (), strict=True):
            is_doubtful[:, group.points[row]] |= own
    return motion.columns | {"doubtful": is_doubtful.double()}


def doubtful_values(motion: Motion, quantity: str, against: str = TIME) -> Bool[Tensor, "T K"]:
    """Mark the doubtful values of a plotted quantity, for each point, angle or distance."""
    # A hidden position is in no value.
    is_doubtful = doubtful_mask(motion.tracks) & motion.tracks.visible
    if quantity in OF_GROUPS:
        groups = motion.groups(quantity)
        is_doubtful = torch.stack([is_doubtful[:, group.points].any(1) for group in groups], dim=1)
        curves = [curves_of(motion, quantity, TIME, n)[0].values for n in range(len(groups))]
        values = torch.stack(curves, dim=1)
    else:
        values = motion.curves[quantity]
        if isinstance(motion.axes.origin, str | int):
            is_doubtful = is_doubtful | is_doubtful[:, point_index(motion.tracks, motion.axes.origin), None]

    # A rate of change is fitted to the frames around it.
    order = max(ORDERS.get(name, 0) for name in (quantity, against))
    reach = order * (motion.smoothing // 2)
    is_near = F.max_pool1d(is_doubtful.T.float(), 2 * reach + 1, stride=1, padding=reach).T > 0
    return is_near & values.isfinite()
