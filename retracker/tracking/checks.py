"""Checks of the arguments that tracking, matching and the commands share."""

from typing import cast

import torch
from torch import nn

from retracker.models.descriptor import FeatureBooster
from retracker.stages.tracker import ReTracker


def check_tracker(net: nn.Module, name: str = "model") -> ReTracker:
    """Return the network if it is a point tracker; otherwise raise a ValueError that starts with ``name``."""
    if not (hasattr(net, "encode") and hasattr(net, "step")):
        hint = " (see retracker boost)" if isinstance(net, FeatureBooster) else ""
        kind = type(net).__name__
        raise ValueError(f"{name}: expected a net that follows points, which a {kind} does not{hint}")
    if halves := {x.dtype for x in net.parameters()} & {torch.float16, torch.bfloat16}:
        problem = f"{name}: its weights are {halves.pop()}, but must stay in float32"
        raise ValueError(f"{problem}; load them again, and use torch.autocast for half precision")
    return cast(ReTracker, net)


def check_probability(name: str, value: float | int | None) -> None:
    """Raise a ValueError that starts with ``name`` unless the value is None or lies in [0, 1]."""
    if value is not None and not 0 <= value <= 1:
        raise ValueError(f"{name}: expected a number from 0 to 1, got {value:g}")
