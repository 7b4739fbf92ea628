"""Weights between a net and its fine-tuning (WiSE-FT, Wortsman et al. 2022).

Fine-tuning on rendered clips forgets some of what the net knew of photographs. Weights between both keep more
of either.
"""

from collections.abc import Mapping

import torch
from torch import Tensor

from retracker.checkpoint import check_fit
from retracker.stages.tracker import FITTED_PARTS, ReTracker
from retracker.training.weight_files import reconfigured


@torch.no_grad()
def interpolate(
    start: Mapping[str, Tensor], tuned: ReTracker, share: float, pretrained_share: float
) -> ReTracker:
    """The net that lies ``share`` of the way from the tensors ``start`` to ``tuned``.

    The backbone's pretrained layers go ``pretrained_share`` of the way; layers that ``start`` lacks stay as
    they were tuned. Raises ValueError if ``start`` belongs to another net.
    """
    net = reconfigured(tuned, {})
    absent = tuple(f"{part}." for part in FITTED_PARTS if getattr(net, part) is None)
    start = {name: tensor for name, tensor in start.items() if not name.startswith(absent)}
    start = net.state_dict() | dict(start)
    check_fit(net.state_dict(), start, "the start weights are not those of the tuned net")
    pretrained = {weight for target in net.backbone.weight_targets() for weight in target.module.parameters()}
    for name, weight in net.named_parameters():
        if name not in start:  # of a frozen DINOv2, which is in no file of ours
            continue
        weight.copy_(start[name].to(weight).lerp(weight, pretrained_share if weight in pretrained else share))
    return net
