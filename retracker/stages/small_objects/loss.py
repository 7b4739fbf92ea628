"""What the spotter learns: the cell of a window in which its spot lies, or that it is not there."""

from dataclasses import dataclass, replace

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.devices import net_device
from retracker.stages.small_objects import windows
from retracker.stages.small_objects.spotter import Spotter, SpotWindow
from retracker.types import TensorStruct

SIDE = 56  # cells of a training window; the net is convolutional, so it takes larger ones too
TARGET_DEVIATION = 0.6  # cells


@dataclass(frozen=True, kw_only=True)
class Examples(TensorStruct):
    """Windows, and where their spots are."""

    window: SpotWindow
    xy: Float[Tensor, "B 2"]  # cells from the window's centre
    visible: Bool[Tensor, " B"]


def spotter_loss(spotter: Spotter, batch: Examples) -> Float[Tensor, ""]:
    """Cross-entropy over the cells and the dustbin."""
    return F.cross_entropy(classify(spotter, batch), target_classes(batch))


def classify(spotter: Spotter, batch: Examples) -> Float[Tensor, "B classes"]:
    """The logits, on the CPU like the examples."""
    window = batch.window.to(net_device(spotter))
    return spotter(replace(window, planes=window.planes.float())).cpu()


def target_classes(batch: Examples) -> Float[Tensor, "B classes"]:
    """A narrow Gaussian around each visible spot; the dustbin for the others."""
    squared = (cell_offsets() - batch.xy[:, None]).square().sum(-1)
    cells = (-squared / (2 * TARGET_DEVIATION**2)).softmax(-1)
    return torch.cat([cells * batch.visible[:, None], ~batch.visible[:, None]], dim=1)


def found_share(spotter: Spotter, examples: Examples) -> float:
    """Of the visible spots, those whose best class is a cell within their diameter."""
    best = classify(spotter, examples).argmax(-1)
    error = (cell_offsets()[best.clamp(max=SIDE**2 - 1)] - examples.xy).norm(dim=-1)
    found = (best < SIDE**2) & (error < 2 * windows.CELLS_PER_RADIUS)
    return float(found[examples.visible].float().mean())


def cell_offsets() -> Float[Tensor, "K 2"]:
    """From a window's centre to those of its cells, row by row."""
    steps = torch.arange(SIDE) + 0.5 - SIDE / 2
    return torch.stack(torch.meshgrid(steps, steps, indexing="xy"), dim=-1).flatten(0, 1)
