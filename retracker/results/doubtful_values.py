"""Which measured values rest on doubtful positions."""

import torch
import torch.nn.functional as F
from jaxtyping import Bool
from torch import Tensor

from retracker.results.fitting import TIME, curves_of
from retracker.results.review import doubtful_mask
from retracker.results.units import OF_GROUPS, QUANTITIES, Motion, point_index

ORDERS = QUANTITIES | {"angular_velocity": 1}  # of the derivatives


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
