"""Where each stage has put the points: what the hook ``on_stages`` is given."""

from dataclasses import dataclass, fields

import torch
from jaxtyping import Float, Int
from torch import Tensor

from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class Stages(TensorStruct):
    """Positions (x, y) after each stage, in the order of the pipeline. The last stages give the tracks."""

    coarse: Float[Tensor, "*T N 2"]  # the coarse matcher's best match in the whole frame
    start: Float[Tensor, "*T N 2"]  # chosen for refinement: a match, or where the point was expected
    refined: Float[Tensor, "*T N 2"]  # the network's answer
    aligned: Float[Tensor, "*T N 2"]  # after patch alignment
    redetected: Float[Tensor, "*T N 2"]  # ``aligned``, unless ``returns`` has accepted a second start
    cell_size: Float[Tensor, "*T N 2"]  # width and height of the coarse matcher's cells

    @staticmethod
    def unknown(*shape: int) -> Stages:
        """NaN for every stage, as of points that are not tracked."""
        return Stages(**{field.name: torch.full((*shape, 2), torch.nan) for field in fields(Stages)})

    def put(self, t: int, points: Tensor, part: Stages) -> None:
        """Write the stages (n) of some points, given as indices or as a mask, into frame ``t`` of these."""
        for field in fields(Stages):
            getattr(self, field.name)[t, points] = getattr(part, field.name)


@dataclass(frozen=True, kw_only=True)
class FrameStages(Stages):
    """The stages (N) of the points that were tracked in one frame: on the CPU, and in that frame's pixels."""

    ids: Int[Tensor, " N"]  # as in the answer of ``OnlineTracker.step``; in ``track``, the result's columns
